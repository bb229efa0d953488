//! A child with a state and timers moves between releases, and callers meet new methods and replies.

use std::time::Duration;

use process_hub::prelude::*;
use process_hub::release::Release;
use process_hub::{CodecError, NodeHandle, OldArgs};
use serde::{Deserialize, Serialize};

use super::{LONG, hub, ignored_arguments, nodes, until};

const TICK: Duration = Duration::from_millis(20);

mod first {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Game {
        score: u32,
    }

    #[process_hub::child(kind = "game", handover)]
    impl Game {
        fn start(score: u32) -> Self {
            Self { score }
        }

        #[call]
        fn add(&mut self, points: u32) -> u32 {
            self.score += points;
            self.score
        }

        #[call]
        fn tick(&mut self, ctx: &mut Context<Self>) {
            ctx.set_interval("tick", TICK, GameMessage::Add(1));
        }
    }
}

/// Each signature and the state have gained an `Option`.
mod second {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Game {
        score: u32,
        mode: Option<String>,
    }

    #[process_hub::child(kind = "game", handover)]
    impl Game {
        fn start(score: u32, mode: Option<String>) -> Self {
            Self { score, mode }
        }

        #[call]
        fn add(&mut self, points: u32, _reason: Option<String>) -> u32 {
            self.score += points;
            self.score
        }

        #[call]
        fn tick(&mut self, ctx: &mut Context<Self>) {
            ctx.set_interval("tick", TICK, GameMessage::Add { points: 1, reason: Some("time".into()) });
        }
    }
}

/// A changed reply, a new method, and arguments that the kind converts.
mod third {
    use super::*;

    #[derive(Serialize, Deserialize)]
    pub(super) struct Game {
        score: u32,
    }

    #[process_hub::child(kind = "game", handover)]
    impl Game {
        fn start(score: u32, bonus: Option<u32>) -> Self {
            Self { score: score + bonus.unwrap_or(0) }
        }

        fn migrate_args(old: OldArgs<'_>) -> Option<(u32, Option<u32>)> {
            old.read().ok().map(|score| (score, Some(100)))
        }

        #[call]
        fn add(&mut self, points: u32) -> String {
            self.score += points;
            self.score.to_string()
        }

        #[call]
        fn tick(&mut self) {}

        #[call]
        fn reset(&mut self) {
            self.score = 0;
        }
    }
}

async fn hubs<New: Child>([old, new]: &[NodeHandle; 2]) -> [Hub; 2] {
    let old = hub(old, "games").child::<first::Game>().start().await.unwrap();
    let new = hub(new, "games").child::<New>().start().await.unwrap();
    until("both share the hub", async || old.members().len() == 2 && new.readiness().is_ok()).await;
    [old, new]
}

async fn move_to(hub: &Hub) {
    let id = ChildId::new("chess").unwrap();
    if hub.child(&id).pid().is_none_or(|pid| pid.node != hub.member().node) {
        hub.operator().migrate(&id, &hub.member().node, LONG).await.unwrap();
    }
}

#[tokio::test]
async fn arguments_state_and_timers_follow_a_child_in_both_directions() {
    let deployed = Release::new().child::<first::Game>().describe().unwrap();
    assert_eq!(Release::new().child::<second::Game>().check(&deployed), Ok(()));

    let nodes = nodes().await;
    let [old, new] = hubs::<second::Game>(&nodes).await;
    let game = old
        .get_or_start::<first::Game>("chess", 1_000)
        .await
        .unwrap()
        .with_timeout(LONG);
    let score = async || first::GameCalls::add(&game, 0).await.unwrap();

    // Each node sets the interval in its own form, and the other node goes on with that message.
    for (from, to) in [(&old, &new), (&new, &old)] {
        move_to(from).await;
        first::GameCalls::tick(&game).await.unwrap();
        let before = score().await;

        move_to(to).await;
        let after = score().await;
        assert!(before >= 1_000 && after >= before);
        until("the interval ticks on the other node", async || score().await > after + 1).await;
    }

    assert_eq!(ignored_arguments(&old), ["game `chess` has ignored the argument `reason` of a timer's message"]);
    assert_eq!(ignored_arguments(&new), [""; 0]);
}

#[tokio::test]
async fn a_surplus_argument_of_a_start_is_reported() {
    let node = Node::builder("old").listen("127.0.0.1:0").start().await.unwrap();
    let hub = hub(&node, "games").child::<first::Game>().start().await.unwrap();
    let spec = ChildSpec::of::<second::Game>("chess", (5, Some("blitz".into()))).unwrap();
    hub.start_child(spec).await.unwrap().unwrap();

    assert_eq!(ignored_arguments(&hub), ["game `chess` has ignored argument 2 of its start"]);
}

#[tokio::test]
async fn a_new_method_is_unhandled_and_a_changed_reply_is_handled() {
    let deployed = Release::new().child::<first::Game>().describe().unwrap();
    let problems = Release::new().child::<third::Game>().check(&deployed).unwrap_err();
    let mut places = Vec::from_iter(problems.list().iter().map(|problem| problem.place.as_str()));
    places.dedup();
    assert_eq!(places, ["game/message::reset", "game/reply::add", "game/reply::reset"], "{problems}");

    let nodes = nodes().await;
    let [old, new] = hubs::<third::Game>(&nodes).await;
    let from_old = old.get_or_start::<first::Game>("chess", 5).await.unwrap().with_timeout(LONG);
    let from_new = new
        .get_or_start::<third::Game>("chess", (5, None))
        .await
        .unwrap()
        .with_timeout(LONG);
    let is_unreadable_reply =
        |error: CallError| matches!(error, CallError::Codec(CodecError::Decode(_))) && error.may_have_been_handled();

    move_to(&old).await;
    let before = first::GameCalls::add(&from_old, 0).await.unwrap();
    let unknown = third::GameCalls::reset(&from_new).await.unwrap_err();
    assert!(matches!(unknown, CallError::Refused(CallRefusal::Failed(..))), "{unknown:?}");
    assert!(unknown.is_undecodable() && !unknown.may_have_been_handled(), "{unknown}");
    assert!(is_unreadable_reply(third::GameCalls::add(&from_new, 1).await.unwrap_err()));

    move_to(&new).await;
    assert!(is_unreadable_reply(first::GameCalls::add(&from_old, 1).await.unwrap_err()));
    assert_eq!(third::GameCalls::add(&from_new, 0).await.unwrap(), (before + 2).to_string());
    third::GameCalls::reset(&from_new).await.unwrap();
}

#[tokio::test]
async fn the_conversion_of_a_kind_comes_before_the_rule_for_parameters() {
    let node = Node::builder("old").listen("127.0.0.1:0").start().await.unwrap();
    let hub = hub(&node, "games").child::<third::Game>().start().await.unwrap();
    let spec = ChildSpec::of::<first::Game>("chess", 5).unwrap();
    hub.start_child(spec).await.unwrap().unwrap();

    let game = hub.child_ref::<third::Game>("chess").unwrap().with_timeout(LONG);
    assert_eq!(third::GameCalls::add(&game, 0).await.unwrap(), "105");
}
