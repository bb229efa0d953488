//! The interface for crates that build on a hub, such as `process-hub-durable`. They reach it through `__private`.

use std::any::Any;
use std::collections::BTreeMap;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::{Arc, PoisonError};
use std::task::Poll;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::leave::Situation;
use process_hub_core::Time;
use process_hub_core::id::{Addr, ChildId, NodeId};
use process_hub_core::spec::Labels;
use process_hub_core::status::NotReady;
use process_hub_core::steering::Steer;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::child::ChildError;
pub use crate::child::MovedType;
#[cfg(feature = "json")]
pub use crate::child::any_json::AnyJson;
use crate::child::codec::{self, CodecError};
pub use crate::child::marks::watch_marks;
pub use crate::child::reflect::probe::fingerprint;
pub use crate::child::reflect::tree::{Branch, Tree};
use crate::child::resources::MissingResource;
pub use crate::child::resources::Resources;
pub use crate::child::shards::{STORE_LABEL_PREFIX, is_label_of, is_shard, is_store_label};
pub use crate::child::unread::{how_to_retire, is_retired_by_label, report_ignored_argument};
use crate::instance::catch_panic;
pub use crate::observe::checkup::InstanceCheckup;
pub use crate::observe::spans::{Callback, Scope, are_on as spans_are_on, current_trace, set_remote_parent};
pub use crate::observe::vitals::{Meter, Period, Symptom, Traffic, Vitals};
pub use crate::observe::witness::{Outgoing, Question, Topic, Transmission, Witness};
use crate::runtime::Runtime;
use crate::shared::error::SteerError;
pub use crate::shared::view::{RegistryPage, RegistryRow, Tallies, Tally, Term};
use crate::shared::{Command, Hub};
#[cfg(feature = "streams")]
pub use crate::streams::observer::{Observer, Seen};
#[cfg(feature = "streams")]
pub use crate::streams::{MAX_EVENT, Position};
pub use process_hub_codec::__private::parameters::{Decoded, Parameter, Signature, Style};
pub use process_hub_codec::__private::{carry, fields, text, without_value};
pub use process_hub_codec::encode_named;

/// A boxed future.
pub type Task<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// State and tasks that a crate adds to a hub on one node, with
/// [`HubBuilder::extension`](crate::HubBuilder::extension).
///
/// The hub owns its extensions, so an extension must not store the [`Layer`], which refers back to the hub. The
/// extension's tasks may hold a `Layer` until the hub ends.
pub trait Extension: Any + Send + Sync {
    /// Runs before the hub opens. An error fails [`HubBuilder::start`](crate::HubBuilder::start) with that text.
    fn prepare(self: Arc<Self>, layer: Layer) -> Task<Result<(), String>>;

    /// Runs once the hub is open, before [`HubBuilder::start`](crate::HubBuilder::start) returns.
    fn start(self: Arc<Self>, layer: Layer) -> Task<()>;

    /// The task that finishes the extension's work before this node leaves the hub, if there can be such work. The
    /// leave begins when the task has ended, which it must by `until`. Several leaves may overlap. A leave that
    /// is refused at once drops the task without polling it.
    fn before_leave(self: Arc<Self>, _layer: Layer, _until: Time) -> Option<Task<()>> {
        None
    }

    /// Prepares a leave that has no deadline. The extension begins no work until the returned guard is dropped, and the
    /// task waits for the running work.
    fn wind_down(&self, _hub: &Hub) -> Option<(Box<dyn Any + Send + Sync>, Task<()>)> {
        None
    }

    /// The name of the extension's longest work, and the shortest deadline of a leave that does not interrupt that work.
    fn needed_deadline(&self, _hub: &Hub) -> Option<(&'static str, Duration)> {
        None
    }

    /// Runs once for each finished task of [`Extension::before_leave`] whose leave was refused.
    fn stay(self: Arc<Self>, _layer: Layer) {}

    /// Ends the present and future tasks of [`Extension::before_leave`] as soon as possible.
    fn hurry(self: Arc<Self>, _layer: Layer) {}

    /// Runs after a drain has moved the children. Waits for the extension's own work on this node, at most until
    /// `until`, and returns how many pieces of it still run.
    fn after_drain(self: Arc<Self>, _layer: Layer, _until: Time) -> Task<u64> {
        Box::pin(async { 0 })
    }
}

/// The extensions of a hub that has not started, at most one of each type.
#[derive(Default)]
pub(crate) struct Extensions(Vec<Box<dyn Extension>>);

impl Extensions {
    pub(crate) fn configure<E: Extension + Default>(&mut self, configure: impl FnOnce(&mut E)) {
        let existing = self
            .0
            .iter_mut()
            .find_map(|extension| (extension.as_mut() as &mut dyn Any).downcast_mut::<E>());
        match existing {
            Some(extension) => configure(extension),
            None => {
                let mut extension = Box::<E>::default();
                configure(&mut extension);
                self.0.push(extension);
            }
        }
    }

