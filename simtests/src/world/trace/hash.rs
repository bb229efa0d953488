//! The hash of a node's observable behaviour: encoded frames, and the fields of inputs and effects.
//!
//! Each variant has an explicit tag and lists its fields. Nothing depends on `Debug`, on a derived `Hash` or on a
//! node's internal state, so renaming or reordering types leaves the hash unchanged. A variant that is not listed here
//! hashes as tag 255.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{ConfigError, HubConfig, HubOptions};
use process_hub_core::driver::{
    CallKey, ChildEvent, DialFailure, Effect, ExitReason, Input, Lane, LinkEvent, LoadSample, Packet, Queued, Reply,
    Request, StateUse, StopReason,
};
use process_hub_core::hook::{HookEvent, StartedChild, TopologyChange};
use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, Pid, RequestId, Token};
use process_hub_core::internals::{Message, encode};
use process_hub_core::request::{
    CallError, ChildFailure, Failure, GetOrStartError, GetOrStartOutcome, LeaveHubError, OnFailure, ResetError,
    StartError, StartOptions, StartOutcome, StartResult, Status, StopError, StopOptions, StopOutcome, StopResult,
    Target,
};
use process_hub_core::saved::{RestoreError, SavedPart, SavedState};
use process_hub_core::spec::{ChildSpec, Labels, MetaValue, Metadata, Restart, Role};
use process_hub_core::steering::{
    Change, Copy as ExplainedCopy, Explanation, Hindrance, Move, Obstacle, Plan, Rule, Steer, SteerError, Steered,
};
use process_hub_core::wire;
use smol_str::SmolStr;

/// A rolling 64-bit hash that is the same on every machine. It works word by word, because most values are only a few
/// words long.
pub(super) struct RollingHash {
    state: u64,
    /// Reused for encoding.
    buffer: Vec<u8>,
}

impl RollingHash {
    pub(super) fn new(seed: u64) -> Self {
        Self { state: seed, buffer: Vec::new() }
    }

    pub(super) fn value(&self) -> u64 {
        self.state
    }

