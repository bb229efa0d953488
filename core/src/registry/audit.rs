//! Recomputes the registry's counters and digests, so that simulations can check them.

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

use super::{Key, Record, Registry};

fn check_equal<T: PartialEq + Debug>(label: &str, kept: T, found: T) -> Result<(), String> {
    if kept == found {
        Ok(())
    } else {
        Err(format!("{label}: stored {kept:?}, but recomputed {found:?}"))
    }
}

impl Registry {
    /// Recomputes every cached counter and digest, and compares it with the stored value.
    ///
    /// # Errors
    /// Describes the first inconsistency.
    pub fn audit(&self) -> Result<(), String> {
        let records = || self.records.iter().map(|(_, record)| record);
        check_equal("declared children", self.declared_count, records().filter(|record| record.is_declared()).count())?;

        let starts = || records().flat_map(Record::starts);
        check_equal(
            "constrained starts",
            self.constrained_start_count,
            starts().filter(|start| start.is_constrained()).count(),
        )?;
        check_equal("empty records", 0, records().filter(|record| record.is_empty()).count())?;

        let mut carried = alloc::vec![0_u32; self.origins.ref_counts().len()];
        let mut rows = alloc::vec![0_usize; self.hosts.len()];
        let dots = starts()
            .map(|start| start.dot)
            .chain(records().flat_map(Record::rows).map(super::Row::dot));
        for dot in dots {
            carried[usize::from(dot.origin())] += 1;
        }

        for row in records().flat_map(Record::rows) {
            rows[row.host as usize] += 1;
        }
        check_equal("rows of hosts", (0..).zip(&self.hosts).map(|(at, _)| self.host_row_count(at)).collect(), rows)?;
        check_equal("reference counts of origins", self.origins.ref_counts(), carried)?;

        if !self.origins.is_consistent() {
            return Err("indices of origins are lost, or given twice".into());
        }

        for (key, record) in self.records.iter() {
            self.audit_record(key, record)?;
        }

        let mut fresh = self.clone();
        fresh.root_digest = 0;
        fresh.bucket_digests = alloc::vec![0; self.bucket_digests.len()];
        fresh.metadata_digests = Default::default();

        for (key, record) in self.records.iter() {
            for start in record.starts() {
                fresh.update_digests(key, start.dot, true);
            }
            for start in record.starts() {
                fresh.update_metadata_digests(key, start.dot, true);
            }
        }

        check_equal("the digests of metadata", &self.metadata_digests, &fresh.metadata_digests)?;
        check_equal("the digest", self.root_digest, fresh.root_digest)
    }

    fn audit_record(&self, key: &Key, record: &Record) -> Result<(), String> {
        let starts: Vec<_> = record.starts().iter().map(|start| start.dot).collect();
        let ranks: Vec<_> = starts.iter().map(|dot| self.rank(*dot)).collect();
        if !ranks.is_sorted() || ranks.len() != ranks.iter().collect::<BTreeSet<_>>().len() {
            return Err(format!("{}: its starts are not in their order: {ranks:?}", key.id));
        }

        match starts.into_iter().find(|dot| !self.seen.covers(*dot)) {
            Some(dot) => Err(format!("{}: its start {:?} does not count as seen", key.id, self.rank(dot))),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::sync::Arc;

    use super::super::{Context, Dot, ME, Row};
    use super::*;
    use crate::id::{Boot, ChildId, Kind, Member, NodeId};
    use crate::spec::ChildSpec;

    /// A registry with one child that has two concurrent starts, one of which has a local instance.
    fn registry() -> (Registry, Key, Dot) {
        let [me, other] = ["a", "b"].map(|node| Member { node: NodeId::new(node).unwrap(), boot: Boot(1) });
        let mut registry = Registry::new(me.clone(), Boot(1));
        let id = ChildId::new("x").unwrap();
        let spec = Arc::new(ChildSpec::new(id.clone(), Kind::new("k").unwrap(), Vec::new()));
        let key = Key::new(&id);
        let dots = [me, other].map(|by| Dot::new(registry.intern_origin(&by).unwrap(), 1));
        for dot in dots {
            registry.declare(&key, dot, spec.clone());
        }

        registry.put_row(&key, Row::new(ME, dots[0], 1, 0, 1));
        (registry, key, dots[0])
    }

    #[test]
    fn audit_detects_every_inconsistency() {
        type Corruption = fn(&mut Registry, &Key, Dot);

        let corruptions: [(&str, Corruption); 8] = [
            ("declared children", |registry, _, _| registry.declared_count += 1),
            ("constrained starts", |registry, _, _| registry.constrained_start_count += 1),
            ("empty records", |registry, _, _| {
                registry
                    .records
                    .insert(Key::new(&ChildId::new("y").unwrap()), Record::default());
            }),
            ("rows of hosts", |registry, _, _| registry.override_row_count(ME, 2)),
            ("reference counts of origins", |registry, _, dot| registry.origins.add_ref(dot)),
            ("not in their order", |registry, key, _| {
                let starts = &mut registry.records.get_mut(key).unwrap().starts;
                let first = starts.take(|_| true).unwrap();
                starts.push(first);
            }),
            ("does not count as seen", |registry, _, _| registry.seen = Context::default()),
            ("the digest", |registry, _, _| registry.root_digest ^= 1),
        ];
        let (sound, key, dot) = registry();
        assert_eq!(sound.audit(), Ok(()));

        for (label, corrupt) in corruptions {
            let mut registry = sound.clone();
            corrupt(&mut registry, &key, dot);
            let found = registry.audit().unwrap_err();
            assert!(found.contains(label), "{label}: {found}");
        }
    }
}
