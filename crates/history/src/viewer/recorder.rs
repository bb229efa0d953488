//! Records the inputs and effects of nodes as a history.

use process_hub_core::Node;
use process_hub_core::driver::{Effect, Input, Packet, Request};

use crate::viewer::history::{Act, Fate, History, Instance, Lane, Phase, Pin, Sent, Step, What};
use crate::viewer::state::{self, Changes, DisplayedValues, TouchedState};
use crate::viewer::words;

/// The metadata and settings of a new history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct About {
    /// A short title, such as `seed 7`.
    pub title: String,
    /// The `key` in the page's links to a step, which have the form `#key@step`. It is usually the seed.
    pub key: String,
    /// The command that reproduces the run.
    pub repeat: String,
    /// A description of the run.
    pub about: String,
    /// The one-way delay beyond which a message is called late, in microseconds.
    pub late_after: u64,
    /// For each lane, the name of its node, and whether that node's own steps go unrecorded so that it appears only in
    /// messages.
    pub lanes: Vec<(String, bool)>,
    /// The maximum number of steps to keep. The oldest steps are dropped first.
    pub most_steps: usize,
}

impl About {
    /// The default for `most_steps`, small enough for the page to open quickly.
    pub const MOST_STEPS: usize = 100_000;
}

/// A step that has begun and not yet ended.
#[derive(Debug)]
struct OpenStep {
    step: Step,
    touched: TouchedState,
    sent: bool,
    /// Events that happened to the same node from outside, such as a crash, during this step. They are recorded after
    /// the step.
    deferred_steps: Vec<Step>,
}

/// Builds a [`History`] from the inputs and effects of nodes.
#[derive(Debug)]
pub struct Recorder {
    history: History,
    values: Vec<DisplayedValues>,
    /// The hub that each node opened first. Recorded steps and effects omit the name of this hub.
    first_hubs: Vec<String>,
    max_steps: usize,
    open_step: Option<OpenStep>,
    arriving_message: Option<u64>,
}

impl Recorder {
    /// Creates a recorder with an empty history.
    #[must_use]
    pub fn new(about: About) -> Self {
        let lane = |(name, remote)| Lane { name, remote, ..Lane::default() };
        let history = History {
            format: History::FORMAT.to_owned(),
            version: History::VERSION,
            title: about.title,
            key: about.key,
            repeat: about.repeat,
            about: about.about,
            late_after: about.late_after,
            lanes: about.lanes.into_iter().map(lane).collect(),
            ..History::default()
        };

        let values = vec![DisplayedValues::new(); history.lanes.len()];
        let first_hubs = vec![String::new(); history.lanes.len()];
        Self {
            history,
            values,
            first_hubs,
            max_steps: about.most_steps.max(1),
            open_step: None,
            arriving_message: None,
        }
    }

    /// Returns the lane of the named node. An unknown node gets a new lane that is marked `remote`: the node appears
    /// only in messages.
    pub fn lane(&mut self, name: &str) -> u32 {
        let lanes = &mut self.history.lanes;
        let at = lanes.iter().position(|lane| lane.name == name).unwrap_or_else(|| {
            lanes.push(Lane { name: name.to_owned(), remote: true, ..Lane::default() });
            self.values.push(DisplayedValues::new());
            self.first_hubs.push(String::new());
            lanes.len() - 1
        });

        u32::try_from(at).unwrap_or(u32::MAX)
    }

    /// Appends a lane for a new node.
    pub fn join(&mut self, name: &str) {
        self.history.lanes.push(Lane { name: name.to_owned(), ..Lane::default() });
        self.values.push(DisplayedValues::new());
        self.first_hubs.push(String::new());
    }

    /// The number of the current step, or of the next step if none is in progress.
    #[must_use]
    pub fn next_step(&self) -> u64 {
        self.history.first_step + self.history.steps.len() as u64
    }

    /// Records the start of a named phase.
    pub fn phase(&mut self, t: u64, name: &str) {
        self.history.phases.push(Phase { t, name: name.to_owned() });
    }

    /// Records an external event, such as a boot or a crash, on a node's lane. `seq` names the instance concerned, if
    /// any.
    pub fn happens(&mut self, t: u64, lane: u32, kind: What, text: &str, seq: Option<u64>) {
        let mut state = Changes::new();
        if kind == What::Crash {
            let gone = std::mem::take(&mut self.values[lane as usize]);
            state.extend(gone.into_keys().map(|name| (name, None)));
        }

        let text = words::truncate(text.to_owned());
        let step = Step {
            t,
            lane,
            what: kind,
            text,
            message: None,
            peer: None,
            hub: String::new(),
            seq,
            acts: Vec::new(),
            state,
        };

        match self.open_step.as_mut().filter(|open| open.step.lane == lane) {
            Some(open) => open.deferred_steps.push(step),
            None => self.push(step),
        }
    }

