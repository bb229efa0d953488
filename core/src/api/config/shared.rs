//! The settings that nodes must agree on to share a hub. All others may differ, so they can be changed node by node.

use alloc::format;
use alloc::string::String;
use alloc::string::ToString;
use alloc::sync::Arc;
use alloc::vec::Vec;

use smol_str::SmolStr;

use super::stored::{shorten, shorten_all, spell_out_stored};
use super::{
    ConfigError, Distribution, HubConfig, LoadBalancer, Migration, Partition, Redundancy, Signal, Synchronization,
};
use crate::api::status::Difference;
use crate::util::hash::stable_hash;

impl HubConfig {
    /// The settings that all members of a hub must agree on, as (field name, value as text): where children run, how
    /// many copies run, how they move, how changes spread, and which side serves during a partition. The text of a
    /// strategy includes only the options that affect these decisions.
    ///
    /// Under a quorum with leases (time-limited permissions to serve), a node that takes over children relies on the
    /// timeouts of the node that ran them before. Members must therefore agree on those timeouts too, but only under
    /// such a quorum.
    #[must_use]
    pub fn shared_fields(&self) -> Vec<(SmolStr, SmolStr)> {
        let field = |name: &str, value: String| (SmolStr::new(name), SmolStr::new(value));
        let mut shared = alloc::vec![
            field("distribution", self.distribution.without_local_options().to_string()),
            field("redundancy", self.redundancy.without_local_options().to_string()),
            field("migration", self.migration_in_effect().without_local_options().to_string()),
            field("synchronization", self.synchronization.without_local_options().to_string()),
            field("partition", self.partition.without_local_options().to_string()),
        ];

        if self.partition.is_leased() {
            shared.extend([
                field("lease", format!("{:?}", self.lease)),
                field("stop_timeout", format!("{:?}", self.stop_timeout)),
                field("pause_bound", format!("{:?}", self.pause_bound)),
                field("clock_drift_ppm", self.clock_drift_ppm.to_string()),
            ]);
        }

        shared
    }

    /// A setting's value as stored text. For a shared setting, that lacks the options that are local to a node.
    pub(crate) fn value_of(&self, name: &str) -> Option<SmolStr> {
        value_of(&self.shared_fields(), name)
            .cloned()
            .or_else(|| value_of(&self.fields(), name).cloned())
            .map(shorten)
    }

    /// This configuration with several shared fields set from stored text. `None` if the result is invalid.
    pub(crate) fn with_values<'a>(&self, fields: impl IntoIterator<Item = &'a Field>) -> Option<Self> {
        let mut config = self.clone();
        fields
            .into_iter()
            .try_for_each(|(name, value)| config.set(name, &spell_out_stored(value)))
            .ok()?;
        config.synchronization.keep_sync_interval(&self.synchronization);
        config.check_change().is_ok().then_some(config)
    }

    /// Checks a change of a running hub. Such a change never turns handover off as a side effect.
    fn check_change(&self) -> Result<(), ConfigError> {
        if self.migration.hands_over() && !self.hands_over() {
            let problem = format!(
                "handover moves the state of one copy: use singularity, or first set migration={}",
                self.migration_in_effect().without_local_options()
            );
            return Err(ConfigError::new("redundancy", &self.redundancy, &problem));
        }

        self.check()
    }

    /// This configuration with one shared field set from an operator's text.
    pub(crate) fn with_shared(&self, name: &str, value: &str) -> Result<Self, ConfigError> {
        let mut config = self.clone();
        if name == "migration" && self.redundancy.is_several() {
            // Replicas have no handover, so here it is off unless the operator asks for it, as in stored text.
            config.set(name, &spell_out_stored(value))?;
        } else {
            config.set(name, value)?;
        }
        config.check_change()?;

        let shared = config.shared_fields();
        let all = config.fields();
        let field = Self::SETTINGS
            .iter()
            .chain(Self::LOCAL_SETTINGS)
            .find(|known| **known == name)
            .unwrap_or(&"hub");

        let problem = match value_of(&shared, name) {
            None => "each node has its own value here: restart the nodes with it, one by one".to_string(),
            Some(text) if Some(text) != value_of(&all, name) => {
                format!(
                    "each node has its own value of these options: set `{text}`, and restart the nodes with the rest"
                )
            }
            Some(_) if shared == self.shared_fields() => return Ok(self.clone()),
            Some(_) => {
                config.synchronization.keep_sync_interval(&self.synchronization);
                return Ok(config);
            }
        };
        Err(ConfigError::new(field, value, &problem))
    }

    pub(crate) fn becomes_guided(&self, next: &HubConfig) -> bool {
        next.distribution == Distribution::Guided && self.distribution != Distribution::Guided
    }
}

