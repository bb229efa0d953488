//! Writes the children of an export, and removes those that a restore must not leave.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use process_hub_typed::ChildId;

use super::{Archive, Found, INBOX, Maintenance, invalid, refused};
use crate::error::{DurableError, ErrorKind};
use crate::handle::{BATCH, Imported, newer_index};
use crate::machine::space;
use crate::record::Record;
use crate::record::export::{End, Mark, Part, area_of, unseal};
use crate::record::import::{Present, Step, data};
use crate::record::rows::Area;
use crate::store::{RowWrite, StateStore, Version, Write, Written};
use crate::tasks::one_each;

/// The writes that one child still needs, and the version that the next expects.
struct Writes {
    id: ChildId,
    expected: Option<Version>,
    steps: VecDeque<Step>,
}

fn present(found: &Found) -> Present {
    let decode =
        |(_, body): &(_, Bytes)| Record::decode(body).map_or(Present::Unreadable, |it| Present::Found(it.into()));
    found.as_ref().map_or(Present::Absent, decode)
}

impl Archive {
    /// Checks that [`Archive::import`] would accept these records, and writes nothing.
    ///
    /// # Errors
    /// When the kind is unknown, a record cannot be read, occurs twice or is that of another child, or the store cannot hold a child.
    pub async fn check(&self, kind: &str, records: &[(ChildId, Bytes)]) -> Result<(), DurableError> {
        if kind == INBOX {
            return self.check_inbox(records).map(drop);
        }
        self.parts(kind, records, true).await.map(drop)
    }

    /// Like [`Durables::import`](crate::Durables::import). The records of a child must come in their order, in one call
    /// or in several. The child refuses calls from its first record until its last.
    ///
    /// # Errors
    /// The same as for `Durables::import`. After an error, begin again at a child's first record.
    pub async fn import(
        &self,
        kind: &str,
        records: &[(ChildId, Bytes)],
        replace: bool,
    ) -> Result<Imported, DurableError> {
        if kind == INBOX {
            return self.import_inbox(records, replace).await;
        }

        let mut parts = self.parts(kind, records, self.is_restoring()).await?;
        self.register_kind(kind).await?;
        self.fit_indexes(kind, &mut parts).await?;

        let mut parts = parts.into_iter().peekable();
        let mut imported = Imported::default();
        while parts.peek().is_some() {
            let mut ids = Vec::new();
            let mut batch = Vec::new();
            while let Some((id, part)) = parts.next_if(|(id, _)| ids.len() < BATCH && !ids.contains(id)) {
                ids.push(id);
                batch.push(part);
            }
            self.import_batch(kind, &ids, batch, replace, &mut imported).await?;
        }

        imported.differing.dedup();
        Ok(imported)
    }

    /// Removes these children with their keys and messages, as if they had never existed.
    ///
    /// # Errors
    /// When the hub does not hold [`Maintenance::Restore`], a child changes meanwhile, or the store fails.
    pub async fn erase(&self, kind: &str, ids: &[ChildId]) -> Result<(), DurableError> {
        self.require_kind(kind).await?;
        let terms = self.terms();
        if self.node().is_some() && !self.is_restoring() {
            return Err(invalid("only a restore erases children: delete them instead"));
        }
        if kind == INBOX {
            return self.erase_inbox(ids).await;
        }

        for ids in Vec::from_iter(BTreeSet::from_iter(ids).into_iter().cloned()).chunks(BATCH) {
            let writes = ids.iter().zip(self.load(kind, ids).await?).map(|(id, found)| Writes {
                id: id.clone(),
                steps: [terms.erase(present(&found), &mut || self.random())].into(),
                expected: found.map(|(version, _)| version),
            });
            if let Some(id) = self.write(kind, writes.collect()).await?.pop() {
                return Err(
                    DurableError::new(ErrorKind::Overloaded, "it has changed: try again").about(kind, id.as_str())
                );
            }
        }

        Ok(())
    }

    fn is_restoring(&self) -> bool {
        self.node()
            .is_some_and(|node| node.state.condition.maintenance() == Some(Maintenance::Restore))
    }

    async fn parts(
        &self,
        kind: &str,
        records: &[(ChildId, Bytes)],
        is_restore: bool,
    ) -> Result<Vec<(ChildId, Part)>, DurableError> {
        self.require_kind(kind).await?;

        let terms = self.terms();
        let mut seen = BTreeSet::new();
        let mut read = |id: &ChildId, bytes: &[u8]| {
            let sealed = unseal(kind, id.as_str(), bytes).map_err(invalid)?;
            let mut part = Part::decode(sealed.unwrap_or(bytes)).map_err(refused)?;
            if sealed.is_none() {
                part.renew_sender(|| self.random());
            }

            if is_restore {
                terms.prolong(&mut part);
            }
            if !seen.insert(id.clone()) && part.is_first() {
                return Err(invalid("it occurs twice: keep one of its records"));
            }

            terms.fit(part).map_err(invalid)
        };

        let about = |id: &ChildId, error: DurableError| error.about(kind, id.as_str());
        records
            .iter()
            .map(|(id, bytes)| Ok((id.clone(), read(id, bytes).map_err(|error| about(id, error))?)))
            .collect()
    }

