//! The children's code. Messages and alarms name a [`Script`]. A state names the [`Data`] that the child's map and log
//! must have beside it, so each read is checked, also in a turn that is discarded later.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use smol_str::SmolStr;

use super::SECOND;
use super::world::{Boot, World};
use crate::machine::{Address, Input, Job, Lookup, Page, Ran, Ticket, Work};
use crate::record::rows::{log_key, map_end, map_key};
use crate::record::{Order, State, millis};
use crate::store::Select;

/// A callback that takes this long has hung, and fails.
pub(super) const TURN_TIMEOUT: u64 = 20 * SECOND;
/// While a script has more panics left than this, its errors are long, and each report of its message fails too.
pub(super) const HOPELESS: u32 = 10_000;
const MAP_KEYS: u64 = 8;

/// A number at the start of a payload, which identifies a script or a state.
pub(super) type Stamp = u32;

pub(super) fn stamped(stamp: Stamp, padding: usize) -> Bytes {
    let mut bytes = format!("{stamp:06}").into_bytes();
    bytes.resize(bytes.len() + padding, 0);
    bytes.into()
}

pub(super) fn stamp(bytes: &[u8]) -> Stamp {
    bytes
        .iter()
        .take(6)
        .fold(0, |stamp, digit| stamp * 10 + Stamp::from(digit - b'0'))
}

/// The behaviour of the callback for one message or alarm.
#[derive(Clone, Default)]
pub(super) struct Script {
    pub(super) takes: u64,
    /// How many more runs panic.
    pub(super) panics: u32,
    /// The size of its payloads.
    pub(super) bytes: usize,
    /// The further bytes of its state and of its reply.
    pub(super) state_bytes: usize,
    pub(super) reply_bytes: usize,
    /// The messages that it sends.
    pub(super) sends: Vec<(Address, Script)>,
    /// Whether half of those are asks.
    pub(super) asks: bool,
    /// Whether all of those are asks, with long deadlines.
    pub(super) awaits_all: bool,
    /// The handlers of the activities that it starts.
    pub(super) runs: Vec<Script>,
    /// Whether it cancels the child's earlier activities.
    pub(super) cancels: bool,
    /// An alarm that it sets, after the given span.
    pub(super) alarm: Option<(u64, Box<Script>)>,
    /// An alarm whose name other scripts use too. It is set for the given span, or cancelled.
    pub(super) resets: Option<(SmolStr, Option<u64>)>,
    /// An alarm sets itself again until this time.
    pub(super) repeats_until: u64,
    pub(super) publishes: bool,
    pub(super) deletes: bool,
    /// When it last began to run.
    pub(super) tried_at: u64,
}

/// The map and the log of a child: the stamp of each row's value.
#[derive(Clone, Debug)]
pub(super) struct Data {
    pub(super) rows: BTreeMap<Bytes, Stamp>,
    log: Range<u64>,
}

impl Default for Data {
    fn default() -> Self {
        Self { rows: BTreeMap::new(), log: 1..1 }
    }
}

impl Data {
    /// The rows that a page must have, which covers `select` up to `last`.
    fn page(&self, select: &Select, last: Option<&Bytes>) -> Vec<(Bytes, Stamp)> {
        let mut rows: Vec<_> = self.rows.iter().map(|(key, stamp)| (key.clone(), *stamp)).collect();
        rows.retain(|(key, _)| match select {
            Select::Keys(keys) => keys.contains(key) && last.is_none_or(|last| key <= last),
            Select::Ascending(from, to) => (from..to).contains(&key) && last.is_none_or(|last| key <= last),
            Select::Descending(from, to) => (from..to).contains(&key) && last.is_none_or(|last| key >= last),
            Select::Expiring => false,
        });

        if matches!(select, Select::Descending(..)) {
            rows.reverse();
        }

        rows
    }
}

/// A callback that is running.
pub(super) struct Callback {
    boot: Boot,
    address: Address,
    work: Work,
    /// The state that it got, or 0 for none.
    state: Stamp,
    script: Script,
    /// The reads that it has yet to make, the next one last.
    reads: Vec<Select>,
}

