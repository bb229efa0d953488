//! Records and displays the history of a run of ProcessHub nodes.
//!
//! A [`Recorder`] receives the inputs and effects of nodes, from a simulator or from the replay of a flight record (a
//! node's log of its inputs). The result is a [`History`]: versioned JSON for programs, and one offline HTML file for
//! people ([`History::page`]). Nothing here runs unless a history is requested.
//!
//! This turns the file that `process-hub-sim run --seed 7 --history run.json` writes into a page:
//!
//! ```no_run
//! let history = process_hub_history::viewer::History::read(&std::fs::read_to_string("run.json")?)?;
//! std::fs::write("run.html", history.page()?)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

mod debugged;
mod history;
mod page;
mod recorder;
mod state;
mod story;
mod words;

pub use history::{Act, Beside, Fate, History, HistoryError, Instance, Lane, Phase, Pin, Sent, Step, What};
pub use recorder::{About, Recorder};
pub use story::{Line, Story};
