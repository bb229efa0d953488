//! How instances, event streams and nodes end after a panic or a shutdown, and which closed links count as failures.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::driver::Packet;
use process_hub_typed::core::hook::HookKind;
use process_hub_typed::core::id::{Addr, Boot, Member};
use process_hub_typed::core::links::Opening;
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::wire::HandshakeConfig;
use process_hub_typed::record::{Piece, RecordSink, Sink};
use process_hub_typed::{
    Child, ChildError, ConnectError, Connection, Context, HookHandler, Listener, Peer, SpecExt, Transport,
};
use serde::{Deserialize, Deserializer, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::support::{self, Network, TestRuntime, config, id, node, options, until};

#[derive(Debug, Serialize)]
struct Picky(u8);

impl<'de> Deserialize<'de> for Picky {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let byte = u8::deserialize(from)?;
        assert!(byte != 13, "thirteen is no number");
        Ok(Picky(byte))
    }
}

struct Touchy;

impl Child for Touchy {
    const KIND: &'static str = "touchy";
    type Args = Picky;
    type Message = Picky;
    type Reply = u8;

    async fn start(_: Picky, _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Touchy)
    }

    async fn handle(&mut self, message: Picky, ctx: &mut Context<Self>) -> u8 {
        if message.0 == 1 {
            ctx.set_interval("tick", Duration::from_millis(10), Picky(13));
        }
        message.0
    }
}

async fn restarts_after_message(byte: u8) {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Touchy>().start().await.unwrap();
    let first = hub
        .start_child(ChildSpec::of::<Touchy>("c", Picky(0)).unwrap())
        .await
        .unwrap()
        .unwrap();
    let _ = hub.child(&id("c")).typed::<Touchy>().call(Picky(byte)).await;
    until("another instance runs", || hub.child(&id("c")).pid().is_some_and(|pid| pid != first)).await;
    assert_eq!(hub.child(&id("c")).typed::<Touchy>().call(Picky(7)).await, Ok(7));
}

#[tokio::test(start_paused = true)]
async fn timer_message_panics_end_the_instance() {
    restarts_after_message(1).await;
}

#[tokio::test(start_paused = true)]
async fn message_decoding_panics_end_the_instance() {
    restarts_after_message(13).await;
}

#[tokio::test(start_paused = true)]
async fn argument_decoding_panics_fail_the_start() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Touchy>().start().await.unwrap();
    let started = hub.start_child(ChildSpec::of::<Touchy>("c", Picky(13)).unwrap()).await.unwrap();
    let why = started.unwrap_err().reason.to_string();
    assert!(why.contains("thirteen"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn event_streams_end_with_the_node() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    let mut events = hub.events();
    let end = tokio::spawn(async move { while events.next().await.is_some() {} });
    node.shutdown().await;
    tokio::time::timeout(Duration::from_secs(60), end)
        .await
        .expect("the event stream never ended")
        .unwrap();
    drop(hub);
}

/// Regression: the event stream stayed open after the node left the hub, as long as a handle of the hub existed.
#[tokio::test(start_paused = true)]
async fn event_streams_end_with_the_hub() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = support::hub(&node).await;
    let mut events = hub.events();
    let end = tokio::spawn(async move { while events.next().await.is_some() {} });
    hub.leave(Duration::from_secs(1)).await.unwrap();
    tokio::time::timeout(Duration::from_secs(60), end)
        .await
        .expect("the event stream never ended")
        .unwrap();
    drop((hub, node));
}

/// A hub and its node refer to each other, and a handler may hold either. Regression: these cycles leaked half a
/// mebibyte for each node whose runtime had ended.
#[test]
fn ended_nodes_leak_nothing() {
    for shut_down in [true, false] {
        let mut tokio = tokio::runtime::Builder::new_current_thread();
        let tokio = tokio.enable_time().start_paused(true).build().unwrap();
        let left = tokio.block_on(async {
            let runtime = TestRuntime::current();
            let left = runtime.left();
            let node = process_hub_typed::start(options("n1", &[]), runtime, Network::default())
                .await
                .unwrap();
            let hub = support::hub(&node).await;
            let held = hub.clone();
            let handler = HookHandler::new("h", move |_, _| {
                let _ = held.id();
                async {}
            });
            hub.hooks().register(HookKind::ChildRegistered, [handler]).await.unwrap();

            if shut_down {
                node.shutdown().await;
                drop((hub, node));
                until("nothing is left", || left.strong_count() == 0).await;
            }

            left
        });

        drop(tokio);
        assert_eq!(left.strong_count(), 0, "shut down: {shut_down}");
    }
}

