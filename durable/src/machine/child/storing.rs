//! A child's requests to the store: loading the record, checking that the in-memory copy (the draft) is current, and
//! writing it.

use std::time::Duration;

use bytes::Bytes;
use process_hub::core::Time;

use super::draft::{Draft, Stored};
use super::{Child, Step};
use crate::machine::{Effect, Note};
use crate::record::{Keys, Record};
use crate::store::{Loaded, Read, Row, StoreError, Version, Write, Written};
use crate::wire::{Answer, Op, Refusal, Why};

const FIRST_RETRY: Duration = Duration::from_millis(25);
const LONGEST_RETRY: Duration = Duration::from_secs(1);
/// After this many failures of a store request, a child with no waiting calls gives up and discards its in-memory
/// record. That is as safe as a crash, and the next scan finds the child again if it has work due.
const ATTEMPTS: u32 = 6;

/// A request to the store, from its first attempt until it has a result.
#[derive(Debug)]
pub(super) struct Trip {
    request: Request,
    failures: u32,
    failure: Option<StoreError>,
    /// When the failed request is repeated. `None` while an attempt is under way.
    repeats_at: Option<Time>,
}

#[derive(Debug)]
enum Request {
    Read(Read),
    /// A write, the record that the store has if it succeeds, and the events to publish then.
    Write(Box<(Write, Stored, Vec<Bytes>)>),
}

impl Trip {
    pub(super) fn repeats_at(&self) -> Option<Time> {
        self.repeats_at
    }

    pub(super) fn failure(&self) -> Option<&StoreError> {
        self.failure.as_ref()
    }

    fn send(&mut self, step: &mut Step<'_>) {
        self.repeats_at = None;
        match &self.request {
            Request::Read(read) => step.shared.reads.push(step.address.clone(), read.clone(), 0),
            Request::Write(write) => {
                let bytes = write.0.row.as_ref().map_or(0, |row| row.body.len());
                step.shared.writes.push(step.address.clone(), write.0.clone(), bytes);
            }
        }
    }
}

impl Child {
    /// Sends the request that the child needs next, unless one is under way.
    pub(super) fn begin_trip(&mut self, step: &mut Step<'_>) {
        if self.trip.is_some() {
            return;
        }
        let (needs_proof, has_work) =
            (self.needs_proof() || self.wake_needs_proof(), self.calls() > 0 || self.is_waking());
        let read = |known| Request::Read(Read { key: step.shared.config.key(step.address), known });
        let request = match &mut self.draft {
            None if has_work => read(None),
            Some(draft) if !draft.is_stored() => {
                // A deleted child's event numbering must not expire while a callback runs, because the callback was
                // given the last event's number.
                if self.running.is_none() {
                    draft.record.expire_published(step.now.wall_ms);
                }
                write(draft, step)
            }
            Some(draft) if needs_proof => read(draft.stored.version),
            _ => return,
        };
        self.trips += 1;
        self.trip.insert(Trip { request, failures: 0, failure: None, repeats_at: None }).send(step);
    }

    /// Repeats a failed request. Rule 6: a failed write may still land, so the child repeats exactly the same write.
    pub(super) fn repeat_trip(&mut self, step: &mut Step<'_>) {
        let is_awaited = self.calls() > 0;
        let Some(trip) = self.trip.as_mut().filter(|trip| trip.repeats_at.is_some_and(|at| at <= step.now.time)) else {
            return;
        };
        if is_awaited || trip.failures < ATTEMPTS {
            return trip.send(step);
        }
        self.trip = None;
        self.discard_draft();
        self.wake = None;
    }

    fn trip_failed(&mut self, error: StoreError, step: &Step<'_>) {
        let Some(trip) = &mut self.trip else { return };
        let wait = FIRST_RETRY.saturating_mul(1 << trip.failures.min(16)).min(LONGEST_RETRY);
        trip.failures += 1;
        (trip.failure, trip.repeats_at) = (Some(error), Some(step.now.time + wait));
    }

    pub(super) fn loaded(&mut self, result: Result<Loaded, StoreError>, step: &mut Step<'_>) {
        let (version, body) = match result {
            Ok(Loaded::Found(version, body)) => (Some(version), Some(body)),
            Ok(Loaded::Absent) => (None, None),
            Ok(Loaded::Unchanged) => (self.draft.as_ref().and_then(|draft| draft.stored.version), None),
            Err(_) if sabotaged!(step, DefaultOnFailedLoad) => (None, None),
            // Rule 10: a failed read never gives the default state. Only `Loaded::Absent` does.
            Err(error) => return self.trip_failed(error, step),
        };
        self.trip = None;
        if self.draft.as_ref().is_none_or(|draft| draft.stored.version != version) {
            self.discard_draft();
            let Some(record) = self.read_record(body, step) else { return };
            self.draft.insert(Draft::new(record, version)).stored.publish(Vec::new(), step);
            self.deliveries.look_again();
        }
        (self.verified, self.has_new_due) = (self.trips, true);
    }

