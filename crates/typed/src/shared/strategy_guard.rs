//! Wrappers that keep a panic in a custom strategy from ending the node, and show its calls to a simulation.

use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher, Hash};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{
    Distribution, HubConfig, Migration, Model, Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::id::{ChildId, Member, NodeId};
use process_hub_core::spec::ChildSpec;
use process_hub_core::strategy::{Candidate, Distribute, Migrate, Replicate, Synchronize, Tolerate};

use crate::observe::witness::{Question, Witness};

/// Wraps each custom strategy of `config`, so that a panic in it yields a fallback result. The fallback depends on the
/// strategy: the child gets no node (distribution), gets one copy (redundancy), or moves by cold swap (migration); the
/// hub does not serve (partition); or a change is sent to no node (synchronization).
pub(crate) fn guard_strategies(mut config: HubConfig, witness: Option<&Arc<dyn Witness>>) -> HubConfig {
    if let Distribution::Custom(strategy) = config.distribution {
        config.distribution = guard_distribution(strategy, witness);
    }
    if let Redundancy::Custom(strategy) = config.redundancy {
        config.redundancy =
            Redundancy::Custom(Guarded::new(strategy, witness, |rule| (rule.name().to_owned(), rule.version())));
    }

    if let Migration::Custom(strategy) = config.migration {
        config.migration =
            Migration::Custom(Guarded::new(strategy, witness, |rule| (rule.name().to_owned(), rule.version())));
    }

    if let Partition::Custom(strategy) = config.partition {
        config.partition =
            Partition::Custom(Guarded::new(strategy, witness, |rule| (rule.name().to_owned(), rule.version())));
    }

    if let Synchronization::Custom(strategy) = config.synchronization {
        config.synchronization =
            Synchronization::Custom(Guarded::new(strategy, witness, |rule| (rule.name().to_owned(), rule.version())));
    }

    config
}

pub(crate) fn guard_distribution(strategy: Arc<dyn Distribute>, witness: Option<&Arc<dyn Witness>>) -> Distribution {
    Distribution::Custom(Guarded::new(strategy, witness, |rule| (rule.name().to_owned(), rule.version())))
}

/// The sync interval to use if the strategy's `sync_interval` panics.
const FALLBACK_INTERVAL: Duration = Duration::from_secs(15);

struct Guarded<S: ?Sized> {
    strategy: Arc<S>,
    name: String,
    version: u32,
    witness: Option<Arc<dyn Witness>>,
}

impl<S: ?Sized> Guarded<S> {
    /// Wraps a strategy. Its name and version are read once, here, and cached.
    fn new(strategy: Arc<S>, witness: Option<&Arc<dyn Witness>>, known_by: impl Fn(&S) -> (String, u32)) -> Arc<Self> {
        let unnamed = Self {
            strategy,
            name: "without a name".to_owned(),
            version: 0,
            witness: witness.cloned(),
        };

        let known_by = unnamed.catch(&unnamed.question("name and version", None), known_by);
        let (name, version) = known_by.unwrap_or_else(|| (unnamed.name.clone(), unnamed.version));
        Arc::new(Self { name, version, ..unnamed })
    }

    fn question<'a>(&'a self, method: &'static str, child: Option<&'a ChildId>) -> Question<'a> {
        Question { strategy: &self.name, version: self.version, method, child, arguments: 0 }
    }

    /// Calls the strategy; returns `None` if it panics. Strategies get no mutable state that a panic could corrupt.
    fn catch<T>(&self, question: &Question<'_>, ask: impl Fn(&S) -> T) -> Option<T> {
        let answer = catch_unwind(AssertUnwindSafe(|| ask(&self.strategy))).ok();
        if answer.is_none() {
            crate::log::error!(
                strategy = self.name,
                what = question.method,
                "a strategy panicked: its fallback is used"
            );
            if let Some(witness) = &self.witness {
                witness.strategy_panicked(question);
            }
        }

        answer
    }

    /// Like `catch`, but shows the answer to the witness, together with the answer to a second call.
    fn call_witnessed<T: Debug>(
        &self,
        mut question: Question<'_>,
        arguments: impl Hash,
        ask: impl Fn(&S) -> T,
    ) -> Option<T> {
        let Some(witness) = &self.witness else { return self.catch(&question, ask) };
        question.arguments = BuildHasherDefault::<DefaultHasher>::default().hash_one(arguments);

        let answer = || {
            self.catch(&question, &ask)
                .inspect(|answer| witness.strategy_answered(&question, answer))
        };
        answer().and_then(|_| answer())
    }
}

