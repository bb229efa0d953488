use std::borrow::Cow;

use futures_util::stream;
use process_hub::Restart;
use process_hub::prelude::*;

use super::{TIMEOUT, json, start};

struct Game {
    score: u32,
    spectators: Vec<Responder<u32>>,
}

#[process_hub::child(kind = "game", handover = false, rename_all = "camelCase")]
impl Game {
    const RESTART: Restart = Restart::Transient;
    type Event = u32;

    async fn start(score: u32, bonus: u32) -> Result<Self, &'static str> {
        Ok(Self {
            score: score.checked_add(bonus).ok_or("too many points")?,
            spectators: Vec::new(),
        })
    }

    #[call]
    fn add(&mut self, add: u32) -> u32 {
        self.score += add;
        for spectator in self.spectators.drain(..) {
            spectator.send(self.score);
        }
        self.score
    }

    #[call]
    async fn next_score(&mut self, spectator: Responder<u32>, ctx: &mut Context<Self>) {
        self.spectators.push(spectator);
        ctx.set_timer("add", std::time::Duration::ZERO, GameMessage::Add(10));
    }

    #[call]
    fn count_up(&self, ctx: &mut Context<Self>) -> Streamed<u32> {
        ctx.stream(stream::iter([1, self.score]))
    }
}

#[derive(Default)]
struct Counter(u32);

#[process_hub::child(kind = "counter", handover = false, reply = u32)]
impl Counter {
    #[call(untagged)]
    fn add(&mut self, amount: u32) -> u32 {
        self.0 += amount;
        self.0
    }
}

#[tokio::test]
async fn a_child_replies_at_once_or_later_or_with_a_stream() {
    let (_node, hub) = start(|hub| hub.child::<Game>().child::<Counter>().durable::<shop::kinds::Item>()).await;
    let game = hub.get_or_start::<Game>("g", (1, 2)).await.unwrap().with_timeout(TIMEOUT);
    assert_eq!((game.add(4).await.unwrap(), game.next_score().await.unwrap()), (7, 17));
    let mut numbers = game.count_up().await.unwrap();
    assert_eq!((numbers.next().await.unwrap().unwrap(), numbers.next().await.unwrap().unwrap()), (1, 17));
    let refused = hub.get_or_start::<Game>("h", (u32::MAX, 1)).await.unwrap_err();
    assert!(format!("{refused:?}").contains("too many points"), "{refused:?}");

    let counter = hub.get_or_start::<Counter>("c", ()).await.unwrap().with_timeout(TIMEOUT);
    assert_eq!((counter.add(2).await.unwrap(), counter.call(3).await.unwrap()), (2, 5));
}

#[derive(Default)]
struct Sign;

#[process_hub::child(kind = "sign")]
impl Sign {
    #[call]
    fn text(&self) -> Cow<'static, str> {
        Cow::Borrowed("open")
    }
}

#[tokio::test]
async fn a_spawned_task_joins_calls_whose_replies_have_a_lifetime() {
    let (_node, hub) = start(|hub| hub.child::<Sign>().durable::<shop::kinds::Item>()).await;
    let sign = hub.get_or_start::<Sign>("s", ()).await.unwrap().with_timeout(TIMEOUT);
    let (first, second) = tokio::spawn(async move { tokio::join!(sign.text(), sign.text()) })
        .await
        .unwrap();
    assert_eq!([first.unwrap(), second.unwrap()], ["open"; 2]);
}

#[test]
fn options_and_constants_apply() {
    assert_eq!(json(GameMessage::NextScore), r#""nextScore""#);
    assert_eq!(Game::RESTART, Restart::Transient);
}

#[derive(Default)]
struct Session;

#[process_hub::child(kind = "session", mailbox = 8, idle = Session::IDLE_TIMEOUT)]
impl Session {
    const IDLE_TIMEOUT: std::time::Duration = TIMEOUT;

    #[call]
    fn touch(&mut self) {}
}

#[test]
fn options_set_the_mailbox_and_the_idle_time() {
    assert_eq!((Session::MAILBOX_CAPACITY, <Session as Child>::IDLE_TIMEOUT), (Some(8), Some(TIMEOUT)));
    assert_eq!((Game::MAILBOX_CAPACITY, Game::IDLE_TIMEOUT), (None, None));
}

#[derive(Default)]
struct Door;

#[process_hub::child(kind = "door")]
impl Door {
    #[call]
    fn open(&self, has_key: bool) -> Result<(), String> {
        if has_key { Ok(()) } else { Err("locked".to_owned()) }
    }

    #[call]
    fn knock(&self, responder: Responder<Result<(), u32>>) {
        responder.send(Err(1));
    }

    #[call]
    fn ring(&self, responder: Responder<()>) {
        responder.fail("nobody is in");
    }
}

#[tokio::test]
async fn the_node_counts_the_errors_of_methods() {
    let (node, hub) = start(|hub| hub.child::<Door>().durable::<shop::kinds::Item>()).await;
    let door = hub.get_or_start::<Door>("d", ()).await.unwrap().with_timeout(TIMEOUT);
    door.open(true).await.unwrap().unwrap();
    door.open(false).await.unwrap().unwrap_err();
    door.knock().await.unwrap().unwrap_err();
    assert!(door.ring().await.unwrap_err().to_string().contains("nobody is in"));
    assert_eq!(node.stats().error_replies, 2);
}