    pub(super) fn word(&mut self, word: u64) {
        // Wegman and Carter's multiply-and-fold mixing, as in wyhash: multiply by an odd constant, then XOR the two
        // halves of the 128-bit product.
        let product = u128::from(self.state ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.state = ((product >> 64) as u64 ^ product as u64).wrapping_add(0xd1b5_4a32_d192_ed03);
    }

    fn bytes(&mut self, bytes: &[u8]) {
        for chunk in bytes.chunks(8) {
            let mut word = [0; 8];
            word[..chunk.len()].copy_from_slice(chunk);
            self.word(u64::from_le_bytes(word));
        }
        self.word(bytes.len() as u64);
    }

    /// Hashes the bytes that `encode` writes. If encoding fails, hashes an empty byte string instead.
    fn encoded<E>(&mut self, encode: impl FnOnce(&mut Vec<u8>) -> Result<(), E>) {
        let mut buffer = std::mem::take(&mut self.buffer);
        buffer.clear();
        if encode(&mut buffer).is_err() {
            buffer.clear();
        }
        self.bytes(&buffer);
        self.buffer = buffer;
    }

    fn list<T: Traced>(&mut self, items: impl IntoIterator<Item = T>) {
        let count = items.into_iter().map(|item| item.trace(self)).count();
        self.word(count as u64);
    }
}

/// A value that is part of the trace.
pub(super) trait Traced {
    fn trace(&self, hash: &mut RollingHash);
}

/// Implements [`Traced`] for each group of types, using the given expression as the body of `trace`.
macro_rules! values {
    ($($($type:ty),+ => |$value:ident, $hash:ident| $body:expr;)+) => {$($(
        impl Traced for $type {
            fn trace(&self, $hash: &mut RollingHash) {
                let $value = self;
                $body;
            }
        }
    )+)+};
}

/// Implements [`Traced`] for structs: the listed fields, in order.
macro_rules! structs {
    ($($type:ident { $($field:tt),+ })+) => {$(
        impl Traced for $type {
            fn trace(&self, hash: &mut RollingHash) {
                $(self.$field.trace(hash);)+
            }
        }
    )+};
}

/// Implements [`Traced`] for enums: the variant's tag, then the listed fields, in order.
macro_rules! enums {
    ($($type:ident { $($tag:literal $variant:ident $(($($item:ident),+))? $({ $($field:ident),+ })?,)+ })+) => {$(
        impl Traced for $type {
            fn trace(&self, hash: &mut RollingHash) {
                match self {
                    $($type::$variant $(($($item),+))? $({ $($field,)+ .. })? => {
                        hash.word($tag);
                        $($($item.trace(hash);)+)?
                        $($($field.trace(hash);)+)?
                    })+
                    #[allow(unreachable_patterns, reason = "only some of the enums are non-exhaustive")]
                    _ => hash.word(255),
                }
            }
        }
    )+};
}

impl<T: Traced + ?Sized> Traced for &T {
    fn trace(&self, hash: &mut RollingHash) {
        (**self).trace(hash);
    }
}

/// Options at their default value are not hashed, so adding an option changes only the traces that use it.
impl Traced for HubOptions {
    fn trace(&self, hash: &mut RollingHash) {
        if self.max_protocol != wire::PROTOCOL {
            hash.word(self.max_protocol.into());
        }
    }
}

impl Traced for Packet {
    fn trace(&self, hash: &mut RollingHash) {
        self.0.trace(hash);
    }
}

impl<T: Traced> Traced for Vec<T> {
    fn trace(&self, hash: &mut RollingHash) {
        hash.list(self);
    }
}

impl<T: Traced> Traced for Option<T> {
    fn trace(&self, hash: &mut RollingHash) {
        hash.word(self.is_some().into());
        if let Some(value) = self {
            value.trace(hash);
        }
    }
}

impl<T: Traced, E: Traced> Traced for Result<T, E> {
    fn trace(&self, hash: &mut RollingHash) {
        (self.as_ref().ok(), self.as_ref().err()).trace(hash);
    }
}

impl<A: Traced, B: Traced> Traced for (A, B) {
    fn trace(&self, hash: &mut RollingHash) {
        self.0.trace(hash);
        self.1.trace(hash);
    }
}

values! {
    () => |_unit, hash| hash.word(0);
    bool, u32 => |number, hash| hash.word((*number).into());
    u64 => |number, hash| hash.word(*number);
    usize => |number, hash| hash.word(*number as u64);
    Duration => |span, hash| (span.as_secs(), span.subsec_nanos()).trace(hash);
    Bytes, Box<[u8]> => |bytes, hash| hash.bytes(bytes);
    str, SmolStr => |text, hash| hash.bytes(text.as_bytes());
    NodeId, HubId, ChildId, Kind => |name, hash| name.as_str().trace(hash);
    (SmolStr, SmolStr, SmolStr) => |texts, hash| hash.list([&texts.0, &texts.1, &texts.2]);
    Labels, Metadata, process_hub_core::request::ChildMapping => |items, hash| hash.list(items.iter());
    Arc<ChildSpec> => |spec, hash| ChildSpec::trace(spec, hash);
    Message => |message, hash| hash.encoded(|out| encode(message, out));
    Box<SavedPart> => |part, hash| hash.encoded(|out| SavedPart::encode(part, out));
    Box<SavedState> => |state, hash| hash.encoded(|out| SavedState::encode(state, out));
    // Hash the settings in their text form, which is also the form that nodes exchange.
    HubConfig => |config, hash| (&config.id, config.fields()).trace(hash);
    // Hash all configuration errors alike, so that rewording one does not change the trace.
    ConfigError => |_error, hash| hash.word(0);
}

structs! {
    Boot { 0 }
    RequestId { 0 }
    Member { node, boot }
    Pid { node, boot, sequence }
    Token { lineage, counter, node, boot }
    CallKey { caller, number }
    ChildSpec { id, kind, args, restart, metadata, requires }
    LoadSample { cpu_permille, run_queue, children, memory_bytes }
    Queued { call, payload }
    StartOptions { wait, timeout, check_existing, on_failure, child_mapping }
    StopOptions { wait, timeout }
    StartResult { status, started, errors, rollback }
    StopResult { status, stopped, errors }
    Failure { id, node, reason }
    StartedChild { id, spec, outcome }
    Explanation { id, rule, owners, copies, obstacles }
    ExplainedCopy { pid, role, serves }
    Plan { moves, total }
    Move { id, from, to }
}

// Inputs. `Message` and `Frame` share a tag, so that a message and its encoded frame hash alike.
enums! {
    Input {
        0 Tick, 1 Message { from, message }, 1 Frame { from, bytes }, 2 Link(event), 3 Request { id, request },
        4 Child { hub, sequence, event }, 5 Altering { hub, wanted }, 6 Load { hub, sample },
        7 Unreadable { hub, id, reason }, 8 DeferMove { hub, sequence, limit }, 9 Cancel { hub, id },
        10 Disk { hub, last }, 11 Persisted { hub, number }, 20 CannotRun { hub, id, reason },
    }
    LinkEvent {
        0 Up { member, addr, dialled, known }, 1 Down { member }, 2 Failed { addr, reason, node }, 3 Congested { member },
        4 Drained { member },
    }
    DialFailure { 0 Refused, 1 Unreachable, 2 Rejected, 3 Myself, 4 Duplicate, }
    ChildEvent {
        0 Started, 1 StartFailed { reason }, 2 Exited { reason }, 3 Replied { call, reply }, 4 Altered { spec },
        5 State { attempt, state, queued }, 6 StateTaken { result }, 7 Refused { call }, 30 Room { free },
        31 ServingBegun { result },
    }
    ExitReason { 0 Normal, 1 Shutdown, 2 Error(reason), 3 Killed, }
    Request {
        0 OpenHub(config, options), 1 Start { hub, children, options }, 2 Stop { hub, ids, options },
        3 Call { hub, to, payload, timeout }, 4 Cast { hub, to, payload }, 5 ResetClusterSize { hub, size },
        6 Restore { hub, part }, 7 Steer { hub, act }, 8 Explain { hub, id }, 9 Plan { hub, change },
        10 LeaveHub { hub, deadline }, 11 Leave { deadline }, 12 GetOrStart { hub, spec, timeout },
        13 TryLeave { hub, deadline, guards_last_copies }, 30 Send { hub, to, payload },
    }
    Target { 0 Child(id), 1 Pid(id, pid), }
    OnFailure { 0 Continue, 1 Rollback, }
    Restart { 0 Permanent, 1 Transient, 2 Temporary, }
    MetaValue { 0 Text(text), 1 Json(text), }
    Steer {
        0 Migrate { id, to, timeout }, 1 Cordon, 2 Uncordon, 3 Drain { deadline }, 4 Undrain, 5 Weight(weight),
        6 Labels(labels), 7 Pause, 8 Resume, 9 Forget { node }, 12 Set { name, value }, 13 Unset { name },
        14 Unpin { id, timeout },
    }
    Change { 0 Join { node, weight, labels }, 1 Leave(node), 2 Weight { node, weight }, }
}

// Effects.
enums! {
    Effect {
        0 Send { to, lane, message }, 1 Dial { addr }, 2 Hangup { member },
        3 Start { hub, spec, pid, token, role, standby }, 4 Stop { hub, id, sequence, why, deadline },
        5 Deliver { hub, id, sequence, call, payload }, 6 Reply { id, reply }, 7 Hook { hub, event },
        8 RegistryChanged { hub, id }, 9 ViewChanged { hub }, 10 SetRole { hub, id, sequence, role, token },
        11 Alter { hub, pid, spec }, 12 SampleLoad { hub }, 13 TakeState { hub, id, sequence, attempt, deadline },
        14 GiveState { hub, id, sequence, state, why, deadline }, 15 Serve { hub, id, sequence, token },
        16 HubClosed { hub }, 17 Persist { number, state }, 30 AwaitRoom { hub, sequence, is_half },
        31 Dropped { hub, id, count }, 32 BeginServing { hub, id, sequence, token },
    }
    Lane { 0 Probe, 1 Hub, 2 State, 3 Mail, }
    Role { 0 Active, 1 Passive, }
    StopReason { 0 Stopped, 1 Moved, 2 Superseded, 3 RolledBack, 4 Locked, 5 Leaving, 6 NotNeeded, }
    StateUse { 0 Handover, 1 Merge { token }, }
    TopologyChange { 0 NodeUp, 1 NodeDown, }
    HookEvent {
        0 PreNodeJoin { node }, 1 PostNodeJoin { node }, 2 PreNodeLeave { node }, 3 PostNodeLeave { node },
        4 PreRedistribution { event, nodes }, 5 PostRedistribution { event, nodes }, 6 PreChildrenStart { children },
        7 PostChildrenStart { children }, 8 ChildRegistered { id, pid }, 9 ChildUnregistered { id, pid },
        10 ChildPidUpdated { id, pid }, 11 PreChildrenRedistribution { event, node, children },
        12 ChildrenForwarded { node, children }, 13 MigrationCompleted { node, children },
        14 ChildSuperseded { id, pid, winner }, 15 ChildStartFailed { id, reason }, 16 RestartIntensityReached { id },
        17 HandoverDelivered { node, children }, 18 MigrationDeferred { id, node }, 19 MigrationFailed { id, node },
        20 ChildRoleChanged { id, pid, role }, 21 ScoreboardUpdated { node, scoreboard }, 22 CoordinatorShutdown { reason },
        23 ConfigMismatch { node, fields }, 24 QuorumLost { members, needed }, 25 QuorumRegained { members },
        26 JoinerRefused { node, names }, 27 NameForgotten { by }, 28 SettingsChanged { fields },
        29 ChildMetadataChanged { id, metadata },
    }
}

// Replies.
enums! {
    Reply {
        0 Opened(result), 1 Start(result), 2 Stop(result), 3 Call(result), 4 Cast(result), 5 Reset(result), 6 Left(count),
        7 HubLeft(result), 8 Restored(result), 9 Steered(result), 10 Explained(result), 11 Planned(result),
        12 GetOrStart(result),
    }
    GetOrStartOutcome { 0 Found, 1 Started, }
    GetOrStartError {
        0 UnknownHub(hub), 1 Locked(hub), 2 OtherKind(id, kind), 3 Failed(id, reason), 4 Timeout(id),
        5 Overloaded(count),
    }
    StartOutcome { 0 Initiated, 1 Done(result), }
    StopOutcome { 0 Initiated, 1 Done(result), }
    Status { 0 Ok, 1 Error, }
    ChildFailure { 0 AlreadyStarted, 1 StartFailed(reason), 2 Timeout, 3 Stopped, 4 Superseded, 5 NotFound, 6 NodeDown, }
    StartError {
        0 NoChildren, 1 AlreadyStarted(ids), 2 TooLarge { id, len, limit }, 3 MissingChildMapping(hub),
        4 InvalidChildMapping(text), 5 ChildMappingMismatch(id), 6 ChildReplicationMismatch { id, nodes, copies },
        7 UnknownHub(hub), 8 Locked(hub), 9 Joining(hub), 10 Leaving, 11 Overloaded(count), 12 TimedOut,
    }
    StopError { 0 NoChildren, 1 UnknownHub(hub), 2 Locked(hub), 3 Joining(hub), 4 Leaving, 5 Overloaded(count), 6 TimedOut, }
    CallError {
        0 NotFound(id), 1 UnknownHub(hub), 2 Overloaded(id), 3 TooLarge { len, limit }, 4 Timeout(id), 5 Gone(id),
        6 Failed(id, reason), 7 Locked(hub),
    }
    ResetError { 0 UnknownHub(hub), 1 NoQuorum(hub), 2 OutOfRange(size), }
    LeaveHubError { 0 UnknownHub(hub), }
    RestoreError { 0 UnknownHub(hub), 1 OtherHub { hub, of }, 2 OutOfOrder { begins, expected }, }
    Steered { 0 Done, 1 Migrated(pid), 2 Drained(count), 3 Dropped(count), }
    SteerError {
        0 UnknownHub(hub), 1 NotFound(id), 2 NotAMember(node), 3 SameNode { id, node }, 4 Draining, 5 Joining(hub), 6 Leaving,
        7 NoTargetNodes, 8 Locked(hub), 9 Timeout(id), 10 Unanswered(id), 11 TooHeavy(weight), 12 BadLabels,
        13 Superseded(id), 14 StillHere(node), 15 UnknownName(node), 16 Overloaded(count), 17 Unreadable { id, node, reason },
        18 BadSetting(error), 19 Hindered(hindrance), 20 NotSaved, 21 PinNeeded(id),
    }
    Hindrance {
        0 OtherWishes(nodes), 1 MembersLost(nodes), 2 NodesAway(count), 4 Locked,
        5 NoQuorum { members, needed }, 6 TooManyNames { names, most },
    }
    Rule { 0 Ring { hash }, 1 Mapping(nodes), 2 Balancer(nodes), 3 Assigned { nodes, by }, 4 Unassigned, 5 Other, }
    Obstacle {
        0 Locked, 1 NoOwner, 2 ViewIncomplete(nodes), 3 Paused, 5 Occupied(node), 6 BackOff, 7 Deferred, 8 Queued,
        9 Starting(node), 10 Failed { node, reason }, 11 OtherSettings { node }, 12 AwaitsNode(node),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hash(value: &impl Traced) -> u64 {
        let mut hash = RollingHash::new(0);
        value.trace(&mut hash);
        hash.value()
    }

    #[test]
    fn a_message_hashes_like_its_frame() {
        let from = |boot| Member { node: NodeId::new("n1").unwrap(), boot: Boot(boot) };
        let mut bytes = Vec::new();
        encode(&Message::Keepalive, &mut bytes).unwrap();
        let message = |boot| hash(&Input::Message { from: from(boot), message: Packet::KEEPALIVE });
        assert_eq!(message(1), hash(&Input::Frame { from: from(1), bytes: bytes.into() }));
        assert_ne!(message(1), message(2));
    }
}
