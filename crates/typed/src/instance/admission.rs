//! Takes a message out of its mailbox entry, unless its caller has gone or the child cannot handle it.

use std::any::Any;
use std::sync::Arc;

use process_hub_core::driver::{ChildEvent, DropCause};

use crate::child::codec::{self, CodecError, Encoding};
use crate::child::unread;
use crate::instance::belongings::count_lost;
use crate::instance::direct::message::{Call, Cast};
use crate::instance::mailbox::{Envelope, MailboxEntry};
use crate::instance::overload::{CallWindow, Overload, Verdict};
use crate::instance::presence::NO_DEADLINE;
use crate::instance::reply::Caller;
use crate::instance::report;
use crate::{Child, Context};

/// Returns the message and its caller, if any, and notes the caller's deadline. `None` if there is nothing to handle.
pub(super) fn admit<C: Child>(
    ctx: &mut Context<C>,
    overload: &mut Overload,
    entry: MailboxEntry,
) -> Option<(C::Message, Option<Caller<C>>)> {
    // The downcasts cannot fail: the child's type was checked when the sender looked up this mailbox.
    match entry {
        MailboxEntry::Call(call, _) => {
            let call = (call as Arc<dyn Any + Send + Sync>).downcast::<Call<C>>().ok()?;
            let message = call.take();
            if call.was_slow() || message.is_none() {
                match judge(ctx, overload, call.window, message.is_some()) {
                    Verdict::Handle => {}
                    // The caller's own timer ends its wait.
                    Verdict::Skip => return None,
                    Verdict::Refuse => {
                        call.refuse(message?);
                        return None;
                    }
                }
            }

            ctx.call_deadline = call.window.deadline;
            Some((message?, Some(Caller::Direct(call))))
        }
        MailboxEntry::Cast(cast, _) => {
            let cast = (cast as Box<dyn Any>).downcast::<Cast<C>>().ok()?;
            Some((cast.0, None))
        }
        MailboxEntry::Encoded(envelope) => admit_encoded(ctx, overload, envelope),
    }
}

fn admit_encoded<C: Child>(
    ctx: &mut Context<C>,
    overload: &mut Overload,
    envelope: Envelope,
) -> Option<(C::Message, Option<Caller<C>>)> {
    let verdict = envelope
        .window
        .map_or(Verdict::Handle, |window| judge(ctx, overload, window, true));
    if verdict != Verdict::Handle {
        let call = envelope.call?;
        report(
            ctx,
            if verdict == Verdict::Skip {
                ChildEvent::Expired { call }
            } else {
                ChildEvent::Refused { call }
            },
        );
        return None;
    }

    show_trace(ctx, &envelope);
    let message = match codec::decode_message::<C>(&envelope.payload) {
        Ok(decoded) => unread::take(ctx, decoded, "a message"),
        Err(error) => {
            reject_undecodable(ctx, envelope, &error);
            return None;
        }
    };

    let Envelope { payload, call, window, shortcut, .. } = envelope;
    let Some(call) = call else { return Some((message, None)) };
    ctx.call_deadline = window.map_or(NO_DEADLINE, |window| window.deadline);
    Some((message, Some(Caller::Encoded(call, Encoding::of(&payload), shortcut))))
}

/// Tells a simulation that the child handles this message.
#[inline]
fn show_trace<C: Child>(ctx: &Context<C>, envelope: &Envelope) {
    if process_hub_core::__private::CHECKS_INVARIANTS
        && let Some(trace) = &envelope.trace
        && let Some(witness) = &ctx.hub().shared().node.witness
    {
        witness.handles(ctx.hub().id(), ctx.sequence(), envelope.call.as_ref(), trace);
    }
}

/// Decides about a call, and counts its loss. `is_awaited` is false if the caller is known to have gone.
fn judge<C: Child>(ctx: &Context<C>, overload: &mut Overload, call: CallWindow, is_awaited: bool) -> Verdict {
    // An expiry is a sign of overload, also if the caller has noticed it first.
    let verdict = overload.judge(ctx.node_time(), call, || is_awaited && ctx.mailbox.is_call_next());
    let verdict = if is_awaited { verdict } else { Verdict::Skip };

    let stats = &ctx.hub().shared().node.stats;
    match verdict {
        Verdict::Handle => {}
        Verdict::Skip => stats.calls_expired.increment(),
        Verdict::Refuse => stats.calls_shed.increment(),
    }
    verdict
}

/// Replies with an error to a call whose message cannot be decoded as `C::Message`, or counts such a cast.
fn reject_undecodable<C: Child>(ctx: &Context<C>, envelope: Envelope, error: &CodecError) {
    if let Some(call) = envelope.call {
        let reply = Err(crate::CallRefusal::undecodable_reason(ctx.id(), C::KIND, &error.to_string()));
        report(ctx, ChildEvent::Replied { call, reply });
    } else {
        count_lost(ctx, DropCause::Encoding, 1);
    }
}