impl World {
    /// Registers a script, and returns the message that runs it.
    pub(super) fn message(&mut self, script: Script) -> Bytes {
        let message = stamped(self.scripts.len() as Stamp, script.bytes);
        self.scripts.push(script);
        message
    }

    pub(super) fn begin_callback(&mut self, boot: Boot, address: Address, job: Job) {
        let state = job.state.map_or(0, |state| stamp(&state.bytes));
        let named = match &job.work {
            Work::Handle(message) | Work::Receive { message, .. } | Work::Query(message) => message,
            Work::Result(pending) => &pending.request,
            Work::Alarm(name) => name.as_bytes(),
            Work::Report(sent) => &sent.message,
        };
        if let Work::Report(sent) = &job.work {
            let is_wanted = !sent.is_rejected || self.setting.config.kinds[address.kind].handles_rejections;
            check!("rejected", is_wanted, "{address:?} gets a report of {sent:?}");
        }
        let known = &mut self.scripts[stamp(named) as usize];
        let script = match job.work {
            _ if self.setting.is_mended => Script::default(),
            Work::Report(_) => Script {
                panics: known.panics % 2 + u32::from(known.panics > HOPELESS),
                ..Script::default()
            },
            _ => known.clone(),
        };
        known.tried_at = self.now;
        known.panics = known.panics.saturating_sub(1);
        self.ledger.occupied(&address, self.now, script.takes);

        let log = self.ledger.data[state as usize].log.clone();
        let bounds = job.logs.get("log").copied().unwrap_or_default();
        check!("rows", log == (bounds.first..bounds.next), "{address:?} has the log {bounds:?}, not {log:?}");
        let count = if self.setting.config.kinds[address.kind].uses_rows {
            self.draw(0..=2)
        } else {
            0
        };
        let reads = (0..count).map(|_| self.draw_select(&log)).collect();
        self.proceed(Callback { boot, address, work: job.work, state, script, reads });
    }

    fn draw_key(&mut self) -> Bytes {
        map_key("map", &[b'a' + self.draw(1..=MAP_KEYS) as u8])
    }

    fn draw_select(&mut self, log: &Range<u64>) -> Select {
        let (from, to) = match self.draw(0..=3) {
            0 => (self.draw_key(), map_end("map")),
            1 => (log_key("log", log.start.max(log.end.saturating_sub(6))), log_key("log", log.end)),
            _ => {
                let mut keys = vec![self.draw_key(), self.draw_key(), self.draw_key()];
                keys.sort();
                keys.dedup();
                return Select::Keys(keys);
            }
        };

        if self.chance(50) {
            Select::Ascending(from, to)
        } else {
            Select::Descending(from, to)
        }
    }

    fn proceed(&mut self, callback: Callback) {
        let boot = callback.boot;
        let address = callback.address.clone();
        let Some(select) = callback.reads.last().cloned() else {
            self.busy_until = self.busy_until.max(self.now + callback.script.takes);
            return self.after(callback.script.takes, move |world| {
                let ran = world.finish(callback);
                world.input(boot, Input::Ran(address, ran));
            });
        };

        let lookup = Lookup { ticket: self.unique(), select, limit: self.draw(2..=8) as usize };
        self.lookups.insert(lookup.ticket, callback);
        self.after(0, move |world| world.input(boot, Input::Lookup(address, lookup)));
    }

    pub(super) fn resume_callback(&mut self, ticket: Ticket, page: Option<Page>) {
        let mut callback = self.lookups.remove(&ticket).unwrap();
        let (Some(page), Some(select)) = (page, callback.reads.pop()) else {
            return self.after(0, move |world| world.input(callback.boot, Input::Ran(callback.address, Ran::Dropped)));
        };
        let read: Vec<_> = page
            .entries
            .iter()
            .map(|entry| (entry.key.clone(), stamp(&entry.value)))
            .collect();
        let expected = self.ledger.data[callback.state as usize].page(&select, page.last.as_ref());
        check!("rows", read == expected, "{:?} reads {read:?} for {select:?}, not {expected:?}", callback.address);
        callback.reads.extend(page.rest(select));
        self.proceed(callback);
    }

