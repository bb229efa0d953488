//! Bursts that replace scheduled work while it runs, fill records, or go on under a fault that is not mended.

use smol_str::format_smolstr;

use super::callbacks::{HOPELESS, Script, stamp};
use super::world::World;
use super::{MINUTE, SECOND};
use crate::machine::Address;
use crate::wire::Op;

impl World {
    /// Keeps setting and cancelling two alarms, while they are claimed, run, fail and wait for their retry.
    pub(super) fn reset_alarms(&mut self, hot: Address) -> u64 {
        let names = [0, 3].map(|panics| {
            let script = Script { takes: self.pick(&[0, 150, SECOND]), panics, ..Script::default() };
            format_smolstr!("{:06}", stamp(&self.message(script)))
        });
        let span = self.pick(&[SECOND, 20 * SECOND]);
        self.scatter(40, span, move |world| {
            let resets = (world.pick(&names), world.pick(&[None, Some(0), Some(0), Some(200), Some(MINUTE)]));
            world.run_script(&hot, None, Script { resets: Some(resets), ..Script::default() });
        });
        span
    }

    /// Fills a record with a large state, messages to several children, and large results whose handlers fail at first.
    pub(super) fn fill_record(&mut self, hot: Address) -> u64 {
        self.scatter(20, 5 * SECOND, move |world| {
            let record = world.setting.config.sizes.record;
            let has_requests = world.setting.has_requests;
            // Without rows a receiver would keep a large reply in its head for a day.
            let reply_bytes = if world.setting.has_rows { record / 5 * 4 } else { 0 };
            let handler = Script { panics: world.pick(&[0, 1, 2]), reply_bytes, ..Script::default() };
            let script = Script {
                state_bytes: world.pick(&[0, 0, 0, record / 2, record / 4 * 3]),
                sends: (0..world.pick(&[0, 1, 2, 3, 8]))
                    .map(|_| (world.any_child(), handler.clone()))
                    .collect(),
                asks: has_requests,
                runs: vec![
                    Script { panics: 2, reply_bytes: record / 3 * 2, ..Script::default() };
                    usize::from(has_requests)
                ],
                ..Script::default()
            };

            world.run_script(&hot, None, script);
        });

        10 * SECOND
    }

    /// A child asks seven others. Their large replies arrive while its writes fail, so only the first few find room.
    pub(super) fn gather_replies(&mut self) -> u64 {
        self.weather.store_latency = self.pick(&[2, 20]);
        let asker = self.any_child();
        let reply_bytes = self.setting.config.sizes.record / 5 * 4;
        let others: Vec<_> = self
            .setting
            .children
            .iter()
            .filter(|it| **it != asker)
            .take(7)
            .cloned()
            .collect();

        for to in others {
            let sends = vec![(to, Script { takes: 3 * SECOND, reply_bytes, ..Script::default() })];
            self.run_script(&asker, None, Script { sends, awaits_all: true, ..Script::default() });
        }

        self.after(2 * SECOND, move |world| world.weather.unwritable = Some(asker));
        self.after(12 * SECOND, |world| world.weather.unwritable = None);
        12 * SECOND
    }

    /// A child passes messages on to receivers whose handlers fail, until the room for messages and errors is spent.
    pub(super) fn jam_outbox(&mut self, hot: Address) -> u64 {
        let bytes = self.setting.config.sizes.record / 12;
        self.scatter(24, SECOND, move |world| {
            let from = world.any_child();
            let to = world.any_child();
            let sends = vec![(to, Script { bytes, panics: HOPELESS + 1_000, ..Script::default() })];
            let sends = vec![(hot.clone(), Script { bytes, sends, ..Script::default() })];
            world.run_script(&from, None, Script { sends, ..Script::default() });
        });

        10 * SECOND
    }

    /// For minutes a group of shards has no node, or the store fails every write of one child. The other children get no
    /// excuse: their work must go on, and they must answer before the fault ends.
    pub(super) fn lasting_fault(&mut self, victim: &Address) {
        self.restart(10 * SECOND);
        let group = victim.shard / 64;
        let is_vacant = self.chance(50);
        let is_stricken = |child: &Address| child == victim || is_vacant && child.shard / 64 == group;
        let (stricken, spared): (Vec<_>, Vec<_>) = self.setting.children.iter().cloned().partition(is_stricken);
        for child in &stricken {
            self.ledger.strike(child, self.now + 15 * MINUTE);
        }

        match is_vacant {
            true => self.place(group.into(), Vec::new()),
            false => self.weather.unwritable = Some(victim.clone()),
        }

        self.scatter(25, MINUTE, |world| {
            let to = world.any_child();
            let script = world.draw_script(&to, 2);
            world.run_script(&to, None, script);
        });
        self.pass(8 * MINUTE);

        let before: Vec<_> = spared.iter().map(|child| self.ledger.answered_queries(child)).collect();
        for _ in 0..6 {
            for (child, before) in spared.iter().zip(&before) {
                if self.ledger.answered_queries(child) == *before {
                    let query = self.message(Script::default());
                    self.call(child, |_| Op::Query { query, is_cached: false });
                }
            }
            self.pass(20 * SECOND);
        }

        let silent = spared
            .iter()
            .zip(before)
            .find(|(child, before)| self.ledger.answered_queries(child) == *before);
        check!("progress", silent.is_none(), "{silent:?} answers no query while {victim:?} has a fault");
        self.weather.unwritable = None;
        self.move_group(group.into(), 1);

        for child in &stricken {
            self.ledger.strike(child, self.now + MINUTE);
        }
    }
}
