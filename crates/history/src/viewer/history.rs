//! The serialized format of a history: the recorded events of a run of nodes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The recorded events of a run, or of its last part.
///
/// Fields added since the first release of version 1 are optional, so older files can still be read.
///
/// Times are microseconds since the start of the run. Lanes (one timeline row per node), steps (events on a lane) and
/// messages are identified by number. Steps and messages are numbered from the start of the run, even if the earliest
/// ones were dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// Always [`History::FORMAT`].
    pub format: String,
    /// The format version; currently [`History::VERSION`].
    pub version: u32,
    /// A short title, such as `seed 7`.
    pub title: String,
    /// The `key` in the page's links to a step, which have the form `#key@step`. It is usually the seed.
    pub key: String,
    /// The command that reproduces the run.
    pub repeat: String,
    /// A description of the run.
    pub about: String,
    /// The one-way delay beyond which a message is called late.
    pub late_after: u64,
    /// The wall clock at the start of the run, in milliseconds since 1970. A simulation has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub began_ms: Option<u64>,
    /// The time at which the run ends.
    pub end: u64,
    /// The named phases of the run.
    pub phases: Vec<Phase>,
    /// One lane (timeline row) per node, with the node's state before the first step.
    pub lanes: Vec<Lane>,
    /// The links that were cut before the first step, as `(from, to)`.
    pub cuts: Vec<(u32, u32)>,
    /// The number of the first step in `steps`, which equals the count of earlier steps that were dropped.
    pub first_step: u64,
    /// The steps, in order.
    pub steps: Vec<Step>,
    /// The number of the first message.
    pub first_message: u64,
    /// The messages between nodes, in the order they were sent.
    pub messages: Vec<Sent>,
    /// The invariant violations that were detected.
    pub violations: Vec<Pin>,
    /// A second run for comparison.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub beside: Option<Box<Beside>>,
}

/// A comparison run: the main run with some events left out.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Beside {
    /// Descriptions of the events that were left out.
    pub without: Vec<String>,
    /// The number of the first step at which the two runs differ: see [`History::parts_from`].
    pub parts: u64,
    /// The history of the comparison run.
    pub history: History,
}

/// A named phase of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Phase {
    /// The time at which the phase begins.
    pub t: u64,
    /// The name of the phase.
    pub name: String,
}

/// A node's lane in the timeline, with the node's state before the first step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lane {
    /// The name of the node.
    pub name: String,
    /// Whether the node's own steps were not recorded, so that it appears only as a sender or receiver of messages. Its
    /// state is then unknown.
    pub remote: bool,
    /// Whether the node is running.
    pub up: bool,
    /// Whether the node is paused.
    pub paused: bool,
    /// The node's known state, as names and values.
    pub state: BTreeMap<String, String>,
    /// The instances that have not ended.
    pub instances: Vec<Instance>,
}

/// An instance of a child.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Instance {
    /// The instance's hub. Empty for the hub that its node opened first.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hub: String,
    /// The instance's sequence number, unique per hub and node.
    pub seq: u64,
    /// The id of the child.
    pub child: String,
    /// The instance's role, such as `active`.
    pub role: String,
    /// The instance's fencing token.
    pub token: String,
    /// The time at which the node began to start the instance.
    pub since: u64,
    /// Whether the instance has finished starting.
    pub up: bool,
}

/// The kind of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum What {
    /// A node's process started.
    Boot,
    /// A node's process has ended.
    Crash,
    /// A node was paused.
    Pause,
    /// A paused node resumed.
    Resume,
    /// The link from this node to another was cut: its frames are held back.
    Cut,
    /// A cut link was healed.
    Heal,
    /// An instance came up. Its node may not know yet.
    Up,
    /// An instance went down.
    Down,
    /// A node handled the tick of its timer.
    Tick,
    /// A node handled a message.
    Message,
    /// A node handled a link event.
    Link,
    /// A node handled the request of a local caller.
    Request,
    /// A node handled the report that an instance has started.
    Started,
    /// A node handled the report that an instance has ended or failed to start.
    Ended,
    /// A node handled another event of an instance.
    Child,
    /// A node handled something else.
    Other,
}

