//! Builds the story (the list of events) and the HTML page of a failed run, by replaying the nodes' flight records (the
//! logs of their inputs).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use driver::core::driver::{ChildEvent, Effect, Effects, Input, Packet};
use driver::core::id::{ChildId, HubId, NodeId};
use driver::core::spec::ChildSpec;
use driver::core::wire::record::RecordedStep;
use driver::core::{CallKey, ExitReason, Lane, Node, StateUse};
use driver::record::Piece;
use process_hub_viewer::{About, History, Recorder, Story, What};

use crate::excerpt::{LineKind, mentions, omitted_lines, printable};
use crate::failure::Failure;
use crate::log::{Event, Log};
use crate::platform::name;
use crate::progress::test_name;
use crate::run::Runner;
use crate::transcript::Content;
use crate::world::to_micros;

/// Fills in `failure.story`, and writes the run's HTML page into `dir` if one is given.
pub(crate) fn add_story_and_page(failure: &mut Failure, log: &Log, runner: &Runner, dir: Option<&Path>) {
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

    let mut replay = Replay {
        log,
        message: &failure.message,
        shown_children: log.called_children.iter().cloned().collect(),
        recorder,
        story: Story::default(),
        line_kinds: Vec::new(),
        nodes: BTreeMap::new(),
        instances: BTreeMap::new(),
        open_call_texts: BTreeMap::new(),
        in_flight: BTreeMap::new(),
        t: 0,
        lane: 0,
    };

    if !log.events.iter().any(|(.., event)| matches!(event, Event::FlightRecord(_))) {
        replay
            .add_story_line("The nodes' own steps are not shown: this run has no flight records.", LineKind::Scenario);
    }

    for (at, machine, event) in &log.events {
        replay.t = to_micros(*at);
        replay.lane = lane(*machine);
        replay.replay_event(event);
    }

    let Replay { mut recorder, mut story, line_kinds: sorts, shown_children, t, .. } = replay;
    recorder.happens(t, 0, What::Other, "The test fails.", None);
    recorder.violation(t, None, &format!("{:?}", failure.promise), None, &failure.outcome());
    story.promise = failure.promise.to_string();
    failure.story = story
        .lines
        .iter()
        .map(|line| format!("{:7.3} s  {}", line.t as f64 / 1e6, line.text))
        .collect();

    let lines: Vec<_> = sorts
        .into_iter()
        .zip(story.lines.iter().map(|line| line.text.as_str()))
        .collect();
    failure.omitted_lines =
        omitted_lines(&lines, &failure.message, &shown_children.iter().map(|id| id.as_str()).collect());
    failure.page = dir.map(|dir| {
        let file = format!("{}-{}.html", test.replace(|c: char| !c.is_alphanumeric(), "_"), failure.seed);
        write(dir, &file, &recorder.finish(t), &story).map_err(|error| {
            format!("cannot write into {}: {error}; give `record` a writable directory", dir.display())
        })
    });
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

struct Instance {
    spec: Arc<ChildSpec>,
    standby: bool,
    merging: bool,
}

struct Replay<'a> {
    log: &'a Log,
    /// The failure's message.
    message: &'a str,
    shown_children: BTreeSet<ChildId>,
    recorder: Recorder,
    story: Story,
    /// The category of each line in `story`. It decides which lines a shortened report keeps.
    line_kinds: Vec<LineKind>,
    /// The replayed state machine of each node, by the node's row in the page's timeline. An entry is removed at the
    /// first gap in that node's flight record.
    nodes: BTreeMap<u32, Node>,
    instances: BTreeMap<(u32, HubId, u64), Instance>,
    /// The text of each message that awaits a reply.
    open_call_texts: BTreeMap<(HubId, CallKey), String>,
    /// The messages that have not arrived, with their numbers, by sender, receiver and queue.
    in_flight: BTreeMap<(u32, u32, Lane), VecDeque<(u64, Packet)>>,
    /// The time of the current event. `lane` is the timeline row of its node.
    t: u64,
    lane: u32,
}

