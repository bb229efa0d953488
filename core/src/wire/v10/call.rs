//! The three forms of a call in protocol 10, and the requests that travel as calls to special sequence numbers.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::config::limits;
use crate::id::{ChildId, Kind, Pid};
use crate::spec::ChildSpec;
use crate::wire::bounded;
use crate::wire::codec::{decode_body, encode_body};
use crate::wire::protocol::{self, CallTerms, Callee, HubMessage, MailRequest, Wait, WireCall, WireTrace};

/// The sequence number of a cast for a keeper, and of a notice that hurries a message.
const NO_INSTANCE: u64 = 0;
/// The sequence number of a `StartOnce`.
const STARTER: u64 = u64::MAX;

#[derive(Serialize, Deserialize)]
pub(crate) struct PlainCall {
    number: u64,
    id: ChildId,
    sequence: u64,
    reply: bool,
    #[serde(with = "bounded::payload")]
    payload: Bytes,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct CallWithTerms {
    number: u64,
    id: ChildId,
    sequence: u64,
    form: Form,
    wait: Wait,
    kind: Option<Kind>,
    trace: Option<Arc<WireTrace>>,
    #[serde(with = "bounded::payload")]
    payload: Bytes,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
enum Form {
    Call,
    Cast,
    PinnedCast,
    /// A call whose sender waits this many more milliseconds.
    CallWithin(u32),
}

impl PlainCall {
    /// The call that stands for a `StartOnce`.
    pub(super) fn start(number: u64, spec: &ChildSpec, timeout: Duration) -> Self {
        let mut payload = Vec::new();
        // The limit on specs keeps the payload within its own.
        _ = encode_body(&(spec, timeout), limits::PAYLOAD, &mut payload);
        Self {
            number,
            id: spec.id.clone(),
            sequence: STARTER,
            reply: true,
            payload: payload.into(),
        }
    }

    pub(super) fn into_current(self, trace: Option<Arc<WireTrace>>) -> HubMessage {
        let Self { number, id, sequence, reply, payload } = self;
        if sequence == STARTER
            && let Ok((spec, timeout)) = decode_body::<(Arc<ChildSpec>, Duration)>(&payload)
        {
            return HubMessage::StartOnce { number, spec, timeout };
        }

        let form = if reply { Form::Call } else { Form::Cast };
        CallWithTerms { number, id, sequence, form, wait: Wait::Never, kind: None, trace, payload }.into_current()
    }
}

impl CallWithTerms {
    /// The notice that stands for [`MailRequest::Hurry`]. Its receiver also refuses it, which the sender ignores.
    pub(super) fn hurry(number: u64, id: ChildId, hurried: u64) -> Self {
        Self {
            number,
            id,
            sequence: NO_INSTANCE,
            form: Form::Call,
            wait: Wait::ForRoom(Duration::ZERO),
            kind: None,
            trace: None,
            payload: Bytes::copy_from_slice(&hurried.to_le_bytes()),
        }
    }

    pub(super) fn into_current(self) -> HubMessage {
        let Self { number, id, sequence, form, wait, kind, trace, payload } = self;
        if let (NO_INSTANCE, Form::Call, Wait::ForRoom(_)) = (sequence, form, wait)
            && let Ok(hurried) = payload[..].try_into()
        {
            return HubMessage::Mail { number, id, request: MailRequest::Hurry(u64::from_le_bytes(hurried)) };
        }

        let to = match (sequence, form) {
            (NO_INSTANCE, Form::Cast) => Callee::Keeper,
            (Pid::SERVICES, _) => Callee::Service,
            _ => Callee::Instance(sequence),
        };
        let (form, timeout_ms) = match form {
            Form::Call => (protocol::Form::Call, None),
            Form::Cast => (protocol::Form::Cast, None),
            Form::PinnedCast => (protocol::Form::PinnedCast, None),
            Form::CallWithin(millis) => (protocol::Form::Call, Some(millis)),
        };
        HubMessage::Call(WireCall {
            number,
            id,
            to,
            terms: CallTerms { form, wait },
            timeout_ms,
            kind,
            trace,
            payload,
        })
    }
}

impl From<WireCall> for CallWithTerms {
    fn from(WireCall { number, id, to, terms, timeout_ms, kind, trace, payload }: WireCall) -> Self {
        let sequence = match to {
            Callee::Instance(sequence) => sequence,
            Callee::Keeper => NO_INSTANCE,
            Callee::Service => Pid::SERVICES,
        };
        let form = match terms.form {
            protocol::Form::Call => timeout_ms.map_or(Form::Call, Form::CallWithin),
            protocol::Form::Cast => Form::Cast,
            protocol::Form::PinnedCast => Form::PinnedCast,
        };
        Self { number, id, sequence, form, wait: terms.wait, kind, trace, payload }
    }
}
