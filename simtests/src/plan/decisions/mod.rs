//! A run as a list of decisions: its setup, its timed actions, and its quirks (single random mishaps, such as a failed
//! start). The list can be saved as JSON, replayed exactly, and shrunk.

mod prose;
mod regression;
mod script;
mod setup;

use serde::{Deserialize, Serialize};

pub use script::Script;
pub(crate) use setup::hub_settings;
pub use setup::{ClockSetup, Setup};

pub use crate::world::act::{Act, Decision, Declared, Operation, Restarts};
pub use crate::world::contract::{Contract, Faults};
pub use crate::world::mail::{Burst, MailDefect, MailSetup};
use crate::world::quirks::Quirk;

/// The version of the JSON format of [`Decisions`].
const FORMAT: u32 = 1;

/// All decisions of a run. With the same program, they reproduce the run exactly.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decisions {
    format: u32,
    /// For a regression test, a one-line description of the behaviour that it checks. Empty in other runs.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub guards: String,
    /// The oracle that the run violates, if any.
    #[serde(default)]
    pub violates: Option<String>,
    /// The simulated cluster and its settings.
    pub setup: Setup,
    /// The actions, in order of time.
    pub decisions: Vec<Decision>,
    /// The single random mishaps, such as a failed start or a corrupted frame.
    pub(crate) quirks: Vec<Quirk>,
}

impl Decisions {
    pub(crate) fn new(setup: Setup, decisions: Vec<Decision>, quirks: Vec<Quirk>) -> Self {
        Self { format: FORMAT, guards: String::new(), violates: None, setup, decisions, quirks }
    }

    /// Reads the text of [`Decisions::to_json`] or [`Decisions::to_regression`].
    ///
    /// # Errors
    /// If the text is not such JSON, has another format version, or describes an invalid run, such as one with unknown
    /// hosts.
    pub fn from_json(text: &str) -> Result<Self, String> {
        let read: Self =
            serde_json::from_str(text).map_err(|error| format!("this is no trace of decisions: {error}"))?;
        if read.format != FORMAT {
            return Err(format!("the trace is of format {}, this program reads {FORMAT}", read.format));
        }

        read.check()?;
        Ok(read)
    }

    /// Serialises the run as JSON.
    #[must_use]
    pub fn to_json(&self) -> String {
        // Serialising cannot fail: all maps have string keys.
        serde_json::to_string_pretty(self).unwrap_or_default()
    }

    /// The number of events: decisions plus quirks.
    #[must_use]
    pub fn len(&self) -> usize {
        self.decisions.len() + self.quirks.len()
    }

    /// Whether the run has a heal, which ends the faults so that the cluster can converge.
    #[must_use]
    pub fn heals(&self) -> bool {
        self.decisions.iter().any(|decision| matches!(decision.act, Act::Heal { .. }))
    }

    /// Whether the run has no events.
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
        if sorted {
            Ok(())
        } else {
            Err("the decisions are not in the order of their times".to_owned())
        }
    }
}

impl Act {
    /// The hosts that this action refers to.
    #[must_use]
    pub fn hosts(&self) -> Vec<usize> {
        self.clone().hosts_mut().into_iter().map(|host| *host).collect()
    }

    /// Mutable references to the hosts that this action refers to.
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
            | Act::BackUp { host }
            | Act::RestoreBackup { host }
            | Act::Pause { host, .. }
            | Act::SlowNode { host, .. }
            | Act::StallDisk { host, .. }
            | Act::DeferMoves { host, .. }
            | Act::Leave { host, .. }
            | Act::TryLeave { host, .. }
            | Act::LoseNameServer { host, .. }
            | Act::ResetSize { host, .. }
            | Act::Start { host, .. }
            | Act::GetOrStart { host, .. }
            | Act::Cancel { host, .. }
            | Act::Stop { host, .. }
            | Act::Call { host, .. }
            | Act::Cast { host, .. }
            | Act::Burst { host, .. }
            | Act::Metadata { host, .. }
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
            Act::Reconfigure | Act::Quiet => Vec::new(),
            Act::Migrate { host, to, .. } => vec![host, to],
            Act::Forget { host, gone } => vec![host, gone],
            Act::Plan { host, leaves } => vec![host, leaves],
            Act::Heal { core: survivors, crashed, silenced } => {
                survivors.iter_mut().chain(crashed).chain(silenced).collect()
            }
        }
    }
}
