//! A handler that blocks its thread does not get its node dropped. For the same fault elsewhere, see
//! <https://github.com/akka/akka-core/issues/31429>.

use std::error::Error;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use process_hub::core::config::HubConfig;
use process_hub::core::id::{HubId, NodeId};
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, Hub, NodeHandle, SpecExt};
use process_hub_tcp::Node;
use tokio::runtime::Builder;
use tokio::time::sleep;

const BLOCK: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(20);

static HAS_BLOCKED: AtomicBool = AtomicBool::new(false);

struct Probe;

impl Child for Probe {
    const KIND: &'static str = "probe";
    type Args = ();
    type Message = ();
    type Reply = NodeId;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), ctx: &mut Context<Self>) -> NodeId {
        ctx.hub().member().node.clone()
    }
}

struct Blocker;

impl Child for Blocker {
    const KIND: &'static str = "blocker";
    type Args = ();
    /// The task to wake just before blocking: none, the driver, or the writer of a link.
    type Message = u32;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, woken: u32, ctx: &mut Context<Self>) {
        let hub = ctx.hub().clone();
        let mut remote = None;
        for number in 0..32 {
            let Ok(probe) = hub.get_or_start::<Probe>(format!("p{number}"), ()).await else { continue };
            if probe.call(()).await.is_ok_and(|node| node != hub.member().node) {
                remote = Some(probe);
            }
        }

        let Some(remote) = remote else { return };

        // Repeated calls open a route that bypasses the driver.
        for _ in 0..32 {
            let _ = remote.call(()).await;
        }

        // Let the driver fall asleep.
        sleep(POLL).await;

        let wake = async {
            match woken {
                0 => {}
                1 => drop(hub.get_or_start::<Probe>("new", ()).await),
                _ => drop(remote.call(()).await),
            }
        };

        tokio::join!(wake, async { std::thread::sleep(BLOCK) });
        HAS_BLOCKED.store(true, Ordering::SeqCst);
    }
}

async fn start(name: &str, seed: Option<&NodeHandle>) -> Result<(NodeHandle, Hub), Box<dyn Error>> {
    let seed = seed.map(|seed| seed.listens_at().to_string());
    let node = Node::builder(name).join(seed.as_deref()).start().await?;
    let hub = node
        .hub(HubConfig::new(HubId::new("hub")?))
        .child::<Blocker>()
        .child::<Probe>()
        .start()
        .await?;

    Ok((node, hub))
}

/// Tries three times for each number of threads, or as often as `BLOCKING_TRIES` says.
#[test]
#[ignore = "long"]
fn blocking_handler_causes_no_takeover() -> Result<(), Box<dyn Error>> {
    let tries: u32 = std::env::var("BLOCKING_TRIES").map_or(Ok(3), |tries| tries.parse())?;
    for (threads, attempt) in [2, 8]
        .into_iter()
        .flat_map(|threads| (0..tries).map(move |attempt| (threads, attempt)))
    {
        let runtime = || Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        let runtimes = [runtime()?, runtime()?, runtime()?];
        let (n1, first) = runtimes[0].block_on(start("n1", None))?;
        let (n2, second) = runtimes[1].block_on(start("n2", Some(&n1)))?;

        let (n3, third) = runtimes[2].block_on(start("n3", Some(&n1)))?;
        let is_whole = || [&first, &second, &third].iter().all(|hub| hub.members().len() == 3);
        while !is_whole() {
            std::thread::sleep(POLL);
        }
        std::thread::sleep(POLL * 10);

        let closed = [&n1, &n2, &n3].map(|node| node.stats().links_down);
        runtimes[0].block_on(async {
            first.start_children(vec![ChildSpec::of::<Blocker>("blocker", ())?]).await?;
            first.child_ref::<Blocker>("blocker")?.cast(attempt % 3).await?;
            Ok::<_, Box<dyn Error>>(())
        })?;

        for round in (0..).take_while(|_| !HAS_BLOCKED.swap(false, Ordering::SeqCst)) {
            assert!(round < 5_000, "the handler never blocks");
            std::thread::sleep(POLL);
            assert!(is_whole(), "{threads} threads, attempt {attempt}");
        }
        assert_eq!([&n1, &n2, &n3].map(|node| node.stats().links_down), closed, "{threads} threads, attempt {attempt}");
    }

    Ok(())
}

struct Sleeper;

impl Child for Sleeper {
    const KIND: &'static str = "sleeper";
    type Args = ();
    type Message = ();
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, (): (), _: &mut Context<Self>) {
        std::thread::sleep(BLOCK);
    }
}

#[tokio::test]
#[ignore = "long"]
async fn log_names_the_callback_that_has_blocked_the_only_thread() -> Result<(), Box<dyn Error>> {
    let path = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join("blocking.log");
    let log = tracing_subscriber::fmt()
        .with_ansi(false)
        .with_writer(std::fs::File::create(&path)?);
    tracing::subscriber::set_global_default(log.finish())?;

    let node = Node::builder("n1").start().await?;
    let hub = node.hub(HubConfig::new(HubId::new("hub")?)).child::<Sleeper>().start().await?;
    hub.get_or_start::<Sleeper>("s1", ())
        .await?
        .with_timeout(BLOCK * 10)
        .call(())
        .await?;

    let log = std::fs::read_to_string(path)?;
    assert!(log.contains(r#"id=s1 kind="sleeper" callback=Handle"#), "{log}");

    Ok(())
}
