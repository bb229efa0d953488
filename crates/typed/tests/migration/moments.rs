//! A reading of the clock stays right in a state or a timer that moves between nodes of different ages.

use std::time::Duration;

use process_hub_typed::prelude::*;
use process_hub_typed::{Encoding, Moment};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use crate::support::{Network, config, node, until};

const S: Duration = Duration::from_secs(1);

/// Serde buffers such an enum, so the decoder never sees the type of its content.
#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Buffered {
    At { at: Moment },
}

/// Knows its birth from its state, and from an interval's message.
struct Elder<const IS_BINCODE: bool> {
    born_at: Moment,
    told: Option<Moment>,
}

#[derive(Serialize, Deserialize)]
enum Message {
    Repeat,
    BornAt(Moment),
    Age,
}

impl<const IS_BINCODE: bool> Child for Elder<IS_BINCODE> {
    const KIND: &'static str = "elder";
    type Args = ();
    type Message = Message;
    type Reply = (Duration, Option<Duration>);

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self { born_at: ctx.now(), told: None })
    }

    async fn handle(&mut self, message: Message, ctx: &mut Context<Self>) -> Self::Reply {
        match message {
            Message::Repeat => ctx.set_interval("birth", S, Message::BornAt(self.born_at)),
            Message::BornAt(at) => self.told = Some(at),
            Message::Age => {}
        }
        (ctx.now() - self.born_at, self.told.map(|at| ctx.now() - at))
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        if IS_BINCODE {
            State::encoded(&self.born_at, Encoding::Bincode).map(Some)
        } else {
            State::of(&Buffered::At { at: self.born_at }).map(Some)
        }
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.born_at = if IS_BINCODE {
            state.read()?
        } else {
            state.read().map(|Buffered::At { at }| at)?
        };
        Ok(())
    }
}

async fn the_age_survives_moves<const IS_BINCODE: bool>() {
    let network = Network::slow(Duration::from_millis(2));
    let open = async |name| {
        let node = node(&network, name, &["n1"]).await;
        let hub = node.hub(HubConfig { migration: Migration::hot_swap().with_handover(), ..config() });
        (hub.child::<Elder<IS_BINCODE>>().start().await.unwrap(), node)
    };

    let (old, _first) = open("n1").await;
    sleep(20 * S).await;
    let elder = old.get_or_start::<Elder<IS_BINCODE>>("e", ()).await.unwrap();
    let birth = Instant::now();

    // The child is older than the second node's clock.
    sleep(60 * S).await;
    let (young, _second) = open("n2").await;
    until("both are ready", || young.readiness().is_ok() && old.members().len() == 2).await;

    for has_timer in [false, true] {
        if has_timer {
            elder.call(Message::Repeat).await.unwrap();
        }

        for to in [&young, &old] {
            to.operator().migrate(elder.id(), &to.member().node, 10 * S).await.unwrap();
            sleep(2 * S).await;

            let (age, told) = elder.call(Message::Age).await.unwrap();
            assert_eq!(told.is_some(), has_timer);
            for age in [age].into_iter().chain(told) {
                assert!(age.abs_diff(birth.elapsed()) < S / 10, "{age:?} in place of {:?}", birth.elapsed());
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn moments_are_shifted_in_a_buffered_enum() {
    the_age_survives_moves::<false>().await;
}

#[tokio::test(start_paused = true)]
async fn moments_are_shifted_in_bincode() {
    the_age_survives_moves::<true>().await;
}
