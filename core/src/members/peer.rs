//! What a hub knows of another member that may share it.

use alloc::vec::Vec;
use core::time::Duration;

use crate::id::{Boot, Member};
use crate::members::terms::Difference;
use crate::message::{Attributes, Mark, Phase};
use crate::replication::stream::{Inbound, Outbound};
use crate::time::Time;
use crate::view::View;

/// The first wait before a hello without an answer is said again; doubles up to [`HELLO_MAX`].
const HELLO_MIN: Duration = Duration::from_millis(500);
/// The longest such wait: a node that does not run the hub is asked that often.
const HELLO_MAX: Duration = Duration::from_secs(15);

/// How long new work waits for a member that is far behind without a pause.
const PATIENCE: Duration = Duration::from_secs(5);

/// Another member, in one life.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Peer {
    pub(crate) member: Member,
    /// Since when it is known, or known anew.
    pub(crate) since: Time,
    /// How far it is; `None` until its hello was accepted.
    pub(crate) phase: Option<Phase>,
    /// What it says of itself.
    pub(crate) attributes: Attributes,
    /// The boot in its pids.
    pub(crate) minted: Boot,
    /// The settings that keep it from sharing the hub, once that was told.
    pub(crate) mismatch: Option<Vec<Difference>>,
    /// It takes part in the hub of that other configuration.
    pub(crate) apart: bool,
    /// It was not admitted, and that was told.
    pub(crate) refused: bool,
    /// What it has said was not listened to, since it was not admitted.
    pub(crate) missed: bool,
    /// Its declared set was compared with ours at least once.
    pub(crate) compared: bool,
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
    /// What is sent to it is dropped for now: its stream waits.
    pub(crate) held: bool,
    /// How far its listing was when it was looked at last.
    listed: Option<(u32, u64)>,
    /// It was behind for too long: nothing waits for it until it has caught up.
    pub(crate) slow: bool,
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
            mismatch: None,
            apart: false,
            refused: false,
            missed: false,
            compared: false,
            was_in_sync: false,
            has_acted: false,
            busy_at: Time(0),
            out: None,
            inb: Inbound::default(),
            ack: None,
            held: false,
            slow: false,
            listed: None,
            hello_at: now + HELLO_MIN,
            hello_wait: HELLO_MIN,
        }
    }

    pub(crate) fn is_accepted(&self) -> bool {
        self.phase.is_some()
    }

    /// It says something of itself. Says whether that is news: what it said earlier may come later.
    pub(crate) fn describes(&mut self, attributes: Attributes) -> bool {
        let news = attributes.version >= self.attributes.version && attributes != self.attributes;
        if news {
            self.attributes = attributes;
        }
        news
    }

    /// Whether it knows what is declared: it has taken part, and did not go before it had.
    pub(crate) fn is_knowing(&self) -> bool {
        self.phase == Some(Phase::Ready) || (self.phase == Some(Phase::Leaving) && self.attributes.seniority > 0)
    }

    /// It is this far now. Says whether that is news: a phase is never taken back within a life. What was compared with it while it
    /// knew no more than any newcomer counts for nothing. Where it took part before it knew that this node does, it may have acted
    /// without a thought of this one.
    pub(crate) fn is_at(&mut self, phase: Phase, before_it_knew: bool) -> bool {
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
    pub(crate) fn heard_op(&self) -> u64 {
        self.out.as_ref().map_or(0, Outbound::acked_op)
    }

    /// It has to say hello again before it is listened to. Returns its rows.
    pub(crate) fn reset(&mut self, now: Time) -> Inbound {
        self.phase = None;
        self.has_acted = false;
        self.since = now;
        // What changes from here on is not told to it, so the stream to it cannot be resumed.
        self.out = None;
        self.ack = None;
        self.hello_at = now + HELLO_MIN;
        self.hello_wait = HELLO_MIN;
        core::mem::take(&mut self.inb)
    }

    /// Whether more of the listing of its rows has come since this was asked last: it is slow then, and not silent.
    pub(crate) fn lists_on(&mut self) -> bool {
        let now = self.inb.listing();
        let before = core::mem::replace(&mut self.listed, now);
        now.is_some_and(|now| before.is_none_or(|before| now.0 == before.0 && now.1 > before.1))
    }

    /// How far the stream to it is.
    pub(crate) fn told(&self) -> (u32, u64) {
        self.out.as_ref().map(Outbound::position).unwrap_or_default()
    }

    /// How far the stream to it is once so many batches more are told.
    pub(crate) fn told_after(&self, batches: u64) -> (u32, u64) {
        self.out.as_ref().map(|out| out.position_after(batches)).unwrap_or_default()
    }

    /// More of its stream may have come. Says whether more of what it has acknowledged counts by that.
    pub(crate) fn heard(&mut self) -> bool {
        self.out.as_mut().is_some_and(|out| out.heard(&self.inb))
    }

    /// When to say hello again.
    pub(crate) fn hello_deadline(&self) -> Option<Time> {
        (!self.is_accepted()).then_some(self.hello_at)
    }

    pub(crate) fn hello_said(&mut self, now: Time) {
        self.hello_at = now + self.hello_wait;
        self.hello_wait = (self.hello_wait * 2).min(HELLO_MAX);
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        [self.resend_deadline(), self.patience(), self.hello_deadline()].into_iter().flatten().min()
    }

    /// When to send again what it has not acknowledged.
    pub(crate) fn resend_deadline(&self) -> Option<Time> {
        let speaking = self.is_accepted() && !self.held;
        self.out.as_ref().filter(|_| speaking).and_then(Outbound::deadline)
    }

    /// Until when new work waits for it, if it does.
    pub(crate) fn patience(&self) -> Option<Time> {
        let out = self.out.as_ref().filter(|_| self.is_accepted() && !self.slow)?;
        out.full_since().map(|since| since + PATIENCE)
    }
}
