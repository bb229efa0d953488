//! Collects this node's changes, and packs them into as few batches as possible for broadcast.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::mem;
use core::time::Duration;

use smol_str::SmolStr;

use crate::config::{HubConfig, limits};
use crate::id::{ChildId, Member};
use crate::registry::{Dot, MAX_CONCURRENT_STARTS, Registry, Row, Start};
use crate::spec::ChildSpec;
use crate::time::Time;
use crate::util::ordered::OrderedMap;
use crate::wire::protocol::{
    Assignment, Attributes, Batch, Mark, Pause, Phase, Refusals, VersionedMetadata, WireAssign, WireAttached, WireDot,
    WireEntry, WireFailure, WireGone, WireGrant, WireMetadata, WireRow, WireStop,
};

/// A batch is closed at `window / BATCHES_PER_WINDOW` bytes. A few such batches in flight keep a link busy, and each
/// stays far below the frame limit, even though its last entry may add [`limits::SPEC`].
const BATCHES_PER_WINDOW: usize = 32;

/// The table of the members that issued the starts in a message. The message's dots refer to it by index, and it grows
/// as they are added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct OriginTable {
    /// The members, by their indices in the registry.
    members: OrderedMap<u16, Member>,
}

impl OriginTable {
    pub(crate) fn dot(&mut self, registry: &Registry, dot: Dot) -> WireDot {
        let known = self.members.get_index_of(&dot.origin());
        let at = known.unwrap_or_else(|| self.members.insert_full(dot.origin(), registry.origin_of(dot).clone()).0);
        WireDot { origin: u16::try_from(at).unwrap_or(u16::MAX), counter: dot.counter() }
    }

    /// Converts a start to its wire form.
    pub(crate) fn entry(&mut self, registry: &Registry, (dot, spec): (Dot, Arc<ChildSpec>)) -> WireEntry {
        WireEntry { dot: self.dot(registry, dot), spec }
    }

    /// Converts pins and changed metadata to their wire form.
    pub(crate) fn attachments_to_wire(
        &mut self,
        registry: &Registry,
        pins: Vec<(ChildId, Dot, Assignment)>,
        metadata: Vec<(ChildId, Dot, Arc<VersionedMetadata>)>,
    ) -> WireAttached {
        let pin = |(id, dot, assignment)| WireAssign { id, dot: self.dot(registry, dot), assignment };
        let pins = pins.into_iter().map(pin).collect();
        let changed = |(id, dot, metadata)| WireMetadata { id, dot: self.dot(registry, dot), metadata };
        WireAttached { pins, metadata: metadata.into_iter().map(changed).collect() }
    }

    pub(crate) fn into_members(mut self) -> Vec<Member> {
        self.take_members()
    }

    /// Empties the table, and keeps its memory for the next message.
    fn take_members(&mut self) -> Vec<Member> {
        let members = self.members.values().cloned().collect();
        self.members.clear();
        members
    }

    /// Whether the next entry might overflow the table. One stop can name starts from up to [`MAX_CONCURRENT_STARTS`] different
    /// members.
    fn is_full(&self) -> bool {
        self.members.len() + MAX_CONCURRENT_STARTS > limits::BATCH
    }
}

/// Translates a start id from a message into a `Dot` that uses the registry's indices. `None` if its incarnation index
/// or counter is invalid.
pub(crate) fn resolve(origins: &[Option<u16>], dot: WireDot) -> Option<Dot> {
    // Reject impossible counters: they begin at 1, and no correct node reaches `Dot::COUNTER_END`.
    let plausible = dot.counter > 0 && dot.counter < Dot::COUNTER_END;
    let origin = *origins.get(usize::from(dot.origin))?;
    plausible.then_some(Dot::new(origin?, dot.counter))
}

/// An announcement that this node has made before, and that the peer of a new stream may lack.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Repeat {
    Phase(Phase),
    Mark(Mark),
}

/// Batches under construction.
///
/// Within a batch, assignments are applied before starts, starts before stops, and instance updates before instance
/// removals. This reordering is safe: a stop names its starts and a removal names its instance, so neither affects a
/// later start or instance.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Outbox {
    closed_batches: Vec<(Batch, usize)>,
    open_batch: Batch,
    origin_table: OriginTable,
    bytes: usize,
    /// The total size of the batches in `closed_batches`, in bytes.
    closed_bytes: usize,
    /// The send window of a stream, in bytes.
    window: usize,
    op: u64,
    last_stop_op: u64,
    is_awaited: bool,
    has_restart: bool,
}

