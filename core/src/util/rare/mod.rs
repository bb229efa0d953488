//! Reports the rare branches of the protocol that a step has taken. The simulator injects faults right after them, and
//! a sweep fails if it never reaches one (`docs/internals/protocol-simulation.md`). Compiled out unless both
//! `buggify` and `internals` are on.

#[cfg(all(feature = "buggify", feature = "internals"))]
pub(crate) mod branches;

/// Records a pass through a rare branch listed in `branches.rs`, if the condition holds. Only simulations evaluate the
/// condition, so it must have no side effects.
macro_rules! reached {
    ($branch:ident $(, if $condition:expr)?) => {
        #[cfg(all(feature = "buggify", feature = "internals"))]
        crate::util::rare::branches::record(crate::util::rare::branches::Branch::$branch, [$($condition)?]);
    };
}
