//! The terms on which a message enters a mailbox, and the messages with which a mailbox follows its child.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::time::Duration;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use super::{HubMessage, WireTrace};
use crate::id::{ChildId, Kind};
use crate::wire::bounded;

/// How the child's node treats a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct CallTerms {
    /// Whether the message is a call or a cast.
    pub form: Form,
    /// The behaviour at a full mailbox.
    pub wait: Wait,
}

/// The sort of a message to a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Form {
    /// The sender waits for the child's reply.
    Call,
    /// A cast by name, which follows its child.
    Cast,
    /// A cast for one instance. The instance gets it as a call, so that it never follows the child.
    PinnedCast,
    /// A call whose sender waits this many more milliseconds. It is only a form on the wire, which
    /// `HubMessage::as_call` reads as a `Call` with a timeout.
    CallWithin(u32),
}

/// A message's behaviour at a full mailbox.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Wait {
    /// The message is refused or dropped.
    Never,
    /// The message joins the backlog. A move or a start has delayed it, so it may be part of a burst.
    InBacklog,
    /// The message waits for its turn, for at most this long.
    ForRoom(Duration),
}

/// A request about a child's casts, which a [`HubMessage::CallReply`] answers.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum MailRequest {
    /// Asks the receiver to take over these casts. After an error, the sender still owns them.
    Parcel {
        /// The kind that the casts are meant for.
        kind: Kind,
        /// The casts, oldest first.
        #[serde(with = "bounded::list")]
        casts: Vec<WireCast>,
    },
    /// Asks for a reply once the receiver has passed on all casts that it keeps for the child.
    Flush,
    /// New casts of the sender's callers, which go behind all messages that the receiver has for the child.
    Bundle {
        /// The kind that the casts are meant for.
        kind: Kind,
        /// The casts, oldest first.
        #[serde(with = "bounded::list")]
        casts: Vec<WireCast>,
    },
}

/// A cast in a parcel or a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct WireCast {
    /// The message.
    #[serde(with = "bounded::payload")]
    pub payload: Bytes,
    /// The sender's span.
    pub trace: Option<Arc<WireTrace>>,
}

impl CallTerms {
    pub(crate) fn waits_for_room(self) -> bool {
        matches!(self.wait, Wait::ForRoom(_))
    }

    /// Whether the child's node answers the message.
    pub(crate) fn is_answered(self) -> bool {
        self.form != Form::Cast || self.waits_for_room()
    }
}

/// A message to a child, in any of its forms on the wire.
#[derive(Clone, Copy)]
pub(crate) struct CallRef<'a> {
    pub(crate) number: u64,
    pub(crate) id: &'a ChildId,
    pub(crate) sequence: u64,
    pub(crate) terms: CallTerms,
    /// How much longer the sender of a call waits, if that is known.
    pub(crate) timeout: Option<Duration>,
    pub(crate) kind: Option<&'a Kind>,
    pub(crate) trace: Option<&'a Arc<WireTrace>>,
    pub(crate) payload: &'a Bytes,
}

impl CallRef<'_> {
    /// The shortest form that says all about this message.
    pub(crate) fn into_message(self) -> HubMessage {
        let Self { number, sequence, mut terms, .. } = self;
        // Rounded up, so that the call never expires before its caller gives up. A wait of months counts as endless.
        let millis = self.timeout.map(|timeout| u32::try_from(timeout.as_micros().div_ceil(1_000)));
        if let (Form::Call, Some(Ok(millis))) = (terms.form, millis) {
            terms.form = Form::CallWithin(millis);
        }

        let id = self.id.clone();
        let payload = self.payload.clone();
        let reply = terms.is_answered();
        let has_terms =
            terms.wait != Wait::Never || !matches!(terms.form, Form::Call | Form::Cast) || self.kind.is_some();
        match self.trace.cloned() {
            trace if has_terms => {
                HubMessage::CallWithTerms { number, id, sequence, terms, kind: self.kind.cloned(), trace, payload }
            }
            Some(trace) => HubMessage::TracedCall { number, id, sequence, reply, payload, trace },
            None => HubMessage::Call { number, id, sequence, reply, payload },
        }
    }
}

impl HubMessage {
    /// `None` unless this message is a call or a cast.
    #[inline]
    pub(crate) fn as_call(&self) -> Option<CallRef<'_>> {
        let plain = |reply| CallTerms { form: if reply { Form::Call } else { Form::Cast }, wait: Wait::Never };
        Some(match *self {
            Self::Call { number, ref id, sequence, reply, ref payload } => CallRef {
                number,
                id,
                sequence,
                terms: plain(reply),
                timeout: None,
                kind: None,
                trace: None,
                payload,
            },
            Self::TracedCall { number, ref id, sequence, reply, ref payload, ref trace } => CallRef {
                number,
                id,
                sequence,
                terms: plain(reply),
                timeout: None,
                kind: None,
                trace: Some(trace),
                payload,
            },
            Self::CallWithTerms { number, ref id, sequence, mut terms, ref kind, ref trace, ref payload } => {
                let mut timeout = None;
                if let Form::CallWithin(millis) = terms.form {
                    terms.form = Form::Call;
                    timeout = Some(Duration::from_millis(millis.into()));
                }
                CallRef {
                    number,
                    id,
                    sequence,
                    terms,
                    timeout,
                    kind: kind.as_ref(),
                    trace: trace.as_ref(),
                    payload,
                }
            }
            _ => return None,
        })
    }
}