impl Outbox {
    /// An empty outbox for a hub with this configuration.
    pub(crate) fn of(config: &HubConfig) -> Self {
        Self {
            closed_batches: Vec::new(),
            open_batch: Batch::default(),
            origin_table: OriginTable::default(),
            bytes: 0,
            closed_bytes: 0,
            window: config.send_window(),
            op: 0,
            last_stop_op: 0,
            is_awaited: false,
            has_restart: false,
        }
    }

    pub(crate) fn add_start(&mut self, registry: &Registry, dot: Dot, spec: Arc<ChildSpec>) {
        self.reserve(spec.size() + 24, self.open_batch.starts.len());
        let dot = self.origin_table.dot(registry, dot);
        self.open_batch.starts.push(WireEntry { dot, spec });
    }

    /// Adds an assignment, which pins a start to nodes.
    pub(crate) fn add_pin(&mut self, registry: &Registry, id: &ChildId, dot: Dot, assignment: Assignment) {
        self.reserve(id.as_str().len() + assignment.size() + 12, self.open_batch.assigns.len());
        let dot = self.origin_table.dot(registry, dot);
        self.open_batch.assigns.push(WireAssign { id: id.clone(), dot, assignment });
    }

    /// Adds the changed metadata of a start.
    pub(crate) fn add_metadata(
        &mut self,
        registry: &Registry,
        id: &ChildId,
        dot: Dot,
        metadata: Arc<VersionedMetadata>,
    ) {
        self.reserve(id.as_str().len() + metadata.size(), self.open_batch.metadata.len());
        let dot = self.origin_table.dot(registry, dot);
        self.open_batch.metadata.push(WireMetadata { id: id.clone(), dot, metadata });
    }

    /// Adds a grant. The closure builds it from the start's id, as encoded for this batch.
    pub(crate) fn add_grant(
        &mut self,
        registry: &Registry,
        id: &ChildId,
        dot: Dot,
        grant: impl FnOnce(WireDot) -> WireGrant,
    ) {
        self.reserve(id.as_str().len() + 56, self.open_batch.grants.len());
        let grant = grant(self.origin_table.dot(registry, dot));
        self.bytes += grant.names_len();
        self.open_batch.grants.push(grant);
    }

    pub(crate) fn add_stop(&mut self, registry: &Registry, id: &ChildId, dots: &[Dot]) {
        self.reserve(id.as_str().len() + 12 * dots.len() + 8, self.open_batch.stops.len());
        let dots = dots.iter().map(|dot| self.origin_table.dot(registry, *dot)).collect();
        self.open_batch.stops.push(WireStop { id: id.clone(), dots });
        self.last_stop_op = self.op;
    }

    pub(crate) fn add_row(&mut self, registry: &Registry, id: &ChildId, row: &Row) {
        self.reserve(id.as_str().len() + 36, self.open_batch.rows.len());
        let dot = self.origin_table.dot(registry, row.dot());
        self.open_batch.rows.push(WireRow {
            id: id.clone(),
            dot,
            sequence: row.sequence,
            lineage: row.lineage,
            token: row.token,
            role: row.role,
            state: row.state,
            rank: row.heal_rank,
            is_deposit: row.is_deposit,
            is_restart: false,
        });
    }

    /// Flags the row that was last added for this instance as a restart.
    pub(crate) fn flag_restart(&mut self, sequence: u64) {
        let closed = self.closed_batches.iter_mut().map(|(batch, _)| batch);
        let rows = closed.chain([&mut self.open_batch]).flat_map(|batch| &mut batch.rows);
        if let Some(row) = rows.rev().find(|row| row.sequence == sequence) {
            row.is_restart = true;
        }
    }

    pub(crate) fn add_row_removal(&mut self, id: &ChildId, sequence: u64) {
        self.reserve(id.as_str().len() + 12, self.open_batch.gone.len());
        self.open_batch.gone.push(WireGone { id: id.clone(), sequence });
    }

    pub(crate) fn add_failure(&mut self, registry: &Registry, id: &ChildId, dot: Dot, reason: SmolStr) {
        let failure = self.reserve_failure(registry, id, dot, reason);
        self.open_batch.failures.push(failure);
    }

    pub(crate) fn add_waiting_state(&mut self, registry: &Registry, id: &ChildId, dot: Dot, reason: SmolStr) {
        let failure = self.reserve_failure(registry, id, dot, reason);
        self.open_batch.waiting.push(failure);
    }

    fn reserve_failure(&mut self, registry: &Registry, id: &ChildId, dot: Dot, reason: SmolStr) -> WireFailure {
        let count = self.open_batch.failures.len() + self.open_batch.waiting.len();
        self.reserve(id.as_str().len() + reason.len() + 24, count);
        WireFailure { id: id.clone(), dot: self.origin_table.dot(registry, dot), reason }
    }