impl Replay<'_> {
    fn replay_event(&mut self, event: &Event) {
        match event {
            Event::FlightRecord(Piece::Beginning(it)) => {
                self.nodes
                    .extend(Node::new(it.config.clone(), it.boot, it.seed).map(|node| (self.lane, node)));
            }
            Event::FlightRecord(Piece::Gap { .. }) => {
                if self.nodes.remove(&self.lane).is_some() {
                    let node = name(self.lane as usize);
                    self.add_story_line(
                        &format!("The children of {node} are not shown: a custom strategy cannot be replayed."),
                        LineKind::Scenario,
                    );
                }
            }
            Event::FlightRecord(piece) => {
                for entry in decode_steps(piece) {
                    self.replay_step(entry);
                }
            }
            Event::Process(kind, text) => self.recorder.happens(self.t, self.lane, *kind, text, None),
            Event::Cut(to, cut) => self.recorder.cut(self.t, self.lane, lane(*to), *cut),
            Event::Fault(text) => self.add_story_line(text, LineKind::Fault),
            Event::Note(text) => self.add_story_line(text, LineKind::Step),
            Event::Dropped(spec, cause) if !self.log.is_shard(spec) && self.is_in_story(spec) => {
                let text = format!("The state of {} on {} is dropped: {cause}.", spec.id, name(self.lane as usize));
                self.add_story_line(&text, LineKind::Failure);
            }
            Event::Dropped(..) => {}
            Event::Child(spec, kind, act) => {
                let text = self.describe_child(spec, act, *kind);
                self.recorder.happens(self.t, self.lane, What::Other, &text, None);
            }
            Event::Custom(sort, text) => self.add_story_line(text, *sort),
            Event::Detail(text) => self.recorder.happens(self.t, self.lane, What::Other, text, None),
        }
    }

    fn add_story_line(&mut self, text: &str, sort: LineKind) {
        self.push_line(text, sort);
        self.recorder.happens(self.t, self.lane, What::Other, text, None);
    }

    fn push_line(&mut self, text: &str, sort: LineKind) {
        self.story
            .push(self.t, self.recorder.next_step(), &printable(text), sort == LineKind::Fault);
        self.line_kinds.push(sort);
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
        if let Input::Child { hub, sequence, event } = &input {
            self.describe_child_event(hub, *sequence, event);
        }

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
        for queue in [Lane::Probe, Lane::Bulk] {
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
            Effect::Start { hub, spec, pid, standby, .. } => {
                self.instances
                    .insert((self.lane, hub, pid.sequence), Instance { spec, standby, merging: false });
            }
            Effect::Serve { hub, sequence, .. } => {
                let Some(it) = self.instances.get_mut(&(self.lane, hub, sequence)) else { return };
                if !std::mem::take(&mut it.standby) {
                    let spec = it.spec.clone();
                    let does = "serves again (`ServeCause::Resumed`): its move is aborted";
                    self.describe_child(&spec, does, LineKind::Step);
                }
            }
            Effect::GiveState { hub, sequence, why, .. } => {
                self.instances
                    .entry((self.lane, hub, sequence))
                    .and_modify(|it| it.merging = why != StateUse::Handover);
            }
            Effect::Dropped { id, cause, count, .. } if cause != process_hub_core::driver::DropCause::Ended => {
                let node = name(self.lane as usize);
                self.push_line(
                    &format!("{node} drops {count} of the messages or timers of {id}, because {cause}."),
                    LineKind::Step,
                );
            }
            Effect::Deliver { hub, sequence, call, payload, .. } => {
                let Some(it) = self.instances.get(&(self.lane, hub.clone(), sequence)) else { return };
                let spec = it.spec.clone();
                let text = format_payload(&payload);
                match call {
                    Some(call) => drop(self.open_call_texts.insert((hub, call), text)),
                    None => drop(self.describe_child(&spec, &format!("receives {text}"), LineKind::Traffic)),
                }
            }
            _ => {}
        }
    }

    fn describe_child_event(&mut self, hub: &HubId, sequence: u64, event: &ChildEvent) {
        let Some(it) = self.instances.get(&(self.lane, hub.clone(), sequence)) else { return };
        let does = match event {
            ChildEvent::Started if it.standby => "starts as a standby".to_owned(),
            ChildEvent::Started => "starts".to_owned(),
            ChildEvent::StartFailed { reason } => format!("fails to start: {reason}"),
            ChildEvent::Exited { reason: ExitReason::Error(error) } => format!("fails: {error}"),
            ChildEvent::Exited { .. } => "stops".to_owned(),
            ChildEvent::State { state: Ok(state), .. } | ChildEvent::TracedState { state: Ok(state), .. }
                if state.is_empty() =>
            {
                "has no state to hand over, so its successor starts afresh".to_owned()
            }
            ChildEvent::State { state: Ok(state), .. } | ChildEvent::TracedState { state: Ok(state), .. } => {
                format!("hands its state over (`prepare_handover`): {}", format_payload(state))
            }
            ChildEvent::State { state: Err(error), .. } | ChildEvent::TracedState { state: Err(error), .. } => {
                format!("cannot hand its state over: {error}")
            }
            ChildEvent::StateTaken { result: Ok(()) } if it.merging => "merges that state (`merge`)".to_owned(),
            ChildEvent::StateTaken { result: Ok(()) } => "takes that state over (`accept_handover`)".to_owned(),
            ChildEvent::StateTaken { result: Err(error) } => format!("rejects that state: {error}"),
            ChildEvent::Replied { call, reply } => {
                let message = self
                    .open_call_texts
                    .get(&(hub.clone(), call.clone()))
                    .map_or("a message", String::as_str);
                match reply {
                    Ok(reply) => format!("answers {message} with {}", format_payload(reply)),
                    Err(error) => format!("cannot answer {message}: {error}"),
                }
            }
            _ => return,
        };

        let sort = match event {
            ChildEvent::StartFailed { .. } | ChildEvent::Exited { reason: ExitReason::Error(_) } => LineKind::Failure,
            ChildEvent::Started | ChildEvent::Exited { .. } => LineKind::Routine,
            _ => LineKind::Step,
        };
        let text = self.describe_child(&it.spec.clone(), &does, sort);
        self.recorder.describe(&text);
    }

    /// Returns a sentence about a child, and adds it to the story unless it is filtered out. If callers addressed any
    /// children, the story covers only those, and the children that the failure names. Shards (the children that host
    /// durable children) appear only if they fail.
    fn describe_child(&mut self, spec: &ChildSpec, does: &str, sort: LineKind) -> String {
        let text = format!("{} on {} {does}.", spec.id, name(self.lane as usize));
        let is_shown = if self.log.is_shard(spec) {
            sort == LineKind::Failure
        } else {
            self.is_in_story(spec)
        };
        if is_shown {
            self.shown_children.insert(spec.id.clone());
            self.push_line(&text, sort);
        }

        text
    }

    fn is_in_story(&self, spec: &ChildSpec) -> bool {
        self.log.called_children.is_empty()
            || self.log.called_children.contains(&spec.id)
            || mentions(self.message, spec.id.as_str())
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

/// Formats a message, reply or state.
fn format_payload(bytes: &Bytes) -> String {
    Content::of_bytes(bytes).text
}