/// A sink whose `drop` blocks for a while, like a hanging disk. It records whether the child had ended by then.
struct Hanging {
    child_ended: Arc<AtomicBool>,
    seen: Arc<Mutex<Option<bool>>>,
}

impl RecordSink for Hanging {
    fn put(&self, _: Piece) -> Result<(), Piece> {
        Ok(())
    }
}

impl Drop for Hanging {
    fn drop(&mut self) {
        let began = std::time::Instant::now();
        while !self.child_ended.load(Ordering::Acquire) && began.elapsed() < Duration::from_secs(120) {
            std::thread::yield_now();
        }
        *self.seen.lock().unwrap() = Some(self.child_ended.load(Ordering::Acquire));
    }
}

static ENDED: Mutex<Option<Arc<AtomicBool>>> = Mutex::new(None);

struct Noting(Arc<AtomicBool>);

impl Drop for Noting {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

impl Child for Noting {
    const KIND: &'static str = "noting";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Noting(ENDED.lock().unwrap().clone().unwrap()))
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {}
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn children_end_before_the_recorder_closes() {
    let child_ended = Arc::new(AtomicBool::new(false));
    let seen = Arc::new(Mutex::new(None));
    *ENDED.lock().unwrap() = Some(child_ended.clone());
    let mut options = options("n1", &[]);
    options.record = Some(Sink::new(Hanging { child_ended, seen: seen.clone() }));

    let node = process_hub_typed::start(options, TestRuntime::current(), Network::default())
        .await
        .unwrap();
    let hub = node.hub(config()).child::<Noting>().start().await.unwrap();
    hub.start_child(ChildSpec::of::<Noting>("c", ()).unwrap())
        .await
        .unwrap()
        .unwrap();
    node.shutdown().await;

    let seen = *seen.lock().unwrap();
    assert_eq!(seen, Some(true), "children must end before the sink is dropped");
}

/// A network on which all nodes share one IP address, as behind NAT or on one host.
#[derive(Clone, Default)]
struct OneHost(Network, Duration);

struct OneHostListener(<Network as Transport>::Listener);

fn host() -> Peer {
    Peer { addr: Addr::new("10.0.0.1:1"), ip: Some([10, 0, 0, 1].into()) }
}

impl Listener for OneHostListener {
    type Incoming = <Network as Transport>::Incoming;
    async fn accept(&mut self) -> io::Result<(Self::Incoming, Peer)> {
        Ok((self.0.accept().await?.0, host()))
    }
    fn local_addr(&self) -> Addr {
        self.0.local_addr()
    }
}

impl Transport for OneHost {
    type Stream = <Network as Transport>::Stream;
    type Incoming = <Network as Transport>::Incoming;
    type Listener = OneHostListener;
    async fn listen(&self, addr: &Addr) -> io::Result<OneHostListener> {
        self.0.listen(addr).await.map(OneHostListener)
    }
    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        tokio::time::sleep(self.1).await;
        self.0.connect(addr).await
    }
    async fn establish(&self, incoming: Self::Incoming) -> io::Result<Connection<Self::Stream>> {
        self.0.establish(incoming).await
    }
}

#[tokio::test(start_paused = true)]
async fn discarded_duplicate_links_are_not_failures() {
    let network = Network::slow(Duration::from_millis(2));
    let names: Vec<String> = (1..=12).map(|n| format!("n{n:02}")).collect();
    let all: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut nodes = Vec::new();
    let begin = tokio::time::Instant::now();

    for name in &names {
        let mut options = options(name, &all);
        options.limits.strangers_per_ip = 64;
        // Some nodes dial a little later than others.
        let network = OneHost(network.clone(), Duration::from_millis(nodes.len() as u64));
        nodes.push(
            process_hub_typed::start(options, TestRuntime::current(), network)
                .await
                .unwrap(),
        );
    }

    let linked = |node: &process_hub_typed::NodeHandle| node.stats().links_up - node.stats().links_down >= 11;
    until("all are linked", || nodes.iter().all(linked)).await;

    let took = begin.elapsed();
    let stats: Vec<_> = nodes.iter().map(process_hub_typed::NodeHandle::stats).collect();
    let failed: u64 = stats.iter().map(|stats| stats.handshakes_failed).sum();
    let refused: u64 = stats.iter().map(|stats| stats.strangers_refused).sum();
    assert_eq!((failed, refused), (0, 0), "after {took:?}");
}

/// Behind a proxy, a member shares its address with health checks, idle connections and misconfigured nodes.
#[tokio::test(start_paused = true)]
async fn stray_connections_keep_no_member_out() {
    let network = OneHost::default();
    let start = async |options| {
        process_hub_typed::start(options, TestRuntime::current(), network.clone())
            .await
            .unwrap()
    };
    let n1 = start(options("n1", &[])).await;
    let visit = async |request: &[u8]| {
        let mut stream = network.0.open("n1").unwrap();
        stream.write_all(request).await.unwrap();
        drop(stream);
        tokio::time::sleep(Duration::from_millis(100)).await;
        (n1.stats().handshakes_failed, n1.stats().strangers_refused)
    };
    for count in 1..=40 {
        assert_eq!([visit(b"GET /").await, visit(b"").await], [(count, 0); 2]);
    }
    let mut foreign = options("x", &["n1"]);
    foreign.cluster = "another".into();
    let foreign = start(foreign).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    foreign.shutdown().await;

    let _idle: Vec<_> = (0..8).map(|_| network.0.open("n1").unwrap()).collect();
    tokio::time::sleep(Duration::from_millis(1_100)).await;
    let n2 = start(options("n2", &["n1"])).await;
    until("n2 has a link", || n2.stats().links_up == 1).await;
    assert_eq!(n2.stats().handshakes_failed, 0, "its first dial succeeds");
}

/// Regression: if the caller cancelled `leave`, the node left the cluster but kept running.
#[tokio::test(start_paused = true)]
async fn cancelled_leaves_still_end_the_node() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Touchy>().start().await.unwrap();
    hub.start_child(ChildSpec::of::<Touchy>("c", Picky(0)).unwrap())
        .await
        .unwrap()
        .unwrap();