    pub(crate) fn has<E: Extension>(&self) -> bool {
        self.0.iter().any(|extension| (extension.as_ref() as &dyn Any).is::<E>())
    }

    pub(crate) fn share(self) -> Vec<Arc<dyn Extension>> {
        self.0.into_iter().map(Arc::from).collect()
    }
}

impl fmt::Debug for Extensions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Extensions").field("count", &self.0.len()).finish()
    }
}

/// An extension's access to its hub. It also implements [`Runtime`] with the node's runtime, so that a simulation
/// controls the extension's tasks and time too.
#[derive(Clone, Debug)]
pub struct Layer(Hub);

impl Layer {
    /// Creates a layer for this hub.
    #[must_use]
    pub fn of(hub: &Hub) -> Self {
        Self(hub.clone())
    }

    /// The hub.
    #[must_use]
    pub fn hub(&self) -> &Hub {
        &self.0
    }

    /// The hub's node.
    #[must_use]
    pub fn node(&self) -> crate::NodeHandle {
        crate::NodeHandle::from_shared(self.0.shared().node.clone())
    }

    /// The hub's extension of the type `E`, if it has one.
    #[must_use]
    pub fn extension<E: Extension>(&self) -> Option<Arc<E>> {
        let as_any = |extension: &Arc<dyn Extension>| extension.clone() as Arc<dyn Any + Send + Sync>;
        self.0
            .shared()
            .extensions
            .iter()
            .find_map(|extension| as_any(extension).downcast().ok())
    }

    /// The name of the node's cluster.
    #[must_use]
    pub fn cluster(&self) -> &str {
        &self.0.shared().node.cluster
    }

    /// The address that the node is bound to.
    #[must_use]
    pub fn listens_at(&self) -> &Addr {
        &self.0.shared().node.listen_addr
    }

    /// Returns the hub's resource of type `T`, like [`Context::resource`](crate::Context::resource). `kind` is the kind
    /// of child to name in the error.
    ///
    /// # Errors
    /// When the hub has no resource of that type.
    pub fn resource<T: Any + Send + Sync>(&self, kind: &'static str) -> Result<Arc<T>, MissingResource> {
        self.0.shared().resources.get(kind)
    }

