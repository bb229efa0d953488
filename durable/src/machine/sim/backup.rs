//! Backups, restores, exports and imports. The maintenance in the control record, the reads of an export and the writes
//! of an import are the real ones. The steps between them follow the module `backup`.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::RngExt;

use super::SECOND;
use super::ledger::Ledger;
use super::world::{Boot, World};
use crate::machine::{Address, Maintenance};
use crate::record::export::{Collector, End, Mark, Part, after};
use crate::record::import::{Present, Terms};
use crate::store::{RowRead, RowWrite, Version, Write};

/// The exported children, and what the ledger knew about them.
pub(super) struct Backup {
    parts: BTreeMap<Address, Bytes>,
    ledger: Ledger,
}

impl World {
    /// Begins a maintenance, and waits until the nodes have ended their work.
    fn pause(&mut self, reason: Maintenance) {
        self.change_control(|control| control.begin_maintenance(1, reason));
        for _ in 0..5 {
            self.change_control(|control| control.hold_maintenance(1, reason));
            self.ledger.disturbed(self.now + 60 * SECOND);
            self.pass(8 * SECOND);
        }
    }

    fn resume(&mut self) {
        self.change_control(|control| control.end_maintenance(Some(1)));
        self.pass(1);
        self.move_groups(1);
    }

    pub(super) fn back_up(&mut self) -> Backup {
        self.pause(Maintenance::Backup);
        let (ledger, mut parts) = (self.ledger.clone(), BTreeMap::new());
        for address in self.setting.children.clone() {
            parts.extend(self.snapshot(&address).map(|part| (address, part.encode())));
            self.pass(SECOND / 2);
        }
        self.resume();
        Backup { parts, ledger }
    }

    pub(super) fn restore(&mut self, backup: &Backup) {
        self.pause(Maintenance::Restore);
        for address in self.setting.children.clone() {
            self.import(&address, backup);
            self.pass(SECOND);
        }
        self.ledger.restore_letters(&backup.ledger);
        for address in &self.setting.children {
            let record = self.store.record(&self.setting.config.key(address)).unwrap_or_default();
            self.ledger.check_restored(address, &record, &backup.ledger);
        }
        self.resume();
    }

    fn terms(&self, boot: Boot) -> Terms {
        let (now, settings, config) = (self.clock(boot), self.nodes[&boot].host.settings(), &self.setting.config);
        Terms {
            wall_ms: now.wall_ms,
            expiry_ms: settings.expiry_ms(now),
            mark: settings.mark,
            has_rows: settings.has_rows,
            keeps_events: false,
            sizes: config.sizes,
        }
    }

    /// Replaces one child at once, or erases it if the backup lacks it.
    pub(super) fn import(&mut self, address: &Address, backup: &Backup) {
        let Some(boot) = self.any_node() else { return };
        let (terms, key) = (self.terms(boot), self.setting.config.key(address));
        let present = self.store.record(&key).map_or(Present::Absent, |record| Present::Found(record.into()));
        let random = &mut || self.random.random::<u128>();
        let steps = match backup.parts.get(address) {
            Some(part) => terms.import(terms.fit(Part::decode(part).unwrap()).unwrap(), present, random).unwrap(),
            None => vec![terms.erase(present, random)],
        };
        for (row, puts, index) in steps {
            let (expected, version) = (self.store.version(&key), Version(self.random.random()));
            let head = Write { key: key.clone(), expected, version, row };
            self.store.write(&RowWrite { puts, index, ..head.into() });
            self.check_index(address.kind);
        }
        self.trace(|| format!("the store has {address:?}, imported: {:?}", self.store.record(&key)));
        self.ledger.restore_child(self.now, address, &backup.ledger);
    }

    /// Exports a child that may be at work, in tiny parts. Returns `None` if the export gives up. Otherwise the parts
    /// must hold the child as it was when their head was read.
    pub(super) fn export(&mut self, address: &Address) -> Option<()> {
        let (boot, key) = (self.any_node()?, self.setting.config.key(address));
        let (mut terms, mut rows, mut start) = (self.terms(boot), Vec::new(), Mark::first(self.store.version(&key)?));
        terms.sizes.record = self.pick(&[40, 400]);
        loop {
            let (version, whole) = self.store.version(&key).zip(self.snapshot(address))?;
            let mut collector = Collector::new(terms, (version, whole.head()?), start)?;
            while let Some(read) = collector.read(&key) {
                self.pass(self.weather.store_latency);
                collector = collector.with(&read, self.store.read(&read))?;
                self.pass(self.weather.store_latency);
            }
            let part = collector.finish();
            rows.extend(part.rows);
            let End::More(mark) = part.end else {
                check!(
                    "export",
                    rows == whole.rows && part.end == whole.end,
                    "{address:?} never had the rows {rows:?}"
                );
                return Some(());
            };
            start = mark;
        }
    }

    /// The whole child as the store has it now.
    fn snapshot(&self, address: &Address) -> Option<Part> {
        let key = self.setting.config.key(address);
        let (head, version) = self.store.record(&key).zip(self.store.version(&key))?;
        let (mut rows, mut next) = (Vec::new(), Some(Bytes::new()));
        while let Some(from) = next {
            let read = |select| RowRead { key: key.clone(), select, limit: usize::MAX, value_bytes: Some(usize::MAX) };
            let entries = head.rows_from(&from).into_iter().flat_map(|it| self.store.rows[&key].read(&read(it)));
            rows.extend(entries.filter_map(|entry| head.exported(entry)));
            next = after(&from, None);
        }
        let end = End::Head(head.into(), rows.len() as u64);
        Some(Part { start: Mark::first(version), rows, end })
    }
}
