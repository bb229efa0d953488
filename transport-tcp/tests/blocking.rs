//! A handler that blocks its thread does not get its node dropped. For the same fault elsewhere, see
//! <https://github.com/akka/akka-core/issues/31429>.

use std::error::Error;
use std::time::Duration;

use process_hub::core::config::HubConfig;
use process_hub::core::id::HubId;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, Hub, NodeHandle, SpecExt};
use process_hub_tcp::Node;
use tokio::runtime::Builder;
use tokio::time::sleep;

const BLOCK: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(20);

struct Blocker;

impl Child for Blocker {
    const KIND: &'static str = "blocker";
    type Args = ();
    type Message = bool;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, wakes_driver: bool, ctx: &mut Context<Self>) {
        // Let the driver fall asleep.
        sleep(POLL).await;
        let hub = ctx.hub().clone();
        let wake = async {
            if wakes_driver {
                let _ = hub.start_children(Vec::from_iter(ChildSpec::of::<Self>("other", ()).ok())).await;
            }
        };
        tokio::join!(wake, async { std::thread::sleep(BLOCK) });
    }
}

async fn start(name: &str, seed: Option<&NodeHandle>) -> Result<(NodeHandle, Hub), Box<dyn Error>> {
    let seed = seed.map(|seed| seed.listens_at().to_string());
    let node = Node::builder(name).join(seed.as_deref()).start().await?;
    let hub = node.hub(HubConfig::new(HubId::new("hub")?)).child::<Blocker>().start().await?;
    Ok((node, hub))
}

/// Tries twice for each number of threads, or as often as `BLOCKING_TRIES` says.
#[test]
#[ignore = "long"]
fn blocking_handler_causes_no_takeover() -> Result<(), Box<dyn Error>> {
    let tries: u32 = std::env::var("BLOCKING_TRIES").map_or(Ok(2), |tries| tries.parse())?;
    for (threads, attempt) in [2, 8].into_iter().flat_map(|threads| (0..tries).map(move |attempt| (threads, attempt))) {
        let runtime = || Builder::new_multi_thread().worker_threads(threads).enable_all().build();
        let runtimes = [runtime()?, runtime()?, runtime()?];
        let (n1, first) = runtimes[0].block_on(start("n1", None))?;
        let (_n2, second) = runtimes[1].block_on(start("n2", Some(&n1)))?;
        let (_n3, third) = runtimes[2].block_on(start("n3", Some(&n1)))?;
        let is_whole = || [&first, &second, &third].iter().all(|hub| hub.members().len() == 3);
        while !is_whole() {
            std::thread::sleep(POLL);
        }
        runtimes[0].block_on(async {
            first.start_children(vec![ChildSpec::of::<Blocker>("blocker", ())?]).await?;
            first.child_ref::<Blocker>("blocker")?.cast(attempt % 2 == 1).await?;
            Ok::<_, Box<dyn Error>>(())
        })?;
        for _ in 0..BLOCK.as_millis() / POLL.as_millis() + 25 {
            std::thread::sleep(POLL);
            assert!(is_whole(), "{threads} threads, attempt {attempt}");
        }
    }
    Ok(())
}