    /// Returns, in order of id, the first `limit` children that have all `terms`, pass `filter`, and whose ids come
    /// after `after`. To count the matches, it reads all children that have the terms. `filter` runs under a lock that
    /// the node needs, so it must be quick, and must not use the hub.
    #[must_use]
    pub fn page(
        &self,
        terms: &[Term<'_>],
        after: Option<&ChildId>,
        limit: usize,
        filter: impl FnMut(RegistryRow<'_>) -> bool,
    ) -> RegistryPage {
        self.0.shared().view.page(terms, after, limit, filter)
    }

    /// The children of [`Layer::page`], without its counts. So it can stop at the end of the page. The first such
    /// call sorts the registry.
    #[must_use]
    pub fn first(
        &self,
        terms: &[Term<'_>],
        after: Option<&ChildId>,
        limit: usize,
        filter: impl FnMut(RegistryRow<'_>) -> bool,
    ) -> Vec<(ChildId, crate::ChildLookup)> {
        self.0.shared().view.first(terms, after, limit, filter)
    }

    /// Counts the children and the shards. Only the first call reads the registry, and the first after a member is lost.
    #[must_use]
    pub fn tallies(&self) -> Tallies {
        self.0.shared().view.tallies()
    }

    /// The running copies of shards on each node that has any.
    #[must_use]
    pub fn shards_by_node(&self) -> std::collections::BTreeMap<NodeId, usize> {
        self.0.shared().view.copies_by_node(&[Term::Shard])
    }

    /// The members that can own children: they have joined, and neither drain nor leave.
    #[must_use]
    pub fn owning_nodes(&self) -> Arc<[NodeId]> {
        self.0.shared().view.eligible_owners()
    }

    /// Waits for the first change after this call: of the members, their labels, the lock, or the instances of an
    /// extension's declared children. The end of the hub counts too.
    pub fn placement_changed(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut changes = self.0.shared().placement_changed.subscribe();
        async move { _ = changes.changed().await }
    }

    /// Adds `labels` to this node if `on` is true, and otherwise removes them. Unlike labels set by an operator, they
    /// are not saved, and last only as long as the process.
    ///
    /// # Errors
    /// `BadLabels` if there are too many labels or one is too long, and `Leaving` if the node is leaving. In both cases
    /// nothing has changed.
    pub async fn offer_labels(&self, labels: Labels, on: bool) -> Result<(), SteerError> {
        self.0.operator().steer(Steer::Offer { labels, on }).await.map(drop)
    }

    /// Reports that this node cannot run a child now, as a failed [precondition](crate::HubBuilder::precondition) does.
    /// An instance that is still starting is stopped if another node can take the child.
    pub async fn cannot_run(&self, id: &ChildId, reason: &str) {
        let command = Command::CannotRun { hub: self.0.id().clone(), id: id.clone(), reason: reason.into() };
        // A node that has ended runs nothing.
        let _ = self.0.commands().send(command).await;
    }

    /// Whether the quorum and the children could do without this node in the hub.
    pub async fn leave_situation(&self) -> Result<Situation, crate::Closed> {
        crate::shared::leave_situation(self.0.commands(), Some(self.0.id().clone())).await
    }

    /// Lets the losses from now on count for this node's next leave from the hub, or takes that back.
    pub async fn keep_account(&self, is_open: bool) {
        // A node that has ended has settled its account.
        let _ = self
            .0
            .commands()
            .send(Command::Account { hub: self.0.id().clone(), is_open })
            .await;
    }

    /// The hub's part of [`NodeHandle::checkup`](crate::NodeHandle::checkup). `None` once the hub has ended.
    pub async fn checkup(&self) -> Option<crate::HubCheckup> {
        let (answer, checkup) = tokio::sync::oneshot::channel();
        self.0.commands().send(crate::shared::Command::Checkup { answer }).await.ok()?;
        checkup.await.ok()?.hubs.into_iter().find(|hub| hub.id == *self.0.id())
    }

    /// The condition of this node's instance with this sequence number.
    pub async fn instance(&self, sequence: u64) -> Option<InstanceCheckup> {
        let (answer, instance) = tokio::sync::oneshot::channel();
        self.0
            .commands()
            .send(Command::Instance { hub: self.0.id().clone(), sequence, answer })
            .await
            .ok()?;

        crate::shared::await_answer(self.0.commands(), instance).await.ok()?
    }

    /// The builder's options that should be equal on all nodes, and that nodes do not compare when they meet.
    #[must_use]
    pub fn local_options(&self) -> BTreeMap<String, String> {
        let shared = self.0.shared();
        let or_unset = |value: Option<String>| value.unwrap_or_else(|| "unset".to_owned());
        let is_set = |is_set: bool| or_unset(is_set.then(|| "set".to_owned()));
        let mut options = BTreeMap::from([
            ("kinds".to_owned(), shared.kinds.format_known()),
            ("barrier_timeout".to_owned(), format!("{:?}", self.0.config().barrier_timeout)),
            ("startup_nodes".to_owned(), shared.startup_nodes.to_string()),
            ("HubBuilder::distribution".to_owned(), is_set(shared.distributor.is_some())),
        ]);

        let limits = shared.health.limits();
        for kind in shared.kinds.names() {
            let delay = shared.takeover_delays.get(kind.as_str()).map(|delay| format!("{delay:?}"));
            options.insert(format!("takeover_delay of {kind}"), or_unset(delay));
            options.insert(format!("move_after_failures of {kind}"), or_unset(limits.get(kind).map(u32::to_string)));
            options.insert(format!("precondition of {kind}"), is_set(shared.health.has_precondition(kind)));
        }

        options
    }

    /// Reports a symptom for the span `lasts`, and logs the symptom at growing intervals.
    pub fn warn(&self, lasts: Duration, symptom: Symptom) {
        if self.vitals().should_log(self.now(), &symptom) {
            let Symptom { check, message: problem, remedy, .. } = &symptom;
            crate::log::warn!(hub = %self.0.id(), check, problem, remedy, "a health check fails");
        }
        self.vitals().report(self.now(), lasts, symptom);
    }

    /// The recent calls and failures of the hub on this node.
    #[must_use]
    pub fn vitals(&self) -> &Arc<Vitals> {
        &self.0.shared().timing.vitals
    }

    /// Keeps this node from being [ready](Hub::readiness) in the hub, until this is called with `None`.
    pub fn hold_readiness(&self, why: Option<NotReady>) {
        self.0.shared().update_readiness(|obstacles| obstacles.extension = why);
    }

    /// Whether this node has begun to move its children away, or has left. A leave that still waits for extensions
    /// has not begun, even if the node is not ready.
    #[must_use]
    pub fn has_begun_to_leave(&self) -> bool {
        let core = self.0.shared().obstacles.lock().unwrap_or_else(PoisonError::into_inner).core;
        core == Some(NotReady::Leaving) || !self.0.is_alive()
    }

    /// Lets no leave wait for the work of the hub's extensions any longer. Call this only to force a leave.
    pub fn hurry_leave(&self) {
        for extension in &self.0.shared().extensions {
            extension.clone().hurry(self.clone());
        }
    }

    /// When this node's lease (its right to run children) expires unless a quorum renews it, by the clock of
    /// [`Runtime::now`]. The returned time is in the past while the hub has lost its quorum or has no lease yet. `None`
    /// if the hub does not use leases.
    ///
    /// Work that would keep running if the node stalled, such as another process, must end within `stop_timeout` after
    /// the returned time.
    #[must_use]
    pub fn lease_end(&self) -> Option<Time> {
        Some(Time(self.0.shared().lease_end.load(std::sync::atomic::Ordering::Acquire)))
            .filter(|until| until.0 != u64::MAX)
    }

    /// The output of `future`, or `None` if it takes longer than `limit`.
    pub async fn within<F: Future>(&self, limit: Duration, future: F) -> Option<F::Output> {
        let mut future = pin!(future);
        let mut timer = None;
        poll_fn(|cx| match future.as_mut().poll(cx) {
            Poll::Ready(output) => Poll::Ready(Some(output)),
            Poll::Pending => {
                let timer = timer.get_or_insert_with(|| self.0.runtime().sleep_until(self.now() + limit));
                timer.as_mut().poll(cx).map(|()| None)
            }
        })
        .await
    }

    /// Runs a user's code for at most `limit`. A panic in it is counted as a child's panic.
    ///
    /// # Errors
    /// When the code panics or takes too long.
    pub async fn guard<F: Future>(&self, limit: Duration, code: F) -> Result<F::Output, ChildError> {
        let mut code = pin!(Some(code));
        let polled = poll_fn(|cx| {
            match catch_panic(|| code.as_mut().as_pin_mut().map_or(Poll::Pending, |code| code.poll(cx))) {
                Ok(polled) => polled.map(Ok),
                Err(text) => Poll::Ready(Err(text)),
            }
        });

        let outcome = self.within(limit, polled).await;
        match (outcome, catch_panic(|| code.set(None))) {
            (Some(Err(text)), _) | (_, Err(text)) => {
                self.0.shared().node.stats.children_panicked.increment();
                Err(ChildError::new(text))
            }
            (Some(Ok(output)), _) => Ok(output),
            (None, _) => Err(ChildError::new(format!("it took more than {limit:?}"))),
        }
    }

    /// The labels of this hub's metrics on this node, followed by `own`.
    #[cfg(feature = "metrics")]
    #[must_use]
    pub fn metric_labels(&self, own: &[(&'static str, &str)]) -> Vec<metrics::Label> {
        let common = [("node", self.0.member().node.as_str()), ("hub", self.0.id().as_str())];
        common
            .iter()
            .chain(own)
            .map(|(key, value)| crate::observe::timing::label(key, value))
            .collect()
    }
}

impl Runtime for Layer {
    fn spawn<F: Future<Output = ()> + Send + 'static>(&self, future: F) {
        self.0.runtime().spawn(Box::pin(future));
    }

    fn now(&self) -> Time {
        self.0.runtime().now()
    }

    fn sleep_until(&self, at: Time) -> impl Future<Output = ()> + Send + 'static {
        self.0.runtime().sleep_until(at)
    }

    fn enter(&self, work: &mut dyn FnMut()) {
        self.0.runtime().enter(work);
    }

    fn wall_clock_ms(&self) -> u64 {
        self.0.runtime().wall_clock_ms()
    }

    fn fill(&self, bytes: &mut [u8]) {
        self.0.runtime().fill(bytes);
    }
}

/// Encodes a value in at most `limit` bytes, with the names of its fields, so that a changed type never misreads it.
///
/// # Errors
/// When serde cannot write the value, or it is too large.
pub fn encode<T: Serialize + ?Sized>(value: &T, limit: usize) -> Result<Bytes, CodecError> {
    codec::encode_named(value, limit)
}

/// Decodes the result of [`encode`].
///
/// # Errors
/// When the bytes are not exactly one value of that type.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    codec::decode_state(bytes)
}

/// Like [`encode`], for a call or a query, which a release without one of its required parameters then refuses.
/// `signatures` describe `T`.
///
/// # Errors
/// As [`encode`].
pub fn encode_request<T: Serialize>(request: &T, signatures: &[Signature], limit: usize) -> Result<Bytes, CodecError> {
    codec::encode_request(request, signatures, limit)
}

/// Like [`decode`], for a message that a release with other parameters may have written. `signatures` describe `T`.
///
/// # Errors
/// As [`decode`], and when the sender requires an argument that `T` does not take.
pub fn decode_request<T: DeserializeOwned>(bytes: &[u8], signatures: &[Signature]) -> Result<Decoded<T>, CodecError> {
    codec::decode_request(bytes, signatures)
}
