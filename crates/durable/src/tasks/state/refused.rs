//! The children whose stored states this node's release has refused, until the other members were asked about them.

use std::collections::BTreeSet;
use std::sync::Mutex;

use crate::locks::lock;
use crate::machine::Address;

/// Each child costs every member a read in each round. A bad release refuses many, and one of them is proof enough.
const MOST_OF_A_KIND: usize = 4;

pub(crate) struct Refused {
    since_ms: u64,
    children: Mutex<BTreeSet<Address>>,
}

impl Refused {
    pub(super) fn new(wall_ms: u64) -> Self {
        Self { since_ms: wall_ms, children: Mutex::default() }
    }

    /// When this node's release began to run, by the wall clock.
    pub(crate) fn since_ms(&self) -> u64 {
        self.since_ms
    }

    pub(crate) fn add(&self, child: &Address) {
        let mut children = lock(&self.children);
        if children.iter().filter(|other| other.kind == child.kind).count() < MOST_OF_A_KIND {
            children.insert(child.clone());
        }
    }

    pub(crate) fn take(&self) -> BTreeSet<Address> {
        std::mem::take(&mut lock(&self.children))
    }
}
