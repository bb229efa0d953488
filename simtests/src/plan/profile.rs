//! Profiles: which faults a run has, and how severe they are.

use std::fmt;
use std::str::FromStr;

use super::expected::{EXPECTED_FAULTS, EXPECTED_IN_LONG_SWEEPS, EXPECTED_OF_INSIDERS, EXPECTED_OF_STRATEGIES};
use crate::oracles::{ORACLES_DESPITE_INSIDER, ORACLES_WITHOUT_IMPERSONATION};

/// Selects which faults a run has, and how severe they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// No faults: no message is lost or late, and no node may act as if one were.
    Calm,
    /// Each family of faults is off in about half of the seeds, and rates differ by orders of magnitude.
    #[default]
    Swarm,
    /// More faults than a cluster can survive, until the end of the run. Only safety is checked.
    Hell,
    /// Like `Swarm`, but some nodes never come back, and the rest must converge without them.
    Permanent,
    /// One fixed cluster with default settings, and a typical month's faults compressed into one minute.
    Production,
    /// Like `Swarm`, and one member forges messages. The others must keep the guarantees that do not depend on that
    /// member, and converge once it is removed.
    Insider,
    /// Three nodes, six children and twelve steps, mostly under a quorum.
    Small,
    /// Only planned acts, such as restarts in order, moves and drains. Nothing may be lost, and no call may fail.
    Planned,
    /// Like `Planned`, and nodes crash one at a time. A state may be lost only with its node.
    Crashes,
    /// A chain of up to three settled partitions of three nodes, each with at most one act. The seed numbers the chain.
    Chain,
    /// A drawn chain of four to six phases on three or five nodes, with the strategies and faults of `Small`.
    LongChain,
    /// A written chain through a known corner, with one more fault.
    Script,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Profile; 12] = [
        Profile::Calm,
        Profile::Swarm,
        Profile::Hell,
        Profile::Permanent,
        Profile::Production,
        Profile::Insider,
        Profile::Small,
        Profile::Planned,
        Profile::Crashes,
        Profile::Chain,
        Profile::LongChain,
        Profile::Script,
    ];

    /// The profile's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Profile::Calm => "calm",
            Profile::Swarm => "swarm",
            Profile::Hell => "hell",
            Profile::Permanent => "permanent",
            Profile::Production => "production",
            Profile::Insider => "insider",
            Profile::Small => "small",
            Profile::Planned => "planned",
            Profile::Crashes => "crashes",
            Profile::Chain => "chain",
            Profile::LongChain => "long-chain",
            Profile::Script => "script",
        }
    }

    /// Whether a large sweep of this profile must exercise the given oracle or fault.
    #[must_use]
    pub(crate) fn must_cover(self, oracle_or_fault: &str) -> bool {
        /// The oracles and faults that a cluster with the default strategies exercises.
        const USUAL: &str = "CALLS LOCAL STARTED UNDONE LISTED AGREE TRUTH REST NEWEST OWNROWS INVIEW OWNERS \
            ANSWERED HONEST HOOKORDER HOOKONCE SUPERVISED BOUNDED ROBUST REPLAY CONVERGED PLACED FINISHED QUIET \
            USABLE MEMORY crash restart pause partition leave left roll_out aimed";
        /// The checks that run only after convergence.
        const AFTER_CONVERGENCE: &str =
            "AGREE TRUTH REST SURVIVES CONVERGED PLACED FINISHED QUIET USABLE MEMORY MIR PROMPT rests_steered";
        let is_in = |list: &str| list.split(' ').any(|name| name == oracle_or_fault);
        if EXPECTED_OF_INSIDERS.contains(&oracle_or_fault) {
            return self == Profile::Insider;
        }
        // These oracles apply only to faults that strike an otherwise healthy cluster. Such faults come from drills,
        // and only `Swarm` draws drills.
        if is_in("CUT KEPT") {
            return self == Profile::Swarm;
        }
        // Many steps of the proofs need a drill or a focus.
        if crate::proofs::STEPS.contains(&oracle_or_fault) {
            return self == Profile::Swarm;
        }
        // Only two profiles are sure to keep the premises of these checks.
        if is_in("MOVED SERVED COUNTED MAILBOX ORDERED WHOLE") {
            return self == Profile::Planned || self == Profile::Crashes && is_in("MOVED COUNTED");
        }
        match self {
            Profile::Swarm | Profile::Permanent => true,
            // A `Hell` run ends when its faults do. So no operator resets the cluster size afterwards, and there are no
            // trials (further operations on the converged cluster).
            Profile::Hell => {
                let later = oracle_or_fault == "reset_size" || oracle_or_fault.starts_with("trial_");
                !is_in(AFTER_CONVERGENCE) && !later
            }
            // A calm run has no faults. So the oracle `SUPERVISED` has no child restart to check, and the oracle
            // `READY` has no rejected node to check. Monitors are drawn with the faults.
            Profile::Calm => {
                let faults = [&EXPECTED_FAULTS[..], &EXPECTED_OF_STRATEGIES, &EXPECTED_IN_LONG_SWEEPS];
                !faults.concat().contains(&oracle_or_fault)
                    && !["SUPERVISED", "READY", "MONITORS"].contains(&oracle_or_fault)
            }
            // With a member that forges messages, only the oracles in these two lists apply.
            Profile::Insider => ORACLES_DESPITE_INSIDER
                .iter()
                .chain(&ORACLES_WITHOUT_IMPERSONATION)
                .any(|oracle| *oracle == oracle_or_fault),
            // The steps of a small run are there for the oracles of quorums and handovers.
            Profile::Small | Profile::Chain | Profile::LongChain | Profile::Script => {
                ["SINGLE", "TOKENS", "LOCKED", "HANDOVER", "request_forget"].contains(&oracle_or_fault)
            }
            Profile::Planned => ["left", "rolled_out"].contains(&oracle_or_fault),
            Profile::Crashes => ["STOPPED", "SINGLE", "crash"].contains(&oracle_or_fault),
            // Only the default strategies and the common faults occur.
            Profile::Production => is_in(USUAL),
        }
    }

    /// Whether this profile draws the hub's strategies at random.
    #[must_use]
    pub(crate) fn draws_strategies(self) -> bool {
        matches!(self, Profile::Calm | Profile::Swarm | Profile::Hell | Profile::Permanent)
    }

    /// Whether only a sample of the seeds has the long quiet stage after convergence, which takes half of a run's time.
    #[must_use]
    pub(crate) fn samples_quiet(self) -> bool {
        matches!(self, Profile::Swarm | Profile::Permanent | Profile::Insider)
    }
}

impl fmt::Display for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Profile {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let found = Profile::ALL.into_iter().find(|profile| profile.name() == text);
        found.ok_or_else(|| {
            let names: Vec<_> = Profile::ALL.iter().map(|profile| profile.name()).collect();
            format!("there is no profile `{text}`; there are {}", names.join(", "))
        })
    }
}
