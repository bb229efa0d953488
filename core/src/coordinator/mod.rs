//! A hub: one named group of nodes and its children, as seen by one node. It is a state machine that turns inputs into
//! effects.

#[macro_use]
mod lend;

mod changes;
mod ends;
mod events;
mod explain;
mod instances;
mod metadata;
mod migration;
mod peers;
mod presence;
mod quorum;
mod reconcile;
mod repair;
mod requests;
mod sabotage;
mod settings;
mod shortcuts;
mod status;
mod steer;
mod step;
mod streams;
mod timers;
mod view;
pub(crate) mod work;

use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::calls::Calls;
use crate::config::{ConfigError, HubConfig, HubOptions};
use crate::coordinator::work::Work;
use crate::disk::{Disk, SavedState};
use crate::driver::{ChildEvent, LoadSample, Request};
use crate::hashing::Subject;
use crate::id::{ChildId, Member, NodeId, RequestId};
use crate::migration::Migrations;
use crate::monitors::{EndReasons, Monitors};
use crate::peers::{Peers, Presence};
use crate::placement::Placement;
use crate::protocol::{Attributes, HubMessage, Phase};
use crate::quorum::Quorum;
use crate::registry::{Key, Registry};
use crate::request::Target;
use crate::requests::finishing::Finishing;
use crate::requests::{GetOrStarts, MetadataChanges, Requests};
use crate::sabotage::InjectedDefect;
use crate::settings::Settings;
use crate::supervision::{FailureStreaks, Supervisor};
use crate::sync::Synchronizer;
use crate::sync::outbox::Outbox;
use crate::sync::stream::Outbound;
use crate::time::Time;
use crate::view::View;
use crate::wire::version::{OLDEST, PROTOCOL};
pub(crate) use step::{Delivery, Step, truncate_error};

/// An input to a hub's state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum HubInput {
    /// The deadline from [`Hub::next_timeout`] has passed.
    Tick,
    /// A member of the cluster is up. It is not yet known whether that member also runs this hub.
    MemberUp(Member),
    /// A member is down, or has been superseded by a later incarnation.
    MemberDown(Member),
    /// A member announced that it leaves the cluster, and is gone.
    MemberLeft(Member),
    /// A new route to a live member has opened. Messages that were sent to the member earlier may have been lost.
    Reachable(Member),
    /// This node has raised its boot without restarting. The value is its new identity.
    Raised(Member),
    /// A message arrived over a direct link to its sender.
    Message {
        /// The sender.
        from: Member,
        /// The message.
        body: HubMessage,
    },
    /// A member's message was relayed by another member: it may be outdated or forged.
    Relayed {
        /// The claimed sender.
        origin: Member,
        /// The message.
        body: HubMessage,
    },
    /// A request to this hub from a caller on this node.
    Request {
        /// The caller's id for the request.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// An event from a child instance on this node.
    Child {
        /// The sequence number that identifies the instance on this node.
        sequence: u64,
        /// The event.
        event: ChildEvent,
    },
    /// How busy this node is.
    Load(LoadSample),
    /// Begins to leave the hub: this node hands its children over to other members.
    Leave,
    /// Announces that this node wants to leave. The number determines its turn among the nodes that want to leave;
    /// `None` withdraws the announcement.
    WishToLeave(Option<u64>),
    /// Closes the hub on this node: it answers all waiting callers and sends `Bye` to the other members.
    Close,
    /// The transport is congested and drops messages to this member, so the hub pauses its stream of changes to the
    /// member.
    Congested(Member),
    /// The link to this member is no longer congested, or the route has changed. The hub then asks the member about
    /// calls that it has not answered.
    Drained(Member),
    /// Sets whether the hub emits `Alter` before it starts an instance.
    Altering {
        /// True if the user has handlers that alter specs.
        wanted: bool,
    },
    /// This node cannot read a child's spec. See [`Input::Unreadable`](crate::driver::Input::Unreadable).
    Unreadable {
        /// The child.
        id: ChildId,
        /// Why the spec cannot be read, as text for operators.
        reason: SmolStr,
    },
    /// A child would fail on this node. See [`Input::CannotRun`](crate::driver::Input::CannotRun).
    CannotRun {
        /// The child.
        id: ChildId,
        /// Why, as text for operators.
        reason: SmolStr,
    },
    /// Delays the move of a busy instance. See [`Input::DeferMove`](crate::driver::Input::DeferMove).
    DeferMove {
        /// The sequence number that identifies the instance on this node.
        sequence: u64,
        /// How long the instance may keep serving before it moves.
        limit: Duration,
    },
    /// The caller no longer waits for this request. See [`Input::Cancel`](crate::driver::Input::Cancel).
    Cancel(RequestId),
    /// The state with this number is on the disk. See [`Input::Persisted`](crate::driver::Input::Persisted).
    Persisted(u64),
    /// Sends bytes to another member's driver. See [`Input::Datagram`](crate::driver::Input::Datagram).
    Datagram {
        /// The receiver.
        to: NodeId,
        /// The bytes.
        payload: Bytes,
    },
    /// How long starts and moves may wait for handlers. See
    /// [`Input::HandlerLimits`](crate::driver::Input::HandlerLimits).
    HandlerLimits {
        /// Extends the timeout of each `Alter`.
        starts: Duration,
        /// The timeout of each `BeforeMove`. Zero turns that effect off.
        moves: Duration,
    },
}

