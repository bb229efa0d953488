//! A hub: one named group of nodes and its children, as seen by one node. It is a state machine that turns inputs into
//! effects, and the only place where the parts meet.
//!
//! Read from the top. A file calls only into the files after it, and `.ci/house-rules` keeps it so.
//!
//! | files | their job |
//! |---|---|
//! | `step` | the phases of a step |
//! | `inputs`, `messages`, `timers` | route an input |
//! | `sabotage` | deliberate defects of inputs |
//! | `steer`, `explain` | operators' requests |
//! | `peers`, `batches`, `repair`, `incarnations` | hellos, changes and comparisons from other members |
//! | `presence`, `settings`, `view`, `streams` | this node joins, leaves, switches settings, and sends its changes |
//! | `facts`, `lock`, `claims` | act on a change of the membership |
//! | `events`, `requests`, `metadata` | instances' reports and callers' requests |
//! | `reconcile` | decides on each child that an input has queued |
//! | `deposits` | the stages of a leave, and the holders of other leavers' states |
//! | `migration`, `serving`, `instances`, `ends` | move, start and stop a local instance |
//! | `heal` | the ranks of copies that have rivals, and the holds of their messages |
//! | `trials` | whether this node can take the children that move here |
//! | `rows`, `declarations` | change the registry |
//! | `suspects` | the children whose starts may have killed a node |
//! | `losses` | the losses of a leave |
//! | `calls`, `defects`, `status` | routes of calls, defects of tables, and queries |

mod batches;
mod calls;
mod claims;
mod declarations;
mod defects;
mod deposits;
mod ends;
mod events;
mod explain;
mod facts;
mod heal;
mod incarnations;
mod inputs;
mod instances;
mod lock;
mod losses;
mod messages;
mod metadata;
mod migration;
mod peers;
mod presence;
mod reconcile;
mod repair;
mod requests;
mod rows;
mod sabotage;
mod serving;
mod settings;
mod status;
mod steer;
mod step;
mod streams;
mod suspects;
#[cfg(test)]
mod tests;
mod timers;
mod trials;
mod view;

#[cfg_attr(not(feature = "internals"), allow(unreachable_pub, reason = "only that feature exports the type"))]
pub use inputs::HubInput;
pub(crate) use step::StepScope;

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::api::status::account::Lost;
use crate::children::calls::Calls;
use crate::children::monitors::{EndReasons, Monitors, Watches};
use crate::children::requests::finishing::FinishingInstances;
use crate::children::requests::{GetOrStarts, MetadataChanges, Requests};
use crate::config::{ConfigError, HubConfig, HubOptions};
use crate::coordinator::defects::Defects;
use crate::hashing::Subject;
use crate::id::{ChildId, Kind, Member, NodeId};
use crate::membership::Membership;
use crate::membership::disk::{Disk, SavedState};
use crate::migration::Migrations;
use crate::migration::trials::Trials;
use crate::placement::Placement;
use crate::registry::{Key, Registry};
use crate::request::Target;
use crate::site::Site;
use crate::site::supervision::suspects::Suspects;
use crate::site::supervision::{FailureStreaks, Supervisor};
use crate::step::outbox::Outbox;
use crate::step::work::Work;
use crate::sync::Synchronizer;
use crate::sync::stream::Outbound;
use crate::time::Time;
use crate::util::sabotage::InjectedDefect;
use crate::wire::protocol::{Attributes, Phase};

/// One named group of nodes and its children, as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hub {
    /// The members, the registry and the local instances.
    site: Site,
    // The parts that decide from the site:
    placement: Placement,
    migrations: Migrations,
    trials: Trials,
    requests: Requests,
    get_or_starts: GetOrStarts,
    metadata: MetadataChanges,
    calls: Calls,
    monitors: Monitors,
    watches: Watches,
    ends: EndReasons,
    failure_streaks: FailureStreaks,
    suspects: Suspects,
    /// See [`HubOptions::move_after_failures`].
    move_after_failures: BTreeMap<Kind, u32>,
    /// The losses that the node has yet to enter in its account. `None` unless the node leaves this hub.
    losses: Option<Vec<Lost>>,
    // Work deferred to later steps:
    outbox: Outbox,
    work: Work,
    defects: Defects,
}

