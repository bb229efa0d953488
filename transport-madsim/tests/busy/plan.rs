//! The choices of a seed before its run. Each seed uses only a part of the deeds, so that those meet each other often.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use process_hub::{ChildId, Migration, Restart};
use serde::{Deserialize, Serialize};

use super::outage::OutagePlan;
use crate::busy_checks::Occasion;

pub(super) const HUBS: [&str; 2] = ["first", "second"];

/// A generator that is small enough to travel in a message. So a message decides its handler's deeds, wherever and
/// whenever that runs.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Dice(pub(super) u64);

impl Dice {
    pub(super) fn roll(&mut self) -> u64 {
        self.0 = process_hub::core::hashing::stable_hash(&self.0.to_le_bytes());
        self.0
    }

    pub(super) fn fork(&mut self) -> Self {
        Self(!self.roll())
    }

    pub(super) fn below(&mut self, limit: usize) -> usize {
        (self.roll() % limit as u64) as usize
    }

    pub(super) fn one_in(&mut self, cases: usize) -> bool {
        self.below(cases) == 0
    }

    pub(super) fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.below(items.len())].clone()
    }

    pub(super) fn millis(&mut self, choices: &[u64]) -> Duration {
        Duration::from_millis(self.pick(choices))
    }

    /// Between one and `most` of the items, possibly with repeats.
    pub(super) fn some<T: Clone>(&mut self, most: usize, items: &[T]) -> Vec<T> {
        (0..=self.below(most)).map(|_| self.pick(items)).collect()
    }
}

/// One thing that a callback can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Deed {
    Work,
    Call,
    ConfirmedCast,
    PlainCast,
    CallGroup,
    GetOrStart,
    ChangeMetadata,
    StopChild,
    Migrate,
    Spawn,
    SpawnMessage,
    SpawnAndCancel,
    Attach,
    ReplyLater,
    SetTimer,
    SetManyTimers,
    CancelTimer,
    SendAfter,
    Watch,
    Unwatch,
    Monitor,
    Subscribe,
    Unsubscribe,
    Publish,
    PublishSteadily,
    Finish,
    Fail,
    Panic,
}

/// The deeds in groups that need each other. A seed takes a few whole groups.
const THEMES: &[&[Deed]] = {
    use Deed::*;
    &[
        &[Work],
        &[Work, Call],
        &[Work, ConfirmedCast],
        &[Call, ConfirmedCast, PlainCast],
        &[Call, CallGroup, GetOrStart, ChangeMetadata],
        &[StopChild, Migrate, GetOrStart],
        &[Spawn, ReplyLater],
        &[Spawn, SpawnMessage, SpawnAndCancel, Attach, ReplyLater],
        &[SetTimer, SetTimer, CancelTimer, SendAfter],
        &[SetTimer, SetManyTimers],
        &[Watch, Watch, Watch, Unwatch, Monitor],
        &[Watch, Work, Finish, Fail, Panic],
        &[Watch, Watch, Call, Work, Panic],
        &[Subscribe, Subscribe, Unsubscribe, Publish, PublishSteadily],
        &[Subscribe, Publish, PublishSteadily],
    ]
};

/// One thing that an operator can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Act {
    /// A node leaves, and joins again.
    Restart,
    Drain,
    /// A child awaits the drain of its own node.
    DrainFromWithin,
    /// A child moves up to three times in a row.
    Migrate,
    /// A child refuses its next snapshot or state, and the operator moves it.
    AbortMove,
    /// A cut that is too short for a node to notice.
    Blip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Keeper,
    Forgetter,
    Dozer,
}

#[derive(Debug)]
pub(super) struct HubPlan {
    pub(super) migration: Migration,
    pub(super) opens_after: Duration,
}

#[derive(Debug)]
pub(super) struct ChildPlan {
    pub(super) id: ChildId,
    pub(super) hub: usize,
    pub(super) kind: Kind,
    pub(super) restart: Restart,
    /// Whether `prepare_handover`, if the kind has one, returns a state.
    pub(super) gives_state: bool,
    /// Draws the timers, watches and subscriptions that each `start` of the child makes.
    pub(super) setup: Dice,
}

