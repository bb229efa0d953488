//! A ledger whose callers retry their payments, in a correct variant and three buggy ones.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use process_hub::Partition;
use process_hub::core::config::Migration;
use process_hub::core::spec::ChildSpec;
use process_hub::{Child, ChildError, Context, SpecExt, State};
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Database, Failure, Fault, Faults, Promise, Simulation};

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Bug {
    /// The ledger replies first and saves 5 ms later.
    RepliesEarly,
    /// The ledger omits the ids of processed payments from its handover.
    ForgetsIds,
    /// The ledger saves without checking that no other instance has written.
    Overwrites,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Book {
    pub(crate) payments: Vec<u64>,
    seen: BTreeSet<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Ask {
    Pay { id: u64 },
    Save { id: u64 },
}

pub(crate) struct Ledger {
    bug: Option<Bug>,
    database: Arc<Database>,
    book: Book,
}

impl Ledger {
    /// Saves the payment `id`. During a partition two instances may serve, so the write succeeds only if the stored
    /// payments are unchanged.
    async fn save(&mut self, name: &str, id: u64) {
        while !self.book.seen.contains(&id) {
            let mut next = self.book.clone();
            next.payments.push(id);
            next.seen.insert(id);

            let unchanged = |stored: Option<Book>| {
                stored.unwrap_or_default().payments == self.book.payments || self.bug == Some(Bug::Overwrites)
            };
            let written = self.database.put_if(name, &next, unchanged).await;
            self.book = if written {
                next
            } else {
                self.database.get(name).await.unwrap_or_default()
            };
        }
    }
}

impl Child for Ledger {
    const KIND: &'static str = "ledger";
    type Args = Option<Bug>;
    type Message = Ask;
    type Reply = String;

    async fn start(bug: Option<Bug>, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let database = ctx.resource::<Database>()?;
        Ok(Self { bug, book: database.get(ctx.id().as_str()).await.unwrap_or_default(), database })
    }

    async fn handle(&mut self, message: Ask, ctx: &mut Context<Self>) -> String {
        match message {
            Ask::Pay { id } if self.bug == Some(Bug::RepliesEarly) => {
                ctx.set_timer(format!("save-{id}"), Duration::from_millis(5), Ask::Save { id });
            }
            Ask::Pay { id } | Ask::Save { id } => self.save(ctx.id().as_str(), id).await,
        }

        "paid".to_owned()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        let mut book = self.book.clone();
        if self.bug == Some(Bug::ForgetsIds) {
            book.seen.clear();
        }
        State::of(&book).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.book = state.read()?;
        Ok(())
    }
}

fn simulation() -> Simulation {
    Simulation::of(|hub| hub.child::<Ledger>())
        .hub(|config| config.migration = Migration::hot_swap())
        .faults(Faults::any())
        .seeds(0..50)
        .shrink_time(std::time::Duration::MAX)
        .record(concat!(env!("CARGO_TARGET_TMPDIR"), "/", env!("CARGO_PKG_NAME")))
}

async fn payday(cluster: Arc<Cluster>, bug: Option<Bug>) {
    let names = ["rent", "food", "fuel", "tax"];
    cluster
        .hub(0)
        .start_children(names.map(|name| ChildSpec::of::<Ledger>(name, bug).unwrap()))
        .await
        .unwrap();

    let pay = async |id| {
        cluster.call::<Ledger>(cluster.pick(id, &names), Ask::Pay { id }).await;
        id
    };
    let acknowledged = cluster.workload(60, pay).await;
    cluster.quiet().await;

    let mut booked = Vec::new();
    for name in names {
        booked.extend(cluster.database().get::<Book>(name).await.unwrap_or_default().payments);
    }
    cluster.assert_applied_once(acknowledged, booked);
}

/// Finds a bug, and checks that the failure is small, is reproducible and has an HTML page.
fn find(bug: Bug, promise: Promise) -> Box<Failure> {
    let failure = simulation().try_run(move |cluster| payday(cluster, Some(bug))).unwrap_err();
    println!("{failure}");
    assert_eq!(failure.promise, promise);
    assert!(failure.drawn > 60 && failure.events <= 8);

    let page = std::fs::read_to_string(failure.page.clone().unwrap().unwrap()).unwrap();
    assert!(
        page.contains(&promise.to_string()) && page.contains("Pay { id: ") && page.contains("\"fate\":\"arrived\"")
    );

    assert!(page.contains("cause&quot;:true") || page.contains("cause\":true"));

    let again = simulation()
        .case(&failure.case)
        .try_run(move |cluster| payday(cluster, Some(bug)))
        .unwrap_err();
    assert_eq!((&again.message, &again.story), (&failure.message, &failure.story));

    simulation().case(&failure.case).run(|cluster| payday(cluster, None));
    failure
}

#[test]
fn the_correct_ledger_survives_all_faults() {
    simulation().seeds(0..12).run(|cluster| payday(cluster, None));
}

#[test]
fn a_reply_before_the_save_loses_a_payment() {
    let first = find(Bug::RepliesEarly, Promise::NoCallLost);
    let report = first.to_string();
    assert!(report.contains("} is acknowledged"));

    // The guide opens with this report. Its numbers and its ledger depend on the seed, and its words do not.
    let words = |text: &str| {
        let text = text.replace(|c: char| c.is_ascii_digit() || c == ' ', "");
        ["food", "fuel", "tax"]
            .iter()
            .fold(text, |text, name| text.replace(name, "rent"))
    };
    let guide = include_str!("../../../docs/core/simulate-your-cluster.md");
    let shown = guide.split("```").nth(1).unwrap().lines().skip(1);
    let is_shown = |report: &str| {
        let mut lines = shown.clone().filter(|line| !line.contains("crashes"));
        lines.all(|line| words(report).contains(&words(line)))
    };

    // Some seeds lose the payment in a longer way, after a move and a retry.
    let report_of = |seed: u64| {
        let run = simulation()
            .seeds(seed..seed + 1)
            .try_run(|cluster| payday(cluster, Some(Bug::RepliesEarly)));
        run.err().map(|failure| failure.to_string())
    };
    let later = (first.seed + 1..20).filter_map(report_of);
    assert!([report.clone()].into_iter().chain(later).any(|it| is_shown(&it)), "{report}");
}

#[test]
fn a_handover_without_ids_books_a_payment_twice() {
    assert!(
        find(Bug::ForgetsIds, Promise::AppliedOnce)
            .to_string()
            .contains("], seen: [] }")
    );
}

#[test]
fn unconditional_writes_lose_payments_in_partitions() {
    let simulation = simulation().faults(Faults::only([Fault::Partition])).shrink_runs(0);
    let failure = simulation
        .try_run(|cluster| payday(cluster, Some(Bug::Overwrites)))
        .unwrap_err();
    assert_eq!((failure.promise, failure.events), (Promise::NoCallLost, failure.drawn));
}

/// A quorum lets only one instance serve. So only a write that is already on its way can overwrite a successor's.
/// The hub has no handover, so that each move loads the book from the database.
#[test]
fn the_default_seeds_find_an_unfenced_write_under_a_quorum() {
    let simulation = Simulation::of(|hub| hub.child::<Ledger>())
        .hub(|config| {
            config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
            config.migration = Migration::cold_swap().without_handover();
        })
        .faults(Faults::any())
        .shrink_runs(0);

    let failure = simulation
        .clone()
        .try_run(|cluster| payday(cluster, Some(Bug::Overwrites)))
        .unwrap_err();
    println!("{failure}");
    assert_eq!(failure.promise, Promise::NoCallLost);
    assert!(failure.story.iter().any(|line| line.contains("begins a write to the database")), "{failure}");

    simulation.case(&failure.case).run(|cluster| payday(cluster, None));
}
