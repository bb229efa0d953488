//! The store, and the ways in which requests to it fail.

use bytes::Bytes;

use super::queues::{check_changes, check_items};
use super::world::{Boot, EPOCH_MS, World};
use super::{HOUR, SECOND};
use crate::machine::{Address, Input};
use crate::record::rows::PREFIX;
use crate::record::{Record, millis};
pub(super) use crate::store::memory::Tables as Store;
use crate::store::{Key, Read, RowRead, RowWrite, Scan, StoreError, StoreTrouble, Written};

impl Store {
    pub(super) fn record(&self, key: &Key) -> Option<Record> {
        self.heads.get(key).map(|(_, row)| Record::decode(&row.body).unwrap())
    }
}

fn down() -> StoreError {
    StoreError::new(StoreTrouble::Unreachable, "simulated")
}

impl World {
    fn store_latency(&mut self) -> u64 {
        let longest = if self.chance(self.weather.store_faults) {
            4 * SECOND
        } else {
            self.weather.store_latency
        };
        self.draw(1..=longest.max(1))
    }

    /// How long a request takes to fail. In an outage of hours it hangs for longer than a driver would allow, which
    /// saves thousands of identical retries.
    fn failure_latency(&mut self, until: u64) -> u64 {
        match until.saturating_sub(self.now) {
            left if left > 120 * SECOND => left / 2,
            left => self.draw(1..=(left / 4).max(20)),
        }
    }

    fn read<T: 'static>(
        &mut self,
        boot: Boot,
        read: impl FnOnce(&Store) -> T + 'static,
        input: impl FnOnce(&mut Self, Result<T, StoreError>) -> Input + 'static,
    ) {
        let latency = self.store_latency();
        self.after(latency, move |world| {
            let until = world.weather.no_reads_until;
            let (latency, result) = match world.now < until || world.chance(world.weather.store_faults) {
                true => (world.failure_latency(until), Err(down())),
                false => (world.store_latency(), Ok(read(&world.store))),
            };
            world.after(latency, move |world| {
                let input = input(world, result);
                world.input(boot, input);
            });
        });
    }

    pub(super) fn load(&mut self, boot: Boot, addresses: Vec<Address>, reads: Vec<Read>) {
        let load = move |store: &Store| reads.iter().map(|read| store.load(read)).collect();
        self.read(boot, load, |_, loaded| Input::Loaded(addresses, loaded));
    }

    pub(super) fn fetch(&mut self, boot: Boot, addresses: Vec<Address>, reads: Vec<RowRead>) {
        check!("rows", self.setting.has_rows, "a node reads rows from a store without them");
        let fetch = move |store: &Store| reads.iter().map(|read| store.read(read)).collect::<Vec<_>>();
        self.read(boot, fetch, move |world, mut pages| {
            for (address, page) in addresses.iter().zip(pages.iter_mut().flatten()) {
                for entry in &mut page.entries {
                    entry.value = world.metered(boot, address, &entry.value);
                }
            }
            Input::Fetched(addresses, pages)
        });
    }

    pub(super) fn scan(&mut self, boot: Boot, kind: usize, scan: Scan) {
        self.read(boot, move |store| store.due(&scan), move |_, page| Input::Scanned(kind, page));
    }

    pub(super) fn write(&mut self, boot: Boot, addresses: Vec<Address>, mut writes: Vec<RowWrite>) {
        // The store's copy must not count as the node's memory.
        for put in writes.iter_mut().flat_map(|write| &mut write.puts) {
            put.value = Bytes::copy_from_slice(&put.value);
        }

        let latency = self.store_latency();
        self.after(latency, move |world| {
            let until = world.weather.no_writes_until;
            let (latency, results) = match world.now < until {
                true => (world.failure_latency(until), vec![Written::Unknown(down()); writes.len()]),
                false => {
                    let writes = addresses.iter().cloned().zip(writes);
                    (world.store_latency(), writes.map(|(address, write)| world.try_write(address, write)).collect())
                }
            };
            world.after(latency, move |world| world.input(boot, Input::Written(addresses, results)));
        });
    }

    /// A faulty write lands at once, late, both or never, whatever its answer says.
    fn try_write(&mut self, address: Address, write: RowWrite) -> Written {
        if self.weather.unwritable.as_ref() == Some(&address) {
            return Written::Unknown(down());
        }

        if !self.chance(self.weather.store_faults) {
            return if self.land(&address, &write) {
                Written::Done
            } else {
                Written::Conflict
            };
        }

        if self.chance(40) {
            self.land(&address, &write);
        }
        if self.chance(30) {
            return Written::Conflict;
        }

        if self.chance(50) {
            let delay = self.draw(1..=15 * SECOND);
            self.after(delay, move |world| _ = world.land(&address, &write));
        }

        Written::Unknown(down())
    }

    /// Checks that a stored head schedules the removal of its rows in time.
    fn check_clean_up(&self, address: &Address, record: &Record) {
        let config = &self.setting.config;
        let clean_at = record.rows.clean_at_ms;
        let interval = millis(config.kinds[address.kind].keep_keys).min(HOUR);
        for row in self.store.rows[&config.key(address)].entries() {
            let is_garbage = record.rows.key(&row.key[PREFIX..]).as_ref() != Some(&row.key);
            let Some(latest) = is_garbage.then_some(0).or(row.expires_ms.map(|at| at + interval)) else { continue };
            let is_in_time = |at| self.setting.has_wrong_clocks || at <= latest.max(EPOCH_MS + self.now);
            check!("late", clean_at.is_some_and(is_in_time), "{address:?} cleans up at {clean_at:?}, but has {row:?}");
        }
    }

    pub(super) fn land(&mut self, address: &Address, write: &RowWrite) -> bool {
        let key = &write.head.key;
        check!("rows", write.is_plain() || self.setting.has_rows, "a node writes rows to a store without them");
        if self.store.version(key) != write.head.expected {
            return false;
        }

        let record = write
            .head
            .row
            .as_ref()
            .map(|row| Record::decode(&row.body).unwrap())
            .unwrap_or_default();
        self.trace(|| format!("the store has {address:?}: {record:?}"));

        let latest_ms = self
            .nodes
            .keys()
            .map(|boot| self.clock(*boot).wall_ms)
            .max()
            .unwrap_or(u64::MAX);

        let rows = self.store.rows.entry(key.clone()).or_default();
        self.ledger
            .check_keys(address, write, &record, rows, latest_ms.max(EPOCH_MS + self.now));
        check_changes(address, write, rows);
        self.store.write(write);
        check_items(address, &record, &self.store.rows[key]);
        self.ledger.landed(self.now, address, write, &record, &self.store.rows[key]);
        self.check_index(address.kind);
        self.check_clean_up(address, &record);
        true
    }
}
