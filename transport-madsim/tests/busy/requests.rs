//! The requests that callbacks, tasks and clients make through the handles.

use std::sync::Arc;
use std::time::Duration;

use process_hub::{
    CallError, CallRefusal, ChildFailure, ChildSpec, GetOrStartError, Hub, MetadataChange, MetadataError,
    MetadataRefusal, NodeHandle, SpecExt, SteerError, SteerRefusal,
};

use super::child::{Job, Message, with_kind};
use super::outage::Arguments;
use super::plan::{Dice, HUBS, Plan};
use super::record::Record;
use crate::busy_checks::{Answer, Request, Verb};

const TIMEOUT_MILLIS: &[u64] = &[1_000, 5_000, 5_000, 5_000, 20_000];
/// How long a cast that may be dropped waits for its child to come up.
const PLAIN_CAST_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(super) struct Sender {
    pub(super) plan: Arc<Plan>,
    pub(super) record: Arc<Record>,
    pub(super) node: NodeHandle,
    /// The child that sends.
    pub(super) child: Option<usize>,
    /// The callback that awaits the answers.
    pub(super) waiter: Option<usize>,
    /// The instance whose attached stream awaits the answers.
    pub(super) reader: Option<usize>,
}

impl Sender {
    /// The child's hub on this node, once that is open.
    pub(super) fn hub_of(&self, child: usize) -> Option<Hub> {
        self.node.get_hub(&HUBS[self.plan.children[child].hub].parse().unwrap())
    }

    /// Records a request while `ask` makes it. `ask` gets the request's number.
    async fn record<F: Future<Output = Answer>>(
        &self,
        verb: Verb,
        targets: Vec<usize>,
        bytes: usize,
        ask: impl FnOnce(usize) -> F,
    ) {
        let request = Request {
            verb,
            node: self.record.node(self.node.member()),
            waiter: self.waiter,
            reader: self.reader,
            targets,
            bytes: bytes as u64,
            span: self.record.since_now(),
            answer: Answer::None,
            handled_at: Vec::new(),
            handler: None,
            deferred: None,
        };
        let number = self.record.add(|it| &mut it.requests, request);

        let _end = self.record.on_drop(move |history, now| history.requests[number].span.to = now);
        let answer = ask(number).await;
        self.record.lock().history.requests[number].answer = answer;
    }

    /// Sends a job, which its handlers pass on `hops` times.
    pub(super) async fn send(&self, verb: Verb, to: usize, hops: u32, dice: &mut Dice) {
        let Some(hub) = self.hub_of(to).filter(|_| self.record.may_send()) else { return };
        let timeout = dice.millis(TIMEOUT_MILLIS);
        let dice = dice.fork();
        let padding = if self.child.is_none() { self.plan.padding } else { 0 };

        let send = async |request| {
            let job = Message::Job(Job { request, from: self.child, hops, dice, padding: " ".repeat(padding) });
            let sent = with_kind!(self.plan.children[to].kind, K => {
                let child = hub.child(&self.plan.children[to].id).typed::<K>().with_timeout(timeout);
                match verb {
                    Verb::Call => child.call(job).await,
                    Verb::ConfirmedCast => child.cast(job).await.map(|()| Some(request)),
                    _ => child.with_timeout(PLAIN_CAST_TIMEOUT).cast_or_drop(job).await.map(|()| Some(request)),
                }
            });

            match sent {
                Ok(reply) if reply == Some(request) => Answer::Done,
                // The checks reject an answer of this sort to a message that was handled.
                Ok(reply) => Answer::Failed { text: format!("the reply is {reply:?}"), may_have_been_handled: false },
                Err(CallError::Refused(CallRefusal::Timeout(_))) => Answer::TimedOut,
                Err(error) if error.is_not_serving() => Answer::StateWaits,
                Err(CallError::Refused(CallRefusal::Overloaded(_))) => Answer::Overloaded,
                Err(CallError::Refused(CallRefusal::UnknownHub(_)) | CallError::Closed(_)) => Answer::Closed,
                Err(CallError::SelfCall(_)) => Answer::SelfWait,
                Err(error) => failed(&error, error.may_have_been_handled()),
            }
        };
        self.record(verb, vec![to], padding, send).await;
    }

    /// Calls all children of the same hub and kind as `like`.
    pub(super) async fn call_group(&self, like: usize) {
        let Some(hub) = self.hub_of(like) else { return };
        let children = &self.plan.children;
        let is_alike =
            |it: &usize| children[*it].hub == children[like].hub && children[*it].kind == children[like].kind;

        let call = async |_| {
            let is_complete = with_kind!(children[like].kind, K => {
                let group = hub.children().group::<K>();
                group.call(Message::Ping).await.errors().next().is_none()
            });
            if is_complete {
                Answer::Done
            } else {
                failed(&"a child has not replied", true)
            }
        };
        self.record(Verb::Command, (0..children.len()).filter(is_alike).collect(), 0, call)
            .await;
    }

