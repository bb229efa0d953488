//! Parsing and printing of strategies and options: printed text parses back, invalid text gets a helpful error, and no
//! text makes the parser panic.

use std::time::Duration;

use fuzz_bodies::config_text as fuzzed;
use process_hub_core::config::{
    Distribution, Factor, HubConfig, LoadBalancer, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::id::HubId;
use proptest::prelude::*;

fn config() -> HubConfig {
    HubConfig::new(HubId::new("h").unwrap())
}

fn span() -> impl Strategy<Value = Duration> {
    prop_oneof![
        (0..1_000_000_u64).prop_map(Duration::from_secs),
        (0..100_000_u64).prop_map(Duration::from_millis),
        (0..u64::from(u32::MAX)).prop_map(Duration::from_nanos),
    ]
}

fn distribution() -> impl Strategy<Value = Distribution> {
    let balancer =
        (any::<u32>(), any::<u32>(), span()).prop_map(|(max_history_size, weight_decay_permille, push_interval)| {
            Distribution::CentralizedLoadBalancer(LoadBalancer {
                max_history_size,
                weight_decay_permille,
                push_interval,
            })
        });

    prop_oneof![Just(Distribution::ConsistentHashing), Just(Distribution::Guided), balancer]
}

fn redundancy() -> impl Strategy<Value = Redundancy> {
    let factor = prop_oneof![any::<u32>().prop_map(Factor::Copies), Just(Factor::ClusterSize)];
    let model = prop_oneof![Just(Model::ActiveActive), Just(Model::ActivePassive)];
    let signal = prop_oneof![Just(Signal::None), Just(Signal::Active), Just(Signal::Passive), Just(Signal::All)];
    let replication =
        (factor, model, signal).prop_map(|(factor, model, signal)| Redundancy::Replication { factor, model, signal });
    prop_oneof![Just(Redundancy::Singularity), replication]
}

fn migration() -> impl Strategy<Value = Migration> {
    let cold = (any::<bool>(), span(), span()).prop_map(|(handover, state_ttl, state_query_timeout)| {
        Migration::ColdSwap { handover, state_ttl, state_query_timeout }
    });
    let hot = (any::<bool>(), span(), span(), span()).prop_map(
        |(handover, state_query_timeout, child_migration_timeout, retention)| Migration::HotSwap {
            handover,
            state_query_timeout,
            child_migration_timeout,
            retention,
        },
    );
    prop_oneof![cold, hot, Just(Migration::Autonomous)]
}

fn synchronization() -> impl Strategy<Value = Synchronization> {
    let gossip = (span(), any::<u32>())
        .prop_map(|(sync_interval, recipients)| Synchronization::Gossip { sync_interval, recipients });
    prop_oneof![span().prop_map(|sync_interval| Synchronization::PubSub { sync_interval }), gossip]
}

fn partition() -> impl Strategy<Value = Partition> {
    let fixed = (any::<u32>(), any::<bool>())
        .prop_map(|(quorum_size, startup_confirm)| Partition::StaticQuorum { quorum_size, startup_confirm });
    let dynamic = (any::<u32>(), span())
        .prop_map(|(quorum_size, threshold_time)| Partition::DynamicQuorum { quorum_size, threshold_time });
    let majority = (1_u32.., any::<bool>()).prop_map(|(initial_cluster_size, track_max_size)| {
        Partition::MajorityQuorum { initial_cluster_size, track_max_size }
    });
    prop_oneof![Just(Partition::Divergence), fixed, dynamic, majority]
}

proptest! {
    #[test]
    fn printed_strategies_parse_back(
        distribution in distribution(),
        redundancy in redundancy(),
        migration in migration(),
        synchronization in synchronization(),
        partition in partition(),
    ) {
        prop_assert_eq!(distribution.to_string().parse(), Ok(distribution));
        prop_assert_eq!(redundancy.to_string().parse(), Ok(redundancy));
        prop_assert_eq!(migration.to_string().parse(), Ok(migration));
        prop_assert_eq!(synchronization.to_string().parse(), Ok(synchronization));
        prop_assert_eq!(partition.to_string().parse(), Ok(partition));
    }

    #[test]
    fn no_text_panics_the_parser(text in ".*", field in any::<u8>()) {
        fuzzed::run(&[&[field][..], text.as_bytes()].concat());
    }

    #[test]
    fn nearly_valid_text_never_panics(
        words in prop::collection::vec(
            prop::sample::select(vec![
                "cold", "hot", "static", "dynamic", "majority", "replication", "load-balancer", "gossip", "handover",
                "=", "5", "50%", "18446744073709551615h", "10s", "state_ttl=10s", "quorum_size=", "signal=all", "",
            ]),
            0..5,
        ),
        field in any::<u8>(),
    ) {
        fuzzed::run(&[&[field][..], words.join(":").as_bytes()].concat());
    }
}

#[test]
fn short_forms_parse_as_documented() {
    assert_eq!(
        "replication:3:active-passive".parse(),
        Ok(Redundancy::Replication { factor: Factor::Copies(3), model: Model::ActivePassive, signal: Signal::None })
    );
    assert_eq!("replication".parse(), Ok(Redundancy::replication(2)));
    assert_eq!("hot:handover".parse(), Ok(Migration::hot_swap().with_handover()));
    assert_eq!(
        "static:3:startup-confirm".parse(),
        Ok(Partition::StaticQuorum { quorum_size: 3, startup_confirm: true })
    );

    let threshold_time = Duration::from_secs(30);
    assert_eq!("dynamic:80%".parse(), Ok(Partition::DynamicQuorum { quorum_size: 80, threshold_time }));
    assert_eq!(
        "majority:3".parse(),
        Ok(Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true })
    );

    let sync_interval = Duration::from_millis(1_500);
    assert_eq!("pubsub:sync_interval=1500ms".parse(), Ok(Synchronization::PubSub { sync_interval }));

    for (text, printed) in [
        ("hot", "hot:handover"),
        ("gossip:recipients=3", "gossip"),
        ("cold:state_ttl=60s", "cold:handover:state_ttl=1m"),
    ] {
        let mut config = config();
        let field = if text.starts_with("gossip") { "synchronization" } else { "migration" };
        config.set(field, text).unwrap();

        let shown = if field == "migration" {
            config.migration.to_string()
        } else {
            config.synchronization.to_string()
        };
        assert_eq!(shown, printed);
    }
}

