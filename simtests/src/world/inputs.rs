//! The variants of a node's inputs, each of which a sweep must send, and the other forms in which drivers send them.

use bytes::Bytes;
use process_hub_core::driver::{ChildEvent, Effects, Input, Packet, Request, SendOptions, Trace, TraceContext};
use process_hub_core::internals::{Message, encode};
use process_hub_core::{Node, Time};

/// Lists the variants of each enum, and defines a function that names a value's variant.
macro_rules! variants {
    ($($function:ident($type:ident): $($variant:ident)+;)+) => {
        /// The names under which a run counts its inputs.
        pub(crate) const VARIANTS: &[&str] = &[$($(concat!(stringify!($type), "::", stringify!($variant)),)+)+];

        $(fn $function(value: &$type) -> &'static str {
            match value {
                $($type::$variant { .. } => concat!(stringify!($type), "::", stringify!($variant)),)+
            }
        })+
    };
}

// A new variant does not compile until it stands here, and the gate's sweep then fails until a row of `plan/space.rs`
// leads to that variant.
variants! {
    input_name(Input): Tick Message Frame Link Request Child Altering Load Unreadable DeferMove Cancel Disk Persisted
        Search Datagram HandlerLimits CannotRun Dropped CutOff Abandoned Account ServiceOpen ServiceEnded
        CastsOwed;
    request_name(Request): OpenHub Start Stop Call Cast ResetClusterSize Restore Steer Explain Plan LeaveHub Leave
        GetOrStart TryLeave ChangeMetadata Monitor Send Watch Bundle;
    event_name(ChildEvent): Started StartFailed Exited Replied Altered State StateTaken Refused Unhandled Ending
        MayMove Idle Room Belongings SnapshotPending ServingBegun Changed Working Expired;
}

/// The size of the parts of a message, in bytes. Real parts are larger, but so are real messages.
const PART: usize = 1 << 10;

/// The names of an input's variants.
pub(super) fn names(input: &Input) -> impl Iterator<Item = &'static str> + use<> {
    let inner = match input {
        Input::Request { request, .. } => Some(request_name(request)),
        Input::Child { event, .. } => Some(event_name(event)),
        _ => None,
    };
    [input_name(input)].into_iter().chain(inner)
}

/// The input as a driver with traces sends it. The oracles see the plain form.
pub(super) fn traced(input: Input) -> Input {
    match input {
        Input::Request { id, request } => Input::Request { id, request: traced_request(request) },
        Input::Child { hub, sequence, event } => Input::Child { hub, sequence, event: traced_event(event) },
        other => other,
    }
}

fn trace() -> Trace {
    Trace::new(TraceContext::new([1; 16], [2; 8], 1, "vendor=value"), ())
}

fn traced_request(request: Request) -> Request {
    let (hub, to, payload, mut options) = match request {
        Request::Call { hub, to, payload, timeout } => (hub, to, payload, SendOptions::call(timeout)),
        Request::Cast { hub, to, payload } => (hub, to, payload, SendOptions::cast_or_drop()),
        Request::Send { hub, to, payload, options } => (hub, to, payload, options),
        other => return other,
    };

    options.trace = Some(trace());
    Request::Send { hub, to, payload, options }
}

fn traced_event(mut event: ChildEvent) -> ChildEvent {
    if let ChildEvent::State { queued, .. } | ChildEvent::Unhandled { queued } = &mut event {
        for message in queued {
            message.trace = Some(trace());
        }
    }
    event
}

/// Steps a node. A large message arrives in two parts, as on a slow link.
pub(super) fn step_in_parts(node: &mut Node, now: Time, input: Input, effects: &mut Effects) {
    let mut whole = Vec::new();
    let from = match input {
        Input::Message { ref from, ref message } if encode(&message.0, &mut whole).is_ok() && whole.len() > PART => {
            from
        }
        _ => return node.step(now, input, effects),
    };

    let mut first = Bytes::from(whole);
    let last = first.split_off(PART);
    for (offset, bytes, is_last) in [(0, first, false), (PART as u32, last, true)] {
        let message = Packet(Message::Part { is_state: false, offset, bytes, is_last });
        node.step(now, Input::Message { from: from.clone(), message }, effects);
    }
}
