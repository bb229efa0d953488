//! The choices that a caller fixes instead of leaving them to the seed.

use std::time::Duration;

use process_hub_core::config::HubConfig;

use super::drill::Drill;
use super::focus::Focus;
use super::profile::Profile;
use super::strategies::{self, Frame, Wanted};
use crate::base::names::hub_id;

/// The options of a simulated run. Options that are not set are drawn from the seed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Options {
    /// The seed that everything is drawn from.
    pub seed: u64,
    /// How many nodes. Drawn: 3 to 7.
    pub nodes: Option<usize>,
    /// How many different child ids. Drawn: 1 to 60.
    pub children: Option<usize>,
    /// How long the faults last, in simulated seconds. Drawn: 5 to 40.
    pub seconds: Option<u64>,
    /// Which faults the run has, and how severe they are.
    pub profile: Profile,
    /// The part of the protocol to exercise most. Drawn: ten of sixteen seeds have a focus.
    pub focus: Option<Focus>,
    /// The drill that the run ends with, if it fits the cluster. Drawn: one seed in five has one.
    pub drill: Option<Drill>,
    /// Strategies that the hub must have, at most one per axis; see [`Options::with`].
    pub wanted: Wanted,
    /// A deliberate defect of every hub, to show that an oracle catches it.
    #[cfg(feature = "sabotage")]
    pub sabotage: Option<process_hub_core::config::Sabotage>,
}

impl Options {
    /// Fixes one strategy by its name, such as `pubsub`. It replaces an earlier one on the same axis.
    ///
    /// # Errors
    /// If there is no such strategy, or it is incompatible with those already fixed. Nothing is changed then.
    pub fn with(mut self, strategy: &str) -> Result<Options, String> {
        strategies::want(&mut self.wanted, strategy)?;
        let frame = Frame { nodes: 3, sync_interval: Duration::from_secs(1) };
        strategies::draw(&mut HubConfig::new(hub_id()), 0, &self.wanted, frame)?;
        Ok(self)
    }

    /// The strategies that are fixed.
    pub(crate) fn fixed(&self) -> impl Iterator<Item = &'static str> {
        self.wanted.into_iter().flatten()
    }
}
