//! Values drawn from a fuzzer's bytes. Names come from a small set, so that a drawn name often exists. Numbers are
//! small, extreme, or values that the node has used.

use alloc::vec::Vec;
use core::fmt::Display;
use core::time::Duration;

#[cfg(panic = "unwind")]
use super::failure::Story;
use crate::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use crate::id::{Boot, ChildId, HubId, Kind, Member, NodeId};
use crate::spec::{ChildSpec, Labels, Restart, Role};

/// A source of random values: the fuzzer's bytes for one run, and the numbers that the node has used in that run.
#[derive(Debug)]
pub struct Draw<'a> {
    bytes: &'a [u8],
    pub(super) acts: usize,
    is_over: bool,
    #[cfg(panic = "unwind")]
    story: Story,
    shown: Vec<u64>,
    /// The values from which boots are drawn.
    boots: &'static [u64],
}

/// Boundary values that may overflow or be mistaken for a sentinel.
const EDGE_VALUES: [u64; 8] =
    [u64::MAX, u64::MAX - 1, i64::MAX as u64, 1 << 62, 1 << 48, (1 << 48) - 1, u32::MAX as u64, (u32::MAX as u64) + 1];

/// The boots to draw from. `Boot::MAX` must stay last, because `with_room_for_boots` cuts it off.
const BOOTS: [u64; 11] = [1, 1, 1, 1, 2, 3, 0, 1 << 40, 1 << 62, u64::MAX, (1 << 62) - 1];

impl<'a> Draw<'a> {
    /// Draws from `bytes`. Once they are used up, every further byte is zero.
    pub fn new(bytes: &'a [u8]) -> Self {
        Self {
            bytes,
            acts: 0,
            is_over: false,
            #[cfg(panic = "unwind")]
            story: Story::default(),
            shown: Vec::new(),
            boots: &BOOTS,
        }
    }

    /// Like [`Draw::new`], but never draws [`Boot::MAX`], which no later incarnation could supersede.
    pub fn with_room_for_boots(bytes: &'a [u8]) -> Self {
        Self { boots: &BOOTS[..BOOTS.len() - 1], ..Self::new(bytes) }
    }

