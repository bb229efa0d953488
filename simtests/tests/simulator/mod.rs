//! The simulator itself: sweeps, recorded decisions and histories.

mod beside;
mod decisions;
mod golden;
mod history;
mod regressions;
mod stream;
mod sweep;
