//! Monitors: a caller watches an instance on any node, and learns once of its end.
//!
//! The registry decides *when*: a monitor waits for as long as its node lists the instance. Messages only add *why*. A
//! node asks the instance's node for the reason as soon as the watch begins, because a leaver is gone too soon after its
//! instances to be asked afterwards. While the registry lacks the instance and no reason has come, the node repeats the
//! question. This repetition covers lost messages, an end before the watch, and a pid that has overtaken its row.

mod ends;
mod first_marks;
pub(crate) mod list;
mod past;
mod recent;
mod watches;

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::time::Duration;

use crate::config::limits;
use crate::driver::{Effect, Reply};
use crate::id::{Boot, ChildId, Member, Pid, RequestId};
use crate::monitor::{EndReason, MonitorError};
use crate::registry::{Key, Record, Registry, Row};
use crate::site::Site;
use crate::step::Step;
use crate::time::Time;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{HubMessage, RowState};
pub(crate) use ends::EndReasons;
pub(crate) use watches::Watches;

/// The time between two questions, and the time that a pid may be ahead of its node's first message.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The monitors of this node's callers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Monitors {
    open: BTreeMap<RequestId, Pid>,
    watched: BTreeMap<Pid, Watched>,
    /// The instances to review. An instance that is missing here waits for a change of its row.
    due: BTreeSet<(Time, Pid)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watched {
    key: Key,
    callers: BTreeSet<RequestId>,
    reason: Option<EndReason>,
    /// Whether the instance has been neither listed nor reviewed.
    is_new: bool,
    due: Option<Time>,
}

enum WatchAction<'a> {
    Wait,
    Retry,
    Ask { host: &'a Member, repeats: bool },
    Report(EndReason),
}

fn is_listed(registry: &Registry, key: &Key, pid: &Pid) -> bool {
    let mut rows = registry.record(key).map_or(&[][..], Record::rows).iter();
    rows.any(|row| row.state != RowState::Kept && registry.is_visible(row.host) && registry.pid(row) == *pid)
}

type Questions<'a> = SmallMap<(&'a Member, Boot), Vec<u64>>;

fn ask(step: &mut Step<'_>, questions: Questions<'_>) {
    for ((host, boot), sequences) in questions {
        for sequences in sequences.chunks(limits::BATCH) {
            step.send(host, HubMessage::Watch { boot, sequences: sequences.to_vec() });
        }
    }
}

fn next_action<'a>(
    site: &'a Site,
    ends: &EndReasons,
    (key, pid): (&Key, &Pid),
    known: Option<&EndReason>,
    is_new: bool,
) -> WatchAction<'a> {
    let topology = site;
    let is_listed = is_listed(&site.registry, key, pid);
    if let Some(reason) = known {
        return if is_listed {
            WatchAction::Wait
        } else {
            WatchAction::Report(reason.clone())
        };
    }

    if pid.node == topology.me.node && pid.boot == site.presence().pid_boot() {
        return ends
            .reason(&site.supervisor, pid.sequence)
            .map_or(WatchAction::Wait, WatchAction::Report);
    }

    let is_in_view = is_listed || site.registry.shown().any(|it| it.node == pid.node && it.boot == pid.boot);
    let host = if is_in_view { topology.peers.get(&pid.node) } else { None };
    match host {
        Some(peer) if peer.channel.is_congested() => WatchAction::Retry,
        Some(peer) => WatchAction::Ask { host: &peer.member, repeats: !is_listed },
        None if is_listed => WatchAction::Wait,
        None if is_new => WatchAction::Retry,
        None => WatchAction::Report(EndReason::Lost),
    }
}

