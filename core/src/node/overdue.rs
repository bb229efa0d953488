//! Detects the effects that a driver has left unanswered for too long. This serves diagnostics only, and never affects
//! the protocol.
//!
//! Rare effects are tracked one by one. Starts, calls and writes are sampled from the hub's own tables once a second,
//! so that they cost nothing each.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::fmt;
use core::time::Duration;

use crate::coordinator::Hub;
use crate::driver::{CallKey, ChildEvent, Effect, Input, LinkEvent};
use crate::id::{Addr, ChildId, HubId};
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// One step checks this many earlier effects, and one more for each effect that it emits. The list of overdue effects
/// also has at most this many of each kind.
const CHECKS_PER_STEP: usize = 256;
/// How many starts and how many calls of a hub are sampled, and how often.
const SAMPLE_SIZE: usize = 32;
const SAMPLE_PERIOD: Duration = Duration::from_secs(1);
/// The time for an answer that should come at once, and for an answer that may take a while.
const SHORT_TIMEOUT: Duration = Duration::from_secs(10);
const LONG_TIMEOUT: Duration = Duration::from_secs(30);

/// An instance that should have ended: see [`Node::overdue_stops`](crate::Node::overdue_stops).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OverdueStop {
    /// Its hub.
    pub hub: HubId,
    /// Its child.
    pub id: ChildId,
    /// Its sequence number, the last part of its pid.
    pub sequence: u64,
}

/// A kind of [`Effect`] that awaits an answer. Each variant gives the time after which the answer is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Awaited {
    /// Twice the effect's deadline.
    Stop,
    /// 10 s without any confirmed write.
    Persist,
    /// 10 s.
    SampleLoad,
    /// 30 s.
    Dial,
    /// 30 s.
    Start,
    /// 30 s, for a call.
    Deliver,
    /// The effect's deadline.
    TakeState,
    /// The effect's deadline.
    GiveState,
    /// 10 s more than [`Input::HandlerLimits`] allows.
    Alter,
    /// The time that [`Input::HandlerLimits`] allows.
    BeforeMove,
    /// 30 s.
    BeginServing,
}

impl Awaited {
    fn expected_answer(self) -> &'static str {
        match self {
            Self::Stop => "`ChildEvent::Exited`: the child cannot start again without it",
            Self::Persist => "`Input::Persisted`: the node's votes for a quorum do not count without it",
            Self::SampleLoad => "`Input::Load`",
            Self::Dial => "`LinkEvent::Up` or `LinkEvent::Failed`",
            Self::Start => "`ChildEvent::Started` or `ChildEvent::StartFailed`",
            Self::Deliver => "`ChildEvent::Replied`: the child is slow, or the driver has ignored an `Effect::Serve`",
            Self::TakeState => "`ChildEvent::State`",
            Self::GiveState => "`ChildEvent::StateTaken`",
            Self::Alter => "`ChildEvent::Altered`",
            Self::BeforeMove => "`ChildEvent::MayMove`",
            Self::BeginServing => "`ChildEvent::ServingBegun`: the child handles no message without it",
        }
    }
}

/// An effect whose answer is late: see [`Node::overdue`](crate::Node::overdue). `Display` names the missing answer.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Overdue {
    /// The kind of effect.
    pub effect: Awaited,
    /// Its hub; `None` for a dial.
    pub hub: Option<HubId>,
    /// The child and the sequence number, if the effect concerns an instance.
    pub instance: Option<(ChildId, u64)>,
    /// The address of a dial.
    pub addr: Option<Addr>,
}

impl fmt::Display for Overdue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`Effect::{:?}`", self.effect)?;
        if let Some((id, sequence)) = &self.instance {
            write!(f, " for instance {sequence} of child `{id}`")?;
        }
        if let Some(hub) = &self.hub {
            write!(f, " in hub `{hub}`")?;
        }
        if let Some(addr) = &self.addr {
            write!(f, " to {addr:?}")?;
        }
        write!(f, " still awaits {}", self.effect.expected_answer())
    }
}

type Hubs = SmallMap<HubId, Hub>;
type Key = (Awaited, Subject);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Addr(Addr),
    Hub(HubId),
    Instance(HubId, u64),
}

