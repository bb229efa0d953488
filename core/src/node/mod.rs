//! A node: membership, and the hubs it takes part in.

mod accounts;
mod attempts;
mod breaches;
pub(crate) mod extensions;
pub mod leave;
mod leaving;
pub mod links;
pub(crate) mod overdue;
mod parts;
mod relay;
mod search;
mod service;
mod shortcuts;

use alloc::collections::BTreeSet;
use alloc::vec::Vec;

use self::accounts::HubAccount;
pub use self::breaches::{Breach, BreachKind};
use self::leaving::Leaving;
use crate::api::status::{MemberInfo, MemberState};
use crate::children::monitors::list::advance_marks;
use crate::config::{ConfigError, HubConfig, HubOptions, NodeConfig, limits};
use crate::coordinator::{Hub, HubInput, StepScope};
use crate::driver::{
    ChildEvent, DialFailure, Effect, Effects, Input, Lane, LinkEvent, Packet, Reply, Request, SearchEvent, SendOptions,
};
use crate::id::{Boot, HubId, Member, NodeId, RequestId};
use crate::membership::disk::Disk;
use crate::membership::founding::{Contacts, Leads, NameConflict, Obstacles, SearchLog};
use crate::membership::peers::forget;
use crate::membership::swim::{Fact, FailureDetector, Route};
use crate::membership::view::delays_marks;
use crate::metadata::MetadataError;
use crate::monitor::MonitorError;
use crate::node::overdue::{EffectTracker, Overdue, OverdueStop};
use crate::request::{CallError, GetOrStartError, LeaveHubError, ResetError, StartError, StopError};
use crate::saved::RestoreError;
use crate::steering::{Steer, SteerError};
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{Attributes, Message};
use attempts::LeaveAttempt;

/// One node of a cluster, as a state machine.
#[derive(Debug)]
pub struct Node {
    detector: FailureDetector,
    hubs: SmallMap<HubId, Hub>,
    /// The highest boot that a peer has reported for another incarnation of this node.
    earlier_boot: Option<Boot>,
    /// The latest boots that this process has used, newest first. A peer that reports one of them refers to this
    /// process, and not to another incarnation.
    own_boots: [Boot; 3],
    /// The storage that the driver has announced for the hub that it opens next.
    next_hub_disk: Option<(HubId, Disk)>,
    /// The attributes that this node announces in the hubs that it opens.
    attributes: Attributes,
    /// Whether any join address is configured. If so, the node waits for peers before it assumes that it is the first.
    has_seeds: bool,
    /// Whether the join addresses include an address other than this node's own, so that this node has a peer to dial.
    has_other_seeds: bool,
    /// `None` once the node has joined or founded a hub.
    founding_obstacles: Option<Obstacles>,
    /// `None` unless a hub is joining.
    contacts: Option<Contacts>,
    search_leads: Leads,
    search_log: SearchLog,
    name_conflict: NameConflict,
    leaving: Option<Leaving>,
    /// Whether a leave must wait for the service of its process.
    has_open_service: bool,
    /// Set while this node puts off its leave, to find a member that can take the last copy of a hub's registry.
    leave_delayed_until: Option<Time>,
    /// The requests to leave that wait for their turn.
    leave_attempts: Vec<LeaveAttempt>,
    /// For each open hub, the losses of leaving it.
    accounts: SmallMap<HubId, HubAccount>,
    /// A digest of the node names that the hubs knew when `hide_forgotten` last ran, so that it can skip its work if
    /// nothing has changed. `None` if membership has changed since.
    known_names_digest: Option<u64>,
    /// Hubs that this node is leaving or has left. This incarnation cannot rejoin them.
    closing_hubs: SmallMap<HubId, Leaving>,
    closed_hubs: BTreeSet<HubId>,
    effect_tracker: EffectTracker,
    breaches: Vec<Breach>,
    partial_messages: parts::PartialMessages,
    /// Whether the last step did nothing but forward a call or its reply.
    last_step_was_call: bool,
    now: Time,
}