    /// Adds a start that this node cannot run: it has failed in `round`, or else its spec is unreadable.
    pub(crate) fn add_unfit(
        &mut self,
        registry: &Registry,
        id: &ChildId,
        dot: Dot,
        reason: SmolStr,
        round: Option<u64>,
    ) {
        let bytes = id.as_str().len() + reason.len() + if round.is_some() { 33 } else { 24 };
        self.reserve(bytes, self.open_batch.unreadable.len() + self.open_batch.failing.len());

        let failure = WireFailure { id: id.clone(), dot: self.origin_table.dot(registry, dot), reason };
        match round {
            Some(round) => self.open_batch.failing.push((failure, round)),
            None => self.open_batch.unreadable.push(failure),
        }
    }

    pub(crate) fn set_phase(&mut self, phase: Phase) {
        self.open_batch.phase = Some(phase);
        self.bytes += 1;
    }

    pub(crate) fn set_pause(&mut self, pause: Pause) {
        self.bytes += pause.by.as_str().len() + 10;
        self.open_batch.pause = Some(pause);
    }

    pub(crate) fn set_attributes(&mut self, attributes: Attributes) {
        self.bytes += attributes.labels.size() + 16;
        self.open_batch.attributes = Some(attributes);
    }

    pub(crate) fn set_refusals(&mut self, refusals: Arc<Refusals>) {
        let replaced = self.open_batch.refusals.take().map_or(0, |older| older.size());
        self.bytes = self.bytes - replaced + refusals.size();
        self.open_batch.refusals = Some(refusals);
    }

    /// Adds this node's announcement that it has installed a view. Receivers apply it after all instances added so far.
    pub(crate) fn set_mark(&mut self, mark: Mark) {
        self.open_batch.installed = Some(mark);
        self.bytes += 8;
    }

    /// Whether the next broadcast already announces all that `repeat` would.
    pub(crate) fn announces(&self, repeat: Repeat) -> bool {
        let closed = self.closed_batches.iter().map(|(batch, _)| batch);
        let mut newest_first = closed.chain([&self.open_batch]).rev();
        match repeat {
            Repeat::Phase(phase) => newest_first.find_map(|batch| batch.phase) == Some(phase),
            Repeat::Mark(mark) => newest_first.find_map(|batch| batch.installed) == Some(mark),
        }
    }

    pub(crate) fn add_repeat(&mut self, repeat: Repeat) {
        match repeat {
            Repeat::Phase(phase) => self.set_phase(phase),
            Repeat::Mark(mark) => self.set_mark(mark),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.bytes == 0 && self.closed_batches.is_empty()
    }

    /// The number of batches so far, including the open one.
    pub(crate) fn batch_count(&self) -> u64 {
        self.closed_batches.len() as u64 + u64::from(self.bytes > 0)
    }

    /// Whether the closed batches fill more than half of the send window.
    pub(crate) fn is_full(&self) -> bool {
        self.closed_bytes > self.window / 2
    }

    /// Takes all batches, with their approximate sizes in bytes.
    pub(crate) fn take(&mut self) -> Vec<(Batch, usize)> {
        self.close_batch();
        self.closed_bytes = 0;
        self.is_awaited = false;
        self.has_restart = false;
        mem::take(&mut self.closed_batches)
    }

    fn reserve(&mut self, bytes: usize, entries: usize) {
        if entries >= limits::BATCH
            || (self.bytes > 0 && self.bytes + bytes > self.window / BATCHES_PER_WINDOW)
            || self.origin_table.is_full()
        {
            self.close_batch();
        }
        self.bytes += bytes;
    }

    /// Closes the open batch. The next batch begins with an empty `OriginTable` of members.
    pub(crate) fn close_batch(&mut self) {
        if self.bytes == 0 {
            return;
        }

        let mut batch = mem::take(&mut self.open_batch);
        batch.origins = self.origin_table.take_members();

        let origins: usize = batch.origins.iter().map(|member| member.node.as_str().len() + 10).sum();
        let bytes = mem::take(&mut self.bytes) + origins + 16;
        self.closed_bytes += bytes;

        // Most broadcasts have one batch, and the room for several would be a large allocation.
        if self.closed_batches.is_empty() {
            self.closed_batches.reserve_exact(1);
        }
        self.closed_batches.push((batch, bytes));
    }

    /// The number of this node's latest operation: a change whose acknowledgement a request or a placement order can
    /// wait for.
    pub(crate) fn op(&self) -> u64 {
        self.op
    }

    /// The number of the latest operation that removed a start. All members acknowledge it at once.
    pub(crate) fn last_stop_op(&self) -> u64 {
        self.last_stop_op
    }

    /// Records that a caller waits for the acknowledgement of a start in the next broadcast.
    pub(crate) fn await_ack(&mut self) {
        self.is_awaited = true;
    }

    pub(crate) fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Records that the next broadcast has the row of a restarted instance.
    pub(crate) fn note_restart(&mut self) {
        self.has_restart = true;
    }

    pub(crate) fn has_restart(&self) -> bool {
        self.has_restart
    }

    /// Advances the operation number. The caller then adds the change.
    pub(crate) fn advance_op(&mut self) {
        self.op += 1;
    }

    /// Adds an operation that announces this node's phase, and returns its number. If the phase is unchanged, members
    /// only acknowledge it.
    pub(crate) fn probe(&mut self, phase: Phase) -> u64 {
        self.advance_op();
        self.set_phase(phase);
        self.op
    }

    /// Adds a start after its pin and its changed metadata, so that the start never arrives without them.
    pub(crate) fn add_start_with_attachments(&mut self, registry: &Registry, start: &Start) {
        if let Some(assignment) = start.pin() {
            self.add_pin(registry, &start.spec.id, start.dot, assignment.clone());
        }
        if let Some(metadata) = start.metadata() {
            self.add_metadata(registry, &start.spec.id, start.dot, metadata.clone());
        }
        self.add_start(registry, start.dot, start.spec.clone());
    }
}

/// Limits broadcasts to one per [`BROADCAST_INTERVAL`], since under load one batch per change costs more than the
/// changes themselves. A short burst is allowed, so the few broadcasts of a single start are not delayed (a leaky
/// bucket: ITU-T I.371, GCRA).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Pace(Time);

/// The minimum average interval between broadcasts. A delayed broadcast often waits a whole millisecond for the
/// runtime's timer, so the interval must be short enough that a single caller which awaits each of its starts is never
/// delayed.
const BROADCAST_INTERVAL: Duration = Duration::from_micros(125);
/// The burst size, in broadcasts.
const MAX_BURST: u32 = 8;

impl Pace {
    /// The earliest time of the next broadcast.
    pub(crate) fn next_broadcast_at(self) -> Time {
        self.0
    }

