//! Replies that follow as a stream.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, ReplyStream, StreamError};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, until};

/// A child that counts the rows that its streams have produced. Each running stream holds a clone of the `Arc`.
struct Table(Arc<AtomicU64>);

/// Asks for a stream of rows. The fields are the number of rows and the size of each row.
#[derive(Serialize, Deserialize)]
struct Export(u64, usize);
/// Asks how many rows were made, and how many streams are running.
#[derive(Serialize, Deserialize)]
struct Work;

process_hub_typed::messages! {
    enum Request -> Response for Table {
        export(Export) -> Streamed<(u64, String)>;
        work(Work) -> (u64, usize);
    }
}

impl Table {
    async fn export(&mut self, Export(rows, size): Export, ctx: &mut Context<Self>) -> Streamed<(u64, String)> {
        let made = self.0.clone();
        ctx.stream(stream::iter(0..rows).map(move |row| {
            made.fetch_add(1, Ordering::Relaxed);
            (row, "x".repeat(size))
        }))
    }

    async fn work(&mut self, _: Work, _: &mut Context<Self>) -> (u64, usize) {
        (self.0.load(Ordering::Relaxed), Arc::strong_count(&self.0) - 1)
    }
}

impl Child for Table {
    const KIND: &'static str = "table";
    type Args = ();
    type Message = Request;
    type Reply = Response;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Table(Arc::default()))
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        request.dispatch(self, ctx).await
    }
}

/// Returns two nodes, the table's host first, and a handle of the table on each.
async fn two(network: &Network) -> (Vec<(NodeHandle, Hub)>, Vec<ChildRef<Table>>) {
    let mut nodes = cluster_of::<Table>(network, 2, config()).await;
    let pid = nodes[0].1.get_or_start::<Table>("t", ()).await.unwrap().pid().unwrap();
    nodes.sort_by_key(|(_, hub)| hub.member().node != pid.node);
    let tables: Vec<_> = nodes.iter().map(|(_, hub)| hub.child_ref("t").unwrap()).collect();
    until("all find the table", || tables.iter().all(|table| table.pid().is_some())).await;
    (nodes, tables)
}

/// Reads a stream to its end. Returns how many rows came, in order, and the error that followed them, if any.
async fn read(mut rows: ReplyStream<(u64, String)>) -> (u64, Option<StreamError>) {
    let mut count = 0;
    let mut error = None;
    while let Some(row) = rows.next().await {
        assert_eq!(error, None, "nothing follows an error");
        match row {
            Ok((row, _)) => assert_eq!(row, std::mem::replace(&mut count, row + 1)),
            Err(failure) => error = Some(failure),
        }
    }

    (count, error)
}

#[tokio::test(start_paused = true)]
async fn all_items_arrive_in_order_on_any_node() {
    let (_nodes, tables) = two(&Network::slow(Duration::from_millis(5))).await;
    for (table, (rows, size)) in tables
        .iter()
        .flat_map(|it| [(0, 1), (1_000, 1), (5, 200_000)].map(|ask| (it, ask)))
    {
        assert_eq!(read(table.stream(Export(rows, size)).await.unwrap()).await, (rows, None));
    }

    let (rows, error) = read(tables[1].stream(Export(1, 300_000)).await.unwrap()).await;
    assert!(rows == 0 && error.as_ref().is_some_and(|error| error.to_string().contains("limit")), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn the_child_waits_for_a_slow_caller_and_stops_when_it_goes() {
    let (_nodes, tables) = two(&Network::slow(Duration::from_millis(5))).await;
    let mut rows = tables[1].stream(Export(u64::MAX, 1)).await.unwrap();
    rows.next().await.unwrap().unwrap();
    sleep(Duration::from_secs(60)).await;
    assert_eq!(tables[1].ask(Work).await.unwrap(), (512, 1));

    for expected in 1..600 {
        assert_eq!(rows.next().await.unwrap().unwrap().0, expected);
    }
    drop(rows);
    sleep(Duration::from_millis(50)).await;
    assert_eq!(tables[1].ask(Work).await.unwrap().1, 0);
}

#[tokio::test(start_paused = true)]
async fn the_work_ends_when_its_caller_is_lost_or_never_comes() {
    let (nodes, tables) = two(&Network::default()).await;
    let unopened = tables[1].ask(Export(9, 1)).await.unwrap();
    let rows = tables[1].stream(Export(u64::MAX, 1)).await.unwrap();
    assert_eq!(tables[0].ask(Work).await.unwrap().1, 2);

    nodes[1].0.shutdown().await;
    assert!(matches!(read(rows).await, (_, Some(StreamError::Closed(_)))));

    sleep(Duration::from_secs(2)).await;
    assert_eq!(tables[0].ask(Work).await.unwrap().1, 1);
    sleep(Duration::from_secs(14)).await;
    assert_eq!(tables[0].ask(Work).await.unwrap().1, 0);
    assert_eq!(read(unopened.open(&nodes[0].1)).await, (0, Some(StreamError::Gone)));
}

#[tokio::test(start_paused = true)]
async fn an_incomplete_stream_ends_with_an_error() {
    let (nodes, tables) = two(&Network::slow(Duration::from_millis(5))).await;
    let rows = tables[1].stream(Export(u64::MAX, 1)).await.unwrap();
    nodes[1].1.stop_children([tables[1].id().clone()]).await.unwrap();
    assert_eq!(read(rows).await.1, Some(StreamError::Gone));

    let rows = nodes[1]
        .1
        .get_or_start::<Table>("t", ())
        .await
        .unwrap()
        .stream(Export(u64::MAX, 1))
        .await
        .unwrap();
    nodes[0].0.shutdown().await;
    let lost_at = tokio::time::Instant::now();
    assert_eq!(read(rows).await.1, Some(StreamError::Gone));
    assert!(lost_at.elapsed() < Duration::from_secs(2), "{:?}", lost_at.elapsed());
}