impl Node {
    /// Creates a node. `boot` is its incarnation number, which should be higher than that of any earlier run under the
    /// same name: wall-clock milliseconds combined with random bits are good enough. `seed` feeds the node's random
    /// decisions.
    ///
    /// # Errors
    /// When `config` has a field out of its range.
    pub fn new(config: NodeConfig, boot: Boot, seed: u64) -> Result<Node, ConfigError> {
        config.check()?;
        if boot > Boot::MAX {
            let problem = "a boot is less than 2^62: check the clock, or name a boot above the node's previous one";
            return Err(ConfigError::new("boot", boot, problem));
        }

        Ok(Node {
            detector: FailureDetector::new(&config, boot, seed),
            hubs: SmallMap::new(),
            earlier_boot: None,
            own_boots: [boot; 3],
            next_hub_disk: None,
            attributes: config.attributes(),
            has_seeds: !config.join.is_empty(),
            has_other_seeds: config.join.iter().any(|addr| *addr != config.advertise),
            founding_obstacles: Some(Obstacles::new(&config)),
            contacts: None,
            search_leads: Leads::default(),
            search_log: SearchLog::default(),
            name_conflict: NameConflict::new(&config.membership),
            leaving: None,
            has_open_service: false,
            leave_delayed_until: None,
            leave_attempts: Vec::new(),
            accounts: SmallMap::new(),
            known_names_digest: None,
            closing_hubs: SmallMap::new(),
            closed_hubs: BTreeSet::new(),
            effect_tracker: EffectTracker::default(),
            breaches: Vec::new(),
            partial_messages: SmallMap::new(),
            last_step_was_call: false,
            now: Time::ZERO,
        })
    }