/// Each strategy's `without_local_options` resets the node-local options to their defaults, which the text form omits.
impl Distribution {
    /// Resets the load balancer's options, which may differ between nodes: each node picks its own reporting interval,
    /// and the leader scores the nodes' load with its own options.
    fn without_local_options(&self) -> Self {
        match self {
            Distribution::CentralizedLoadBalancer(_) => Distribution::CentralizedLoadBalancer(LoadBalancer::default()),
            other => other.clone(),
        }
    }
}

impl Redundancy {
    /// Resets `signal`, which may differ between nodes: each node decides whether to notify its copies of their roles.
    fn without_local_options(&self) -> Self {
        match self {
            Redundancy::Replication { factor, model, .. } => {
                Redundancy::Replication { factor: *factor, model: *model, signal: Signal::default() }
            }
            other => other.clone(),
        }
    }
}

impl Migration {
    /// Resets the timeouts. They may differ between nodes, because a node that gives up on a move notifies the other
    /// node involved.
    fn without_local_options(&self) -> Self {
        let usual = match self {
            Migration::ColdSwap { .. } => Migration::cold_swap(),
            Migration::HotSwap { .. } => Migration::hot_swap(),
            other => return other.clone(),
        };
        if self.hands_over() { usual } else { usual.without_handover() }
    }
}

impl Synchronization {
    /// Keeps the `sync_interval` of `before`, because the interval is local and survives a change of strategy.
    fn keep_sync_interval(&mut self, before: &Self) {
        if let Synchronization::PubSub { sync_interval } | Synchronization::Gossip { sync_interval, .. } = self {
            *sync_interval = before.sync_interval();
        }
    }

    /// Resets `sync_interval` and the number of gossip recipients, which may differ between nodes.
    fn without_local_options(&self) -> Self {
        match self {
            Synchronization::PubSub { .. } => Synchronization::default(),
            Synchronization::Gossip { .. } => Synchronization::gossip(),
            other @ Synchronization::Custom(_) => other.clone(),
        }
    }
}

impl Partition {
    /// Resets `threshold_time`, which may differ between nodes: nodes report how long ago each member was lost, so
    /// every node can apply its own threshold.
    fn without_local_options(&self) -> Self {
        match self {
            Partition::DynamicQuorum { quorum_size, .. } => Partition::DynamicQuorum {
                quorum_size: *quorum_size,
                threshold_time: Partition::DEFAULT_THRESHOLD_TIME,
            },
            other => other.clone(),
        }
    }
}

/// The values of the settings that nodes must agree on, as [stored text](super::stored). Cheap to clone and to compare.
#[derive(Clone, Debug, Default, Eq, Hash)]
#[expect(clippy::derived_hash_with_manual_eq, reason = "the comparison only takes a shortcut")]
pub(crate) struct SharedValues {
    /// A hash of all fields, and a hash of the fields that decide which side serves in a partition.
    digests: (u64, u64),
    fields: Arc<[Field]>,
}

/// Each step compares two values, which are usually clones.
impl PartialEq for SharedValues {
    fn eq(&self, other: &Self) -> bool {
        self.digests == other.digests && (Arc::ptr_eq(&self.fields, &other.fields) || self.fields == other.fields)
    }
}

type Field = (SmolStr, SmolStr);

/// The timing fields that members must agree on only under a quorum with leases (time-limited permissions to serve).
const LEASE_TIME_FIELDS: [&str; 4] = ["lease", "stop_timeout", "pause_bound", "clock_drift_ppm"];

impl SharedValues {
    pub(crate) fn of(config: &HubConfig) -> Self {
        Self::from_fields(config.shared_fields()).unwrap_or_default()
    }

