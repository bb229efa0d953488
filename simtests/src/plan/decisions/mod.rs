//! A run as the list of the decisions that make it what it is: what it is set up as, what is done to it and when, and what
//! went out of the ordinary. It can be written down as JSON, repeated exactly, and made smaller.

mod prose;
mod regression;
mod script;
mod setup;

use serde::{Deserialize, Serialize};

pub use script::Script;
pub use setup::{ClockSetup, Setup};

pub use crate::world::act::{Act, Decision, Declared, Operation, Restarts};
use crate::world::dice::Quirk;

/// The version of the form below.
const FORMAT: u32 = 1;

/// All the decisions of a run. Together with the program, they are the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    format: u32,
    /// The behaviour that the run guards as a regression test, in one line. Empty in other runs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub guards: String,
    /// The oracle that the run violates, if one.
    pub violates: Option<String>,
    /// What is simulated.
    pub setup: Setup,
    /// What is done, in order.
    pub decisions: Vec<Decision>,
    /// What was out of the ordinary.
    pub(crate) quirks: Vec<Quirk>,
}

impl Decisions {
    pub(crate) fn new(setup: Setup, decisions: Vec<Decision>, quirks: Vec<Quirk>) -> Self {
        Self { format: FORMAT, guards: String::new(), violates: None, setup, decisions, quirks }
    }

    /// Reads the text of [`Decisions::to_json`] or [`Decisions::to_regression`].
    ///
    /// # Errors
    /// When it is something else, of another version, or speaks of hosts that are not there; the text says what.
    pub fn from_json(text: &str) -> Result<Self, String> {
        let read: Self =
            serde_json::from_str(text).map_err(|error| format!("this is no trace of decisions: {error}"))?;
        if read.format != FORMAT {
            return Err(format!("the trace is of format {}, this program reads {FORMAT}", read.format));
        }
        read.check()?;
        Ok(read)
    }

    /// All of it as JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Nothing in it can fail to be written: no maps but those with text as keys.
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// How many events it has: decisions, and what was out of the ordinary.
    #[must_use]
    pub fn len(&self) -> usize {
        self.decisions.len() + self.quirks.len()
    }

    /// Whether its faults end, so that all can converge.
    #[must_use]
    pub fn heals(&self) -> bool {
        self.decisions.iter().any(|decision| matches!(decision.act, Act::Heal { .. }))
    }

    /// Whether nothing happens in it.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    pub(crate) fn check(&self) -> Result<(), String> {
        self.setup.check()?;
        let nodes = self.setup.nodes;
        for (index, decision) in self.decisions.iter().enumerate() {
            if let Some(host) = decision.act.hosts().into_iter().find(|host| *host >= nodes) {
                return Err(format!("decision {index} speaks of n{}, and there are {nodes} nodes", host + 1));
            }
        }
        let sorted = self.decisions.is_sorted_by_key(|decision| decision.at);
        if sorted { Ok(()) } else { Err("the decisions are not in the order of their times".to_owned()) }
    }
}

impl Act {
    /// The hosts that it names.
    #[must_use]
    pub fn hosts(&self) -> Vec<usize> {
        self.clone().hosts_mut().into_iter().map(|host| *host).collect()
    }

    /// The same, to be changed.
    pub(crate) fn hosts_mut(&mut self) -> Vec<&mut usize> {
        match self {
            Act::Boot { host, .. }
            | Act::Crash { host, .. }
            | Act::KillLeaver { host }
            | Act::Skew { host }
            | Act::Retype { host }
            | Act::Wish { host, .. }
            | Act::Set { host, .. }
            | Act::Upgrade { host, .. }
            | Act::Save { host }
            | Act::Pause { host, .. }
            | Act::SlowNode { host, .. }
            | Act::Leave { host, .. }
            | Act::ResetSize { host, .. }
            | Act::Start { host, .. }
            | Act::Stop { host, .. }
            | Act::Call { host, .. }
            | Act::Cast { host, .. }
            | Act::Drain { host, .. }
            | Act::Weight { host, .. }
            | Act::Labels { host, .. }
            | Act::Operate { host, .. }
            | Act::Explain { host, .. } => vec![host],
            Act::Cut { from, to }
            | Act::Uncut { from, to }
            | Act::SlowLink { from, to, .. }
            | Act::Disconnect { from, to }
            | Act::Congest { from, to, .. } => vec![from, to],
            Act::RollOut { order, .. } => order.iter_mut().collect(),
            Act::Reconfigure => Vec::new(),
            Act::Migrate { host, to, .. } => vec![host, to],
            Act::Plan { host, leaves } => vec![host, leaves],
            Act::Heal { core, crashed, silenced } => core.iter_mut().chain(crashed).chain(silenced).collect(),
        }
    }
}
