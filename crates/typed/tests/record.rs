//! The flight recorder: replaying a node's inputs reproduces all of its effects, and a failed replay reports why.

#[path = "../../../fuzz/bodies/persist_load.rs"]
mod persist_load;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub_typed::core::config::{HubConfig, NodeConfig};
use process_hub_typed::core::driver::{Effects, Fingerprint, Input, Request};
use process_hub_typed::core::id::{Boot, HubId, NodeId, RequestId};
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::core::wire::record::{Beginning, RecordedStep};
use process_hub_typed::core::{Node, Time};
use process_hub_typed::record::{
    Head, Piece, RecordError, RecordSink, Recorded, Replay, ReplayError, Replayed, Segment, SegmentWriter, Sink,
};
use process_hub_typed::{NodeOptions, SpecExt};
use proptest::prelude::*;

use crate::support::{Ask, Counter, Network, TestRuntime, hub, id, node, options, until};

/// A sink that stores its pieces in memory, and rejects them while `full` is set.
#[derive(Clone, Default)]
struct MemorySink {
    pieces: Arc<Mutex<Vec<Piece>>>,
    full: Arc<AtomicBool>,
}

impl RecordSink for MemorySink {
    fn put(&self, piece: Piece) -> Result<(), Piece> {
        if self.full.load(Ordering::Acquire) {
            return Err(piece);
        }
        self.pieces.lock().unwrap().push(piece);
        Ok(())
    }
}

impl MemorySink {
    fn options(&self, name: &str, join: &[&str]) -> NodeOptions {
        let mut options = options(name, join);
        options.record = Some(Sink::new(self.clone()));
        options
    }

    fn file(&self) -> Vec<u8> {
        file(0, &self.pieces.lock().unwrap())
    }
}

/// Writes a record file from these pieces. The first must be a `Piece::Beginning`.
fn file(segment: u32, pieces: &[Piece]) -> Vec<u8> {
    let [Piece::Beginning(beginning), rest @ ..] = pieces else { panic!("{:?}", pieces.first()) };
    let head = Head {
        program: "a test".to_owned(),
        segment,
        first: 0,
        beginning: Beginning::clone(beginning),
    };

    let mut writer = SegmentWriter::begin(Vec::new(), &head).unwrap();
    for piece in rest {
        match piece {
            Piece::Steps { first, count, bytes } => writer.steps(*first, *count, bytes).unwrap(),
            Piece::Gap { first, count } => writer.gap(*first, *count).unwrap(),
            Piece::Beginning(_) => panic!("a second beginning"),
        }
    }

    let written = writer.written();
    let bytes = writer.into_inner();
    assert_eq!(written, bytes.len() as u64);

    bytes
}

fn replay(bytes: &[u8]) -> Result<(Replayed, Option<RecordError>), ReplayError> {
    let segment = Segment::open(bytes).unwrap();
    let mut replay = Replay::begin(segment.head())?;
    for item in segment.items() {
        match item {
            Ok(item) => replay.play(item, &mut |_, _, _| {})?,
            Err(error) => return Ok((replay.progress(), Some(error))),
        }
    }

    Ok((replay.progress(), None))
}

/// Runs starts, calls, stops and a leave on three nodes, of which the first is recorded.
async fn run_workload(kept: &MemorySink) -> Vec<process_hub_typed::NodeHandle> {
    let network = Network::default();
    let recorded = process_hub_typed::start(kept.options("n1", &[]), TestRuntime::current(), network.clone())
        .await
        .unwrap();
    let mut nodes = vec![recorded];
    for name in ["n2", "n3"] {
        nodes.push(node(&network, name, &["n1"]).await);
    }

    let mut hubs = Vec::new();
    for node in &nodes {
        hubs.push(hub(node).await);
    }
    until("all views are complete", || hubs.iter().all(|hub| hub.members().len() == 3)).await;

    let specs = (0..40).map(|number| ChildSpec::of::<Counter>(format!("c{number}"), number).unwrap());
    hubs[0].start_children(specs).await.unwrap();
    for number in 0..40 {
        hubs[2]
            .child(&id(&format!("c{number}")))
            .typed::<Counter>()
            .call(Ask::Add(1))
            .await
            .unwrap();
    }

    hubs[1]
        .stop_children((0..10).map(|number| id(&format!("c{number}"))))
        .await
        .unwrap();
    nodes.pop().unwrap().leave(Duration::from_secs(5)).await.unwrap();
    until("the third is gone", || hubs[0].members().len() == 2).await;
    nodes
}

#[tokio::test(start_paused = true)]
async fn replays_reproduce_every_effect() {
    let kept = MemorySink::default();
    let nodes = run_workload(&kept).await;
    nodes[0].leave(Duration::from_secs(5)).await.unwrap();
    until("the node has ended", || !nodes[0].is_alive()).await;

    let (progress, error) = replay(&kept.file()).unwrap();
    assert_eq!(error, None);
    assert!(progress.steps > 100, "{progress:?}");
    assert_eq!((progress.missing, progress.beyond), (0, 0));
    assert_eq!(progress.steps, nodes[0].stats().inputs, "each input of the node was recorded");
}

