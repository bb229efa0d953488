//! The oracles. The ledger follows the turns that reach the store, and compares them with the replies to callers and
//! the contents of the store.
//!
//! | oracle | demands |
//! |---|---|
//! | `linear` | each turn builds on the one before, and each answer comes from a turn or state within its call |
//! | `once` | a call takes effect once while its key is kept, and a message or alarm once for good |
//! | `early` | under right clocks no alarm takes effect before its time, and no stored event is removed before its expiry or a deletion |
//! | `order` | the messages between two children take effect in order, except for parked and dropped ones |
//! | `loss` | a message leaves its sender only after it has taken effect, or by being dropped on purpose |
//! | `keys` | a key is in one place until it expires, or is a named one that an operator erases |
//! | `events` | an event's number is never used again |
//! | `room` | outside calls leave room for messages |
//! | `progress` | without faults, alarms, messages, requests and reports are tried at least as often as their back-off says |
//! | `growth` | the size of a write does not depend on the child's history |
//! | `restore` | after a restore all children are as they were at one moment; no delivery outlasts a maintenance, and no node resumes on half a restore |
//! | `leak` | in the end the store has only the rows that children still need |

mod rejections;
mod requests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::Position;

use self::requests::Request;
use super::callbacks::{Data, Script, Stamp, stamp};
use super::story::Setting;
use super::world::EPOCH_MS;
use super::{HOUR, MINUTE, SECOND};
use crate::error::DurableError;
use crate::machine::{Address, Config, Delivery};
use crate::record::rows::{self, Name, PREFIX};
use crate::record::{ENTRY, Order, Pending, Receiver, Record, RequestId, Sent, decode_value, millis};
use crate::simulation::{Applied, CallName, Cause, RowTable};
use crate::store::{Entry, RowRead, RowWrite, Select, Version};
use crate::wire::{Answer, CallKey, Op, Receipt, Stop};

/// How long due work may wait for the other children's turns.
const PATIENCE: u64 = 4 * MINUTE;

#[derive(Clone)]
pub(super) struct Ledger {
    config: Config,
    /// For how long each kind must keep a key, given the wrong clocks of this run.
    keys_last: Vec<u64>,
    /// The rows that belong to each state, by its stamp. The first is that of a child without a state.
    pub(super) data: Vec<Data>,
    /// The turns of each write, and whether its node could use rows.
    writes: BTreeMap<Version, (Vec<Applied>, bool, u64)>,
    children: BTreeMap<Address, Child>,
    /// Every message, by its sender's id and its number.
    letters: BTreeMap<(u128, u64), Letter>,
    requests: BTreeMap<RequestId, Request>,
    /// There has been no fault or overload since this time.
    pub(super) calm_at: u64,
    /// Until when work may be late because a wrong clock has scheduled it.
    skewed_until: u64,
    has_wrong_clocks: bool,
}

#[derive(Clone, Default)]
struct Child {
    /// The states that the store has had, the current one last.
    states: Vec<Stamp>,
    /// The calls, by key and message.
    calls: BTreeMap<(CallName, Stamp), Call>,
    /// The replies under each key, and when the call began that last took effect under it.
    replies: BTreeMap<CallName, (Vec<Option<Stamp>>, u64)>,
    /// The keys whose replies an erasure may have removed. A named one may then take effect once more.
    erased: BTreeSet<CallName>,
    /// The nodes that have called it.
    callers: BTreeSet<u128>,
    /// The messages that it must still have.
    outbox: BTreeSet<(u128, u64)>,
    /// The times of its alarms, by their scripts.
    alarms: BTreeMap<Stamp, u64>,
    /// The requests that it must still have, as they were last stored.
    pending: BTreeMap<RequestId, Pending>,
    /// While its queues are in rows: when one of its requests last changed its stage.
    advanced_at: Option<u64>,
    /// Its next message to each receiver and its unreported ones: since when they wait, and for which child.
    waiting: BTreeMap<(Stamp, bool), (u64, Address)>,
    events: BTreeMap<(u64, u64), Bytes>,
    /// The number of its last event in the last write that has deleted it.
    ended_events: u64,
    head_bytes: usize,
    /// The end of its last slow callback.
    calm_at: u64,
    /// The end of a fault that concerns only some children.
    stricken_until: u64,
    answered_queries: u64,
}

#[derive(Clone, Default)]
struct Call {
    began: u64,
    has_run: bool,
    /// Whether its caller was told that it has not taken effect.
    is_denied: bool,
}