    /// Handles one input and appends the resulting effects. Any input is valid in any state.
    pub fn step(&mut self, now: Time, input: Input, effects: &mut Effects) {
        if now < self.now {
            self.check_clock(now);
        }
        self.now = self.now.max(now);
        self.last_step_was_call = false;

        let begin = effects.len();
        self.check_input(&input);
        self.feed_search(&input);

        match input {
            Input::Search(SearchEvent::Stalled) => self.step_hubs(&[HubInput::Stalled], effects),
            Input::Search(event) => self.search_event(event),
            Input::Tick => self.tick(effects),
            Input::Link(LinkEvent::Failed { reason: DialFailure::Rejected, node: Some(node), .. })
                if node == self.member().node =>
            {
                self.extend_search();
            }
            Input::Link(event) => {
                if let LinkEvent::Up { known: Some(boot), .. } = event
                    && !self.own_boots.contains(&boot)
                {
                    self.earlier_boot = self.earlier_boot.max(Some(boot));
                    for hub in self.hubs.values_mut() {
                        hub.membership_mut().note_own_past_boot(boot);
                    }
                }

                self.with_detector(effects, |detector, now, facts| detector.link(now, event, facts))
            }
            Input::Message { from, message: Packet(message) } => self.message(from, message, effects),
            Input::Frame { from, bytes } => self.receive_frame(from, &bytes, effects),
            Input::Request { id, request } => self.request(id, request, effects),
            Input::Load { hub, sample } => self.hub_input(&hub, HubInput::Load(sample), effects),
            Input::Child { hub, sequence, mut event } => {
                if let ChildEvent::Belongings { belongings, .. } = &mut event {
                    // A watch may lead into any hub of this node.
                    advance_marks(&mut belongings.watches, |(watched, id), from| {
                        self.hubs.get_mut(watched)?.watch_after_move(self.now, id, from)
                    });
                }

                let is_reply = matches!(event, ChildEvent::Replied { .. });
                self.hub_input(&hub, HubInput::Child { sequence, event }, effects);
                // Check a reply only if it has reached no caller, so that calls do not pay for the check.
                if is_reply && effects.len() == begin {
                    self.check_sequence(&hub, sequence);
                }
            }
            Input::Altering { hub, wanted } => self.hub_input(&hub, HubInput::Altering { wanted }, effects),
            Input::HandlerLimits { hub, starts, moves } => {
                self.hub_input(&hub, HubInput::HandlerLimits { starts, moves }, effects)
            }
            Input::Unreadable { hub, id, reason } => self.hub_input(&hub, HubInput::Unreadable { id, reason }, effects),
            Input::CannotRun { hub, id, reason } => self.hub_input(&hub, HubInput::CannotRun { id, reason }, effects),
            Input::Dropped { hub, id, cause, count } => {
                self.hub_input(&hub, HubInput::Dropped(id, cause, count), effects)
            }
            Input::CastsOwed { hub, id, count } => self.hub_input(&hub, HubInput::CastsOwed(id, count), effects),
            Input::CutOff { hub, id, callbacks, tasks } => self.work_cut_off(&hub, id, callbacks, tasks),
            Input::Account { hub, is_open } => self.prepare_leave(&hub, is_open),
            Input::ServiceOpen => self.has_open_service |= self.leaving.is_none(),
            Input::ServiceEnded { time_left } => self.service_ended(time_left, effects),
            Input::Abandoned { hub } => self.instances_abandoned(&hub),
            Input::Cancel { hub, id } => self.hub_input(&hub, HubInput::Cancel(id), effects),
            Input::Disk { hub, last } => {
                let disk = Disk::with_saved(last.map(|last| *last), &hub, self.member());
                self.next_hub_disk = Some((hub, disk));
            }
            Input::Persisted { hub, number } => self.hub_input(&hub, HubInput::Persisted(number), effects),
            Input::Datagram { hub, to, payload } => self.hub_input(&hub, HubInput::Datagram { to, payload }, effects),
            Input::DeferMove { hub, sequence, limit } => {
                self.hub_input(&hub, HubInput::DeferMove { sequence, limit }, effects)
            }
        }

        let is_searching = self.founding_obstacles.is_some() || self.contacts.is_some();
        self.last_step_was_call &= self.leave_attempts.is_empty() && self.closing_hubs.is_empty() && !is_searching;
        if self.last_step_was_call {
            return self.route_through_relays(effects, begin);
        }

        self.check_leave_attempts(effects);
        self.review_obstacles();
        self.enter_losses();
        self.close_left_hubs(effects);
        self.finish_leave_if_due(effects);
        self.hide_forgotten(effects);
        self.route_through_relays(effects, begin);
        self.effect_tracker
            .step(self.now, &effects.iter().as_slice()[begin..], &mut self.hubs);
    }

    fn tick(&mut self, effects: &mut Effects) {
        if self.detector.next_timeout().is_some_and(|at| at <= self.now) {
            self.with_detector(effects, |detector, now, facts| detector.tick(now, facts));
        }

        let now = self.now;
        for hub in self.hubs.values_mut() {
            if hub.needs_tick(now) {
                hub.step(now, HubInput::Tick, effects);
            }
        }
    }

    fn receive_frame(&mut self, from: Member, bytes: &[u8], effects: &mut Effects) {
        match crate::wire::codec::decode(bytes) {
            Ok(message) => self.message(from, message, effects),
            Err(error) => {
                let reason = smol_str::format_smolstr!("bad frame: {error}");
                effects.push(Effect::Hangup { member: from, reason });
            }
        }
    }

    /// Such a message changes no hub.
    fn is_misdelivered(&self, message: &Message) -> bool {
        match message {
            Message::Hub { hub, .. } => !self.hubs.contains_key(hub),
            Message::Relay { to, .. } => to.node == self.member().node,
            Message::Relayed { origin, .. } => origin == self.member(),
            _ => false,
        }
    }

