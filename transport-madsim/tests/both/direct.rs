//! Children migrate while they receive calls on the direct path, on which a message from the child's own node reaches
//! it without being encoded.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Faults, Simulation};

static DIRECT: AtomicU64 = AtomicU64::new(0);
static MOVES: AtomicU64 = AtomicU64::new(0);

/// A child that stores each note's number, and whether the note arrived on the direct path.
struct Notes(Vec<(u64, bool)>);

/// A note's number, and a flag that the sender sets to true. Encoding resets the flag, so it arrives as true only on
/// the direct path (a local call without encoding).
#[derive(Serialize, Deserialize)]
struct Note(u64, #[serde(skip)] bool);

impl Child for Notes {
    const KIND: &'static str = "notes";
    type Args = ();
    /// `None` requests all stored notes.
    type Message = Option<Note>;
    type Reply = Vec<(u64, bool)>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Notes(Vec::new()))
    }

    async fn handle(&mut self, note: Option<Note>, ctx: &mut Context<Self>) -> Self::Reply {
        let Some(Note(number, direct)) = note else { return self.0.clone() };
        // Sleep long enough for other calls to queue behind this one.
        ctx.sleep(Duration::from_millis(2)).await;
        self.0.push((number, direct));
        Vec::new()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.0 = state.read()?;
        Ok(())
    }
}

/// No call is retried, so each must be answered in time and handled exactly once.
async fn moves_under_calls(cluster: Arc<Cluster>) {
    cluster.hub(0).get_or_start::<Notes>("c", ()).await.unwrap();
    cluster.quiet().await;

    let child = |node| cluster.hub(node).child_ref::<Notes>("c").unwrap();
    let burst = async |number: u64| {
        let [caller, to] = ["caller", "to"].map(|purpose| cluster.pick((purpose, number), &[0, 1, 2]));
        let hub = cluster.hub(to);
        let child = child(caller);
        let notes = number * 100..number * 100 + 30;
        if number.is_multiple_of(3) {
            // Ignore the result: the move fails if the child is already on that node, or if a later move supersedes it.
            let _ = hub
                .operator()
                .migrate(child.id(), &hub.member().node, Duration::from_secs(5))
                .await;
        }

        for note in notes.clone() {
            child.call(Some(Note(note, true))).await.unwrap();
        }

        notes
    };

    let sent = cluster.workload(30, burst).await;
    cluster.quiet().await;

    let notes = child(0).call(None).await.unwrap();
    DIRECT.fetch_add(notes.iter().filter(|(_, direct)| *direct).count() as u64, Ordering::Relaxed);
    MOVES.fetch_add((0..3).map(|node| cluster.node(node).stats().children_ended).sum(), Ordering::Relaxed);
    cluster.assert_applied_once(sent.into_iter().flatten(), notes.into_iter().map(|(number, _)| number));
}

#[test]
fn direct_calls_apply_once_during_migration() {
    let migrations: [fn(&mut HubConfig); 2] = [
        |config| config.migration = Migration::hot_swap().with_handover(),
        |config| config.migration = Migration::cold_swap().with_handover(),
    ];
    let dense = Faults::none().between(Duration::from_secs(1)..Duration::from_secs(2));

    // Recording the nodes' inputs turns off the direct path (local calls without encoding). So use only the seeds that
    // the harness runs without recording: 3, 7, 11 and so on.
    for (migration, seed) in migrations.into_iter().cycle().zip((3..24).step_by(4)) {
        let simulation = Simulation::of(|hub| hub.child::<Notes>()).hub(migration).faults(dense.clone());
        simulation.seeds(seed..seed + 1).run(moves_under_calls);
    }

    let direct = DIRECT.load(Ordering::Relaxed);
    let moves = MOVES.load(Ordering::Relaxed);
    assert!(direct > 500 && moves > 12, "{direct} direct calls, {moves} moves");
}