    pub(super) async fn get_or_start(&self, child: usize) {
        let Some(hub) = self.hub_of(child) else { return };
        let plan = &self.plan.children[child];

        let get = async |_| {
            let got = with_kind!(plan.kind, K => {
                let spec = ChildSpec::of::<K>(plan.id.as_str(), Arguments(child)).unwrap().restart(plan.restart);
                hub.get_or_start_spec::<K>(spec, Duration::from_secs(5)).await.map(drop)
            });
            match got {
                Ok(()) => Answer::Done,
                Err(GetOrStartError::Timeout(_)) => Answer::TimedOut,
                Err(GetOrStartError::Failed { reason, .. }) if reason.starts_with("its state waits") => {
                    Answer::StateWaits
                }
                Err(GetOrStartError::Closed(_)) => Answer::Closed,
                Err(GetOrStartError::SelfWait(_)) => Answer::SelfWait,
                Err(error) => failed(&error, true),
            }
        };
        self.record(Verb::Reach, vec![child], 0, get).await;
    }

    pub(super) async fn change_metadata(&self, child: usize) {
        let Some(hub) = self.hub_of(child) else { return };
        let change = async |request: usize| {
            let change = MetadataChange::new().set("request", &request.to_string());
            match hub.child(&self.plan.children[child].id).change_metadata(change).await {
                Ok(()) => Answer::Done,
                Err(MetadataError::Closed(_) | MetadataError::Refused(MetadataRefusal::Leaving)) => Answer::Closed,
                Err(MetadataError::Refused(MetadataRefusal::Unconfirmed(_))) => Answer::TimedOut,
                Err(error) => failed(&error, true),
            }
        };
        self.record(Verb::Reach, vec![child], 0, change).await;
    }

    pub(super) async fn stop_child(&self, child: usize) {
        let Some(hub) = self.hub_of(child) else { return };
        let removal = self.record.add(|it| &mut it.removals, (child, self.record.since_now()));
        let _end = self.record.on_drop(move |history, now| history.removals[removal].1.to = now);

        let stop = async |_| match hub.stop_child(self.plan.children[child].id.clone()).await {
            Ok(Ok(())) => Answer::Done,
            Ok(Err(failure)) if failure.reason == ChildFailure::Timeout => Answer::TimedOut,
            other => failed(&other, true),
        };
        self.record(Verb::Command, vec![child], 0, stop).await;
    }

    /// Moves a child to any other node.
    pub(super) async fn migrate(&self, child: usize, dice: &mut Dice) {
        let Some(hub) = self.hub_of(child) else { return };
        let id = &self.plan.children[child].id;
        let from = hub.child(id).pid().map(|pid| pid.node);
        let mut others = Vec::from_iter(hub.members().iter().map(|member| member.node.clone()));
        others.retain(|node| Some(node) != from.as_ref());
        if others.is_empty() {
            return;
        }

        let to = dice.pick(&others);
        let timeout = dice.millis(TIMEOUT_MILLIS);
        let act = self.record.add(|it| &mut it.acts, self.record.since_now());
        let _end = self.record.on_drop(move |history, now| history.acts[act].to = now);

        let migrate = async |_| match hub.operator().migrate(id, &to, timeout).await {
            Ok(_) => Answer::Done,
            Err(SteerError::Refused(SteerRefusal::Timeout(_))) => Answer::TimedOut,
            Err(error) => failed(&error, true),
        };
        self.record(Verb::Command, vec![child], 0, migrate).await;
    }

    /// Tells a child to drain its node. The order takes a place in the mailbox, but only the drain itself is judged.
    pub(super) async fn order_drain(&self, child: usize) {
        let Some(hub) = self.hub_of(child) else { return };
        let plan = &self.plan.children[child];

        let order = async |request| {
            _ = with_kind!(plan.kind, K => hub.child(&plan.id).typed::<K>().call(Message::Drain(request)).await);
            Answer::Done
        };
        self.record(Verb::Command, vec![child], 0, order).await;
    }

    /// Drains this node in the hub of `child`.
    pub(super) async fn drain(&self, child: usize) {
        let Some(hub) = self.hub_of(child) else { return };
        let children = &self.plan.children;
        let neighbours = (0..children.len()).filter(|it| children[*it].hub == children[child].hub);

        let drain = async |_| match hub.operator().drain(Duration::from_secs(8)).await {
            Ok(0) => Answer::Done,
            Ok(_) => Answer::TimedOut,
            Err(error) => failed(&error, true),
        };
        self.record(Verb::Command, neighbours.collect(), 0, drain).await;
    }
}

fn failed(error: &impl std::fmt::Debug, may_have_been_handled: bool) -> Answer {
    Answer::Failed { text: format!("{error:?}"), may_have_been_handled }
}
