//! Attempts that run when a move to another store begins.

use process_hub_durable::backup::Maintenance;

use super::*;

#[tokio::test]
async fn a_move_waits_for_the_attempts_of_another_node_and_begins_none() {
    let old = TempDir::new().unwrap();
    let new = TempDir::new().unwrap();
    let first = Office::open(&old).await;
    first.occupy().await;
    let second = Office::on(node("n2", Some(&first.node)).await, &old).await;
    second.hub.ready().await.unwrap();
    let durables = second.hub.durables();
    let begin = async || {
        durables.finish_attempts().await?;
        durables.begin_maintenance(Maintenance::Moved).await
    };
    assert_error(begin().await, ErrorKind::Overloaded, "node n1 still runs activities");

    let mut pause = None;
    let paused = until("the hub pauses", async || {
        pause = begin().await.ok();
        pause.is_some()
    });
    let meanwhile = async {
        let keys = first.call("queued", Step::Run("fine".into())).await;
        first.outside.gate.add_permits(1);
        keys
    };
    let ((), queued) = tokio::join!(paused, meanwhile);
    crate::backup::move_to(&new, &second.hub, &pause.unwrap()).await;
    assert_eq!((first.attempts().len(), second.attempts().len()), (2, 0));
    tokio::join!(first.node.shutdown(), second.node.shutdown());

    let office = Office::open(&new).await;
    for id in ["a", "b", "queued"] {
        assert_eq!(office.results(id, 1).await, ["\"done\""]);
    }
    assert_eq!(office.attempts(), queued);
}
