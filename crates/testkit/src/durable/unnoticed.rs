//! The check of [`Promise::Unnoticed`]. It times the work that stored turns ask for, and follows each attempt.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_durable::__private::simulation::{Applied, Cause, Order, Pending, RequestId};
use process_hub_durable::store::Key;

use super::oracle::named;
use super::story::request;
use crate::failure::Promise;
use crate::platform::name;
use crate::world::{World, lock};

impl World {
    /// Fails the run if planned acts are its only faults.
    pub(super) fn noticed(&self, text: String) {
        if lock(&self.max_durable_wait).is_some() {
            self.record_violation(Promise::Unnoticed, text);
        }
    }

    /// Checks the wait of work that was due at `since`, and happens now.
    pub(super) fn waited(&self, since: Duration, work: impl FnOnce() -> String) {
        let wait = self.now().saturating_sub(since);
        let limit = *lock(&self.max_durable_wait);
        if let Some(limit) = limit.filter(|limit| wait > *limit) {
            self.noticed(format!("{} has waited for {wait:.1?}, and `Faults::longest_wait` is {limit:?}", work()));
        }
    }
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Awaited {
    Alarm(String),
    /// The output of the activity with this idempotency key.
    Output(String),
    Reply(RequestId),
}

impl Awaited {
    fn of(id: RequestId, pending: &Pending) -> Self {
        pending.key().map_or(Self::Reply(id), |key| Self::Output(key.to_string()))
    }
}

#[derive(Default)]
pub(super) struct Watch {
    /// When each child's work is due, in simulated time.
    due: BTreeMap<Key, BTreeMap<Awaited, Duration>>,
    /// The running attempts, each with its machine.
    running: Vec<(usize, String)>,
}

fn attempt(child: &Key, activity: &str) -> String {
    format!("an attempt of the activity \"{activity}\" of {}", named(child))
}

impl Watch {
    /// A turn has reached the store, from a node whose wall clock shows `wall_ms`.
    pub(super) fn stored(&mut self, world: &World, child: &Key, wall_ms: u64, turn: &Applied) {
        let due = self.due.entry(child.clone()).or_default();
        // A failure may follow the retries of the user's own code.
        if let Cause::Result(id, pending) = &turn.cause
            && let (Some(since), Some(Ok(_))) = (due.remove(&Awaited::of(*id, pending)), pending.result())
        {
            world.waited(since, || format!("the result of {} of {}", request(pending), named(child)));
        }

        for order in &turn.orders {
            match order {
                Order::SetAlarm { name, at_ms } => {
                    let span = Duration::from_millis(at_ms.saturating_sub(wall_ms));
                    due.insert(Awaited::Alarm(name.to_string()), world.now().saturating_add(span));
                }
                Order::CancelAlarm(name) => _ = due.remove(&Awaited::Alarm(name.to_string())),
                Order::Request(id, pending) if pending.key().is_some() => _ = due.remove(&Awaited::of(*id, pending)),
                Order::Request(id, _) => _ = due.insert(Awaited::Reply(*id), world.now()),
                Order::Delete => due.clear(),
                _ => {}
            }
        }
    }

    pub(super) fn fires(&mut self, world: &World, child: &Key, alarm: &str) {
        let due_since = self
            .due
            .get_mut(child)
            .and_then(|due| due.remove(&Awaited::Alarm(alarm.to_owned())));
        if let Some(since) = due_since {
            world.waited(since, || format!("the alarm \"{alarm}\" of {}", named(child)));
        }
    }

    pub(super) fn attempt_began(&mut self, machine: usize, child: &Key, activity: &str) {
        self.running.push((machine, attempt(child, activity)));
    }

    pub(super) fn attempt_ended(&mut self, machine: usize, child: &Key, activity: &str) {
        let ended = (machine, attempt(child, activity));
        if let Some(at) = self.running.iter().position(|it| *it == ended) {
            self.running.remove(at);
        }
    }

    pub(super) fn attempt_succeeded(&mut self, world: &World, child: &Key, key: &str) {
        self.due
            .entry(child.clone())
            .or_default()
            .entry(Awaited::Output(key.to_owned()))
            .or_insert(world.now());
    }

    pub(super) fn interrupted(world: &World, machine: usize, child: &Key, activity: &str) {
        let remedy = "raise `Faults::leave_timeout` and that of your nodes, or end early with `Attempt::stopping`";
        world.noticed(format!("{} has cut {} short: {remedy}", name(machine), attempt(child, activity)));
    }

    pub(super) fn node_left(&self, world: &World, machine: usize) {
        if let Some((_, attempt)) = self.running.iter().find(|(runner, _)| *runner == machine) {
            world.noticed(format!("{} has left during {attempt}", name(machine)));
        }
    }
}
