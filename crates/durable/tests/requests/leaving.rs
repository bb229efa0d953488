//! Attempts on a node that leaves, drains or crashes. Their timeout is longer than any wait of these tests.

use process_hub_typed::NotReady;

use super::*;

const LONG: Duration = Duration::from_secs(600);

impl Office {
    /// Starts a second node, which can host the clerks.
    async fn partner(&self, dir: &TempDir) -> Self {
        let partner = Self::on(node("n2", Some(&self.node)).await, dir).await;
        partner.hub.ready().await.unwrap();

        let has_labels = || {
            self.hub
                .operator()
                .steering()
                .nodes
                .values()
                .filter(|it| !it.labels.is_empty())
                .count()
        };

        until("both nodes offer to host", async || has_labels() == 2).await;
        partner
    }

    async fn begin(&self, behaviours: &str) -> Vec<String> {
        let keys = self.call("a", Step::Run(behaviours.into())).await;
        until("the attempt runs", async || self.attempts() == keys).await;
        keys
    }
}

#[tokio::test]
async fn a_leave_waits_for_running_attempts_and_another_node_takes_the_queue() {
    let dir = TempDir::new().unwrap();
    let first = Office::open(&dir).await;
    first.occupy().await;

    let queued = first.call("queued", Step::Run("fine".into())).await;
    let second = first.partner(&dir).await;
    let meanwhile = async {
        let labels = || first.hub.operator().steering().nodes[&first.hub.member().node].labels.clone();
        until("the leave has begun", async || labels().iter().any(|label| label == "store-leaving")).await;
        for id in ["c", "d", "e", "f"] {
            first.call(id, Step::Run("fine".into())).await;
            assert_eq!(second.results(id, 1).await, ["\"done\""]);
        }
        first.outside.gate.add_permits(1);
    };
    assert_eq!(tokio::join!(first.node.try_leave(LONG), meanwhile).0.unwrap(), 0);

    for id in ["a", "b", "queued"] {
        assert_eq!(second.results(id, 1).await, ["\"done\""]);
    }
    assert_eq!((first.attempts().len(), second.attempts().len()), (2, 5));
    assert!(second.attempts().contains(&queued[0]));
}

#[tokio::test]
async fn the_last_node_stores_its_results_and_begins_no_retry() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    let keys = office.begin("polite fine").await;

    office.node.leave(LONG).await.unwrap();
    assert_eq!(office.attempts(), keys);
    let office = Office::open(&dir).await;
    assert_eq!((office.results("a", 1).await, office.attempts()), (vec!["\"done\"".to_owned()], keys));
}

#[tokio::test]
async fn the_last_node_leaves_its_queued_children_due() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.call("a", Step::NameSender).await;
    office
        .hub
        .durables()
        .change_limits("errand", |limits| limits.is_paused = true)
        .await
        .unwrap();
    // One queue spills to rows, and more children wait than there are permits.
    for _ in 0..20 {
        office.call("long", Step::Run(format!("fine {}", "x".repeat(20_000)))).await;
    }
    let ids = Vec::from_iter((0..40).map(|number| format!("c{number}")));
    for id in &ids {
        office.call(id, Step::Run("fine".into())).await;
    }
    office.node.leave(LONG).await.unwrap();
    let soon_ms = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis() as i64 + 1_000;
    let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
    let due = "SELECT count(*) FROM process_hub_children WHERE space = 'shop/clerk' AND due <= ?";
    assert_eq!((database.query_row(due, [soon_ms], |row| row.get(0)), office.attempts()), (Ok(41), vec![]));

    let office = Office::open(&dir).await;
    office.call("a", Step::NameSender).await;
    office
        .hub
        .durables()
        .change_limits("errand", |limits| limits.is_paused = false)
        .await
        .unwrap();
    until("all activities run", async || office.attempts().len() == 60).await;
}

#[tokio::test]
async fn an_attempt_that_outlasts_the_leave_is_retried_on_another_node() {
    let dir = TempDir::new().unwrap();
    let first = Office::open(&dir).await;
    let keys = first.begin("slow fine").await;
    let second = first.partner(&dir).await;
    first.node.leave(Duration::from_secs(3)).await.unwrap();
    assert_eq!((second.results("a", 1).await, second.attempts()), (vec!["\"done\"".to_owned()], keys));
}

#[tokio::test]
async fn a_drain_counts_running_attempts_and_interrupts_none() {
    let dir = TempDir::new().unwrap();
    let first = Office::open(&dir).await;
    first.begin("slow").await;
    let second = first.partner(&dir).await;
    assert!(first.hub.operator().drain(Duration::from_millis(500)).await.unwrap() >= 1);

    first.outside.gate.add_permits(1);
    assert_eq!((second.results("a", 1).await, second.attempts()), (vec!["\"done\"".to_owned()], vec![]));
}

#[tokio::test]
async fn the_attempt_of_a_crashed_node_is_retried_before_its_timeout() {
    let dir = TempDir::new().unwrap();
    let first = Office::open(&dir).await;
    let keys = first.begin("slow fine").await;
    let second = first.partner(&dir).await;
    first.node.shutdown().await;
    assert_eq!((second.results("a", 1).await, second.attempts()), (vec!["\"done\"".to_owned()], keys));
}

#[tokio::test]
async fn a_leave_does_not_wait_for_the_shards_of_a_paused_hub() {
    let dir = TempDir::new().unwrap();
    let first = Office::open(&dir).await;
    first.call("a", Step::NameSender).await;
    first.hub.operator().pause().await.unwrap();

    let _second = first.partner(&dir).await;
    let left = tokio::time::timeout(LONG / 2, first.node.leave(LONG)).await;
    left.unwrap().unwrap();
}

#[tokio::test]
async fn a_leave_that_would_lose_last_copies_interrupts_no_attempt() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    let keys = office.begin("slow fine").await;
    let _outsider = node("n2", Some(&office.node)).await;
    until("the other node is up", async || !office.node.last_copies().await.unwrap().is_empty()).await;

    let refused = office.node.try_leave(Duration::from_secs(3)).await;
    assert!(matches!(refused, Err(process_hub_typed::LeaveError::LastCopies(_))), "{refused:?}");
    office.outside.gate.add_permits(1);
    assert_eq!((office.results("a", 1).await, office.attempts()), (vec!["\"done\"".to_owned()], keys));
}

#[tokio::test]
async fn a_hurried_leave_does_not_wait_for_attempts() {
    let dir = TempDir::new().unwrap();
    let office = Office::open(&dir).await;
    office.begin("slow fine").await;

    let layer = process_hub_typed::__private::layer::Layer::of(&office.hub);
    let meanwhile = async {
        office
            .hub
            .readiness_when(|now| now == Err(NotReady::Leaving))
            .await
            .unwrap_err();
        assert!(!layer.has_begun_to_leave());
        layer.hurry_leave();
    };

    let (left, ()) = tokio::join!(tokio::time::timeout(LONG / 2, office.node.leave(LONG)), meanwhile);
    left.unwrap().unwrap();
}
