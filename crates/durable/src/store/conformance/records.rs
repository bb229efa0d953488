//! Conditional writes, listings and scans of records.

use futures_util::future::join_all;
use process_hub_typed::ChildId;

use super::{Checked, Space, equal, random, row};
use crate::record::MAX_RECORD;
use crate::store::{Due, Listing, Loaded, Read, Row, Scan, StateStore, StoreError, Write, Written};

pub(super) async fn run(stores: &[impl StateStore; 3]) -> Checked {
    Space::new().conditions(&stores[0], &stores[1]).await?;
    Space::new().control(&stores[0]).await?;
    Space::new().batches(&stores[0]).await?;
    Space::new().races(stores).await?;
    Space::new().listings(&stores[0]).await?;
    Space::new().scans(&stores[0], &stores[1]).await
}

fn found(write: &Write) -> Loaded {
    write
        .row
        .as_ref()
        .map_or(Loaded::Absent, |row| Loaded::Found(write.version, row.body.clone()))
}

/// Ids that a store might wrongly escape, normalize, truncate or sort. They are returned sorted by their bytes.
fn awkward_ids() -> Vec<String> {
    let mut ids = Vec::from(
        [" ", "%2F", "'; --", "..", "/", "A", "B", "a", "a ", "a/b", "a\\b", "e\u{301}", "é", "😀"].map(String::from),
    );
    ids.extend([80, 81, ChildId::MAX_LEN].map(|len| "z".repeat(len)));
    ids.sort();
    ids
}

impl Space {
    async fn load(&self, store: &impl StateStore, id: &str, known: Option<&Write>) -> Result<Vec<Loaded>, StoreError> {
        store
            .load(&[Read { key: self.key(id), known: known.map(|write| write.version) }])
            .await
    }

    async fn fill(store: &impl StateStore, writes: &[Write]) -> Checked {
        equal("writes to different keys succeed", store.write(writes).await, vec![Written::Done; writes.len()])
    }

    async fn conditions(&self, one: &impl StateStore, other: &impl StateStore) -> Checked {
        let first = self.write("c", None, row("first", None));
        let second = self.write("c", Some(&first), row(vec![0xff; MAX_RECORD], None));
        let removal = self.write("c", Some(&second), None);
        let reborn = self.write("c", None, row("", None));
        let steps = [
            ("an update of an absent record", &second, Written::Conflict, Loaded::Absent),
            ("a removal of an absent record", &removal, Written::Conflict, Loaded::Absent),
            ("a first write", &first, Written::Done, found(&first)),
            ("a second first write", &reborn, Written::Conflict, found(&first)),
            ("a removal of another version", &removal, Written::Conflict, found(&first)),
            ("an update to the largest size", &second, Written::Done, found(&second)),
            (
                "an update of a former version",
                &self.write("c", Some(&first), row("stale", None)),
                Written::Conflict,
                found(&second),
            ),
            ("a late repeat of the first write", &first, Written::Conflict, found(&second)),
            ("a removal", &removal, Written::Done, Loaded::Absent),
            (
                "an update of a removed record",
                &self.write("c", Some(&second), row("late", None)),
                Written::Conflict,
                Loaded::Absent,
            ),
            ("a first write after a removal", &reborn, Written::Done, found(&reborn)),
        ];

        for (step, write, written, loaded) in steps {
            equal(&format!("the result of {step}"), one.write(std::slice::from_ref(write)).await, vec![written])?;
            equal(&format!("another client's read after {step}"), self.load(other, "c", None).await?, vec![loaded])?;
        }

        equal("a read of the known version", self.load(one, "c", Some(&reborn)).await?, vec![Loaded::Unchanged])?;
        equal("a read of a former version", self.load(one, "c", Some(&first)).await?, vec![found(&reborn)])?;
        equal(
            "a read of a known version that is gone",
            self.load(one, "d", Some(&first)).await?,
            vec![Loaded::Absent],
        )?;

        equal("a read in another space", Self::new().load(one, "c", None).await?, vec![Loaded::Absent])
    }

    /// Each hub keeps a record of its own, in a space that no kind can have.
    async fn control(&self, store: &impl StateStore) -> Checked {
        let space = Self(format!("{}/$hub", self.0).into());
        let write = space.write("control", None, row("settings", None));
        Self::fill(store, std::slice::from_ref(&write)).await?;
        equal("a read of a hub's own record", space.load(store, "control", None).await?, vec![found(&write)])
    }

    async fn batches(&self, store: &impl StateStore) -> Checked {
        let [z, y, x, w] = ["z", "y", "x", "w"].map(|id| self.write(id, None, row(id, None)));
        Self::fill(store, &[z.clone(), y.clone(), x.clone(), w.clone()]).await?;

        let batch = [
            self.write("z", Some(&z), row("updated", None)),
            self.write("y", Some(&z), row("stale", None)),
            self.write("x", Some(&x), None),
            self.write("w", None, row("exists", None)),
            Self::new().write("z", None, row("in another space", None)),
        ];
        let results = [Written::Done, Written::Conflict, Written::Done, Written::Conflict, Written::Done];
        equal("the writes of a batch are independent", store.write(&batch).await, results.to_vec())?;

        let reads = batch
            .each_ref()
            .map(|write| Read { key: write.key.clone(), known: Some(w.version) });
        let expected = vec![found(&batch[0]), found(&y), Loaded::Absent, Loaded::Unchanged, found(&batch[4])];
        equal("the results of a batch are in its order", store.load(&reads).await?, expected)
    }

