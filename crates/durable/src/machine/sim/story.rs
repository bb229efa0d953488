//! What happens in a run. It has a few chapters, each a burst of work under faults and then a long quiet span. In the
//! end everything is mended, drained and deleted.

use std::time::Duration;

use process_hub_typed::ChildId;
use rand::RngExt;
use rand_chacha::ChaCha12Rng;

use super::activities::POLICIES;
use super::backup::Backup;
use super::callbacks::{Script, TURN_TIMEOUT};
use super::ledger::parked;
use super::memory::CHILD_BYTES;
use super::world::{EPOCH_MS, GROUPS, World};
use super::{DAY, HOUR, MINUTE, SECOND};
use crate::machine::{Address, Budget, Config, Input, KindConfig, Policy, space};
use crate::record::millis;
use crate::simulation::Sizes;
use crate::store::Profile;
use crate::wire::{CallKey, Op};

/// How far a wrong clock may be behind.
const BEHIND: u64 = 2 * MINUTE;

pub(super) struct Setting {
    pub(super) config: Config,
    pub(super) children: Vec<Address>,
    nodes: usize,
    /// The limit on timers while the nodes scan at their real interval.
    timer_pages: usize,
    pub(super) has_rows: bool,
    /// Whether children run activities and ask each other.
    pub(super) has_requests: bool,
    pub(super) has_wrong_clocks: bool,
    /// Whether callbacks have stopped failing, and making further work.
    pub(super) is_mended: bool,
}

/// The faults of the moment. Chances are in percent.
#[derive(Default)]
pub(super) struct Weather {
    pub(super) store_latency: u64,
    pub(super) store_faults: u64,
    pub(super) network_faults: u64,
    pub(super) no_reads_until: u64,
    pub(super) no_writes_until: u64,
    /// A child whose writes all fail.
    pub(super) unwritable: Option<Address>,
    /// A node that the others take for dead, and that takes them for dead, and until when.
    pub(super) cut_off: Option<(u64, u64)>,
}

impl Setting {
    pub(super) fn draw(random: &mut ChaCha12Rng, has_indexes: bool, has_requests: bool) -> Self {
        let has_rows = random.random_bool(0.8);
        let has_wrong_clocks = random.random_bool(0.3);
        let mut pick = |choices: &[usize]| choices[random.random_range(..choices.len())];
        let kinds = ["a", "b", "c"].into_iter().take(pick(&[1, 2, 2, 3])).map(|name| KindConfig {
            name,
            space: space("hub", name),
            idle: Duration::from_secs(pick(&[0, 2, 120]) as u64),
            turn_timeout: Duration::from_millis(super::callbacks::TURN_TIMEOUT),
            keep_keys: Duration::from_secs(pick(&[60, 60, 900, 86_400]) as u64),
            keep_events: Duration::from_secs(if has_rows { pick(&[0, 0, 600]) as u64 } else { 0 }),
            uses_rows: has_rows && pick(&[0, 1]) == 1,
            index_version: if has_rows && has_indexes && name != "c" {
                super::index::LATEST
            } else {
                0
            },
            attempts: Some(pick(&[0, 1, 2, 3]) as u32).filter(|attempts| *attempts > 0),
            handles_rejections: name == "b",
            activities: POLICIES.map(|policy| Policy { has_notices: name != "a", ..policy }).into(),
        });

        let kinds: Vec<_> = kinds.collect();
        let sizes = Sizes {
            shards_together: 64,
            stripes: 1,
            page: pick(&[1, 2, 4, 16]),
            alarms: pick(&[2, 4, 8]),
            record: pick(&[3_000, 6_000]),
            keys: pick(&[0, 150, 400]),
            queues: pick(&[100, 400, 750]),
            window: pick(&[1, 4, 8]),
            queued: pick(&[12, 1_000, 1_000]) as u64,
            unwritten: pick(&[300, 2_000]),
            rows: pick(&[100, 1_000]),
            batch: pick(&[1, 3, 16]),
            delivery: pick(&[0, 300]),
            batch_bytes: pick(&[200, 100_000]),
            deliveries: pick(&[2, 64]),
            explained: pick(&[2, 1_000]),
            parked: 3,
            calls: pick(&[6, 1_024, 1_024]),
            callers: pick(&[1, 16]),
            loading: pick(&[1, 16]),
            timer_pages: pick(&[2, 100, 100]),
            backlogs: pick(&[1, 100]),
            store_batch: pick(&[1_000, 100_000]),
        };
        let budget = Budget {
            children: pick(&[4, 8, 100]),
            bytes: pick(&[4, 8, 100]) * (CHILD_BYTES + sizes.record),
            waiting_bytes: pick(&[6_000, 100_000]),
        };

        let profile = Profile { batches: pick(&[1, 2]), batch_len: pick(&[1, 4, 256]), ..Profile::default() };
        let address = |index| Address::new(index % kinds.len(), ChildId::new(format!("c{index}")).unwrap());
        let children = (0..pick(&[3, 8, 20])).map(address).collect();
        let config = Config { kinds, budget, profile, sizes, is_observed: true, skips_audit: false };
        Self {
            config,
            children,
            timer_pages: sizes.timer_pages,
            nodes: pick(&[2, 3]),
            has_rows,
            has_requests,
            has_wrong_clocks,
            is_mended: false,
        }
    }