    /// Builds the settings from (name, value) pairs; `None` if there are none. Only the first 64 fields are kept, which
    /// bounds hostile input but leaves room for later releases.
    pub(crate) fn from_fields(fields: impl IntoIterator<Item = Field>) -> Option<Self> {
        let fields: Arc<[Field]> = fields
            .into_iter()
            .take(64)
            .map(|(name, value)| (name, shorten(value)))
            .collect();
        let digest = |counts: fn(&str) -> bool| {
            let parts = fields
                .iter()
                .filter(|(name, _)| counts(name))
                .flat_map(|(name, value)| [name, value]);
            parts.fold(0, |digest: u64, part| digest.rotate_left(7) ^ stable_hash(part.as_bytes()))
        };

        let digests = (digest(|_| true), digest(|name| name == "partition" || LEASE_TIME_FIELDS.contains(&name)));
        (!fields.is_empty()).then_some(Self { digests, fields })
    }

    pub(crate) fn fields(&self) -> &[Field] {
        &self.fields
    }

    pub(crate) fn get(&self, name: &str) -> Option<&SmolStr> {
        value_of(&self.fields, name)
    }

    pub(crate) fn is_leased(&self) -> bool {
        self.get("lease").is_some()
    }

    /// Whether both have the same partition strategy and lease times.
    pub(crate) fn has_same_quorum_rule(&self, other: &Self) -> bool {
        self.digests.1 == other.digests.1
    }

    /// The fields that name custom strategies. A custom strategy is code, so a node cannot construct it from its name.
    pub(crate) fn custom_fields(&self) -> impl Iterator<Item = &Field> {
        self.fields.iter().filter(|(_, value)| value.starts_with("custom "))
    }

    /// The fields whose values differ, as (name, value in `self`, value in `theirs`). A field that only one side has is
    /// skipped: its presence depends on another field, and that field's difference is reported.
    pub(crate) fn differences(&self, theirs: &Self) -> Vec<Difference> {
        theirs.differences_from(&self.fields)
    }

    /// The fields whose values differ from `before`, as (name, value in `before`, value in `self`), spelled out
    /// for users.
    pub(crate) fn differences_from(&self, before: &[Field]) -> Vec<Difference> {
        let differing = |(name, value): &Field| {
            let before = shorten(value_of(before, name)?.clone());
            (before != *value).then(|| (name.clone(), spell_out_stored(&before), spell_out_stored(value)))
        };
        self.fields.iter().filter_map(differing).collect()
    }

    /// The fields that these settings would change in `config`, as (name, value in `config`, value in `self`).
    pub(crate) fn changes_since(&self, config: &HubConfig) -> Vec<Difference> {
        self.differences_from(&[config.shared_fields(), config.fields()].concat())
    }

    /// The node's effective configuration under these shared settings. Local fields come from `wish`, the node's
    /// desired configuration. A strategy that differs from `wish` but is already in effect keeps its options or custom
    /// code from `present`. Returns `None` if the node lacks a required strategy.
    pub(crate) fn applied_to(&self, wish: &HubConfig, present: &HubConfig) -> Option<HubConfig> {
        let mut config = wish.clone();
        let wished = shorten_all(wish.shared_fields());
        let effective = shorten_all(present.shared_fields());
        for field in self.fields.iter().filter(|field| !wished.contains(field)) {
            match field.0.as_str() {
                "distribution" if effective.contains(field) => config.distribution = present.distribution.clone(),
                "redundancy" if effective.contains(field) => config.redundancy = present.redundancy.clone(),
                "migration" if effective.contains(field) => config.migration = present.migration.clone(),
                "synchronization" if effective.contains(field) => {
                    config.synchronization = present.synchronization.clone();
                }
                "partition" if effective.contains(field) => config.partition = present.partition.clone(),
                name => config.set(name, &spell_out_stored(&field.1)).ok()?,
            }
        }

        config.synchronization.keep_sync_interval(&wish.synchronization);
        (config.check_change().is_ok() && Self::of(&config) == *self).then_some(config)
    }
}

fn value_of<'a>(fields: &'a [Field], name: &str) -> Option<&'a SmolStr> {
    fields.iter().find(|(other, _)| other == name).map(|(_, value)| value)
}
