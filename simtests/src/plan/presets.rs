//! Presets: named regions of the space. Each is a list of words for [`Point::draw`](super::space::Point::draw), and of
//! strategies. The seed draws whatever a preset does not name.

use std::fmt;
use std::str::FromStr;

use super::Options;
use super::drill::Drill;

/// The name and the words of each profile, in the order of [`Profile::ALL`].
#[rustfmt::skip]
const PROFILES: [(&str, &str); 12] = [
    ("calm", "Calm LongRest"),
    ("swarm", ""),
    ("hell", "Endless Variety=400 Mishaps=400 FaultGap=400 -Remembered -Chain -QuietPhases"),
    ("permanent", "Permanent -Remembered"),
    ("production", "Defaults Nodes=5 Children=100 Seconds=60 Delay=1000 FaultGap=6000 LongRest -Chain -Conditions \
        -Variety Crash Leave Stall Partition Rolling -Mishaps Fails=10 StartSlow=10"),
    // An insider could inflate the size of a quorum, and so lock the hub until an operator resets that size.
    ("insider", "Insider divergence -Remembered -Chain -QuietPhases -TwoNodes -SecondHub -SeedNodes -LastingOrders \
        -Relays -Reconfigure -Settings -Forget -Backup -Drilled"),
    ("small", "Nodes=3 Children=6 Move -Chain -Drilled"),
    ("planned", "Planned Mailbox Bursts Move"),
    ("crashes", "Crashes"),
    ("chain", "Numbered Children=6 Populated QuietPhases=1 -Remembered -KeepsQuorum -Variety -Relapse -Mishaps \
        -NoRestarts -LateNodes -SeedNodes -SecondHub -Reconfigure -Relays -LongStalls -Drilled -LongRest \
        -LargeCall -Bursts -Storm -LastingOrders RequestGap=1000"),
    ("long-chain", "Chain=5"),
    ("script", "Chain majority-quorum LateNodes Forget Reset Leave Defer"),
];

/// Each numbered chain runs under each of these.
pub(super) const CHAIN_SETTINGS: [&str; 3] =
    ["divergence cold-swap -Disks", "majority-quorum cold-handover Disks", "majority-quorum hot-handover -Disks"];

/// The words of all options.
pub(super) fn words(options: &Options) -> String {
    let is_preset = options.profile != Profile::Swarm || options.focus.is_some() || options.drill.is_some();
    let parts = [
        is_preset.then_some("-Planned -Crashes -Calm -CallbackOutage"),
        options.seconds.map(|_| "-Chain"),
        Some(PROFILES[options.profile as usize].1),
        options.focus.map(Focus::words),
        options
            .drill
            .map(|_| "-SecondHub -TwoReleases -SeedNodes -Reconfigure -Relays -Permanent -TwoNodes"),
        matches!(options.drill, Some(Drill::KillAndRestart | Drill::DrainAndReboot)).then_some("Disks"),
        // A strategy that the caller has chosen stays in effect.
        options.fixed_strategies().next().map(|_| "-Settings -Reconfigure"),
    ];

    let mut words = parts.map(Option::unwrap_or_default).join(" ");
    words.extend(options.nodes.map(|nodes| format!(" Nodes={nodes}")));
    words.extend(options.children.map(|children| format!(" Children={children}")));
    words.extend(options.seconds.map(|seconds| format!(" Seconds={seconds}")));

    if options.profile == Profile::Chain {
        words += &format!(" Nodes=3 {}", CHAIN_SETTINGS[(options.seed % CHAIN_SETTINGS.len() as u64) as usize]);
    }

    words
        .replace(" Nodes=", " -TwoNodes -ManyNodes Nodes=")
        .replace(" Children=", " -ManyChildren Children=")
}

/// Selects which faults a run has, and how severe they are.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Profile {
    /// No faults: no message is lost or late, and no node may act as if one were.
    Calm,
    /// The whole space: the seed draws everything.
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
    /// Three nodes and six children.
    Small,
    /// Only planned acts, such as restarts in order, moves and drains. Nothing may be lost, and no call may fail.
    Planned,
    /// Like `Planned`, and nodes crash one at a time. A state may be lost only with its node.
    Crashes,
    /// A chain of up to three settled partitions of three nodes, each with at most one act. The seed numbers the chain.
    Chain,
    /// A drawn chain of five phases.
    LongChain,
    /// A chain under a majority, in which nodes join, leave and are forgotten.
    Script,
}

