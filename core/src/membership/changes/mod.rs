//! This node among the members of a hub: its peers, its presence, the view, the quorum and the shared settings.
//!
//! These five change each other, so one part owns them. The part starts and stops no child. A change that concerns
//! children takes an [`Update`], and reports [`Fact`]s into it. A file calls only into the files below it:
//!
//! | file | its job |
//! |---|---|
//! | `members` | a member comes, sends a hello or a message, or goes |
//! | `presence` | this node joins, changes its attributes, and leaves |
//! | `incarnations` | this node's boot, and the past incarnations of all nodes |
//! | `settings` | the shared settings change |
//! | `leases` | rounds of leases, and the quorum's memory |
//! | `tokens` | fencing tokens |
//! | `view` | a view is installed and marked; the hub locks and unlocks |
//! | `peers` | one peer is greeted, reset or dropped |
//! | `facts` | the results for the hub |

mod facts;
mod incarnations;
mod leases;
mod members;
mod peers;
mod presence;
mod settings;
mod tokens;
mod view;

pub(crate) use facts::{Fact, Update, ViewChange};

use crate::config::{HubConfig, HubOptions};
use crate::id::Member;
use crate::membership::disk::{Disk, SavedState, Sections};
use crate::membership::peers::{Peers, Presence, Topology};
use crate::membership::settings::Settings;
use crate::membership::view::View;
use crate::quorum::Quorum;
use crate::step::Step;
use crate::sync::StreamOrigin;
use crate::time::Time;
use crate::wire::protocol::{Attributes, Pause, Phase, Standing};

/// This node among the members of a hub. Readers see its [`Topology`].
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Membership {
    /// The effective configuration.
    config: HubConfig,
    topology: Topology,
    presence: Presence,
    quorum: Quorum,
    settings: Settings,
    /// The last pause or resume of rebalancing, which is part of a view.
    pause: Option<Pause>,
    /// Saves those of the other fields that must outlast a restart.
    disk: Disk,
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
        let pause = restored
            .and_then(|restored| restored.pause.clone())
            .filter(|pause| pause.version < view::PAUSE_VERSION_END);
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

    /// See [`Quorum::postpone_shrinking`].
    pub(crate) fn postpone_shrinking(&mut self, is_postponed: bool) {
        self.quorum.postpone_shrinking(is_postponed);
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
        let Topology { me, phase, attributes, peers, view, .. } = &mut self.topology;
        (
            StreamOrigin {
                config: &self.config,
                me,
                phase: *phase,
                view,
                quorum: &self.quorum,
                labels: &attributes.labels,
            },
            peers,
        )
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.settings
    }

    pub(crate) fn disk(&self) -> &Disk {
        &self.disk
    }

    /// Lends the disk for the operators' commands that wait for a write.
    pub(crate) fn disk_mut(&mut self) -> &mut Disk {
        &mut self.disk
    }

    /// Lends the peers for changes to their channels and comparisons. Only the membership adds, admits and drops a peer.
    pub(crate) fn peers_mut(&mut self) -> &mut Peers {
        &mut self.topology.peers
    }

    /// Applies the options of a new hub.
    pub(crate) fn set_options(&mut self, options: &HubOptions) {
        if self.topology.phase == Phase::Joining {
            self.quorum.set_startup_minimum(options.startup_nodes);
        }
        self.topology.max_protocol = options.max_protocol;
    }

    /// Writes the state that this node keeps on its disk, if it has changed. Returns the number of the write that has
    /// it.
    pub(crate) fn persist(&mut self, step: &mut Step<'_>) -> u64 {
        let sections = Sections {
            pause: self.pause().clone(),
            settings: self.settings.saved(),
            quorum: self.quorum.promises(),
            leavers: self.quorum.leavers(),
            ..self.disk.sections_of(&self.topology.attributes)
        };

        self.disk.write(step, &self.topology.me, sections)
    }

    /// Writes the quorum's promises to the disk, if they have changed.
    pub(super) fn save_promises(&mut self, step: &mut Step<'_>) {
        if self.quorum.update_promises(&self.topology.me) {
            let number = self.persist(step);
            self.quorum.write_requested(number);
        }
    }
}