    /// Gives the heads this node's index if they lack it, and takes theirs away if the store cannot hold one.
    async fn fit_indexes(&self, kind: &str, parts: &mut [(ChildId, Part)]) -> Result<(), DurableError> {
        let terms = self.terms();
        let rows = self.store.rows();
        let mut has_index = false;
        let store = rows.as_ref().and_then(|rows| rows.index()).filter(|_| terms.has_rows);
        let known = self.node().and_then(|node| Some((node, node.kind(kind).ok()?)));
        for (_, part) in parts {
            let End::Head(head, _) = &mut part.end else { continue };

            // A state that this release cannot index is imported as it is, and searches report it.
            if let Some((node, kind)) = known
                && let Ok(Some(index)) = newer_index(node, kind, head).await
            {
                head.index = Some(index);
            }

            head.index.take_if(|_| store.is_none());
            has_index |= head.index.is_some();
        }

        if has_index && let Some(store) = store {
            self.ask(store.prepare(&space(&self.hub, kind))).await?;
        }
        Ok(())
    }

    /// Imports one part for each of these distinct ids.
    async fn import_batch(
        &self,
        kind: &str,
        ids: &[ChildId],
        parts: Vec<Part>,
        replace: bool,
        imported: &mut Imported,
    ) -> Result<(), DurableError> {
        let terms = self.terms();
        let mut writes = Vec::new();
        let mut ending = BTreeSet::new();
        for ((id, part), found) in ids.iter().zip(parts).zip(self.load(kind, ids).await?) {
            let present = present(&found);
            let expected = found.map(|it| it.0);
            let is_last = part.head().is_some();
            let is_same = match (&present, expected) {
                (Present::Found(head), Some(version)) if !replace && !head.is_importing => {
                    self.holds(kind, id, (version, head), &part).await?
                }
                (Present::Unreadable, _) if !replace => false,
                _ => {
                    let missing = || invalid("its earlier records are missing: import it from its first record");
                    let steps = terms.import(part, present, &mut || self.random());
                    let steps = steps.ok_or_else(|| missing().about(kind, id.as_str()))?.into();
                    writes.push(Writes { id: id.clone(), expected, steps });
                    ending.extend(is_last.then_some(id));
                    continue;
                }
            };

            if is_last {
                imported.kept.push(id.clone());
            }
            if !is_same {
                imported.differing.push(id.clone());
            }
        }

        for id in self.write(kind, writes).await? {
            let was_ending = ending.remove(&id);
            if was_ending {
                imported.kept.push(id.clone());
            }
            imported.differing.push(id);
        }
        imported.written += ending.len();
        Ok(())
    }

    /// Whether the stored child has the same head as the part, and the same maps and logs within the part's range.
    async fn holds(
        &self,
        kind: &str,
        id: &ChildId,
        stored: (Version, &Record),
        part: &Part,
    ) -> Result<bool, DurableError> {
        if part.head().is_some_and(|head| !stored.1.matches(head, self.terms().expiry_ms)) {
            return Ok(false);
        }

        let end = if let End::More(mark) = &part.end { Some(&mark.from) } else { None };
        let end = end.filter(|from| area_of(from) == Area::Data);
        let is_within = |name: &Bytes| area_of(name) == Area::Data && end.is_none_or(|end| name < end);
        let mut start = Some(Mark { from: part.start.from.clone(), ..Mark::first(stored.0) });
        let mut wanted = data(&part.rows);
        while let Some(mark) = start.take().filter(|Mark { from, .. }| is_within(from)) {
            let Some(own) = self.read_part(kind, id, stored, mark).await? else { return Ok(false) };
            if !data(&own.rows)
                .filter(|(name, ..)| is_within(name))
                .all(|row| wanted.next() == Some(row))
            {
                return Ok(false);
            }

            start = if let End::More(mark) = own.end { Some(mark) } else { None };
        }

        Ok(wanted.next().is_none())
    }

    /// Carries out each child's writes in their order. Returns the children that another writer has changed.
    async fn write(&self, kind: &str, mut children: Vec<Writes>) -> Result<Vec<ChildId>, DurableError> {
        let mut conflicts = Vec::new();
        loop {
            let mut writes = Vec::new();
            children.retain_mut(|Writes { id, expected, steps }| {
                let step = steps.pop_front().filter(|(row, ..)| row.is_some() || expected.is_some());
                let Some((row, puts, index)) = step else { return false };
                let version = Version(self.random().to_le_bytes());
                let head = Write { key: self.key(kind, id), expected: expected.replace(version), version, row };
                writes.push(RowWrite { puts, index, ..head.into() });
                true
            });

            if writes.is_empty() {
                return Ok(conflicts);
            }

            let request = async {
                match self.store.rows().filter(|_| !writes.iter().all(RowWrite::is_plain)) {
                    Some(rows) => Ok(rows.write(&writes).await),
                    None => Ok(self.store.write(&Vec::from_iter(writes.iter().map(|it| it.head.clone()))).await),
                }
            };

            let unknown = |error| DurableError::from(error).perhaps(true);
            let written = self
                .ask(request)
                .await
                .and_then(|written| one_each(written, writes.len()))
                .map_err(unknown)?;

            for (child, written) in children.iter_mut().zip(written) {
                match written {
                    Written::Done => {}
                    Written::Conflict => {
                        child.steps.clear();
                        conflicts.push(child.id.clone());
                    }
                    Written::Unknown(error) => return Err(unknown(error)),
                }
            }
        }
    }
}
