//! The effects and replies of the frozen (deprecated) driver interface, and their conversions.

use alloc::sync::Arc;
use alloc::vec::{self, Vec};
use core::fmt::{self, Write};
use core::hash::{Hash, Hasher};
use core::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;
use xxhash_rust::xxh3::Xxh3;

use super::message::{Message, StateUse};
use crate::config::ConfigError;
use crate::driver::{self, CallKey, Lane, Packet, StopReason};
use crate::hook::HookEvent;
use crate::id::{Addr, ChildId, HubId, Member, Pid, RequestId, Token};
use crate::request::{CallError, LeaveHubError, ResetError, StartError, StartOutcome, StopError, StopOutcome};
use crate::saved::RestoreError;
use crate::spec::{ChildSpec, Role};
use crate::steering::{Explanation, Plan, SteerError, Steered};

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use `driver::Effect`")]
pub enum Effect {
    Send { to: Member, lane: Lane, message: Message },
    Dial { addr: Addr },
    Hangup { member: Member, reason: SmolStr },
    Start { hub: HubId, spec: Arc<ChildSpec>, pid: Pid, token: Token, role: Role, standby: bool },
    TakeState { hub: HubId, id: ChildId, sequence: u64, attempt: u32, deadline: Duration },
    GiveState { hub: HubId, id: ChildId, sequence: u64, state: Bytes, why: StateUse, deadline: Duration },
    Serve { hub: HubId, id: ChildId, sequence: u64, token: Token },
    Alter { hub: HubId, pid: Pid, spec: Arc<ChildSpec> },
    Stop { hub: HubId, id: ChildId, sequence: u64, why: StopReason, deadline: Duration },
    SetRole { hub: HubId, id: ChildId, sequence: u64, role: Role, token: Token },
    Deliver { hub: HubId, id: ChildId, sequence: u64, call: Option<CallKey>, payload: Bytes },
    Reply { id: RequestId, reply: Reply },
    Hook { hub: HubId, event: HookEvent },
    RegistryChanged { hub: HubId, id: ChildId },
    HubClosed { hub: HubId },
    SampleLoad { hub: HubId },
    ViewChanged { hub: Option<HubId> },
}

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use `driver::Reply`")]
pub enum Reply {
    Opened(Result<(), ConfigError>),
    Start(Result<StartOutcome, StartError>),
    Stop(Result<StopOutcome, StopError>),
    Call(Result<Bytes, CallError>),
    Cast(Result<(), CallError>),
    Reset(Result<(), ResetError>),
    Left(u64),
    HubLeft(Result<u64, LeaveHubError>),
    Restored(Result<(), RestoreError>),
    Steered(Result<Steered, SteerError>),
    Explained(Result<Explanation, SteerError>),
    Planned(Result<Plan, SteerError>),
}

convert! {
    Effect, driver::Effect;
    same: Dial { addr }, Hangup { member, reason }, Start { hub, spec, pid, token, role, standby },
        TakeState { hub, id, sequence, attempt, deadline }, GiveState { hub, id, sequence, state, why, deadline },
        Serve { hub, id, sequence, token }, Alter { hub, pid, spec }, Stop { hub, id, sequence, why, deadline },
        SetRole { hub, id, sequence, role, token }, Deliver { hub, id, sequence, call, payload }, Hook { hub, event },
        RegistryChanged { hub, id }, HubClosed { hub }, SampleLoad { hub }, ViewChanged { hub };
    up: {
        // A link would drop a message that cannot be encoded. Send a keep-alive in its place, which does nothing.
        Effect::Send { to, lane, message } => {
            driver::Effect::Send { to, lane, message: Packet::try_from(&message).unwrap_or(Packet::KEEPALIVE) }
        },
        Effect::Reply { id, reply } => driver::Effect::Reply { id, reply: reply.into() },
    }
    down: {
        driver::Effect::Send { to, lane, message } => Effect::Send { to, lane, message: Message::from(&message) },
        driver::Effect::Reply { id, reply } => {
            Effect::Reply { id, reply: reply.try_into().map_err(|reply| driver::Effect::Reply { id, reply })? }
        },
    }
}

convert! {
    Reply, driver::Reply;
    same: Opened(result), Start(result), Stop(result), Call(result), Cast(result), Reset(result), Left(count),
        HubLeft(result), Restored(result), Steered(result), Explained(result), Planned(result);
    up: {}
    down: {}
}

/// Drops the effects that the frozen (deprecated) `Effect` cannot represent. This is safe because a driver may ignore
/// effects that it does not know: see [`driver::Effect`].
impl Extend<driver::Effect> for Effects {
    fn extend<I: IntoIterator<Item = driver::Effect>>(&mut self, effects: I) {
        self.0
            .extend(effects.into_iter().filter_map(|effect| Effect::try_from(effect).ok()));
    }
}

#[derive(Clone, Debug, Default, PartialEq)]
#[deprecated(note = "use `driver::Effects`")]
pub struct Effects(Vec<Effect>);

impl Effects {
    #[must_use]
    pub const fn new() -> Self {
        Self(Vec::new())
    }

    pub fn push(&mut self, effect: Effect) {
        self.0.push(effect);
    }

    pub fn drain(&mut self) -> vec::Drain<'_, Effect> {
        self.0.drain(..)
    }

    pub fn iter(&self) -> core::slice::Iter<'_, Effect> {
        self.0.iter()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl<'a> IntoIterator for &'a Effects {
    type Item = &'a Effect;
    type IntoIter = core::slice::Iter<'a, Effect>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.iter()
    }
}

impl IntoIterator for Effects {
    type Item = Effect;
    type IntoIter = vec::IntoIter<Effect>;
    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}

#[derive(Clone, Default)]
#[deprecated(note = "use `driver::Fingerprint`")]
pub struct Fingerprint(Xxh3);

impl fmt::Debug for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Fingerprint({:016x})", self.value())
    }
}

impl Fingerprint {
    pub fn add(&mut self, effects: &Effects) {
        self.0.write_u64(effects.len() as u64);
        for effect in effects {
            match effect {
                Effect::Send { to, lane, message } => (to, lane, message).hash(&mut self.0),
                // Hash the `Debug` text, because flight records (recordings of a node, for replay) hold hashes of it.
                // The result is dropped because writing into a hash cannot fail.
                other => drop(write!(Words(&mut self.0), "{other:?}")),
            }
        }
    }

    #[must_use]
    pub fn value(&self) -> u64 {
        self.0.digest()
    }
}

struct Words<'a>(&'a mut Xxh3);

impl Write for Words<'_> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.update(text.as_bytes());
        Ok(())
    }
}