#[test]
fn omitted_options_take_their_safe_defaults() {
    assert!(config().hands_over());
    for text in ["cold", "hot", "hot:retention=1s"] {
        assert!(text.parse::<Migration>().unwrap().hands_over(), "{text}");
    }
    assert_eq!("hot:handover=false".parse(), Ok(Migration::hot_swap().without_handover()));
    assert_eq!("static:3".parse(), Ok(Partition::StaticQuorum { quorum_size: 3, startup_confirm: true }));
}

#[test]
fn a_serialized_configuration_keeps_its_text_and_its_meaning() {
    for (field, stored, meaning) in [
        ("migration", "cold", "cold:handover=false"),
        ("migration", "hot:retention=1s", "hot:handover=false:retention=1s"),
        ("migration", "cold:handover", "cold"),
        ("partition", "static:3", "static:3:startup_confirm=false"),
        ("partition", "static:3:startup-confirm", "static:3"),
        ("partition", "majority", "majority:1"),
        ("partition", "majority:track_max_size=false", "majority:1:track_max_size=false"),
        ("partition", "majority:initial_cluster_size=10", "majority:10"),
    ] {
        let mut config = config();
        config.set(field, meaning).unwrap();

        let format = bincode::config::standard();
        let bytes = bincode::serde::encode_to_vec(&config, format).unwrap();
        let text = bincode::serde::encode_to_vec(stored, format).unwrap();
        assert!(bytes.windows(text.len()).any(|window| window == text), "{stored}");
        assert_eq!(bincode::serde::decode_from_slice::<HubConfig, _>(&bytes, format).unwrap().0, config);
    }
}

#[test]
fn every_compared_field_can_be_set() {
    for (name, _) in config().fields() {
        assert!(HubConfig::SETTINGS.contains(&name.as_str()), "{name}");
    }
}

#[test]
fn parse_errors_suggest_a_remedy() {
    for (field, text, words) in [
        ("distribution", "ring", "use one of consistent-hashing, guided, load-balancer"),
        ("distribution", "guided:x", "`guided` does not accept `x`: it has no options"),
        (
            "redundancy",
            "replication:many",
            "factor: `many` is not a whole number from 0 to 4294967295, or cluster-size",
        ),
        ("redundancy", "replication:2:signal=loud", "signal: `loud` is not one of none, active, passive, all"),
        (
            "migration",
            "cold:retention=5s",
            "`cold` has no option `retention`: its options are handover, state_ttl",
        ),
        ("migration", "autonomous:handover", "it has no options"),
        (
            "synchronization",
            "gossip:sync_interval=15",
            "`15` is not a duration: write it as 10s, 500ms, 1.5s, 1m30s, 6h or 2d",
        ),
        ("partition", "static:half", "quorum_size: `half` is not a whole number"),
        ("partition", "majority", "add the number of nodes, as in majority:3"),
        ("partition", "majority:track_max_size=false", "add the number of nodes"),
        ("stop_timeout", "-1s", "is not a duration"),
        ("stop_timeout", "2M", "is not a duration"),
        ("stop_timeout", "99999999999999h", "is not a duration"),
        ("colour", "red", "there is no such option: use distribution, redundancy"),
    ] {
        let problem = config().set(field, text).unwrap_err().to_string();
        assert!(problem.contains(words), "{field} = {text} said {problem:?}");
    }

    // `static` without a quorum size parses, but leaves the size at 0, which the check rejects.
    let mut config = config();
    config.set("partition", "static").unwrap();
    assert!(config.check().unwrap_err().to_string().contains("partition.quorum_size = 0"));
}

/// Disks and older nodes get the printed form, which has one unit.
#[test]
fn a_duration_with_several_units_is_printed_with_one() {
    let mut config = config();
    config.set("lease", "1m30s").unwrap();
    config.set("synchronization", "gossip:sync_interval=1m 30s").unwrap();

    assert_eq!(config.lease, Duration::from_secs(90));
    assert!(config.synchronization.to_string().contains("sync_interval=90s"), "{}", config.synchronization);
}
