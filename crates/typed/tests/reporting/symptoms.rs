//! The faults of children and handlers that a node reports to `doctor`.

use std::future::pending;
use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::core::hook::HookKind;
use process_hub_typed::{Child, ChildError, ChildSpec, Context, HookHandler, Hub, Runtime, SpecExt, StopCause};
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, id, until};

pub(crate) fn checks(hub: &Hub) -> Vec<String> {
    let layer = Layer::of(hub);
    layer
        .vitals()
        .symptoms(layer.now())
        .into_iter()
        .map(|symptom| symptom.check)
        .collect()
}

/// Sleeps for the seconds in each message. Without a number, the child stops itself, and hangs in `stop`.
struct Sleeper;

impl Child for Sleeper {
    const KIND: &'static str = "sleeper";
    type Args = ();
    type Message = Option<u64>;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, seconds: Option<u64>, ctx: &mut Context<Self>) {
        match seconds {
            Some(seconds) => sleep(Duration::from_secs(seconds)).await,
            None => ctx.stop(),
        }
    }

    async fn stop(&mut self, _: StopCause, _: &mut Context<Self>) {
        pending().await
    }
}

async fn hub_with_sleepers(count: usize) -> Hub {
    let (_, hub) = cluster_of::<Sleeper>(&Network::default(), 1, config()).await.remove(0);
    hub.start_children((0..count).map(|n| ChildSpec::of::<Sleeper>(format!("s{n}"), ()).unwrap()))
        .await
        .unwrap();
    hub
}

#[tokio::test(start_paused = true)]
async fn one_hanging_child_among_many_is_found_and_a_busy_child_is_not() {
    let hub = hub_with_sleepers(5_000).await;
    let child = hub.child(&id("s7")).typed::<Sleeper>();
    for seconds in [25, 25, 25, 60] {
        child.cast(Some(seconds)).await.unwrap();
    }

    for second in 0..155 {
        match second {
            ..105 | 145.. => assert_eq!(checks(&hub), [""; 0], "{second}"),
            115..135 => assert_eq!(checks(&hub), ["callback_hanging"], "{second}"),
            _ => {}
        }
        sleep(Duration::from_secs(1)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_that_hangs_while_it_stops_itself_is_found() {
    let hub = hub_with_sleepers(1).await;
    hub.child(&id("s0")).typed::<Sleeper>().cast(None).await.unwrap();
    until("the node reports the child", || checks(&hub) == ["callback_hanging"]).await;
}

#[tokio::test(start_paused = true)]
async fn a_skipped_alter_handler_is_reported() {
    let hub = hub_with_sleepers(1).await;
    hub.hooks()
        .register(HookKind::ChildDataAlter, [HookHandler::alter("slow", |_, _| pending())])
        .await
        .unwrap();
    hub.start_child(ChildSpec::of::<Sleeper>("late", ()).unwrap())
        .await
        .unwrap()
        .unwrap();
    until("the node reports the handler", || checks(&hub) == ["handler_skipped"]).await;
}
