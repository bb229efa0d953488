//! Calls and pumps of one embedded node. The size is the number of children.

use std::time::Duration;

use process_hub::core::config::NodeConfig;
use process_hub::core::driver::{Effect, Reply};
use process_hub::core::id::Boot;
use process_hub::core::links::LinkId;
use process_hub::core::wire::Cookie;
use process_hub_embed::{Children, Embedded, Instance, Setup, SocketEvent, Sockets};

use super::cluster::{BATCH, config};
use super::lifecycle::spawn_actors;
use super::run::Run;
use super::table::Beside::{Figure, Smaller};
use super::table::Unit::Time;
use super::{Group, LIMIT, tally};
use crate::Result;
use crate::echo::{Address, Echo};

/// The node's clock is virtual. It advances by this much in a pump that has nothing to answer.
const STEP: Duration = Duration::from_millis(1);
/// This many pumps finish the work of any request.
const SETTLING_PUMPS: usize = 100;

pub const GROUP: Group = Group {
    size: 2_000,
    odd_size: 3_000,
    ours: &["embedded"],
    peers: &["kameo-calls"],
    rows: &[
        ("embedded call", "embedded-call", Time, Figure("kameo-call", "kameo")),
        ("embedded pump at rest", "embedded-rest", Time, Smaller),
    ],
};

type Outcome<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Children that count their starts, and reply with their message.
struct Echoes;

impl Children for Echoes {
    type Child = ();

    fn start(&mut self, _: &Instance) -> Outcome<()> {
        tally::add_one();
        Ok(())
    }

    fn handle(&mut self, (): &mut (), message: &[u8]) -> Outcome<Vec<u8>> {
        Ok(message.into())
    }

    fn save(&mut self, (): &mut ()) -> Outcome<Vec<u8>> {
        Ok(Vec::new())
    }

    fn load(&mut self, (): &mut (), _: &[u8]) -> Outcome<()> {
        Ok(())
    }
}

struct NoSockets;

impl Sockets for NoSockets {
    fn accept(&mut self, _: &mut dyn FnMut() -> Option<LinkId>) {}

    fn poll(&mut self, _: &mut dyn FnMut(SocketEvent<'_>)) {}

    fn connect(&mut self, _: LinkId, _: &str) {}

    fn write(&mut self, _: LinkId, _: &[u8]) -> usize {
        0
    }

    fn close(&mut self, _: LinkId) {}
}

pub async fn ours(run: Run) -> Result<()> {
    let ids = run.ids()?;
    let payload = run.payload();

    let settings = NodeConfig::new("n1".parse()?, "n1");
    let cookie = Cookie::new("the secret of a node without sockets")?;
    let setup = Setup::with_seed(settings, config()?, cookie, Boot(1), [1; 32]);
    let mut node = Embedded::without_disk(setup)?;
    settle(&mut node)?;

    for batch in run.specs::<Echo>()?.chunks(BATCH) {
        node.start(batch.iter().cloned());
        settle(&mut node)?;
    }
    assert_eq!(tally::total(), run.size);

    let call = async |number: usize| {
        node.call(ids[number].clone(), payload.clone(), LIMIT);
        assert_eq!(pump(&mut node, Duration::ZERO)?, 1);
        Ok(())
    };
    run.repeat("embedded-call", 1, call).await?;

    let rest = async |_| {
        assert_eq!(pump(&mut node, STEP)?, 0);
        Ok(())
    };
    run.repeat("embedded-rest", 1, rest).await
}

pub async fn kameo(run: Run) -> Result<()> {
    let actors = spawn_actors(run).await?;
    let payload = run.payload();

    let call = async |number: usize| {
        assert_eq!(actors[number].echo(payload.clone()).await.len(), payload.len());
        Ok(())
    };
    run.repeat("kameo-call", 1, call).await
}

/// Returns the number of calls that have succeeded.
fn pump(node: &mut Embedded<()>, elapsed: Duration) -> Result<usize> {
    let now = node.now() + elapsed;
    let effects = node.pump(now, &mut NoSockets, &mut Echoes)?;

    let is_answer = |effect: &&Effect| matches!(effect, Effect::Reply { reply: Reply::Call(Ok(_)), .. });
    Ok(effects.iter().filter(is_answer).count())
}

fn settle(node: &mut Embedded<()>) -> Result<()> {
    for _ in 0..SETTLING_PUMPS {
        pump(node, STEP)?;
    }
    Ok(())
}
