//! An `Err` that reaches no caller is logged, counted and reported to `doctor`.

use std::time::Duration;

use process_hub_typed::__private::layer::Layer;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, Runtime};
use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};

use crate::support::{Network, cluster_of, config, log};

const SECOND: Duration = Duration::from_secs(1);
const WARNING: &str = "an error has reached no caller";

#[derive(Debug, Serialize, Deserialize)]
enum OnlyDebug {
    Full,
}

#[derive(Serialize, Deserialize)]
struct Mute;

#[derive(Serialize, Deserialize)]
struct Treacherous;

impl std::fmt::Display for Treacherous {
    fn fmt(&self, _: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        panic!("asked to")
    }
}

/// Counts its writes, all of which fail.
#[derive(Default, Serialize, Deserialize)]
struct Meter(u32);

fn disk_full() -> ChildError {
    ChildError::new("the disk is full")
}

#[process_hub::child(kind = "meter", handover)]
impl Meter {
    #[call]
    async fn write(&mut self, takes: Duration, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 += 1;
        ctx.sleep(takes).await;
        Err(disk_full())
    }

    #[call]
    fn write_soon(&mut self, ctx: &mut Context<Self>) {
        ctx.set_timer("write", SECOND, MeterMessage::Write(Duration::ZERO));
    }

    #[call]
    fn write_in_task(
        &mut self,
        takes: Duration,
        responder: Responder<Result<(), ChildError>>,
        ctx: &mut Context<Self>,
    ) {
        ctx.spawn(ctx.sleep(takes), |_, (), _| _ = responder.send(Err(disk_full())));
    }

    #[call]
    async fn fail_and_work(&mut self, takes: Duration, responder: Responder<()>, ctx: &mut Context<Self>) {
        responder.fail(disk_full());
        ctx.sleep(takes).await;
    }

    #[call]
    fn outlive(&mut self, responder: Responder<()>, ctx: &mut Context<Self>) {
        tokio::spawn(async {
            sleep(SECOND).await;
            responder.fail(disk_full());
        });
        ctx.stop();
    }

    #[call]
    fn ignore(&mut self, _responder: Responder<()>) {}

    #[call]
    fn succeed(&mut self) -> Result<u32, ChildError> {
        Ok(self.0)
    }

    #[call]
    fn debug(&mut self) -> Result<(), OnlyDebug> {
        Err(OnlyDebug::Full)
    }

    #[call]
    fn mute(&mut self) -> Result<(), Mute> {
        Err(Mute)
    }

    #[call]
    fn betray(&mut self) -> Result<(), Treacherous> {
        Err(Treacherous)
    }
}

struct Pair {
    host: NodeHandle,
    hub: Hub,
    other: NodeHandle,
    /// A handle on the child's node, and one on the other node.
    meters: [ChildRef<Meter>; 2],
}

impl Pair {
    async fn new() -> Self {
        log::listen();
        let mut nodes = cluster_of::<Meter>(&Network::slow(Duration::from_millis(2)), 2, config()).await;
        let place = nodes[0].1.get_or_start::<Meter>("water", ()).await.unwrap().pid().unwrap().node;
        nodes.sort_by_key(|(node, _)| node.member().node != place);
        let (other, other_hub) = nodes.remove(1);
        let (host, hub) = nodes.remove(0);

        let meters = [&hub, &other_hub].map(|hub| hub.child_ref::<Meter>("water").unwrap());
        for meter in &meters {
            meter.succeed().await.unwrap().unwrap();
        }
        Self { host, hub, other, meters }
    }

    /// The count, once all work has ended.
    async fn count(&self) -> u64 {
        sleep(SECOND * 3).await;
        let counter = self.host.stats().iter().find(|(name, _)| *name == "errors_unreceived");
        counter.map_or(0, |(_, count)| count)
    }

    fn findings(&self) -> Vec<String> {
        let layer = Layer::of(&self.hub);
        let symptoms = layer.vitals().symptoms(layer.now()).into_iter();
        symptoms
            .filter(|it| it.check == "error_unreceived")
            .map(|it| it.message)
            .collect()
    }
}

