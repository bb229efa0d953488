//! Writes the HTML page of a failed run, by replaying the nodes' flight records (the logs of their inputs).

use std::collections::{BTreeMap, VecDeque};
use std::error::Error;
use std::path::{Path, PathBuf};

use process_hub_history::__private::story::Excerpt;
use process_hub_history::viewer::{About, History, Recorder, Story, What};
use process_hub_typed::core::Node;
use process_hub_typed::core::driver::{Effect, Effects, Input, Lane, Packet};
use process_hub_typed::core::id::NodeId;
use process_hub_typed::core::wire::record::RecordedStep;
use process_hub_typed::record::Piece;

use super::LineKind;
use crate::failure::Failure;
use crate::log::{Event, Log};
use crate::platform::name;
use crate::progress::test_name;
use crate::run::Runner;
use crate::world::to_micros;

/// The page opens with the lines of `excerpt`, and its timeline has all events.
pub(super) fn write_page(
    failure: &Failure,
    log: &Log,
    excerpt: &Excerpt,
    runner: &Runner,
    dir: &Path,
) -> Result<PathBuf, String> {
    let test = test_name();
    let recorder = Recorder::new(About {
        title: format!("{test}, seed {}", failure.seed),
        key: failure.seed.to_string(),
        repeat: format!("SIM_CASE={}", failure.case),
        about: format!("{} nodes. {}", runner.cluster_size, failure.size().unwrap_or_default()),
        late_after: 2 * to_micros(runner.latency.end),
        lanes: (0..runner.machines())
            .map(name)
            .chain(runner.software.host_names())
            .map(|name| (name, false))
            .collect(),
        most_steps: About::MOST_STEPS,
    });

    let mut replay = Replay { recorder, nodes: BTreeMap::new(), in_flight: BTreeMap::new(), t: 0, lane: 0 };
    let mut story = Story::default();
    let mut lines = excerpt.lines.iter().peekable();
    for (number, (at, machine, event)) in log.events.iter().enumerate() {
        replay.t = to_micros(*at);
        replay.lane = lane(*machine);
        if let Some(line) = lines.next_if(|line| line.event == number) {
            story.push(replay.t, replay.recorder.next_step(), &line.text, line.kind == LineKind::Fault);
            if excerpt.cause.contains(&number) {
                story.mark_last_as_cause();
            }
        }
        replay.replay_event(event);
    }

    let Replay { mut recorder, t, .. } = replay;
    recorder.happens(t, 0, What::Other, "The test fails.", None);
    recorder.violation(t, None, &format!("{:?}", failure.promise), None, &failure.outcome());
    story.promise = failure.promise.to_string();

    let file = format!("{}-{}.html", test.replace(|c: char| !c.is_alphanumeric(), "_"), failure.seed);
    write(dir, &file, &recorder.finish(t), &story)
        .map_err(|error| format!("cannot write into {}: {error}; give `record` a writable directory", dir.display()))
}

fn write(dir: &Path, file: &str, history: &History, story: &Story) -> Result<PathBuf, Box<dyn Error>> {
    std::fs::create_dir_all(dir)?;
    let path = std::path::absolute(dir.join(file))?;
    std::fs::write(&path, history.page_with(story)?)?;
    Ok(path)
}

fn lane(machine: usize) -> u32 {
    u32::try_from(machine).unwrap_or(u32::MAX)
}

struct Replay {
    recorder: Recorder,
    /// The replayed state machine of each node, by the node's row in the page's timeline. An entry is removed at the
    /// first gap in that node's flight record.
    nodes: BTreeMap<u32, Node>,
    /// The messages that have not arrived, with their numbers, by sender, receiver and queue.
    in_flight: BTreeMap<(u32, u32, Lane), VecDeque<(u64, Packet)>>,
    /// The time of the current event. `lane` is the timeline row of its node.
    t: u64,
    lane: u32,
}

impl Replay {
    fn replay_event(&mut self, event: &Event) {
        match event {
            Event::FlightRecord(Piece::Beginning(it)) => {
                self.nodes
                    .extend(Node::new(it.config.clone(), it.boot, it.seed).map(|node| (self.lane, node)));
            }
            Event::FlightRecord(Piece::Gap { .. }) => {
                if self.nodes.remove(&self.lane).is_some() {
                    let text = "further steps are not shown: a custom strategy cannot be replayed";
                    self.recorder.happens(self.t, self.lane, What::Other, text, None);
                }
            }
            Event::FlightRecord(piece) => {
                for entry in decode_steps(piece) {
                    self.replay_step(entry);
                }
            }
            Event::Process(kind, text) => self.recorder.happens(self.t, self.lane, *kind, text, None),
            Event::Cut(to, cut) => self.recorder.cut(self.t, self.lane, lane(*to), *cut),
            Event::Fault(text) | Event::Note(text) | Event::Custom(_, text) | Event::Detail(text) => {
                self.recorder.happens(self.t, self.lane, What::Other, text, None);
            }
        }
    }

    fn replay_step(&mut self, RecordedStep { now, input, .. }: RecordedStep) {
        // The node's runtime generates a keep-alive input for each member from which it received data. Like a timer
        // tick, a keep-alive is shown only if it has an effect.
        let keepalive = matches!(&input, Input::Message { message, .. } if *message == Packet::KEEPALIVE);
        if let (Input::Message { from, message }, false) = (&input, keepalive) {
            self.match_with_send(&from.node, message);
        }

        self.recorder
            .begin_step(self.t, self.lane, if keepalive { &Input::Tick } else { &input });

        let mut effects = Effects::new();
        if let Some(node) = self.nodes.get_mut(&self.lane) {
            node.step(now, input, &mut effects);
        }

        for effect in effects {
            self.describe_effect(effect);
        }
        self.recorder.end(self.nodes.get(&self.lane));
    }

    /// Matches a received message with its send. Queues are FIFO, so earlier messages in the same queue were lost.
    fn match_with_send(&mut self, from: &NodeId, message: &Packet) {
        let from = self.recorder.lane(from.as_str());
        for queue in [Lane::Probe, Lane::Hub, Lane::State, Lane::Mail] {
            let queue = self.in_flight.entry((from, self.lane, queue)).or_default();
            if let Some(at) = queue.iter().position(|(_, sent)| sent == message) {
                for (number, _) in queue.drain(..at) {
                    self.recorder.lost(self.t, number, "its connection broke");
                }
                if let Some((number, _)) = queue.pop_front() {
                    self.recorder.arriving(number);
                }
                return;
            }
        }
    }

    fn describe_effect(&mut self, effect: Effect) {
        self.recorder.add_effect(&effect);
        match effect {
            Effect::Send { message, .. } if message == Packet::KEEPALIVE => {}
            Effect::Send { to, lane, message } => {
                let to = self.recorder.lane(to.node.as_str());
                let number = self.recorder.add_packet(self.t, self.lane, to, &message);
                self.in_flight
                    .entry((self.lane, to, lane))
                    .or_default()
                    .push_back((number, message));
            }
            _ => {}
        }
    }
}

/// Decodes the steps (the inputs that the node handled) in a piece of a flight record.
fn decode_steps(piece: &Piece) -> impl Iterator<Item = RecordedStep> {
    let mut bytes = match piece {
        Piece::Steps { bytes, .. } => bytes.as_slice(),
        _ => &[],
    };
    std::iter::from_fn(move || {
        let (entry, len) = (!bytes.is_empty()).then(|| RecordedStep::decode(bytes))?.ok()?;
        bytes = &bytes[len..];
        Some(entry)
    })
}