    /// Records that the link from one node to another was cut (`on` is true) or healed. `from` and `to` are the nodes'
    /// lanes.
    pub fn cut(&mut self, t: u64, from: u32, to: u32, on: bool) {
        let kind = if on { What::Cut } else { What::Heal };
        let name = &self.history.lanes[to as usize].name;
        let text = if on {
            format!("frames to {name} are held")
        } else {
            format!("frames to {name} flow")
        };

        let peer = Some(to);
        let state = Changes::new();
        self.push(Step {
            t,
            lane: from,
            what: kind,
            text,
            message: None,
            peer,
            hub: String::new(),
            seq: None,
            acts: Vec::new(),
            state,
        });
    }

    /// Records a sent message, as part of the sender's current step if there is one. Returns the message's number.
    pub fn add_packet(&mut self, t: u64, from: u32, to: u32, message: &Packet) -> u64 {
        let remote = self.history.lanes[to as usize].remote;
        let step = self.open_step.as_mut().filter(|open| open.step.lane == from).map(|open| {
            open.sent = true;
            self.history.first_step + self.history.steps.len() as u64
        });
        self.history.messages.push(Sent {
            t,
            from,
            to,
            step,
            fate: if remote { Fate::Unknown } else { Fate::UnderWay },
            until: remote.then_some(t),
            handled: None,
            chatter: words::is_liveness_message(message),
            sort: words::message_type(message),
            text: words::describe_message(message),
            why: None,
        });

        self.history.first_message + self.history.messages.len() as u64 - 1
    }

    fn message(&mut self, number: u64) -> Option<&mut Sent> {
        let at = number.checked_sub(self.history.first_message)?;
        self.history.messages.get_mut(usize::try_from(at).ok()?)
    }

    /// Records that a message was lost.
    pub fn lost(&mut self, t: u64, number: u64, why: &str) {
        if let Some(sent) = self.message(number).filter(|sent| sent.fate == Fate::UnderWay) {
            sent.fate = Fate::Lost;
            sent.until = Some(t);
            sent.why = Some(why.to_owned());
        }
    }

    /// Marks this message as the one that the next step handles.
    pub fn arriving(&mut self, number: u64) {
        self.arriving_message = Some(number);
    }

    /// Begins a step in which a node handles `input`.
    pub fn begin_step(&mut self, t: u64, lane: u32, input: &Input) {
        let (kind, text) = words::describe_input(input);
        let message = self
            .arriving_message
            .take()
            .and_then(|number| self.record_arrival(t, number, lane, input));

        let first = &mut self.first_hubs[lane as usize];
        if let Input::Request { request: Request::OpenHub(config, _), .. } = input
            && first.is_empty()
        {
            config.id.as_str().clone_into(first);
        }

        let (hub, seq) = match input {
            Input::Child { hub, sequence, .. } => (hub_unless_first(first, hub.as_str().to_owned()), Some(*sequence)),
            _ => (String::new(), None),
        };
        let state = Changes::new();
        let step = Step {
            t,
            lane,
            what: kind,
            text,
            message,
            peer: None,
            hub,
            seq,
            acts: Vec::new(),
            state,
        };

        self.open_step =
            Some(OpenStep { step, touched: TouchedState::default(), sent: false, deferred_steps: Vec::new() });
    }

    /// Marks a message as handled by the new step, and returns its number. A message that was handled before is
    /// recorded again as a duplicate.
    fn record_arrival(&mut self, t: u64, number: u64, lane: u32, input: &Input) -> Option<u64> {
        let step = self.next_step();
        let late_after = self.history.late_after;
        let copied = match self.message(number) {
            Some(sent) if !matches!(sent.fate, Fate::Arrived | Fate::Late | Fate::Copy) => {
                sent.fate = if t - sent.t.min(t) > late_after { Fate::Late } else { Fate::Arrived };
                sent.until = Some(t);
                sent.handled = Some(step);
                return Some(number);
            }
            Some(sent) => sent.clone(),
            None => Self::duplicate_of_dropped(t, self.sender(input)?, lane, input)?,
        };

        let copy = Sent { fate: Fate::Copy, until: Some(t), handled: Some(step), ..copied };
        self.history.messages.push(copy);
        Some(self.history.first_message + self.history.messages.len() as u64 - 1)
    }

    fn sender(&self, input: &Input) -> Option<u32> {
        let Input::Message { from, .. } = input else { return None };
        let at = self.history.lanes.iter().position(|lane| lane.name == from.node.as_str())?;
        u32::try_from(at).ok()
    }

    /// Builds the entry for a duplicate whose original was already dropped from the history.
    fn duplicate_of_dropped(t: u64, from: u32, to: u32, input: &Input) -> Option<Sent> {
        let Input::Message { message, .. } = input else { return None };
        let chatter = words::is_liveness_message(message);
        let sort = words::message_type(message);
        let text = words::describe_message(message);
        Some(Sent {
            t,
            from,
            to,
            step: None,
            fate: Fate::Copy,
            until: None,
            handled: None,
            chatter,
            sort,
            text,
            why: None,
        })
    }

    /// Replaces the description of the current step. Use it when the caller knows more about the step than its input
    /// shows.
    pub fn describe(&mut self, text: &str) {
        if let Some(open) = &mut self.open_step {
            open.step.text = words::truncate(text.to_owned());
        }
    }

