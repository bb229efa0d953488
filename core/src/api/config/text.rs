//! Strategies and hub options as text, for command lines and files: `name`, `name:argument`, `name:option=value:...`.
//!
//! Omitted options keep their defaults. Printed text parses back to the same value. Disks and the messages between nodes
//! hold a shorter form: see [`super::stored`].

use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use core::fmt;
use core::str::FromStr;
use core::time::Duration;

use smol_str::SmolStr;

use super::{
    ConfigError, Distribution, Factor, HubConfig, LoadBalancer, MembershipConfig, Migration, Model, Partition,
    Redundancy, Signal, Synchronization,
};
use crate::util::duration::parse as parse_duration;

/// A strategy that is read from, and printed as, its name and options.
trait StrategyText: Sized {
    /// The name of the `HubConfig` field that holds this strategy.
    const FIELD: &'static str;
    /// The valid strategy names, for error messages.
    const NAMES: &'static [&'static str];

    /// The strategy of this name with its defaults.
    fn named(name: &str) -> Option<Self>;

    /// Maps a positional argument, such as the `3` in `static:3`, to an option name and value.
    fn argument(&self, _word: &str) -> Option<(&'static str, SmolStr)> {
        None
    }

    /// The names of this strategy's options.
    fn options(&self) -> &'static [&'static str] {
        &[]
    }

    /// Sets one option. The error describes why the value is invalid.
    fn set(&mut self, _option: &str, _value: &str) -> Result<(), String> {
        Ok(())
    }

    /// Why the strategy is incomplete, if it lacks an option that has no default.
    fn missing_option(&self) -> Option<&'static str> {
        None
    }
}

fn parse_strategy<T: StrategyText>(text: &str) -> Result<T, ConfigError> {
    let mut words = text.split(':').map(str::trim);
    let name = words.next().unwrap_or_default();
    let mut strategy = strategy_with_defaults::<T>(name)?;
    for word in words {
        let wrong = |problem: &str| ConfigError::new(T::FIELD, text, problem);
        let (option, value) = match word.split_once('=') {
            Some((option, value)) => (option.trim(), SmolStr::new(value.trim())),
            None => strategy
                .argument(word)
                .ok_or_else(|| wrong(&format!("`{name}` does not accept `{word}`: {}", describe_options(&strategy))))?,
        };
        set_strategy_option(&mut strategy, name, option, &value).map_err(|problem| wrong(&problem))?;
    }

    match strategy.missing_option() {
        Some(problem) => Err(ConfigError::new(T::FIELD, text, problem)),
        None => Ok(strategy),
    }
}

fn strategy_with_defaults<T: StrategyText>(name: &str) -> Result<T, ConfigError> {
    T::named(name).ok_or_else(|| {
        ConfigError::new(T::FIELD, name, &format!("there is no such strategy: use one of {}", T::NAMES.join(", ")))
    })
}

fn set_strategy_option<T: StrategyText>(strategy: &mut T, name: &str, option: &str, value: &str) -> Result<(), String> {
    if !strategy.options().contains(&option) {
        return Err(format!("`{name}` has no option `{option}`: {}", describe_options(strategy)));
    }
    strategy.set(option, value).map_err(|problem| format!("{option}: {problem}"))
}

fn describe_options<T: StrategyText>(strategy: &T) -> String {
    match strategy.options() {
        [] => "it has no options".to_string(),
        options => format!("its options are {}", options.join(", ")),
    }
}

impl StrategyText for Distribution {
    const FIELD: &'static str = "distribution";
    const NAMES: &'static [&'static str] = &["consistent-hashing", "guided", "load-balancer"];

    fn named(name: &str) -> Option<Self> {
        match name {
            "consistent-hashing" => Some(Distribution::ConsistentHashing),
            "guided" => Some(Distribution::Guided),
            "load-balancer" => Some(Distribution::CentralizedLoadBalancer(LoadBalancer::default())),
            _ => None,
        }
    }

    fn options(&self) -> &'static [&'static str] {
        match self {
            Distribution::CentralizedLoadBalancer(_) => &["max_history_size", "weight_decay_permille", "push_interval"],
            _ => &[],
        }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        let Distribution::CentralizedLoadBalancer(options) = self else { return Ok(()) };
        match option {
            "max_history_size" => options.max_history_size = parse_number(value)?,
            "weight_decay_permille" => options.weight_decay_permille = parse_number(value)?,
            _ => options.push_interval = parse_duration(value)?,
        }

        Ok(())
    }
}