impl Hub {
    /// Opens a hub on the member `me`. If `alone` is true, the hub does not wait for other nodes and is ready at once.
    ///
    /// # Errors
    /// When `config` has a field out of its range.
    pub fn new(config: HubConfig, me: Member, alone: bool, now: Time) -> Result<Hub, ConfigError> {
        Self::with_attributes(config, me, Attributes::default(), alone, now)
    }

    /// Like [`Hub::new`], with this node's attributes.
    ///
    /// # Errors
    /// When `config` has a field out of its range.
    pub fn with_attributes(
        config: HubConfig,
        me: Member,
        attributes: Attributes,
        alone: bool,
        now: Time,
    ) -> Result<Hub, ConfigError> {
        Self::create(config, me, attributes, alone, Disk::default(), now)
    }

    /// Like [`Hub::new`], for a node with a disk. `last` is the state saved there, if any: see
    /// [`Input::Disk`](crate::driver::Input::Disk).
    ///
    /// # Errors
    /// When `config` has a field out of its range.
    #[cfg_attr(not(feature = "internals"), doc(hidden))]
    pub fn with_disk(
        config: HubConfig,
        me: Member,
        last: Option<SavedState>,
        alone: bool,
        now: Time,
    ) -> Result<Hub, ConfigError> {
        let disk = Disk::with_saved(last, &config.id, &me);
        Self::create(config, me, Attributes::default(), alone, disk, now)
    }

    pub(crate) fn create(
        config: HubConfig,
        me: Member,
        attributes: Attributes,
        alone: bool,
        disk: Disk,
        now: Time,
    ) -> Result<Hub, ConfigError> {
        config.check()?;

        let membership = Membership::new(config, me, attributes, alone, disk, now);
        let config = membership.config();
        let me = &membership.me;

        let mut registry = Registry::new(me.clone(), me.boot);
        registry.defect = InjectedDefect::of(config);

        // Built here, because `config` and `me` borrow the membership, which then moves into the site.
        let sync = Synchronizer::new(config, &me.node, now);
        Ok(Hub {
            placement: Placement::new(config, now),
            migrations: Migrations::default(),
            trials: Trials::default(),
            requests: Requests::default(),
            metadata: MetadataChanges::default(),
            calls: Calls::new(config, me.boot),
            get_or_starts: GetOrStarts::default(),
            monitors: Monitors::default(),
            watches: Watches::default(),
            ends: EndReasons::default(),
            move_after_failures: BTreeMap::new(),
            losses: None,
            failure_streaks: FailureStreaks::default(),
            suspects: Suspects::default(),
            outbox: Outbox::of(config),
            work: Work::default(),
            defects: Defects::default(),
            site: Site {
                membership,
                registry,
                sync,
                supervisor: Supervisor::default(),
                finishing: FinishingInstances::default(),
            },
        })
    }

    /// The effective configuration: this node's own configuration ([`Hub::wish`]), except that the [shared
    /// fields](HubConfig::shared_fields) have the values that the hub's members have agreed on.
    #[must_use]
    pub fn config(&self) -> &HubConfig {
        self.site.config()
    }

    /// Whether the driver stores this hub's [`SavedState`].
    #[must_use]
    pub fn has_disk(&self) -> bool {
        self.site.disk().is_present()
    }

