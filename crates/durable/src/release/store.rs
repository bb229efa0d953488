//! Decodes everything in a store with the types of a release, and writes nothing.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use process_hub_typed::__private::release::ReleaseParts;
use process_hub_typed::ChildId;

use super::versions::Versioned;
use super::{Problem, Problems, Release};
use crate::error::{DurableError, ErrorKind};
use crate::handle::BATCH;
use crate::machine::space;
use crate::record::export::after;
use crate::record::rows::{Layout, Name};
use crate::record::spill::{Item, is_item};
use crate::record::{Keys, MAX_RECORD, Pending, Record, Sent, Stage, decode_value};
use crate::store::{Key, ListPage, Listing, Loaded, Read, RowRead, StateStore};
use crate::tasks::{one_each, stored_control};

const ROWS_PER_READ: usize = 1_000;

/// The result of [`Release::check_store`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoreCheck {
    /// How many records were read.
    pub records: u64,
    /// How many rows were read.
    pub rows: u64,
    /// One problem for each place with values that the release cannot read. It has their number, and an example.
    pub result: Result<(), Problems>,
}

struct Scan<'a> {
    release: &'a Release,
    /// The store's clock. Replies that have expired do not matter.
    clock_ms: u64,
    /// The number of failures at each place, and the first.
    failures: BTreeMap<String, (u64, String)>,
}

/// The kind and the id of the child that is being read.
type Child<'a> = (&'a str, &'a ChildId);

impl Release {
    /// Decodes all that the listed durable kinds have in a hub's store: states, rows, pending requests and their results, unsent
    /// and parked messages, and remembered replies. It also runs conversions and indexes, and finds stored fields
    /// that a turn would refuse to erase. It needs no node, and sends
    /// the store only reads, so the deployed release can go on meanwhile.
    ///
    /// # Errors
    /// When the store fails, or has no such hub.
    pub async fn check_store(&self, store: &impl StateStore, hub: &str) -> Result<StoreCheck, DurableError> {
        let absent =
            || DurableError::new(ErrorKind::Invalid, format!("the store has no hub `{hub}`: check both names"));
        let clock_ms = stored_control(store, hub).await?.ok_or_else(absent)?.clock_ms;
        let mut scan = Scan { release: self, clock_ms, failures: BTreeMap::new() };
        let mut records = 0;

        let mut rows = 0;
        for kind in &self.durable_kinds {
            let mut listing = Listing { space: space(hub, kind), after: None, limit: BATCH, with_deleted: true };
            loop {
                let ListPage { ids, next } = store.list_page(&listing).await?;
                let reads: Vec<_> = ids
                    .into_iter()
                    .map(|id| Read { key: Key { space: space(hub, kind), id }, known: None })
                    .collect();
                for (Read { key, .. }, loaded) in reads.iter().zip(one_each(store.load(&reads).await?, reads.len())?) {
                    let Loaded::Found(_, body) = loaded else { continue };
                    records += 1;
                    match Record::decode(&body) {
                        Ok(head) => rows += scan.child(store, kind, key, &head).await?,
                        Err(refusal) => scan.fail((kind, &key.id), (*kind).to_owned(), &refusal.text),
                    }
                }

                listing.after = next;
                if listing.after.is_none() {
                    break;
                }
            }
        }

        let problem = |(place, (count, first)): (String, _)| {
            Problem::new(&place, format!("{count} unreadable, such as in {first}"))
        };
        Ok(StoreCheck {
            records,
            rows,
            result: Problems::of(scan.failures.into_iter().map(problem).collect()),
        })
    }
}