    let waited = tokio::time::timeout(Duration::ZERO, node.leave(Duration::from_secs(5))).await;
    assert!(waited.is_err());
    tokio::time::timeout(Duration::from_secs(60), node.closed()).await.unwrap();
}

/// A busy member sends its first frame long after its proof. A discarded handshake would only be repeated.
#[tokio::test(start_paused = true)]
async fn busy_members_keep_their_handshakes_and_spend_no_accept_rate() {
    let network = Network::default();
    let mut options = options("n1", &[]);
    options.limits.accepts_per_second = 2;

    let cookie = options.cookies[0].clone();
    let n1 = process_hub_typed::start(options, TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let mut proved = Vec::new();
    for name in ["n2", "n3", "n4", "n5"] {
        let member = Member { node: name.parse().unwrap(), boot: Boot(1) };
        let config = HandshakeConfig::new(member, name, "default", &cookie).unwrap();
        let mut stream = network.open("n1").unwrap();
        let mut out = Vec::new();
        let mut opening = Opening::dialled(config, [7; 32], &mut out).unwrap();
        loop {
            stream.write_all(&std::mem::take(&mut out)).await.unwrap();
            let mut piece = Vec::new();
            assert_ne!(stream.read_buf(&mut piece).await.unwrap(), 0, "{name} is refused");

            if let Some(link) = opening.receive(&piece, &[], &mut out).unwrap() {
                Packet::KEEPALIVE.encode_frame(link.peer.version, &mut out).unwrap();
                break;
            }
        }
        proved.push((stream, out));
    }

    tokio::time::sleep(Duration::from_secs(8)).await;
    for (stream, first_frame) in &mut proved[1..] {
        stream.write_all(first_frame).await.unwrap();
    }
    until("three members have links", || n1.stats().links_up == 3).await;
    until("the handshake of the silent member ends", || n1.stats().handshakes_failed == 1).await;
}