impl fmt::Display for Distribution {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Distribution::ConsistentHashing => f.write_str("consistent-hashing"),
            Distribution::Guided => f.write_str("guided"),
            Distribution::CentralizedLoadBalancer(options) => {
                let usual = LoadBalancer::default();
                f.write_str("load-balancer")?;
                write_unless_default(f, "max_history_size", &options.max_history_size, &usual.max_history_size)?;
                write_unless_default(
                    f,
                    "weight_decay_permille",
                    &options.weight_decay_permille,
                    &usual.weight_decay_permille,
                )?;

                write_unless_default(
                    f,
                    "push_interval",
                    &DurationText(options.push_interval),
                    &DurationText(usual.push_interval),
                )
            }
            Distribution::Custom(own) => write!(f, "custom {own:?}"),
        }
    }
}

impl StrategyText for Redundancy {
    const FIELD: &'static str = "redundancy";
    const NAMES: &'static [&'static str] = &["singularity", "replication"];

    fn named(name: &str) -> Option<Self> {
        match name {
            "singularity" => Some(Redundancy::Singularity),
            "replication" => Some(Redundancy::replication(2)),
            _ => None,
        }
    }

    fn argument(&self, word: &str) -> Option<(&'static str, SmolStr)> {
        let option = match (self, word) {
            (Redundancy::Singularity | Redundancy::Custom(_), _) => return None,
            (_, "active-active" | "active-passive") => "model",
            _ => "factor",
        };
        Some((option, SmolStr::new(word)))
    }

    fn options(&self) -> &'static [&'static str] {
        match self {
            Redundancy::Replication { .. } => &["factor", "model", "signal"],
            _ => &[],
        }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        let Redundancy::Replication { factor, model, signal } = self else { return Ok(()) };
        match option {
            "factor" if value == "cluster-size" => *factor = Factor::ClusterSize,
            "factor" => {
                let copies = parse_number(value).map_err(|problem| format!("{problem}, or cluster-size"))?;
                *factor = Factor::Copies(copies);
            }
            "model" => {
                *model = parse_choice(
                    value,
                    &[("active-active", Model::ActiveActive), ("active-passive", Model::ActivePassive)],
                )?;
            }
            _ => *signal = parse_choice(value, SIGNALS)?,
        }

        Ok(())
    }
}

const SIGNALS: &[(&str, Signal)] =
    &[("none", Signal::None), ("active", Signal::Active), ("passive", Signal::Passive), ("all", Signal::All)];

impl fmt::Display for Redundancy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (factor, model, signal) = match self {
            Redundancy::Singularity => return f.write_str("singularity"),
            Redundancy::Custom(own) => return write!(f, "custom {own:?}"),
            Redundancy::Replication { factor, model, signal } => (factor, model, signal),
        };

        match factor {
            Factor::Copies(copies) => write!(f, "replication:{copies}")?,
            Factor::ClusterSize => f.write_str("replication:cluster-size")?,
        }
        if *model == Model::ActivePassive {
            f.write_str(":active-passive")?;
        }

        let word = SIGNALS
            .iter()
            .find(|(_, other)| other == signal)
            .map_or("none", |(word, _)| *word);
        write_unless_default(f, "signal", &word, &"none")
    }
}

impl StrategyText for Migration {
    const FIELD: &'static str = "migration";
    const NAMES: &'static [&'static str] = &["cold", "hot", "autonomous"];

    fn named(name: &str) -> Option<Self> {
        match name {
            "cold" => Some(Migration::cold_swap()),
            "hot" => Some(Migration::hot_swap()),
            "autonomous" => Some(Migration::Autonomous),
            _ => None,
        }
    }

    fn argument(&self, word: &str) -> Option<(&'static str, SmolStr)> {
        (word == "handover" && matches!(self, Migration::ColdSwap { .. } | Migration::HotSwap { .. }))
            .then(|| ("handover", SmolStr::new_static("true")))
    }

    fn options(&self) -> &'static [&'static str] {
        match self {
            Migration::ColdSwap { .. } => &["handover", "state_ttl", "state_query_timeout"],
            Migration::HotSwap { .. } => &["handover", "state_query_timeout", "child_migration_timeout", "retention"],
            _ => &[],
        }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        match (self, option) {
            (Migration::ColdSwap { handover, .. } | Migration::HotSwap { handover, .. }, "handover") => {
                *handover = parse_bool(value)?;
            }
            (Migration::ColdSwap { state_ttl, .. }, "state_ttl") => *state_ttl = parse_duration(value)?,
            (Migration::ColdSwap { state_query_timeout, .. }, _)
            | (Migration::HotSwap { state_query_timeout, .. }, "state_query_timeout") => {
                *state_query_timeout = parse_duration(value)?;
            }
            (Migration::HotSwap { retention, .. }, "retention") => *retention = parse_duration(value)?,
            (Migration::HotSwap { child_migration_timeout, .. }, _) => {
                *child_migration_timeout = parse_duration(value)?
            }
            (Migration::Autonomous | Migration::Custom(_), _) => {}
        }

        Ok(())
    }
}

