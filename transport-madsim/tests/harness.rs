//! Tests the harness as a user would use it: a custom child, with and without a bug, simulated under many seeds.

#![allow(clippy::unwrap_used, clippy::panic, reason = "a test")]

process_hub_madsim::must_simulate!();

#[cfg(madsim)]
mod simulated {
    use std::cell::RefCell;
    use std::collections::BTreeMap;
    use std::panic::{AssertUnwindSafe, catch_unwind};
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU64, Ordering};
    use std::time::Duration;

    use madsim::rand::{Rng, thread_rng};
    use madsim::time::sleep;
    use process_hub::core::id::ChildId;
    use process_hub::{Child, ChildError, Context, SpecExt, core::spec::ChildSpec};
    use process_hub_madsim::{Cluster, Simulation};
    use serde::{Deserialize, Serialize};

    thread_local! {
        /// The database of the tills. Each simulation runs on a new thread, so it starts empty.
        static SAVED: RefCell<BTreeMap<String, u64>> = const { RefCell::new(BTreeMap::new()) };
    }

    fn saved(till: &str) -> u64 {
        SAVED.with_borrow(|saved| saved.get(till).copied().unwrap_or(0))
    }

    /// Adds up payments, and saves the sum after every `EVERY` payments.
    struct Till<const EVERY: u64> {
        name: String,
        sum: u64,
        unsaved: u64,
    }

    #[derive(Serialize, Deserialize)]
    struct Pay(u64);

    impl<const EVERY: u64> Child for Till<EVERY> {
        const KIND: &'static str = "till";
        type Args = String;
        type Message = Pay;
        type Reply = u64;

        async fn start(name: String, _: &mut Context<Self>) -> Result<Self, ChildError> {
            let sum = saved(&name);
            Ok(Till { name, sum, unsaved: 0 })
        }

        async fn handle(&mut self, Pay(amount): Pay, _: &mut Context<Self>) -> u64 {
            self.sum += amount;
            self.unsaved += 1;
            if self.unsaved >= EVERY {
                SAVED.with_borrow_mut(|saved| saved.insert(self.name.clone(), self.sum));
                self.unsaved = 0;
            }

            self.sum
        }
    }

    /// Customers pay at four tills while a machine crashes and restarts. Every acknowledged payment must be saved.
    async fn a_busy_day<const EVERY: u64>(cluster: Arc<Cluster>) {
        let names: Vec<String> = (0..4).map(|number| format!("till{number}")).collect();
        let tills = names
            .iter()
            .map(|name| ChildSpec::of::<Till<EVERY>>(name, name.clone()).unwrap());
        cluster.hub(0).start_children(tills).await.unwrap().format().unwrap();

        let dies = thread_rng().gen_range(5..30);
        let victim = thread_rng().gen_range(1..3);
        let mut acknowledged = BTreeMap::<&str, u64>::new();
        for payment in 0..40 {
            if payment == dies {
                cluster.kill(victim);
                cluster.restart(victim);
            }

            let name = &names[thread_rng().gen_range(0..names.len())];
            // After an error, the payment may or may not have been applied.
            if cluster
                .hub(0)
                .child_ref::<Till<EVERY>>(name)
                .unwrap()
                .call(Pay(1))
                .await
                .is_ok()
            {
                *acknowledged.entry(name).or_default() += 1;
            }
            sleep(Duration::from_millis(thread_rng().gen_range(0..200))).await;
        }
        assert!(!acknowledged.is_empty(), "no payment was acknowledged");

        for (name, acknowledged) in acknowledged {
            let saved = saved(name);
            assert!(saved >= acknowledged, "{name}: {acknowledged} payments were acknowledged, {saved} are saved");
        }
    }

    fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
        let text = panic.downcast_ref::<String>().cloned();
        text.or_else(|| panic.downcast_ref::<&str>().map(|text| (*text).to_owned()))
            .unwrap_or_default()
    }

    #[test]
    fn saving_before_replying_loses_nothing() {
        let ran = Simulation::of(|hub| hub.child::<Till<1>>())
            .seeds(0..16)
            .packet_loss(0.02)
            .run(a_busy_day::<1>);
        assert!(ran.seeds > 0);
    }

    #[test]
    fn replying_before_saving_is_detected() {
        let run = || Simulation::of(|hub| hub.child::<Till<5>>()).seeds(0..16).run(a_busy_day::<5>);
        let panic = catch_unwind(AssertUnwindSafe(run)).expect_err("the bug is found");
        let panic_text = panic_message(&*panic);
        assert!(panic_text.contains("payments were acknowledged"), "{panic_text}");
    }

    /// A child's panic must fail the run: callers only see an error, which a scenario could mistake for a network
    /// error.
    #[test]
    fn child_panic_fails_the_run() {
        struct Fragile;

        impl Child for Fragile {
            const KIND: &'static str = "fragile";
            type Args = ();
            type Message = ();
            type Reply = ();
            async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
                Ok(Fragile)
            }
            async fn handle(&mut self, (): (), _: &mut Context<Self>) {
                panic!("it broke");
            }
        }

        let simulation = Simulation::of(|hub| hub.child::<Fragile>()).seeds(0..1);
        let scenario = |cluster: Arc<Cluster>| async move {
            let child = ChildSpec::of::<Fragile>("c", ()).unwrap();
            cluster.hub(0).start_child(child).await.unwrap().unwrap();
            assert!(
                cluster
                    .hub(0)
                    .child(&ChildId::new("c").unwrap())
                    .typed::<Fragile>()
                    .call(())
                    .await
                    .is_err()
            );

            // Restart every node: panics of earlier incarnations must count too.
            for index in 0..cluster.size() {
                cluster.kill(index);
                sleep(Duration::from_secs(1)).await;
                cluster.restart(index);
            }
            cluster.complete(3).await;
        };
        assert_eq!(simulation.clone().may_panic().run(scenario).seeds, 1);

        let panic_text =
            panic_message(&*catch_unwind(AssertUnwindSafe(|| simulation.run(scenario))).expect_err("a child broke"));
        assert!(panic_text.starts_with("c panicked: "), "{panic_text}");
    }

    #[test]
    fn nondeterministic_scenario_is_detected() {
        static RUNS: AtomicU64 = AtomicU64::new(0);

        let run = || {
            Simulation::of(|hub| hub).seeds(0..1).run(|_| async {
                // Sleep for a different time in each run, to imitate the nondeterminism of a real clock or thread.
                sleep(Duration::from_millis(100 * RUNS.fetch_add(1, Ordering::SeqCst))).await;
            })
        };
        let panic_text = panic_message(&*catch_unwind(AssertUnwindSafe(run)).expect_err("two runs are not the same"));
        assert!(panic_text.contains("two different runs"), "{panic_text}");
    }

    #[test]
    fn split_cluster_merges_after_heal() {
        Simulation::of(|hub| hub.child::<Till<1>>())
            .nodes(5)
            .seeds(0..3)
            .run(|cluster| async move {
                cluster.isolate(&[3, 4]);
                process_hub_madsim::until("both sides have noticed", || {
                    cluster.hub(0).members().len() == 3 && cluster.hub(4).members().len() == 2
                })
                .await;
                cluster.rejoin(&[3, 4]);
                cluster.complete(5).await;
            });
    }
}
