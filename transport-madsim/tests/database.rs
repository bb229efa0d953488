//! A child that writes its state to a database before each reply migrates while its node crashes.

#![allow(clippy::unwrap_used, reason = "a test")]

process_hub_madsim::must_simulate!();

#[cfg(madsim)]
mod simulated {
    use std::cell::RefCell;
    use std::collections::{BTreeMap, BTreeSet};
    use std::time::Duration;

    use madsim::rand::{Rng, thread_rng};
    use madsim::time::sleep;
    use process_hub::core::config::{HubConfig, Migration};
    use process_hub::core::id::ChildId;
    use process_hub::core::spec::ChildSpec;
    use process_hub::{Child, ChildError, Context, SpecExt, State};
    use process_hub_madsim::Simulation;
    use serde::{Deserialize, Serialize};

    /// The balance and the ids of its payments. A caller retries an unacknowledged payment under the same id.
    #[derive(Clone, Debug, Default, Serialize, Deserialize)]
    struct Book {
        balance: u64,
        payments: BTreeSet<u64>,
    }

    thread_local! {
        /// The database. Each simulation runs on a new thread, so it starts empty.
        static BOOKS: RefCell<BTreeMap<String, Book>> = const { RefCell::new(BTreeMap::new()) };
    }

    struct Account {
        name: String,
        book: Book,
    }

    #[derive(Clone, Copy, Serialize, Deserialize)]
    struct Pay(u64);

    impl Child for Account {
        const KIND: &'static str = "account";
        type Args = ();
        type Message = Pay;
        type Reply = u64;

        async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
            let name = ctx.id().to_string();
            let book = BOOKS.with_borrow(|books| books.get(&name).cloned()).unwrap_or_default();
            Ok(Account { name, book })
        }

        async fn handle(&mut self, Pay(payment): Pay, ctx: &mut Context<Self>) -> u64 {
            if self.book.payments.insert(payment) {
                self.book.balance += 1;
                ctx.sleep(Duration::from_millis(2)).await;
                BOOKS.with_borrow_mut(|books| books.insert(self.name.clone(), self.book.clone()));
            }
            self.book.balance
        }

        async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
            State::of(&self.book).map(Some)
        }

        async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
            self.book = state.read()?;
            Ok(())
        }
    }

    /// In a hot swap, the new instance reads the database while the old one is still writing, so it starts with stale
    /// state. No acknowledged write may be lost if the old node crashes before the handover.
    #[test]
    fn acknowledged_writes_survive_crash_before_handover() {
        let seeds = std::env::var("DATABASE_SEEDS")
            .ok()
            .and_then(|seeds| seeds.parse().ok())
            .unwrap_or(150);
        let hot = |config: &mut HubConfig| config.migration = Migration::hot_swap().with_handover();
        Simulation::of(|hub| hub.child::<Account>())
            .hub(hot)
            .seeds(0..seeds)
            .run(|cluster| async move {
                let anna = ChildId::new("anna").unwrap();
                let spec = ChildSpec::of::<Account>("anna", ()).unwrap();
                cluster.hub(0).start_child(spec).await.unwrap().unwrap();

                let [second, third] = [1, 2].map(|at| cluster.hub(at).member().node.clone());
                // Ignore the result: the move fails if the child is already on that node.
                let _ = cluster.hub(0).operator().migrate(&anna, &second, Duration::from_secs(10)).await;
                let hub = cluster.hub(0);
                let child = anna.clone();
                madsim::task::spawn(
                    async move { hub.operator().migrate(&child, &third, Duration::from_secs(10)).await },
                );

                let nodes = cluster.clone();
                let dies = thread_rng().gen_range(0..80);
                madsim::task::spawn(async move {
                    sleep(Duration::from_millis(dies)).await;
                    nodes.kill(1);
                });

                let pay = async |payment| {
                    let hub = cluster.hub(0);
                    let timeout = Duration::from_millis(250);
                    loop {
                        if let Ok(balance) = hub
                            .child(&anna)
                            .typed::<Account>()
                            .with_timeout(timeout)
                            .call(Pay(payment))
                            .await
                        {
                            return balance;
                        }
                    }
                };

                for payment in 0..30 {
                    pay(payment).await;
                }
                assert_eq!(pay(0).await, 30, "an acknowledged payment was lost");
            });
    }
}
