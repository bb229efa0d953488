//! Rows: a comparison with a model, repeated and racing writes, and reads from one snapshot.

use std::slice::from_ref;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::Poll;

use bytes::Bytes;
use futures_util::future::{join, join_all, try_join_all};
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Checked, Space, equal, row};
use crate::store::row_table::RowTable;
use crate::store::{
    Entry, Key, Loaded, Read, RowPage, RowRead, RowStore, RowWrite, Select, StateStore, Version, Write, Written,
};

pub(super) async fn run(stores: &[impl StateStore; 3]) -> Checked {
    let Some(clients) = stores.iter().map(StateStore::rows).collect::<Option<Vec<_>>>() else { return Ok(()) };
    try_join_all(clients.iter().map(|client| client.prepare())).await?;
    clients[0].prepare().await?;
    Space::new().repeats(&stores[2], &*clients[0]).await?;
    Space::new().long_pages(&*clients[0]).await?;

    for seed in 0..3 {
        compare(seed, &*clients[0], &*clients[1]).await?;
    }
    Space::new().row_races(&clients).await?;
    Space::new().snapshots(&*clients[0], &*clients[1]).await
}

fn entry(key: impl Into<Bytes>, value: impl Into<Bytes>) -> Entry {
    Entry::new(key.into(), value.into(), None)
}

fn everything(key: Key) -> RowRead {
    let select = Select::Ascending(Bytes::new(), vec![0xff; 3].into());
    RowRead { key, select, limit: usize::MAX, value_bytes: Some(usize::MAX) }
}

fn version_after(head: &Write) -> Option<Version> {
    head.row.as_ref().map(|_| head.version)
}

/// Keys that a store might wrongly truncate or sort. The longest does not compress.
fn awkward_keys(rng: &mut ChaCha8Rng) -> Vec<Bytes> {
    let short: [&[u8]; 12] =
        [b"", b"\0", b"\0\0", b"\x01", b"A", b"a", b"a\0", b"a\0b", b"\\x00", b"\x7f", b"\x80", b"\xff\xff"];
    let long: Bytes = (0..2_048).map(|at| if at == 0 { b'k' } else { rng.random() }).collect();
    short
        .map(Bytes::from_static)
        .into_iter()
        .chain([long.slice(..2_047), long])
        .collect()
}

/// The expected content of the store for one child.
struct Model {
    space: Space,
    id: &'static str,
    head: Option<Write>,
    rows: RowTable,
    /// Earlier writes, which may arrive again.
    sent: Vec<RowWrite>,
}

impl Model {
    fn draw_write(&self, rng: &mut ChaCha8Rng, keys: &[Bytes]) -> RowWrite {
        if let Some(earlier) = self.sent.choose(rng)
            && rng.random_ratio(1, 4)
        {
            return earlier.clone();
        }

        let stays = self.head.is_none() || rng.random_ratio(7, 8);
        let mut write = RowWrite::from(self.space.write(self.id, self.head.as_ref(), row("", None).filter(|_| stays)));
        let share = *[0, 1, 4].choose(rng).unwrap_or(&0);
        for key in keys {
            match (rng.random_ratio(share, 6), rng.random_ratio(2, 3)) {
                (false, _) => {}
                (true, false) => write.removals.push(key.clone()),
                (true, true) => {
                    let value = vec![rng.random(); *[0, 1, 10, 100, 5_000].choose(rng).unwrap_or(&0)];
                    let expires_ms = [0, 7, 7, 1 << 41, i64::MAX as u64].get(rng.random_range(0..8)).copied();
                    write.puts.push(Entry::new(key.clone(), value.into(), expires_ms));
                }
            }
        }

        write
    }

    fn apply(&mut self, write: &RowWrite) -> Written {
        self.sent.push(write.clone());
        if write.head.expected != self.head.as_ref().map(|head| head.version) {
            return Written::Conflict;
        }

        self.head = Some(write.head.clone()).filter(|head| head.row.is_some());
        self.rows.write(write);
        Written::Done
    }

    fn draw_read(&self, rng: &mut ChaCha8Rng, keys: &[Bytes]) -> RowRead {
        let mut keys = keys.to_vec();
        keys.shuffle(rng);

        let select = match rng.random_range(0..4) {
            0 => Select::Keys(keys[..rng.random_range(0..keys.len())].to_vec()),
            1 => Select::Ascending(keys[0].clone(), keys[1].clone()),
            2 => Select::Descending(keys[0].clone(), keys[1].clone()),
            _ => Select::Expiring,
        };

        let limit = *[1, 2, 5, usize::MAX].choose(rng).unwrap_or(&1);
        let value_bytes = [0, 1, 11, 5_000, 5_001, usize::MAX].get(rng.random_range(0..8)).copied();
        RowRead { key: self.space.key(self.id), select, limit, value_bytes }
    }