#[derive(Clone, Debug)]
struct Letter {
    from: Address,
    to: Address,
    script: Stamp,
    has_effect: bool,
    reply: Option<Bytes>,
    /// Whether it was parked or dropped.
    is_given_up: bool,
    has_failed: bool,
    /// Whether an import has taken its sender or its receiver back in time, which ends all promises.
    is_void: bool,
    /// How often it was refused by a receiver whose record was no larger than calls can make it.
    crowded_out: u32,
}

pub(super) enum Asked {
    Call(CallName, Stamp),
    /// A query, and how many states its child has had before the current one.
    Query(usize),
}

fn row(table: &RowTable, write: &RowWrite, key: Bytes) -> Option<Entry> {
    let select = Select::Keys(vec![key]);
    let read = RowRead { key: write.head.key.clone(), select, limit: 1, value_bytes: None };
    table.read(&read).pop()
}

fn call_key(name: &CallName) -> CallKey {
    match name {
        CallName::Named(name) => CallKey::Named(name.clone()),
        &CallName::Numbered(caller, number) => CallKey::Numbered { caller, number, floor: 0, is_send: false },
    }
}

/// The parked messages of a child, from its head and its rows.
pub(super) fn parked(record: &Record, table: &RowTable) -> BTreeMap<u64, Sent> {
    let rows = table.entries().filter(|_| record.outbox.parked_rows > 0).filter_map(|entry| {
        let name = &entry.key[PREFIX..];
        let Some(Name::Parked(number)) = Name::of(name) else { return None };
        (record.rows.key(name)? == entry.key).then(|| (number, decode_value(&entry.value).unwrap()))
    });
    rows.chain(record.outbox.parked.clone()).collect()
}

impl Ledger {
    pub(super) fn new(setting: &Setting) -> Self {
        let child = |address: &Address| (address.clone(), Child { states: vec![0], ..Child::default() });
        Self {
            config: setting.config.clone(),
            keys_last: setting
                .config
                .kinds
                .iter()
                .map(|kind| setting.keys_last(millis(kind.keep_keys)))
                .collect(),
            data: vec![Data::default()],
            writes: BTreeMap::new(),
            children: setting.children.iter().map(child).collect(),
            letters: BTreeMap::new(),
            requests: BTreeMap::new(),
            calm_at: 0,
            skewed_until: 0,
            has_wrong_clocks: setting.has_wrong_clocks,
        }
    }

    fn child(&mut self, address: &Address) -> &mut Child {
        self.children.get_mut(address).unwrap()
    }

    pub(super) fn address_of(&self, to: &Receiver) -> Address {
        Address::new(self.config.kinds.iter().position(|kind| kind.name == to.kind).unwrap(), to.id.clone())
    }

    /// Excuses delays until this time.
    pub(super) fn disturbed(&mut self, until: u64) {
        self.calm_at = self.calm_at.max(until);
    }

    /// Excuses delays until this time, but only of work that is stored with a wrong time.
    pub(super) fn skewed(&mut self, until: u64) {
        self.skewed_until = self.skewed_until.max(until);
    }

    /// Excuses delays of one child's work, and of the messages to it, until this time.
    pub(super) fn strike(&mut self, address: &Address, until: u64) {
        self.child(address).stricken_until = until;
    }

    pub(super) fn stricken_until(&self, address: &Address) -> u64 {
        self.children[address].stricken_until
    }

    pub(super) fn answered_queries(&self, address: &Address) -> u64 {
        self.children[address].answered_queries
    }

    /// A number that grows with each stored turn of a child.
    pub(super) fn turns(&self, address: &Address) -> usize {
        self.children[address].states.len()
    }

    /// A callback begins. A slow one excuses delays of the messages to its child.
    pub(super) fn occupied(&mut self, address: &Address, now: u64, takes: u64) {
        if takes > 4 * SECOND {
            self.child(address).calm_at = now + takes;
        }
    }

    pub(super) fn asked(&mut self, now: u64, to: &Address, op: &Op) -> Asked {
        let child = self.child(to);
        let Some(key) = op.key() else { return Asked::Query(child.states.len() - 1) };

        let script = if let Op::Call { message, .. } = op { stamp(message) } else { 0 };
        child
            .calls
            .insert((CallName::of(key), script), Call { began: now, ..Call::default() });

        if let CallKey::Numbered { caller, .. } = key {
            child.callers.insert(*caller);
        }

        Asked::Call(CallName::of(key), script)
    }