    /// Whether nothing is left to draw from.
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }

    /// Adds an act to the list that a panic prints. Call this after drawing an act of your own, and before carrying it
    /// out. Only a failure formats `words`.
    pub fn note(&mut self, words: impl Display + Send + 'static) {
        #[cfg(panic = "unwind")]
        self.story.add(self.bytes.len(), words);
        #[cfg(not(panic = "unwind"))]
        drop(words);
    }

    /// Counts the next act. Returns false instead once the bytes are used up, or after `most` acts.
    pub(super) fn begin_act(&mut self, most: usize) -> bool {
        let begins = !self.is_empty() && self.acts < most;
        self.acts += usize::from(begins);
        if !begins && !self.is_over {
            self.is_over = true;
            self.note("The acts are over.");
        }
        begins
    }

    /// Remembers a number that the node has used, so that [`Draw::number`] can return it later.
    pub fn show(&mut self, number: u64) {
        const MAX_SHOWN: usize = 16;

        if !self.shown.contains(&number) {
            if self.shown.len() == MAX_SHOWN {
                self.shown.remove(0);
            }
            self.shown.push(number);
        }
    }

    /// The next byte.
    pub fn byte(&mut self) -> u8 {
        self.bytes.split_off_first().copied().unwrap_or(0)
    }

    /// Draws a number below `end`. `end` must be at most 256.
    pub fn below(&mut self, end: usize) -> usize {
        usize::from(self.byte()) % end.max(1)
    }

    /// True or false.
    pub fn coin(&mut self) -> bool {
        self.byte() & 1 == 1
    }

    /// Picks one element of `of`, which must not be empty.
    pub fn one<T: Clone>(&mut self, of: &[T]) -> T {
        of[self.below(of.len())].clone()
    }

    /// Draws a list of up to two elements, each produced by `one`. The list is often empty.
    pub fn some<T>(&mut self, mut one: impl FnMut(&mut Self) -> T) -> Vec<T> {
        let count = self.below(4).saturating_sub(1);
        (0..count).map(|_| one(self)).collect()
    }

    /// Takes up to `most` of the fuzzer's bytes unchanged.
    pub fn raw(&mut self, most: usize) -> Vec<u8> {
        let len = self.below(most + 1).min(self.bytes.len());
        self.bytes.split_off(..len).unwrap_or_default().to_vec()
    }

    /// Draws a number that is small, remembered by [`Draw::show`], a boundary value, or arbitrary.
    pub fn number(&mut self) -> u64 {
        match self.byte() {
            small @ 0..=143 => u64::from(small % 6),
            known @ 144..=215 if !self.shown.is_empty() => self.shown[usize::from(known) % self.shown.len()],
            edge @ 216..=239 => EDGE_VALUES[usize::from(edge) % EDGE_VALUES.len()],
            _ => u64::from_le_bytes([(); 8].map(|()| self.byte())),
        }
    }

    /// Like [`Draw::number`], truncated to 32 bits.
    pub fn short(&mut self) -> u32 {
        u32::try_from(self.number() & u64::from(u32::MAX)).unwrap_or(u32::MAX)
    }

    /// Draws a request timeout of up to ten seconds.
    pub fn span(&mut self) -> Duration {
        let spans = [0, 1, 50, 500, 2_000, 10_000].map(Duration::from_millis);
        self.one(&spans)
    }

    /// One of `n1` to `n4`.
    pub fn node(&mut self) -> NodeId {
        let names = ["n1", "n2", "n3", "n4"];
        name(self.one(&names))
    }

    /// Draws a boot: most often 1, sometimes an extreme value.
    pub fn boot(&mut self) -> Boot {
        Boot(self.one(self.boots))
    }

    /// Draws a member: a node name and an incarnation number.
    pub fn member(&mut self) -> Member {
        Member { node: self.node(), boot: self.boot() }
    }

    /// One of `c0` to `c3`.
    pub fn child(&mut self) -> ChildId {
        let names = ["c0", "c1", "c2", "c3"];
        let name = self.one(&names);
        ChildId::new(name).expect("a name")
    }

    /// Up to two labels.
    pub fn labels(&mut self) -> Labels {
        let sets: [&[&str]; 4] = [&[], &[], &["l"], &["l", "m"]];
        self.one(&sets).iter().collect()
    }

    /// Active or passive.
    pub fn role(&mut self) -> Role {
        if self.coin() { Role::Active } else { Role::Passive }
    }

    /// Draws a child spec that has `args` as its arguments.
    pub fn spec(&mut self, args: Vec<u8>) -> ChildSpec {
        let kind = Kind::new("k").expect("a name");
        let restart = self.one(&[Restart::Permanent, Restart::Permanent, Restart::Transient, Restart::Temporary]);
        let mut spec = ChildSpec::new(self.child(), kind, args).restart(restart);
        spec.requires = self.labels();
        spec
    }

    /// Draws a valid hub configuration.
    pub fn config(&mut self) -> HubConfig {
        let mut config = HubConfig::new(hub());
        let balancer = LoadBalancer { push_interval: Duration::from_secs(2), ..LoadBalancer::default() };
        config.distribution = self.one(&[
            Distribution::ConsistentHashing,
            Distribution::ConsistentHashing,
            Distribution::Guided,
            Distribution::CentralizedLoadBalancer(balancer),
        ]);

        config.migration = self.one(&[
            Migration::cold_swap().without_handover(),
            Migration::hot_swap().without_handover(),
            Migration::cold_swap().with_handover(),
            Migration::hot_swap().with_handover(),
            Migration::Autonomous,
        ]);

        let passive =
            Redundancy::Replication { factor: Factor::ClusterSize, model: Model::ActivePassive, signal: Signal::All };
        if !config.migration.hands_over() {
            config.redundancy = self.one(&[Redundancy::Singularity, Redundancy::replication(2), passive]);
        }

        let sync_interval = Duration::from_secs(2);
        config.synchronization = self.one(&[
            Synchronization::PubSub { sync_interval },
            Synchronization::Gossip { sync_interval, recipients: 1 },
        ]);
        config.partition = self.one(&[
            Partition::Divergence,
            Partition::StaticQuorum { quorum_size: 2, startup_confirm: true },
            Partition::StaticQuorum { quorum_size: 2, startup_confirm: false },
            Partition::DynamicQuorum { quorum_size: 60, threshold_time: Duration::from_secs(5) },
            Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true },
            Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: false },
        ]);

        config.first_start = self.coin();
        config.max_restarts = 3;
        config.barrier_timeout = Duration::from_secs(1);
        config
    }
}

/// The name of the only hub in these tests.
pub fn hub() -> HubId {
    HubId::new("h").expect("a name")
}

/// Makes a node name from `text`. Panics if it is not a valid name.
pub fn name(text: &str) -> NodeId {
    NodeId::new(text).expect("a name")
}