/// How a hub's tables show that an effect is still unanswered.
#[derive(Debug)]
enum PendingEvidence {
    /// They do not show it: an input ends the wait.
    None,
    /// The hub no longer wants the answer, so the driver may never give one. The effect is listed until this time.
    Cancelled(Time),
    Starting,
    Call(CallKey),
    /// The last confirmed write is still this one.
    Confirmed(u64),
}

/// The limits of a hub's handlers: see [`Input::HandlerLimits`].
#[derive(Clone, Copy, Debug, Default)]
struct HandlerTimeouts {
    starts: Duration,
    moves: Duration,
}

/// The effects that the driver may not have answered yet.
#[derive(Debug, Default)]
pub(crate) struct EffectTracker {
    /// The stops, oldest first, each with the time at which it becomes overdue. A plain queue, since stops come in
    /// thousands.
    stops: VecDeque<(Time, HubId, u64)>,
    late_stops: Vec<OverdueStop>,
    waits: BTreeMap<Key, (Time, PendingEvidence)>,
    deadlines: BTreeSet<(Time, Key)>,
    late: BTreeMap<Key, (PendingEvidence, Overdue)>,
    /// How many effects of each kind have been late. Only the first, second, fourth and so on are logged.
    late_counts: SmallMap<Awaited, u64>,
    /// The limits of each hub's handlers, before starts and before moves.
    handler_timeouts: SmallMap<HubId, HandlerTimeouts>,
    next_sample_at: Time,
}

fn running<'a>(hubs: &'a Hubs, hub: &HubId, sequence: u64) -> Option<&'a ChildId> {
    hubs.get(hub)?
        .supervisor()
        .get(sequence)
        .filter(|local| !local.is_placeholder())
        .map(|local| &local.key.id)
}

/// Describes a wait; `None` if the hubs' tables show that the wait is over.
fn describe_unanswered(hubs: &Hubs, (effect, subject): &Key, sign: &PendingEvidence) -> Option<Overdue> {
    let mut overdue = Overdue { effect: *effect, hub: None, instance: None, addr: None };
    let (id, sequence) = match subject {
        Subject::Addr(addr) => return Some(Overdue { addr: Some(addr.clone()), ..overdue }),
        Subject::Hub(hub) => (hub, 0),
        Subject::Instance(hub, sequence) => {
            overdue.instance = Some((running(hubs, hub, *sequence)?.clone(), *sequence));
            (hub, *sequence)
        }
    };

    let hub = hubs.get(id)?;
    let is_open = match sign {
        PendingEvidence::None | PendingEvidence::Cancelled(_) => true,
        PendingEvidence::Starting => hub.supervisor().is_starting(sequence),
        PendingEvidence::Call(call) => hub.calls().is_delivered(sequence, call),
        PendingEvidence::Confirmed(number) => hub.confirmed_write() == *number,
    };

    is_open.then(|| Overdue { hub: Some(id.clone()), ..overdue })
}

impl EffectTracker {
    pub(crate) fn overdue_stops(&self) -> &[OverdueStop] {
        &self.late_stops
    }

    pub(crate) fn overdue(&self, hubs: &Hubs) -> Vec<Overdue> {
        let stops = self
            .late_stops
            .iter()
            .cloned()
            .map(|OverdueStop { hub, id, sequence }| Overdue {
                effect: Awaited::Stop,
                hub: Some(hub),
                instance: Some((id, sequence)),
                addr: None,
            });

        // An effect that was never answered stays until the next sample, even if the hub has given up its instance.
        let is_open = |key, sign: &PendingEvidence| {
            matches!(sign, PendingEvidence::None | PendingEvidence::Cancelled(_))
                || describe_unanswered(hubs, key, sign).is_some()
        };
        let others = self.late.iter().filter(|(key, (sign, _))| is_open(key, sign));
        stops.chain(others.map(|(_, (_, overdue))| overdue.clone())).collect()
    }

