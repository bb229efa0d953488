//! The checks on durable children. They track the turns (runs of a child's callbacks) in each write that the store
//! applies, and compare callers' results with those turns. They do not rely on the idempotency keys or the versions
//! stored in records.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use process_hub_durable::__private::simulation::{
    Applied, Asked, CallName, Cause, Ended, Order, RowTable, inspect, inspect_with_rows,
};
use process_hub_durable::store::{Key, Row, Version, Write};

use crate::failure::Promise;
use crate::invariants::Verdict;
use crate::log::format_encoded;

/// A record counts as overdue only once it has been due for this long. Without this slack, a cluster with a recurring
/// alarm would never count as settled.
const SLACK_MS: u64 = 1_000;
/// If a child will resend an undelivered message within this time, the cluster does not count as settled yet.
const RESEND_MS: u64 = 90_000;

#[derive(Default)]
pub(super) struct Oracle {
    children: BTreeMap<Key, Child>,
    /// The turns (callback runs) that each write sent to the store contains, by the write's version.
    turns: BTreeMap<Version, Vec<Applied>>,
    requests: Vec<Request>,
    /// The latest time that the wall clock of any writer has shown.
    pub(super) wall_ms: u64,
    /// How many messages their senders or an operator have given up.
    dropped: usize,
}

#[derive(Default)]
struct Child {
    /// The child's successive stored states, oldest first. Before the first entry the child had no state.
    states: Vec<Option<Bytes>>,
    /// For each call that has taken effect: its reply, and the time until which its idempotency key is kept.
    calls: BTreeMap<CallName, (Option<Bytes>, u64)>,
    /// The calls that ended with an error which guarantees that they had no effect.
    denied: BTreeSet<CallName>,
    alarms: BTreeSet<String>,
    /// The messages that other children have sent to this one, and that have not taken effect.
    expected: Vec<Bytes>,
    /// Each query that has run, with the state that it read and its reply.
    queries: Vec<(Bytes, Option<Bytes>, Bytes)>,
    is_damaged: bool,
}

struct Request {
    key: Key,
    asked: Asked,
    /// The length of the child's history of states when the request began. A query must not read a state that was
    /// outdated by then.
    states: usize,
}

pub(super) fn named(key: &Key) -> String {
    format!("{} \"{}\"", key.space.rsplit('/').next().unwrap_or_default(), key.id)
}

impl Oracle {
    pub(super) fn saw_wall_clock(&mut self, wall_ms: u64) {
        self.wall_ms = self.wall_ms.max(wall_ms);
    }

    pub(super) fn writing(&mut self, version: Version, turns: Vec<Applied>) {
        self.turns.insert(version, turns);
    }

    pub(super) fn turns(&self, version: Version) -> &[Applied] {
        self.turns.get(&version).map_or(&[], Vec::as_slice)
    }

    /// The events that the child published in the write with this version.
    pub(super) fn events(&self, version: Version) -> impl Iterator<Item = &Bytes> {
        let orders = self.turns(version).iter().flat_map(|turn| &turn.orders);
        orders.filter_map(|order| {
            if let Order::Publish { event, .. } = order {
                Some(event)
            } else {
                None
            }
        })
    }

    pub(super) fn damaged(&mut self, key: &Key) {
        self.children.entry(key.clone()).or_default().is_damaged = true;
    }

    pub(super) fn queried(&mut self, key: &Key, query: &Bytes, state: Option<&Bytes>, reply: &Bytes) {
        self.children
            .entry(key.clone())
            .or_default()
            .queries
            .push((query.clone(), state.cloned(), reply.clone()));
    }

    pub(super) fn began(&mut self, key: &Key, asked: Asked) -> u64 {
        let states = self.children.entry(key.clone()).or_default().states.len();
        self.requests.push(Request { key: key.clone(), asked, states });
        self.requests.len() as u64 - 1
    }

