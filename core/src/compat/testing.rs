//! The helpers of [`driver::testing`], adapted to the frozen (deprecated) driver types.

use alloc::vec::Vec;

use super::effect::Reply;
use super::input::{Input, Request};
use super::message::{HubMessage, Message};
use crate::config::HubConfig;
pub use crate::driver::testing::{Draw, Due, Network, Newest, Power, hub, name};
use crate::driver::{self, Packet, testing};
use crate::id::{Addr, Boot, Member, NodeId};
use crate::time::Time;

#[deprecated(note = "use `driver::testing::Host`")]
pub type Host = testing::HostOf<Traffic, Reply>;

#[derive(Clone, Debug)]
#[deprecated(note = "use `driver::testing::Traffic`")]
pub enum Traffic {
    Send(Member, Message),
    Dial(Addr),
    Hangup(Member),
}

convert! {
    Traffic, testing::Traffic;
    same: Dial(addr), Hangup(member);
    up: {
        Traffic::Send(to, message) => testing::Traffic::Send(to, Packet::try_from(&message).unwrap_or(Packet::KEEPALIVE)),
    }
    down: {
        testing::Traffic::Send(to, packet) => Traffic::Send(to, Message::from(&packet)),
    }
}

#[deprecated(note = "use `driver::testing::Machine`")]
pub trait Machine {
    fn member(&self) -> &Member;
    fn known_boot(&self, node: &NodeId) -> Option<Boot>;
    fn next_timeout(&self) -> Option<Time>;
    fn handle(&mut self, now: Time, input: Input);
    fn take_traffic(&mut self) -> Vec<Traffic>;
}

impl<M: Machine> testing::Machine for M {
    fn member(&self) -> &Member {
        Machine::member(self)
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        Machine::known_boot(self, node)
    }

    fn next_timeout(&self) -> Option<Time> {
        Machine::next_timeout(self)
    }

    fn handle(&mut self, now: Time, input: driver::Input) {
        Machine::handle(self, now, Input::carrying(input));
    }

    fn take_traffic(&mut self) -> Vec<testing::Traffic> {
        Machine::take_traffic(self).into_iter().map(Into::into).collect()
    }
}

impl Machine for Host {
    fn member(&self) -> &Member {
        self.node.member()
    }

    fn known_boot(&self, node: &NodeId) -> Option<Boot> {
        self.node.known_boot(node)
    }

    fn next_timeout(&self) -> Option<Time> {
        self.node.next_timeout()
    }

    fn handle(&mut self, now: Time, input: Input) {
        self.step_at(now, input.into());
    }

    fn take_traffic(&mut self) -> Vec<Traffic> {
        self.settle()
    }
}

/// Calls `draw` until it generates a value that the frozen (deprecated) types can represent. The loop terminates
/// because, once the fuzzer's bytes are used up, each draw yields the first enum variant, which the frozen types also
/// have.
fn frozen<T>(mut draw: impl FnMut() -> Option<T>) -> T {
    loop {
        if let Some(value) = draw() {
            return value;
        }
    }
}

#[doc(hidden)]
impl Draw<'_> {
    #[deprecated(note = "use `Draw::start_request`")]
    pub fn start(&mut self, host: &mut Host) -> Request {
        frozen(|| self.start_request(host).try_into().ok())
    }

    #[deprecated(note = "use `Draw::stop_request`")]
    pub fn stop(&mut self) -> Request {
        frozen(|| self.stop_request().try_into().ok())
    }

    #[deprecated(note = "use `Draw::any_other_request`")]
    pub fn other_request(&mut self, host: &Host) -> Request {
        frozen(|| self.any_other_request(host).try_into().ok())
    }

    #[deprecated(note = "use `Draw::packet`")]
    pub fn message(&mut self, config: &HubConfig, me: &Member) -> Message {
        Message::from(&self.packet(config, me))
    }

    #[deprecated(note = "use `Draw::hub_message`")]
    pub fn said(&mut self, config: &HubConfig) -> HubMessage {
        frozen(|| {
            let body = self.hub_message(config);
            match Message::from(&Packet(crate::protocol::Message::Hub { hub: hub(), body })) {
                Message::Hub { body, .. } => Some(body),
                _ => None,
            }
        })
    }
}

#[doc(hidden)]
impl Newest {
    #[deprecated(note = "use `Newest::distrust`")]
    pub fn doubt(&mut self, message: &Message) {
        if let Ok(packet) = &Packet::try_from(message) {
            self.distrust(packet);
        }
    }

    #[deprecated(note = "use `Newest::can_shrink`")]
    pub fn may_shrink(input: &Input) -> bool {
        Self::can_shrink(&input.clone().into())
    }
}
