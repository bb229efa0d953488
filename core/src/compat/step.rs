//! The frozen (deprecated) methods that feed inputs to a node or a hub.

use alloc::format;
use alloc::vec::Vec;

use super::effect::Effects;
use super::input::{ChildEvent, Input, Request};
use super::message::HubMessage;
use crate::config::ConfigError;
use crate::coordinator::{self, Hub};
use crate::driver::{self, LoadSample, Packet};
use crate::id::{Member, RequestId};
use crate::node::Node;
use crate::time::Time;
use crate::wire::versions_up_to;

#[derive(Clone, Debug, PartialEq)]
#[deprecated(note = "use `internals::HubInput`")]
pub enum HubInput {
    Tick,
    MemberUp(Member),
    MemberDown(Member),
    MemberLeft(Member),
    Reachable(Member),
    Raised(Member),
    Message { from: Member, body: HubMessage },
    Relayed { origin: Member, body: HubMessage },
    Request { id: RequestId, request: Request },
    Child { sequence: u64, event: ChildEvent },
    Load(LoadSample),
    Leave,
    Close,
    Congested(Member),
    Drained(Member),
    Altering { wanted: bool },
}

impl HubInput {
    /// Converts this input to the current type; `None` for a message that exceeds the limits of the wire.
    fn raise(self) -> Option<coordinator::HubInput> {
        Some(match self {
            Self::Tick => coordinator::HubInput::Tick,
            Self::MemberUp(member) => coordinator::HubInput::MemberUp(member),
            Self::MemberDown(member) => coordinator::HubInput::MemberDown(member),
            Self::MemberLeft(member) => coordinator::HubInput::MemberLeft(member),
            Self::Reachable(member) => coordinator::HubInput::Reachable(member),
            Self::Raised(member) => coordinator::HubInput::Raised(member),
            Self::Message { from, body } => coordinator::HubInput::Message { from, body: body.raise()? },
            Self::Relayed { origin, body } => coordinator::HubInput::Relayed { origin, body: body.raise()? },
            Self::Request { id, request } => coordinator::HubInput::Request { id, request: request.into() },
            Self::Child { sequence, event } => coordinator::HubInput::Child { sequence, event: event.into() },
            Self::Load(sample) => coordinator::HubInput::Load(sample),
            Self::Leave => coordinator::HubInput::Leave,
            Self::Close => coordinator::HubInput::Close,
            Self::Congested(member) => coordinator::HubInput::Congested(member),
            Self::Drained(member) => coordinator::HubInput::Drained(member),
            Self::Altering { wanted } => coordinator::HubInput::Altering { wanted },
        })
    }
}

impl Node {
    /// Like [`Node::step`], but with the deprecated `Input` and `Effects` types.
    #[doc(hidden)]
    #[deprecated(note = "use `Node::step`")]
    pub fn handle(&mut self, now: Time, input: Input, effects: &mut Effects) {
        let mut new = driver::Effects::new();
        self.step(now, input.into(), &mut new);
        effects.extend(new);
    }
}

impl Hub {
    /// Processes one input in one step of the hub, using the deprecated input and effect types.
    #[doc(hidden)]
    #[deprecated(note = "use `Hub::step`")]
    pub fn handle(&mut self, now: Time, input: HubInput, effects: &mut Effects) {
        self.handle_all(now, [input], effects);
    }

    /// Processes several inputs in one step of the hub, using the deprecated input and effect types.
    #[doc(hidden)]
    #[deprecated(note = "use `Hub::step_all`")]
    pub fn handle_all(&mut self, now: Time, inputs: impl IntoIterator<Item = HubInput>, effects: &mut Effects) {
        let mut new = driver::Effects::new();
        self.step_all(now, inputs.into_iter().filter_map(HubInput::raise), &mut new);
        effects.extend(new);
    }
}

impl Input {
    /// Builds an input that limits the protocol version of the hubs that the node `me` opens afterwards. The input is a
    /// keep-alive from the node to itself, encoded in version `max_protocol`.
    #[deprecated(note = "use `HubOptions::max_protocol`")]
    pub fn max_protocol(me: Member, max_protocol: u16) -> Result<Input, ConfigError> {
        versions_up_to(max_protocol)?;
        let mut bytes = Vec::new();
        Packet::KEEPALIVE
            .encode(max_protocol, &mut bytes)
            .map_err(|error| ConfigError::new("max_protocol", max_protocol, &format!("{error}")))?;
        Ok(Input::Frame { from: me, bytes: bytes.into() })
    }
}

/// Returns the protocol version in `frame` if [`Input::max_protocol`] made that frame for the node `me`; otherwise
/// `None`.
pub(crate) fn max_protocol(me: &Member, from: &Member, frame: &[u8]) -> Option<u16> {
    match frame {
        [first, 0] if from == me => crate::wire::version::of_first_byte(*first),
        _ => None,
    }
}