impl Profile {
    /// All profiles.
    pub const ALL: [Profile; 12] = {
        use Profile::*;
        [Calm, Swarm, Hell, Permanent, Production, Insider, Small, Planned, Crashes, Chain, LongChain, Script]
    };

    /// The profile's name on the command line.
    #[must_use]
    pub fn name(self) -> &'static str {
        PROFILES[self as usize].0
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

/// The part of the protocol that a seed exercises most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Focus {
    /// Children move back and forth with their state.
    Moves,
    /// The cluster splits, heals, and merges the children's state from each side.
    Sides,
    /// Children that fail, and are restarted.
    Restarts,
    /// A few child ids are started and stopped on all sides at once.
    Names,
    /// All machines go down together and restore from their disks.
    Disks,
    /// Replicas, of which one is active.
    Roles,
    /// Partitions that last for minutes.
    Age,
    /// Nodes are cut off while they hold a lease, and others try to take over.
    Leases,
    /// Nodes that leave under a quorum, and whose children take long to end.
    Leavers,
    /// Two majorities, one after the other, that share one node.
    Majorities,
    /// A rolling upgrade: nodes leave and restart one by one, and nothing may be lost.
    Upgrades,
    /// Operators cordon, drain and weigh nodes while others are lost.
    Operators,
    /// Worst-case pauses, clock drift and stop times as the lease of a cut-off node expires.
    Margins,
    /// A node lacks direct links for a long time, so others relay its messages.
    Relays,
    /// Cuts and stalls around every timeout strike a quorum that is otherwise healthy.
    Outages,
    /// Nodes are lost in the middle of a handover, under a quorum.
    Takeovers,
    /// Views change while many children start slowly, and a step examines few.
    Crowds,
}

impl Focus {
    fn words(self) -> &'static str {
        match self {
            Focus::Moves => "hot-handover Move=30 Call RequestGap=100 Handover StateSlow StateRefused",
            Focus::Sides => "divergence hot-handover Chain Call Handover",
            Focus::Restarts => "KeepsFailing Fails StartFails Finishes",
            Focus::Names => "Children=3 Start=15 Stop=15 RequestGap=100 -Cordon -LastingOrders -Types -Drilled",
            Focus::Disks => {
                "Disks=200 SlowDisks=1 StaleDisks Children=30 -Populated Start=15 -Stop -Chain Blackout Midway=15"
            }
            Focus::Roles => "active-passive StopHangs",
            Focus::Age => "Seconds=180 RequestGap=3000 FaultGap=20000 NoHeals -Chain -Variety Partition",
            Focus::Leases => "majority-quorum cold-swap Isolate Partition",
            Focus::Leavers => "majority-quorum cold-swap StopHangs=600 -Chain -Variety Leave",
            Focus::Majorities => "majority-quorum Chain=5 -Remembered -Variety Crash",
            Focus::Upgrades => "cold-handover TwoReleases -Chain -Variety Rolling Encoding",
            Focus::Operators => "Cordon=8 Drain=8 Weight LastingOrders Crash",
            Focus::Margins => "majority-quorum cold-swap WorstDrift StopHangs=900 -Chain -Variety Lease",
            Focus::Relays => "Relays Move -Chain -Variety",
            Focus::Outages => "majority-quorum FaultGap=8000 -Chain -Mishaps -Relapse -Variety Outage",
            Focus::Takeovers => "majority-quorum hot-handover Move -Chain -Variety Handover",
            Focus::Crowds => "Children=300 SmallSlice=2 Seconds=8 StartSlow=700 Crash Leave Drain",
        }
    }
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use super::*;
    use crate::plan::{space, strategies};

    #[test]
    fn presets_name_only_features_and_strategies() {
        let known = Vec::from_iter(space::ROWS.iter().map(|row| row.name).chain(strategies::all().map(|it| it.1)));
        for (profile, focus) in Profile::ALL.into_iter().cycle().zip(Focus::value_variants()) {
            let options = Options { profile, focus: Some(*focus), drill: Some(Drill::Outage), ..Options::default() };
            for word in words(&options).split_whitespace() {
                assert!(known.contains(&word.trim_matches(|it: char| !it.is_alphabetic())), "{word}");
            }
        }
    }
}