impl fmt::Display for Migration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let spans: &[(&str, Duration, u64)] = match self {
            Migration::ColdSwap { state_ttl, state_query_timeout, .. } => {
                f.write_str("cold")?;
                &[("state_ttl", *state_ttl, 30), ("state_query_timeout", *state_query_timeout, 5)]
            }
            Migration::HotSwap { state_query_timeout, child_migration_timeout, retention, .. } => {
                f.write_str("hot")?;
                &[
                    ("state_query_timeout", *state_query_timeout, 5),
                    ("child_migration_timeout", *child_migration_timeout, 10),
                    ("retention", *retention, 5),
                ]
            }
            Migration::Autonomous => return f.write_str("autonomous"),
            Migration::Custom(own) => return write!(f, "custom {own:?}"),
        };

        f.write_str(if self.hands_over() { ":handover" } else { ":handover=false" })?;
        for (option, span, usual) in spans {
            write_unless_default(f, option, &DurationText(*span), &DurationText(Duration::from_secs(*usual)))?;
        }

        Ok(())
    }
}

impl StrategyText for Synchronization {
    const FIELD: &'static str = "synchronization";
    const NAMES: &'static [&'static str] = &["pubsub", "gossip"];

    fn named(name: &str) -> Option<Self> {
        let sync_interval = Duration::from_secs(15);
        match name {
            "pubsub" => Some(Synchronization::PubSub { sync_interval }),
            "gossip" => Some(Synchronization::Gossip { sync_interval, recipients: 3 }),
            _ => None,
        }
    }

    fn options(&self) -> &'static [&'static str] {
        match self {
            Synchronization::Gossip { .. } => &["sync_interval", "recipients"],
            _ => &["sync_interval"],
        }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        match (self, option) {
            (Synchronization::Gossip { recipients, .. }, "recipients") => *recipients = parse_number(value)?,
            (Synchronization::PubSub { sync_interval } | Synchronization::Gossip { sync_interval, .. }, _) => {
                *sync_interval = parse_duration(value)?;
            }
            // A custom strategy cannot be parsed from text, so it has no options to set.
            (Synchronization::Custom(_), _) => {}
        }

        Ok(())
    }
}

impl fmt::Display for Synchronization {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let usual = DurationText(Duration::from_secs(15));
        match self {
            Synchronization::PubSub { sync_interval } => {
                f.write_str("pubsub")?;
                write_unless_default(f, "sync_interval", &DurationText(*sync_interval), &usual)
            }
            Synchronization::Gossip { sync_interval, recipients } => {
                f.write_str("gossip")?;
                write_unless_default(f, "sync_interval", &DurationText(*sync_interval), &usual)?;
                write_unless_default(f, "recipients", recipients, &3)
            }
            Synchronization::Custom(own) => write!(f, "custom {own:?}"),
        }
    }
}

