//! The calls and reads that await an answer from the host. Each stripe has its own table, so that they share no lock.

use std::collections::BTreeMap;

use driver::Responder;
use driver::core::driver::Trace;
use tokio::sync::oneshot;

use super::DurableLayer;
use crate::locks::{Guard, lock};
use crate::machine::{CallId, Page, Ticket};
use crate::wire::Answer;

pub(super) enum Waiter {
    /// An attempt of a call, and the trace in which it was sent.
    Call(Responder<Answer>, Option<Trace>),
    /// A message from the inbox.
    Post(oneshot::Sender<Answer>),
    /// A callback's read.
    Lookup(oneshot::Sender<Option<Page>>),
}

#[derive(Default)]
#[repr(align(128))]
pub(super) struct Waiters {
    /// How many numbers this table has given out.
    numbered: u64,
    open: BTreeMap<u64, Waiter>,
}

impl DurableLayer {
    /// Returns a new number for the waiter, which also names its table. The numbers for one shard ascend.
    pub(super) fn register(&self, shard: u8, waiter: Waiter) -> u64 {
        let (tables, stripe) = (&self.state.waiters, self.state.config.stripe(shard));
        let mut waiters = lock(&tables[stripe]);
        waiters.numbered += 1;
        let number = waiters.numbered * tables.len() as u64 + stripe as u64;
        waiters.open.insert(number, waiter);
        number
    }

    fn waiters(&self, number: u64) -> Guard<'_, Waiters> {
        let tables = &self.state.waiters;
        lock(&tables[(number % tables.len() as u64) as usize])
    }

    pub(super) fn send_answer(&self, id: CallId, answer: Answer) {
        let waiter = self.waiters(id).open.remove(&id);
        match waiter {
            Some(Waiter::Call(responder, _)) => responder.send(answer),
            Some(Waiter::Post(relay)) => _ = relay.send(answer),
            Some(Waiter::Lookup(_)) | None => {}
        }
    }

    pub(super) fn send_page(&self, ticket: Ticket, page: Option<Page>) {
        let waiter = self.waiters(ticket).open.remove(&ticket);
        if let Some(Waiter::Lookup(reader)) = waiter {
            _ = reader.send(page);
        }
    }

    pub(super) fn trace_of(&self, id: CallId) -> Option<Trace> {
        match self.waiters(id).open.get(&id)? {
            Waiter::Call(_, trace) => trace.clone(),
            Waiter::Post(_) | Waiter::Lookup(_) => None,
        }
    }

    /// How many calls await an answer.
    pub(crate) fn unanswered(&self) -> usize {
        let calls = |waiters: &Waiters| waiters.open.values().filter(|it| matches!(it, Waiter::Call(..))).count();
        self.state.waiters.iter().map(|waiters| calls(&lock(waiters))).sum()
    }
}