    pub(crate) fn record(&mut self, now: Time) {
        let ahead = BROADCAST_INTERVAL * (MAX_BURST - 1);
        let begin = self
            .0
            .max(Time((now.0).saturating_sub(u64::try_from(ahead.as_micros()).unwrap_or(0))));
        self.0 = begin + BROADCAST_INTERVAL;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{Boot, HubId, NodeId};

    /// A stop of a child with many starts must not overflow a batch's table of the members that issued the starts.
    #[test]
    fn origin_tables_never_overflow() {
        let member = |at: u64| Member { node: NodeId::new("n1").unwrap(), boot: Boot(at) };
        let mut registry = Registry::new(member(1), Boot(1));
        let config = HubConfig::new(HubId::new("hub").unwrap());
        let mut outbox = Outbox::of(&config);
        let origins: Vec<u16> = (2..4_200).map(|boot| registry.intern_origin(&member(boot)).unwrap()).collect();
        let (first, others) = origins.split_at(90);
        for starts in [first].into_iter().chain(others.chunks(MAX_CONCURRENT_STARTS)) {
            let dots: Vec<Dot> = starts.iter().map(|origin| Dot::new(*origin, 1)).collect();
            outbox.add_stop(&registry, &ChildId::new("c").unwrap(), &dots);
        }

        let batches = outbox.take();
        assert!(batches.iter().all(|(batch, _)| batch.origins.len() <= limits::BATCH));
        assert_eq!(batches.iter().map(|(batch, _)| batch.origins.len()).sum::<usize>(), origins.len());
    }

    #[test]
    fn only_the_newest_phase_and_mark_count_as_announced() {
        let mark = |number| Repeat::Mark(Mark { view: 7, roster: 0, number, ballot: 0 });
        let mut outbox = Outbox::of(&HubConfig::new(HubId::new("hub").unwrap()));
        for (older, newer) in [(Repeat::Phase(Phase::Ready), Repeat::Phase(Phase::Leaving)), (mark(1), mark(2))] {
            assert!(!outbox.announces(older));
            outbox.add_repeat(older);
            outbox.close_batch();
            assert!(outbox.announces(older));

            outbox.add_repeat(newer);
            assert!(outbox.announces(newer) && !outbox.announces(older));
            outbox.take();
            assert!(!outbox.announces(newer));
        }
    }

    #[test]
    fn broadcasts_are_paced_after_a_burst() {
        let mut pace = Pace::default();
        let mut sent = Vec::new();
        for now in (0..500).map(|step| Time(1_000_000 + step)) {
            if now >= pace.next_broadcast_at() {
                pace.record(now);
                sent.push(now.0 - 1_000_000);
            }
        }
        assert_eq!(sent, [0, 1, 2, 3, 4, 5, 6, 7, 125, 250, 375]);
    }
}