    fn check(&self, read: &RowRead, page: RowPage) -> Checked {
        let rule = "a page matches the model";
        let select = format!("{:?}", read.select);
        let rule = format!("{rule} ({select:.99}, {} rows, {:?} bytes)", read.limit, read.value_bytes);
        equal("a page has its head's version", page.version, self.head.as_ref().map(|head| head.version))?;

        if read.select != Select::Expiring {
            return equal(&rule, page.entries, self.rows.read(read));
        }

        // Rows with the same time may come in any order, so give the model the store's order.
        let place = |entry: &Entry| {
            page.entries
                .iter()
                .position(|found| found.key == entry.key)
                .unwrap_or(usize::MAX)
        };

        let mut expiring: Vec<_> = self
            .rows
            .entries()
            .filter(|entry| entry.expires_ms.is_some())
            .cloned()
            .collect();

        expiring.sort_by_key(|entry| (entry.expires_ms, place(entry)));
        equal(&rule, page.entries, read.fill(expiring))
    }
}

/// Sends the same random batches to the store and to the model.
async fn compare(seed: u64, writer: &dyn RowStore, reader: &dyn RowStore) -> Checked {
    let rng = &mut ChaCha8Rng::seed_from_u64(seed);
    let keys = awkward_keys(rng);
    let one = Space::new();
    let other = Space::new();
    let mut children = [(&one, "c"), (&one, "c "), (&one, "B"), (&other, "c")].map(|(space, id)| Model {
        space: Space(space.0.clone()),
        id,
        head: None,
        rows: RowTable::default(),
        sent: Vec::new(),
    });

    for _ in 0..40 {
        children.shuffle(rng);
        let writing = &mut children[..rng.random_range(1..=4)];
        let writes: Vec<_> = writing.iter().map(|child| child.draw_write(rng, &keys)).collect();
        let expected = writing
            .iter_mut()
            .zip(&writes)
            .map(|(child, write)| child.apply(write))
            .collect();
        equal("the results of writes with rows", writer.write(&writes).await, expected)?;

        let asked: Vec<_> = children.iter().cycle().take(rng.random_range(1..=12)).collect();
        let reads: Vec<_> = asked.iter().map(|child| child.draw_read(rng, &keys)).collect();
        let pages = reader.read(&reads).await?;
        equal("each read has a page", pages.len(), reads.len())?;

        for ((child, read), page) in asked.iter().zip(&reads).zip(pages) {
            child.check(read, page)?;
        }
    }

    Ok(())
}