impl Scan<'_> {
    /// Returns the number of the child's rows.
    async fn child(
        &mut self,
        store: &impl StateStore,
        kind: &str,
        key: &Key,
        head: &Record,
    ) -> Result<u64, DurableError> {
        self.head((kind, &key.id), head);
        let (mut next, mut count, Some(rows)) = (Some(Bytes::new()), 0, store.rows()) else { return Ok(0) };
        while let Some(from) = next.take() {
            let mut last = None;
            if let Some(select) = head.rows_from(&from) {
                let read = [RowRead { key: key.clone(), select, limit: ROWS_PER_READ, value_bytes: Some(MAX_RECORD) }];
                let entries = one_each(rows.read(&read).await?, 1)?.pop().unwrap_or_default().entries;
                last = entries
                    .last()
                    .filter(|_| read[0].is_full(&entries))
                    .map(|entry| entry.key.clone());

                for (name, value, _) in entries.into_iter().filter_map(|entry| head.exported(entry)) {
                    self.row((kind, &key.id), head, &name, &value);
                    count += 1;
                }
            }
            next = after(&from, last.as_deref());
        }

        Ok(count)
    }

    fn head(&mut self, child: Child<'_>, head: &Record) {
        let kind = child.0;
        if let Some(state) = &head.state {
            self.run(child, format!("{kind}/state"), |part| {
                part.check_stored(state.version, &state.bytes, &Layout::default())?;
                match part.index {
                    Some((_, index)) => index(state.version, &state.bytes).map(drop),
                    None => Ok(()),
                }
            });
        }

        for item in head.items() {
            self.item(child, &item);
        }
        self.replies(child, &head.keys);
    }

    fn item(&mut self, child: Child<'_>, item: &Item) {
        match item {
            Item::Request(_, pending) => self.request(child, pending),
            Item::Message(_, sent) | Item::Report(_, sent) => self.message(child, sent),
            Item::Alarm(name, _) if self.release.all.part(&format!("{}/alarm/*", child.0)).is_none() => {
                self.find(child, format!("{}/alarm/{name}", child.0));
            }
            Item::Alarm(..) | Item::Lane(..) => {}
        }
    }

    fn request(&mut self, child: Child<'_>, pending: &Pending) {
        let kind = child.0;
        let name = &pending.name;
        let (request, result) = match pending.key() {
            Some(_) => (format!("{kind}/activity/{name}"), format!("{kind}/output/{name}")),
            None => {
                self.find(child, format!("{kind}/ask/{name}"));
                (format!("{name}/message"), format!("{name}/reply"))
            }
        };

        self.read(child, request, &pending.request);
        if let Stage::Ended(Ok(output)) = &pending.stage {
            self.read(child, result, output);
        }
    }

    fn row(&mut self, child: Child<'_>, head: &Record, name: &[u8], value: &[u8]) {
        let mut keys = Keys::default();
        let decoded = match (name.split_first(), Name::of(name)) {
            (Some((sort @ (b'm' | b'l'), rest)), _) => {
                let mut halves = rest.splitn(2, |byte| *byte == 0);
                let table = halves.next().unwrap_or_default();
                let key = halves.next().unwrap_or_default();
                let label = format!("{}/{}", if *sort == b'm' { "map" } else { "log" }, String::from_utf8_lossy(table));
                let layout = head.rows.layouts.get(label.as_str()).cloned().unwrap_or_default();
                return self.run(child, format!("{}/{label}", child.0), |part| {
                    let (version, bytes) = value.split_first_chunk().ok_or("a row is damaged")?;
                    let fits = (part.has_key)(key).then_some(()).ok_or("a row has a key of another type");
                    part.check_stored(u32::from_be_bytes(*version), bytes, &layout).and(Ok(fits?))
                });
            }
            (_, Some(Name::Parked(_))) => decode_value(value).map(|sent| self.message(child, &sent)),
            _ if is_item(name) => decode_value(value).map(|item| self.item(child, &item)),
            _ => keys.move_in(name, value).map(|()| self.replies(child, &keys)),
        };

        if let Err(refusal) = decoded {
            self.fail(child, child.0.to_owned(), &refusal.text);
        }
    }

    fn message(&mut self, child: Child<'_>, sent: &Sent) {
        self.read(child, format!("{}/message", sent.to.kind), &sent.message);
    }

    fn replies(&mut self, child: Child<'_>, keys: &Keys) {
        for reply in keys.named_replies(self.clock_ms) {
            self.read(child, format!("{}/reply", child.0), reply);
        }
    }

    /// Checks that the release has this place.
    fn find(&mut self, child: Child<'_>, place: String) {
        let checked = self.release.all.part(&place).map(|_| Ok(()));
        self.note(child, place, checked);
    }

    fn read(&mut self, child: Child<'_>, place: String, bytes: &[u8]) {
        let checked = self.release.all.part(&place).map(|part| part.rewrite(bytes).map(drop));
        self.note(child, place, checked);
    }

    fn run(&mut self, child: Child<'_>, place: String, check: impl FnOnce(&Versioned) -> Result<(), String>) {
        let checked =
            self.release.versioned.get(&place).map(|part| {
                catch_unwind(AssertUnwindSafe(|| check(part))).unwrap_or(Err("it causes a panic".to_owned()))
            });
        self.note(child, place, checked);
    }

    /// `checked` is `None` for a place that the release lacks.
    fn note(&mut self, child: Child<'_>, place: String, checked: Option<Result<(), String>>) {
        if let Err(text) = checked.unwrap_or_else(|| Err("this release does not list or declare it".to_owned())) {
            self.fail(child, place, &text);
        }
    }

    fn fail(&mut self, (kind, id): Child<'_>, place: String, text: &str) {
        self.failures
            .entry(place)
            .or_insert_with(|| (0, format!("{kind} `{id}`: {text}")))
            .0 += 1;
    }
}
