//! The limits and settings under which a host works.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub_typed::core::Time;
use smol_str::{SmolStr, format_smolstr};

use super::control::SLACK;
use super::{Address, Now};
use crate::record::millis;
use crate::requests::Limits;
use crate::simulation::Sizes;
use crate::store::{Key, Profile};

/// How much memory the durable children of one hub may take on a node. Begin with the default, and change fields.
///
/// One child gets at most half of `waiting_bytes`. Among several kinds, one gets at most three quarters of each limit
/// for children that are at work. A busy node may exceed a limit by a 64th for a moment, and by one call or turn for
/// each thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Budget {
    /// How many children may be awake. Idle ones sleep early to make room, the least recently used first. Default
    /// 100,000.
    pub children: usize,
    /// How many bytes the awake children may take, counting each as 4.5 KB plus its record, its cached rows and its
    /// unwritten changes. Idle ones sleep early to stay below this, and to make room for the timers of sleeping ones.
    /// Default 256 MiB.
    pub bytes: usize,
    /// How many bytes of unanswered calls the node holds. Further calls are refused, and their callers retry. Default
    /// 64 MiB.
    pub waiting_bytes: usize,
}

impl Default for Budget {
    fn default() -> Self {
        Self { children: 100_000, bytes: 256 << 20, waiting_bytes: 64 << 20 }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Config {
    pub(crate) kinds: Vec<KindConfig>,
    pub(crate) budget: Budget,
    pub(crate) profile: Profile,
    pub(crate) sizes: Sizes,
    pub(crate) is_observed: bool,
    /// Whether to leave the rules unchecked although invariants are on, as in a benchmark.
    pub(crate) skips_audit: bool,
}

impl Config {
    pub(crate) fn is_audited(&self) -> bool {
        process_hub_core::__private::CHECKS_INVARIANTS && !self.skips_audit
    }

    pub(crate) fn kinds_with_activities(&self) -> impl Iterator<Item = usize> {
        self.kinds
            .iter()
            .enumerate()
            .filter(|(_, kind)| !kind.activities.is_empty())
            .map(|(at, _)| at)
    }

    pub(crate) fn policies(&self) -> impl Iterator<Item = &Policy> {
        self.kinds.iter().flat_map(|kind| &kind.activities)
    }

    /// The stripe of a shard's children.
    pub(crate) fn stripe(&self, shard: u8) -> usize {
        scatter(shard) / self.shards_of_stripe()
    }

    pub(super) fn place_in_stripe(&self, shard: u8) -> usize {
        scatter(shard) % self.shards_of_stripe()
    }

    /// How many shards of one kind a stripe has.
    pub(super) fn shards_of_stripe(&self) -> usize {
        (1_usize << u8::BITS).div_ceil(self.sizes.stripes)
    }

    pub(crate) fn key(&self, address: &Address) -> Key {
        Key { space: self.kinds[address.kind].space.clone(), id: address.id.clone() }
    }
}

/// Permutes the shards, so that a node uses many stripes whether it has neighbouring shards or every 16th.
fn scatter(shard: u8) -> usize {
    shard.wrapping_mul(167).into()
}

/// The constants of a [`Durable`](crate::Durable).
#[derive(Clone, Debug)]
pub(crate) struct KindConfig {
    pub(crate) name: &'static str,
    pub(crate) space: SmolStr,
    pub(crate) idle: Duration,
    pub(crate) turn_timeout: Duration,
    pub(crate) keep_keys: Duration,
    pub(crate) keep_events: Duration,
    pub(crate) uses_rows: bool,
    pub(crate) index_version: u32,
    pub(crate) attempts: Option<u32>,
    pub(crate) handles_rejections: bool,
    pub(crate) activities: Vec<Policy>,
}

/// The constants of an [`Activity`](crate::Activity).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Policy {
    pub(crate) name: &'static str,
    pub(crate) timeout: Duration,
    pub(crate) attempts: u32,
    pub(crate) backoff: Duration,
    pub(crate) at_once: usize,
    pub(crate) limits: Limits,
    /// Whether the kind handles each failed attempt.
    pub(crate) has_notices: bool,
}

#[cfg(test)]
impl Policy {
    pub(crate) const fn for_test(name: &'static str, timeout_s: u64, attempts: u32, at_once: usize) -> Self {
        let timeout = Duration::from_secs(timeout_s);
        let backoff = Duration::from_secs(1);
        let limits = Limits { rate: None, concurrency: None, is_paused: false };
        Self { name, timeout, attempts, backoff, at_once, limits, has_notices: false }
    }
}

impl KindConfig {
    pub(crate) fn needs_rows(&self) -> bool {
        self.uses_rows || self.index_version > 0 || !self.keep_events.is_zero()
    }
}

pub(crate) fn space(hub: &str, kind: &str) -> SmolStr {
    format_smolstr!("{hub}/{kind}")
}

/// The settings that a node learns from its store while it runs.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Settings {
    /// Whether the store has rows.
    pub(crate) has_rows: bool,
    /// The store's clock in milliseconds since 1970, and when this node has read it.
    pub(crate) clock: Option<(u64, Time)>,
    /// The retention of named keys that an operator has set, in the order of [`Config::kinds`].
    pub(crate) keep_keys: Vec<Option<Duration>>,
    /// The limits that an operator has set, by activity.
    pub(crate) limits: BTreeMap<String, Limits>,
    /// Whether no attempt may begin, because the children are about to move to another store.
    pub(crate) holds_attempts: bool,
}

impl Settings {
    /// The time by which keys and rows expire. Rule 40: it follows the wall clock, but at most twice as fast as time
    /// passes, so that a clock which jumps ahead erases nothing.
    pub(crate) fn expiry_ms(&self, now: Now) -> u64 {
        let latest = |(clock_ms, at): (u64, Time)| clock_ms.saturating_add(millis(now.time.since(at) * 2));
        self.clock.map_or(now.wall_ms, |clock| latest(clock).min(now.wall_ms))
    }

    /// The time from which a new key or event is kept. A node whose clock jumps back takes the store's clock back only
    /// with its next probe, and may crash before that. Its own time would then make them expire at once.
    pub(crate) fn kept_from_ms(&self, now: Now) -> u64 {
        self.clock
            .map_or(0, |(clock_ms, _)| clock_ms.saturating_sub(millis(SLACK)))
            .max(now.wall_ms)
    }

    pub(crate) fn overrides(&self, activity: &str) -> Limits {
        self.limits.get(activity).copied().unwrap_or_default()
    }

    pub(crate) fn keep_keys(&self, config: &Config, kind: usize) -> Duration {
        let own = config.kinds[kind].keep_keys;
        self.keep_keys
            .get(kind)
            .copied()
            .flatten()
            .map_or(own, |lowered| lowered.min(own))
    }
}
