//! What a hub knows of another member that may share it.

use alloc::vec::Vec;
use core::time::Duration;

use crate::id::{Boot, Member};
use crate::protocol::{Attributes, Mark, Phase};
use crate::replication::stream::{Inbound, Outbound};
use crate::settings::Difference;
use crate::settings::terms::Terms;
use crate::time::{Time, earlier};
use crate::view::View;

/// The first wait before a hello without an answer is repeated; doubles up to [`HELLO_MAX`].
const HELLO_MIN: Duration = Duration::from_millis(500);
/// The longest such wait: a node that does not run the hub is asked that often.
const HELLO_MAX: Duration = Duration::from_secs(15);

/// How long new work waits for a member whose window stays half full.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(5);

/// Another member, in one incarnation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub(crate) member: Member,
    /// When it came up, or was last reset.
    pub(crate) since: Time,
    /// Its phase; `None` until its hello is accepted.
    pub(crate) phase: Option<Phase>,
    /// Its weight, labels and other attributes.
    pub(crate) attributes: Attributes,
    /// The boot in its pids.
    pub(crate) minted: Boot,
    /// The peer's settings, according to its last hello.
    pub(crate) terms: Option<Terms>,
    /// It has yet to acknowledge this node's settings, so hellos are repeated.
    pub(crate) is_untold: bool,
    /// The settings that keep it from sharing the hub, once the hook has reported them.
    pub(crate) mismatch: Option<Vec<Difference>>,
    /// It has finished joining a hub with incompatible settings.
    pub(crate) has_other_settings: bool,
    /// The hook has reported that it was not admitted.
    pub(crate) refused: bool,
    /// This node has dropped batches of it while it was not admitted.
    pub(crate) missed: bool,
    /// Its declared set was compared with ours at least once.
    pub(crate) compared: bool,
    /// The same in any of its phases: later starts of its own come in its stream.
    pub(crate) ever_compared: bool,
    /// A comparison has found that it has the same declared as this node.
    pub(crate) was_in_sync: bool,
    /// It took part before it knew that this node does: it may have acted in views without it.
    pub(crate) has_acted: bool,
    /// When a child came up there last.
    pub(crate) busy_at: Time,
    pub(crate) out: Option<Outbound>,
    pub(crate) inb: Inbound,
    /// What is to be acknowledged at the end of this step.
    pub(crate) ack: Option<(u32, u64)>,
    /// Its link drops messages, so the stream to it is paused.
    pub(crate) congested: bool,
    /// The position of its listing at the last check.
    listed: Option<(u32, u64)>,
    /// It was behind for too long: nothing waits for it until it has caught up.
    pub(crate) slow: bool,
    /// The highest protocol version that it speaks, by its hello.
    pub(crate) protocol: u16,
    hello_at: Time,
    hello_wait: Duration,
}

