//! A child's requests for its head: loading the record, checking that the in-memory copy (the draft) is current, and
//! writing it.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::core::Time;

use super::draft::{Draft, Stored};
use super::slots::Deliveries;
use super::{Child, Step};
use crate::index::Index;
use crate::machine::{Effect, Note};
use crate::record::rows::{Area, RowIndex};
use crate::record::{Record, Schedule};
use crate::store::{Loaded, Read, Row, RowWrite, StoreError, Version, Write, Written};
use crate::wire::{Op, Refusal, Why};

const FIRST_RETRY: Duration = Duration::from_millis(25);
const LONGEST_RETRY: Duration = Duration::from_secs(1);
/// After this many failures of a store request, a child with no waiting calls gives up and discards its in-memory
/// record. That is as safe as a crash, and the next scan finds the child again if it has work due.
const ATTEMPTS: u32 = 6;

/// The failures of a request to the store.
#[derive(Debug, Default)]
pub(super) struct Retry {
    failures: u32,
    failure: Option<StoreError>,
    /// When the request is sent again. `None` while an attempt is under way.
    repeats_at: Option<Time>,
}

impl Retry {
    pub(super) fn repeats_at(&self) -> Option<Time> {
        self.repeats_at
    }

    pub(super) fn failure(&self) -> Option<&StoreError> {
        self.failure.as_ref()
    }

    pub(super) fn sent(&mut self) {
        self.repeats_at = None;
    }

    pub(super) fn failed(&mut self, error: StoreError, step: &Step<'_>) {
        self.failure = Some(error);
        self.repeats_at = Some(step.now.time + pause(self.failures));
        self.failures += 1;
    }

    /// Whether to repeat the request or to give up. `None` if it is not the time for either.
    pub(super) fn repeats(&self, is_awaited: bool, step: &Step<'_>) -> Option<bool> {
        self.repeats_at
            .filter(|at| *at <= step.now.time)
            .map(|_| is_awaited || self.failures < ATTEMPTS)
    }
}

fn pause(failures: u32) -> Duration {
    FIRST_RETRY.saturating_mul(1 << failures.min(16)).min(LONGEST_RETRY)
}

/// A request for the head, from its first attempt until it has a result.
#[derive(Debug)]
pub(super) struct Trip {
    request: Request,
    pub(super) retry: Retry,
}

#[derive(Debug)]
enum Request {
    /// A read, and the bytes that it is expected to return.
    Read(Read, usize),
    /// A write, the record that the store has if it succeeds, and the events to publish then.
    Write(Box<(RowWrite, Stored, Vec<Bytes>)>),
}

impl Trip {
    fn send(&mut self, step: &mut Step<'_>) {
        self.retry.sent();
        match &self.request {
            Request::Read(read, bytes) => step.shared.reads.push(step.address.clone(), read.clone(), *bytes),
            Request::Write(write) => step.shared.writes.push(step.address.clone(), write.0.clone(), write.0.size()),
        }
    }
}

impl Child {
    /// Loads the record into the room that the host has reserved.
    pub(super) fn begin_load(&mut self, reserved: usize, step: &mut Step<'_>) {
        invariant!(self.wants_room(), "a child gets room that it does not need");
        let request = Request::Read(Read { key: step.shared.config.key(step.address), known: None }, reserved);
        self.reserved = reserved;
        self.trips += 1;

        let trip = self.trip.insert(Trip { request, retry: Retry::default() });
        // Two nodes that host the child at once could otherwise keep discarding each other's work.
        match self.conflicts.checked_sub(2) {
            Some(more) => {
                trip.retry.repeats_at = Some(step.now.time + pause(more) / 256 * u32::from(step.random() as u8))
            }
            None => trip.send(step),
        }
    }

    /// Sends the write or the check that the child needs next, unless a request is under way.
    pub(super) fn begin_trip(&mut self, step: &mut Step<'_>) {
        if self.trip.is_some() {
            return;
        }

        // A child that slept on unwritten acknowledgements would deliver the same messages after each wake-up.
        if let Some(draft) = self.draft.as_mut().filter(|draft| draft.is_stored())
            && (draft.has_acknowledged && self.deliveries.is_idle() || delays_next_host(draft, step))
        {
            draft.record.touch();
        }

        let needs_proof = self.needs_proof() || self.wake_needs_proof();
        let needed = self.needed(step);
        let request = match &mut self.draft {
            Some(draft) if !draft.is_stored() => {
                // A deleted child's event numbering must not expire while a callback runs, because the callback was
                // given the last event's number.
                if self.running.is_none() {
                    draft.record.upkeep().expire_published(step.expiry_ms());
                }
                write(draft, &needed, &self.deliveries, step)
            }
            Some(draft) if needs_proof => {
                Request::Read(Read { key: step.shared.config.key(step.address), known: draft.stored.version }, 0)
            }
            _ => return,
        };

        self.trips += 1;
        self.trip.insert(Trip { request, retry: Retry::default() }).send(step);
    }

