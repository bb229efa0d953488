//! Records a node with `process_hub::record`, replays it, and draws the replay with the viewer's `Recorder`.

use std::sync::{Arc, Mutex};

use process_hub::core::id::Boot;
use process_hub::core::wire::record::Entry;
use process_hub::core::{Effects, Input, Message, Node, Time};
use process_hub::record::{Head, Item, Piece, RecordSink, Replay, ReplayError, Replayed, Segment, SegmentWriter, Sink};
use process_hub::{Cookie, NodeOptions};
use process_hub_tcp::{Tcp, Tokio};
use process_hub_viewer::{About, Act, Fate, History, Recorder, Story, What};
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::{TIMEOUT, hub, name};

use crate::common::{Byte, open_hub};

#[derive(Clone, Default)]
struct Pieces(Arc<Mutex<Vec<Piece>>>);

impl RecordSink for Pieces {
    fn put(&self, piece: Piece) -> Result<(), Piece> {
        self.0.lock().unwrap().push(piece);
        Ok(())
    }
}

#[tokio::main]
pub(crate) async fn run() -> Outcome {
    let file = record().await?;
    let about = About {
        title: "promises".into(),
        key: "key".into(),
        repeat: "repeat".into(),
        about: "about".into(),
        late_after: 1_000_000,
        lanes: vec![("n1".into(), false)],
        most_steps: About::MOST_STEPS,
    };
    let mut recorder = Recorder::new(about);
    let end = replay(&file, &mut recorder)?;
    draw(recorder, end.0)
}

/// Returns the record of a node that has started and called a child, as one file.
async fn record() -> Outcome<Vec<u8>> {
    let (pieces, mut options) = (Pieces::default(), NodeOptions::new(name("n1"), "127.0.0.1:0"));
    options.cookies.push(Cookie::new("a cookie of the promises")?);
    (options.boot, options.record) = (Some(Boot(7)), Some(Sink::new(pieces.clone())));
    let node = process_hub::start(options, Tokio::current(), Tcp).await?;
    assert_eq!(open_hub(&node).await?.get_or_start::<Byte>("c", 1).await?.call(1).await?, 2);
    node.leave(TIMEOUT).await?;
    node.closed().await;

    let mut pieces = std::mem::take(&mut *pieces.0.lock().unwrap()).into_iter();
    let Some(Piece::Beginning(beginning)) = pieces.next() else { panic!("a record starts with its beginning") };
    let head = Head { program: "promises".into(), segment: 0, first: 0, beginning: *beginning };
    let mut writer = SegmentWriter::begin(Vec::new(), &head)?;
    for piece in pieces {
        match piece {
            Piece::Steps { first, count, bytes } => writer.steps(first, count, &bytes)?,
            Piece::Gap { first, count } => writer.gap(first, count)?,
            Piece::Beginning(_) => panic!("a record has one beginning"),
        }
    }
    let (written, file) = (writer.written(), writer.into_inner());
    assert_eq!(written, file.len() as u64);
    Ok(file)
}

/// Returns the time of the last step.
fn replay(file: &[u8], recorder: &mut Recorder) -> Outcome<Time> {
    let segment = Segment::open(file)?;
    let head = segment.head().clone();
    assert_eq!(head.boot(), Boot(7));
    let (mut replay, lane, mut has_run_child) = (Replay::begin(&head)?, recorder.lane("n1"), false);
    let mut watch = |_: u64, Entry { now, input, effects: _ }: Entry, after: Option<(&Effects, &Node)>| {
        let (effects, node) = after.expect("the record has no gap");
        has_run_child |= node.hub(&hub()).is_some_and(|hub| hub.local_len() == 1);
        recorder.begin(now.0, lane, &input);
        effects.iter().for_each(|effect| recorder.effect(effect));
        recorder.end(Some(node));
    };
    for item in segment {
        replay.take(item?, &mut watch)?;
    }
    let Replayed { steps, beyond, missing, from, to } = replay.progress();
    assert!(replay.is_exact() && steps > 0 && (beyond, missing) == (0, 0) && from <= to);
    assert_eq!(replay.node().member().node, name("n1"));

    assert!(matches!(replay.go_on(&head), Err(ReplayError::Mixed)));
    replay.go_on(&Head { segment: 1, first: steps, ..head })?;
    replay.take(Item::Gap { first: steps, count: 1 }, &mut watch)?;
    assert!(!replay.is_exact() && has_run_child);
    Ok(to)
}

/// Adds a second node and some faults, and checks the history.
fn draw(mut recorder: Recorder, t: u64) -> Outcome {
    let n1 = recorder.lane("n1");
    recorder.join("n2");
    let n2 = recorder.lane("n2");
    let first = recorder.next_step();
    recorder.phase(t, "faults");
    recorder.happens(t, n2, What::Boot, "n2 starts", None);
    let [arrives, is_lost] = [(); 2].map(|()| recorder.sent(t, n1, n2, &Message::Keepalive));
    recorder.arriving(arrives);
    let from = process_hub::core::id::Member { node: name("n1"), boot: Boot(7) };
    recorder.begin(t + 1, n2, &Input::Message { from, message: Message::Keepalive });
    recorder.describe("a keep-alive");
    recorder.end(None);
    recorder.cut(t + 2, n1, n2, true);
    recorder.lost(t + 2, is_lost, "cut");
    recorder.violation(t + 3, Some(n2), "S1", Some("c"), "two instances");
    assert!(recorder.next_step() > first);

    let history: History = recorder.finish(t + 4);
    assert_eq!((history.lanes.len(), history.phases.len(), history.violations.len()), (2, 1, 1));
    assert_eq!(history.messages.iter().map(|sent| sent.fate).collect::<Vec<_>>(), [Fate::Arrived, Fate::Lost]);
    assert!(
        history
            .steps
            .iter()
            .flat_map(|step| &step.acts)
            .any(|act| matches!(act, Act::Start { .. }))
    );
    let read = History::read(&history.json()?)?;
    assert_eq!(
        (read.format.as_str(), read.version, &read.steps),
        (History::FORMAT, History::VERSION, &history.steps)
    );
    assert!(read.parts_from(&history) >= first);
    let mut story = Story::default();
    story.push(t, first, "a line of the story", true);
    assert!(history.page()?.contains("two instances") && history.page_with(&story)?.contains("a line of the story"));
    Ok(())
}