    pub(super) fn answered(&mut self, to: &Address, asked: &Asked, answer: &Result<Answer, DurableError>) {
        let child = self.child(to);
        match (asked, answer) {
            (Asked::Query(first), Ok(Answer::Done(outcome))) => {
                let seen = outcome.reply().as_deref().map(stamp);
                let states = &child.states[*first..];
                check!("linear", seen.is_none_or(|it| states.contains(&it)), "{to:?} shows {seen:?}, not {states:?}");
                child.answered_queries += 1;
            }
            (Asked::Call(name, _), Ok(Answer::Done(outcome))) => {
                let reply = outcome.reply().map(|reply| if reply == "found" { 0 } else { stamp(&reply) });
                let is_stored = child.replies.get(name).is_some_and(|(replies, _)| replies.contains(&reply));
                let is_erased = reply == Some(0) && child.erased.contains(name);
                check!("linear", is_stored || is_erased, "{to:?} answers {name:?} with {reply:?}, which is not stored");
            }
            (Asked::Call(name, script), Err(error)) if !error.may_have_taken_effect() => {
                let call = child.calls.get_mut(&(name.clone(), *script)).unwrap();
                check!("linear", !call.has_run, "{to:?} denies {name:?}, which has taken effect");
                call.is_denied = true;
            }
            _ => {}
        }
    }

    pub(super) fn receipt(&mut self, delivery: &Delivery, receipt: &Receipt) {
        let next = std::iter::once(&delivery.first)
            .chain(&delivery.batch.more)
            .nth(receipt.applied);
        if let (Some((number, _)), Some((Stop::Refused, text))) = (next, &receipt.stop)
            && let Some(letter) = self.letters.get_mut(&(delivery.sender, *number))
        {
            letter.crowded_out += u32::from(self.children[&letter.to].head_bytes <= self.config.sizes.record);
            check!("room", letter.crowded_out < 5, "{letter:?} is refused: {text}");
        }
    }

    pub(super) fn published(&mut self, address: &Address, before: Position, events: &[Bytes]) {
        for (event, number) in events.iter().zip(before.number + 1..) {
            let event = Bytes::copy_from_slice(&event[..event.len().min(6)]);
            let earlier = self.child(address).events.insert((before.epoch, number), event.clone());
            check!("events", earlier.is_none_or(|it| it == event), "{address:?} has two events with number {number}");
        }
    }

    pub(super) fn writing(&mut self, version: Version, mut turns: Vec<Applied>, has_rows: bool, wall_ms: u64) {
        // The ledger must not keep the node's events and rows in memory.
        let is_payload = |order: &Order| matches!(order, Order::Row { .. } | Order::Publish { .. });
        for turn in &mut turns {
            turn.orders.retain(|order| !is_payload(order));
        }
        self.writes.insert(version, (turns, has_rows, wall_ms));
    }

    fn deletes(&self, write: &RowWrite) -> bool {
        self.writes[&write.head.version]
            .0
            .iter()
            .any(|turn| turn.orders.contains(&Order::Delete))
    }

    fn erases(&self, write: &RowWrite) -> bool {
        let mut orders = self.writes[&write.head.version].0.iter().flat_map(|turn| &turn.orders);
        orders.any(|order| matches!(order, Order::EraseKeys(_)))
    }

    /// Checks a write that is about to land on these rows, while no clock is beyond `latest_ms`.
    pub(super) fn check_keys(&self, at: &Address, write: &RowWrite, record: &Record, table: &RowTable, latest_ms: u64) {
        // The writer's clock may have gone back since the write left.
        let latest_ms = latest_ms.max(self.writes[&write.head.version].2);
        let is_kept = |key: &Bytes| row(table, write, key.clone()).is_some_and(|row| row.expires_ms > Some(latest_ms));
        let own_removals = write
            .removals
            .iter()
            .filter(|key| record.rows.key(&key[PREFIX..]).as_ref() == Some(key));
        for key in own_removals {
            let name = match Name::of(&key[PREFIX..]) {
                Some(Name::Caller(caller)) => CallName::Numbered(caller, 0),
                Some(Name::Named(_)) if self.erases(write) => continue,
                Some(Name::Named(name)) => CallName::Named(name.into()),
                Some(Name::Event(event)) => {
                    let is_ended = self.deletes(write) || event.number <= self.children[at].ended_events;
                    check!("early", is_ended || !is_kept(key), "{at:?} removes the event {event:?}");
                    continue;
                }
                _ => continue,
            };
            let is_in_head = record.keys.find(&call_key(&name)).is_some();
            check!("keys", is_in_head || !is_kept(key), "{at:?} forgets {name:?} early");
        }

        for turn in &self.writes[&write.head.version].0 {
            let (Cause::Call(name, _) | Cause::Send(name, _)) = &turn.cause else { continue };
            let key = rows::call_key(&call_key(name));
            let in_head = record.keys.find(&call_key(name));
            let in_row = record
                .rows
                .key(&key)
                .filter(|key| is_kept(key) && !write.removals.contains(key));
            check!("keys", in_head.is_none() || in_row.is_none(), "{at:?} has {name:?} in its head and in a row");
        }
    }

