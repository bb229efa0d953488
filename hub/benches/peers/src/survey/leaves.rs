//! One of three nodes leaves, and hands over the states of its children. The size is the number of children on all
//! nodes, and a time is for one child that moves.

use bytes::Bytes;
use process_hub::HubBuilder;
use process_hub::prelude::*;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::cluster::{Cluster, Outcome, config, node};
use super::messages::connection;
use super::run::Run;
use super::table::Beside::Figure;
use super::table::Unit::Time;
use super::{Group, LIMIT, requests};
use crate::Result;

/// Has the sizes of the bulk start that it is compared with.
pub const GROUP: Group = Group {
    ours: &["leave"],
    peers: &[],
    rows: &[("leave, a small state", "leave", Time, requests::BULK_START)],
    ..requests::GROUP
};

pub const LARGE_GROUP: Group = Group {
    size: 20,
    odd_size: 13,
    ours: &["leave-large"],
    peers: &["tcp-states"],
    rows: &[("leave, a large state", "leave-large", Time, Figure("tcp-state", "bare TCP"))],
};

/// Takes a state of the length in a message, and replies with the length of its state.
struct Keeper(Bytes);

impl Child for Keeper {
    const KIND: &'static str = "keeper";
    type Args = ();
    type Message = Option<usize>;
    type Reply = usize;

    async fn start((): (), _: &mut Context<Self>) -> Outcome<Self> {
        Ok(Keeper(Bytes::new()))
    }

    async fn handle(&mut self, length: Option<usize>, _: &mut Context<Self>) -> usize {
        if let Some(length) = length {
            self.0 = vec![7; length].into();
        }
        self.0.len()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Outcome<Option<State>> {
        State::from_bytes(self.0.clone()).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Outcome<()> {
        self.0 = state.into_bytes();
        Ok(())
    }
}

pub async fn small(run: Run) -> Result<()> {
    leave(run, "leave", run.shape.state_bytes).await
}

pub async fn large(run: Run) -> Result<()> {
    leave(run, "leave-large", run.shape.large_state_bytes).await
}

async fn leave(run: Run, figure: &str, state_bytes: usize) -> Result<()> {
    let mut config = config()?;
    config.migration = Migration::cold_swap().with_handover();
    let mut cluster = Cluster::new((1..=3).map(node), config, HubBuilder::child::<Keeper>).await?;
    cluster.start(run.specs::<Keeper>()?).await?;

    let all = cluster.hub().children().group::<Keeper>().with_timeout(LIMIT);
    assert!(all.call(Some(state_bytes)).await.is_complete());

    let leaving_hub = cluster.hubs.remove(2);
    let moving = leaving_hub.children().local().count();
    let move_all = async {
        assert_eq!(cluster.nodes[2].leave(LIMIT).await?, 0, "children have stayed behind");
        cluster.sees(run.size).await;
        Ok(())
    };
    run.time(figure, moving, move_all).await?;

    let lengths = all.call(None).await;
    let intact = lengths.replies().filter(|(_, length)| **length == state_bytes);
    assert_eq!(intact.count(), run.size);
    Ok(())
}

/// Sends large states through one connection. The receiver reads each into the same buffer.
pub async fn bare_tcp(run: Run) -> Result<()> {
    let (mut sender, mut receiver) = connection().await?;
    let state = vec![7; run.shape.large_state_bytes];
    let mut buffer = vec![0; state.len()];

    let send_all = async {
        for _ in 0..run.size {
            tokio::try_join!(sender.write_all(&state), receiver.read_exact(&mut buffer))?;
        }
        Ok(())
    };
    run.time("tcp-state", run.size, send_all).await?;

    assert!(buffer == state, "a state has changed on its way");
    Ok(())
}
