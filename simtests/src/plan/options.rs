//! The choices that a caller fixes instead of leaving them to the seed.

use super::branch::Branch;
use super::drill::Drill;
use super::presets::{Focus, Profile};
use super::strategies::{self, RunFacts, Wanted};
use crate::base::names::hub_without_handover;

/// The options of a simulated run. Options that are not set are drawn from the seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The seed that everything is drawn from.
    pub seed: u64,
    /// The number of nodes.
    pub nodes: Option<usize>,
    /// The number of different child ids.
    pub children: Option<usize>,
    /// How long the faults last, in simulated seconds.
    pub seconds: Option<u64>,
    /// Which faults the run has, and how severe they are.
    pub profile: Profile,
    /// The part of the protocol to exercise most.
    pub focus: Option<Focus>,
    /// The drill that the run ends with, if it fits the cluster.
    pub drill: Option<Drill>,
    /// One more fault at an exact time.
    pub branch: Option<Branch>,
    /// Strategies that the hub must have, at most one of each kind (such as distribution); see [`Options::with`].
    pub wanted: Wanted,
    /// A deliberate defect of every hub, to show that an oracle catches it.
    #[cfg(feature = "sabotage")]
    pub sabotage: Option<process_hub_core::config::Sabotage>,
}

impl Options {
    /// Makes the run use the strategy with this name, such as `pubsub`. It replaces any strategy of the same kind that
    /// was chosen earlier.
    ///
    /// # Errors
    /// If there is no such strategy, or it is incompatible with those already fixed. Nothing is changed then.
    pub fn with(mut self, strategy: &str) -> Result<Options, String> {
        let (kind, name) = strategies::all().find(|(_, name)| *name == strategy).ok_or_else(|| {
            let names: Vec<_> = strategies::all().map(|(_, name)| name).collect();
            format!("there is no strategy `{strategy}`; there are {}", names.join(", "))
        })?;
        self.wanted[kind] = Some(name);

        let hub = hub_without_handover();
        strategies::draw(&mut hub.clone(), 0, &self.wanted, RunFacts::of(&hub, 3))?;
        Ok(self)
    }

    /// The names of the strategies that the caller has chosen, and that are therefore not drawn.
    pub(crate) fn fixed_strategies(&self) -> impl Iterator<Item = &'static str> {
        self.wanted.into_iter().flatten()
    }
}

/// The command that repeats a run.
#[must_use]
pub fn repeat(options: &Options) -> String {
    let mut line = format!("process-hub-sim run --seed {}", options.seed);
    if options.profile != Profile::default() {
        line += &format!(" --profile {}", options.profile);
    }
    if let Some(nodes) = options.nodes {
        line += &format!(" --nodes {nodes}");
    }

    if let Some(children) = options.children {
        line += &format!(" --children {children}");
    }
    if let Some(seconds) = options.seconds {
        line += &format!(" --seconds {seconds}");
    }

    if let Some(focus) = options.focus {
        line += &format!(" --focus {}", format!("{focus:?}").to_lowercase());
    }
    if let Some(drill) = options.drill.and_then(|drill| clap::ValueEnum::to_possible_value(&drill)) {
        line += &format!(" --drill {}", drill.get_name());
    }

    if let Some(branch) = options.branch {
        line += &format!(" --branch {branch}");
    }
    for strategy in options.fixed_strategies() {
        line += &format!(" --with {strategy}");
    }

    #[cfg(feature = "sabotage")]
    if let Some(defect) = options.sabotage {
        line += &format!(" --sabotage {defect:?}");
    }

    line
}
