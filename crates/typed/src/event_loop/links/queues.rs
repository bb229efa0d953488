//! The driver's ends of the open links: their queues, and when their writers are woken.

use std::sync::Arc;

use process_hub_core::Time;
use process_hub_core::driver::{Lane, Packet};
use process_hub_core::id::{Member, NodeId};
use process_hub_core::links::{LinkId, OpenLink, Pushed, Table};

use crate::links::outbox::Outbox;
use crate::links::urgent::Urgent;

/// A link is flushed after this many messages, without waiting for the end of the driver's turn. Otherwise all calls
/// would travel as one batch, and the two nodes would alternate instead of working in parallel.
const FLUSH_BATCH: usize = 32;
/// If at most this many links need a flush, the driver writes to them itself: that is cheaper than waking their
/// writers.
const MAX_INLINE_FLUSHES: usize = 4;

#[derive(Debug)]
pub(crate) struct Links {
    open: Table<Queues>,
    // Links with newly queued messages whose writers have not been woken yet.
    unflushed: Vec<Member>,
    // Closed links that are still writing their queued messages.
    closing: Vec<LinkId>,
}

#[derive(Debug)]
struct Queues {
    outbox: Arc<Outbox>,
    urgent: Arc<Urgent>,
    /// The number of messages queued since the last flush.
    unflushed: usize,
}

impl Links {
    pub(crate) fn new(local: NodeId) -> Self {
        Self { open: Table::new(local), unflushed: Vec::new(), closing: Vec::new() }
    }

    /// Returns whether a new link is kept, as [`Table::offer`] decides. Closes the link that it replaces.
    pub(crate) fn offer(
        &mut self,
        id: LinkId,
        member: &Member,
        dialled: bool,
        outbox: Arc<Outbox>,
        urgent: Arc<Urgent>,
    ) -> bool {
        let queues = Queues { outbox, urgent, unflushed: 0 };
        let Ok(replaced) = self.open.offer(id, member, dialled, queues) else { return false };
        self.close(replaced);
        true
    }

    /// Whether there is a link to `member`, or to a later incarnation of it.
    pub(crate) fn has(&self, member: &Member) -> bool {
        self.open
            .named(&member.node)
            .is_some_and(|link| link.member.boot >= member.boot)
    }

    /// Whether `id` is the link to `member`.
    pub(crate) fn is_open(&self, id: LinkId, member: &Member) -> bool {
        self.open.is_open(id, member)
    }

    /// The link to any incarnation of `node`.
    pub(crate) fn link_to_node(&self, node: &NodeId) -> Option<(LinkId, &Member, &Arc<Outbox>)> {
        self.open.named(node).map(|link| (link.id, &link.member, &link.data.outbox))
    }

    /// Takes the urgent messages that have arrived from `member`, and returns them with the link's id.
    pub(crate) fn take_urgent(&mut self, member: &Member) -> Option<(LinkId, Vec<Packet>)> {
        self.open.to(member).map(|link| (link.id, link.data.urgent.take()))
    }

    /// The members that have sent bytes since the last call, even if their messages are not handled yet.
    pub(crate) fn take_activity(&self) -> Vec<Member> {
        self.open
            .links()
            .filter(|link| link.data.urgent.pulse().take_news())
            .map(|link| link.member.clone())
            .collect()
    }

    /// Records that the core is about to get a message from `member`, and so needs no other sign of its life.
    pub(crate) fn clear_activity(&mut self, member: &Member) {
        if let Some(link) = self.open.to(member) {
            link.data.urgent.pulse().take_news();
        }
    }

    /// Queues a message for `to`; `None` when there is no such link.
    pub(crate) fn send(&mut self, now: Time, to: &Member, lane: Lane, message: Packet) -> Option<Pushed> {
        let link = &mut self.open.to(to)?.data;
        if link.unflushed == 0 {
            self.unflushed.push(to.clone());
        }
        link.unflushed += 1;

        let pushed = link.outbox.push(now, lane, message);
        if link.unflushed.is_multiple_of(FLUSH_BATCH) {
            link.outbox.flush_inline();
        }

        Some(pushed)
    }

    /// Writes the newly queued messages of all links. If many links have some, wakes their writer tasks instead.
    pub(crate) fn flush(&mut self) {
        let is_inline = self.unflushed.len() <= MAX_INLINE_FLUSHES;
        for member in self.unflushed.drain(..) {
            if let Some(OpenLink { data: link, .. }) = self.open.to(&member) {
                link.unflushed = 0;
                if is_inline { link.outbox.flush_inline() } else { link.outbox.flush() }
            }
        }
    }

    /// Closes the link to `member` once its queue is written. Returns whether there was a link.
    pub(crate) fn hang_up(&mut self, member: &Member) -> bool {
        let link = self.open.remove(member);
        self.close(link)
    }

    /// Forgets a link that has ended. Returns whether it was still in use.
    pub(crate) fn link_down(&mut self, id: LinkId, member: &Member) -> bool {
        self.closing.retain(|closing| *closing != id);
        self.is_open(id, member) && self.open.remove(member).is_some()
    }

    /// Closes all links; each is reported as down once its queue is written.
    pub(crate) fn close_all(&mut self) {
        for member in self.open.links().map(|link| link.member.clone()).collect::<Vec<_>>() {
            self.hang_up(&member);
        }
    }

    /// How many links are open.
    pub(crate) fn count(&self) -> usize {
        self.open.links().len()
    }

    /// The approximate number of bytes queued on all links.
    #[cfg(feature = "metrics")]
    pub(crate) fn queued_bytes(&self) -> usize {
        self.open.links().map(|link| link.data.outbox.bytes()).sum()
    }

    /// Whether every link has ended.
    pub(crate) fn all_ended(&self) -> bool {
        self.count() == 0 && self.closing.is_empty()
    }

    fn close(&mut self, link: Option<OpenLink<Queues>>) -> bool {
        let Some(link) = link else { return false };
        link.data.outbox.close();
        self.closing.push(link.id);
        true
    }
}
