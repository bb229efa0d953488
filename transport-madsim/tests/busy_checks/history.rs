//! The observations of busy children and their operator. Rows name each other by their positions in the tables.

use std::fmt;
use std::time::Duration;

/// The time since the run began.
pub type Time = Duration;

/// How long news takes to reach all nodes.
pub(super) const NEWS: Duration = Duration::from_secs(1);
/// The resolution of the simulated timers.
pub(super) const TICK: Duration = Duration::from_millis(1);

/// The default of `Child::REPLY_GRACE`.
pub(super) const GRACE: Duration = Duration::from_secs(1);

/// How long a child that must move may take no message, so that its tasks can end.
pub(super) const LAST_SECONDS: Duration = Duration::from_millis(4_500);

#[derive(Clone, Debug, Default)]
pub struct History {
    pub children: Vec<Child>,
    /// One row for each incarnation.
    pub nodes: Vec<Node>,
    /// In the order in which they began.
    pub instances: Vec<Instance>,
    pub callbacks: Vec<Callback>,
    pub requests: Vec<Request>,
    pub tasks: Vec<Task>,
    /// In the order of their times.
    pub notes: Vec<Note>,
    /// When someone asked for the removal of a child, or the child chose an end that removes it.
    pub removals: Vec<(usize, Span)>,
    /// The acts that move children, other than leaves: joins, drains and migrations.
    pub acts: Vec<Span>,
    /// Cuts that are too short for a node to notice.
    pub delays: Vec<Span>,
    /// Longer cuts, each until the cluster has recovered.
    pub partitions: Vec<Span>,
    pub outage: Option<Outage>,
    /// When all work was done, before the last nodes left.
    pub rested_at: Time,
    /// The bytes that a link carries in a second, if links are slow.
    pub bandwidth: Option<u64>,
    /// Whether the nodes have more children, or larger states, than they move at a time.
    pub is_paced: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Span {
    pub from: Time,
    /// `Time::MAX` until the span ends.
    pub to: Time,
}

impl Span {
    #[must_use]
    pub fn since(from: Time) -> Self {
        Self { from, to: Time::MAX }
    }

    #[must_use]
    pub fn is_open(self) -> bool {
        self.to == Time::MAX
    }

    pub(super) fn length(self) -> Duration {
        self.to.saturating_sub(self.from)
    }

    pub(super) fn contains(self, at: Time) -> bool {
        self.from <= at && at < self.to
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        self.from <= other.to && other.from <= self.to
    }

    /// How much of this span lies within `other`.
    pub(super) fn within(self, other: Self) -> Duration {
        self.to.min(other.to).saturating_sub(self.from.max(other.from))
    }

    pub(super) fn widened(self, margin: Duration) -> Self {
        Self { from: self.from.saturating_sub(margin), to: self.to.saturating_add(margin) }
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_open() {
            write!(f, "since {:.2?}", self.from)
        } else {
            write!(f, "from {:.2?} to {:.2?}", self.from, self.to)
        }
    }
}

/// A time in which callbacks of successors fail or hang, on the nodes that it strikes.
#[derive(Clone, Debug)]
pub struct Outage {
    pub span: Span,
    /// When the outage, the operator's acts and the children's long callbacks were all over.
    pub calm_since: Time,
}

#[derive(Clone, Debug, Default)]
pub struct Child {
    pub name: String,
    pub hub: usize,
    pub kind: &'static str,
    /// The name of the node that runs the child in a whole and healthy cluster. Only known in a run with an outage.
    pub home: String,
    /// Whether the child gives a state, and its hub has handover.
    pub hands_over: bool,
    /// How long a move waits for deferred replies. Only a hub with handover waits.
    pub grace: Duration,
    pub mailbox_capacity: usize,
    pub idle_timeout: Option<Duration>,
}

#[derive(Clone, Debug, Default)]
pub struct Node {
    pub name: String,
    /// The node's metrics, at its end or at the end of the run.
    pub counted: Losses,
    pub leave: Option<Leave>,
    pub drains: Vec<Span>,
    /// Whether the outage concerns this node.
    pub is_struck: bool,
    /// Whether the node's release cannot read the arguments of any child.
    pub rejects_arguments: bool,
    /// Each change of a hub's readiness. Only in a run with an outage.
    pub probes: Vec<Probe>,
}

#[derive(Clone, Copy, Debug)]
pub struct Probe {
    pub at: Time,
    pub hub: usize,
    pub readiness: Readiness,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// The node awaits the proof that it can run the children, or they have failed there.
    Unproven,
    /// The node joins, leaves or is locked.
    Absent,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Losses {
    pub states: u64,
    pub casts: u64,
    pub callbacks: u64,
    pub tasks: u64,
}

#[derive(Clone, Debug)]
pub struct Leave {
    pub span: Span,
    pub timeout: Duration,
    /// Whether another node was open to children for the whole time.
    pub has_taker: bool,
    /// Whether the process would exit with 0.
    pub has_succeeded: bool,
    /// The node's metrics when the leave began.
    pub counted_before: Losses,
    pub account: Losses,
}

impl Leave {
    /// For this long, a leave moves only some children at a time, and waits for their successors to serve.
    pub(super) fn pacing(&self) -> Duration {
        self.timeout / 3
    }