impl Monitors {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.due.first().map(|(at, _)| *at)
    }

    pub(crate) fn open(&mut self, step: &mut Step<'_>, registry: &Registry, caller: RequestId, id: &ChildId, pid: Pid) {
        if self.open.len() >= limits::MONITORS {
            let reply = Reply::Ended(Err(MonitorError::TooMany(self.open.len())));
            return step.fx.push(Effect::Reply { id: caller, reply });
        }

        // A driver that reuses an id replaces the earlier monitor.
        self.cancel(step, caller);
        if let Some(watched) = self.watched.get_mut(&pid) {
            watched.callers.insert(caller);
        } else {
            let key = Key::new(id);
            let callers = [caller].into();
            let is_new = !is_listed(registry, &key, &pid);
            self.watched
                .insert(pid.clone(), Watched { key, callers, reason: None, is_new, due: None });
            self.review_at(step.now, &pid);
        }
        self.open.insert(caller, pid);
    }

    pub(crate) fn cancel(&mut self, step: &mut Step<'_>, caller: RequestId) {
        self.answer(step, caller, Err(MonitorError::Cancelled));
    }

    /// Handles a row that was removed, or that stands only for a kept state from now on.
    pub(crate) fn row_ended(&mut self, now: Time, registry: &Registry, row: &Row) {
        if !self.watched.is_empty() {
            self.review_at(now, &registry.pid(row));
        }
    }

    /// Records the reason that the instance's node has given.
    pub(crate) fn record_reason(&mut self, now: Time, pid: &Pid, reason: EndReason) {
        if let Some(watched) = self.watched.get_mut(pid) {
            watched.reason.get_or_insert(reason);
            self.review_at(now, pid);
        }
    }

    /// Reviews a bounded number of the instances that are due.
    pub(crate) fn review(&mut self, step: &mut Step<'_>, site: &Site, ends: &EndReasons) {
        let mut questions = Questions::new();
        for _ in 0..site.config().rechecks_per_step() {
            let Some(due) = self.due.first().filter(|(at, _)| *at <= step.now).cloned() else { break };
            let (_, pid) = &due;
            let Some(watched) = self.watched.get_mut(pid) else { break };
            let repeats = match next_action(site, ends, (&watched.key, pid), watched.reason.as_ref(), watched.is_new) {
                WatchAction::Wait => false,
                WatchAction::Retry => true,
                WatchAction::Ask { host, repeats } => {
                    questions.entry((host, pid.boot)).or_default().push(pid.sequence);
                    repeats
                }
                // The instance stays due until its last caller has the answer.
                WatchAction::Report(reason) => {
                    let Some(&caller) = watched.callers.first() else { break };
                    self.answer(step, caller, Ok(reason));
                    continue;
                }
            };

            watched.is_new = false;
            watched.due = None;
            self.due.remove(&due);
            if repeats {
                self.review_at(step.now + RETRY_INTERVAL, pid);
            }
        }
        ask(step, questions);
    }

    /// Answers all monitors, because this node has left the hub.
    pub(crate) fn abandon(&mut self, step: &mut Step<'_>) {
        while let Some((&caller, pid)) = self.open.first_key_value() {
            let reason = self.watched.get(pid).and_then(|watched| watched.reason.clone());
            self.answer(step, caller, Ok(reason.unwrap_or(EndReason::Lost)));
        }
    }

    fn review_at(&mut self, at: Time, pid: &Pid) {
        let Some(watched) = self.watched.get_mut(pid).filter(|it| it.due.is_none_or(|due| at < due)) else { return };
        if let Some(later) = watched.due.replace(at) {
            self.due.remove(&(later, pid.clone()));
        }
        self.due.insert((at, pid.clone()));
    }

    fn answer(&mut self, step: &mut Step<'_>, caller: RequestId, outcome: Result<EndReason, MonitorError>) {
        let Some(pid) = self.open.remove(&caller) else { return };
        step.fx.push(Effect::Reply { id: caller, reply: Reply::Ended(outcome) });

        let was_last = self
            .watched
            .get_mut(&pid)
            .is_some_and(|it| it.callers.remove(&caller) && it.callers.is_empty());
        if was_last && let Some(due) = self.watched.remove(&pid).and_then(|watched| watched.due) {
            self.due.remove(&(due, pid));
        }

        invariant!(
            self.due.len() <= self.watched.len() && self.watched.len() <= self.open.len(),
            "a watch outlives its monitors"
        );
    }
}