    /// Repeats a failed request. Rule 6: a failed write may still land, so the child repeats exactly the same write.
    pub(super) fn repeat_trip(&mut self, step: &mut Step<'_>) {
        let is_awaited = self.calls() > 0;
        let Some(trip) = &mut self.trip else { return };
        match trip.retry.repeats(is_awaited, step) {
            Some(true) => trip.send(step),
            Some(false) => {
                self.trip = None;
                self.reserved = 0;
                self.discard_draft();
                self.wake = None;
            }
            None => {}
        }
    }

    fn trip_failed(&mut self, error: StoreError, step: &Step<'_>) {
        if let Some(trip) = &mut self.trip {
            trip.retry.failed(error, step);
        }
    }

    pub(super) fn loaded(&mut self, result: Result<Loaded, StoreError>, step: &mut Step<'_>) {
        let (version, body) = match result {
            Ok(Loaded::Found(version, body)) => (Some(version), Some(body)),
            Ok(Loaded::Absent) => (None, None),
            Ok(Loaded::Unchanged) => (self.draft.as_ref().and_then(|draft| draft.stored.version), None),
            // Rule 10: a failed read never gives the default state. Only `Loaded::Absent` does.
            Err(error) => return self.trip_failed(error, step),
        };

        self.trip = None;
        self.reserved = 0;
        if self.draft.as_ref().is_none_or(|draft| draft.stored.version != version) {
            self.discard_draft();
            let Some(record) = self.read_record(body, step) else { return };
            self.draft
                .insert(Draft::new(record, version, step))
                .stored
                .publish(Vec::new(), step);
            self.deliveries.look_again();
        }

        self.verified = self.trips;
        self.has_new_due = true;
        self.release_answers(step);
    }

    /// Decodes a record. If that fails, refuses the calls that had arrived when it was read.
    fn read_record(&mut self, body: Option<Bytes>, step: &mut Step<'_>) -> Option<Record> {
        let (refusal, rows) = match body.map_or_else(|| Ok(Record::default()), |body| Record::decode(&body)) {
            Ok(record) if record.rows.exists() && !step.has_rows() => {
                let text = "it has rows, but its node cannot use the store's rows: see that node's log";
                (Refusal::new(Why::Store, text), None)
            }
            Ok(record) if record.is_importing => {
                let text = "its import has not finished: wait for it, import it again, or delete the child";
                (Refusal::new(Why::Store, text), Some(record.rows))
            }
            Ok(record) => return Some(record),
            Err(refusal) if refusal.why == Why::Unreadable => (refusal, Some(RowIndex::default())),
            Err(refusal) => (refusal, None),
        };

        step.note(Note::Unreadable(refusal.clone()));
        self.wake = None;
        while let Some(call) = self.queue.pop_front_if(|call| call.arrived < self.trips) {
            // Deleting the child is the operator's way to replace a damaged or half-imported record. The deletion must
            // run in this step, or the next call would find an empty child.
            if matches!(call.op, Op::Delete { .. } | Op::Erase { .. })
                && call.deadline > step.now.time
                && step.is_hosted
                && let Some(rows) = rows
            {
                self.queue.push_front(call);
                let mut record = Record { rows, ..Record::default() };
                if record.rows.exists() || step.has_rows() {
                    record.index = Index::unknown();
                    for area in Area::ALL {
                        record.rows.renew(area, step.now.wall_ms, step.random());
                    }
                }
                return Some(record);
            }

            step.refuse(&call, refusal.clone());
        }

        None
    }