impl StrategyText for Partition {
    const FIELD: &'static str = "partition";
    const NAMES: &'static [&'static str] = &["divergence", "static:N", "dynamic:PERCENT", "majority:N"];

    fn named(name: &str) -> Option<Self> {
        match name {
            "divergence" => Some(Partition::Divergence),
            "static" => Some(Partition::StaticQuorum { quorum_size: 0, startup_confirm: true }),
            "dynamic" => {
                Some(Partition::DynamicQuorum { quorum_size: 0, threshold_time: Self::DEFAULT_THRESHOLD_TIME })
            }
            "majority" => Some(Partition::MajorityQuorum { initial_cluster_size: 0, track_max_size: true }),
            _ => None,
        }
    }

    fn argument(&self, word: &str) -> Option<(&'static str, SmolStr)> {
        let option = match (self, word) {
            (Partition::StaticQuorum { .. }, "startup-confirm") => return Some(("startup_confirm", "true".into())),
            (Partition::StaticQuorum { .. } | Partition::DynamicQuorum { .. }, _) => "quorum_size",
            (Partition::MajorityQuorum { .. }, _) => "initial_cluster_size",
            _ => return None,
        };

        Some((option, SmolStr::new(word)))
    }

    fn options(&self) -> &'static [&'static str] {
        match self {
            Partition::StaticQuorum { .. } => &["quorum_size", "startup_confirm"],
            Partition::DynamicQuorum { .. } => &["quorum_size", "threshold_time"],
            Partition::MajorityQuorum { .. } => &["initial_cluster_size", "track_max_size"],
            _ => &[],
        }
    }

    fn set(&mut self, option: &str, value: &str) -> Result<(), String> {
        match (self, option) {
            (Partition::StaticQuorum { startup_confirm, .. }, "startup_confirm") => {
                *startup_confirm = parse_bool(value)?
            }
            (Partition::DynamicQuorum { threshold_time, .. }, "threshold_time") => {
                *threshold_time = parse_duration(value)?
            }
            (Partition::DynamicQuorum { quorum_size, .. }, _) => {
                *quorum_size = parse_number(value.strip_suffix('%').unwrap_or(value))?;
            }
            (Partition::StaticQuorum { quorum_size, .. }, _) => *quorum_size = parse_number(value)?,
            (Partition::MajorityQuorum { track_max_size, .. }, "track_max_size") => {
                *track_max_size = parse_bool(value)?
            }
            (Partition::MajorityQuorum { initial_cluster_size, .. }, _) => *initial_cluster_size = parse_number(value)?,
            _ => {}
        }

        Ok(())
    }

    fn missing_option(&self) -> Option<&'static str> {
        matches!(self, Partition::MajorityQuorum { initial_cluster_size: 0, .. })
            .then_some("a majority needs the cluster's size: add the number of nodes, as in majority:3")
    }
}

impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Partition::Divergence => f.write_str("divergence"),
            Partition::StaticQuorum { quorum_size, startup_confirm } => {
                write!(f, "static:{quorum_size}")?;
                f.write_str(if *startup_confirm {
                    ":startup-confirm"
                } else {
                    ":startup_confirm=false"
                })
            }
            Partition::DynamicQuorum { quorum_size, threshold_time } => {
                write!(f, "dynamic:{quorum_size}")?;
                write_unless_default(
                    f,
                    "threshold_time",
                    &DurationText(*threshold_time),
                    &DurationText(Partition::DEFAULT_THRESHOLD_TIME),
                )
            }
            Partition::MajorityQuorum { initial_cluster_size, track_max_size } => {
                write!(f, "majority:initial_cluster_size={initial_cluster_size}")?;
                write_unless_default(f, "track_max_size", track_max_size, &true)
            }
            Partition::Custom(own) => write!(f, "custom {own:?}"),
        }
    }
}

macro_rules! from_text {
    ($($strategy:ty),*) => {$(
        impl FromStr for $strategy {
            type Err = ConfigError;

            /// Parses the strategy's name and options. [`HubConfig::check`] validates their ranges.
            fn from_str(text: &str) -> Result<Self, ConfigError> {
                parse_strategy(text)
            }
        }
    )*};
}

from_text!(Distribution, Redundancy, Migration, Synchronization, Partition);

impl HubConfig {
    /// The names of the fields that [`HubConfig::set`] accepts, apart from those in `LOCAL_SETTINGS`.
    pub const SETTINGS: &[&str] = &[
        "distribution",
        "redundancy",
        "migration",
        "synchronization",
        "partition",
        "concurrent_moves",
        "max_restarts",
        "restart_window",
        "restart_backoff",
        "stop_timeout",
        "barrier_timeout",
        "lease",
        "pause_bound",
        "clock_drift_ppm",
    ];

    /// The names of further fields that [`HubConfig::set`] accepts. A node does not send these fields to other nodes.
    pub const LOCAL_SETTINGS: &[&str] = &["first_start", "past_lives", "recovery_grace"];

