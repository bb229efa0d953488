//! Bursts that make queues long, and the oracles for queues in rows.
//!
//! | oracle | demands |
//! |---|---|
//! | `drain` | without a fault, a child works its queues off, although its handlers send more than they receive |
//! | `growth` | a write holds only a short queue and the items that have changed, so the bytes written grow linearly |
//! | `spill` | the head counts the items in its rows, and each of them can be found in every way |

use std::collections::{BTreeMap, BTreeSet};

use super::callbacks::Script;
use super::world::World;
use super::{MINUTE, SECOND};
use crate::machine::Address;
use crate::record::Record;
use crate::record::rows::PREFIX;
use crate::record::spill::{Item, is_queued, more_names};
use crate::simulation::RowTable;
use crate::store::RowWrite;

impl World {
    /// A turn sends to all children, and ten jobs. Each job sets an alarm, and sends three larger messages back.
    fn swell(&mut self, hot: &Address, other: &Address) {
        let follow_up = Script { bytes: self.setting.config.sizes.record / 12, ..Script::default() };
        let alarm = Some((self.pick(&[0, 3 * SECOND, MINUTE]), Box::default()));
        let job = Script { sends: vec![(hot.clone(), follow_up); 3], alarm, ..Script::default() };
        let mut sends = vec![(self.pick(&[hot, other]).clone(), job); 10];
        sends.extend(self.setting.children.iter().map(|to| (to.clone(), Script::default())));
        self.run_script(hot, None, Script { sends, ..Script::default() });
    }

    /// Lets queues swell. There is no fault.
    pub(super) fn drain_queues(&mut self, hot: &Address, other: &Address) {
        self.restart(10 * SECOND);
        self.pass(20 * SECOND);
        let is_calm = self.ledger.is_drained();
        self.swell(hot, other);

        for _ in 0..if is_calm { 30 } else { 2 } {
            self.pass(30 * SECOND);
            if self.ledger.is_drained() || self.has_rejections && self.ledger.awaits_only_an_operator() {
                return;
            }
        }
        check!("drain", !is_calm, "{hot:?} and {other:?} have not worked their queues off");
    }

    /// Lets queues swell, and adds many activities and asks.
    pub(super) fn long_queues(&mut self, hot: Address, other: &Address) -> u64 {
        self.swell(&hot, other);
        self.scatter(if self.setting.has_requests { 6 } else { 0 }, 5 * SECOND, move |world| {
            let sends = (0..3).map(|_| (world.any_child(), Script::default())).collect();
            let runs = vec![Script::default(); 2];
            let cancels = world.chance(15);
            world.run_script(&hot, None, Script { sends, asks: true, runs, cancels, ..Script::default() });
        });

        10 * SECOND
    }
}

/// Checks a write that is about to land on these rows.
pub(super) fn check_changes(address: &Address, write: &RowWrite, table: &RowTable) {
    let puts: BTreeMap<_, _> = write.puts.iter().map(|put| (&put.key, put)).collect();
    let same = table
        .entries()
        .find(|row| is_queued(&row.key[PREFIX..]) && puts.get(&row.key) == Some(row));
    check!("growth", same.is_none(), "{address:?} writes {same:?} again");
}

/// Checks a head that has just been stored against its rows.
pub(super) fn check_items(address: &Address, head: &Record, table: &RowTable) {
    let items: Vec<_> = table
        .entries()
        .filter_map(|row| head.item_in(row))
        .map(Result::unwrap)
        .collect();
    let mut counted = Record::default();
    for item in &items {
        counted.move_out(item);
    }
    let real = counted.spilled.unwrap_or_default();
    let stored = head.spilled.clone().unwrap_or_default();
    let is_bounded = real
        .agendas
        .iter()
        .all(|(agenda, first)| stored.agendas.get(agenda).is_some_and(|it| it <= first));
    check!(
        "spill",
        real.counts() == stored.counts() && is_bounded,
        "{address:?} stores {stored:?} for {real:?}"
    );

    let mut expected: BTreeSet<_> = items.iter().flat_map(|item| item.names().chain(item.key_name())).collect();
    let lanes = items
        .iter()
        .filter_map(|item| if let Item::Lane(to, lane) = item { Some((to, lane)) } else { None });
    let lanes: BTreeMap<_, _> = lanes.collect();
    for item in &items {
        let Item::Message(number, sent) = item else { continue };
        let lane = lanes.get(&sent.to).filter(|lane| lane.numbers.is_sorted());
        if !lane.is_some_and(|lane| lane.numbers.contains(number)) {
            let may_follow = lane.and_then(|lane| lane.more).is_some_and(|more| more <= *number);
            check!("spill", may_follow, "{address:?} has {item:?} outside {lane:?}");
            expected.insert(more_names(&sent.to, *number).0);
        }
    }
    let queued = table.entries().filter(|row| is_queued(&row.key[PREFIX..]));
    for row in queued.filter(|row| head.rows.key(&row.key[PREFIX..]).as_ref() == Some(&row.key)) {
        let name = &row.key[PREFIX..];
        // A dropped message keeps its place until its lane gets there.
        let is_known = expected.remove(name) || name[0] == b'o' && head.spilled.is_some();
        check!("spill", is_known, "{address:?} has the stray row {name:?}");
    }
    check!("spill", expected.is_empty(), "{address:?} lacks the rows {expected:?}");
}
