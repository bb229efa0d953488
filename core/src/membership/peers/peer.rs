//! A hub's record of another cluster member, which may or may not run the hub.

use alloc::vec::Vec;
use core::time::Duration;

use crate::api::status::Difference;
use crate::hook::HookEvent;
use crate::id::{Boot, Member};
use crate::membership::settings::peer_settings::PeerSettings;
use crate::membership::view::View;
use crate::step::Step;
use crate::sync::Channel;
use crate::sync::stream::{Inbound, Outbound};
use crate::time::{Time, earlier};
use crate::wire::protocol::{Attributes, Mark, Phase};

/// The first wait before a hello without an answer is repeated; doubles up to [`MAX_HELLO_INTERVAL`].
pub(super) const MIN_HELLO_INTERVAL: Duration = Duration::from_millis(500);
/// The longest wait between hellos. A node that does not run the hub gets one at this interval.
const MAX_HELLO_INTERVAL: Duration = Duration::from_secs(15);

/// How far a peer is in the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Status {
    /// No hello has arrived since the peer came up or was reset.
    Unknown,
    /// The settings in `fields` keep the peer from sharing the hub. It `has_joined` a hub with its own, or is joining.
    Incompatible { fields: Vec<Difference>, has_joined: bool },
    /// The peer shares the hub. If it `has_acted`, it took part before it knew of this node, in views without it.
    Accepted { phase: Phase, has_acted: bool },
}

/// Another member, in one incarnation. `Settings` maintains its `settings`, and the synchronizer its `channel`.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub(crate) member: Member,
    /// When the peer came up, or was last reset.
    pub(super) since: Time,
    status: Status,
    /// Whether the peer's list of children has been compared with this node's since the peer entered its current phase.
    /// A joining peer may have lacked some children.
    pub(super) is_registry_compared: bool,
    /// Whether a comparison has found that the peer has the same list of children as this node.
    pub(super) was_in_sync: bool,
    /// The peer's weight, labels and other attributes.
    pub(super) attributes: Attributes,
    /// The boot that appears in the pids of the peer's instances.
    pub(super) pid_boot: Boot,
    /// The sequence of the last instance that the peer started before it had met another node, or 0.
    pub(super) last_lone_sequence: u64,
    /// The peer's settings, according to its last hello.
    pub(crate) settings: Option<PeerSettings>,
    /// Whether a `JoinerRefused` event has already reported that the peer would exceed the number of node names that
    /// the quorum allows.
    is_refusal_reported: bool,

    /// The number of the last round of lease requests for which the peer has released its lease.
    released_round: Option<u64>,
    /// When a child last came up on the peer.
    last_start_at: Time,
    pub(crate) channel: Channel,

    /// The highest protocol version that the peer speaks; `None` until its first hello.
    pub(super) protocol: Option<u16>,
    next_hello_at: Time,
    hello_wait: Duration,
    /// When this node sent its last hello, unless a hello has arrived since, or the content has changed.
    pub(super) hello_sent_at: Option<Time>,
}

impl Peer {
    pub(crate) fn new(member: Member, now: Time) -> Self {
        Self {
            pid_boot: member.boot,
            channel: Channel::new(member.clone()),
            member,
            since: now,
            status: Status::Unknown,
            is_registry_compared: false,
            was_in_sync: false,
            attributes: Attributes::default(),
            last_lone_sequence: 0,
            settings: None,
            is_refusal_reported: false,
            released_round: None,
            last_start_at: Time(0),
            protocol: None,
            next_hello_at: now + MIN_HELLO_INTERVAL,
            hello_wait: MIN_HELLO_INTERVAL,
            hello_sent_at: None,
        }
    }