/// The deeds of the callbacks of one occasion.
#[derive(Debug)]
pub(super) struct Habit {
    pub(super) deeds: Vec<Deed>,
    /// The choices for `Deed::Work`.
    pub(super) work_millis: Vec<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Finale {
    None,
    NodesLeaveInTurn,
    NodesLeaveTogether,
}

/// More children, or larger states, than a node moves at a time. Small limits stand in for large counts.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crowd {
    pub(super) concurrent_moves: u32,
    pub(super) state_bytes: usize,
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) dice: Dice,
    pub(super) nodes: usize,
    pub(super) hubs: Vec<HubPlan>,
    pub(super) children: Vec<ChildPlan>,
    pub(super) crowd: Option<Crowd>,
    pub(super) deeds: Vec<Deed>,
    pub(super) habits: BTreeMap<Occasion, Habit>,
    /// How often a client's message is passed on.
    pub(super) hops: u32,
    /// The most messages that a client sends at once, and the size of each.
    pub(super) burst: usize,
    pub(super) padding: usize,
    pub(super) bandwidth: Option<u64>,
    /// Whether the acts follow a partition that has healed.
    pub(super) begins_with_partition: bool,
    pub(super) acts: Vec<Act>,
    pub(super) window: Range<Duration>,
    pub(super) leave_millis: Vec<u64>,
    pub(super) finale: Finale,
    /// If there is one, it has acts of its own.
    pub(super) outage: Option<OutagePlan>,
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        let dice = &mut Dice(seed);
        let has_outage = seed.is_multiple_of(3);
        let hub_count = dice.pick(&[1, 1, 2]);

        // Each oddity excuses some gaps, ends and losses. So half of the seeds have only the usual sort of child.
        let is_usual = dice.one_in(2);
        let hubs = (0..hub_count).map(|hub| draw_hub(hub, is_usual, dice)).collect();
        let child_count = dice.pick(if has_outage { &[4, 6, 6, 8, 12] } else { &[2, 2, 3, 4, 6] });
        let children = (0..child_count)
            .map(|child| draw_child(child, hub_count, is_usual, dice))
            .collect();

        let deeds = dice.some(3, THEMES).concat();
        let habits = draw_habits(&deeds, dice);

        let is_heavy = dice.one_in(8);
        let acts = {
            use Act::*;
            let all = [Restart, Restart, Restart, Drain, DrainFromWithin, Migrate, Migrate, AbortMove, Blip];
            [vec![dice.pick(&[Restart, Restart, Migrate])], dice.some(3, &all)].concat()
        };

        let plan = Self {
            dice: dice.fork(),
            nodes: dice.pick(&[2, 3, 3]),
            hubs,
            children,
            crowd: None,
            deeds,
            habits,
            hops: dice.pick(&[1, 3, 40]),
            burst: if is_heavy { 100 } else { dice.pick(&[1, 4, 12]) },
            padding: if is_heavy { 16 * 1_024 } else { 0 },
            bandwidth: is_heavy.then(|| dice.pick(&[250_000, 1_000_000])),
            begins_with_partition: dice.one_in(5),
            acts,
            window: Duration::from_millis(200)..dice.millis(&[1_000, 4_000, 8_000]),
            leave_millis: dice.some(2, &[2_000, 6_000, 15_000, 15_000, 30_000]),
            finale: dice.pick(&[Finale::None, Finale::NodesLeaveInTurn, Finale::NodesLeaveTogether]),
            outage: None,
        };
        let plan = if has_outage { plan.with_outage(dice) } else { plan };

        let has_crowd = !is_heavy && dice.one_in(if has_outage { 3 } else { 8 });
        if has_crowd { plan.with_crowd(dice) } else { plan }
    }

    fn with_crowd(mut self, dice: &mut Dice) -> Self {
        let more = self.children.len()..dice.pick(&[12, 24]);
        self.children
            .extend(more.clone().map(|child| draw_child(child, self.hubs.len(), true, dice)));
        if let Some(outage) = &mut self.outage {
            outage.children.extend(more);
        }

        // Each successor claims something in a slow database.
        if dice.one_in(2) {
            let claim = Habit { deeds: vec![Deed::Work], work_millis: vec![dice.pick(&[400, 2_000])] };
            self.habits
                .insert(dice.pick(&[Occasion::Start, Occasion::Accept, Occasion::Serve]), claim);
        }

        let (concurrent_moves, state_bytes) = dice.pick(&[(1, 0), (2, 0), (3, 0), (256, 1 << 20)]);
        Self { crowd: Some(Crowd { concurrent_moves, state_bytes }), ..self }
    }

    fn with_outage(mut self, dice: &mut Dice) -> Self {
        let mut outage = OutagePlan::draw(self.children.len(), dice);
        let mut crowd = Dice(!self.dice.0);
        if !outage.is_bad_release && crowd.one_in(5) {
            let more = self.children.len()..outage.retire_a_node(&mut crowd);
            self.children
                .extend(more.map(|child| draw_child(child, self.hubs.len(), true, &mut crowd)));
        }

        // A pin would hide where consistent hashing puts a child.
        self.deeds.retain(|deed| *deed != Deed::Migrate);
        for habit in self.habits.values_mut() {
            habit.deeds.clone_from(&self.deeds);
        }

        // Successors that move together greet each other.
        if dice.one_in(2) {
            let work_millis = vec![5, 400];
            let habit = self
                .habits
                .entry(Occasion::Serve)
                .or_insert(Habit { deeds: Vec::new(), work_millis });
            habit
                .deeds
                .extend([Deed::Call, Deed::ConfirmedCast, Deed::ConfirmedCast, Deed::PlainCast]);
        }

        // The requests of a run are limited, and some must be left for the end of the outage.
        Self {
            nodes: outage.nodes,
            hops: self.hops.min(3),
            burst: self.burst.min(12),
            padding: 0,
            bandwidth: None,
            begins_with_partition: false,
            acts: Vec::new(),
            finale: Finale::None,
            outage: Some(outage),
            ..self
        }
    }

    pub(super) fn hands_over(&self, child: usize) -> bool {
        let child = &self.children[child];
        child.kind != Kind::Forgetter && child.gives_state && self.hubs[child.hub].migration.hands_over()
    }
}

