use std::sync::Arc;
use std::time::Duration;

use process_hub::madsim::{Cluster, Faults, Reached, Simulation};
use process_hub::prelude::*;

/// A room's lines, and the number of the event that has added the last one.
#[derive(Clone, Default, PartialEq, serde::Serialize, serde::Deserialize)]
struct History {
    lines: Vec<u64>,
    last_event: u64,
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Room(History);

#[process_hub::child(kind = "room", handover)]
impl Room {
    type Event = u64;

    #[call]
    fn post(&mut self, line: u64, ctx: &mut Context<Self>) {
        self.0.last_event = ctx.publish(&line).unwrap();
        self.0.lines.push(line);
    }

    #[call]
    fn history(&self) -> History {
        self.0.clone()
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Mirror(History);

#[process_hub::child(kind = "mirror", handover)]
impl Mirror {
    fn start(_: (), ctx: &mut Context<Self>) -> Self {
        let room = ctx.hub().child_ref::<Room>("lobby").unwrap();
        ctx.subscribe(&room, |Self(copy), update, ctx| match update {
            Update::Event(number, line) if number > copy.last_event => {
                copy.lines.push(*line);
                copy.last_event = number;
            }
            Update::Event(..) => {}
            Update::Gap => ctx.set_timer("catch up", Duration::ZERO, MirrorMessage::CatchUp),
        });
        Self::default()
    }

    #[call]
    async fn catch_up(&mut self, ctx: &mut Context<Self>) {
        match ctx.hub().child_ref::<Room>("lobby").unwrap().history().await {
            Ok(history) => self.0 = history,
            Err(_) => ctx.set_timer("catch up", Duration::from_secs(1), MirrorMessage::CatchUp),
        }
    }

    #[call]
    fn copy(&self) -> History {
        self.0.clone()
    }
}

async fn chat(cluster: Arc<Cluster>) {
    cluster.hub(0).get_or_start::<Room>("lobby", ()).await.unwrap();
    cluster.hub(0).get_or_start::<Mirror>("mirror", ()).await.unwrap();

    let post = async |line| cluster.ask("lobby", async |room: ChildRef<Room>| room.post(line).await).await;
    cluster.workload(20, post).await;
    cluster.quiet().await;

    let history = async || cluster.ask("lobby", async |room: ChildRef<Room>| room.history().await).await;
    let copy = async || {
        cluster
            .ask("mirror", async |mirror: ChildRef<Mirror>| mirror.copy().await)
            .await
    };
    cluster
        .until_async("mirror equals lobby", async || copy().await == history().await)
        .await;
}

#[test]
fn the_mirror_catches_up() {
    Simulation::of(|hub| hub.child::<Room>().child::<Mirror>())
        .hub(|config| config.migration = Migration::hot_swap())
        .faults(Faults::any())
        .wait_limit(Duration::from_secs(30))
        .require([Reached::Move, Reached::Takeover])
        .run(chat);
}
