//! Checks that a message is handled at most once, by the right child, and its caller gets a true answer: invariant AMO
//! of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::request::Target;

use super::payload::{operation_of, replied};
use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// Invariant AMO (at most once): no operation is applied twice or by the wrong child. A call that returns `Ok` was
/// applied and gets its own reply. A call that is reported as not handled is never applied.
#[derive(Debug, Default)]
pub(super) struct AtMostOnce {
    applied: BTreeMap<u64, u32>,
    open: BTreeMap<(HostId, RequestId), u64>,
    /// The target child of each operation.
    meant: BTreeMap<u64, ChildId>,
    /// Operations that were reported to their caller as not handled.
    refused: BTreeSet<u64>,
}

impl AtMostOnce {
    fn applied(&mut self, operation: u64, child: Option<&ChildId>, host: HostId, verdict: &mut Verdict<'_>) {
        verdict.checked();
        let times = self.applied.entry(operation).or_default();
        *times += 1;
        if *times > 1 {
            verdict.fails(Some(host), child, format!("operation {operation} is applied {times} times"));
        }
        if let Some(meant) = self.meant.get(&operation).filter(|meant| Some(*meant) != child) {
            verdict.fails(Some(host), child, format!("operation {operation} is applied here, and was for {meant}"));
        }
        if self.refused.contains(&operation) {
            verdict.fails(Some(host), child, format!("operation {operation} is applied after its caller was refused"));
        }
    }
}

impl Oracle for AtMostOnce {
    fn id(&self) -> &'static str {
        "AMO"
    }

    fn wants(&self) -> u32 {
        kind::APPLIED | kind::REQUEST | kind::REPLY
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Applied { host, sequence, operation } => {
                let child = truth.instance(host, sequence).map(|instance| &instance.id);
                self.applied(operation, child, host, verdict);
            }
            Seen::Input { host, input: Input::Request { id, request } } => {
                let (Request::Call { to, payload, .. } | Request::Cast { to, payload, .. }) = request else { return };
                let (Target::Child(child) | Target::Pid(child, _)) = to;
                let operation = operation_of(payload);
                self.meant.insert(operation, child.clone());
                if matches!(request, Request::Call { .. }) {
                    self.open.insert((host, *id), operation);
                }
            }
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::Call(outcome) } } => {
                let Some(operation) = self.open.remove(&(host, *id)) else { return };
                let (was_applied, child) = (self.applied.contains_key(&operation), self.meant.get(&operation));
                match outcome {
                    Ok(_) if !was_applied => {
                        let text = format!("operation {operation} is answered and was never applied");
                        verdict.fails(Some(host), child, text);
                    }
                    Ok(reply) => {
                        let other = replied(reply);
                        if other != operation {
                            let text = format!("operation {operation} is given the answer to {other}");
                            verdict.fails(Some(host), child, text);
                        }
                    }
                    Err(error) if !error.may_have_been_handled() => {
                        self.refused.insert(operation);
                        if was_applied {
                            let text = format!("operation {operation} was applied, and its caller is told: {error}");
                            verdict.fails(Some(host), child, text);
                        }
                    }
                    Err(_) => {}
                }
            }
            _ => {}
        }
    }
}
