//! Subscribers that their child knows, under faults. The harness checks their published events by itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use process_hub::__private::layer::Layer;
use process_hub::prelude::*;
use process_hub::{Runtime, Subscription};
use serde::{Deserialize, Serialize};

use crate::sim::{Cluster, Faults, Simulation};

const NAMES: [&str; 3] = ["red", "green", "blue"];

/// Counts its rounds. A round is published, and then sent to each subscriber.
#[derive(Default, Serialize, Deserialize)]
struct Lobby {
    round: u64,
    /// The subscribers according to the callbacks.
    guests: BTreeSet<u64>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
enum Note {
    /// The last round before a subscriber's arrival.
    Welcome(u64),
    ForAll(u64),
    ForYou(u64),
}

#[process_hub::child(kind = "lobby", handover)]
impl Lobby {
    type Event = Note;
    type Subscriber = u64;

    async fn subscriber_arrived(&mut self, id: SubscriberId, guest: u64, ctx: &mut Context<Self>) {
        assert!(self.guests.insert(guest), "guest {guest} arrives twice");
        ctx.sleep(Duration::from_millis(guest % 20)).await;
        ctx.send_to(id, &Note::Welcome(self.round)).unwrap();
    }

    fn subscriber_departed(&mut self, _: SubscriberId, guest: u64) {
        assert!(self.guests.remove(&guest), "guest {guest} departs without an arrival");
    }

    #[call]
    fn play(&mut self, ctx: &mut Context<Self>) {
        self.round += 1;
        ctx.publish(&Note::ForAll(self.round)).unwrap();
        for id in Vec::from_iter(ctx.subscribers().map(|(id, _)| id)) {
            ctx.send_to(id, &Note::ForYou(self.round)).unwrap();
        }
    }

    #[call]
    fn guests(&self, ctx: &mut Context<Self>) -> BTreeSet<u64> {
        assert_eq!(self.guests, ctx.subscribers().map(|(_, guest)| *guest).collect());
        self.guests.clone()
    }
}

/// The lobby and the hub of each guest whose subscription is open.
#[derive(Default)]
struct Open(Mutex<BTreeMap<u64, (&'static str, Hub)>>);

/// From a welcome until a gap, a subscriber gets both notes of each round, in order. If the child has seen it depart, it
/// gets only the published notes, and then a gap before any further note of its own.
async fn listen(mut updates: Subscription<Note>, limit: usize) {
    let mut expected = None;
    let mut has_missed = false;
    for _ in 0..limit {
        let Some(update) = updates.next().await else { return };
        let Update::Event(_, note) = update else {
            expected = None;
            has_missed = false;
            continue;
        };

        let is_expected = expected.as_ref().is_none_or(|it| *it == *note);
        match *note {
            Note::ForAll(round) => {
                has_missed |= !is_expected;
                expected = expected.and(Some(Note::ForYou(round)));
            }
            Note::Welcome(round) | Note::ForYou(round) => {
                assert!(is_expected && !has_missed, "{note:?} in place of {expected:?}, or of a gap");
                expected = Some(Note::ForAll(round + 1));
            }
        }
    }
}

fn visit(cluster: &Cluster, guest: u64, node: usize, name: &'static str) {
    let limit = cluster.pick(("limit", guest), &[0, 3, 10, usize::MAX]);
    let open = cluster.shared::<Open>();
    let hub = cluster.hub(node);
    Layer::of(&cluster.hub(node)).spawn(async move {
        let Ok(lobby) = hub.get_or_start::<Lobby>(name, ()).await else { return };
        let Ok(updates) = lobby.subscribe_as(guest).await else { return };
        open.0.lock().unwrap().insert(guest, (name, hub));
        listen(updates, limit).await;
        open.0.lock().unwrap().remove(&guest);
    });
}

async fn mingle(cluster: Arc<Cluster>) {
    let operation = async |number| {
        let name = cluster.pick(("name", number), &NAMES);
        let node = cluster.pick(("node", number), &Vec::from_iter(0..cluster.size()));
        if cluster.pick(("operation", number), &[true, false, false]) {
            return visit(&cluster, number, node, name);
        }

        let hub = cluster.hub(node);
        Layer::of(&cluster.hub(node)).spawn(async move {
            if let Ok(lobby) = hub.get_or_start::<Lobby>(name, ()).await {
                _ = lobby.play().await;
            }
        });
    };
    cluster.workload(120, operation).await;

    let lists_are_right = async || {
        let hubs = Vec::from_iter((0..cluster.size()).map(|node| cluster.hub(node)));
        let Some(hub) = hubs.iter().find(|hub| hub.readiness().is_ok()) else { return false };
        for name in NAMES {
            let Ok(lobby) = hub.get_or_start::<Lobby>(name, ()).await else { return false };
            let Ok(listed) = lobby.guests().await else { return false };

            // A node that restarts with its clock set back takes a higher boot than `member` reports.
            let members = hub.members();
            let is_member = |hub: &Hub| {
                let own_view = hub.members();
                own_view.iter().any(|it| it.node == hub.member().node && members.contains(it))
            };

            let open = cluster.shared::<Open>();
            let open = open.0.lock().unwrap();
            let here = open.iter().filter(|(_, (lobby, hub))| *lobby == name && is_member(hub));
            if listed != here.map(|(guest, _)| *guest).collect() {
                return false;
            }
        }
        true
    };
    cluster
        .until_async("each lobby lists exactly its open subscriptions", lists_are_right)
        .await;
}

#[test]
fn children_know_their_subscribers() {
    let simulation = Simulation::of(|hub| hub.child::<Lobby>());
    simulation.faults(Faults::any()).seeds(0..6).run(mingle);
}