    /// Ends the wait that an input answers. The input's hub must be open.
    pub(crate) fn end_answered_wait(&mut self, input: &Input) {
        let key = match input {
            Input::Link(
                LinkEvent::Up { dialled: Some(addr), .. }
                | LinkEvent::Failed { addr, .. }
                | LinkEvent::Unanswered { addr },
            ) => (Awaited::Dial, Subject::Addr(addr.clone())),
            Input::Load { hub, .. } => (Awaited::SampleLoad, Subject::Hub(hub.clone())),
            Input::HandlerLimits { hub, starts, moves } => {
                self.handler_timeouts
                    .insert(hub.clone(), HandlerTimeouts { starts: *starts, moves: *moves });
                return;
            }
            Input::Child { hub, sequence, event } => {
                let effect = match event {
                    ChildEvent::State { .. } => Awaited::TakeState,
                    ChildEvent::SnapshotPending { is_busy: true, .. } => Awaited::TakeState,
                    ChildEvent::StateTaken { .. } => Awaited::GiveState,
                    ChildEvent::Altered { .. } => Awaited::Alter,
                    ChildEvent::MayMove => Awaited::BeforeMove,
                    ChildEvent::ServingBegun { .. } => Awaited::BeginServing,
                    _ => return,
                };

                (effect, Subject::Instance(hub.clone(), *sequence))
            }
            _ => return,
        };

        self.cancel(&key);
        self.late.remove(&key);
    }

    /// Checks the earlier effects, and records those of this step. Runs after each step that is more than a call.
    pub(crate) fn step(&mut self, now: Time, effects: &[Effect], hubs: &mut Hubs) {
        // Check first: the step in which a snapshot times out also cancels that snapshot.
        self.check(now, CHECKS_PER_STEP + effects.len(), hubs);
        for effect in effects {
            self.record(now, effect);
        }
        self.check_stops(now, CHECKS_PER_STEP + effects.len(), hubs);

        if self.next_sample_at <= now {
            self.next_sample_at = now + SAMPLE_PERIOD;
            self.sample(now, hubs);
        }
    }

    fn record(&mut self, now: Time, effect: &Effect) {
        let of = |hub: &HubId, sequence: u64| Subject::Instance(hub.clone(), sequence);
        let limits = |hub: &HubId| self.handler_timeouts.get(hub).copied().unwrap_or_default();
        let (key, due) = match effect {
            Effect::Stop { hub, sequence, deadline, .. } => {
                return self.stops.push_back((now + *deadline + *deadline, hub.clone(), *sequence));
            }
            Effect::BeginServing { hub, sequence, .. } => {
                let snapshot = (Awaited::TakeState, of(hub, *sequence));
                if let Some((sign, _)) = self.late.get_mut(&snapshot) {
                    *sign = PendingEvidence::Cancelled(now + LONG_TIMEOUT);
                }
                self.cancel(&snapshot);

                ((Awaited::BeginServing, of(hub, *sequence)), now + LONG_TIMEOUT)
            }
            Effect::HubClosed { hub } => {
                self.handler_timeouts.remove(hub);
                return;
            }
            Effect::BeforeMove { hub, instances, .. } => {
                let due = now + limits(hub).moves;
                for (_, sequence) in instances {
                    self.begin_wait((Awaited::BeforeMove, of(hub, *sequence)), due, PendingEvidence::None);
                }
                return;
            }
            Effect::Dial { addr } => ((Awaited::Dial, Subject::Addr(addr.clone())), now + LONG_TIMEOUT),
            Effect::SampleLoad { hub } => ((Awaited::SampleLoad, Subject::Hub(hub.clone())), now + SHORT_TIMEOUT),
            Effect::Alter { hub, pid, .. } => {
                ((Awaited::Alter, of(hub, pid.sequence)), now + SHORT_TIMEOUT + limits(hub).starts)
            }
            Effect::TakeState { hub, sequence, deadline, .. } => {
                ((Awaited::TakeState, of(hub, *sequence)), now + *deadline)
            }
            Effect::GiveState { hub, sequence, deadline, .. } => {
                ((Awaited::GiveState, of(hub, *sequence)), now + *deadline)
            }
            _ => return,
        };

        self.begin_wait(key, due, PendingEvidence::None);
    }

    /// Begins a wait, unless an earlier one for the same answer goes on.
    fn begin_wait(&mut self, key: Key, due: Time, sign: PendingEvidence) {
        if !self.waits.contains_key(&key) && !self.late.contains_key(&key) {
            self.deadlines.insert((due, key.clone()));
            self.waits.insert(key, (due, sign));
        }
    }

    fn cancel(&mut self, key: &Key) {
        if let Some((key, (due, _))) = self.waits.remove_entry(key) {
            self.deadlines.remove(&(due, key));
        }
    }

