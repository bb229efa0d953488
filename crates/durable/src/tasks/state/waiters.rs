//! The calls and reads that await an answer from the host. Each stripe has its own table, so that they share no lock.

use std::collections::BTreeMap;
use std::sync::Mutex;

use process_hub_typed::Responder;
use process_hub_typed::core::driver::Trace;
use tokio::sync::oneshot;

use crate::locks::{Guard, lock};
use crate::machine::{CallId, Page, Ticket};
use crate::wire::Answer;

pub(crate) enum Waiter {
    /// An attempt of a call, and the trace in which it was sent.
    Call(Responder<Answer>, Option<Trace>),
    /// A message from the inbox.
    Post(oneshot::Sender<Answer>),
    /// A callback's read.
    Lookup(oneshot::Sender<Option<Page>>),
}

#[derive(Default)]
#[repr(align(128))]
struct Table {
    /// How many numbers this table has given out.
    numbered: u64,
    open: BTreeMap<u64, Waiter>,
}

pub(crate) struct Waiters(Vec<Mutex<Table>>);

impl Waiters {
    pub(crate) fn new(stripes: usize) -> Self {
        Self((0..stripes).map(|_| Mutex::default()).collect())
    }

    /// Returns a new number for the waiter, which also names its table. The numbers for one stripe ascend.
    pub(crate) fn register(&self, stripe: usize, waiter: Waiter) -> u64 {
        let mut table = lock(&self.0[stripe]);
        table.numbered += 1;
        let number = table.numbered * self.0.len() as u64 + stripe as u64;
        table.open.insert(number, waiter);
        number
    }

    fn table(&self, number: u64) -> Guard<'_, Table> {
        lock(&self.0[(number % self.0.len() as u64) as usize])
    }

    pub(crate) fn send_answer(&self, id: CallId, answer: Answer) {
        let waiter = self.table(id).open.remove(&id);
        match waiter {
            Some(Waiter::Call(responder, _)) => _ = responder.send(answer),
            Some(Waiter::Post(relay)) => _ = relay.send(answer),
            Some(Waiter::Lookup(_)) | None => {}
        }
    }

    pub(crate) fn send_page(&self, ticket: Ticket, page: Option<Page>) {
        let waiter = self.table(ticket).open.remove(&ticket);
        if let Some(Waiter::Lookup(reader)) = waiter {
            _ = reader.send(page);
        }
    }

    pub(crate) fn trace_of(&self, id: CallId) -> Option<Trace> {
        match self.table(id).open.get(&id)? {
            Waiter::Call(_, trace) => trace.clone(),
            Waiter::Post(_) | Waiter::Lookup(_) => None,
        }
    }

    /// How many calls await an answer.
    pub(crate) fn unanswered(&self) -> usize {
        let calls = |table: &Table| table.open.values().filter(|it| matches!(it, Waiter::Call(..))).count();
        self.0.iter().map(|table| calls(&lock(table))).sum()
    }
}
