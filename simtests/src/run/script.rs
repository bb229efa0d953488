//! Runs a recorded or scripted sequence of faults and requests (`Decisions`) as a test.

use super::replay;
use crate::plan::decisions::{Decisions, Script};

impl Decisions {
    /// Replays the run.
    ///
    /// # Panics
    /// When the run cannot be simulated, or violates an oracle.
    pub fn assert_holds(&self) {
        let report = replay(self, false).unwrap_or_else(|error| panic!("{error}"));
        if let Some(violation) = report.violations.first() {
            panic!("{violation}\n{}", self.prose());
        }
    }
}

impl Script {
    /// Runs the script, and panics like [`Decisions::assert_holds`].
    pub fn assert_holds(&self) {
        self.decisions().assert_holds();
    }
}