    /// Sets one field from text: a strategy as `name:option=value:...`, a duration as `500ms` or `10s`.
    /// [`HubConfig::check`] checks the ranges.
    ///
    /// # Errors
    /// When there is no such field or the text is invalid for it; nothing was changed then.
    pub fn set(&mut self, field: &str, value: &str) -> Result<(), ConfigError> {
        let mut known = Self::SETTINGS.iter().chain(Self::LOCAL_SETTINGS).copied();
        let Some(field) = known.find(|known| *known == field) else {
            let settings = [Self::SETTINGS, Self::LOCAL_SETTINGS].concat().join(", ");
            let problem = format!("there is no such option: use {settings}");
            return Err(ConfigError::new("hub", field, &problem));
        };

        let wrong = |problem: String| ConfigError::new(field, value, &problem);
        match field {
            "distribution" => self.distribution = value.parse()?,
            "redundancy" => self.redundancy = value.parse()?,
            "migration" => self.migration = value.parse()?,
            "synchronization" => self.synchronization = value.parse()?,
            "partition" => self.partition = value.parse()?,
            "concurrent_moves" => self.concurrent_moves = parse_number(value).map_err(wrong)?,
            "max_restarts" => self.max_restarts = parse_number(value).map_err(wrong)?,
            "restart_window" => self.restart_window = parse_duration(value).map_err(wrong)?,
            "restart_backoff" => self.restart_backoff = parse_duration(value).map_err(wrong)?,
            "stop_timeout" => self.stop_timeout = parse_duration(value).map_err(wrong)?,
            "barrier_timeout" => self.barrier_timeout = parse_duration(value).map_err(wrong)?,
            "lease" => self.lease = parse_duration(value).map_err(wrong)?,
            "pause_bound" => self.pause_bound = parse_duration(value).map_err(wrong)?,
            "clock_drift_ppm" => self.clock_drift_ppm = parse_number(value).map_err(wrong)?,
            "recovery_grace" => self.recovery_grace = parse_duration(value).map_err(wrong)?,
            "past_lives" => self.past_lives = parse_number(value).map_err(wrong)?,
            _ => self.first_start = parse_bool(value).map_err(wrong)?,
        }

        Ok(())
    }
}

impl MembershipConfig {
    /// The names of the fields that [`MembershipConfig::set`] accepts.
    pub const SETTINGS: &[&str] = &["probe_period", "probe_rtt", "suspicion", "keepalive", "redial_min", "redial_max"];

    /// Sets one field from text, a duration such as `500ms` or `10s`. [`MembershipConfig::check`] checks the ranges.
    ///
    /// # Errors
    /// When there is no such field or the text is not a duration; nothing was changed then.
    pub fn set(&mut self, field: &str, value: &str) -> Result<(), ConfigError> {
        let (known, place) = match field {
            "probe_period" => ("membership.probe_period", &mut self.probe_period),
            "probe_rtt" => ("membership.probe_rtt", &mut self.probe_rtt),
            "suspicion" => ("membership.suspicion", &mut self.suspicion),
            "keepalive" => ("membership.keepalive", &mut self.keepalive),
            "redial_min" => ("membership.redial_min", &mut self.redial_min),
            "redial_max" => ("membership.redial_max", &mut self.redial_max),
            _ => {
                let problem = format!("there is no such option: use {}", Self::SETTINGS.join(", "));
                return Err(ConfigError::new("membership", field, &problem));
            }
        };

        *place = parse_duration(value).map_err(|problem| ConfigError::new(known, value, &problem))?;
        Ok(())
    }
}

/// Writes `:name=value` unless `value` equals the default, `usual`.
fn write_unless_default<T: fmt::Display + PartialEq>(
    f: &mut fmt::Formatter<'_>,
    name: &str,
    value: &T,
    usual: &T,
) -> fmt::Result {
    if value == usual { Ok(()) } else { write!(f, ":{name}={value}") }
}

fn parse_number(text: &str) -> Result<u32, String> {
    text.parse()
        .map_err(|_| format!("`{text}` is not a whole number from 0 to {}", u32::MAX))
}

fn parse_bool(text: &str) -> Result<bool, String> {
    parse_choice(text, &[("true", true), ("false", false)])
}

fn parse_choice<T: Copy>(text: &str, known: &[(&str, T)]) -> Result<T, String> {
    known
        .iter()
        .find(|(word, _)| *word == text)
        .map(|(_, value)| *value)
        .ok_or_else(|| {
            let words: Vec<_> = known.iter().map(|(word, _)| *word).collect();
            format!("`{text}` is not one of {}", words.join(", "))
        })
}

/// The units of printed durations and their lengths in nanoseconds, largest first.
const TIME_UNITS: &[(&str, u64)] = &[
    ("h", 3_600_000_000_000),
    ("m", 60_000_000_000),
    ("s", 1_000_000_000),
    ("ms", 1_000_000),
    ("us", 1_000),
    ("ns", 1),
];

/// Displays a duration as one number with a unit, which the previous release reads too.
#[derive(PartialEq)]
struct DurationText(Duration);

impl fmt::Display for DurationText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nanos = self.0.as_nanos();
        let fits = TIME_UNITS
            .iter()
            .find(|(_, unit)| nanos > 0 && nanos.is_multiple_of(u128::from(*unit)));
        let (name, unit) = fits.copied().unwrap_or(("s", 1_000_000_000));
        write!(f, "{}{name}", nanos / u128::from(unit))
    }
}