impl Space {
    /// A write that puts a row `name`, and removes the rows `removals`.
    fn put(&self, on: Option<&RowWrite>, name: &str, removals: &[&'static str]) -> RowWrite {
        let head = self.write("c", on.map(|write| &write.head), row(name.to_owned(), None));
        let removals = removals.iter().copied().map(Bytes::from).collect();
        RowWrite { puts: vec![entry(name.to_owned(), name.to_owned())], removals, ..head.into() }
    }

    async fn repeats(&self, store: &impl StateStore, rows: &dyn RowStore) -> Checked {
        let first = self.put(None, "a", &[]);
        let second = self.put(Some(&first), "b", &["a"]);
        let third = self.put(Some(&second), "a", &[]);
        let rival = RowWrite { head: third.head.clone(), ..self.put(None, "x", &["a"]) };
        let removal = RowWrite { removals: vec!["a".into()], ..self.write("c", Some(&third.head), None).into() };
        let late = RowWrite { removals: vec!["b".into()], ..removal.clone() };
        let steps = [
            ("an update of an absent head", &second, Written::Conflict, None, ""),
            ("a first write", &first, Written::Done, Some(&first), "a"),
            ("an update", &second, Written::Done, Some(&second), "b"),
            ("a late repeat of the first write", &first, Written::Conflict, Some(&second), "b"),
            ("another update", &third, Written::Done, Some(&third), "ab"),
            ("a late repeat of an update", &second, Written::Conflict, Some(&third), "ab"),
            ("a write whose version the head already has", &rival, Written::Conflict, Some(&third), "ab"),
            ("a removal of the head", &removal, Written::Done, None, "b"),
            ("a removal of an absent head", &late, Written::Conflict, None, "b"),
        ];

        for (step, write, written, head, names) in steps {
            equal(&format!("the result of {step}, with rows"), rows.write(from_ref(write)).await, vec![written])?;
            let head = head.map(|write| &write.head);
            let entries = names.bytes().map(|name| entry(vec![name], vec![name])).collect();
            let page = RowPage::new(head.and_then(version_after), entries);
            equal(&format!("the rows after {step}"), rows.read(&[everything(self.key("c"))]).await?, vec![page])?;

            let loaded = store
                .load(&[Read { key: self.key("c"), known: head.map(|head| head.version) }])
                .await?;
            let expected = if head.is_some() { Loaded::Unchanged } else { Loaded::Absent };
            equal(&format!("the head after {step}"), loaded, vec![expected])?;
        }

        Ok(())
    }

    async fn long_pages(&self, rows: &dyn RowStore) -> Checked {
        let value = |at| vec![at as u8; if at == 700 { 256 << 10 } else { 10 }];
        let puts: Vec<_> = (0..1_000_u16).map(|at| entry(at.to_be_bytes().to_vec(), value(at))).collect();
        let keys = Select::Keys(puts.iter().rev().map(|put| put.key.clone()).collect());
        let write = RowWrite { puts, ..self.put(None, "", &[]) };
        let mut model = RowTable::default();
        equal("a write of many rows succeeds", rows.write(from_ref(&write)).await, vec![Written::Done])?;
        model.write(&write);

        let from = Bytes::new();
        let to = Bytes::from_static(b"z");
        for select in [keys, Select::Ascending(from.clone(), to.clone()), Select::Descending(from, to)] {
            let sizes = [(64, None), (129, None), (999, Some(640)), (999, Some(641)), (2_000, Some(9_000))];
            for (limit, value_bytes) in sizes.into_iter().chain([(usize::MAX, Some(usize::MAX))]) {
                let read = RowRead { key: self.key("c"), select: select.clone(), limit, value_bytes };
                let expected = RowPage::new(Some(write.head.version), model.read(&read));
                equal("a long page matches the model", rows.read(&[read]).await?, vec![expected])?;
            }
        }

        Ok(())
    }

    /// Each racer replaces the last winner's row with a row of its own. Every fifth round removes the head.
    async fn row_races(&self, clients: &[Arc<dyn RowStore>]) -> Checked {
        let mut head = None;
        let mut removals = Vec::new();
        for round in 0..30 {
            let write = |racer| RowWrite {
                index: None,
                taken: Vec::new(),
                head: self.write("c", head.as_ref(), row("", None).filter(|_| round % 5 != 4)),
                puts: vec![entry(format!("{round} {racer}"), "")],
                removals: removals.clone(),
            };

            let writes: Vec<_> = (0..clients.len()).map(write).collect();
            let results = join_all(clients.iter().zip(&writes).map(|(rows, write)| rows.write(from_ref(write)))).await;
            let won = writes.into_iter().zip(results).filter(|(_, result)| *result == [Written::Done]);
            let mut winners: Vec<_> = won.map(|(write, _)| write).collect();
            equal("racing writes with rows have one winner", winners.len(), 1)?;

            let winner = winners.remove(0);
            removals = vec![winner.puts[0].key.clone()];
            let page = RowPage::new(version_after(&winner.head), winner.puts);
            equal("only the winner changes rows", clients[0].read(&[everything(self.key("c"))]).await?, vec![page])?;
            head = Some(winner.head).filter(|head| head.row.is_some());
        }

        Ok(())
    }

    /// Each write puts its version into all rows, while another client reads them.
    async fn snapshots(&self, writer: &dyn RowStore, reader: &dyn RowStore) -> Checked {
        let keys: Vec<_> = (0..100).map(|at| Bytes::from(vec![at])).collect();
        let has_ended = AtomicBool::new(false);
        let write = async {
            let mut last = None;
            let mut checked = Ok(());
            for _ in 0..40 {
                let head = self.write("c", last.as_ref(), row("", None));
                let put = |key: &Bytes| Entry::new(key.clone(), head.version.0.to_vec().into(), Some(1));
                let write = RowWrite { puts: keys.iter().map(put).collect(), ..head.clone().into() };
                let written = writer.write(&[write]).await;
                checked = checked.and(equal("a write beside reads succeeds", written, vec![Written::Done]));
                last = Some(head);
            }

            has_ended.store(true, Ordering::Relaxed);
            checked
        };

        let all = everything(self.key("c"));
        let reads = [all.select.clone(), Select::Keys(keys.clone()), Select::Expiring]
            .map(|select| RowRead { select, ..all.clone() });
        let read = async {
            while !has_ended.load(Ordering::Relaxed) {
                for RowPage { version, entries } in reader.read(&reads).await? {
                    let values: Vec<_> = entries.iter().map(|entry| entry.value.to_vec()).collect();
                    let expected = version.map_or(Vec::new(), |version| vec![version.0.to_vec(); keys.len()]);
                    equal("a page and its version come from one snapshot", values, expected)?;
                }

                // A store in memory may never make this task wait, which would starve the writer.
                yield_now().await;
            }

            Ok(())
        };

        let (written, read) = join(write, read).await;
        written.and(read)
    }
}

async fn yield_now() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}