impl Distribute for Guarded<dyn Distribute> {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn owners(&self, child: &ChildSpec, members: &[Candidate], copies: usize) -> Vec<NodeId> {
        let question = self.question("owners", Some(&child.id));
        self.call_witnessed(question, (child, members, copies), |it| it.owners(child, members, copies))
            .unwrap_or_default()
    }
}

impl Replicate for Guarded<dyn Replicate> {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn copies(&self, members: usize) -> usize {
        self.call_witnessed(self.question("copies", None), members, |it| it.copies(members))
            .unwrap_or(1)
    }

    fn model(&self) -> Model {
        self.call_witnessed(self.question("model", None), (), Replicate::model)
            .unwrap_or(Model::ActiveActive)
    }

    fn signal(&self) -> Signal {
        self.call_witnessed(self.question("signal", None), (), Replicate::signal)
            .unwrap_or(Signal::None)
    }
}

impl Migrate for Guarded<dyn Migrate> {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn way(&self, child: &ChildSpec) -> Migration {
        self.call_witnessed(self.question("way", Some(&child.id)), child, |it| it.way(child))
            .unwrap_or(Migration::cold_swap())
    }
}

impl Tolerate for Guarded<dyn Tolerate> {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn holds(&self, members: &[Member], lost: &[Member]) -> bool {
        self.call_witnessed(self.question("holds", None), (members, lost), |it| it.holds(members, lost))
            .unwrap_or(false)
    }
}

impl Synchronize for Guarded<dyn Synchronize> {
    fn name(&self) -> &str {
        &self.name
    }

    fn version(&self) -> u32 {
        self.version
    }

    fn sync_interval(&self) -> Duration {
        self.call_witnessed(self.question("sync_interval", None), (), Synchronize::sync_interval)
            .unwrap_or(FALLBACK_INTERVAL)
    }

    fn recipients(&self, teller: &Candidate, change: u64, open: &[Candidate]) -> Vec<NodeId> {
        let question = self.question("recipients", None);
        self.call_witnessed(question, (teller, change, open), |it| it.recipients(teller, change, open))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use process_hub_core::id::{HubId, Kind};
    use process_hub_core::spec::Labels;

    struct Broken;

    impl Distribute for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn owners(&self, _: &ChildSpec, _: &[Candidate], _: usize) -> Vec<NodeId> {
            panic!("no idea")
        }
    }

    impl Replicate for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn copies(&self, _: usize) -> usize {
            panic!("no idea")
        }
    }

    impl Tolerate for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn holds(&self, _: &[Member], _: &[Member]) -> bool {
            panic!("no idea")
        }
    }

    impl Synchronize for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn sync_interval(&self) -> Duration {
            panic!("no idea")
        }

        fn recipients(&self, _: &Candidate, _: u64, _: &[Candidate]) -> Vec<NodeId> {
            panic!("no idea")
        }
    }

    impl Migrate for Broken {
        fn name(&self) -> &str {
            "broken"
        }

        fn way(&self, _: &ChildSpec) -> Migration {
            panic!("no idea")
        }
    }

    #[test]
    fn panicking_strategies_use_their_fallbacks() {
        let mut config = HubConfig::new(HubId::new("h").unwrap());
        config.distribution = Distribution::Custom(Arc::new(Broken));
        config.redundancy = Redundancy::Custom(Arc::new(Broken));
        config.migration = Migration::Custom(Arc::new(Broken));
        config.synchronization = Synchronization::Custom(Arc::new(Broken));
        config.partition = Partition::Custom(Arc::new(Broken));

        let contained = guard_strategies(config.clone(), None);
        assert_eq!(contained, config);
        assert_eq!(contained.digest(), config.digest());
        assert_eq!(contained.redundancy.copies(3), 1);

        let Distribution::Custom(strategy) = &contained.distribution else { panic!("not a custom strategy") };
        let spec = ChildSpec::new(ChildId::new("c").unwrap(), Kind::new("k").unwrap(), Vec::new());
        assert_eq!(strategy.owners(&spec, &[], 1), []);

        let Migration::Custom(strategy) = &contained.migration else { panic!("not a custom strategy") };
        assert_eq!(strategy.way(&spec), Migration::cold_swap());
        let Partition::Custom(strategy) = &contained.partition else { panic!("not a custom strategy") };
        assert!(!strategy.holds(&[], &[]), "a panicking rule must not let the hub serve");

        let Synchronization::Custom(strategy) = &contained.synchronization else { panic!("not a custom strategy") };
        let me = Candidate { node: NodeId::new("n1").unwrap(), weight: 1, labels: Labels::new() };
        assert_eq!(strategy.recipients(&me, 1, std::slice::from_ref(&me)), []);
        assert_eq!(contained.synchronization.sync_interval(), FALLBACK_INTERVAL);
    }
}