    /// The declared children and their instances. Read-only.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.site.registry
    }

    /// The current view: the hub's members as this node sees them, sorted, and including this node.
    #[must_use]
    pub fn view(&self) -> Vec<Member> {
        let members = self.site.view.members().iter();
        members
            .map(|(node, seat)| Member { node: node.clone(), boot: seat.boot })
            .collect()
    }

    /// The members of the [view](Hub::view), each with its phase.
    pub(crate) fn phases(&self) -> impl Iterator<Item = (Member, Phase)> {
        let members = self.site.view.members().iter();
        members.map(|(node, seat)| (Member { node: node.clone(), boot: seat.boot }, seat.phase))
    }

    /// The members that can own children: they have joined, and neither drain nor leave.
    #[must_use]
    pub fn owning_nodes(&self) -> &[NodeId] {
        self.site.view.ring().nodes()
    }

    /// A hash of the current view (the hub's members as this node sees them). It is equal on two nodes exactly if their
    /// views are.
    #[must_use]
    pub fn view_hash(&self) -> u64 {
        self.site.view.hash()
    }

    /// Whether all members have confirmed the view, and this node has nothing left to move, start or stop.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let waits = self.site.supervisor.backoff_count() > 0 || self.site.supervisor.alter_deadline().is_some();
        self.site.view.is_complete()
            && self.work.is_done()
            && !waits
            && self.migrations() == 0
            && !self.migrations.delays_starts()
            && self.placement.grants().is_empty()
    }

    /// The number of moves in progress or queued on this node. It counts standby instances that wait for a state,
    /// copies that are migrating away, and states kept from copies that have ended. A deposit that no member may run is
    /// not moving, and does not count.
    #[must_use]
    pub fn migrations(&self) -> usize {
        let has_no_target = |key: &&Key| self.placement.decision(&self.site, key).is_at_rest();
        self.migrations.len() - self.migrations.idle_deposits().filter(has_no_target).count()
    }

    /// The cluster size on which a quorum is based: the largest that this node knows of, unless an operator has reset
    /// it.
    #[must_use]
    pub fn cluster_size(&self) -> u32 {
        self.site.quorum().size()
    }

    /// Whether the hub is locked because this side of a partition has no quorum. A locked hub runs no children and
    /// rejects starts and stops, and its registry may be stale. Always false under the `Divergence` strategy, where
    /// both sides keep serving.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.site.quorum().is_locked()
    }

    /// The two most significant parts, `(lineage, ballot)`, of the fencing tokens that this node gives its children;
    /// `None` under a partition strategy without leases. The ballot grows each time the members confirm a new view. The
    /// lineage grows when an operator resets the quorum, or when no member remembers the earlier ballots. Neither ever
    /// decreases.
    #[must_use]
    pub fn epoch(&self) -> Option<(u32, u64)> {
        let quorum = self.site.quorum();
        quorum.votes_needed().map(|_| (quorum.lineage(), quorum.ballot()))
    }

    /// Whether this node is joining the hub, ready, or leaving.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.site.phase
    }

    /// The first of the nodes on which the child should run, given the current members; `None` if no member can own it.
    #[must_use]
    pub fn owner(&self, id: &ChildId) -> Option<&NodeId> {
        self.owners(id).first().copied()
    }

    /// The nodes on which a child with this id should run, given the current members, in order of preference. There is
    /// one node per copy, or fewer if too few members can own the child.
    #[must_use]
    pub fn owners(&self, id: &ChildId) -> Vec<&NodeId> {
        let key = Key::new(id);
        let record = self.site.registry.record(&key);
        let declared = record.and_then(|record| record.placement_subject(&key));
        let subject = declared.unwrap_or(Subject::undeclared(key.hash));
        self.site.view.owners(&subject).into_vec()
    }

    /// How many copies of each child run in the installed view, given enough eligible members. A mapping under
    /// [`Distribution::Guided`](crate::config::Distribution::Guided) must name this many nodes for each child.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.site.view.wanted_copy_count()
    }

    /// The instances on this node that are starting, running or stopping, oldest first, each as its child's id and its
    /// sequence number.
    pub fn local(&self) -> impl Iterator<Item = (&ChildId, u64)> {
        let running = self.site.supervisor.iter().filter(|(_, local)| !local.is_placeholder());
        running.map(|(sequence, local)| (&local.key.id, sequence))
    }

    /// How many instances this node has.
    #[must_use]
    pub fn local_len(&self) -> usize {
        self.site.supervisor.len()
    }

    /// How many of this node's instances are not up yet.
    #[must_use]
    pub fn starting_len(&self) -> usize {
        self.site.supervisor.starting_len()
    }

    /// The number of children that are backing off on this node after a failure or a failed move.
    #[must_use]
    pub fn held_len(&self) -> usize {
        self.site.supervisor.backoff_count()
    }

    /// The id of the child that the local instance `sequence` runs. `None` if there is no such instance, if it was
    /// asked to stop, or if it still waits for a back-off to end.
    #[must_use]
    pub fn child_of(&self, sequence: u64) -> Option<&ChildId> {
        self.site
            .supervisor
            .get(sequence)
            .filter(|local| local.stop_reason.is_none() && !local.awaits_backoff)
            .map(|local| &local.key.id)
    }

    /// The sequence number of the local instance that a message from this node would go to now, or whose start the
    /// message would wait for.
    #[must_use]
    pub fn local_receiver(&self, to: &Target) -> Option<u64> {
        crate::children::calls::local_receiver(&self.site.registry, to)
    }

    /// The number of open requests and calls from this node's callers.
    #[must_use]
    pub fn open_requests(&self) -> usize {
        self.requests.len() + self.calls.len() + self.placement.moves().len() + self.site.disk().open_requests()
    }

    /// The largest backlogs: unacknowledged bytes sent to one member, and messages queued for one child. Bounded by
    /// twice [`limits::WINDOW`](crate::config::limits::WINDOW) and by
    /// [`limits::WAITING_MESSAGES`](crate::config::limits::WAITING_MESSAGES).
    #[must_use]
    pub fn waiting(&self) -> (usize, usize) {
        let unacknowledged = self
            .site
            .peers
            .values()
            .filter_map(|peer| peer.channel.outbound())
            .map(Outbound::bytes);

        (unacknowledged.max().unwrap_or(0), self.calls.longest_queue())
    }

    /// The total number of records and instances visited since the hub was opened. The increase during a step measures
    /// its cost.
    #[cfg(feature = "buggify")]
    #[must_use]
    pub fn looked(&self) -> usize {
        self.site.registry.visits.count() + self.site.supervisor.visit_count()
    }

    /// How many received changes are buffered because an earlier one is missing. The next step may apply them all.
    #[cfg(feature = "buggify")]
    #[must_use]
    pub fn held_changes(&self) -> usize {
        self.site
            .peers
            .values()
            .map(|peer| peer.channel.inbound().buffered_changes())
            .sum()
    }

    /// The number of batches of changes that were sent to other members and are not acknowledged yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.site
            .peers
            .values()
            .filter_map(|peer| peer.channel.outbound())
            .map(Outbound::in_flight)
            .sum()
    }

    /// Makes the deferred acknowledgements due now, for a model checker that lets no time pass.
    #[cfg(feature = "internals")]
    pub fn hurry_acks(&mut self) {
        self.site.sync.expedite_acks();
    }

    /// Sets the options of a new hub, for tests that drive it without a node.
    pub(crate) fn set_options(&mut self, options: HubOptions) {
        self.site.membership.set_options(&options);
        self.calls.reports_room = options.reports_room;
        self.trials = Trials::new(options.accounting.stored_kinds);
        self.placement.set_kinds(options.kinds);
        self.move_after_failures = options.move_after_failures;
    }

    /// Whether new work should wait, because the outbox or a member's window is full. Slow members are ignored.
    pub(super) fn is_congested(&self) -> bool {
        self.outbox.is_full() || self.site.peers.values().any(|peer| peer.channel.is_full())
    }

    /// Whether anything waits to be sent to other members: changes, or the rest of a full listing of this node's
    /// instances.
    pub(super) fn has_changes_to_send(&self) -> bool {
        !self.outbox.is_empty() || self.site.sync.has_rows_to_list(&self.site.peers)
    }

    /// For the node's reports that change no view.
    pub(crate) fn membership_mut(&mut self) -> &mut Membership {
        &mut self.site.membership
    }
}