/// One event on one lane.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The time of the step.
    pub t: u64,
    /// The lane on which the step happened.
    pub lane: u32,
    /// The kind of step.
    pub what: What,
    /// A description of the step.
    pub text: String,
    /// The number of the message that this step handled, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub message: Option<u64>,
    /// For a step that cuts or heals a link, the lane of the node at the other end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<u32>,
    /// The hub of the instance `seq`. Empty for the hub that the node opened first.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub hub: String,
    /// The sequence number of the instance that the step concerns.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seq: Option<u64>,
    /// The effects that the node emitted, except for messages.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acts: Vec<Act>,
    /// The entries of the node's state that changed. `None` marks a removed entry.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub state: BTreeMap<String, Option<String>>,
}

/// An effect that a node emitted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
pub enum Act {
    /// Run an instance.
    Start {
        /// The id of the child.
        child: String,
        /// The instance's hub. Empty for the hub that its node opened first.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        hub: String,
        /// The instance's sequence number.
        seq: u64,
        /// The role: `active`, `passive`, or `standby` if the instance waits for the state of another copy.
        role: String,
        /// The instance's fencing token.
        token: String,
    },
    /// End an instance.
    Stop {
        /// The id of the child.
        child: String,
        /// The instance's hub. Empty for the hub that its node opened first.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        hub: String,
        /// The instance's sequence number.
        seq: u64,
        /// The reason for the stop.
        why: String,
    },
    /// Change the role of an instance.
    Role {
        /// The id of the child.
        child: String,
        /// The instance's hub. Empty for the hub that its node opened first.
        #[serde(default, skip_serializing_if = "String::is_empty")]
        hub: String,
        /// The instance's sequence number.
        seq: u64,
        /// The new role. It is `frozen` while the instance's state is being handed over to another copy.
        role: String,
        /// The new fencing token. Empty if the token is unchanged.
        token: String,
    },
    /// Answer a caller.
    Reply {
        /// A description of the reply.
        text: String,
    },
    /// Report an event of the hub (a `HookEvent`) to the application.
    Hook {
        /// A description of the event.
        text: String,
    },
    /// Anything else.
    Other {
        /// A description of the effect.
        text: String,
    },
}

/// The outcome of sending a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Fate {
    /// The message was still in flight when the run ended.
    #[default]
    UnderWay,
    /// The receiver handled the message.
    Arrived,
    /// The receiver handled the message, but its delay exceeded [`History::late_after`].
    Late,
    /// The message was lost.
    Lost,
    /// The message is a duplicate of another one.
    Copy,
    /// The receiver's steps were not recorded, so the outcome is unknown.
    Unknown,
}

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sent {
    /// The time at which the message was sent.
    pub t: u64,
    /// The sender's lane.
    pub from: u32,
    /// The receiver's lane.
    pub to: u32,
    /// The step that sent the message. `None` if that step is not in the history.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<u64>,
    /// Whether and how the message arrived.
    pub fate: Fate,
    /// The time at which `fate` was determined.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub until: Option<u64>,
    /// The step that handled the message.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub handled: Option<u64>,
    /// Whether the message only keeps links and membership alive. Such messages are frequent.
    pub chatter: bool,
    /// The message type, such as `batch`.
    pub sort: String,
    /// A description of the message's contents.
    pub text: String,
    /// Why the message was lost, if it was.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// An invariant violation, and where it was detected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pin {
    /// The time of the violation.
    pub t: u64,
    /// The step in which the violation was detected.
    pub step: u64,
    /// The lane of the node concerned, if any.
    pub lane: Option<u32>,
    /// The name of the violated rule.
    pub rule: String,
    /// The child concerned, if any.
    pub child: Option<String>,
    /// A description of the violation.
    pub text: String,
}

/// The reason why a text could not be read as a history.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum HistoryError {
    /// The text is not valid JSON for a history.
    #[error("this is no history: {0}; write one with `process-hub-sim run --seed N --history FILE`")]
    Json(#[from] serde_json::Error),
    /// The file has a different format name.
    #[error("this is a `{0}`, not a `{expected}`", expected = History::FORMAT)]
    Format(String),
    /// The file has an unsupported format version.
    #[error("the history has version {0}, this program reads version {known}: write it again", known = History::VERSION)]
    Version(u32),
    /// The history refers to a lane, step or message that does not exist.
    #[error("the history is damaged: {place} names {what} {number}, and there is none")]
    Dangling {
        /// The entry that contains the reference.
        place: String,
        /// The kind of the missing item: `lane`, `step` or `message`.
        what: &'static str,
        /// The number of the missing item.
        number: u64,
    },
}

process_hub_core::debug_as_sentence!(HistoryError);

impl History {
    /// The name of the format.
    pub const FORMAT: &'static str = "process-hub-history";
    /// The version of the format that is written and read.
    pub const VERSION: u32 = 1;

