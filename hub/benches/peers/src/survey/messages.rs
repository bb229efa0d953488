//! Casts from one sender to one child, and calls between two children. The size is the number of messages.

use std::convert::Infallible;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kameo::actor::{ActorRef, Spawn};
use process_hub::HubBuilder;
use process_hub::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader, BufWriter};
use tokio::net::{TcpListener, TcpStream};

use super::cluster::{Cluster, Outcome, config, node};
use super::run::Run;
use super::table::Beside::Figure;
use super::table::Unit::{Rate, Time};
use super::{Group, LIMIT, tally};
use crate::Result;
use crate::echo::{Address, Echo};

/// The default capacity of a child's mailbox. The actors of kameo get the same.
const MAILBOX: usize = 1_024;
/// Every sender waits after this many casts until all are handled. So no mailbox overflows, whether a cast to a full
/// one would wait or be dropped.
const WINDOW: usize = 500;
const FLOOR: &str = "bare TCP into kameo";

pub const GROUP: Group = Group {
    size: 5_000,
    odd_size: 3_000,
    ours: &["local-messages", "remote-casts"],
    peers: &["kameo-messages"],
    rows: &[
        ("child calls child", "relay", Time, Figure("kameo-relay", "kameo")),
        ("local cast", "cast", Time, Figure("kameo-cast", "kameo")),
        ("remote cast", "remote-cast", Time, Figure("tcp-cast", FLOOR)),
        ("those casts, by the wall clock", "remote-cast-wall", Rate, Figure("tcp-cast-wall", FLOOR)),
        ("remote cast, kind with an idle time", "idle-cast", Time, Figure("tcp-cast", FLOOR)),
        ("those casts, by the wall clock", "idle-cast-wall", Rate, Figure("tcp-cast-wall", FLOOR)),
    ],
};

/// Counts its messages.
struct Sink<const HAS_IDLE_TIME: bool>;

impl<const HAS_IDLE_TIME: bool> Child for Sink<HAS_IDLE_TIME> {
    const KIND: &'static str = if HAS_IDLE_TIME { "idle-sink" } else { "sink" };
    const IDLE_TIMEOUT: Option<Duration> = if HAS_IDLE_TIME { Some(LIMIT) } else { None };
    type Args = ();
    type Message = Bytes;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        Ok(Sink)
    }

    async fn handle(&mut self, _: Bytes, _: &mut Context<Self>) {
        tally::add_one();
    }
}

/// Calls an echo with a payload, as often as a message says.
struct Relay;

impl Child for Relay {
    const KIND: &'static str = "relay";
    type Args = ();
    type Message = (Bytes, usize);
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        Ok(Relay)
    }

    async fn handle(&mut self, (payload, calls): (Bytes, usize), ctx: &mut Context<Self>) {
        let echo = ctx.hub().child_ref::<Echo>("echo").expect("the id is valid");
        call_often(&echo, payload, calls).await;
    }
}

/// Both a sink and a relay, in kameo.
struct Peer(ActorRef<Echo>);

impl kameo::Actor for Peer {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(peer: Self, _: ActorRef<Self>) -> std::result::Result<Self, Infallible> {
        Ok(peer)
    }
}

impl kameo::message::Message<Bytes> for Peer {
    type Reply = ();

    async fn handle(&mut self, _: Bytes, _: &mut kameo::message::Context<Self, ()>) {
        tally::add_one();
    }
}

impl kameo::message::Message<(Bytes, usize)> for Peer {
    type Reply = ();

    async fn handle(&mut self, (payload, calls): (Bytes, usize), _: &mut kameo::message::Context<Self, ()>) {
        call_often(&self.0, payload, calls).await;
    }
}

async fn call_often(echo: &impl Address, payload: Bytes, calls: usize) {
    for _ in 0..calls {
        assert_eq!(echo.echo(payload.clone()).await.len(), payload.len());
    }
}

fn kinds(hub: HubBuilder) -> HubBuilder {
    hub.child::<Sink<false>>()
        .child::<Sink<true>>()
        .child::<Relay>()
        .child::<Echo>()
}