    pub(super) fn landed(&mut self, write: &Write, rows: Option<&RowTable>) -> Verdict {
        let key = &write.key;
        let stored = write.row.as_ref().and_then(|row| inspect_with_rows(&row.body, rows));
        let alarms = stored.iter().flat_map(|(info, _)| &info.alarms);
        let state = stored.as_ref().and_then(|(_, state)| state.clone());
        let child = self.children.entry(key.clone()).or_default();

        // The state cannot be derived from earlier turns (callback runs) if the record was imported or has been
        // damaged. In both cases, reset the expected state and alarms.
        let turns = self.turns.get(&write.version).cloned();
        if std::mem::take(&mut child.is_damaged) || turns.is_none() {
            child.states.push(if turns.is_none() { state.clone() } else { None });
            child.alarms = alarms.clone().map(|alarm| alarm.name.clone()).collect();
        }
        turns.into_iter().flatten().try_for_each(|turn| self.apply(key, turn))?;

        let child = self.children.entry(key.clone()).or_default();
        if child.states.last().cloned().flatten() != state {
            return Err((
                Promise::NoCallLost,
                format!("a write has replaced the state of {} without a turn", named(key)),
            ));
        }

        let due_ms = write.row.as_ref().and_then(|row| row.due_ms);
        let will_fire = |name: &&String| {
            alarms
                .clone()
                .any(|alarm| alarm.name == **name && due_ms.is_some_and(|due| due <= alarm.at_ms))
        };

        match child.alarms.iter().find(|name| !will_fire(name)) {
            Some(name) => Err((Promise::AlarmsFire, format!("the alarm \"{name}\" of {} is lost", named(key)))),
            None => Ok(()),
        }
    }

    fn apply(&mut self, key: &Key, turn: Applied) -> Verdict {
        let child = self.children.entry(key.clone()).or_default();
        let who = || named(key);
        let has_succeeded = turn.reply.is_some();

        if let Cause::Call(name, message) | Cause::Send(name, message) = &turn.cause {
            let has_expired = |until_ms| matches!(name, CallName::Named(_)) && until_ms <= self.wall_ms;
            if child
                .calls
                .insert(name.clone(), (turn.reply, turn.kept_until_ms))
                .is_some_and(|(_, until_ms)| !has_expired(until_ms))
            {
                return Err((
                    Promise::AppliedOnce,
                    format!("{} has taken effect on {} twice", format_encoded(message), who()),
                ));
            }

            if child.denied.contains(name) {
                return Err((
                    Promise::AppliedOnce,
                    format!("{} has taken effect on {} after a final refusal", format_encoded(message), who()),
                ));
            }
        }

        if child.states.last().cloned().flatten() != turn.before {
            return Err((Promise::NoCallLost, format!("a turn of {} has ignored the effects of earlier ones", who())));
        }

        child.states.push(turn.after);
        match &turn.cause {
            Cause::Alarm(name) if !child.alarms.remove(name.as_str()) => {
                return Err((
                    Promise::AppliedOnce,
                    format!("the alarm \"{name}\" of {} has taken effect, but was not set", who()),
                ));
            }
            Cause::Send(_, message) => {
                let unsent = || {
                    (
                        Promise::AppliedOnce,
                        format!("{} has reached {} more often than it was sent", format_encoded(message), who()),
                    )
                };
                let at = child.expected.iter().position(|sent| sent == message).ok_or_else(unsent)?;

                // A message that has failed must remain with its sender.
                if has_succeeded {
                    child.expected.remove(at);
                }
            }
            _ => {}
        }

        for order in turn.orders {
            let alarms = &mut self.children.entry(key.clone()).or_default().alarms;
            match order {
                Order::SetAlarm { name, .. } => drop(alarms.insert(name.to_string())),
                Order::CancelAlarm(name) => drop(alarms.remove(name.as_str())),
                Order::Delete => alarms.clear(),
                Order::Publish { .. } | Order::Row { .. } | Order::Log { .. } | Order::Index(_) => {}
                Order::Request(..) | Order::Cancel(_) | Order::Layout(..) | Order::Dismiss { .. } | Order::Retry(_) => {
                }
                Order::EraseKeys(_) => {}
                Order::DropMessage(_) => self.dropped += 1,
                Order::Send { kind, id, message } => {
                    let hub = key.space.rsplit_once('/').map_or("", |(hub, _)| hub);
                    self.children
                        .entry(process_hub_durable::__private::simulation::key(hub, &kind, id))
                        .or_default()
                        .expected
                        .push(message);
                }
            }
        }

        Ok(())
    }

