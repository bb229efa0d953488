//! The settings that most users run: the defaults, and those of the Helm chart. Half of the runs have them.

use process_hub_core::config::{HubConfig, Migration, Partition};

use super::Options;
use super::strategies::{self, Names};
use crate::base::names::hub_id;
use crate::base::random::{Random, Stream};

/// How many of the runs that could have usual settings get them, in millionths.
const PRESET_SHARE: u32 = 800_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Preset {
    Defaults,
    /// A majority, cold swap with handover, and disks.
    Chart,
}

impl Preset {
    pub(crate) const ALL: [Preset; 2] = [Preset::Defaults, Preset::Chart];

    /// Draws usual settings that have the strategies which `options` want, and then wants all of their strategies.
    pub(super) fn draw(options: &mut Options) -> Option<Self> {
        let mut random = Random::new(options.seed, Stream::Preset);
        let fits = |usual: &Self| options.fixed_strategies().all(|wanted| usual.strategies().contains(&wanted));
        let fitting: Vec<_> = Self::ALL.into_iter().filter(fits).collect();
        let usual = random.pick(&fitting).filter(|_| random.chance(PRESET_SHARE))?;
        for strategy in usual.strategies() {
            strategies::require_strategy(&mut options.wanted, strategy).unwrap_or_default();
        }
        Some(usual)
    }

    fn strategies(self) -> Names {
        match self {
            Preset::Defaults => ["consistent-hashing", "singularity", "cold-swap", "pubsub", "divergence"],
            Preset::Chart => ["consistent-hashing", "singularity", "cold-handover", "pubsub", "majority-quorum"],
        }
    }

    pub(crate) fn hub(self, nodes: usize) -> HubConfig {
        let mut hub = HubConfig::new(hub_id());
        if self == Preset::Chart {
            let initial_cluster_size = u32::try_from(nodes).unwrap_or(u32::MAX);
            hub.partition = Partition::MajorityQuorum { initial_cluster_size, track_max_size: true };
            hub.migration = Migration::cold_swap().with_handover();
        }
        hub
    }
}