    pub(super) fn landed(&mut self, now: u64, address: &Address, write: &RowWrite, head: &Record, table: &RowTable) {
        let (turns, has_rows, _) = self.writes[&write.head.version].clone();
        let record = &head.clone().with_rows(table.entries()).unwrap();
        let sends = turns
            .iter()
            .flat_map(|turn| &turn.orders)
            .filter(|order| matches!(order, Order::Send { .. }));
        let mut next = (record.outbox.sender, record.outbox.next - sends.count() as u64);
        for turn in &turns {
            self.take_effect(now, address, turn);
            self.check_rejection(address, turn, has_rows);
            for order in &turn.orders {
                self.obey(now, address, order, &mut next);
            }
        }
        if self.deletes(write) {
            let child = self.child(address);
            child.ended_events = child.ended_events.max(record.position().number);
        }
        let sizes = self.config.sizes;
        let child = self.child(address);
        let state = record.state.as_ref().map_or(0, |state| stamp(&state.bytes));
        check!("linear", child.states.last() == Some(&state), "{address:?} stores the state {state} out of turn");
        check!(
            "loss",
            child.alarms.len() == record.alarms.len(),
            "{address:?} stores the alarms {:?}",
            record.alarms
        );

        // A head with rows keeps a few keys, the entries of the nodes, and that of the running call.
        let keys = record.keys.len();
        let most_keys = sizes.keys / ENTRY + child.callers.len().min(sizes.callers) + 1;
        check!("growth", !has_rows || keys <= most_keys, "{address:?} writes {keys} keys with each call");
        check!("growth", head.size() <= 2 * sizes.record, "{address:?} has a head of {} bytes", head.size());
        check!(
            "growth",
            !has_rows || head.queues_size() <= sizes.queues,
            "{address:?} writes long queues each time"
        );
        // The last turn may cancel activities of twice a record's size, and each of those has two rows.
        let cancels = turns
            .iter()
            .flat_map(|turn| &turn.orders)
            .any(|order| matches!(order, Order::Cancel(_)));
        let most = if cancels { 10 } else { 6 } * sizes.record + 2 * sizes.unwritten;
        check!("growth", write.size() <= most, "{address:?} writes {} bytes at once", write.size());
        let trimmed = write.removals.iter().filter(|key| key[PREFIX] == b'l');
        let trimmed = trimmed
            .filter(|key| record.rows.key(&key[PREFIX..]).as_ref() == Some(key))
            .count();
        let orders = turns.iter().flat_map(|turn| &turn.orders);
        let appended = orders.filter(|order| matches!(order, Order::Log { .. })).count();
        check!("growth", trimmed <= sizes.page + appended, "{address:?} removes {trimmed} trimmed entries at once");
        child.head_bytes = head.size();
        self.check_outbox(now, address, record, table);
        self.check_requests(now, address, record);
    }

