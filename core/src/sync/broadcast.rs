//! Sends this node's changes to the other members, and handles their batches and acknowledgements.

use alloc::sync::Arc;
use alloc::vec::Vec;

use crate::hub::work::Job;
use crate::hub::{Hub, Step};
use crate::id::{ChildId, NodeId};
use crate::protocol::{Batch, HubMessage, Snapshot};
use crate::registry::{Dot, Key};
use crate::requests::{Change, Number};
use crate::sync::outbox::Outbox;
use crate::sync::stream::{Arrival, Outbound};
use crate::time::Time;

impl Hub {
    /// Broadcasts the pending changes, continues sending this node's list of instances to members that lack it, and
    /// then sends acknowledgements. This order ensures that an acknowledgement never overtakes the changes that the
    /// acknowledged batch caused here.
    pub(crate) fn flush(&mut self, step: &mut Step<'_>) {
        if self.has_changes_to_send() && step.now >= self.sync.pace.next() {
            self.sync.pace.record(step.now);
            self.broadcast(step);
        }
        if !self.outbox.is_empty() {
            return;
        }
        for node in core::mem::take(&mut self.sync.acks) {
            let Some(peer) = self.peers.get_mut(&node) else { continue };
            if let Some((epoch, number)) = peer.ack.take() {
                let (to, told) = (peer.member.clone(), peer.position());
                step.send(&to, HubMessage::BatchAck { epoch, number, told });
            }
        }
    }

    /// When the pending changes are due for broadcast, if there are any.
    pub(crate) fn broadcast_at(&self) -> Option<Time> {
        self.has_changes_to_send().then(|| self.sync.pace.next())
    }

    fn broadcast(&mut self, step: &mut Step<'_>) {
        if !self.outbox.is_empty() {
            let nodes: Vec<NodeId> = self.listeners().cloned().collect();
            let gossip = self.config.synchronization.passes_on();
            let batches = self.outbox.take();
            let last = batches.len().saturating_sub(1);
            for (at, (mut batch, bytes)) in batches.into_iter().enumerate() {
                self.sync.log += u64::from(gossip);
                batch.log = self.sync.log;
                let op = if at == last { self.outbox.op() } else { 0 };
                self.spread(step, &nodes, &Arc::new(batch), bytes, op);
            }
        }
        if !self.sync.listing.is_empty() {
            for node in self.sync.listing.clone() {
                self.list_rows(step, &node);
            }
        }
    }

