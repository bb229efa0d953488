//! The start of a get-or-start, which one node carries out for the whole cluster.
//!
//! If two nodes declare one name at once, one start supersedes the other, and its instance ends with the messages that it has
//! answered. So a node forwards the start to the name's [starter](process_hub_core::Hub::starter), as a call to
//! [`Pid::DRIVER`]. The starter rejects every start after the first.

use std::time::Duration;

use process_hub_core::id::{HubId, Member, Pid};
use process_hub_core::message::HubMessage;
use process_hub_core::request::{
    CallError, ChildFailure, Reply, Request, StartError, StartOptions, StartOutcome, Target,
};
use process_hub_core::spec::ChildSpec;
use process_hub_core::{Lane, Message, Time};
use tokio::sync::oneshot;

use crate::codec::{self, Encoding};
use crate::driver::{Caller, Driver};
use crate::shared::Decision;

/// Where a decision goes.
pub(super) enum Requester {
    Local(oneshot::Sender<Decision>),
    /// The call `number` of `origin`, which came over the link to `via`.
    Remote {
        hub: HubId,
        origin: Member,
        via: Member,
        number: u64,
    },
}

impl Driver {
    pub(super) fn start_once(&mut self, now: Time, hub: HubId, spec: ChildSpec, timeout: Duration, from: Requester) {
        let request = match self.node.hub(&hub).and_then(|core| core.starter(&spec.id)) {
            Some(starter) if starter.node == self.shared.member.node => {
                Request::Start { hub, children: vec![spec], options: StartOptions { timeout, ..Default::default() } }
            }
            Some(Member { node, boot }) if matches!(from, Requester::Local(_)) => {
                let to = Target::Pid(spec.id.clone(), Pid { node, boot, sequence: Pid::DRIVER });
                match codec::encode(&(spec, timeout), Encoding::Bincode) {
                    Ok(payload) => Request::Call { hub, to, payload, timeout },
                    Err(error) => return self.send_decision(now, from, Decision::Failed(error.to_string())),
                }
            }
            _ => return self.send_decision(now, from, Decision::LookAgain),
        };
        self.request(now, request, Caller::StartOnce(Box::new(from)));
    }

    /// Handles a message if it is a start that a member has forwarded, and says whether it was.
    pub(super) fn forwarded_start(&mut self, now: Time, via: &Member, message: &Message) -> bool {
        let (origin, hub, body) = match message {
            Message::Hub { hub, body } => (via, hub, body),
            Message::Relayed { origin, hub, body } => (origin, hub, body),
            _ => return false,
        };
        let HubMessage::Call { number, sequence: Pid::DRIVER, payload, .. } = body else { return false };
        if !self.children.hub(hub).is_some_and(|hub| hub.members().contains(origin)) {
            return false;
        }
        let from = Requester::Remote { hub: hub.clone(), origin: origin.clone(), via: via.clone(), number: *number };
        match codec::decode(payload) {
            Ok((spec, timeout)) => self.start_once(now, hub.clone(), spec, timeout, from),
            Err(error) => self.send_decision(now, from, Decision::Failed(format!("its spec is invalid: {error}"))),
        }
        self.settle(now);
        true
    }

    pub(super) fn send_decision(&mut self, now: Time, to: Requester, decision: Decision) {
        match to {
            Requester::Local(answer) => drop(answer.send(decision)),
            Requester::Remote { hub, origin, via, number } => {
                // A reason is far shorter than a reply may be.
                let reply = Ok(codec::encode(&decision, Encoding::Bincode).unwrap_or_default());
                let body = HubMessage::CallReply { number, reply };
                let message =
                    if origin == via { Message::Hub { hub, body } } else { Message::Relay { to: origin, hub, body } };
                self.send(now, via, Lane::Bulk, message);
            }
        }
    }
}

impl From<Reply> for Decision {
    fn from(reply: Reply) -> Self {
        use StartError::{AlreadyStarted, Joining, Leaving, Locked, Overloaded};
        match reply {
            Reply::Start(Ok(StartOutcome::Done(result))) if result.pid().is_some() => Self::Started,
            Reply::Start(Ok(StartOutcome::Done(mut result))) => match result.errors.pop().map(|failure| failure.reason)
            {
                Some(ChildFailure::StartFailed(reason)) => Self::Failed(reason.into()),
                _ => Self::LookAgain,
            },
            Reply::Start(Err(AlreadyStarted(_) | Joining(_) | Leaving | Locked(_) | Overloaded(_))) => Self::LookAgain,
            Reply::Start(Err(error)) => Self::Failed(error.to_string()),
            Reply::Call(Ok(bytes)) => codec::decode(&bytes).unwrap_or(Self::LookAgain),
            Reply::Call(Err(error @ CallError::TooLarge { .. })) => Self::Failed(error.to_string()),
            _ => Self::LookAgain,
        }
    }
}
