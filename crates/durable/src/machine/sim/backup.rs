//! Backups, restores, exports and imports. The commands' sequences, the maintenance in the control record, the reads of an
//! export and the writes of an import are the real ones.

use std::collections::BTreeMap;
use std::future::ready;

use bytes::Bytes;
use futures_util::FutureExt;
use rand::RngExt;

use super::commands::Operator;
use super::ledger::Ledger;
use super::world::{Boot, World};
use super::{MINUTE, SECOND};
use crate::backup::commands;
use crate::error::ErrorKind;
use crate::machine::Address;
use crate::record::export::{Collector, End, Mark, Part, after};
use crate::record::import::{Present, Terms};
use crate::store::{RowRead, RowWrite, Version, Write};

/// The exported children, and what the ledger knew about them.
pub(super) struct Backup {
    pub(super) parts: BTreeMap<Address, Bytes>,
    ledger: Ledger,
}

impl World {
    fn resume(&mut self) {
        self.pass(1);
        check!("restore", self.nodes.keys().all(|boot| self.maintenance(*boot).is_none()), "the maintenance lasts");
        self.move_groups(1);
    }

    pub(super) fn back_up(&mut self) -> Backup {
        let operator = Operator::new(self);
        let copy = |_| ready(Ok(operator.world().read_all()));
        let backup = commands::back_up(&operator, copy).now_or_never().unwrap().unwrap();
        self.resume();
        backup
    }

    /// Returns a backup and its digest.
    fn read_all(&mut self) -> (Backup, u64) {
        let ledger = self.ledger.clone();
        let mut parts = BTreeMap::new();
        let mut digest = 0_u64;
        for address in self.setting.children.clone() {
            digest = digest.wrapping_add(self.digest(&address).unwrap_or(0));
            parts.extend(self.snapshot(&address).map(|part| (address, part.encode())));
            self.pass(SECOND / 2);
        }

        (Backup { parts, ledger }, digest)
    }

    /// The operator repeats a restore that breaks off, after any lease has ended.
    pub(super) fn restore(&mut self, backup: &Backup) {
        while let Err(error) = Operator::new(self).restore(backup) {
            check!("restore", error.kind() == ErrorKind::Closed, "{error}");
            self.ledger.disturbed(self.now + 2 * MINUTE);
            self.pass(MINUTE);
            let is_paused = self.nodes.keys().all(|boot| self.maintenance(*boot).is_some());
            check!("restore", is_paused, "a node resumes on half a restore");
        }

        for address in &self.setting.children {
            let record = self.store.record(&self.setting.config.key(address)).unwrap_or_default();
            self.ledger.check_restored(address, &record, &backup.ledger);
            self.ledger.restore_child(self.now, address, &backup.ledger);
        }

        self.ledger.restore_letters(&backup.ledger);
        self.resume();
    }

    fn terms(&self, boot: Boot) -> Terms {
        let now = self.clock(boot);
        let settings = self.nodes[&boot].host.settings();
        let config = &self.setting.config;
        Terms {
            wall_ms: now.wall_ms,
            expiry_ms: settings.expiry_ms(now),
            has_rows: settings.has_rows,
            keeps_events: false,
            sizes: config.sizes,
        }
    }

    /// Replaces one child at once, or erases it if the backup lacks it.
    pub(super) fn import(&mut self, address: &Address, backup: &Backup) {
        self.write_child(address, backup.parts.get(address));
        self.ledger.restore_child(self.now, address, &backup.ledger);
    }

    /// Imports a child, or erases the child if there is no part.
    pub(super) fn write_child(&mut self, address: &Address, part: Option<&Bytes>) {
        let boot = self.any_node().unwrap();
        let terms = self.terms(boot);
        let key = self.setting.config.key(address);
        let present = self
            .store
            .record(&key)
            .map_or(Present::Absent, |record| Present::Found(record.into()));
        let random = &mut || self.random.random::<u128>();
        let steps = match part {
            Some(part) => terms
                .import(terms.fit(Part::decode(part).unwrap()).unwrap(), present, random)
                .unwrap(),
            None => vec![terms.erase(present, random)],
        };

        for (row, puts, index) in steps {
            let expected = self.store.version(&key);
            let version = Version(self.random.random());
            let head = Write { key: key.clone(), expected, version, row };
            self.store.write(&RowWrite { puts, index, ..head.into() });
            self.check_index(address.kind);
        }
        self.trace(|| format!("the store has {address:?}, imported: {:?}", self.store.record(&key)));
    }

    /// Exports a child that may be at work, in tiny parts. Returns `None` if the export gives up. Otherwise the parts
    /// must hold the child as it was when their head was read.
    pub(super) fn export(&mut self, address: &Address) -> Option<()> {
        let boot = self.any_node()?;
        let key = self.setting.config.key(address);
        let mut terms = self.terms(boot);
        let mut rows = Vec::new();
        let mut start = Mark::first(self.store.version(&key)?);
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
        let mut rows = Vec::new();

        let mut next = Some(Bytes::new());
        while let Some(from) = next {
            let read = |select| RowRead { key: key.clone(), select, limit: usize::MAX, value_bytes: Some(usize::MAX) };
            let entries = head
                .rows_from(&from)
                .into_iter()
                .flat_map(|it| self.store.rows[&key].read(&read(it)));
            rows.extend(entries.filter_map(|entry| head.exported(entry)));
            next = after(&from, None);
        }

        let end = End::Head(head.into(), rows.len() as u64);
        Some(Part { start: Mark::first(version), rows, end })
    }
}