    pub(super) fn written(&mut self, result: Written, step: &mut Step<'_>) {
        match result {
            Written::Unknown(error) => self.trip_failed(error, step),
            Written::Conflict => {
                step.note(Note::Conflict);
                self.trip = None;
                self.conflicts += 1;
                self.discard_draft();
            }
            Written::Done => {
                if let (Some(Trip { request: Request::Write(write), .. }), Some(draft)) =
                    (self.trip.take(), &mut self.draft)
                {
                    draft.stored = write.1;
                    draft.writing_bytes = 0;
                    self.conflicts = 0;
                    draft.layers.end_write(step.sizes().rows);

                    // Rule 21: events go out only after their write.
                    if !write.2.is_empty() {
                        draft.stored.publish(write.2, step);
                    }

                    self.verified = self.trips;
                    self.has_new_due = true;
                    self.release_answers(step);
                    self.deliveries.look_again();
                }
            }
        }
    }

    /// Discards a draft that a read of rows has shown to be stale, once its write has settled.
    pub(super) fn discard_stale_draft(&mut self) {
        if self.trip.is_none() && self.draft.as_ref().is_some_and(|draft| draft.is_stale) {
            self.discard_draft();
        }
    }

    /// Discards the in-memory record and everything that was computed from it, so that the calls run again on the
    /// stored record (rule 5).
    fn discard_draft(&mut self) {
        if self.draft.take().is_none() {
            return;
        }

        if let Some(running) = &mut self.running {
            running.is_outdated = true;
        }

        let waiting = std::mem::take(&mut self.waiting);
        let queued = std::mem::take(&mut self.queue);
        for call in waiting.into_iter().map(|waiting| waiting.call).chain(queued).rev() {
            self.run_again(call);
        }

        self.abandon_fetch();
        self.claims.draft_discarded();
        self.restart_wake();
    }
}

/// Whether the shard has ended here, and the record has messages that are ready before it is due. Rule 34: such a record
/// is written as due, so that the first scan of the next host resends them.
fn delays_next_host(draft: &Draft, step: &Step<'_>) -> bool {
    let Record { outbox, spilled, .. } = &*draft.record;
    let wall_ms = step.now.wall_ms;
    let is_ready = |retry: Schedule| retry.wait_ms(wall_ms) == 0;
    !step.is_hosted
        && match spilled {
            Some(spilled) => spilled.due_ms > wall_ms && draft.lane_retries().any(is_ready),
            None => outbox.resend.at_ms > wall_ms && outbox.firsts().any(|(_, sent)| is_ready(sent.retry)),
        }
}

/// Builds the request that writes all changes in `draft`. Rule 2: it succeeds only if the store still has the version
/// that the draft is based on.
fn write(draft: &mut Draft, needed: &[Bytes], deliveries: &Deliveries, step: &mut Step<'_>) -> Request {
    draft.record.upkeep().keys.expire(step.expiry_ms(), step.keys_early_ms());
    draft.move_keys_out(step.sizes().keys, step);
    draft.remove_trimmed(step);
    draft.mark_asks();

    if step.has_rows() {
        draft.move_parked_out(step);
    }
    draft.record.upkeep().outbox.schedule(step.now.wall_ms);

    if delays_next_host(draft, step) {
        draft.record.upkeep().outbox.resend.at_ms = step.now.wall_ms;
    }

    let spilled_head = draft.spill(needed, deliveries, step);
    draft.weigh(spilled_head.as_ref(), step);
    let record = spilled_head.as_ref().unwrap_or(&draft.record);
    let version = Version(step.random().to_le_bytes());
    let expected = draft.stored.version;

    // The state, the call keys (rules 3 and 9), the alarms and their due time (rule 13) share one row, so they are
    // written together.
    let row = match record.row(step.lag_ms()) {
        // An empty record is normally removed. The store cannot remove a record that it does not have, so in that case
        // write the record marked as deleted.
        None if expected.is_none() => Some(Row { body: record.encode(), due_ms: None, is_deleted: true }),
        row => row,
    };

    if step.shared.config.is_observed {
        step.effects.push(Effect::Writing(version, std::mem::take(&mut draft.turns)));
    }

    let stored = Stored::of(record, row.is_some().then_some(version), draft.record.changes(), step);
    let (puts, removals) = draft.layers.begin_write(stored.version);
    draft.writing_bytes = draft.unwritten_bytes;
    draft.unwritten_bytes = 0;
    draft.has_acknowledged = false;

    // Rule 70: the index changes in the same write as the state.
    let index = Index::change(&draft.stored.index, &draft.record.index);
    let head = Write { key: step.shared.config.key(step.address), expected, version, row };
    let write = RowWrite { head, puts, removals, index, taken: draft.taken.begin_write() };
    Request::Write(Box::new((write, stored, std::mem::take(&mut draft.events))))
}