    /// Reads and checks a history.
    ///
    /// # Errors
    /// When the text is not a history of this version, or refers to a lane, step or message that does not exist.
    pub fn read(json: &str) -> Result<History, HistoryError> {
        #[derive(Deserialize)]
        struct Head {
            format: String,
            version: u32,
        }

        let head: Head = serde_json::from_str(json)?;
        if head.format != History::FORMAT {
            return Err(HistoryError::Format(head.format));
        }
        if head.version != History::VERSION {
            return Err(HistoryError::Version(head.version));
        }

        let history: History = serde_json::from_str(json)?;
        history.check()?;
        Ok(history)
    }

    /// Serializes the history as JSON.
    ///
    /// # Errors
    /// Never in practice: every map key is a string.
    pub fn json(&self) -> Result<String, HistoryError> {
        Ok(serde_json::to_string(self)?)
    }

    /// The number of the first step at which this run differs from another run of the same nodes. A step differs if its
    /// contents or its sent messages differ, or if only one run has it.
    #[must_use]
    pub fn parts_from(&self, other: &History) -> u64 {
        let first = self.first_step.max(other.first_step);
        let same = self
            .steps_from(first)
            .zip(other.steps_from(first))
            .take_while(|(one, two)| one == two)
            .count();
        let sent = self
            .messages_from_step(first)
            .zip(other.messages_from_step(first))
            .find(|(one, two)| one != two);
        let sent = sent.map_or(u64::MAX, |((one, ..), (two, ..))| one.min(two));
        sent.min(first + same as u64)
    }

    fn steps_from(&self, first: u64) -> impl Iterator<Item = &Step> {
        self.steps
            .iter()
            .skip(usize::try_from(first.saturating_sub(self.first_step)).unwrap_or(usize::MAX))
    }

    /// The messages sent from step `first` on, as (step, receiver, type, text).
    fn messages_from_step(&self, first: u64) -> impl Iterator<Item = (u64, u32, &str, &str)> {
        let sent = self.messages.iter().filter(|sent| sent.fate != Fate::Copy);
        let sent = sent.filter_map(|sent| Some((sent.step?, sent.to, sent.sort.as_str(), sent.text.as_str())));
        sent.skip_while(move |(step, ..)| *step < first)
    }

    fn check(&self) -> Result<(), HistoryError> {
        let within = |place: &dyn Fn() -> String, kind, number: u64, first: u64, len: usize| {
            if number >= first && number - first < len as u64 {
                return Ok(());
            }
            Err(HistoryError::Dangling { place: place(), what: kind, number })
        };

        let steps = self.steps.len();
        let messages = self.messages.len();
        let lanes = self.lanes.len();
        for (index, step) in self.steps.iter().enumerate() {
            let place = || format!("step {}", self.first_step.saturating_add(index as u64));
            within(&place, "lane", step.lane.into(), 0, lanes)?;
            if let Some(peer) = step.peer {
                within(&place, "lane", peer.into(), 0, lanes)?;
            }

            if let Some(message) = step.message {
                within(&place, "message", message, self.first_message, messages)?;
            }
        }

        for (index, message) in self.messages.iter().enumerate() {
            let place = || format!("message {}", self.first_message.saturating_add(index as u64));
            within(&place, "lane", message.from.into(), 0, lanes)?;
            within(&place, "lane", message.to.into(), 0, lanes)?;
            for step in [message.step, message.handled].into_iter().flatten() {
                within(&place, "step", step, self.first_step, steps)?;
            }
        }

        for (from, to) in &self.cuts {
            let place = || "a cut".to_owned();
            within(&place, "lane", (*from).into(), 0, lanes)?;
            within(&place, "lane", (*to).into(), 0, lanes)?;
        }

        for pin in &self.violations {
            within(&|| format!("violation {}", pin.rule), "step", pin.step, self.first_step, steps)?;
        }

        if let Some(Beside { parts, history, .. }) = self.beside.as_deref() {
            history.check()?;
            let after = |of: &History| of.first_step.saturating_add(of.steps.len() as u64);
            let first = self.first_step.min(history.first_step);
            let last = after(self).max(after(history));

            // The range includes `last`: if one run is a prefix of the other, they diverge just after the shorter run's
            // final step.
            if !(first..=last).contains(parts) {
                return Err(HistoryError::Dangling {
                    place: "the run beside it".to_owned(),
                    what: "step",
                    number: *parts,
                });
            }
        }

        Ok(())
    }
}