    fn take_effect(&mut self, now: u64, address: &Address, turn: &Applied) {
        let keys_last = self.keys_last[address.kind];
        let child = self.children.get_mut(address).unwrap();
        let [before, after] = [&turn.before, &turn.after].map(|state| state.as_deref().map_or(0, stamp));
        check!("linear", child.states.last() == Some(&before), "{address:?} runs {:?} on an old state", turn.cause);
        child.states.push(after);

        match &turn.cause {
            Cause::Call(name, message) => {
                let call = child.calls.get_mut(&(name.clone(), stamp(message))).unwrap();
                check!("linear", !call.is_denied, "{name:?} takes effect on {address:?} after it was denied");

                let is_erased = matches!(name, CallName::Named(_)) && child.erased.remove(name);
                let (replies, since) = child.replies.entry(name.clone()).or_default();
                let is_new = replies.is_empty() || is_erased;
                check!("once", is_new || now >= *since + keys_last, "{address:?} repeats {name:?}");
                replies.push(turn.reply.as_ref().map(|reply| if reply == "found" { 0 } else { stamp(reply) }));
                call.has_run = true;
                *since = call.began;
            }
            &Cause::Send(CallName::Numbered(sender, number), ref message) if turn.reply.is_some() => {
                let letter = &self.letters[&(sender, number)];
                if letter.is_void {
                    return;
                }

                check!("loss", letter.to == *address && letter.script == stamp(message), "{letter:?} has changed");
                check!("once", !letter.has_effect && !letter.has_failed, "{letter:?} takes effect");

                let mut earlier = self.letters.range((sender, 0)..(sender, number)).map(|(_, letter)| letter);
                let passed = earlier.find(|it| it.to == *address && !(it.has_effect || it.is_given_up || it.is_void));
                check!("order", passed.is_none(), "{letter:?} passes {passed:?}");
                self.letters.entry((sender, number)).and_modify(|it| {
                    it.has_effect = true;
                    it.reply = turn.reply.clone();
                });
            }
            Cause::Alarm(name) => {
                let at = child.alarms.remove(&stamp(name.as_bytes()));
                check!("once", at.is_some(), "{address:?} repeats {name}");
                check!("early", self.has_wrong_clocks || at <= Some(now), "{address:?} fires {name}, set for {at:?}");
            }
            Cause::Result(id, pending) => self.result_handled(now, address, *id, pending),
            Cause::Notice(id, number) => self.notice_handled(address, *id, *number),
            Cause::Send(..) | Cause::Report(_) => {}
        }
    }

    /// Follows an order. `next` is the key of the child's next message.
    fn obey(&mut self, now: u64, address: &Address, order: &Order, next: &mut (u128, u64)) {
        match order {
            Order::SetAlarm { name, at_ms } => {
                self.child(address)
                    .alarms
                    .insert(stamp(name.as_bytes()), now.max(at_ms.saturating_sub(EPOCH_MS)));
            }
            Order::CancelAlarm(name) => _ = self.child(address).alarms.remove(&stamp(name.as_bytes())),
            Order::Delete => {
                self.child(address).alarms.clear();
                self.child(address).pending.clear();
            }
            Order::EraseKeys(_) => {
                let child = self.child(address);
                child.erased.extend(child.replies.keys().cloned());
            }
            Order::Request(id, pending) => self.requested(address, *id, pending, *next),
            Order::Send { kind, id, message } => {
                let to = self.address_of(&Receiver { kind: kind.clone(), id: id.clone() });
                let script = stamp(message);
                let (has_effect, reply, is_given_up, has_failed, is_void, crowded_out) = <_>::default();
                let letter = Letter {
                    from: address.clone(),
                    to,
                    script,
                    has_effect,
                    reply,
                    is_given_up,
                    has_failed,
                    is_void,
                    crowded_out,
                };

                self.letters.insert(*next, letter);
                self.child(address).outbox.insert(*next);
                next.1 += 1;
            }
            Order::DropMessage(number) => {
                let outbox = &mut self.children.get_mut(address).unwrap().outbox;
                for key in outbox.extract_if(.., |key| key.1 == *number) {
                    self.letters.entry(key).and_modify(|letter| letter.is_given_up = true);
                }
            }
            _ => {}
        }
    }