    pub(super) fn listeners(&self) -> impl Iterator<Item = &NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.is_accepted() && peer.out.is_some()).map(|(node, _)| node)
    }

    /// Whether more of the listing of this node's instances can be sent to some member right now.
    pub(crate) fn has_rows_to_list(&self) -> bool {
        let out = |node: &NodeId| self.peers.get(node).filter(|peer| peer.is_accepted())?.out.as_ref();
        self.sync.listing.iter().any(|node| out(node).is_some_and(|out| out.listing_from().is_some()))
    }

    /// Sends a member the next batch. Its acknowledgement will confirm all operations up to number `op`. In a group of
    /// batches only the last may carry `op`, since the later batches may be lost after the first is acknowledged.
    pub(crate) fn push(&mut self, step: &mut Step<'_>, node: &NodeId, batch: &Arc<Batch>, bytes: usize, op: u64) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        let Some(out) = peer.out.as_mut() else { return };
        let Some(number) = out.push(batch, bytes, op, step.now) else { return };
        if peer.congested {
            return;
        }
        let (to, epoch) = (peer.member.clone(), out.epoch());
        step.send(&to, HubMessage::Batch { epoch, number, batch: batch.clone() });
    }

    /// Begins a new stream of changes to a member. It opens with the unacknowledged changes of open requests, and a
    /// listing of all this node's instances. The member fetches the other declared children by anti-entropy (a
    /// comparison).
    pub(crate) fn begin_epoch(&mut self, step: &mut Step<'_>, node: &NodeId, above: u32) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        // Cap `above`: a forged, very high epoch would leave no numbers for later epochs.
        self.sync.epoch = self.sync.epoch.max(above.min(u32::MAX / 2)) + 1;
        peer.out = Some(Outbound::new(self.sync.epoch, self.config.window(), step.now));
        self.sync.listing.insert(node.clone());
        let mut opening = Outbox::of(&self.config);
        let phase = self.presence.greeting_phase(self.phase);
        opening.phase(phase);
        if phase != self.phase {
            self.outbox.phase(self.phase);
        }
        opening.attributes(self.attributes.clone());
        if let Some(pause) = self.placement.pause() {
            opening.pause(pause.clone());
        }
        self.open_with(node, opening, (0, 0));
        self.open(step, node);
        self.end_grants_with(step, node);
    }

    /// Begins a new view epoch if grants (orders about where a child runs) have passed between this node and `node`
    /// (rule H3 in `docs/placement.md`). The old stream may have lost a grant or the report of the resulting instance,
    /// and the new stream may repeat an older report.
    fn end_grants_with(&mut self, step: &mut Step<'_>, node: &NodeId) {
        if self.placement.grants.involve(node) {
            self.renew_view(step, self.view.epoch() + 1);
        }
    }

    /// Sends as much of a stream's opening (the changes of open requests) as the send window allows. The opening is
    /// sent in parts because it may be larger than any window.
    fn open(&mut self, step: &mut Step<'_>, node: &NodeId) {
        let out = self.peers.get(node).and_then(|peer| peer.out.as_ref());
        if let Some(from) = out.and_then(Outbound::restating_from) {
            self.open_with(node, Outbox::of(&self.config), from);
        }
        let next = |hub: &mut Self| hub.peers.get_mut(node)?.out.as_mut()?.next_opening();
        while let Some((batch, bytes, last)) = next(self) {
            let op = if last { self.outbox.op() } else { 0 };
            self.push(step, node, &batch, bytes, op);
        }
    }

    /// Queues `opening` for the stream to `node`, together with the next portion of the changes of open requests.
    fn open_with(&mut self, node: &NodeId, mut opening: Outbox, from: (Number, usize)) {
        let next = self.restate(&mut opening, from);
        let batches = opening.take().into_iter().map(|(mut batch, bytes)| {
            batch.snapshot = Snapshot::Part;
            (Arc::new(batch), bytes)
        });
        if let Some(out) = self.peers.get_mut(node).and_then(|peer| peer.out.as_mut()) {
            out.open_with(batches, next);
        }
    }

    /// Adds a bounded portion of the open requests' changes to `opening`. Returns the request number and child index at
    /// which to continue, if any changes remain.
    fn restate(&self, opening: &mut Outbox, from: (Number, usize)) -> Option<(Number, usize)> {
        self.requests.list_changes(from, self.config.slice(), |change| match change {
            Change::Start(id, dot) => self.restate_start(opening, id, dot),
            Change::Stop(id, dots) => opening.stop(&self.registry, id, dots),
        })
    }

    fn restate_start(&self, opening: &mut Outbox, id: &ChildId, dot: Dot) {
        let key = Key::new(id);
        let record = self.registry.record(&key);
        let starts = record.map_or(&[][..], |record| record.starts());
        let Some(start) = starts.iter().find(|start| start.dot == dot) else { return };
        let removed = self.sync.tombstones.recently_removed(&self.registry, &key);
        if !removed.is_empty() {
            opening.stop(&self.registry, id, &removed);
        }
        if let Some(assignment) = start.assigned.as_deref() {
            opening.assign(&self.registry, id, start.dot, assignment.clone());
        }
        opening.start(&self.registry, start.dot, start.spec.clone());
    }

    /// Sends `node` the next part of the listing of this node's instances, with which each new stream begins.
    fn list_rows(&mut self, step: &mut Step<'_>, node: &NodeId) {
        self.open(step, node);
        let out = self.peers.get(node).and_then(|peer| peer.out.as_ref()).filter(|out| !out.is_opening());
        let Some(from) = out.and_then(Outbound::listing_from) else { return };
        let mut part = Outbox::of(&self.config);
        let (mut last, mut count) = (from, 0);
        for (sequence, local) in self.supervisor.after(from).take(self.config.slice()) {
            if let Some(row) = self.registry.mine(&local.key) {
                part.row(&self.registry, &local.key.id, row);
            }
            (last, count) = (sequence, count + 1);
        }
        let complete = count < self.config.slice();
        if complete {
            // Add the phase so that the batch is never empty: the end of the listing must be sent even if there is no
            // instance or installed view to report.
            part.phase(self.phase);
            if let Some(mark) = self.quorum.marked() {
                part.installed(mark);
            }
        }
        let mut batches = part.take();
        let end = batches.len().saturating_sub(1);
        for (at, (batch, _)) in batches.iter_mut().enumerate() {
            (batch.snapshot, batch.log) = (Snapshot::Part, self.sync.log);
            if complete && at == end {
                (batch.snapshot, batch.token) = (Snapshot::Last, self.quorum.token());
            }
        }
        for (batch, bytes) in batches {
            self.push(step, node, &Arc::new(batch), bytes, self.outbox.op());
        }
        if let Some(out) = self.peers.get_mut(node).and_then(|peer| peer.out.as_mut()) {
            out.listed_to((!complete).then_some(last));
        }
        if complete {
            self.sync.listing.remove(node);
        }
    }

    pub(crate) fn batch(&mut self, step: &mut Step<'_>, from: &NodeId, epoch: u32, number: u64, batch: &Arc<Batch>) {
        // Drop the batches of a member that is not admitted yet. Once it is admitted, this node sends it a `Hello` that
        // asks for them again.
        if !self.quorum.has_room_for(topology!(self), from, 0) {
            if let Some(peer) = self.peers.get_mut(from) {
                peer.missed = true;
            }
            return;
        }
        let Some(peer) = self.peers.get_mut(from) else { return };
        match peer.inb.arrival(epoch, number) {
            Arrival::Again(_) if sabotaged!(self.config, ApplyAgain) => return self.apply(step, from, batch),
            Arrival::Old => return,
            Arrival::Gap => return peer.inb.hold(epoch, number, batch),
            Arrival::Again(upto) => {
                peer.ack = Some((epoch, upto));
                self.sync.acks.push(from.clone());
                return;
            }
            Arrival::Lost => {
                if peer.inb.may_ask(step.now) {
                    let (to, epoch) = (peer.member.clone(), peer.inb.epoch());
                    step.send(&to, HubMessage::Resync { epoch });
                }
                return;
            }
            Arrival::Begin => self.begin_listing(step, from, epoch),
            Arrival::Next => {}
        }
        let mut next = Some((number, batch.clone()));
        while let Some((number, batch)) = next {
            let Some(peer) = self.peers.get_mut(from) else { return };
            invariant!(peer.inb.position() == Some((epoch, number)), "batch {number} of {from} is out of order");
            peer.inb.applied(&batch);
            peer.advanced_at = step.now;
            if sabotaged!(self.config, AnswerLate) && number % 8 == 7 {
                return self.apply(step, from, &batch);
            }
            peer.ack = Some((epoch, number));
            self.sync.acks.push(from.clone());
            self.apply(step, from, &batch);
            // Look the peer up again: applying the batch may have dropped it, or replaced it with a new incarnation.
            next = self.peers.get_mut(from).and_then(|peer| peer.inb.next_held());
        }
        self.settle_acks(from);
    }

    /// Handles the beginning of a new stream from a member. The instances that it lists are stored separately from
    /// those already known, until the listing is complete. Changes may have been missed, so a comparison of the
    /// declared children is queued.
    fn begin_listing(&mut self, step: &mut Step<'_>, from: &NodeId, epoch: u32) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let had_installed = peer.inb.installed.is_some();
        let (member, minted) = (peer.member.clone(), peer.minted());
        let staged = self.registry.add_host(member.clone(), minted);
        let registry = &self.registry;
        for gone in peer.inb.begin(epoch, staged, |host| registry.rows_of(host) == 0) {
            self.retire(gone, &member);
        }
        self.sync.pulls.want(from);
        if had_installed {
            self.doubt_view(step, from);
        }
        // Announce the installed view again: the member may have dropped this node's earlier announcement, and be
        // waiting for it.
        if let Some(mark) = self.quorum.marked().filter(|_| had_installed || self.view.has(&member)) {
            self.outbox.installed(mark);
        }
        self.end_grants_with(step, from);
    }

    pub(crate) fn batch_ack(
        &mut self,
        step: &mut Step<'_>,
        from: &NodeId,
        (epoch, number): (u32, u64),
        told: (u32, u64),
    ) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let is_progress = self.view.is_probe_ahead_of(peer);
        let Some(out) = peer.out.as_mut() else { return };
        if out.ack(epoch, number, told, step.now) {
            if is_progress {
                peer.advanced_at = step.now;
            }
            let batches = out.go_on(number);
            peer.slow &= !out.has_caught_up();
            self.repeat(step, from, batches);
            self.settle_acks(from);
        }
    }

    /// Passes a member's acknowledgements on to the requests and placement orders that wait for them. An
    /// acknowledgement counts only once this node has applied all changes that the member sent before it.
    pub(crate) fn settle_acks(&mut self, from: &NodeId) {
        let Some(peer) = self.peers.get_mut(from) else { return };
        let before = peer.acked_op();
        if peer.settle_acks() {
            let acked = peer.acked_op();
            self.requests.acked(before, acked);
            self.view.check_probe(from, acked);
            let freed = self.placement.grants.acknowledged(from, acked);
            self.work.add_ranges(freed.iter().map(|key| (key.hash, key.hash)), Job::Reconcile);
        }
    }

    /// Retransmits all batches that a member has not acknowledged.
    pub(crate) fn resend(&mut self, step: &mut Step<'_>, node: &NodeId) {
        let Some(out) = self.peers.get_mut(node).and_then(|peer| peer.out.as_mut()) else { return };
        let batches = out.resend(step.now);
        self.repeat(step, node, batches);
    }

    fn repeat(&self, step: &mut Step<'_>, node: &NodeId, batches: Vec<(u64, Arc<Batch>)>) {
        let Some(peer) = self.peers.get(node).filter(|peer| !peer.congested) else { return };
        let Some(epoch) = peer.out.as_ref().map(Outbound::epoch) else { return };
        for (number, batch) in batches {
            step.send(&peer.member, HubMessage::Batch { epoch, number, batch });
        }
    }

    /// Handles a stream's timeout: the member has acknowledged nothing for a while, or has had a backlog for too long.
    pub(crate) fn expire_stream(&mut self, step: &mut Step<'_>, node: &NodeId) {
        let Some(peer) = self.peers.get_mut(node) else { return };
        let due = |deadline: Option<Time>| deadline.is_some_and(|deadline| deadline <= step.now);
        peer.slow |= due(peer.backlog_deadline());
        if due(peer.resend_deadline()) {
            self.retry(step, node);
        }
    }

    /// Retransmits a member's oldest unacknowledged batches, or begins a new epoch if the stream is stuck.
    pub(crate) fn retry(&mut self, step: &mut Step<'_>, node: &NodeId) {
        let Some(out) = self.peers.get_mut(node).and_then(|peer| peer.out.as_mut()) else { return };
        if out.is_stuck() {
            return self.begin_epoch(step, node, 0);
        }
        let batches = out.retry(step.now);
        self.repeat(step, node, batches);
    }

    /// Whether new work should wait, because the outbox or a member's window is full. Slow members are ignored.
    pub(crate) fn is_congested(&self) -> bool {
        let waited_for = self.peers.values().filter(|peer| !peer.slow);
        self.outbox.is_full() || waited_for.filter_map(|peer| peer.out.as_ref()).any(Outbound::is_full)
    }
}
