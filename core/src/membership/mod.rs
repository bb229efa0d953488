//! This node among the members of a hub.

use crate::config::{HubConfig, HubOptions};
use crate::disk::{Disk, SavedState};
use crate::id::Member;
use crate::peers::{Peers, Presence, Topology};
use crate::protocol::{Attributes, Pause, Phase, Standing};
use crate::quorum::Quorum;
use crate::settings::Settings;
use crate::sync::StreamOrigin;
use crate::time::Time;
use crate::view::View;

/// This node among the members of a hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Membership {
    /// The effective configuration.
    pub(crate) config: HubConfig,
    pub(crate) topology: Topology,
    pub(crate) presence: Presence,
    pub(crate) quorum: Quorum,
    pub(crate) settings: Settings,
    /// The last pause or resume of rebalancing, which is part of a view.
    pub(crate) pause: Option<Pause>,
    /// Saves those of the other fields that must outlast a restart.
    pub(crate) disk: Disk,
}

impl core::ops::Deref for Membership {
    type Target = Topology;

    fn deref(&self) -> &Topology {
        &self.topology
    }
}

impl Membership {
    pub(crate) fn new(
        config: HubConfig,
        me: Member,
        attributes: Attributes,
        alone: bool,
        mut disk: Disk,
        now: Time,
    ) -> Self {
        let attributes = disk.restore_attributes(attributes);
        let restored = disk.restored().map(SavedState::sections);
        let settings = Settings::new(config, restored.and_then(|restored| restored.settings.clone()));
        let config = settings.wish().clone();
        let mut quorum = Quorum::new(&config, now);
        if disk.is_present() {
            quorum.attach_disk(disk.restored().and_then(|state| state.sections().quorum.as_ref()), now);
            quorum.note_leavers(restored.map_or(&[], |restored| &restored.leavers));
        }
        // A node that remembers other members is not alone, even if it has no addresses to join: it waits for those
        // members to find it.
        let alone = alone && quorum.names().iter().all(|name| *name == me.node);
        let counted = quorum.standing() == Standing::Counted;
        let is_ready = alone && counted;
        let presence = Presence::new(&me, alone, is_ready, now);
        let pause = restored.and_then(|restored| restored.pause.clone()).filter(|pause| pause.version < 1 << 48);
        let topology = Topology {
            phase: if is_ready { Phase::Ready } else { Phase::Joining },
            // A node that is ready at once is the first of its cluster, so it gets seniority 1, the most senior rank.
            attributes: Attributes { seniority: u64::from(is_ready), ..attributes },
            max_protocol: HubOptions::default().max_protocol,
            peers: Peers::default(),
            view: View::new(me.node.clone(), &config),
            me,
        };
        Self { config, topology, presence, quorum, settings, pause, disk }
    }

    pub(crate) fn config(&self) -> &HubConfig {
        &self.config
    }

    pub(crate) fn presence(&self) -> &Presence {
        &self.presence
    }

    pub(crate) fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    pub(crate) fn pause(&self) -> &Option<Pause> {
        &self.pause
    }

    /// Whether rebalancing is paused, so that misplaced copies stay where they are.
    pub(crate) fn is_paused(&self) -> bool {
        self.pause.as_ref().is_some_and(|pause| pause.paused)
    }

    /// Lends the peers for changes to their channels, beside the configuration, the quorum and the view.
    pub(crate) fn split_for_streams(&mut self) -> (StreamOrigin<'_>, &mut Peers) {
        let Topology { me, phase, attributes, max_protocol, peers, view } = &mut self.topology;
        let (config, quorum, labels) = (&self.config, &self.quorum, &attributes.labels);
        (StreamOrigin { config, me, phase: *phase, max_protocol: *max_protocol, view, quorum, labels }, peers)
    }
}
