//! Counts how far a run has got.

use core::fmt;
use core::ops::Add;

/// How far a run has got. A target whose runs reach little checks little, however many of them pass.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Reached {
    /// The instances that have finished starting.
    pub instances: usize,
    /// The handovers that were completed: a standby has accepted its predecessor's state, and begun to serve.
    pub moved_states: usize,
    /// How often a standby, or the frozen instance of an aborted move, has failed to begin serving.
    pub failed_begins: usize,
    /// The calls whose caller got the child's reply.
    pub answered_calls: usize,
    /// How often a node has lost its quorum.
    pub lost_quorums: usize,
}

impl Add for Reached {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            instances: self.instances + other.instances,
            moved_states: self.moved_states + other.moved_states,
            failed_begins: self.failed_begins + other.failed_begins,
            answered_calls: self.answered_calls + other.answered_calls,
            lost_quorums: self.lost_quorums + other.lost_quorums,
        }
    }
}

impl fmt::Display for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { instances, moved_states, failed_begins, answered_calls, lost_quorums } = self;
        write!(
            f,
            "instances started: {instances}, states moved: {moved_states}, failures to begin: {failed_begins}, "
        )?;
        write!(f, "calls answered: {answered_calls}, quorums lost: {lost_quorums}")
    }
}

/// Counts a finished run, and warns if this thread's runs have reached almost no child.
#[cfg(panic = "unwind")]
pub(super) fn count_run(reached: Reached) {
    extern crate std;

    std::thread_local! {
        static TALLY: core::cell::RefCell<Tally> = const { core::cell::RefCell::new(Tally { runs: 0, with_child: 0 }) };
    }
    if let Some(warning) = TALLY.with_borrow_mut(|tally| tally.add(reached)) {
        std::eprintln!("{warning}");
    }
}

/// A program without `std` has no place for the warning.
#[cfg(not(panic = "unwind"))]
pub(super) fn count_run(_: Reached) {}

/// The finished runs of a target.
#[cfg(panic = "unwind")]
struct Tally {
    runs: u64,
    with_child: u64,
}

#[cfg(panic = "unwind")]
impl Tally {
    /// Judges after 32 runs, and again whenever their number has doubled.
    fn add(&mut self, reached: Reached) -> Option<alloc::string::String> {
        self.runs += 1;
        self.with_child += u64::from(reached.instances > 0);

        let Self { runs, with_child } = *self;
        (runs >= 32 && runs.is_power_of_two() && with_child * 10 < runs).then(|| {
            alloc::format!(
                "warning: only {with_child} of {runs} inputs have started a child, so this target tests little. A lone \
                 `Host` seldom gains a quorum: begin with a `Cluster`, and use inputs of some hundred bytes."
            )
        })
    }
}

#[cfg(all(test, panic = "unwind"))]
mod tests {
    use super::*;

    #[test]
    fn target_that_seldom_starts_a_child_is_named() {
        let warnings = [60, 5].map(|period| {
            let mut tally = Tally { runs: 0, with_child: 0 };
            let reached = |run: u32| Reached { instances: run.is_multiple_of(period).into(), ..Reached::default() };
            (0..64).filter_map(|run| tally.add(reached(run))).count()
        });
        assert_eq!(warnings, [2, 0]);
    }
}