#[tokio::test(start_paused = true)]
async fn replays_end_at_a_full_sinks_gap() {
    let kept = MemorySink::default();
    let nodes = run_workload(&kept).await;
    let before = replay(&kept.file()).unwrap().0;

    kept.full.store(true, Ordering::Release);
    tokio::time::sleep(Duration::from_secs(3)).await;
    kept.full.store(false, Ordering::Release);
    tokio::time::sleep(Duration::from_secs(3)).await;
    nodes[0].leave(Duration::from_secs(5)).await.unwrap();
    until("the node has ended", || !nodes[0].is_alive()).await;

    let (progress, error) = replay(&kept.file()).unwrap();
    assert_eq!(error, None);
    assert_eq!(progress.steps, before.steps, "steps before the gap are replayed");
    assert!(progress.missing > 0 && progress.beyond > 0, "{progress:?}");
    assert_eq!(
        progress.steps + progress.missing + progress.beyond,
        nodes[0].stats().inputs,
        "every input is counted"
    );
}

#[tokio::test(start_paused = true)]
async fn altered_records_are_detected() {
    let kept = MemorySink::default();
    run_workload(&kept).await;
    let good = kept.file();
    let (whole, _) = replay(&good).unwrap();

    let mut wrong = good.clone();
    let at = wrong.len() / 2;
    wrong[at] ^= 1;
    let (progress, error) = replay(&wrong).unwrap();
    let Some(RecordError::Damaged { at: block, what: damage }) = error else { panic!("{error:?}") };
    assert_eq!(damage, "its checksum does not match");
    assert!(block < at && progress.steps < whole.steps, "steps before the damage are replayed");

    let torn = &good[..good.len() - 3];
    let (progress, error) = replay(torn).unwrap();
    assert!(matches!(error, Some(RecordError::Torn { .. })) && progress.steps < whole.steps, "{error:?}");

    // Remove some steps and renumber the rest, so that the inputs differ but all checksums match.
    let mut pieces = kept.pieces.lock().unwrap().clone();
    let dropped = pieces
        .iter()
        .position(|piece| matches!(piece, Piece::Steps { first, .. } if *first > 60))
        .unwrap();
    let Piece::Steps { count, .. } = pieces.remove(dropped) else { panic!("it was one") };
    for piece in &mut pieces[dropped..] {
        if let Piece::Steps { first, .. } = piece {
            *first -= u64::from(count);
        }
    }
    let error = replay(&file(0, &pieces)).unwrap_err();
    assert!(matches!(error, ReplayError::Diverged { .. }), "{error}");
    assert!(error.to_string().contains("its effects are not those that were recorded"));

    let error = replay(&file(3, &pieces)).unwrap_err();
    assert!(matches!(error, ReplayError::NoBeginning { segment: 3, .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn oversized_requests_leave_the_record_intact() {
    let kept = MemorySink::default();
    let nodes = run_workload(&kept).await;
    let hub = nodes[0].hubs().remove(0);
    let huge = ChildSpec::new(id("huge"), "counter".parse().unwrap(), vec![7; 2 << 20]);
    hub.start_child(huge).await.unwrap_err();
    hub.child(&id("c20")).typed::<Counter>().call(Ask::Get).await.unwrap();
    nodes[0].leave(Duration::from_secs(5)).await.unwrap();
    until("the node has ended", || !nodes[0].is_alive()).await;

    let (progress, error) = replay(&kept.file()).unwrap();
    assert_eq!((error, progress.missing), (None, 0));
    assert_eq!(progress.steps + 1, nodes[0].stats().inputs, "the refused one was left out");
}

#[derive(Debug)]
struct FirstOfAll;

impl process_hub_typed::core::strategy::Distribute for FirstOfAll {
    fn name(&self) -> &str {
        "first-of-all"
    }
    fn owners(
        &self,
        _: &ChildSpec,
        candidates: &[process_hub_typed::core::strategy::Candidate],
        copies: usize,
    ) -> Vec<NodeId> {
        candidates.iter().take(copies).map(|candidate| candidate.node.clone()).collect()
    }
}

#[tokio::test(start_paused = true)]
async fn custom_strategies_leave_a_record_gap() {
    let kept = MemorySink::default();
    let node = process_hub_typed::start(kept.options("n1", &[]), TestRuntime::current(), Network::default())
        .await
        .unwrap();

    let mut config = HubConfig::new(HubId::new("own").unwrap());
    config.distribution = process_hub_typed::core::config::Distribution::Custom(Arc::new(FirstOfAll));
    node.hub(config).start().await.unwrap();
    tokio::time::sleep(Duration::from_secs(1)).await;
    node.leave(Duration::from_secs(1)).await.unwrap();
    until("the node has ended", || !node.is_alive()).await;

    let (progress, error) = replay(&kept.file()).unwrap();
    assert_eq!((error, progress.missing), (None, 1), "{progress:?}");
    assert!(progress.beyond > 0, "{progress:?}");
}

/// A short record of one node, built by hand without a driver, clock or randomness.
fn small() -> Vec<u8> {
    let config = NodeConfig::new(NodeId::new("n1").unwrap(), "127.0.0.1:7401");
    let beginning = Beginning { config: config.clone(), boot: Boot(7), seed: 9 };
    let mut node = Node::new(config, Boot(7), 9).unwrap();
    let hub = HubConfig { clock_drift_ppm: 200, ..HubConfig::new(HubId::new("demo").unwrap()) };
    let mut bytes = Vec::new();
    let mut fingerprint = Fingerprint::default();
    let mut effects = Effects::new();
    let inputs = [(5, Input::Request { id: RequestId(1), request: Request::open_hub(hub) }), (9, Input::Tick)];
    for (now, input) in inputs {
        RecordedStep::open(Time(now), &input, &mut bytes).unwrap();
        drop(effects.drain());
        node.step(Time(now), input, &mut effects);
        fingerprint.add(&effects);
        RecordedStep::close(fingerprint.value(), &mut bytes);
    }

    let steps = Piece::Steps { first: 0, count: 2, bytes };
    file(0, &[Piece::Beginning(Box::new(beginning)), steps, Piece::Gap { first: 2, count: 5 }])
}

/// A change of the format needs a higher version, a reader of the old one, and a new fixture beside these.
#[test]
fn records_match_the_golden_file() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/small-1.5.phrec");
    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(path, small()).unwrap();
    }

    let golden = &std::fs::read(path).unwrap()[..];
    check_small(golden);

    let segment = Segment::open(golden).unwrap();
    let mut writer = SegmentWriter::begin(Vec::new(), segment.head()).unwrap();
    let mut steps = Vec::new();
    for item in segment.items() {
        if let Recorded::Step(_, step) = item.unwrap() {
            RecordedStep::open(step.now, &step.input, &mut steps).unwrap();
            RecordedStep::close(step.effects, &mut steps);
        }
    }

    writer.steps(0, 2, &steps).unwrap();
    writer.gap(2, 5).unwrap();
    assert_eq!(writer.into_inner(), golden, "the same is written today");
}

#[test]
fn a_small_record_replays() {
    let record = small();
    check_small(&record);

    let (progress, error) = replay(&record).unwrap();
    assert_eq!((progress.steps, error), (2, None));
}

#[test]
fn records_of_older_formats_are_read() {
    check_small(include_bytes!("fixtures/small-1.4.phrec"));
    check_small(include_bytes!("fixtures/small.phrec"));
    check_small(include_bytes!("fixtures/small-driver.phrec"));
}

fn check_small(golden: &[u8]) {
    let items: Vec<_> = Segment::open(golden).unwrap().items().collect::<Result<_, _>>().unwrap();
    let [Recorded::Step(0, opened), Recorded::Step(1, tick), Recorded::Gap { first: 2, count: 5 }] = &items[..] else {
        panic!("{items:?}")
    };
    assert!(
        matches!(&opened.input, Input::Request { request: Request::OpenHub(config, _), .. } if config.id.as_str() == "demo")
    );
    assert_eq!((opened.now, tick.now, &tick.input), (Time(5), Time(9), &Input::Tick));
    assert_eq!(Segment::open(golden).unwrap().head().beginning.config.name.as_str(), "n1");
}

#[test]
fn invalid_record_files_give_clear_errors() {
    let good = small();
    assert_eq!(Segment::open(b"").unwrap_err(), RecordError::Torn { at: 0 });
    assert_eq!(Segment::open(b"PHRECORE").unwrap_err(), RecordError::Mark);
    assert_eq!(Segment::open(b"{\"format\": 1, \"a\": 2}").unwrap_err(), RecordError::Mark);

    let mut newer = good.clone();
    newer[8] = 2;
    let message = Segment::open(&newer).unwrap_err().to_string();
    assert!(message.contains("format 2.5, this program reads 1.3 to 1.5"), "{message}");

    for cut in 0..good.len() {
        match Segment::open(&good[..cut]) {
            Err(RecordError::Torn { .. }) => {}
            Ok(segment) => {
                let last = segment.items().last();
                let whole = matches!(last, None | Some(Ok(_)) | Some(Err(RecordError::Torn { .. })));
                assert!(whole, "cut at {cut}: {last:?}");
            }
            Err(other) => panic!("cut at {cut}: {other}"),
        }
    }
}

proptest! {
    #[test]
    fn no_bytes_can_do_harm(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        persist_load::run(&bytes);
    }

    #[test]
    fn corrupted_records_never_panic(at in any::<prop::sample::Index>(), by in 1..=255_u8) {
        let mut bytes = small();
        let at = at.index(bytes.len());
        bytes[at] ^= by;
        persist_load::run(&bytes);
        persist_load::run(&[&[1], &bytes[..]].concat());
    }
}
