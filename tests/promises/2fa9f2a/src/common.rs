//! The child and the helpers that the asynchronous programs share.

use std::time::{Duration, Instant};

use process_hub::{Child, ChildError, Context, Encoding, Hub, MessageFor, NodeHandle, State};
use process_hub_tcp::{Node, NodeBuilder};
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::{TIMEOUT, hub_config, membership};

/// The counter of the old driver, as a `Child`. Bincode encodes a `u8` as one byte.
pub(crate) struct Byte(u8);

impl Child for Byte {
    const KIND: &'static str = "byte";
    const ENCODING: Encoding = Encoding::Bincode;
    type Args = u8;
    type Message = u8;
    type Reply = u8;

    async fn start(from: u8, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Byte(from))
    }

    async fn handle(&mut self, amount: u8, _: &mut Context<Self>) -> u8 {
        self.0 += amount;
        self.0
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::from_bytes(vec![self.0]).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.bytes()[0];
        Ok(())
    }
}

/// A typed message that adds one.
pub(crate) struct Increment;

impl MessageFor<Byte> for Increment {
    type Reply = u8;

    fn into_message(self) -> u8 {
        1
    }

    fn from_reply(reply: u8) -> Option<u8> {
        Some(reply)
    }
}

/// A node on a free port of loopback that has its name as its only label.
pub(crate) fn builder(name: &str) -> NodeBuilder {
    Node::builder(name).membership(membership()).labels([name])
}

pub(crate) async fn open_hub(node: &NodeHandle) -> Outcome<Hub> {
    Ok(node.hub(hub_config()).child::<Byte>().start().await?)
}

pub(crate) async fn until(goal: &str, mut reached: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    while !reached() {
        assert!(Instant::now() < deadline, "timed out: {goal}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}