/// CoreRemoting hid the exceptions of its one-way methods (theRainbird/CoreRemoting#170).
#[tokio::test(start_paused = true)]
async fn the_errors_of_casts_and_timers_are_reported_and_cost_no_state() {
    let pair = Pair::new().await;
    for meter in &pair.meters {
        meter.cast(MeterMessage::Write(Duration::ZERO)).await.unwrap();
    }
    pair.meters[0].write_soon().await.unwrap();

    assert_eq!(pair.count().await, 3);
    assert_eq!(pair.findings(), ["`write` of meter `water` has failed: the disk is full"]);
    let lines = log::about(WARNING);
    assert!(
        matches!(&lines[..], [line] if line.starts_with("WARN") && line.contains("the disk is full")),
        "{lines:?}"
    );
    assert_eq!(pair.meters[0].succeed().await, Ok(Ok(3)));
}

#[tokio::test(start_paused = true)]
async fn an_error_is_reported_if_its_caller_has_timed_out() {
    let pair = Pair::new().await;
    let mut expected = 0;
    for meter in &pair.meters {
        let slow = SECOND * 2;
        for message in [MeterMessage::Write(slow), MeterMessage::WriteInTask(slow), MeterMessage::FailAndWork(slow)] {
            assert!(meter.clone().with_timeout(SECOND).call(message).await.is_err());
            expected += 1;
            assert_eq!(pair.count().await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_is_reported_if_its_caller_has_dropped_the_call_or_left() {
    let pair = Pair::new().await;
    assert!(timeout(SECOND, pair.meters[0].write(SECOND * 2)).await.is_err());
    assert_eq!(pair.count().await, 1);

    let patient = pair.meters[1].clone().with_timeout(SECOND * 600);
    assert!(timeout(SECOND, patient.write(SECOND * 60)).await.is_err());
    pair.other.shutdown().await;
    sleep(SECOND * 60).await;
    assert_eq!(pair.count().await, 2);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_responder_without_a_call_is_reported() {
    let pair = Pair::new().await;
    let meter = &pair.meters[0];
    meter.cast(MeterMessage::FailAndWork(Duration::ZERO)).await.unwrap();
    assert_eq!(pair.count().await, 1);

    meter.cast(MeterMessage::WriteInTask(SECOND)).await.unwrap();
    assert_eq!(pair.count().await, 2);

    assert!(meter.outlive().await.is_err());
    assert_eq!(pair.count().await, 3);
}

#[tokio::test(start_paused = true)]
async fn a_received_error_and_an_unused_responder_are_not_reported() {
    let pair = Pair::new().await;
    for meter in &pair.meters {
        assert_eq!(meter.write(SECOND).await, Ok(Err(disk_full())));
        assert_eq!(meter.write_in_task(SECOND).await, Ok(Err(disk_full())));
        assert!(meter.fail_and_work(SECOND).await.is_err());
        meter.cast(MeterMessage::Ignore).await.unwrap();
        meter.cast(MeterMessage::Succeed).await.unwrap();
    }

    assert_eq!(pair.count().await, 0);
    assert_eq!(pair.findings(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn each_method_has_its_own_report_whatever_the_type_of_its_error() {
    let pair = Pair::new().await;
    let pid = pair.meters[0].pid();
    for message in [MeterMessage::Betray, MeterMessage::Debug, MeterMessage::Mute] {
        pair.meters[0].cast(message).await.unwrap();
    }

    assert_eq!(pair.count().await, 3);
    let expected = [
        "meter `water` has failed: its error cannot be printed: panicked: asked to",
        "`debug` of meter `water` has failed: Full",
        "`mute` of meter `water` has failed: an error of the type `it::instance::unreceived_errors::Mute`",
    ];
    assert_eq!(pair.findings(), expected);
    assert_eq!(log::about(WARNING).len(), 3);
    assert_eq!(pair.meters[0].pid(), pid);
}
