//! Starts that wait until a data directory has them. The size is the number of children that it has already.

use process_hub::HubBuilder;

use super::cluster::{Cluster, config, node};
use super::run::{Run, Scratch};
use super::table::Beside::Smaller;
use super::table::Unit::Time;
use super::{Group, LIMIT};
use crate::Result;
use crate::echo::Echo;

/// Few, because each start waits for the disk.
const STARTS: usize = 10;

pub const GROUP: Group = Group {
    size: 10_000,
    odd_size: 3_000,
    ours: &["saves"],
    peers: &[],
    rows: &[("start with `wait_for_save`", "saved-start", Time, Smaller)],
};

pub async fn ours(run: Run) -> Result<()> {
    let directory = Scratch::new()?;
    let cluster = Cluster::new([node(1).data_dir(&directory.0)], config()?, HubBuilder::child::<Echo>).await?;
    cluster.start(run.specs::<Echo>()?).await?;
    cluster.hub().save(LIMIT).await?;

    let start_each = async {
        for number in run.size..run.size + STARTS {
            let request = cluster.hub().start_children([run.spec::<Echo>(number)?]);
            let result = request.wait_for_save(true).timeout(LIMIT).await?;
            assert_eq!(result.started.len(), 1, "a start has failed: {:?}", result.errors);
        }
        Ok(())
    };
    run.time("saved-start", STARTS, start_each).await?;

    // The node must write no more when its directory is removed.
    cluster.nodes[0].shutdown().await;
    Ok(())
}