    fn finish(&mut self, Callback { boot, address, work, state, script, .. }: Callback) -> Ran {
        if script.panics > 0 || script.takes >= TURN_TIMEOUT {
            let times = if script.panics > HOPELESS { 8 } else { 1 };
            return Ran::Failed("it has panicked or hung, as its script says. ".repeat(times));
        }

        let next = self.ledger.data.len() as Stamp;
        let wall_ms = self.clock(boot).wall_ms;
        let mut orders = Vec::new();
        match work {
            Work::Query(_) => return Ran::Done { state: None, orders, reply: stamped(state, 0) },
            // Another run of the same message may succeed, as after a change of the state.
            Work::Receive { is_ask: false, .. }
                if self.has_rejections && !self.setting.is_mended && self.chance(30) =>
            {
                return Ran::Rejected("no ".repeat(self.pick(&[1, 200])));
            }
            Work::Alarm(name) if self.now < script.repeats_until => {
                orders.push(Order::SetAlarm { name, at_ms: wall_ms + SECOND });
            }
            Work::Report(sent) if self.chance(30) => orders.push(Order::DropMessage(sent.number)),
            _ => {}
        }

        for (to, handler) in script.sends {
            let kind = self.setting.config.kinds[to.kind].name.into();
            orders.push(Order::Send { kind, id: to.id.clone(), message: self.message(handler) });
            if script.awaits_all || script.asks && self.chance(50) {
                orders.push(self.ask(&to, wall_ms, script.awaits_all));
            }
        }

        if script.cancels {
            orders.extend(self.ledger.activity_keys(&address).into_iter().map(Order::Cancel));
        }
        orders.extend(script.runs.into_iter().map(|handler| self.activity(handler, wall_ms)));

        if let Some((span, script)) = script.alarm {
            let name = format!("{:06}", stamp(&self.message(*script))).into();
            orders.push(Order::SetAlarm { name, at_ms: wall_ms + span });
        }

        orders.extend(script.resets.map(|(name, span)| match span {
            Some(span) => Order::SetAlarm { name, at_ms: wall_ms + span },
            None => Order::CancelAlarm(name),
        }));

        let kind = self.setting.config.kinds[address.kind].clone();
        let payload = stamped(next, script.bytes);
        if script.publishes {
            let kept_until_ms = wall_ms + millis(kind.keep_keys.max(kind.keep_events));
            orders.push(Order::Publish { event: self.metered(boot, &address, &payload), kept_until_ms });
        }
        orders.extend(script.deletes.then_some(Order::Delete));
        orders.extend(self.index_order(boot, &address, next));

        let mut data = self.ledger.data[state as usize].clone();
        if kind.uses_rows {
            let value = self.metered(boot, &address, &payload);
            self.change_rows(&mut data, &value, &mut orders);
        }

        self.ledger.data.push(data);
        Ran::Done {
            state: Some(State { version: 0, bytes: stamped(next, script.bytes + script.state_bytes) }),
            orders,
            reply: stamped(next, script.reply_bytes + if script.asks { script.bytes } else { 0 }),
        }
    }

    /// Puts or removes a key of the map, or appends to the log and perhaps trims it.
    fn change_rows(&mut self, data: &mut Data, value: &Bytes, orders: &mut Vec<Order>) {
        let appends = self.chance(40);
        let key = if appends { log_key("log", data.log.end) } else { self.draw_key() };
        let value = (appends || self.chance(70)).then(|| value.clone());
        match &value {
            Some(value) => data.rows.insert(key.clone(), stamp(value)),
            None => data.rows.remove(&key),
        };

        orders.push(Order::Row { key, value });
        if appends {
            let next = data.log.end + 1;
            let first = if self.chance(15) {
                self.draw(data.log.start..=next)
            } else {
                data.log.start
            };

            for number in data.log.start..first {
                data.rows.remove(&log_key("log", number));
            }
            data.log = first..next;
            orders.push(Order::Log { name: "log".into(), first, next });
        }
    }
}