    /// For how long a key with this retention must be known. Under a wrong clock, expiry may run at twice the speed,
    /// from the last time that the store's clock was written.
    pub(super) fn keys_last(&self, keep: u64) -> u64 {
        if self.has_wrong_clocks {
            (keep.saturating_sub(3 * MINUTE) / 2).saturating_sub(BEHIND)
        } else {
            keep
        }
    }
}

impl World {
    pub(super) fn live(&mut self) {
        self.trace(|| format!("{:?}", self.setting.config));
        self.restart(10 * SECOND);

        let mut backup = None;
        let chapters = self.draw(2..=4);
        for chapter in 0..chapters + u64::from(self.gathers_replies) {
            if self.chance(25) {
                self.begin_work();
                backup = Some(self.back_up());
            }

            if chapter < chapters {
                self.burst();
            } else {
                let span = self.gather_replies();
                self.bad_weather(span);
            }

            self.operate(50, 10);
            self.pass(20 * SECOND);
            match &backup {
                Some(backup) if self.chance(30) => {
                    self.begin_work();
                    self.restore(backup);
                }
                Some(backup) if self.chance(50) => self.replace_sender(backup),
                _ => {}
            }

            if self.chance(30) {
                self.export_at_work();
            }
            self.quiet_span();
        }
        self.wind_up();
    }

    /// Lets some work get under way, so that what follows interrupts it.
    fn begin_work(&mut self) {
        for _ in 0..8 {
            let from = self.any_child();
            let to = self.any_child();
            let sends = vec![(to.clone(), self.draw_script(&to, 2))];
            self.run_script(&from, None, Script { sends, ..Script::default() });
        }

        self.ledger.disturbed(self.now + MINUTE);
        let span = self.draw(1..=8 * self.weather.store_latency.max(5));
        self.pass(span);
    }

    fn export_at_work(&mut self) {
        let child = self.any_child();
        let span = 50 * self.weather.store_latency;
        let called = child.clone();
        self.ledger.disturbed(self.now + span + MINUTE);
        self.scatter(6, span, move |world| {
            let name = world.draw(0..=30);
            world.run_script(&called, Some(name), Script::default());
        });

        for _ in 0..5 {
            self.pass(span / 5);
            self.export(&child);
        }
        self.pass(20 * SECOND);
    }

    /// Imports an older copy of one child into the running hub. It sends and publishes before and after that.
    fn replace_sender(&mut self, backup: &Backup) {
        let from = self.any_child();
        let to = self.any_child();
        let script = Script { sends: vec![(to, Script::default()); 2], publishes: true, ..Script::default() };
        self.run_script(&from, None, script.clone());
        self.pass(MINUTE);
        self.import(&from, backup);
        self.run_script(&from, None, script);
        self.pass(20 * SECOND);
    }

