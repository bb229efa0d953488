//! The frozen (deprecated) methods of [`Links`] and [`SendQueue`], and the special `Pid` that addresses a peer's driver
//! instead of a child.

use alloc::vec::Vec;

use super::effect::Effect;
use super::input::Input;
use super::message::Message;
use crate::driver::{Lane, Packet};
use crate::id::{Member, Pid};
use crate::links::{Links, Pushed, SendQueue};
use crate::node::Node;
use crate::time::Time;

impl Links {
    /// Like [`Links::next_input`], but returns the deprecated `Input` type.
    #[doc(hidden)]
    #[deprecated(note = "use `Links::next_input`")]
    pub fn input(&mut self) -> Option<Input> {
        self.next_input().map(Input::carrying)
    }

    /// Like [`Links::apply`], but with the deprecated `Effect` type.
    #[doc(hidden)]
    #[deprecated(note = "use `Links::apply`")]
    pub fn carry_out(&mut self, now: Time, node: &Node, effect: Effect) -> Option<Effect> {
        self.apply(now, node, effect.into())?.try_into().ok()
    }
}

impl SendQueue {
    /// Like [`SendQueue::enqueue`], but takes the deprecated `Message` type.
    #[doc(hidden)]
    #[deprecated(note = "use `SendQueue::enqueue`")]
    pub fn push(&mut self, lane: Lane, message: Message) -> Pushed {
        Packet::try_from(&message).map_or(Pushed::Dropped, |packet| self.enqueue(lane, packet))
    }

    /// Like [`SendQueue::dequeue`], but yields the deprecated `Message` type.
    #[doc(hidden)]
    #[deprecated(note = "use `SendQueue::dequeue`")]
    pub fn take(&mut self, room: usize, into: &mut Vec<Message>) -> bool {
        let mut packets = Vec::new();
        let drained = self.dequeue(room, &mut packets);
        into.extend(packets.iter().map(Message::from));
        drained
    }
}

impl Pid {
    /// A sequence number that no instance has. A call to a pid with this number goes to the pid's node like any other
    /// call, but that node's driver answers it.
    #[doc(hidden)]
    #[deprecated(note = "use `Request::GetOrStart`")]
    pub const DRIVER: u64 = u64::MAX;

    /// The member whose driver this pid addresses; `None` for the pid of an ordinary instance.
    pub(crate) fn driver(&self) -> Option<Member> {
        (self.sequence == Self::DRIVER).then(|| self.member())
    }
}