impl HubInput {
    /// Whether this input carries a message to a child, or a child's reply, at any stage of delivery.
    fn is_call(&self) -> bool {
        use {HubMessage as M, Request as R};
        match self {
            Self::Request { request, .. } => {
                matches!(request, R::Call { .. } | R::Cast { .. } | R::TracedCall { .. } | R::TracedCast { .. })
            }
            Self::Message { body, .. } => matches!(body, M::Call { .. } | M::TracedCall { .. } | M::CallReply { .. }),
            Self::Child { event, .. } => matches!(event, ChildEvent::Replied { .. }),
            _ => false,
        }
    }
}

/// One named group of nodes and its children, as seen by one node.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hub {
    /// The effective configuration.
    config: HubConfig,
    options: HubOptions,
    failure_streaks: FailureStreaks,
    // This node, as other members see it:
    me: Member,
    phase: Phase,
    attributes: Attributes,
    // The parts. `docs/internals/architecture.md` shows which may read which.
    presence: Presence,
    settings: Settings,
    peers: Peers,
    view: View,
    quorum: Quorum,
    registry: Registry,
    sync: Synchronizer,
    placement: Placement,
    supervisor: Supervisor,
    migrations: Migrations,
    requests: Requests,
    metadata: MetadataChanges,
    calls: Calls,
    get_or_starts: GetOrStarts,
    disk: Disk,
    finishing: Finishing,
    monitors: Monitors,
    ends: EndReasons,
    // Work deferred to later steps:
    outbox: Outbox,
    work: Work,
    defects: sabotage::Defects,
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
        mut disk: Disk,
        now: Time,
    ) -> Result<Hub, ConfigError> {
        config.check()?;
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
        let counted = quorum.standing() == crate::protocol::Standing::Counted;
        let (mut registry, view) = (Registry::new(me.clone(), me.boot), View::new(me.node.clone(), &config));
        registry.defect = InjectedDefect::of(&config);
        let is_ready = alone && counted;
        Ok(Hub {
            phase: if is_ready { Phase::Ready } else { Phase::Joining },
            // A node that is ready at once is the first of its cluster, so it gets seniority 1, the most senior rank.
            attributes: Attributes { seniority: u64::from(is_ready), ..attributes },
            presence: Presence::new(&me, alone, is_ready, now),
            settings,
            peers: Peers::default(),
            view,
            quorum,
            registry,
            sync: Synchronizer::new(&config, &me.node, now),
            placement: Placement::new(&config, restored.and_then(|restored| restored.pause.clone()), now),
            supervisor: Supervisor::default(),
            migrations: Migrations::default(),
            requests: Requests::default(),
            metadata: MetadataChanges::default(),
            calls: Calls::new(&config, me.boot),
            get_or_starts: GetOrStarts::default(),
            disk,
            finishing: Finishing::default(),
            monitors: Monitors::default(),
            ends: EndReasons::default(),
            options: HubOptions::default(),
            failure_streaks: FailureStreaks::default(),
            outbox: Outbox::of(&config),
            work: Work::default(),
            defects: sabotage::Defects::default(),
            config,
            me,
        })
    }

    /// The effective configuration: this node's own configuration ([`Hub::wish`]), except that the [shared
    /// fields](HubConfig::shared_fields) have the values that the hub's members have agreed on.
    #[must_use]
    pub fn config(&self) -> &HubConfig {
        &self.config
    }

    /// Whether the driver stores this hub's [`SavedState`].
    #[must_use]
    pub fn has_disk(&self) -> bool {
        self.disk.is_present()
    }

    /// The declared children and their instances. Read-only.
    #[must_use]
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The current view: the hub's members as this node sees them, sorted, and including this node.
    #[must_use]
    pub fn view(&self) -> Vec<Member> {
        let members = self.view.members().iter();
        members.map(|(node, seat)| Member { node: node.clone(), boot: seat.boot }).collect()
    }

    /// The members that can own children: they have joined, and neither drain nor leave.
    #[must_use]
    pub fn owning_nodes(&self) -> &[NodeId] {
        self.view.ring().nodes()
    }

    /// A hash of the current view (the hub's members as this node sees them). It is equal on two nodes exactly if their
    /// views are.
    #[must_use]
    pub fn view_hash(&self) -> u64 {
        self.view.hash()
    }

    /// Whether all members have confirmed the view, and this node has nothing left to move, start or stop.
    #[must_use]
    pub fn is_settled(&self) -> bool {
        let waits = self.supervisor.backoff_count() > 0 || self.supervisor.alter_deadline().is_some();
        self.view.is_complete()
            && self.work.is_done()
            && !waits
            && self.migrations.is_empty()
            && !self.migrations.delays_starts()
            && self.placement.grants().is_empty()
    }

    /// The number of moves in progress or queued on this node. It counts standby instances that wait for a state,
    /// copies that are migrating away, and states kept from copies that have ended.
    #[must_use]
    pub fn migrations(&self) -> usize {
        self.migrations.len()
    }

    /// The cluster size on which a quorum is based: the largest that this node knows of, unless an operator has reset
    /// it.
    #[must_use]
    pub fn cluster_size(&self) -> u32 {
        self.quorum.size()
    }

    /// Whether the hub is locked because this side of a partition has no quorum. A locked hub runs no children and
    /// rejects starts and stops, and its registry may be stale. Always false under the `Divergence` strategy, where
    /// both sides keep serving.
    #[must_use]
    pub fn is_locked(&self) -> bool {
        self.quorum.is_locked()
    }

    /// The two most significant parts, `(lineage, ballot)`, of the fencing tokens that this node gives its children;
    /// `None` under a partition strategy without leases. The ballot grows each time the members confirm a new view. The
    /// lineage grows when an operator resets the quorum, or when no member remembers the earlier ballots. Neither ever
    /// decreases.
    #[must_use]
    pub fn epoch(&self) -> Option<(u32, u64)> {
        self.quorum.votes_needed().map(|_| (self.quorum.lineage(), self.quorum.ballot()))
    }

    /// Whether this node is joining the hub, ready, or leaving.
    #[must_use]
    pub fn phase(&self) -> Phase {
        self.phase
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
        let declared = self.registry.record(&key).and_then(|record| record.placement_subject(&key));
        self.view.owners(&declared.unwrap_or(Subject::undeclared(key.hash))).into_vec()
    }

    /// How many copies of each child run in the installed view, given enough eligible members. A mapping under
    /// [`Distribution::Guided`](crate::config::Distribution::Guided) must name this many nodes for each child.
    #[must_use]
    pub fn copies(&self) -> usize {
        self.view.copies()
    }

    /// The instances on this node that are starting, running or stopping, oldest first, each as its child's id and its
    /// sequence number.
    pub fn local(&self) -> impl Iterator<Item = (&ChildId, u64)> {
        let running = self.supervisor.iter().filter(|(_, local)| !local.is_placeholder());
        running.map(|(sequence, local)| (&local.key.id, sequence))
    }

    /// How many instances this node has.
    #[must_use]
    pub fn local_len(&self) -> usize {
        self.supervisor.len()
    }

    /// How many of this node's instances are not up yet.
    #[must_use]
    pub fn starting_len(&self) -> usize {
        self.supervisor.starting_len()
    }

    /// The number of children that are backing off on this node after a failure or a failed move.
    #[must_use]
    pub fn held_len(&self) -> usize {
        self.supervisor.backoff_count()
    }

    /// The id of the child that the local instance `sequence` runs. `None` if there is no such instance, if it was
    /// asked to stop, or if it still waits for a back-off to end.
    #[must_use]
    pub fn child_of(&self, sequence: u64) -> Option<&ChildId> {
        self.supervisor.get(sequence).filter(|local| local.stop.is_none() && !local.reserved).map(|local| &local.key.id)
    }

    /// The sequence number of the local instance that a message from this node would go to now, or whose start the
    /// message would wait for.
    #[must_use]
    pub fn local_receiver(&self, to: &Target) -> Option<u64> {
        crate::calls::local_receiver(&self.registry, to)
    }

    /// The number of open requests and calls from this node's callers.
    #[must_use]
    pub fn open_requests(&self) -> usize {
        self.requests.len() + self.calls.len() + self.placement.moves().len() + self.disk.open_requests()
    }

    /// The largest backlogs: unacknowledged bytes sent to one member, and messages queued for one child. Bounded by
    /// twice [`limits::WINDOW`](crate::config::limits::WINDOW) and by
    /// [`limits::WAITING_MESSAGES`](crate::config::limits::WAITING_MESSAGES).
    #[must_use]
    pub fn waiting(&self) -> (usize, usize) {
        let unacknowledged = self.peers.values().filter_map(|peer| peer.channel.outbound()).map(Outbound::bytes);
        (unacknowledged.max().unwrap_or(0), self.calls.longest_queue())
    }

    /// The total number of records and instances visited since the hub was opened. The increase during a step measures
    /// its cost.
    #[cfg(feature = "buggify")]
    #[must_use]
    pub fn looked(&self) -> usize {
        self.registry.visits.count() + self.supervisor.visit_count()
    }

    /// How many received changes are buffered because an earlier one is missing. The next step may apply them all.
    #[cfg(feature = "buggify")]
    #[must_use]
    pub fn held_changes(&self) -> usize {
        self.peers.values().map(|peer| peer.channel.inbound().buffered_changes()).sum()
    }

    /// The number of batches of changes that were sent to other members and are not acknowledged yet.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.peers.values().filter_map(|peer| peer.channel.outbound()).map(Outbound::in_flight).sum()
    }

    /// Makes the deferred acknowledgements due now, for a model checker that lets no time pass.
    #[cfg(feature = "internals")]
    pub fn hurry_acks(&mut self) {
        self.sync.expedite_acks();
    }

    /// Limits a new hub to protocol versions up to `max_protocol`, which is clamped to
    /// [`VERSIONS`](crate::wire::VERSIONS).
    #[must_use]
    pub fn with_max_protocol(mut self, max_protocol: u16) -> Hub {
        self.options.max_protocol = max_protocol.clamp(OLDEST, PROTOCOL);
        self
    }

    /// Sets the options of a new hub, for tests that drive it without a node.
    #[doc(hidden)]
    pub fn set_options(&mut self, options: HubOptions) {
        if self.phase == Phase::Joining {
            self.quorum.require_startup(options.startup_nodes);
        }
        self.options = options;
    }
}
