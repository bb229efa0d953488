//! Well-behaved custom strategies that a simulation can pick at random, and their conversion to and from text, which
//! the core does not provide.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{
    Distribution, HubConfig, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{Member, NodeId};
use process_hub_core::spec::ChildSpec;
use process_hub_core::strategy::{Candidate, Distribute, Migrate, Replicate, Synchronize, Tolerate};

use super::{SECOND, micros};

/// A custom distribution: rendezvous hashing. The members with the highest hash for a child own it.
#[derive(Debug)]
pub(crate) struct Rendezvous;

impl Distribute for Rendezvous {
    fn name(&self) -> &'static str {
        "rendezvous"
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], _copies: usize) -> Vec<NodeId> {
        let drawn = |member: &Candidate| stable_hash(format!("{} at {}", child.id, member.node).as_bytes());
        let takes = members.iter().filter(|member| member.weight > 0);
        let mut ranked: Vec<_> = takes.map(|member| (drawn(member), &member.node)).collect();
        ranked.sort_unstable();
        // Return all members, not only `_copies`: some may lack a required label.
        ranked.into_iter().rev().map(|(_, node)| node.clone()).collect()
    }
}

/// A custom redundancy: one copy per two members, at least one and at most three.
#[derive(Debug)]
pub(crate) struct CopyPerTwoMembers {
    pub(crate) model: Model,
    pub(crate) signal: Signal,
}

const MODELS: [Model; 2] = [Model::ActiveActive, Model::ActivePassive];
const SIGNALS: [Signal; 4] = [Signal::None, Signal::Active, Signal::Passive, Signal::All];

impl CopyPerTwoMembers {
    /// Decodes a strategy from its `version()`, which encodes the model and the signal. `None` if the number is out of
    /// range.
    fn numbered(version: usize) -> Option<Self> {
        let model = MODELS.get(version / SIGNALS.len())?;
        let signal = SIGNALS[version % SIGNALS.len()];
        Some(Self { model: *model, signal })
    }
}

impl Replicate for CopyPerTwoMembers {
    fn name(&self) -> &'static str {
        "every-second"
    }

    fn version(&self) -> u32 {
        let of = |found: Option<usize>| u32::try_from(found.unwrap_or(0)).unwrap_or(0);
        let model = of(MODELS.iter().position(|model| *model == self.model));
        model * 4 + of(SIGNALS.iter().position(|signal| *signal == self.signal))
    }

    fn copies(&self, members: usize) -> usize {
        (members / 2).clamp(1, 3)
    }

    fn model(&self) -> Model {
        self.model
    }

    fn signal(&self) -> Signal {
        self.signal
    }
}

/// A custom partition rule: a side serves while it has more members than it has lost.
#[derive(Debug)]
pub(crate) struct MoreThanLost;

impl Tolerate for MoreThanLost {
    fn name(&self) -> &'static str {
        "more-than-lost"
    }

    fn holds(&self, members: &[Member], lost: &[Member]) -> bool {
        members.len() > lost.len()
    }
}

/// A custom synchronization: each member forwards changes to the next `fanout` members by name, wrapping around.
#[derive(Debug)]
pub(crate) struct ForwardToNext {
    pub(crate) sync_interval: Duration,
    pub(crate) fanout: usize,
}

impl Synchronize for ForwardToNext {
    fn name(&self) -> &'static str {
        "in-line"
    }

    fn version(&self) -> u32 {
        u32::try_from(self.fanout).unwrap_or(u32::MAX)
    }

    fn sync_interval(&self) -> Duration {
        self.sync_interval
    }

    fn recipients(&self, teller: &Candidate, change: u64, open: &[Candidate]) -> Vec<NodeId> {
        let after = open.iter().skip_while(|other| other.node < teller.node);
        // Every fifth change is sent to no member, so the periodic comparison of registries (anti-entropy) has to
        // deliver it.
        let most = if change % 5 == 4 { 0 } else { self.fanout };
        after.chain(open).take(most).map(|other| other.node.clone()).collect()
    }
}

/// A custom migration: the parity of a child's hash selects one of two migration modes.
#[derive(Debug)]
pub(crate) struct ByParity {
    pub(crate) modes: [usize; 2],
}

/// The strategy name of [`ByParity`].
const NAME: &str = "by-parity";

/// The migration modes that [`ByParity`] chooses from.
const MODES: [Migration; 4] = [
    Migration::ColdSwap { handover: false, state_ttl: TTL, state_query_timeout: QUERY },
    Migration::ColdSwap { handover: true, state_ttl: TTL, state_query_timeout: QUERY },
    Migration::HotSwap {
        handover: false,
        state_query_timeout: QUERY,
        child_migration_timeout: LIMIT,
        retention: QUERY,
    },
    Migration::HotSwap {
        handover: true,
        state_query_timeout: QUERY,
        child_migration_timeout: LIMIT,
        retention: QUERY,
    },
];
const TTL: Duration = Duration::from_millis(2_500);
const QUERY: Duration = Duration::from_millis(400);
const LIMIT: Duration = Duration::from_millis(1_500);

impl ByParity {
    /// The number of distinct `ByParity` strategies.
    pub(crate) const COUNT: usize = MODES.len() * MODES.len();

    /// The strategy with this number, which must be below [`ByParity::COUNT`].
    pub(crate) fn numbered(number: usize) -> Option<Self> {
        (number < Self::COUNT).then_some(Self { modes: [number / MODES.len(), number % MODES.len()] })
    }

