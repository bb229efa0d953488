//! Collects the reads or the writes of all children into batches. A batch leaves as soon as the store has room for it,
//! so a lone request never waits, and batches grow with the load.

use std::collections::VecDeque;

use super::{Address, Config};

#[derive(Debug)]
pub(super) struct Batcher<T> {
    queue: VecDeque<(Address, T, usize)>,
    under_way: usize,
}

impl<T> Batcher<T> {
    pub(super) fn new() -> Self {
        Self { queue: VecDeque::new(), under_way: 0 }
    }

    pub(super) fn push(&mut self, address: Address, request: T, bytes: usize) {
        self.queue.push_back((address, request, bytes));
    }

    /// Takes over the requests that a stripe has gathered.
    pub(super) fn append(&mut self, stripe: &mut Self) {
        self.queue.append(&mut stripe.queue);
    }

    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    /// The waiting requests from this place on.
    pub(super) fn queued(&self, from: usize) -> impl Iterator<Item = &T> {
        self.queue.range(from..).map(|(_, request, _)| request)
    }

    /// Whether the store has room for another batch.
    pub(super) fn may_send(&self, config: &Config) -> bool {
        self.under_way < config.profile.batches.max(1)
    }

    /// The next batch to send, unless the queue is empty or too many batches are under way.
    pub(super) fn next(&mut self, config: &Config) -> Option<(Vec<Address>, Vec<T>)> {
        let Config { profile, sizes, .. } = config;
        if self.queue.is_empty() || !self.may_send(config) {
            return None;
        }

        self.under_way += 1;
        let mut total = 0;
        let fits = |(_, _, bytes): &&(Address, T, usize)| {
            total += bytes;
            total - bytes < sizes.store_batch
        };
        let len = self.queue.iter().take(profile.batch_len.max(1)).take_while(fits).count();
        reached!(StoreBatch, if len < self.queue.len().min(profile.batch_len));
        Some(self.queue.drain(..len).map(|(address, request, _)| (address, request)).unzip())
    }

    pub(super) fn answered(&mut self) {
        self.under_way -= 1;
    }
}
