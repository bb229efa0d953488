//! Indexes. Nodes have releases with different versions of the index, or none. The oracle `index` demands that a search
//! equals a scan of the stored states, unless it reports that children lack the index.

use std::sync::Arc;

use rand::RngExt;

use super::SECOND;
use super::callbacks::{Stamp, stamp};
use super::world::{Boot, World};
use crate::index::{Hit, Index, Search};
use crate::machine::Address;
use crate::record::{Order, Record};
use crate::store::{RowWrite, Version, Write};

/// The version of the latest release.
pub(super) const LATEST: u32 = 2;

/// Many states have equal values, and some lack one.
fn index(version: u32, state: Stamp) -> Arc<Index> {
    let mut index = Index::new(version);
    index.integer("n", (state % (version + 1)).into());
    if state.is_multiple_of(2) {
        index.text("t", "even");
    }
    Arc::new(index)
}

impl World {
    /// The index that a node's release derives from a state.
    pub(super) fn index_order(&self, boot: Boot, address: &Address, state: Stamp) -> Option<Order> {
        let version = self.setting.config.kinds[address.kind].index_version.min((boot % 5) as u32);
        (version > 0).then(|| Order::Index(index(version, state)))
    }

    /// Reindexes all children while they work, as `handle::searching` does.
    pub(super) fn reindex(&mut self) {
        for address in self.setting.children.clone() {
            let key = self.setting.config.key(&address);
            let kind = &self.setting.config.kinds[address.kind];
            let is_enabled = kind.index_version > 0;
            let is_outdated = |head: &Record| head.index.as_ref().is_none_or(|index| index.version() != LATEST);
            let Some(head) = self.store.record(&key).filter(|head| is_enabled && is_outdated(head)) else { continue };
            let Some(index) = head.state.as_ref().map(|state| index(LATEST, stamp(&state.bytes))) else { continue };

            let row = Record { index: Some(index.clone()), ..head }.row(0);
            let head = Write {
                expected: self.store.version(&key),
                key,
                version: Version(self.random.random()),
                row,
            };

            let delay = self.draw(0..=SECOND);
            self.after(delay, move |world| _ = world.store.write(&RowWrite { index: Some(index), ..head.into() }));
        }
    }

    pub(super) fn check_index(&self, kind: usize) {
        let config = &self.setting.config;
        if config.kinds[kind].index_version == 0 {
            return;
        }

        let mut scan = Vec::new();
        let mut is_outdated = false;
        for address in self.setting.children.iter().filter(|address| address.kind == kind) {
            let Some(Record { state: Some(state), index: stored, .. }) = self.store.record(&config.key(address)) else {
                continue;
            };
            let derived = stored.map(|stored| index(stored.version(), stamp(&state.bytes)));
            is_outdated |= derived.as_ref().is_none_or(|index| index.version() != LATEST);
            scan.extend(derived.map(|index| Hit { id: address.id.clone(), values: index.values().clone() }));
        }

        scan.sort_by_key(|hit| (hit.values["n"].clone(), hit.id.clone()));
        let mut next = Some(Search::range("n", 0..).limit(scan.len() / 2 + 1).partial());
        let mut found = Vec::new();
        while let Some(search) = next {
            let read = search.read(config.kinds[kind].space.clone(), LATEST).unwrap();
            let page = search.page(self.store.index.search(&read), config, kind).unwrap();
            check!("index", page.is_partial == is_outdated, "a search is partial: {}", page.is_partial);
            found.extend(page.hits);
            next = page.next.map(|cursor| search.after(cursor));
        }
        check!("index", found == scan, "a search finds {found:?}, and a scan {scan:?}");
    }
}
