//! Drives the [`Relay`]: polls the inbox, and passes its messages to this node's children.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::{ChildId, Runtime};
use tokio::sync::oneshot;

use super::inbox_health::{report_inbox, report_refused_relay, survey_inbox};
use super::state::storage::STORE_TIMEOUT;
use super::{AnyKind, DurableLayer, Waiter, lock};
use crate::machine::relay::{self, Fate, LONGEST_PAUSE, Recipient, Relay, SHORTEST_PAUSE};
use crate::machine::{Address, CallId, Input, Note};
use crate::record::Origin;
use crate::store::inbox::{InboxChange, InboxMessage};
use crate::store::{InboxStore, StoreError, StoreTrouble, shard_of};
use crate::wire::{Answer, CallKey, Op, Post, Refusal, Request, Why};

/// How long the first message of a round may wait for its child.
const FIRST_WAIT_MS: u32 = 15_000;
/// The other messages of a round wait less, which leaves room for calls.
const LATER_WAIT_MS: u32 = 2_000;
/// The pause of a child that has taken no message of its round.
const REST: Duration = Duration::from_millis(500);
/// The pause after the store has refused a request, for example because a privilege is missing.
const REFUSED_PAUSE: Duration = Duration::from_secs(10);
const IS_RESULT: &str = "the inbox takes no result of an activity or an ask: send a call instead";

#[derive(Clone)]
struct Relaying {
    node: DurableLayer,
    relay: Arc<Mutex<Relay>>,
    /// The caller of the messages that have no key.
    caller: u128,
}

#[cfg(feature = "json")]
fn decode(kind: &dyn AnyKind, text: &str) -> Result<Bytes, String> {
    let json = serde_json::from_str(text).map_err(|error| error.to_string())?;
    let message = kind.encode_json(&json, super::JsonRequest::Queued)?;
    if kind.is_result(&message) {
        Err(IS_RESULT.to_owned())
    } else {
        Ok(message)
    }
}

#[cfg(not(feature = "json"))]
fn decode(_: &dyn AnyKind, _: &str) -> Result<Bytes, String> {
    Err("its node lacks the feature `json`".to_owned())
}

pub(super) fn may_have_inbox(node: &DurableLayer) -> bool {
    let has_rows = node.terms().has_rows;
    cfg!(feature = "json") && has_rows && node.state.storage.inbox().is_ok()
}

/// Returns whether the relay has started.
pub(super) async fn start_relay(node: &DurableLayer) -> bool {
    if !may_have_inbox(node) {
        return false;
    }

    let opened = node.state.storage.change_inbox(&node.layer, &InboxChange::Open).await.map(drop);
    let relay = Arc::new(Mutex::new(Relay::new(node.state.config.clone())));
    let relaying = Relaying { node: node.clone(), relay, caller: u128::from_le_bytes(node.new_version().0) };
    node.layer.spawn(relaying.run(opened));
    node.layer.spawn(survey_inbox(node.clone()));
    true
}

impl Relaying {
    async fn run(self, mut last: Result<(), StoreError>) {
        let node = &self.node;
        let mut is_logged = false;
        let Ok(inbox) = node.state.storage.inbox() else { return };
        while node.layer.hub().is_alive() {
            if let Err(error) = &last {
                let is_refusal = error.trouble() != StoreTrouble::Unreachable;
                if is_refusal {
                    report_refused_relay(node, error, std::mem::replace(&mut is_logged, true));
                }

                node.sleep(if is_refusal { REFUSED_PAUSE } else { LONGEST_PAUSE }).await;
                last = node.state.storage.change_inbox(&node.layer, &InboxChange::Open).await.map(drop);
                continue;
            }

            let hint = inbox.hinted();
            let began = node.layer.now();
            last = self.poll(inbox).await;
            is_logged &= last.is_err();

            // Slow polls take at most half of a connection's time.
            let least = node.layer.now().since(began).clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
            node.sleep(least).await;

            let rest = lock(&self.relay).pause(node.layer.now()).saturating_sub(least);
            if node.layer.within(rest, hint).await.is_some() {
                lock(&self.relay).hinted(node.layer.now());
            }
        }
    }

    async fn poll(&self, inbox: &dyn InboxStore) -> Result<(), StoreError> {
        let Self { node, relay, .. } = self;
        let hub = node.layer.hub().id().as_str();
        let state = &node.state;
        if (0..state.kinds.len()).all(|kind| state.host.hosted_shards(kind) == 0) {
            return Ok(());
        }

        let cursors = lock(relay).cursors();
        let firsts = node.ask_store(inbox.firsts(hub, &cursors, state.config.sizes.page)).await?;
        // Any node parks the messages for an invalid id.
        let hosts =
            |kind: usize, id: &str| ChildId::new(id).ok().is_none_or(|id| state.host.is_hosted(kind, shard_of(&id)));
        let children = lock(relay).polled(node.now(), &firsts, hosts);
        if children.is_empty() {
            return Ok(());
        }

        let read = lock(relay).read(&children);
        let read = node.ask_store(inbox.messages(hub, &read)).await;
        let failure = read.as_ref().err().cloned();
        let rounds = lock(relay).rounds(node.now(), &children, read.unwrap_or_default());
        for (child, round) in children.into_iter().zip(rounds) {
            node.layer.spawn(self.clone().pass_on(child, round));
        }

        failure.map_or(Ok(()), Err)
    }