impl Peer {
    pub(crate) fn new(member: Member, now: Time) -> Self {
        Self {
            minted: member.boot,
            member,
            since: now,
            phase: None,
            attributes: Attributes::default(),
            terms: None,
            is_untold: false,
            mismatch: None,
            has_other_settings: false,
            refused: false,
            missed: false,
            compared: false,
            ever_compared: false,
            was_in_sync: false,
            has_acted: false,
            busy_at: Time(0),
            out: None,
            inb: Inbound::default(),
            ack: None,
            congested: false,
            slow: false,
            listed: None,
            protocol: crate::wire::version::PREVIOUS,
            hello_at: now + HELLO_MIN,
            hello_wait: HELLO_MIN,
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.phase.is_some()
    }

    /// Takes its attributes unless they are stale. Returns whether they changed.
    pub(crate) fn update_attributes(&mut self, attributes: Attributes) -> bool {
        let news = attributes.version >= self.attributes.version && attributes != self.attributes;
        if news {
            self.attributes = attributes;
        }
        news
    }

    /// Whether it has the declared set: it is ready, or was before it began to leave.
    pub(crate) fn has_declared_set(&self) -> bool {
        self.phase == Some(Phase::Ready) || (self.phase == Some(Phase::Leaving) && self.attributes.seniority > 0)
    }

    /// Advances its phase, which is monotonic within an incarnation. Returns whether it changed. Earlier comparisons
    /// then no longer count, since a joiner may lack starts. With `before_it_knew` it may have acted in views without
    /// this node.
    pub(crate) fn advance_phase(&mut self, phase: Phase, before_it_knew: bool) -> bool {
        let advanced = Some(phase) > self.phase;
        if advanced {
            self.has_acted |= phase != Phase::Joining && before_it_knew;
            self.phase = Some(phase);
            self.compared = false;
        }
        advanced
    }

    /// Its mark for this view, if all its rows are known as of it.
    pub(crate) fn mark_of(&self, view: &View) -> Option<Mark> {
        self.inb.mark().filter(|mark| view.is_marked_by(*mark))
    }

    /// Whether it is to be in the view.
    pub(crate) fn takes_part(&self) -> bool {
        matches!(self.phase, Some(Phase::Ready | Phase::Leaving))
    }

    /// Which changes of this node it has acknowledged: all up to this one.
    pub(crate) fn acked_op(&self) -> u64 {
        self.out.as_ref().map_or(0, Outbound::acked_op)
    }

    /// Ignores the peer until its next hello. Returns its inbound stream, whose rows the caller retires.
    pub(crate) fn reset(&mut self, now: Time) -> Inbound {
        self.phase = None;
        self.has_acted = false;
        self.since = now;
        // It misses all changes from here on, so the stream cannot be resumed.
        self.out = None;
        self.ack = None;
        self.hello_at = now + HELLO_MIN;
        self.hello_wait = HELLO_MIN;
        core::mem::take(&mut self.inb)
    }

    /// Whether its listing has advanced since the last call: then it is slow, not silent.
    pub(crate) fn listing_advanced(&mut self) -> bool {
        let now = self.inb.listing();
        let before = core::mem::replace(&mut self.listed, now);
        now.is_some_and(|now| before.is_none_or(|before| now.0 == before.0 && now.1 > before.1))
    }

    /// The position of the stream to it.
    pub(crate) fn position(&self) -> (u32, u64) {
        self.out.as_ref().map(Outbound::position).unwrap_or_default()
    }

    /// That position after `batches` more batches.
    pub(crate) fn position_after(&self, batches: u64) -> (u32, u64) {
        self.out.as_ref().map(|out| out.position_after(batches)).unwrap_or_default()
    }

    /// Counts the acknowledgements that its own stream has caught up with. Returns whether `acked_op` grew.
    pub(crate) fn settle_acks(&mut self) -> bool {
        self.out.as_mut().is_some_and(|out| out.settle_acks(&self.inb))
    }

    /// When to repeat the hello.
    pub(crate) fn hello_deadline(&self) -> Option<Time> {
        (!self.is_accepted() || self.is_untold).then_some(self.hello_at)
    }

    /// This node has news for a hello: the next one is due at once.
    pub(crate) fn greet_at(&mut self, now: Time) {
        (self.hello_at, self.hello_wait) = (now, HELLO_MIN);
    }

    pub(crate) fn hello_sent(&mut self, now: Time) {
        self.hello_at = now + self.hello_wait;
        self.hello_wait = (self.hello_wait * 2).min(HELLO_MAX);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        earlier(earlier(self.resend_deadline(), self.backlog_deadline()), self.hello_deadline())
    }

    /// When to send again what it has not acknowledged.
    pub(crate) fn resend_deadline(&self) -> Option<Time> {
        let speaking = self.is_accepted() && !self.congested;
        self.out.as_ref().filter(|_| speaking).and_then(Outbound::deadline)
    }

    /// Until when new work waits for it, if it does.
    pub(crate) fn backlog_deadline(&self) -> Option<Time> {
        let out = self.out.as_ref().filter(|_| self.is_accepted() && !self.slow)?;
        out.full_since().map(|since| since + BACKLOG_TIMEOUT)
    }
}