pub async fn local(run: Run) -> Result<()> {
    let cluster = Cluster::new([node(1)], config()?, kinds).await?;
    let hub = cluster.hub();
    hub.get_or_start::<Echo>("echo", ()).await?;

    let relay = hub.get_or_start::<Relay>("relay", ()).await?.with_timeout(LIMIT);
    let calls = async { Ok(relay.call((run.payload(), run.size)).await?) };
    run.time("relay", run.size, calls).await?;

    cast_to::<Sink<false>>(run, "cast", hub, 0).await
}

pub async fn remote(run: Run) -> Result<()> {
    // A node of weight 0 runs no child.
    let cluster = Cluster::new([node(1).weight(0), node(2)], config()?, kinds).await?;
    cast_to::<Sink<false>>(run, "remote-cast", cluster.hub(), 0).await?;
    cast_to::<Sink<true>>(run, "idle-cast", cluster.hub(), 1).await?;

    assert_eq!(cluster.hub().children().local().count(), 0);
    Ok(())
}

async fn cast_to<C: Child<Args = (), Message = Bytes>>(run: Run, figure: &str, hub: &Hub, number: usize) -> Result<()> {
    let sink = hub.get_or_start::<C>(run.name(number), ()).await?;
    let payload = run.payload();

    let cast_window = async || {
        for _ in 0..WINDOW {
            sink.cast(payload.clone()).await?;
        }
        Ok(())
    };
    time_casts(run, figure, cast_window).await
}

pub async fn kameo(run: Run) -> Result<()> {
    let echo = <Echo as Spawn>::spawn(Echo);
    let peer = Peer::spawn_with_mailbox(Peer(echo), kameo::mailbox::bounded(MAILBOX));
    let payload = run.payload();

    let calls = async { Ok(peer.ask((run.payload(), run.size)).send().await?) };
    run.time("kameo-relay", run.size, calls).await?;

    let tell_window = async || {
        for _ in 0..WINDOW {
            peer.tell(payload.clone()).send().await?;
        }
        Ok(())
    };
    time_casts(run, "kameo-cast", tell_window).await?;

    let (sender, receiver) = connection().await?;
    let mut sender = BufWriter::new(sender);
    tokio::spawn(forward(receiver, peer));

    let write_window = async || {
        for _ in 0..WINDOW {
            sender.write_u32(payload.len().try_into()?).await?;
            sender.write_all(&payload).await?;
        }
        Ok(sender.flush().await?)
    };
    time_casts(run, "tcp-cast", write_window).await
}

/// Sends each frame of a connection to the actor.
async fn forward(stream: TcpStream, actor: ActorRef<Peer>) -> Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let length = stream.read_u32().await?;
        let mut payload = BytesMut::zeroed(length.try_into()?);
        stream.read_exact(&mut payload).await?;
        actor.tell(payload.freeze()).send().await?;
    }
}

/// Reports the processor time and the wall-clock time of a cast, including its handling.
async fn time_casts(run: Run, figure: &str, mut send_window: impl AsyncFnMut() -> Result<()>) -> Result<()> {
    let windows = run.size.div_ceil(WINDOW);
    let mut send_and_wait = async || -> Result<()> {
        let goal = tally::total() + WINDOW;
        send_window().await?;
        tally::reaches(goal).await;
        assert_eq!(tally::total(), goal);
        Ok(())
    };

    // The first window lets the buffers grow.
    send_and_wait().await?;

    let began = Instant::now();
    let send_all = async {
        for _ in 0..windows {
            send_and_wait().await?;
        }
        Ok(())
    };
    run.time(figure, windows * WINDOW, send_all).await?;
    run.report_time(&format!("{figure}-wall"), began.elapsed(), windows * WINDOW);
    Ok(())
}

/// The sending and the receiving end of a connection over loopback.
pub async fn connection() -> Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let sender = TcpStream::connect(listener.local_addr()?).await?;
    sender.set_nodelay(true)?;

    let (receiver, _) = listener.accept().await?;
    Ok((sender, receiver))
}
