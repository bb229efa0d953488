//! A test in which a child moves at random while every node sends it calls and casts. `src/direct/tests.rs` also runs
//! the test with a deliberate bug in the driver, to show that the test detects lost messages.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use process_hub_typed::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Network, cluster_of, config, until};

/// A child that records each note's number, and whether the note went straight to its mailbox without being encoded.
struct Notes(Vec<(u64, bool)>);

#[derive(Serialize, Deserialize)]
struct Note(u64, #[serde(skip)] bool);

impl Child for Notes {
    const KIND: &'static str = "notes";
    type Args = ();
    /// A note to record, or `None` to get all recorded notes as the reply.
    type Message = Option<Note>;
    type Reply = Vec<(u64, bool)>;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Notes(Vec::new()))
    }

    async fn handle(&mut self, note: Option<Note>, ctx: &mut Context<Self>) -> Self::Reply {
        let Some(Note(number, direct)) = note else { return self.0.clone() };
        // Take long enough that other messages queue behind this one.
        ctx.sleep(Duration::from_millis(1)).await;
        self.0.push((number, direct));
        Vec::new()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.0).map(Some)
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        ctx.sleep(Duration::from_millis(20)).await;
        self.0 = state.read()?;
        Ok(())
    }
}

fn draw(seed: u64, nth: u64, below: u64) -> u64 {
    xxh3_64_with_seed(&nth.to_le_bytes(), seed) % below
}

/// Sends notes until `over` is set, and returns their numbers.
async fn send(hub: Hub, seed: u64, first: u64, over: Arc<AtomicBool>) -> Vec<u64> {
    let child = hub.child_ref::<Notes>("c").unwrap();
    let mut sent = Vec::new();
    for number in (first..).take_while(|_| !over.load(Ordering::Relaxed)) {
        let note = Some(Note(number, true));
        if draw(seed, number, 3) > 0 {
            child.cast(note).await.unwrap();
        } else {
            child.call(note).await.unwrap();
        }

        sent.push(number);
        sleep(Duration::from_millis(draw(!seed, number, 8))).await;
    }

    sent
}

/// Checks that every call is answered and no note is handled twice. Returns how many notes were lost.
pub async fn lost_notes(migration: Migration, seed: u64) -> usize {
    let config = HubConfig { migration: migration.with_handover(), ..config() };
    let hubs: Vec<_> = cluster_of::<Notes>(&Network::default(), 3, config)
        .await
        .into_iter()
        .map(|(_, hub)| hub)
        .collect();
    let child = hubs[0].get_or_start::<Notes>("c", ()).await.unwrap();
    until("all know the child", || hubs.iter().all(|hub| hub.child(child.id()).pid().is_some())).await;

    let over = Arc::new(AtomicBool::new(false));
    let senders: Vec<_> = (0..9)
        .map(|n| tokio::spawn(send(hubs[n % 3].clone(), seed, (n as u64) << 32, over.clone())))
        .collect();

    for nth in 0..6 {
        sleep(Duration::from_millis(20 + draw(seed, nth, 40))).await;
        let others: Vec<_> = hubs[0]
            .members()
            .iter()
            .map(|member| member.node.clone())
            .filter(|node| *node != child.pid().unwrap().node)
            .collect();

        hubs[0]
            .operator()
            .migrate(child.id(), &others[draw(!seed, nth, 2) as usize], Duration::from_secs(20))
            .await
            .unwrap();
    }

    over.store(true, Ordering::Relaxed);
    let mut sent = BTreeSet::new();
    for sender in senders {
        sent.extend(sender.await.unwrap());
    }
    sleep(Duration::from_secs(1)).await;

    let notes = child.call(None).await.unwrap();
    let handled: BTreeSet<u64> = notes.iter().map(|(number, _)| *number).collect();
    assert_eq!(handled.len(), notes.len(), "seed {seed}: a note was handled twice");
    assert!(
        notes.iter().filter(|(_, direct)| *direct).count() > 20,
        "seed {seed}: few notes came the direct way"
    );

    sent.difference(&handled).count()
}