    fn sample(&mut self, now: Time, hubs: &Hubs) {
        let is_over = |sign: &PendingEvidence| matches!(sign, PendingEvidence::Cancelled(until) if *until <= now);
        self.late
            .retain(|key, (sign, _)| !is_over(sign) && describe_unanswered(hubs, key, sign).is_some());

        for (id, hub) in hubs {
            let supervisor = hub.supervisor();
            let of = |sequence| Subject::Instance(id.clone(), sequence);
            let starts = supervisor
                .starting()
                .take(SAMPLE_SIZE)
                .filter(|sequence| !supervisor.is_altering(*sequence));
            let starts =
                starts.map(|sequence| ((Awaited::Start, of(sequence)), LONG_TIMEOUT, PendingEvidence::Starting));
            let calls = hub.calls().one_call_per_instance().take(SAMPLE_SIZE);
            let calls = calls.map(|(sequence, call)| {
                ((Awaited::Deliver, of(*sequence)), LONG_TIMEOUT, PendingEvidence::Call(call.clone()))
            });
            let write = (hub.confirmed_write() < hub.last_requested_write()).then(|| {
                (
                    (Awaited::Persist, Subject::Hub(id.clone())),
                    SHORT_TIMEOUT,
                    PendingEvidence::Confirmed(hub.confirmed_write()),
                )
            });

            for (key, span, sign) in starts.chain(calls).chain(write) {
                if self
                    .waits
                    .get(&key)
                    .is_some_and(|(_, earlier)| describe_unanswered(hubs, &key, earlier).is_none())
                {
                    self.cancel(&key);
                }
                self.begin_wait(key, now + span, sign);
            }
        }
    }

    fn check(&mut self, now: Time, budget: usize, hubs: &mut Hubs) {
        invariant!(self.deadlines.len() == self.waits.len(), "each wait has one deadline");
        for _ in 0..budget {
            let is_due = self.deadlines.first().is_some_and(|(due, _)| *due <= now);
            if !is_due {
                return;
            }

            let Some((_, key)) = self.deadlines.pop_first() else { return };
            let Some((_, sign)) = self.waits.remove(&key) else { continue };
            let Some(overdue) = describe_unanswered(hubs, &key, &sign) else { continue };

            if overdue.effect == Awaited::Persist
                && let Some(id) = &overdue.hub
                && let Some(hub) = hubs.get_mut(id)
            {
                hub.membership_mut().note_overdue_write();
            }

            self.log_overdue(&overdue);
            if self.late.keys().filter(|(effect, _)| *effect == overdue.effect).count() < CHECKS_PER_STEP {
                self.late.insert(key, (sign, overdue));
            }
        }
    }

    /// Warns only of writes, and of a move that cannot end. A correct driver may wait for a slow child, handler or name
    /// server, and may skip a sample.
    fn log_overdue(&mut self, overdue: &Overdue) {
        let times = self.late_counts.entry(overdue.effect).or_default();
        *times += 1;
        match overdue.effect {
            _ if !times.is_power_of_two() => {}
            Awaited::Persist | Awaited::BeginServing => crate::util::log::warn!(times = *times, "{overdue}"),
            _ => crate::util::log::info!(times = *times, "{overdue}"),
        }
    }

    fn check_stops(&mut self, now: Time, budget: usize, hubs: &Hubs) {
        self.late_stops.retain(|stop| running(hubs, &stop.hub, stop.sequence).is_some());
        for _ in 0..budget {
            let is_settled =
                |(due, hub, sequence): &mut (Time, HubId, u64)| *due < now || running(hubs, hub, *sequence).is_none();
            let Some((_, hub, sequence)) = self.stops.pop_front_if(is_settled) else { break };
            if let Some(id) = running(hubs, &hub, sequence).cloned() {
                crate::util::log::warn!(%hub, %id, sequence, "an instance was told to stop, and its end is overdue: the child cannot start again until the driver reports it");
                if self.late_stops.len() < CHECKS_PER_STEP {
                    self.late_stops.push(OverdueStop { hub, id, sequence });
                }
            }
        }

        if self.stops.is_empty() {
            self.stops.shrink_to(CHECKS_PER_STEP);
        }
    }
}