    fn message(&mut self, from: Member, message: Message, effects: &mut Effects) {
        self.detector.frame_received(self.now, &from, &message);

        // All hubs share the link, so one hub's traffic can delay another's mark.
        if self.hubs.values().any(Hub::awaits_marks) && delays_marks(&message) && !self.is_misdelivered(&message) {
            for hub in self.hubs.values_mut() {
                hub.note_link_progress(self.now, &from.node);
            }
        }

        match message {
            Message::Keepalive => {}
            Message::Ping => self.with_detector(effects, |detector, _, facts| detector.answer_ping(&from, facts)),
            Message::Part { is_state, offset, bytes, is_last } => {
                self.receive_part((from, is_state), offset, &bytes, is_last, effects)
            }
            Message::Swim(bytes) => {
                self.with_detector(effects, |detector, now, facts| {
                    detector.receive_datagram(now, &from, &bytes, facts)
                });
            }
            Message::Refused { member } => {
                self.with_detector(effects, |detector, now, facts| {
                    detector.on_refusal_report(now, &from, &member, facts)
                });
            }
            Message::Hub { hub, body } => self.hub_message(hub, HubInput::Message { from, body }, effects),
            Message::Relay { to, hub, body } => self.relay(from, to, hub, body, effects),
            // Accept a message only over one relay hop, through a live member: longer paths are indistinguishable from
            // forgeries. A leave is irreversible, so if the original sender has a direct link, it must announce its
            // leave over that link. Its other relayed messages are accepted: they may have been in flight when the link
            // came up, and the hub waits for them.
            Message::Relayed { origin, hub, body }
                if self.detector.is_up(&from)
                    && origin != *self.member()
                    && !(body.is_farewell() && self.detector.route(&origin) == Route::Direct) =>
            {
                self.detector.record_relayed(&from, &origin);
                if !self.detector.is_up(&origin) {
                    self.with_detector(effects, |detector, now, facts| {
                        detector.relayed_from_down(now, &from, &origin, facts);
                    });
                }
                self.hub_message(hub, HubInput::Relayed { origin, body }, effects);
            }
            Message::Relayed { .. } => {}
            Message::RelayFailed { to } => self.relay_failed(&from, &to),
        }
    }

    fn request(&mut self, id: RequestId, request: Request, effects: &mut Effects) {
        // Each request to a hub has its own reply for the case that the hub is not open.
        let (hub, unknown): (_, fn(HubId) -> Reply) = match request {
            Request::OpenHub(config, options) => {
                let opened = self.open_hub(*config, options, effects);
                return effects.push(Effect::Reply { id, reply: Reply::Opened(opened) });
            }
            Request::Leave { deadline } => {
                // The caller may be the service itself.
                self.stop_lingering(effects);
                return self.leave(id, self.now + deadline, effects);
            }
            Request::TryLeave { hub, deadline, guards_last_copies } => {
                let attempt = LeaveAttempt::new(self, id, hub, deadline, guards_last_copies);
                return self.leave_attempts.push(attempt);
            }
            Request::LeaveHub { ref hub, .. } => (hub, |hub| Reply::HubLeft(Err(LeaveHubError::UnknownHub(hub)))),
            Request::Start { ref hub, .. } => (hub, |hub| Reply::Start(Err(StartError::UnknownHub(hub)))),
            Request::Stop { ref hub, .. } => (hub, |hub| Reply::Stop(Err(StopError::UnknownHub(hub)))),
            Request::Call { ref hub, .. }
            | Request::Send { ref hub, options: SendOptions { is_call: true, .. }, .. } => {
                (hub, |hub| Reply::Call(Err(CallError::UnknownHub(hub))))
            }
            Request::Cast { ref hub, .. } | Request::Send { ref hub, .. } | Request::Bundle { ref hub, .. } => {
                (hub, |hub| Reply::Cast(Err(CallError::UnknownHub(hub))))
            }
            Request::GetOrStart { ref hub, .. } => {
                (hub, |hub| Reply::GetOrStart(Err(GetOrStartError::UnknownHub(hub))))
            }
            Request::Monitor { ref hub, .. } | Request::Watch { ref hub, .. } => {
                (hub, |hub| Reply::Ended(Err(MonitorError::UnknownHub(hub))))
            }
            Request::ResetClusterSize { ref hub, .. } => (hub, |hub| Reply::Reset(Err(ResetError::UnknownHub(hub)))),
            Request::Restore { ref hub, .. } => (hub, |hub| Reply::Restored(Err(RestoreError::UnknownHub(hub)))),
            Request::ChangeMetadata { ref hub, .. } => {
                (hub, |hub| Reply::MetadataChanged(Err(MetadataError::UnknownHub(hub))))
            }
            Request::Steer { ref hub, .. } => (hub, |hub| Reply::Steered(Err(SteerError::UnknownHub(hub)))),
            Request::Explain { ref hub, .. } => (hub, |hub| Reply::Explained(Err(SteerError::UnknownHub(hub)))),
            Request::Plan { ref hub, .. } => (hub, |hub| Reply::Planned(Err(SteerError::UnknownHub(hub)))),
        };

        let hub = hub.clone();
        if let Request::Steer { act: Steer::Forget { node }, .. } = &request
            && let Some(hub) = self.hubs.get_mut(&hub)
            && let Some(member) = self.detector.absent_incarnation(node)
        {
            hub.membership_mut().record_absent_member(&member);
        }

        match request {
            _ if !self.hubs.contains_key(&hub) => effects.push(Effect::Reply { id, reply: unknown(hub) }),
            Request::LeaveHub { deadline, .. } => self.leave_hub(id, hub, self.now + deadline, effects),
            request => self.hub_input(&hub, HubInput::Request { id, request }, effects),
        }
    }