    /// The peer's phase; `None` until its hello is accepted.
    pub(crate) fn phase(&self) -> Option<Phase> {
        if let Status::Accepted { phase, .. } = self.status {
            Some(phase)
        } else {
            None
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.phase().is_some()
    }

    /// Whether the peer may have acted in views without this node.
    pub(crate) fn has_acted(&self) -> bool {
        matches!(self.status, Status::Accepted { has_acted: true, .. })
    }

    /// The settings that keep the peer from sharing the hub.
    pub(crate) fn mismatched_settings(&self) -> Option<&Vec<Difference>> {
        if let Status::Incompatible { fields, .. } = &self.status {
            Some(fields)
        } else {
            None
        }
    }

    /// Whether the peer has finished joining a hub with incompatible settings.
    pub(super) fn has_other_settings(&self) -> bool {
        matches!(self.status, Status::Incompatible { has_joined: true, .. })
    }

    /// Records that the peer, in `phase`, has incompatible settings. Returns whether the differences are new.
    pub(crate) fn record_incompatible(&mut self, fields: Vec<Difference>, phase: Phase) -> bool {
        invariant!(!self.is_accepted(), "{} is rejected before its streams are reset", self.member.node);
        let is_news = self.mismatched_settings() != Some(&fields);
        self.status = Status::Incompatible { fields, has_joined: phase != Phase::Joining };
        is_news
    }

    /// Stores the peer's attributes unless they are stale. Returns whether they changed.
    pub(crate) fn update_attributes(&mut self, attributes: Attributes) -> bool {
        let news = attributes.version >= self.attributes.version && attributes != self.attributes;
        if news {
            self.attributes = attributes;
        }
        news
    }

    /// Whether the peer has the declared set: it is ready, or was ready before it began to leave.
    pub(crate) fn has_declared_set(&self) -> bool {
        self.phase() == Some(Phase::Ready) || (self.phase() == Some(Phase::Leaving) && self.attributes.seniority > 0)
    }

    /// Advances the peer's phase, which never goes back within an incarnation, and returns whether it changed.
    /// `before_it_knew` means that the peer may have reached this phase, and acted, before it knew of this node.
    pub(crate) fn advance_phase(&mut self, phase: Phase, before_it_knew: bool) -> bool {
        let advanced = Some(phase) > self.phase();
        if advanced {
            let has_acted = self.has_acted() || (phase != Phase::Joining && before_it_knew);
            self.status = Status::Accepted { phase, has_acted };
            self.is_registry_compared = false;
        }

        advanced
    }

    /// The peer's mark for `view`: its announcement that it has switched to this view and reported all its instances.
    /// `None` until the mark and all instance records before it have arrived.
    pub(crate) fn mark_of(&self, view: &View) -> Option<Mark> {
        self.channel.inbound().mark().filter(|mark| view.is_marked_by(*mark))
    }

    /// Whether the peer belongs in the view: it has finished joining.
    pub(crate) fn takes_part(&self) -> bool {
        matches!(self.phase(), Some(Phase::Ready | Phase::Leaving))
    }

    /// Whether the peer is leaving, and has released the lease that it asked for in `round`.
    pub(crate) fn has_released_lease(&self, round: u64) -> bool {
        self.phase() == Some(Phase::Leaving) && self.released_round.is_some_and(|released| round <= released)
    }

    /// The number of the last change of this node that the peer has acknowledged. Acknowledgements are cumulative.
    pub(crate) fn acked_op(&self) -> u64 {
        self.channel.outbound().map_or(0, Outbound::acked_op)
    }

    /// Ignores the peer until its next hello. Returns its inbound stream, so that the caller can remove the instance
    /// records that came from that stream.
    pub(crate) fn reset(&mut self, now: Time) -> Inbound {
        if self.is_accepted() {
            self.status = Status::Unknown;
        }
        self.since = now;
        self.schedule_hello(now + MIN_HELLO_INTERVAL);
        self.channel.reset()
    }

    /// When to repeat the hello.
    pub(crate) fn hello_deadline(&self) -> Option<Time> {
        (!self.is_accepted() || self.settings.as_ref().is_some_and(PeerSettings::is_behind)).then(|| {
            self.hello_sent_at
                .map_or(self.next_hello_at, |at| self.next_hello_at.max(at + self.channel.resend_timeout()))
        })
    }

    /// Makes the next hello due `at` that time and resets its back-off, because the hello's content has changed.
    pub(super) fn schedule_hello(&mut self, at: Time) {
        self.next_hello_at = at;
        self.hello_wait = MIN_HELLO_INTERVAL;
        self.hello_sent_at = None;
    }

    /// Resets the back-off of an unanswered hello that a relay could not deliver. The next hello goes through another
    /// relay.
    pub(crate) fn hello_lost(&mut self, now: Time) {
        if self.hello_deadline().is_some() {
            self.next_hello_at = self.next_hello_at.min(now + MIN_HELLO_INTERVAL);
            self.hello_wait = MIN_HELLO_INTERVAL;
        }
    }

    pub(crate) fn hello_sent(&mut self, now: Time) {
        self.next_hello_at = now + self.hello_wait;
        self.hello_sent_at = Some(now);
        self.hello_wait = (self.hello_wait * 2).min(MAX_HELLO_INTERVAL);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        earlier(self.channel.deadline(), self.hello_deadline())
    }

    pub(crate) fn attributes(&self) -> &Attributes {
        &self.attributes
    }

    pub(crate) fn pid_boot(&self) -> Boot {
        self.pid_boot
    }

    /// Whether the peer is known to run the hub. Its hello need not have been accepted.
    pub(crate) fn has_sent_hello(&self) -> bool {
        self.protocol.is_some()
    }

    pub(crate) fn last_start_at(&self) -> Time {
        self.last_start_at
    }

    pub(crate) fn note_child_started(&mut self, now: Time) {
        self.last_start_at = now;
    }

    /// Records that the peer has released the lease that it asked for in `round`.
    pub(crate) fn note_lease_released(&mut self, round: u64) {
        self.released_round = self.released_round.max(Some(round));
    }

    pub(crate) fn end_comparison(&mut self) {
        self.is_registry_compared = true;
    }

    pub(crate) fn found_in_sync(&mut self) {
        self.was_in_sync = true;
    }

    /// Reports, once, that the quorum has no place for the peer, since `taken` names have them all.
    pub(crate) fn report_refused(&mut self, step: &mut Step<'_>, taken: usize) {
        if !core::mem::replace(&mut self.is_refusal_reported, true) {
            step.emit_hook(HookEvent::JoinerRefused {
                node: self.member.clone(),
                names: u32::try_from(taken).unwrap_or(u32::MAX),
            });
        }
    }
}