    pub(super) fn ended(&mut self, number: u64, ended: Ended) -> Verdict {
        let Some(Request { key, asked, states }) = usize::try_from(number).ok().and_then(|at| self.requests.get(at))
        else {
            return Ok(());
        };
        let child = self.children.entry(key.clone()).or_default();
        let who = || named(key);
        match (asked, ended) {
            (Asked::Call(name, message), Ended::Done(reply)) => match child.calls.get(name) {
                Some((stored, _)) if *stored == reply => Ok(()),
                Some(_) => Err((
                    Promise::AppliedOnce,
                    format!("{} has two different replies from {}", format_encoded(message), who()),
                )),
                None => Err((
                    Promise::NoCallLost,
                    format!("{} has acknowledged {}, which is not in the store", who(), format_encoded(message)),
                )),
            },
            // Check only calls with generated, numbered keys. A key that the caller chose may be shared by another
            // request, which may take effect.
            (Asked::Call(name @ CallName::Numbered(..), message), Ended::Error(error, false)) => {
                child.denied.insert(name.clone());
                match child.calls.get(name) {
                    Some(_) => Err((
                        Promise::AppliedOnce,
                        format!("{} has taken effect, despite the refusal: {error}", format_encoded(message)),
                    )),
                    None => Ok(()),
                }
            }
            (Asked::Query(query), Ended::Done(Some(reply))) => {
                let is_current = |state: &Option<Bytes>| {
                    *states == 0 && state.is_none() || child.states[states.saturating_sub(1)..].contains(state)
                };
                if child
                    .queries
                    .iter()
                    .rev()
                    .any(|(ran, state, answer)| ran == query && *answer == reply && is_current(state))
                {
                    return Ok(());
                }

                let text = format!(
                    "{} has answered {} with {}, from a state that was not the stored one",
                    who(),
                    format_encoded(query),
                    format_encoded(&reply)
                );

                Err((Promise::NoStaleQuery, text))
            }
            _ => Ok(()),
        }
    }

    pub(super) fn at_rest<'a>(&self, rows: impl Iterator<Item = (&'a Key, &'a Row)>, wall_ms: u64) -> Verdict {
        let mut unsent = self.dropped;
        for (key, row) in rows {
            let (Some((info, _)), Some(due_ms)) = (inspect(&row.body), row.due_ms) else { continue };
            if due_ms.saturating_add(SLACK_MS) < wall_ms {
                let work = info
                    .alarms
                    .iter()
                    .find(|alarm| alarm.at_ms == due_ms)
                    .map(|alarm| format!("the alarm \"{}\"", alarm.name));
                let work = work.as_deref().unwrap_or("the record");
                let late = (wall_ms - due_ms) / 1_000;
                return Err((Promise::AlarmsFire, format!("{work} of {} has been due for {late} s", named(key))));
            }

            if info.unsent > 0 && due_ms < wall_ms + RESEND_MS {
                return Err((Promise::Progress, format!("{} has not delivered {} messages", named(key), info.unsent)));
            }

            unsent += info.unsent + info.parked as usize;
        }

        let has_damage = self.children.values().any(|child| child.is_damaged);
        let mut expected = self
            .children
            .iter()
            .flat_map(|(key, child)| child.expected.iter().map(move |message| (key, message)));
        match expected.nth(unsent).filter(|_| !has_damage) {
            Some((key, message)) => Err((
                Promise::NoCallLost,
                format!("{} was sent to {}, and is lost", format_encoded(message), named(key)),
            )),
            None => Ok(()),
        }
    }
}
