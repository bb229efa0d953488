//! Counts how often the rare branches of the protocol run, so that a sweep of the simulator can fail if it never
//! reaches one (`simtests/README.md`). Without the `buggify` feature the counters are compiled out.

#[cfg(feature = "buggify")]
#[cfg_attr(not(feature = "internals"), allow(dead_code, unreachable_pub, reason = "only `internals` reads them"))]
pub(crate) mod branches;

/// Counts one pass through a rare branch listed in `branches.rs`, if the condition holds. Only simulations evaluate the
/// condition, so it must have no side effects.
macro_rules! reached {
    ($branch:ident $(, if $condition:expr)?) => {
        #[cfg(feature = "buggify")]
        crate::rare::branches::count(crate::rare::branches::Branch::$branch, [$($condition)?]);
    };
}
