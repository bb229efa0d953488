//! Simulates a cluster of custom children: shopping carts that move between nodes while a customer fills them. One of
//! the two cart variants has a bug that an ordinary test misses and the simulation finds:
//!
//! ```sh
//! cargo sim-example
//! ```

#![cfg_attr(madsim, allow(clippy::unwrap_used, clippy::expect_used, reason = "an example of a test"))]

#[cfg(not(madsim))]
fn main() {
    eprintln!("this is a simulation: run it with `cargo sim-example`, which compiles it with --cfg madsim");
    std::process::exit(2);
}

#[cfg(madsim)]
fn main() {
    use simulated::{carts_are_filled_while_they_move, simulation};

    let ran = simulation::<false>().run(carts_are_filled_while_they_move::<false>);
    println!("carts that hand over all they hold: {} seeds, nothing lost", ran.seeds);

    println!("carts that forget what is not yet sorted in:");
    let careless = || simulation::<true>().run(carts_are_filled_while_they_move::<true>);
    // The harness prints the failing seed and how to repeat the run.
    let found = std::panic::catch_unwind(careless).expect_err("the bug is found");
    let text = found.downcast_ref::<String>().map_or("a panic without words", String::as_str);
    println!("found: {text}");
}

#[cfg(madsim)]
mod simulated {
    use std::collections::BTreeSet;
    use std::sync::Arc;
    use std::time::Duration;

    use madsim::rand::{Rng, thread_rng};
    use madsim::time::sleep;
    use process_hub::core::config::Migration;
    use process_hub::core::id::ChildId;
    use process_hub::core::spec::ChildSpec;
    use process_hub::{Child, ChildError, Context, SpecExt, State};
    use process_hub_madsim::{Cluster, Simulation};
    use serde::{Deserialize, Serialize};

    const BATCH: usize = 3;
    const ITEMS: u64 = 60;
    const MAX_PAUSE_MS: u64 = 60;
    /// The customer's pauses add up to about this time, so the drain usually begins while the carts are being filled.
    const LATEST_DRAIN_MS: u64 = 2_000;

    /// A shopping cart. Sorting is expensive, so it sorts new items in batches. With `FORGETS`, a handover omits the
    /// unsorted items.
    #[derive(Default)]
    pub(crate) struct Cart<const FORGETS: bool> {
        sorted: BTreeSet<u64>,
        new: Vec<u64>,
    }

    #[derive(Serialize, Deserialize)]
    pub(crate) enum Ask {
        Put(u64),
        Show,
    }

    impl<const FORGETS: bool> Child for Cart<FORGETS> {
        const KIND: &'static str = "cart";
        type Args = ();
        type Message = Ask;
        type Reply = BTreeSet<u64>;

        async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
            Ok(Self::default())
        }

        async fn handle(&mut self, message: Ask, _: &mut Context<Self>) -> BTreeSet<u64> {
            match message {
                Ask::Put(item) => {
                    self.new.push(item);
                    if self.new.len() == BATCH {
                        self.sorted.extend(self.new.drain(..));
                    }
                    BTreeSet::new()
                }
                Ask::Show => self.sorted.iter().chain(&self.new).copied().collect(),
            }
        }

        async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
            if !FORGETS {
                self.sorted.extend(self.new.drain(..));
            }
            State::of(&self.sorted).map(Some)
        }

        async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
            self.sorted = state.read()?;
            Ok(())
        }
    }

    pub(crate) fn simulation<const FORGETS: bool>() -> Simulation {
        Simulation::of(|hub| hub.child::<Cart<FORGETS>>())
            .hub(|config| config.migration = Migration::hot_swap())
            .seeds(0..20)
    }

    /// A customer fills three carts while an operator drains a node. Every acknowledged item must still be in a cart at
    /// the end.
    pub(crate) async fn carts_are_filled_while_they_move<const FORGETS: bool>(cluster: Arc<Cluster>) {
        let names = ["red", "green", "blue"].map(|name| ChildId::new(name).unwrap());
        let carts = names
            .iter()
            .map(|name| ChildSpec::of::<Cart<FORGETS>>(name.as_str(), ()).unwrap());
        cluster.hub(0).start_children(carts).await.unwrap();

        let operator = cluster.hub(thread_rng().gen_range(0..3));
        let drained = madsim::task::spawn(async move {
            sleep(Duration::from_millis(thread_rng().gen_range(0..LATEST_DRAIN_MS))).await;
            operator.operator().drain(Duration::from_secs(30)).await
        });

        let mut taken = BTreeSet::new();
        for item in 0..ITEMS {
            let cart = &names[thread_rng().gen_range(0..names.len())];
            let is_acknowledged = cluster
                .hub(0)
                .child(cart)
                .typed::<Cart<FORGETS>>()
                .call(Ask::Put(item))
                .await
                .is_ok();
            if is_acknowledged {
                taken.insert(item);
            }
            sleep(Duration::from_millis(thread_rng().gen_range(0..MAX_PAUSE_MS))).await;
        }
        drained.await.unwrap().unwrap();

        let mut held = BTreeSet::new();
        for cart in &names {
            let items = cluster.hub(0).child(cart).typed::<Cart<FORGETS>>().call(Ask::Show).await;
            held.extend(items.unwrap());
        }

        let lost: Vec<_> = taken.difference(&held).collect();
        assert!(lost.is_empty(), "a cart has taken {lost:?}, and does not hold them any more");
    }
}