    fn open_hub(&mut self, config: HubConfig, options: HubOptions, effects: &mut Effects) -> Result<(), ConfigError> {
        let disk = self
            .next_hub_disk
            .take()
            .filter(|(hub, _)| *hub == config.id)
            .map(|(_, disk)| disk)
            .unwrap_or_default();
        options.check()?;

        let id = config.id.clone();
        if self.hubs.contains_key(&id) {
            return Err(ConfigError::new("id", id, "this node is in that hub already: choose another name"));
        }
        if self.closed_hubs.contains(&id) {
            let problem = "this node has left that hub: restart the node, or choose another name";
            return Err(ConfigError::new("id", id, problem));
        }
        if self.leaving.is_some() {
            return Err(ConfigError::new("id", id, "this node is leaving the cluster: restart it"));
        }
        if self.hubs.len() >= limits::HUBS {
            return Err(ConfigError::new("id", id, "this node is in too many hubs already"));
        }

        let me = self.member().clone();
        let others: Vec<Member> = self
            .members()
            .into_iter()
            .map(|info| info.member)
            .filter(|member| *member != me && self.detector.is_up(member))
            .collect();

        // On a first start no peer knows this node, so it need not wait to be found.
        let waits = self.has_other_seeds || (self.has_seeds && !config.first_start);
        let alone = others.is_empty() && !waits && options.startup_nodes <= 1;
        let mut hub = Hub::create(config, me, self.attributes.clone(), alone, disk, self.now)?;

        self.open_account(&hub, options.accounting.clone());
        hub.set_options(options);
        if let Some(boot) = self.earlier_boot {
            hub.membership_mut().note_own_past_boot(boot);
        }

        hub.step(self.now, HubInput::Tick, effects);
        for member in others {
            hub.step(self.now, HubInput::MemberUp(member), effects);
        }

        hub.membership_mut().note_links(|member| self.detector.has_link(member));
        self.hubs.insert(id, hub);
        Ok(())
    }

    /// Removes from the member list the nodes that an operator has asked the hubs to forget, and stops dialling them.
    fn hide_forgotten(&mut self, effects: &mut Effects) {
        let digest = forget::digest_known_names(self.hubs.values().map(Hub::presence));
        if self.known_names_digest == Some(digest) {
            return;
        }
        self.known_names_digest = Some(digest);

        let has_hidden = self
            .detector
            .hide_forgotten(|member| forget::is_forgotten(self.hubs.values().map(Hub::presence), member));
        if has_hidden {
            effects.push(Effect::ViewChanged { hub: None });
        }
    }