    async fn races(&self, stores: &[impl StateStore]) -> Checked {
        let mut last = None;
        for round in 0..20 {
            let writes: Vec<_> = stores
                .iter()
                .map(|_| self.write("r", last.as_ref(), row(random().to_string(), Some(round))))
                .collect();
            let results = join_all(
                stores
                    .iter()
                    .zip(&writes)
                    .map(|(store, write)| store.write(std::slice::from_ref(write))),
            )
            .await;

            let mut winners: Vec<_> = writes
                .into_iter()
                .zip(results)
                .filter(|(_, result)| *result == [Written::Done])
                .collect();
            equal("racing writes have one winner", winners.len(), 1)?;
            last = winners.pop().map(|(write, _)| write);

            equal(
                "the winner of a race is stored",
                self.load(&stores[0], "r", None).await?,
                last.iter().map(found).collect(),
            )?;

            let scan = Scan {
                space: self.0.clone(),
                shards: (0..=u8::MAX).collect(),
                until_ms: 99,
                after: None,
                limit: 9,
            };
            equal("only the winner of a race is due", stores[1].due(&scan).await?, vec![Due(round, self.key("r").id)])?;
        }

        Ok(())
    }

    async fn listings(&self, store: &impl StateStore) -> Checked {
        let ids = awkward_ids();
        let is_deleted = |at: usize| at % 3 == 1;
        let tombstone = |at, row| Row { is_deleted: is_deleted(at), ..row };
        let write =
            |(at, id): (usize, &String)| self.write(id, None, row(id.clone(), None).map(|row| tombstone(at, row)));
        let writes: Vec<_> = ids.iter().enumerate().rev().map(write).collect();

        let gone = self.write("gone", None, row("", None));
        Self::fill(store, &[&writes[..], std::slice::from_ref(&gone)].concat()).await?;
        Self::fill(store, &[self.write("gone", Some(&gone), None)]).await?;

        let reads: Vec<_> = writes
            .iter()
            .map(|write| Read { key: write.key.clone(), known: None })
            .collect();
        equal("similar ids are kept apart", store.load(&reads).await?, writes.iter().map(found).collect())?;

        for with_deleted in [false, true] {
            let mut listed: Vec<ChildId> = Vec::new();
            for _ in 0..ids.len().div_ceil(2) {
                listed.extend(
                    store
                        .list(&Listing { space: self.0.clone(), after: listed.last().cloned(), limit: 2, with_deleted })
                        .await?,
                );
            }

            let wanted = ids.iter().enumerate().filter(|(at, _)| with_deleted || !is_deleted(*at));
            let wanted: Vec<_> = wanted.map(|(_, id)| self.key(id).id).collect();
            equal("pages list each id once, in order", &listed, &wanted)?;

            let mut listing = Listing { space: self.0.clone(), after: None, limit: 5, with_deleted };
            let mut listed = Vec::new();
            for _ in 0..=writes.len() + 1 {
                let page = store.list_page(&listing).await?;
                listed.extend(page.ids);
                listing.after = page.next;
                if listing.after.is_none() {
                    break;
                }
            }
            equal("pages with a cursor list each id once, and end", (listed, listing.after), (wanted, None))?;
        }

        let page = store
            .list(&Listing { space: self.0.clone(), after: None, limit: 3, with_deleted: false })
            .await?;
        equal("a page has the size of its limit", page.len(), 3)
    }

    async fn scans(&self, one: &impl StateStore, other: &impl StateStore) -> Checked {
        let times = [10, 0, 1 << 41, 9, 1 << 41].into_iter().cycle();
        let mut writes: Vec<_> = awkward_ids()
            .iter()
            .zip(times)
            .map(|(id, at_ms)| self.write(id, None, row("", Some(at_ms))))
            .collect();
        Self::fill(one, &writes).await?;

        // Change six of the records, in this order: due earlier, due later, never due, due time unchanged, due at the
        // largest possible time, and removed.
        let changes = [
            row("", Some(1)),
            row("", Some(50)),
            row("", None),
            row("", Some(9)),
            row("", Some(i64::MAX as u64)),
            None,
        ];

        for (write, row) in writes.iter_mut().zip(changes) {
            *write = self.write(write.key.id.as_str(), Some(write), row);
        }
        Self::fill(other, &writes[..6]).await?;

        let all: Vec<u8> = (0..=u8::MAX).collect();
        let even = (0..=u8::MAX).step_by(2).collect();
        for (shards, until_ms) in [(all.clone(), 1 << 41), (all, 9), (even, 1 << 41)] {
            let selected = writes.iter().filter(|write| shards.contains(&write.key.shard()));
            let due = selected.filter_map(|write| Some(Due(write.row.as_ref()?.due_ms?, write.key.id.clone())));
            let mut expected: Vec<_> = due.filter(|Due(at_ms, _)| *at_ms <= until_ms).collect();
            expected.sort();

            let mut scan = Scan { space: self.0.clone(), shards, until_ms, after: None, limit: 3 };
            for page in expected.chunks(3).chain([&[][..]]) {
                equal("pages have the due records of the shards, oldest first", &one.due(&scan).await?[..], page)?;
                scan.after = page.last().cloned();
            }
        }

        Ok(())
    }
}