    /// Decodes a record. If that fails, refuses the calls that had arrived when it was read.
    fn read_record(&mut self, body: Option<Bytes>, step: &mut Step<'_>) -> Option<Record> {
        let refusal = match body.map_or_else(|| Ok(Record::default()), |body| Record::decode(&body)) {
            Ok(record) => return Some(record),
            Err(refusal) => refusal,
        };
        step.note(Note::Unreadable(refusal.text.clone()));
        self.wake = None;
        while let Some(call) = self.queue.pop_front_if(|call| call.arrived < self.trips) {
            // Deleting the child is the operator's way to replace a damaged record.
            if matches!(call.op, Op::Delete { .. }) && refusal.why == Why::Unreadable {
                self.queue.push_front(call);
                return Some(Record::default());
            }
            step.refuse(&call, refusal.clone());
        }
        None
    }

    pub(super) fn written(&mut self, result: Written, step: &mut Step<'_>) {
        match result {
            Written::Unknown(_) if sabotaged!(step, RefuseUnknownWrite) => {
                let refusal = Refusal::new(Why::Full, "the write has failed");
                for waiting in std::mem::take(&mut self.waiting) {
                    step.answer(&waiting.call, Answer::Refused { refusal: refusal.clone(), perhaps: false });
                }
                self.trip = None;
                self.discard_draft();
            }
            Written::Unknown(error) => self.trip_failed(error, step),
            Written::Conflict if !sabotaged!(step, IgnoreConflict) => {
                step.note(Note::Conflict);
                self.trip = None;
                self.discard_draft();
            }
            Written::Done | Written::Conflict => {
                if let (Some(Trip { request: Request::Write(write), .. }), Some(draft)) =
                    (self.trip.take(), &mut self.draft)
                {
                    draft.stored = write.1;
                    // Rule 21: events go out only after their write.
                    if !write.2.is_empty() {
                        draft.stored.publish(write.2, step);
                    }
                    (self.verified, self.has_new_due) = (self.trips, true);
                    self.deliveries.look_again();
                }
            }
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
        for waiting in std::mem::take(&mut self.waiting).into_iter().rev() {
            self.run_again(waiting.call);
        }
        self.restart_wake();
    }
}

/// Builds the request that writes all changes in `draft`. Rule 2: it succeeds only if the store still has the version
/// that the draft is based on.
fn write(draft: &mut Draft, step: &mut Step<'_>) -> Request {
    draft.record.keys.expire(step.now.wall_ms);
    draft.bytes = draft.record.size();
    let (version, expected) = (Version(step.random().to_le_bytes()), draft.stored.version);
    let row = match row(&draft.record, step) {
        // An empty record is normally removed. The store cannot remove a record that it does not have, so in that case
        // write the record marked as deleted.
        None if expected.is_none() => Some(Row { body: draft.record.encode(), due_ms: None, is_deleted: true }),
        row => row,
    };
    if step.shared.config.is_observed {
        step.effects.push(Effect::Writing(version, std::mem::take(&mut draft.turns)));
    }
    let stored = Stored::of(&draft.record, row.is_some().then_some(version), draft.changes);
    if sabotaged!(step, PublishBeforeWrite) {
        stored.publish(std::mem::take(&mut draft.events), step);
    }
    let write = Write { key: step.shared.config.key(step.address), expected, version, row };
    Request::Write(Box::new((write, stored, std::mem::take(&mut draft.events))))
}

/// Builds the row to store. The state, the call keys (rules 3 and 9), the alarms and their due time (rule 13) share one
/// row, so they are written together.
fn row(record: &Record, step: &Step<'_>) -> Option<Row> {
    if sabotaged!(step, WriteWithoutKeys) || sabotaged!(step, DeleteWithoutTombstone) && record.state.is_none() {
        return Record { keys: Keys::default(), ..record.clone() }.row();
    }
    record.row().map(|row| Row { due_ms: row.due_ms.filter(|_| !sabotaged!(step, WriteWithoutDueTime)), ..row })
}