    async fn pass_on(self, child: Recipient, round: Vec<InboxMessage>) {
        let node = &self.node;
        let kind = child.0;
        let mut messages = Vec::new();
        for message in &round {
            // Decoding runs the user's code, which may panic.
            let decoded = node
                .layer
                .guard(STORE_TIMEOUT, async { decode(&*node.state.kinds[kind], &message.message) });
            let decoded = decoded.await.unwrap_or_else(|error| Err(error.to_string()));
            messages.push(match (decoded, ChildId::new(&message.id)) {
                (_, Err(error)) => Err(Fate::Invalid(format!("its id is invalid: {error}"))),
                (Err(text), _) if text == IS_RESULT => Err(Fate::Invalid(text)),
                (Err(text), _) => Err(Fate::Undecodable(format!("it cannot be decoded: {text}"))),
                (Ok(bytes), Ok(id)) => Ok((id, bytes)),
            });
        }

        let mut next = 0;
        while let Some(passed) = self.offer(&child, &round[next..], &messages[next..]).await {
            next += passed;
            if next >= round.len() {
                break;
            }
        }
        lock(&self.relay).ended(&child);
    }

    /// Gives a child these messages, and stores the first failure. Returns [`relay::passed`].
    async fn offer(
        &self,
        child: &Recipient,
        round: &[InboxMessage],
        decoded: &[Result<(ChildId, Bytes), Fate>],
    ) -> Option<usize> {
        let node = &self.node;
        let kind = child.0;
        let mut answers = Vec::new();
        let mut after = None;
        let mut fates = Vec::new();
        for (message, decoded) in round.iter().zip(decoded) {
            let Ok((id, bytes)) = decoded.clone() else { break };
            answers.push(self.post(kind, id, message, bytes, &mut after));
        }

        for answer in answers {
            fates.push(match answer.await {
                Ok(Answer::Done(_)) => Fate::Taken,
                Ok(Answer::Refused { refusal, .. }) => Fate::Refused(refusal),
                _ => Fate::Refused(Refusal::new(Why::Other, "")),
            });
        }

        fates.extend(decoded.get(fates.len()).cloned().and_then(Result::err));
        if lock(&self.relay).begins_count(node.layer.now(), &fates) {
            let backlog = node
                .ask_store(node.state.storage.inbox().ok()?.backlog(node.layer.hub().id().as_str()))
                .await;
            if let Ok(backlog) = backlog {
                lock(&self.relay).counted(node.layer.now(), &backlog);
            }
        }

        let failure = lock(&self.relay).judge(node.now(), kind, round, &fates);
        if let Some(failure) = failure {
            let is_stored = node.state.storage.change_inbox(&node.layer, &failure).await == Ok(1);
            if is_stored {
                self.report(child, &failure, &fates);
                return relay::passed(&fates, &failure);
            }
        }

        if !matches!(fates.first(), Some(Fate::Taken)) {
            node.sleep(REST).await;
        }

        None
    }

    fn report(&self, (kind, id): &Recipient, failure: &InboxChange, fates: &[Fate]) {
        let node = &self.node;
        let hub = node.layer.hub().id();
        let name = node.state.names[*kind];
        let now = node.layer.now();
        match failure {
            InboxChange::Fail { number, parked: true, error, .. } => {
                report_inbox(node, "inbox_parked", name, &format!("has parked a message for {name} `{id}`: {error}"));
                if let Some(times) = node.state.reporter.inbox_parked(now) {
                    crate::log::error!(%hub, kind = name, id, number, error, times, "a message in the inbox is parked");
                }
            }
            InboxChange::Fail { number, error, .. } => {
                if let Some(times) = node.state.reporter.inbox_failed(now) {
                    crate::log::warn!(%hub, kind = name, id, number, error, times, "a message in the inbox has failed, and the child's later messages wait for its retry");
                }
            }
            _ => {
                if let Some((id, error)) = ChildId::new(id).ok().zip(fates.iter().find_map(Fate::rejection)) {
                    let cause = format!("the inbox has too many parked messages for the kind: {error}");
                    node.note(&Address::new(*kind, id), &Note::Dropped(cause));
                }
            }
        }
    }

    /// Gives the host one message, which follows the call `after`, and sets that to its own call.
    fn post(
        &self,
        kind: usize,
        id: ChildId,
        stored: &InboxMessage,
        message: Bytes,
        after: &mut Option<CallId>,
    ) -> oneshot::Receiver<Answer> {
        let state = &self.node.state;
        let (sender, answer) = oneshot::channel();
        let form = || *state.fingerprints[kind].get_or_init(|| state.kinds[kind].fingerprint());
        let origin = stored
            .key
            .as_ref()
            .map(|_| Box::new(Origin { form: form(), request: None, principal: None }));
        let number = self.node.register(shard_of(&id), Waiter::Post(sender));
        let key = match &stored.key {
            Some(name) => CallKey::Named(name.as_str().into()),
            None => CallKey::Numbered { caller: self.caller, number, floor: number, is_send: false },
        };
        let wait_ms = if after.is_none() { FIRST_WAIT_MS } else { LATER_WAIT_MS };
        let post = Some(Post { number: stored.number, after: after.replace(number) });
        let request = Request::new(id, Op::Call { key, message });
        self.node
            .input(Input::Call(kind, number, Request { wait_ms, origin, post, ..request }));
        answer
    }
}