    /// Adds an effect to the current step.
    pub fn add_effect(&mut self, effect: &Effect) {
        if let Some(open) = &mut self.open_step {
            open.touched.note_effect(effect);
            let mut act = words::describe_effect(effect);
            if let Some(Act::Start { hub, .. } | Act::Stop { hub, .. } | Act::Role { hub, .. }) = &mut act {
                *hub = hub_unless_first(&self.first_hubs[open.step.lane as usize], std::mem::take(hub));
            }
            open.step.acts.extend(act);
        }
    }

    /// Ends the current step. A tick without effects is dropped.
    pub fn end(&mut self, node: Option<&Node>) {
        let Some(OpenStep { mut step, touched, sent, deferred_steps: after }) = self.open_step.take() else { return };
        if let Some(node) = node {
            step.state = state::update(&mut self.values[step.lane as usize], node, touched);
        }

        if sent || step.what != What::Tick || !step.acts.is_empty() || !step.state.is_empty() {
            self.push(step);
        }
        for step in after {
            self.push(step);
        }
    }

    /// Records an invariant violation in the latest step.
    pub fn violation(&mut self, t: u64, lane: Option<u32>, rule: &str, child: Option<&str>, text: &str) {
        self.end(None);
        let step = self.next_step().saturating_sub(1);
        let rule = rule.to_owned();
        let child = child.map(str::to_owned);
        let text = text.to_owned();
        self.history.violations.push(Pin { t, step, lane, rule, child, text });
    }

    /// Returns the history, with `end` as its end time.
    #[must_use]
    pub fn finish(mut self, end: u64) -> History {
        self.end(None);
        let much = self.history.steps.len().saturating_sub(self.max_steps);
        self.drop_first_steps(much);
        self.history.end = end;
        self.history
    }

    fn push(&mut self, step: Step) {
        self.history.steps.push(step);
        if self.history.steps.len() >= 2 * self.max_steps {
            self.drop_first_steps(self.max_steps);
        }
    }

    /// Drops the first `count` steps, and applies their changes to the stored initial state of each node.
    fn drop_first_steps(&mut self, count: usize) {
        if count == 0 {
            return;
        }

        let steps: Vec<Step> = self.history.steps.drain(..count).collect();
        for step in steps {
            self.fold_into_initial_state(step);
        }

        let first = self.history.first_step + count as u64;
        self.history.first_step = first;

        // Find the first message that is still in flight, or that a remaining step sent or handled. Keep it and all
        // later messages.
        let kept = |sent: &Sent| {
            sent.handled.is_some_and(|step| step >= first)
                || sent.step.is_some_and(|step| step >= first)
                || sent.fate == Fate::UnderWay
        };

        let gone = self
            .history
            .messages
            .iter()
            .position(kept)
            .unwrap_or(self.history.messages.len());

        self.history.messages.drain(..gone);
        self.history.first_message += gone as u64;
        for sent in &mut self.history.messages {
            sent.step = sent.step.filter(|step| *step >= first);
            sent.handled = sent.handled.filter(|step| *step >= first);
        }
        self.history.violations.retain(|pin| pin.step >= first);
    }

    fn fold_into_initial_state(&mut self, step: Step) {
        if let (What::Cut | What::Heal, Some(peer)) = (step.what, step.peer) {
            self.history.cuts.retain(|cut| *cut != (step.lane, peer));
            if step.what == What::Cut {
                self.history.cuts.push((step.lane, peer));
            }
            return;
        }

        let lane = &mut self.history.lanes[step.lane as usize];
        match (step.what, step.seq) {
            (What::Boot, _) => lane.up = true,
            (What::Crash, _) => {
                lane.up = false;
                lane.paused = false;
                lane.instances.clear();
            }
            (What::Pause, _) => lane.paused = true,
            (What::Resume, _) => lane.paused = false,
            (What::Up | What::Started, Some(seq)) => {
                let its = |it: &&mut Instance| it.seq == seq && it.hub == step.hub;
                for it in lane.instances.iter_mut().filter(its) {
                    it.up = true;
                }
            }
            (What::Down | What::Ended, Some(seq)) => {
                lane.instances.retain(|it| it.seq != seq || it.hub != step.hub);
            }
            _ => {}
        }

        for act in step.acts {
            match act {
                Act::Start { hub, child, seq, role, token } => {
                    lane.instances
                        .push(Instance { hub, seq, child, role, token, since: step.t, up: false });
                }
                Act::Role { hub, seq, role, token, .. } => {
                    for it in lane.instances.iter_mut().filter(|it| it.seq == seq && it.hub == hub) {
                        it.role.clone_from(&role);
                        if !token.is_empty() {
                            it.token.clone_from(&token);
                        }
                    }
                }
                _ => {}
            }
        }

        for (name, value) in step.state {
            match value {
                Some(value) => lane.state.insert(name, value),
                None => lane.state.remove(&name),
            };
        }
    }
}

/// Returns `hub`, or an empty string if it is the node's first hub.
fn hub_unless_first(first: &str, hub: String) -> String {
    if hub == first { String::new() } else { hub }
}