    fn hub_message(&mut self, hub: HubId, message: HubInput, effects: &mut Effects) {
        if self.detector.is_checking_boot() {
            // The hub must not conclude from the silence that it is alone.
            if let Some(hub) = self.hubs.get_mut(&hub) {
                hub.membership_mut().extend_search(self.now);
            }
            return;
        }

        if self.hubs.contains_key(&hub) {
            let message = self.loss_after_leave(&message).unwrap_or(message);
            return self.hub_input(&hub, message, effects);
        }

        if let HubInput::Message { from, body } | HubInput::Relayed { origin: from, body } = message {
            self.send_bye_if_closed(hub, from, &body, effects);
        }
    }

    fn hub_input(&mut self, hub: &HubId, input: HubInput, effects: &mut Effects) {
        let Some(hub) = self.hubs.get_mut(hub) else { return };
        self.last_step_was_call = hub.run_step(self.now, [input], effects) == StepScope::CallsOnly;
        if let Some(known) = hub.membership_mut().take_boot_to_exceed() {
            self.last_step_was_call = false;
            self.with_detector(effects, |detector, now, facts| detector.on_superseded(now, known, facts));
        }
    }

    fn step_hubs(&mut self, inputs: &[HubInput], effects: &mut Effects) {
        for hub in self.hubs.values_mut() {
            hub.step_all(self.now, inputs.iter().cloned(), effects);
            hub.membership_mut().note_links(|member| self.detector.has_link(member));
        }
    }

    fn with_detector(&mut self, effects: &mut Effects, act: impl FnOnce(&mut FailureDetector, Time, &mut Vec<Fact>)) {
        let mut facts = Vec::new();
        act(&mut self.detector, self.now, &mut facts);
        if self.known_names_digest.is_some() && facts.contains(&Fact::MembersChanged) {
            self.known_names_digest = None;
        }

        // Collect the inputs, so that each hub handles them in one step: see `Hub::step_all`.
        let mut inputs = Vec::new();
        for fact in facts {
            if let Some(input) = self.apply_detector_fact(fact, effects) {
                inputs.push(input);
            }
        }

        if !inputs.is_empty() {
            self.step_hubs(&inputs, effects);
        }
    }

    /// Turns a fact of the failure detector into an effect, or into the input to pass to the hubs.
    fn apply_detector_fact(&mut self, fact: Fact, effects: &mut Effects) -> Option<HubInput> {
        let effect = match fact {
            Fact::MemberUp(member) => return Some(HubInput::MemberUp(member)),
            Fact::MemberDown(member) => {
                let has_ended = self.detector.has_ended(&member);
                for hub in self.hubs.values_mut() {
                    hub.note_node_end(&member.node, has_ended);
                }
                return Some(HubInput::MemberDown(member));
            }
            Fact::MemberLeft(member) => return Some(HubInput::MemberLeft(member)),
            Fact::BootRaised(boot) => {
                self.own_boots = [boot, self.own_boots[0], self.own_boots[1]];
                return Some(HubInput::Raised(self.member().clone()));
            }
            Fact::LinkUp(member) | Fact::BootConfirmed(member) | Fact::GraceEnded(member) => {
                return Some(HubInput::Reachable(member));
            }
            Fact::Congested(member) => return Some(HubInput::Congested(member)),
            Fact::Drained(member) => return Some(HubInput::Drained(member)),
            // A lost link also ends its congestion, since a relay may offer another route.
            Fact::LinkDown(member) => {
                self.partial_messages.retain(|(from, _), _| *from != member);
                return Some(HubInput::Drained(member));
            }
            Fact::Send { to, message } => Effect::Send { to, lane: Lane::Probe, message: Packet(message) },
            Fact::Dial { addr } => Effect::Dial { addr },
            Fact::Hangup { member, reason } => Effect::Hangup { member, reason },
            Fact::MembersChanged => Effect::ViewChanged { hub: None },
        };

        effects.push(effect);
        None
    }

