//! The choices that a caller fixes instead of leaving them to the seed.

use std::time::Duration;

use process_hub_core::config::HubConfig;

use super::branch::Branch;
use super::drill::Drill;
use super::focus::Focus;
use super::profile::Profile;
use super::strategies::{self, RunFacts, Wanted};
use crate::base::names::hub_id;

/// The options of a simulated run. Options that are not set are drawn from the seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The seed that everything is drawn from.
    pub seed: u64,
    /// The number of nodes. If `None`, it is drawn from 3 to 7.
    pub nodes: Option<usize>,
    /// The number of different child ids. If `None`, it is drawn from 1 to 60.
    pub children: Option<usize>,
    /// How long the faults last, in simulated seconds. If `None`, it is drawn from 5 to 40.
    pub seconds: Option<u64>,
    /// Which faults the run has, and how severe they are.
    pub profile: Profile,
    /// The part of the protocol to exercise most. If `None`, ten of sixteen seeds draw a focus.
    pub focus: Option<Focus>,
    /// The drill that the run ends with, if it fits the cluster. If `None`, one seed in five draws a drill.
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
        strategies::require_strategy(&mut self.wanted, strategy)?;
        let frame = RunFacts { nodes: 3, sync_interval: Duration::from_secs(1) };
        strategies::draw(&mut HubConfig::new(hub_id()), 0, &self.wanted, frame)?;
        Ok(self)
    }

    /// Whether everything about the cluster and its faults is left to the seed.
    pub(crate) fn are_all_drawn(&self) -> bool {
        let free = Options {
            seed: self.seed,
            #[cfg(feature = "sabotage")]
            sabotage: self.sabotage,
            ..Options::default()
        };
        *self == free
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
    options.fixed_strategies().for_each(|strategy| line += &format!(" --with {strategy}"));
    #[cfg(feature = "sabotage")]
    if let Some(defect) = options.sabotage {
        line += &format!(" --sabotage {defect:?}");
    }
    line
}