    /// The time in which the leave waits for tasks.
    pub(super) fn first_half(&self) -> Span {
        Span { from: self.span.from, to: self.span.from + self.timeout / 2 }
    }

    pub(super) fn has_timed_out(&self) -> bool {
        self.span.length() >= self.timeout
    }
}

/// One value of a child's type.
#[derive(Clone, Debug)]
pub struct Instance {
    pub child: usize,
    pub node: usize,
    pub lifetime: Span,
    /// When `begin_serving` was first called.
    pub served_at: Option<Time>,
    /// When that call returned without a failure, which completes a move.
    pub serves_since: Option<Time>,
    /// When the instance learnt of its end.
    pub end: Option<(Time, End)>,
    /// The state as it is now.
    pub state: Option<Version>,
    /// The state that `accept_handover` took.
    pub adopted: Option<Version>,
    /// Whether the instance has run its `stop` to the end, or has no claim to that call.
    pub has_stopped: bool,
}

/// Identifies a state: the last instance that served with the state, and the number of messages in the state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Version {
    pub instance: usize,
    pub messages: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    Moved,
    /// Another instance serves instead.
    Replaced,
    /// Its node has left without a taker.
    Left,
    Removed,
    Finished,
    Failed,
    /// It failed before its first `begin_serving` returned.
    FailedToStart,
    /// Its `begin_serving` failed after an aborted move, and its state was still to be had.
    FailedToResume,
    /// It was dropped without a call of `stop`.
    Killed,
}

impl End {
    /// Whether the child's state ends with the instance by right.
    pub(super) fn is_own(self) -> bool {
        matches!(self, Self::Removed | Self::Finished | Self::Failed | Self::FailedToStart)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Occasion {
    Start,
    Accept,
    Serve,
    /// A message from the mailbox.
    Message,
    /// A timer, the result of a task, or the report of a watch.
    Event,
    Prepare,
    Stop,
}

#[derive(Clone, Debug)]
pub struct Callback {
    pub instance: usize,
    pub occasion: Occasion,
    pub span: Span,
    /// Whether its future was dropped.
    pub is_cut: bool,
    /// Whether it returned an error or panicked.
    pub has_failed: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verb {
    Call,
    ConfirmedCast,
    PlainCast,
    /// Gets a child, or changes its metadata.
    Reach,
    /// Stops or moves children, or calls a group. It may be refused for reasons that the history does not show.
    Command,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// The sender still waits, or was dropped.
    None,
    Done,
    TimedOut,
    /// The request has timed out, because the child's state waits for an instance.
    StateWaits,
    Overloaded,
    /// The callback would wait for itself.
    SelfWait,
    /// The sender's node has ended.
    Closed,
    Failed {
        text: String,
        may_have_been_handled: bool,
    },
}

#[derive(Clone, Debug)]
pub struct Request {
    pub verb: Verb,
    pub node: usize,
    /// The callback that awaits the answer. `None` for a task or a client.
    pub waiter: Option<usize>,
    /// The instance whose attached stream awaits the answer. Such a stream runs only between callbacks.
    pub reader: Option<usize>,
    /// The children that must do something for the answer. A message has one.
    pub targets: Vec<usize>,
    pub bytes: u64,
    pub span: Span,
    pub answer: Answer,
    /// When a handler began with the message.
    pub handled_at: Vec<Time>,
    /// The callback that handled the message.
    pub handler: Option<usize>,
    /// From `reply_later` until the responder was used or dropped.
    pub deferred: Option<Span>,
}

impl Request {
    pub(super) fn is_cast(&self) -> bool {
        matches!(self.verb, Verb::ConfirmedCast | Verb::PlainCast)
    }

    pub(super) fn is_message(&self) -> bool {
        self.is_cast() || self.verb == Verb::Call
    }

    /// The time for which a message was under way or in a mailbox.
    pub(super) fn queued(&self) -> Span {
        let unhandled = if self.is_cast() && self.answer == Answer::Done {
            Time::MAX
        } else {
            self.span.to
        };
        Span { from: self.span.from, to: self.handled_at.first().copied().unwrap_or(unhandled) }
    }
}

/// A task of `Context::spawn` and its like. Attached and cancelled tasks have no row.
#[derive(Clone, Debug)]
pub struct Task {
    pub instance: usize,
    /// Until the child has got the result.
    pub span: Span,
}

/// A use of a timer, a watch or a subscription.
#[derive(Clone, Debug)]
pub struct Note {
    pub at: Time,
    pub instance: usize,
    pub what: What,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum What {
    /// `prepare_handover` returns a state. A snapshot is known by the position of this note.
    Packs,
    Adopts {
        snapshot: usize,
    },
    /// `timer` is unique. Only a timer with a name moves.
    SetsTimer {
        timer: u64,
        name: Option<String>,
        due: Time,
    },
    CancelsTimer {
        name: String,
    },
    TimerFires {
        timer: u64,
    },
    /// `seen` is the instance that a lookup shows at that moment.
    Watches {
        child: usize,
        seen: Option<usize>,
    },
    Unwatches {
        child: usize,
    },
    WatchEnds {
        child: usize,
        reason: Reason,
    },
    Subscribes {
        child: usize,
    },
    Unsubscribes {
        child: usize,
    },
    /// An event is known by the position of this note.
    Publishes,
    Receives {
        child: usize,
        number: u64,
        event: usize,
    },
    Gap {
        child: usize,
    },
}

/// The reason that a watch reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    Removed,
    Finished,
    Failed,
    Left,
    Lost,
    Unknown,
}

impl History {
    pub(super) fn name_of(&self, instance: usize) -> String {
        let Instance { child, node, .. } = self.instances[instance];
        format!("{} on {} (instance {instance})", self.children[child].name, self.nodes[node].name)
    }

    pub(super) fn describe(&self, number: usize) -> String {
        let request = &self.requests[number];
        let sender = match request.waiter.map(|callback| &self.callbacks[callback]) {
            Some(callback) => format!("{:?} of {}", callback.occasion, self.name_of(callback.instance)),
            None => self.nodes[request.node].name.clone(),
        };
        let targets = Vec::from_iter(request.targets.iter().map(|child| self.children[*child].name.as_str()));
        format!("{:?} {number} by {sender} to {}, {}", request.verb, targets.join(" "), request.span)
    }

    pub(super) fn instances_of(&self, child: usize) -> impl Iterator<Item = (usize, &Instance)> {
        self.instances.iter().enumerate().filter(move |(_, it)| it.child == child)
    }

    pub(super) fn callbacks_of(&self, child: usize) -> impl Iterator<Item = (usize, &Callback)> {
        let all = self.callbacks.iter().enumerate();
        all.filter(move |(_, it)| self.instances[it.instance].child == child)
    }

    /// When each task of the child ran, in the order of their beginnings. A task that was cut off ran until its instance
    /// ended. A move waits for a timer without a name as for a task, so such a timer counts as one.
    pub(super) fn tasks_of(&self, child: usize) -> impl Iterator<Item = Span> {
        let tasks = self.tasks.iter().map(|task| (task.instance, task.span));
        let timers = self.notes.iter().filter_map(|note| match note.what {
            What::SetsTimer { timer, name: None, .. } if self.instances[note.instance].child == child => {
                Some((note.instance, Span { from: note.at, to: self.firing_of(timer).unwrap_or(Time::MAX) }))
            }
            _ => None,
        });

        let mut spans = Vec::new();
        for (instance, span) in tasks.chain(timers) {
            let instance = &self.instances[instance];
            if instance.child == child {
                spans.push(Span { to: span.to.min(instance.lifetime.to), ..span });
            }
        }
        spans.sort_by_key(|span| span.from);
        spans.into_iter()
    }

    fn firing_of(&self, timer: u64) -> Option<Time> {
        let note = self.notes.iter().find(|note| note.what == What::TimerFires { timer })?;
        Some(note.at)
    }

    /// For how much of `span` the child had a task.
    pub(super) fn time_with_tasks(&self, child: usize, span: Span) -> Duration {
        let mut rest = span;
        let mut total = Duration::ZERO;
        for task in self.tasks_of(child) {
            total += task.within(rest);
            rest.from = rest.from.max(task.to);
        }
        total
    }

    pub(super) fn leaves(&self) -> impl Iterator<Item = (usize, &Leave)> {
        let all = self.nodes.iter().enumerate();
        all.filter_map(|(node, it)| Some((node, it.leave.as_ref()?)))
    }

    pub(super) fn is_partitioned(&self, span: Span) -> bool {
        self.partitions.iter().any(|it| it.overlaps(span))
    }

    /// From `from` until an instance of the child that is newer than `after` serves, and all nodes know that.
    pub(super) fn absence(&self, child: usize, from: Time, after: Time) -> Span {
        let newer = self.instances_of(child).filter(|(_, it)| it.lifetime.from > after);
        let serving = newer.filter_map(|(_, it)| it.serves_since).filter(|at| *at >= from);
        Span { from, to: serving.min().unwrap_or(Time::MAX).saturating_add(NEWS) }
    }

    /// Whether the child may have been out of the hub at some time of `span`.
    pub(super) fn may_be_removed(&self, child: usize, span: Span) -> bool {
        let requested = self.removals.iter().filter(|(it, _)| *it == child).map(|(_, span)| *span);
        let seen = self.instances_of(child).filter_map(|(_, it)| match it.end {
            Some((at, End::Removed)) => Some(Span { from: at.saturating_sub(NEWS), to: at }),
            _ => None,
        });

        requested.chain(seen).any(|removal| {
            let absence = self.absence(child, removal.from, removal.from);
            Span { to: absence.to.max(removal.to), ..absence }.overlaps(span)
        })
    }

    /// Whether the child was removed, or an instance ended other than by a move, with an effect on `span`.
    pub(super) fn is_interrupted(&self, child: usize, span: Span) -> bool {
        let has_ended = self.instances_of(child).any(|(_, it)| match it.end {
            None | Some((_, End::Moved | End::Replaced)) => false,
            Some(_) if self.is_abandoned(it) => false,
            Some((at, _)) => {
                let absence = self.absence(child, at, it.lifetime.from);
                Span { to: absence.to.max(it.lifetime.to), ..absence }.overlaps(span)
            }
        });
        has_ended || self.may_be_removed(child, span)
    }

    /// Whether the instance's last state has not reached a successor that served.
    pub(super) fn has_lost_state(&self, instance: &Instance) -> bool {
        instance.serves_since.is_some() && self.continued_at(instance).is_none()
    }

    /// When a successor began to serve with the instance's last state.
    pub(super) fn continued_at(&self, instance: &Instance) -> Option<Time> {
        let successors = self
            .instances
            .iter()
            .filter(|it| it.adopted.is_some() && it.adopted == instance.state);
        successors.filter_map(|it| it.serves_since).min()
    }

    /// The instances whose states had to reach a successor, each with the time until the child served again.
    pub(super) fn moved_states(&self) -> impl Iterator<Item = (usize, Span)> {
        self.instances.iter().enumerate().filter_map(|(number, instance)| {
            let (at, end) = instance.end?;
            // The next `start` makes a state again that nothing has gone into.
            let is_fresh = instance.state.is_none_or(|state| state.messages == 0);
            if end.is_own() || !self.children[instance.child].hands_over || instance.serves_since.is_none() || is_fresh
            {
                return None;
            }

            let moving = self.absence(instance.child, at, instance.lifetime.from);
            // In a hot swap, the successor serves before its predecessor ends.
            let to = self.continued_at(instance).map_or(moving.to, |it| it + NEWS);
            let moving = Span { to: to.max(instance.lifetime.to), ..moving };
            (!self.may_be_removed(instance.child, moving)).then_some((number, moving))
        })
    }
}
