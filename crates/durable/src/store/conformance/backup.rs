//! The list of spaces, snapshots and the fence, which backups and moves use.

use std::slice::from_ref;

use bytes::Bytes;
use futures_util::future::{join, join_all};

use super::{Checked, Space, Violation, equal, random, row};
use crate::machine::{CONTROL_ID, CONTROL_KIND, space};
use crate::record::LATEST;
use crate::store::{Entry, Listing, Loaded, Read, RowRead, RowWrite, Select, StateStore, Write, Written};

pub(super) async fn run(stores: &[impl StateStore; 3]) -> Checked {
    spaces(&stores[0]).await?;
    snapshot(&stores[0], &stores[1]).await?;
    if stores[0].profile().has_fence {
        fence(&stores[0], &stores[1]).await?;
        for _ in 0..10 {
            fence_race(stores).await?;
        }
    }

    Ok(())
}

/// The spaces of a new hub's kinds.
fn hub<const N: usize>(kinds: [&str; N]) -> (String, [Space; N]) {
    let hub = format!("h%{:x}", random());
    (format!("{hub}/"), kinds.map(|kind| Space(space(&hub, kind))))
}

async fn done(store: &impl StateStore, write: &Write) -> Checked {
    equal("a write succeeds", store.write(from_ref(write)).await, vec![Written::Done])
}

/// Writes a head, with the row `k` if the store has rows.
async fn write_with_row(store: &impl StateStore, head: &Write, value: &'static str) -> Vec<Written> {
    let Some(rows) = store.rows() else { return store.write(from_ref(head)).await };
    let puts = vec![Entry::new("k".into(), value.into(), None)];
    rows.write(&[RowWrite { puts, ..RowWrite::from(head.clone()) }]).await
}

/// Checks that `head` is the stored write, and that the child's row has this value.
async fn holds(rule: &str, store: &impl StateStore, head: &Write, value: &'static str) -> Checked {
    let stored = store.load(&[Read { key: head.key.clone(), known: Some(head.version) }]).await?;
    equal(rule, stored, vec![Loaded::Unchanged])?;

    let Some(rows) = store.rows() else { return Ok(()) };
    let read = RowRead {
        key: head.key.clone(),
        select: Select::Keys(vec!["k".into()]),
        limit: 1,
        value_bytes: Some(9),
    };

    let values = rows
        .read(&[read])
        .await?
        .into_iter()
        .flat_map(|page| page.entries)
        .map(|entry| entry.value);

    equal(rule, values.collect::<Vec<_>>(), vec![Bytes::from(value)])
}

async fn spaces(store: &impl StateStore) -> Checked {
    let (prefix, kinds) = hub(["a", "a-b.c_d", "a_b"]);
    let (_, [foreign]) = hub(["a"]);
    for kind in kinds.iter().chain([&foreign]) {
        done(store, &kind.write("c", None, row("body", None))).await?;
    }

    let Some(mut found) = store.spaces(&prefix).await? else { return Ok(()) };
    found.sort();
    equal(
        "the spaces with a prefix are listed once each",
        found,
        kinds.map(|kind| kind.0.to_string()).to_vec(),
    )
}

async fn snapshot(one: &impl StateStore, other: &impl StateStore) -> Checked {
    let (prefix, [kind, later]) = hub(["kind", "later"]);
    let first = kind.write("a", None, row("first", None));
    equal("a write succeeds", write_with_row(other, &first, "first").await, vec![Written::Done])?;
    let Some(snapshot) = one.snapshot().await? else { return Ok(()) };
    let second = kind.write("a", Some(&first), row("second", None));
    equal("a snapshot delays no write", write_with_row(one, &second, "second").await, vec![Written::Done])?;
    done(other, &kind.write("b", None, row("new", None))).await?;
    done(other, &later.write("a", None, row("new", None))).await?;

    equal("a snapshot has rows if its store has", snapshot.rows().is_some(), one.rows().is_some())?;
    holds("a snapshot has the writes before it, and no others", &snapshot, &first, "first").await?;
    let listing = Listing { space: kind.0.clone(), after: None, limit: 9, with_deleted: true };
    equal("a snapshot lists no later record", snapshot.list(&listing).await?, vec![first.key.id.clone()])?;
    let expected = one.spaces(&prefix).await?.map(|_| vec![kind.0.to_string()]);
    equal("a snapshot lists no later space", snapshot.spaces(&prefix).await?, expected)?;
    holds("a snapshot does not change its store's reads", one, &second, "second").await
}

async fn fence(one: &impl StateStore, other: &impl StateStore) -> Checked {
    let (_, [control, kind]) = hub([CONTROL_KIND, "kind"]);
    let (_, [foreign]) = hub(["kind"]);
    let first = kind.write("a", None, row("first", None));
    equal("a write succeeds", write_with_row(one, &first, "first").await, vec![Written::Done])?;
    let set = control.write(CONTROL_ID, None, row("moved", Some(LATEST)));
    done(other, &set).await?;

    let update = kind.write("a", Some(&first), row("late", None));
    let new = kind.write("b", None, row("late", None));
    let mut results = write_with_row(one, &update, "late").await;
    for write in [&update, &new, &kind.write("a", Some(&first), None)] {
        results.extend(one.write(from_ref(write)).await);
    }
    results.retain(|result| !matches!(result, Written::Unknown(_)));
    equal("a fence refuses the writes of children", results, Vec::new())?;
    holds("a refused write changes nothing", other, &first, "first").await?;
    done(one, &foreign.write("a", None, row("in another hub", None))).await?;

    done(one, &control.write(CONTROL_ID, Some(&set), row("ended", None))).await?;
    equal("writes succeed after a fence has ended", one.write(&[update, new]).await, vec![Written::Done; 2])
}

/// Sets a fence while other clients write.
async fn fence_race([marker, writers @ ..]: &[impl StateStore; 3]) -> Checked {
    let (_, [control, kind]) = hub([CONTROL_KIND, "kind"]);
    let listing = Listing { space: kind.0.clone(), after: None, limit: 99, with_deleted: true };
    let writes = writers
        .each_ref()
        .map(|_| [(); 8].map(|()| kind.write(&random().to_string(), None, row("", None))));
    let write = join_all(writers.iter().zip(&writes).map(|(store, writes)| async move {
        for write in writes {
            store.write(from_ref(write)).await;
        }
    }));
    let mark = async {
        done(marker, &control.write(CONTROL_ID, None, row("moved", Some(LATEST)))).await?;
        Ok::<_, Violation>(marker.list(&listing).await?)
    };
    let (_, at_mark) = join(write, mark).await;
    equal("no write is applied after the fence's own", marker.list(&listing).await?, at_mark?)
}
