//! The streams and tasks of an instance that have a key.
//!
//! The instance's own task polls the streams, and handles each item before it does anything else. So no queue exists in
//! which an item could be lost.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::stream::BoxStream;
use futures_util::task::AtomicWaker;
use tokio::sync::oneshot;

use crate::instance::background::TaskCounter;
use crate::instance::progress::OpenTask;
use crate::runtime::{AnyRuntime, BoxFuture};

/// Identifies a task or a stream of an instance, for [`Context::cancel_task`](crate::Context::cancel_task).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TaskKey(u64);

/// Yields events of the type `E`.
pub(crate) enum Source<E> {
    Stream(BoxStream<'static, E>),
    Task(Task<E>),
    /// A stream that outlasts an aborted move.
    #[cfg(feature = "streams")]
    Subscription(BoxStream<'static, E>),
}

pub(crate) struct Task<E> {
    /// An attached task is spawned at its first poll, so a standby never runs one.
    pub(super) unspawned: Option<BoxFuture<()>>,
    /// Dropping this sender cancels the task.
    pub(super) cancel_guard: Option<oneshot::Sender<()>>,
    pub(super) result: oneshot::Receiver<E>,
    pub(super) is_attached: bool,
    pub(super) open: Option<OpenTask>,
}

pub(crate) struct Sources<E> {
    open: BTreeMap<u64, (Source<E>, Waker)>,
    inserted: u64,
    /// The sources take turns in the order of their keys, from this key on.
    next_turn: u64,
    woken: Arc<WokenSources>,
    pub(super) attached_tasks: TaskCounter,
    /// Whether [`Sources::detach`] has found anything to end.
    pub(super) has_detached: bool,
}

/// The sources that need a poll. The others cost nothing, however many there are.
#[derive(Default)]
struct WokenSources {
    keys: Mutex<BTreeSet<u64>>,
    instance: AtomicWaker,
}

impl WokenSources {
    fn keys(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.keys.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn take_from(&self, first: u64) -> Option<u64> {
        let mut keys = self.keys();
        let key = *keys.range(first..).next().or(keys.first())?;
        keys.take(&key)
    }
}

struct SourceWaker(u64, Arc<WokenSources>);

impl Wake for SourceWaker {
    fn wake(self: Arc<Self>) {
        let Self(key, woken) = &*self;
        woken.keys().insert(*key);
        woken.instance.wake();
    }
}

impl<E> Default for Sources<E> {
    fn default() -> Self {
        Self {
            open: BTreeMap::new(),
            inserted: 0,
            next_turn: 0,
            woken: Arc::default(),
            attached_tasks: TaskCounter::default(),
            has_detached: false,
        }
    }
}

impl<E> Sources<E> {
    pub(crate) fn insert(&mut self, source: Source<E>) -> TaskKey {
        // Keys fall, so a chain of sources that each add the next cannot keep the turn from the older sources.
        let key = u64::MAX - 1 - self.inserted;
        self.inserted += 1;
        self.open
            .insert(key, (source, Arc::new(SourceWaker(key, self.woken.clone())).into()));
        self.woken.keys().insert(key);
        TaskKey(key)
    }

    /// The source yields no more events. Its task runs until the caller drops the result.
    pub(super) fn cancel(&mut self, key: TaskKey) -> Option<Source<E>> {
        self.woken.keys().remove(&key.0);
        self.open.remove(&key.0).map(|(source, _)| source)
    }

    pub(super) fn poll_event(&mut self, runtime: &AnyRuntime, cx: &Context<'_>) -> Poll<E> {
        self.woken.instance.register(cx.waker());

        // A source that is woken during this pass also wakes the instance, for another pass.
        let due = self.woken.keys().len();
        for _ in 0..due {
            let Some(key) = self.woken.take_from(self.next_turn) else { break };
            self.next_turn = key + 1;

            let Some((source, waker)) = self.open.get_mut(&key) else { continue };
            let cx = &mut Context::from_waker(waker);
            let (polled, has_more) = match source {
                Source::Stream(stream) => (stream.as_mut().poll_next(cx), true),
                #[cfg(feature = "streams")]
                Source::Subscription(stream) => (stream.as_mut().poll_next(cx), true),
                Source::Task(task) => {
                    if let Some(task) = task.unspawned.take() {
                        runtime.spawn(task);
                    }
                    (Pin::new(&mut task.result).poll(cx).map(Result::ok), false)
                }
            };

            let Poll::Ready(event) = polled else { continue };
            if has_more && event.is_some() {
                self.woken.keys().insert(key);
            } else {
                self.open.remove(&key);
            }

            if let Some(event) = event {
                return Poll::Ready(event);
            }
        }

        Poll::Pending
    }

    /// Polls only the tasks that a handover waits for. The other sources stay woken.
    pub(super) fn poll_open_task(&mut self, cx: &Context<'_>) -> Poll<E> {
        self.woken.instance.register(cx.waker());

        let woken: Vec<u64> = self.woken.keys().iter().copied().collect();
        for key in woken {
            let Some((Source::Task(task), waker)) = self.open.get_mut(&key) else { continue };
            if task.open.is_none() {
                continue;
            }

            self.woken.keys().remove(&key);
            let Poll::Ready(result) = Pin::new(&mut task.result).poll(&mut Context::from_waker(waker)) else {
                continue;
            };
            self.open.remove(&key);
            if let Ok(event) = result {
                return Poll::Ready(event);
            }
        }

        Poll::Pending
    }

    /// Drops the streams, and cancels the attached tasks. A task that finishes all the same keeps its result.
    pub(super) fn detach(&mut self) {
        self.open.retain(|_, (source, _)| {
            let stays = match source {
                Source::Task(task) if !task.is_attached => return true,
                Source::Task(task) => {
                    task.cancel_guard = None;
                    task.unspawned.is_none()
                }
                Source::Stream(_) => false,
                #[cfg(feature = "streams")]
                Source::Subscription(_) => return true,
            };

            self.has_detached = true;
            stays
        });
    }

    /// The tasks whose results wait for the instance.
    pub(super) fn finished(&self) -> impl Iterator<Item = TaskKey> {
        let has_result = |source: &Source<E>| matches!(source, Source::Task(task) if !task.result.is_empty());
        self.open
            .iter()
            .rev()
            .filter(move |(_, (source, _))| has_result(source))
            .map(|(key, _)| TaskKey(*key))
    }

    pub(super) fn take_result(&mut self, key: TaskKey) -> Option<E> {
        let (Source::Task(mut task), _) = self.open.remove(&key.0)? else { return None };
        task.result.try_recv().ok()
    }
}