    /// When the next [`Input::Tick`] is due. A time in the past means at once.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        let hubs = self.hubs.values().filter_map(Hub::next_timeout).min();
        let leaving = self
            .leaving
            .as_ref()
            .filter(|leaving| !leaving.is_finished && !self.has_open_service)
            .map(|leaving| leaving.deadline);
        let closing = self.closing_hubs.values().map(|closing| closing.deadline).min();
        let attempts = self.leave_attempts.iter().map(LeaveAttempt::decided_by).min();
        let search = self.founding_obstacles.as_ref().and_then(Obstacles::deadline);
        [self.detector.next_timeout(), hubs, leaving, self.leave_delayed_until, closing, attempts, search]
            .into_iter()
            .flatten()
            .min()
    }

    /// A cheaper alternative to `next_timeout` for drivers. If the last step only forwarded a call or its reply,
    /// returns the time at which calls next need a tick. Such a step moves no other timeout earlier, and changes no
    /// hub's view, readiness or lease.
    #[must_use]
    pub fn call_timeout(&self) -> Option<Time> {
        if !self.last_step_was_call {
            return None;
        }

        let earliest = self.hubs.values().filter_map(Hub::next_call_timeout).min();
        Some(earliest.unwrap_or(Time(u64::MAX)))
    }

    /// This node in its current incarnation.
    #[must_use]
    pub fn member(&self) -> &Member {
        self.detector.me()
    }

    /// All members that this node knows of, itself included, sorted by name. Members that an operator has asked its
    /// hubs to forget are left out.
    #[must_use]
    pub fn members(&self) -> Vec<MemberInfo> {
        self.detector.members()
    }

    /// [`Node::members`] and the forgotten members, for [`Opening::receive`](crate::links::Opening::receive). A
    /// forgotten node that returns with an earlier clock can join only if the handshake reports its last boot.
    #[must_use]
    pub fn handshake_members(&self) -> Vec<MemberInfo> {
        let with_forgotten = true;
        self.detector.list_members(with_forgotten)
    }

    /// The highest boot that this node knows for `node`. The handshake sends this number to `node` in its hello.
    #[must_use]
    pub fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.detector.known_boot(node)
    }

    /// The instances whose exit the driver has not reported within twice the deadline of their [`Effect::Stop`]. Their
    /// children cannot start again until the driver reports it. The node lists up to 256, and logs each once, at WARN.
    #[must_use]
    pub fn overdue_stops(&self) -> &[OverdueStop] {
        self.effect_tracker.overdue_stops()
    }

    /// The effects whose answers are late and still missing, up to 256 of each [kind](crate::status::Awaited). Either
    /// the driver has forgotten the answer, or a child, a handler or the disk is slow. Starts and calls are sampled, so
    /// the list may lack some.
    #[must_use]
    pub fn overdue(&self) -> Vec<Overdue> {
        self.effect_tracker.overdue(&self.hubs)
    }

    /// The latest time that the driver has passed to [`Node::step`].
    #[must_use]
    pub fn now(&self) -> Time {
        self.now
    }

    /// The factor by which this node stretches its failure detection timeouts. It is 1 normally, and higher while the
    /// node's timers fire late or replies to its probes arrive late.
    #[must_use]
    pub fn timeout_factor(&self) -> u32 {
        self.detector.timeout_factor()
    }

    /// How many membership datagrams were rejected as malformed or for a false sender.
    #[must_use]
    pub fn refused_datagrams(&self) -> u64 {
        self.detector.refused_datagrams()
    }

    /// The hub with this id, if it is open on this node.
    #[must_use]
    pub fn hub(&self, id: &HubId) -> Option<&Hub> {
        self.hubs.get(id)
    }

    /// The open hubs, sorted by name.
    pub fn hubs(&self) -> impl Iterator<Item = &Hub> {
        self.hubs.values()
    }
}