    fn check_outbox(&mut self, now: u64, address: &Address, record: &Record, table: &RowTable) {
        let parked = parked(record, table);
        check!("loss", parked.len() as u64 == record.outbox.parked_len(), "{address:?} miscounts parked messages");
        self.check_bound(address, &parked, &record.outbox.parked);

        let shown = record.outbox.backlog().parked_since_ms;
        let oldest = parked.values().map(|it| it.since_ms).min();
        let is_shown = shown.is_some() == oldest.is_some() && shown <= oldest;
        check!("loss", is_shown, "{address:?} shows parked messages since {shown:?}, not {oldest:?}");

        let firsts = record.outbox.firsts().map(|(_, sent)| (sent, false, self.address_of(&sent.to)));
        let unreported = parked
            .values()
            .filter(|sent| !sent.is_reported)
            .map(|sent| (sent, true, address.clone()));
        let waiting: Vec<_> = firsts.chain(unreported).collect();
        let child = self.children.get_mut(address).unwrap();
        let before = std::mem::take(&mut child.waiting);
        for (sent, is_report, runs_on) in waiting {
            let key = (stamp(&sent.message), is_report);
            child
                .waiting
                .insert(key, (before.get(&key).map_or(now, |(since, _)| *since), runs_on));
        }

        child.outbox.retain(|key| {
            let letter = self.letters.get_mut(key).unwrap();
            if let Some(sent) = parked.get(&key.1) {
                letter.is_given_up = true;
                letter.has_failed = sent.has_failed;
                check!(
                    "once",
                    letter.is_void || !(letter.has_failed && letter.has_effect),
                    "{letter:?} is parked as failed"
                );
                return true;
            }

            let is_unsent = record.outbox.messages.contains_key(&key.1);
            let is_done = letter.is_void || letter.has_effect && !letter.is_given_up;
            check!("loss", is_unsent || is_done, "{address:?} loses {letter:?}");
            is_unsent
        });
    }

    pub(super) fn check_progress(&self, now: u64, scripts: &[Script], scan_every: Duration) {
        for (address, child) in &self.children {
            let alarms = child.alarms.iter().map(|(script, at)| ("alarm", *script, *at, address));
            let messages = child.waiting.iter().map(|(&(script, is_report), (since, runs_on))| {
                (if is_report { "report" } else { "message" }, script, *since, runs_on)
            });
            let requests = child
                .pending
                .values()
                .map(|it| ("request", stamp(&it.request), child.due(it), address));
            for (work, script, since, runs_on) in alarms.chain(messages).chain(requests) {
                let excused = self.calm_at.max(self.skewed_until).max(self.children[runs_on].calm_at);
                let excused = excused.max(child.stricken_until).max(self.stricken_until(runs_on));
                let last = since.max(excused).max(scripts[script as usize].tried_at);
                // A back-off doubles, so it is about as long as the work has been failing.
                let limit = last + (3 * (last - since)).min(HOUR) + 3 * millis(scan_every) + PATIENCE;
                check!("progress", now <= limit, "the {work} {script} of {address:?} has not been tried since {last}");
            }
        }
    }

    /// Takes one child back to what it was in a backup.
    pub(super) fn restore_child(&mut self, now: u64, address: &Address, backup: &Self) {
        let Child { states, replies, outbox, alarms, waiting, pending, advanced_at, .. } =
            backup.children[address].clone();
        for id in pending.keys() {
            self.requests.entry(*id).and_modify(|it| {
                it.is_denied = false;
                it.is_restored = true;
            });
        }

        let child = self.child(address);
        child.states.extend(states.last());
        child.erased.extend(backup.children[address].erased.iter().cloned());
        child.pending = pending;
        child.advanced_at = advanced_at;
        child.replies = replies;
        child.outbox = outbox;
        child.alarms = alarms;
        child.waiting = waiting;

        for it in self.letters.values_mut() {
            it.is_void |= it.from == *address || it.to == *address;
        }
        self.disturbed(now + MINUTE);
    }

    /// Once all children are restored, the promises about the backup's messages hold again.
    pub(super) fn restore_letters(&mut self, backup: &Self) {
        self.letters.extend(backup.letters.clone());
    }

    pub(super) fn check_restored(&self, address: &Address, record: &Record, backup: &Self) {
        let state = record.state.as_ref().map_or(0, |state| stamp(&state.bytes));
        check!(
            "restore",
            backup.children[address].states.last() == Some(&state),
            "{address:?} differs from the backup"
        );
    }

    /// Whether no child has an alarm, a message or a request left.
    pub(super) fn is_drained(&self) -> bool {
        self.children
            .values()
            .all(|child| child.alarms.is_empty() && child.outbox.is_empty() && child.pending.is_empty())
    }

    /// Checks that a child has the rows of its map and log, and no others.
    pub(super) fn check_rows(&self, address: &Address, table: &RowTable) {
        let state = self.children[address].states.last().unwrap();
        let stored: Vec<_> = table.entries().map(|entry| entry.key.slice(PREFIX..)).collect();
        let expected = &self.data[*state as usize].rows;
        check!("leak", stored.iter().eq(expected.keys()), "{address:?} has the rows {stored:?}, not {expected:?}");
    }
}
