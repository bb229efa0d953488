//! Checks ProcessHub's guarantees from outside. A [`Checker`] reads only a history: requests, replies, lookups, and what
//! children really did. So the same checks judge a simulation, a cluster of real processes, and your own driver.
//!
//! ```
//! use process_hub_history::checks::{Check, Checker, Event, Outcome};
//! use process_hub_core::id::{ChildId, NodeId, Pid};
//!
//! let (job, n1) = (ChildId::new("job")?, NodeId::new("n1")?);
//! let mut checker = Checker::new([Check::Stopped]);
//! checker.record(&job, Event::Start { start: 1 })?;
//! checker.record(&job, Event::Stop { node: &n1, request: 7 })?;
//! checker.record(&job, Event::Stopped { node: &n1, request: 7, outcome: Outcome::Succeeded })?;
//!
//! let instance: Pid = "n2/1/1".parse()?;
//! let violation = checker.record(&job, Event::Began { instance: &instance, start: 1 }).unwrap_err();
//! assert_eq!(violation.to_string(), "STOPPED: child job: n2/1/1 begins after a stop of start 1 has succeeded");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! A check has no exemptions. Each [`Check`] names its premise: turn a check on only if the test's faults keep that
//! premise, and if the test records the events that the check reads. Record events in the order in which they happened:
//! a request before it is sent, and a reply after it has arrived. [`contract`] selects the checks for a run.

mod calls;
mod check;
mod checker;
pub mod contract;
mod event;
mod instances;
mod mail;
mod metadata;
mod monitors;
mod rest;
mod starts;
mod states;

pub use check::{Check, Violation};
pub use checker::Checker;
pub use event::{Event, Outcome};
pub use rest::Part;