    fn number(&self) -> usize {
        self.modes[0] * MODES.len() + self.modes[1]
    }
}

impl Migrate for ByParity {
    fn name(&self) -> &'static str {
        NAME
    }

    fn version(&self) -> u32 {
        u32::try_from(self.number()).unwrap_or(u32::MAX)
    }

    fn way(&self, child: &ChildSpec) -> Migration {
        MODES[self.modes[usize::from(stable_hash(child.id.as_str().as_bytes()) & 1 == 1)]].clone()
    }
}

/// The migration modes that a hub's children may use. For an unknown custom strategy, all of [`MODES`].
pub(crate) fn migration_modes(hub: &HubConfig) -> Vec<Migration> {
    let Migration::Custom(own) = &hub.migration else { return vec![hub.migration.clone()] };
    let known = Some(own).filter(|own| own.name() == NAME);
    let known = known.and_then(|own| ByParity::numbered(usize::try_from(own.version()).ok()?));
    known.map_or(MODES.to_vec(), |own| own.modes.map(|way| MODES[way].clone()).to_vec())
}

/// The longest time that one child's handover takes, in microseconds, including the wait before a retry.
pub(crate) fn max_handover_time(migration: &Migration) -> u64 {
    const RETRY_DELAY: u64 = SECOND;

    match migration {
        Migration::ColdSwap { handover: true, state_ttl, state_query_timeout } => {
            2 * micros(*state_query_timeout) + micros(*state_ttl) + RETRY_DELAY
        }
        Migration::HotSwap { handover: true, state_query_timeout, child_migration_timeout, retention } => {
            2 * micros(*state_query_timeout) + micros(*child_migration_timeout + *retention) + RETRY_DELAY
        }
        _ => 0,
    }
}

/// The hub's custom strategies as (field, text) pairs that [`parse_field`] parses.
pub(crate) fn to_fields(hub: &HubConfig) -> Vec<(&'static str, String)> {
    let mut texts = Vec::new();
    if let Distribution::Custom(own) = &hub.distribution {
        texts.push(("distribution", own.name().to_owned()));
    }
    if let Redundancy::Custom(own) = &hub.redundancy {
        texts.push(("redundancy", format!("{} {}", own.name(), own.version())));
    }

    if let Migration::Custom(own) = &hub.migration {
        texts.push(("migration", format!("{} {}", own.name(), own.version())));
    }
    if let Partition::Custom(own) = &hub.partition {
        texts.push(("partition", own.name().to_owned()));
    }

    if let Synchronization::Custom(own) = &hub.synchronization {
        let interval = own.sync_interval().as_micros();
        texts.push(("synchronization", format!("{} {} {interval}", own.name(), own.version())));
    }

    texts
}

/// Parses one field written by [`to_fields`]. Returns false if the text names no custom strategy.
pub(crate) fn parse_field(hub: &mut HubConfig, field: &str, text: &str) -> bool {
    let words: Vec<&str> = text.split(' ').collect();
    match (field, &words[..]) {
        ("distribution", ["rendezvous"]) => hub.distribution = Distribution::Custom(Arc::new(Rendezvous)),
        ("redundancy", ["every-second", version]) => {
            let Some(own) = version.parse().ok().and_then(CopyPerTwoMembers::numbered) else { return false };
            hub.redundancy = Redundancy::Custom(Arc::new(own));
        }
        ("migration", [NAME, version]) => {
            let Some(own) = version.parse().ok().and_then(ByParity::numbered) else { return false };
            hub.migration = Migration::Custom(Arc::new(own));
        }
        ("partition", ["more-than-lost"]) => hub.partition = Partition::Custom(Arc::new(MoreThanLost)),
        ("synchronization", ["in-line", most, micros]) => {
            let (Ok(most), Ok(micros)) = (most.parse(), micros.parse()) else { return false };
            let own = ForwardToNext { sync_interval: Duration::from_micros(micros), fanout: most };
            hub.synchronization = Synchronization::Custom(Arc::new(own));
        }
        _ => return false,
    }

    true
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::names::hub_id;

    #[test]
    fn custom_strategies_round_trip_as_text() {
        for version in 0..MODELS.len() * SIGNALS.len() {
            let mut hub = HubConfig::new(hub_id());
            let redundancy = CopyPerTwoMembers::numbered(version).expect("there is one");
            hub.distribution = Distribution::Custom(Arc::new(Rendezvous));
            hub.migration = Migration::Custom(Arc::new(ByParity::numbered(2 * version).expect("there is one")));
            hub.redundancy = Redundancy::Custom(Arc::new(redundancy));
            hub.partition = Partition::Custom(Arc::new(MoreThanLost));

            let own = ForwardToNext { sync_interval: Duration::from_micros(123_456), fanout: version };
            hub.synchronization = Synchronization::Custom(Arc::new(own));

            let mut again = HubConfig::new(hub_id());
            assert!(to_fields(&hub).iter().all(|(field, text)| parse_field(&mut again, field, text)));
            assert_eq!(hub, again);
            assert_eq!(migration_modes(&hub), migration_modes(&again));
            assert_eq!(hub.redundancy.model(), again.redundancy.model());
            assert_eq!(hub.synchronization.sync_interval(), again.synchronization.sync_interval());
        }

        let hub = HubConfig::new(hub_id());
        assert_eq!(to_fields(&hub), []);

        for (field, text) in hub.fields() {
            assert!(!parse_field(&mut hub.clone(), &field, &text), "{field} {text}");
        }
    }
}
