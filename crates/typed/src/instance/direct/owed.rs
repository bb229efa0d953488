//! The casts that this node has accepted on [credit](process_hub_core::__private::host::credit), and that no other node
//! has confirmed yet. One task for each child sends them: see `handle/credit.rs`.
//!
//! | who | waits for | so that |
//! |---|---|---|
//! | any other message to the child | the casts before it | it does not overtake them |
//! | an instance that moves | the casts of its callbacks | its successor's messages do not overtake them |
//! | the node's leave | all casts | none is lost |

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use process_hub_core::driver::Queued;
use process_hub_core::id::ChildId;
use process_hub_core::spec::ChildSpec;

use crate::instance::current::CurrentInstance;
use crate::runtime::{BoxFuture, watch};

/// The most that a hub owes, in bytes. A link queues twice as much.
const MAX_BYTES: usize = 2 << 20;
/// The bytes that a cast counts for beside its payload.
const CAST_OVERHEAD: usize = 128;
/// The same for a child's queue and its task.
const QUEUE_OVERHEAD: usize = 1 << 10;

/// The owed casts of one hub.
#[derive(Default)]
pub(crate) struct OwedCasts {
    /// Changed only under the lock. Zero spares other messages the lock.
    bytes: AtomicUsize,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Set once the node leaves the hub.
    is_closed: bool,
    queues: BTreeMap<ChildId, Queue>,
}

/// One child's casts, from the first one until all are settled.
struct Queue {
    unsent: Vec<Queued>,
    accepted: u64,
    /// How many casts were confirmed or dropped.
    settled: watch::Sender<u64>,
    /// The spec from which a missing child starts again.
    spec: Option<ChildSpec>,
    /// The instances whose callbacks have sent casts.
    senders: Vec<CurrentInstance>,
}

/// The outcome of [`OwedCasts::accept`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Accepted {
    /// The caller must spawn the child's task.
    AsFirst,
    AsLater,
}

impl Queue {
    fn new() -> Self {
        Self {
            unsent: Vec::new(),
            accepted: 0,
            settled: watch::Sender::new(0),
            spec: None,
            senders: Vec::new(),
        }
    }

    fn owed(&self) -> u64 {
        self.accepted - *self.settled.borrow()
    }

    /// Completes once the present casts are settled.
    fn settlement(&self) -> BoxFuture<()> {
        let mut settled = self.settled.subscribe();
        let accepted = self.accepted;
        Box::pin(async move {
            // An error means that the queue has ended.
            let _ = settled.wait_for(|settled| *settled >= accepted).await;
        })
    }
}

fn size_of(cast: &Queued) -> usize {
    cast.payload.len() + CAST_OVERHEAD
}

impl OwedCasts {
    /// `None` if the cast must await its confirmation. Otherwise a simulation may `label` the cast first.
    pub(crate) fn accept(
        &self,
        id: &ChildId,
        mut cast: Queued,
        spec: Option<&ChildSpec>,
        label: impl FnOnce(&mut Queued),
    ) -> Option<Accepted> {
        let mut state = self.state();
        let mut bytes = self.bytes.load(Ordering::Relaxed) + size_of(&cast);
        if state.is_closed || bytes > MAX_BYTES {
            return None;
        }

        let mut accepted = Accepted::AsLater;
        let queue = match state.queues.get_mut(id) {
            Some(queue) => queue,
            None => {
                accepted = Accepted::AsFirst;
                bytes += QUEUE_OVERHEAD;
                state.queues.entry(id.clone()).or_insert_with(Queue::new)
            }
        };

        label(&mut cast);
        queue.unsent.push(cast);
        queue.accepted += 1;
        if queue.spec.is_none() {
            queue.spec = spec.cloned();
        }
        if let Some(sender) = CurrentInstance::get().filter(|sender| !queue.senders.contains(sender)) {
            queue.senders.push(sender);
        }

        self.bytes.store(bytes, Ordering::Release);
        Some(accepted)
    }

    /// The child's unsent casts. `None` ends its queue, and so its task.
    pub(crate) fn take(&self, id: &ChildId) -> Option<(Vec<Queued>, Option<ChildSpec>)> {
        let mut state = self.state();
        let queue = state.queues.get_mut(id)?;
        if !queue.unsent.is_empty() {
            return Some((std::mem::take(&mut queue.unsent), queue.spec.clone()));
        }

        state.queues.remove(id);
        self.bytes.fetch_sub(QUEUE_OVERHEAD, Ordering::Release);
        None
    }

    /// Records that the child's oldest casts were confirmed or dropped. Returns how many remain, if a leave awaits them.
    pub(crate) fn settle(&self, id: &ChildId, casts: &[Queued]) -> Option<u64> {
        let state = self.state();
        let queue = state.queues.get(id)?;

        self.bytes.fetch_sub(casts.iter().map(size_of).sum(), Ordering::Release);
        queue.settled.send_modify(|settled| *settled += casts.len() as u64);
        state.is_closed.then(|| queue.owed())
    }

    /// Accepts no further cast. The first call returns how many casts each child is owed.
    pub(crate) fn close(&self) -> Vec<(ChildId, u64)> {
        let mut state = self.state();
        if std::mem::replace(&mut state.is_closed, true) {
            return Vec::new();
        }
        state.queues.iter().map(|(id, queue)| (id.clone(), queue.owed())).collect()
    }

    pub(crate) fn has_casts_to(&self, id: &ChildId) -> bool {
        !self.is_empty() && self.state().queues.get(id).is_some_and(|queue| queue.owed() > 0)
    }

    /// Completes once the present casts to this child are settled; `None` if there are none.
    #[inline]
    pub(crate) fn casts_to(&self, id: &ChildId) -> Option<BoxFuture<()>> {
        if self.is_empty() {
            return None;
        }
        self.state()
            .queues
            .get(id)
            .filter(|queue| queue.owed() > 0)
            .map(Queue::settlement)
    }

    /// The same for each child that the callbacks of `sender` have cast to.
    pub(crate) fn casts_of(&self, sender: CurrentInstance) -> Vec<BoxFuture<()>> {
        if self.is_empty() {
            return Vec::new();
        }

        let state = self.state();
        let queues = state.queues.values().filter(|queue| queue.senders.contains(&sender));
        queues.map(Queue::settlement).collect()
    }

    #[inline]
    fn is_empty(&self) -> bool {
        self.bytes.load(Ordering::Acquire) == 0
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // Poisoning can be ignored: no code that can panic runs under the lock.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