fn draw_hub(hub: usize, is_usual: bool, dice: &mut Dice) -> HubPlan {
    let swap = dice.pick(&[Migration::hot_swap().without_handover(), Migration::cold_swap().without_handover()]);
    HubPlan {
        migration: if !is_usual && dice.one_in(3) { swap } else { swap.with_handover() },
        opens_after: if hub == 0 {
            Duration::ZERO
        } else {
            dice.millis(&[0, 500, 500, 2_000])
        },
    }
}

fn draw_child(child: usize, hubs: usize, is_usual: bool, dice: &mut Dice) -> ChildPlan {
    ChildPlan {
        id: format!("c{child}").parse().unwrap(),
        hub: child % hubs,
        kind: if is_usual {
            Kind::Keeper
        } else {
            dice.pick(&[Kind::Keeper, Kind::Forgetter, Kind::Dozer])
        },
        restart: dice.pick(&[Restart::Permanent, Restart::Permanent, Restart::Transient]),
        gives_state: is_usual || !dice.one_in(6),
        setup: dice.fork(),
    }
}

fn draw_habits(deeds: &[Deed], dice: &mut Dice) -> BTreeMap<Occasion, Habit> {
    use Occasion::*;

    let rarity = dice.pick(&[2, 2, 6]);
    let mut habits = BTreeMap::new();
    for occasion in [Start, Accept, Serve, Message, Event, Prepare, Stop] {
        let choices: &[u64] = match occasion {
            Message => &[5, 50, 50, 400, 2_000, 7_000, 12_000],
            Start => &[50, 2_000, 8_000, 20_000],
            Event | Serve | Stop => &[5, 400, 2_000, 7_000],
            Accept | Prepare => &[5, 400, 2_000],
        };
        if occasion == Message || dice.one_in(rarity) {
            habits.insert(occasion, Habit { deeds: deeds.to_vec(), work_millis: dice.some(2, choices) });
        }
    }
    habits
}