    /// Replaces all nodes by ones that scan the store at this interval.
    pub(super) fn restart(&mut self, scan_every: u64) {
        for boot in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.crash(boot);
        }

        self.setting.config.profile.scan_every = Duration::from_millis(scan_every);
        // A child without a timer does one piece of work for each scan. Rare scans only serve to save events.
        self.setting.config.sizes.timer_pages = if scan_every > 10 * SECOND {
            Sizes::REAL.timer_pages
        } else {
            self.setting.timer_pages
        };

        for _ in 0..self.setting.nodes {
            _ = self.start_node(0);
        }
        self.move_groups(1);
        self.ledger.disturbed(self.now);
    }

    pub(super) fn any_child(&mut self) -> Address {
        let index = self.random.random_range(..self.setting.children.len());
        self.setting.children[index].clone()
    }

    /// Does something this many times, at random moments within a span.
    pub(super) fn scatter(&mut self, count: u64, span: u64, action: impl Fn(&mut Self) + Clone + 'static) {
        for _ in 0..count {
            let delay = self.draw(0..=span);
            self.after(delay, action.clone());
        }
    }

    fn burst(&mut self) {
        let hot = self.any_child();
        let other = self.any_child();
        self.weather.store_latency = self.pick(&[2, 20, 200]);

        let may_spill = self.setting.has_rows;
        let span = match self.draw(0..=19) {
            0 => return self.drip(hot, other),
            1 => return self.alarm_storm(hot.kind),
            2 => self.flood_with_jobs(hot, other),
            3 => self.fan_in(hot),
            4 => self.reuse_keys(hot),
            5 => self.race_clean_up(hot),
            6 => self.publish_without_writes(hot),
            7 => return self.lasting_fault(&hot),
            8 => self.reset_alarms(hot),
            9 => self.fill_record(hot),
            10 => self.jam_outbox(hot),
            11 if self.setting.has_requests => self.fill_record(hot),
            12 => return self.silent_receivers(&hot, &other),
            13 if may_spill => return self.drain_queues(&hot, &other),
            14 | 15 if may_spill => self.long_queues(hot, &other),
            13..=15 if self.setting.has_requests => self.fill_record(hot),
            _ => self.mixed_work(hot),
        };
        self.bad_weather(span);
    }

    fn mixed_work(&mut self, hot: Address) -> u64 {
        let count = self.draw(10..=40);
        let span = self.pick(&[SECOND, 10 * SECOND, MINUTE]);
        self.scatter(count, span, move |world| {
            let to = if world.chance(50) { hot.clone() } else { world.any_child() };
            match world.draw(0..=19) {
                0 => world.call(&to, |key| Op::Delete { key }),
                1..=4 => {
                    let query = world.message(Script::default());
                    world.call(&to, |_| Op::Query { query, is_cached: false });
                }
                choice => {
                    let script = world.draw_script(&to, 2);
                    let name = (choice < 10).then(|| world.draw(0..=30));
                    world.run_script(&to, name, script);
                }
            }
        });

        span
    }

    /// Calls under a few names, until after these have expired.
    fn reuse_keys(&mut self, hot: Address) -> u64 {
        let names = self.pick(&[4, 12, 100]);
        let span = self.pick(&[20 * SECOND, 3 * MINUTE]);
        let bytes = self.pick(&[0, self.setting.config.sizes.record / 8]);
        self.scatter(50, span, move |world| {
            let name = world.draw(0..=names);
            world.run_script(&hot, Some(name), Script { bytes, publishes: true, ..Script::default() });
        });
        span
    }

    /// Uses some names again just when their rows are being removed.
    fn race_clean_up(&mut self, hot: Address) -> u64 {
        let key = self.setting.config.key(&hot);
        let call_all =
            move |world: &mut Self| (0..8).for_each(|it| world.run_script(&hot, Some(it), Script::default()));
        self.ledger.disturbed(self.now + MINUTE);
        call_all(self);
        self.pass(10 * SECOND);

        let clean_at = self.store.record(&key).and_then(|record| record.rows.clean_at_ms).unwrap_or(0);
        let wait = clean_at.saturating_sub(EPOCH_MS + self.now).min(3 * MINUTE);
        self.pass(wait);
        call_all(self);
        SECOND
    }

    /// Publishes large events while the store only reads.
    fn publish_without_writes(&mut self, hot: Address) -> u64 {
        self.weather.no_writes_until = self.now + 12 * SECOND;
        let script = Script {
            bytes: self.setting.config.sizes.record / 8,
            publishes: true,
            ..Script::default()
        };
        self.scatter(20, 10 * SECOND, move |world| world.run_script(&hot, None, script.clone()));
        10 * SECOND
    }

    fn fan_in(&mut self, hot: Address) -> u64 {
        self.scatter(30, 2 * SECOND, move |world| {
            let from = world.any_child();
            let script = world.draw_script(&hot, 0);
            world.run_script(&from, None, Script { sends: vec![(hot.clone(), script)], ..Script::default() });
        });
        10 * SECOND
    }

    /// Fills a child's outbox with jobs whose handlers send them on: to the child itself, or back and forth.
    fn flood_with_jobs(&mut self, hot: Address, other: Address) -> u64 {
        let via = if self.chance(60) { hot.clone() } else { other };
        let job = Script { bytes: self.setting.config.sizes.record / 12, takes: 5, ..Script::default() };
        let job = Script { sends: vec![(hot.clone(), job.clone())], ..job };
        let script = Script { sends: vec![(via, job)], ..Script::default() };
        self.scatter(25, 10, move |world| world.run_script(&hot, None, script.clone()));
        10 * SECOND
    }

    /// A message fails, and its sender keeps sending for minutes. There is no other fault.
    fn drip(&mut self, from: Address, to: Address) {
        self.restart(10 * SECOND);
        let first =
            self.pick(&[Script { takes: 16 * SECOND, ..Script::default() }, Script { panics: 1, ..Script::default() }]);
        let elsewhere = self.any_child();
        self.run_script(&from, None, Script { sends: vec![(to, first)], ..Script::default() });

        for step in 1..=90 {
            let from = from.clone();
            let sends = vec![(elsewhere.clone(), Script::default())];
            self.after(step * 4 * SECOND, move |world| {
                world.run_script(&from, None, Script { sends, ..Script::default() })
            });
        }
        self.pass(6 * MINUTE);
    }

    /// The children of one kind have more alarms than the nodes can run, for minutes. There is no other fault.
    fn alarm_storm(&mut self, kind: usize) {
        self.restart(10 * SECOND);
        let takes = self.pick(&[4 * SECOND, 10 * SECOND]);
        let repeats_until = self.now + 6 * MINUTE;
        for child in self.setting.children.clone() {
            let alarm = match child.kind == kind && self.chance(90) {
                true => (0, Script { takes, repeats_until, ..Script::default() }.into()),
                false => (45 * SECOND, Script::default().into()),
            };
            self.run_script(&child, None, Script { alarm: Some(alarm), ..Script::default() });
        }
        self.pass(6 * MINUTE);
    }

    pub(super) fn run_script(&mut self, to: &Address, name: Option<u64>, script: Script) {
        let message = self.message(script);
        let named = name.map(|name| CallKey::Named(format!("k{name}").into()));
        self.call(to, |key| Op::Call { key: named.unwrap_or(key), message });
    }

    /// A script for this child, whose messages and alarms lead to at most `depth` further ones in a row.
    pub(super) fn draw_script(&mut self, child: &Address, depth: u32) -> Script {
        let mut script = Script {
            takes: if self.chance(4) {
                self.pick(&[6 * SECOND, TURN_TIMEOUT])
            } else {
                self.pick(&[0, 0, 5, 150])
            },
            panics: if self.chance(8) { self.pick(&[1, 2, 1_000, 1_001]) } else { 0 },
            bytes: self.pick(&[0, 0, 40, self.setting.config.sizes.record / 16]),
            state_bytes: if self.chance(1) { self.setting.config.sizes.record } else { 0 },
            publishes: self.chance(20),
            deletes: self.chance(2),
            ..Script::default()
        };

        if depth > 0 && self.chance(35) {
            let to = if self.chance(20) { child.clone() } else { self.any_child() };
            script.sends = (0..self.draw(1..=3))
                .map(|_| (to.clone(), self.draw_script(&to, depth - 1)))
                .collect();
        }

        if depth > 0 && self.chance(10) {
            let span = self.pick(&[0, 3 * SECOND, MINUTE, 5 * HOUR]);
            script.alarm = Some((span, self.draw_script(child, depth - 1).into()));
        }

        if self.setting.has_requests {
            script.asks = self.chance(70);
            script.cancels = self.chance(10);
            let runs = if depth > 0 { self.pick(&[0, 0, 1, 2]) } else { 0 };
            script.runs = (0..runs).map(|_| self.draw_script(child, depth - 1)).collect();
        }

        script
    }

    /// Lets a burst pass under faults, and ends them.
    fn bad_weather(&mut self, span: u64) {
        let span = span + 15 * SECOND;
        self.ledger.disturbed(self.now + span + MINUTE);
        self.weather.store_faults = self.pick(&[0, 3, 20]);
        self.weather.network_faults = self.pick(&[0, 0, 10]);
        self.reindex();

        let faults = self.draw(0..=4);
        self.scatter(faults, span - 14 * SECOND, Self::fault);
        self.steer_activities(span - 14 * SECOND);
        self.scatter(if self.has_erasures { 8 } else { 0 }, span - 14 * SECOND, Self::erase);
        self.pass(span);
        self.weather.store_faults = 0;
        self.weather.network_faults = 0;
        self.weather.no_reads_until = 0;
        self.weather.no_writes_until = 0;

        for boot in self.nodes.keys().copied().collect::<Vec<_>>() {
            self.set_clock(boot, 0);
        }

        for group in 0..GROUPS.len() {
            if self.holders[group].len() != 1 {
                self.move_group(group, 1);
            }
        }
        self.resume_activities();
    }

    fn fault(&mut self) {
        let Some(boot) = self.any_node() else { return };
        let until = self.now + self.draw(SECOND..=40 * SECOND);
        let skews = [-(BEHIND as i64), 90 * SECOND as i64, 25 * HOUR as i64];
        let skew_ms = if self.setting.has_wrong_clocks { self.pick(&skews) } else { 0 };
        match self.draw(0..=if self.setting.has_requests { 11 } else { 7 }) {
            0 => self.replace(boot, skew_ms),
            1 => self.move_groups(1),
            2 | 3 => self.move_groups(2),
            4 => {
                self.weather.no_reads_until = until;
                self.weather.no_writes_until = until;
            }
            5 => self.weather.no_writes_until = until,
            6 => self.operate(50, 20),
            7 => self.set_clock(boot, skew_ms),
            8 | 9 => self.leave(boot),
            _ => {
                self.weather.cut_off = Some((boot, until));
                self.move_groups(2);
            }
        }
    }

    /// Ends a node, starts another, and gives the vacant shards to any node.
    pub(super) fn replace(&mut self, boot: u64, skew_ms: i64) {
        self.crash(boot);
        let boot = self.start_node(0);
        self.set_clock(boot, skew_ms);

        for group in 0..GROUPS.len() {
            if self.holders[group].is_empty() {
                self.move_group(group, 1);
            }
        }
    }

    /// Work that a node has scheduled by a clock that is ahead comes late by as much.
    fn set_clock(&mut self, boot: u64, skew_ms: i64) {
        let before = std::mem::replace(&mut self.nodes.get_mut(&boot).unwrap().skew_ms, skew_ms);
        self.trace(|| format!("node {boot} has a skew of {skew_ms} ms"));
        self.ledger.skewed(self.now + before.unsigned_abs().max(skew_ms.unsigned_abs()));
        self.input(boot, Input::Tick);
    }

    /// An operator redelivers or drops messages, with these chances for a parked and an unsent one.
    fn operate(&mut self, of_parked: u64, of_unsent: u64) {
        for address in self.setting.children.clone() {
            let key = self.setting.config.key(&address);
            let Some(head) = self.store.record(&key) else { continue };
            let record = head.with_rows(self.store.rows[&key].entries()).unwrap();
            let parked = parked(&record, &self.store.rows[&key])
                .into_keys()
                .map(|number| (number, of_parked));
            let unsent = record.outbox.messages.into_keys().map(|number| (number, of_unsent));
            for (number, chance) in parked.chain(unsent) {
                if self.chance(chance) {
                    let address = address.clone();
                    let redeliver = !self.setting.is_mended && self.chance(60);
                    self.scatter(1, 2 * SECOND, move |it| {
                        it.call(&address, |key| Op::Unpark { key, number, redeliver })
                    });
                }
            }
        }
    }

    fn quiet_span(&mut self) {
        if self.chance(50) {
            let scan_every = self.pick(&[10 * SECOND, 5 * MINUTE, HOUR]);
            self.restart(scan_every);
        }

        let scan_every = millis(self.setting.config.profile.scan_every);
        match self.draw(0..=5) {
            0 => {
                for boot in self.nodes.keys().copied().collect::<Vec<_>>() {
                    self.crash(boot);
                }

                let span = self.pick(&[HOUR, 2 * DAY, 20 * DAY]);
                self.ledger.disturbed(self.now + span);
                self.pass(span);
                self.restart(scan_every);
            }
            1 => {
                let span = self.pick(&[5 * MINUTE, 2 * HOUR, 40 * DAY]);
                self.begin_work();
                self.weather.no_reads_until = self.now + span;
                self.weather.no_writes_until = self.now + span;
                self.ledger.disturbed(self.now + span + MINUTE);
                self.pass(span);
            }
            _ => {}
        }

        let scans = self.draw(1..=8);
        self.pass(scans * scan_every);
    }

    fn wind_up(&mut self) {
        self.setting.is_mended = true;
        self.restart(6 * HOUR);

        for round in 0.. {
            self.pass(if round < 2 { 2 * HOUR } else { 12 * HOUR });
            if self.ledger.is_drained() {
                break;
            }
            check!("progress", round < 8, "alarms or messages remain, although an operator drops every message");
            self.operate(100, if round < 2 { 0 } else { 100 });
        }

        let mut permits = self.nodes.values().flat_map(|node| node.host.permits());
        check!("leak", permits.all(|usage| usage.taken + usage.queued == 0), "permits are taken or awaited");
        drop(permits);
        self.restart(30 * DAY);

        // A sender is remembered for 30 days, and a clean-up is late by as long as all nodes were down.
        self.pass(120 * DAY);
        for address in self.setting.children.clone() {
            let key = self.setting.config.key(&address);
            if let Some(rows) = self.store.rows.get(&key) {
                self.ledger.check_rows(&address, rows);
            }

            if self.store.heads.contains_key(&key) {
                self.call(&address, |key| Op::Delete { key });
                self.pass(2 * SECOND);
            }
        }

        self.pass(2 * DAY);
        let heads: Vec<_> = self.store.heads.keys().filter(|key| key.id.as_str() != "control").collect();
        let rows: Vec<_> = self.store.rows.values().flat_map(|rows| rows.entries()).collect();
        check!("leak", heads.is_empty() && rows.is_empty(), "{heads:?} and {rows:?} remain");

        let unanswered = self.nodes.values().map(|node| node.memory.unanswered.len()).sum::<usize>();
        check!("leak", unanswered == 0, "{unanswered} calls have no answer");
    }
}
