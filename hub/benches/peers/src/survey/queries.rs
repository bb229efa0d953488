//! Lookups, listings and group calls on one node. The size is the number of children.

use std::collections::HashMap;
use std::hint::black_box;

use bytes::Bytes;
use kameo::actor::{ActorRef, Spawn};
use process_hub::prelude::*;

use super::cluster::Cluster;
use super::run::{Run, TAGGED, tag};
use super::table::Beside::Figure;
use super::table::Unit::Time;
use super::{Group, LIMIT};
use crate::Result;
use crate::echo::Echo;

pub const GROUP: Group = Group {
    size: 10_000,
    odd_size: 3_000,
    ours: &["queries"],
    peers: &["peer-queries"],
    rows: &[
        ("look up a child", "lookup", Time, Figure("map-lookup", "`HashMap`")),
        ("`get_or_start`, existing", "get", Time, Figure("kameo-get", "kameo's registry")),
        ("list all, a child", "list", Time, Figure("map-list", "sorted `HashMap`")),
        ("list 10 by tag", "list-tag", Time, Figure("index-list", "an index")),
        ("count those", "count-tag", Time, Figure("index-list", "an index")),
        ("group call to those", "call-tag", Time, Figure("kameo-call-tag", "index and kameo")),
        ("group call to all, a child", "call-all", Time, Figure("kameo-call-all", "kameo")),
    ],
};

pub async fn ours(run: Run) -> Result<()> {
    let ids = run.ids()?;
    let tags = Vec::from_iter((0..run.size).map(tag));
    let payload = run.payload();

    let mut specs = run.specs::<Echo>()?;
    for (spec, tag) in specs.iter_mut().zip(&tags) {
        spec.metadata = std::mem::take(&mut spec.metadata).with("tag", tag);
    }

    let cluster = Cluster::of::<Echo>(1).await?;
    let hub = cluster.hub();
    cluster.start(specs).await?;

    let lookup = async |number: usize| {
        assert!(hub.child(&ids[number]).pid().is_some());
        Ok(())
    };
    run.repeat("lookup", 1, lookup).await?;

    let get = async |number: usize| {
        assert_eq!(*hub.get_or_start::<Echo>(&ids[number], ()).await?.id(), ids[number]);
        Ok(())
    };
    run.repeat("get", 1, get).await?;

    let list = async |_| {
        assert_eq!(hub.children().running().len(), run.size);
        Ok(())
    };
    run.repeat("list", run.size, list).await?;

    let list_tag = async |number: usize| {
        assert_eq!(hub.children().tagged(&tags[number]).running().len(), TAGGED);
        Ok(())
    };
    run.repeat("list-tag", 1, list_tag).await?;

    let count_tag = async |number: usize| {
        assert_eq!(hub.children().tagged(&tags[number]).count(), TAGGED);
        Ok(())
    };
    run.repeat("count-tag", 1, count_tag).await?;

    // This comes before the calls by tag, so that those meet no child's first call.
    let call_all = async |_| {
        let group = hub.children().group::<Echo>().with_timeout(LIMIT);
        assert_eq!(group.call(payload.clone()).await.replies().count(), run.size);
        Ok(())
    };
    run.repeat("call-all", run.size, call_all).await?;

    let call_tag = async |number: usize| {
        let group = hub.children().tagged(&tags[number]).group::<Echo>();
        assert_eq!(group.call(payload.clone()).await.replies().count(), TAGGED);
        Ok(())
    };
    run.repeat("call-tag", 1, call_tag).await
}

pub async fn peers(run: Run) -> Result<()> {
    let ids = run.ids()?;
    let tags = Vec::from_iter((0..run.size).map(tag));
    let payload = run.payload();

    let mut actors = Vec::new();
    let mut map = HashMap::new();
    let mut index: HashMap<&String, Vec<(ChildId, usize)>> = HashMap::new();
    for (number, id) in ids.iter().enumerate() {
        let actor = <Echo as Spawn>::spawn(Echo);
        actor.register(id.to_string())?;
        actors.push(actor);
        map.insert(id.clone(), number);
        index.entry(&tags[number]).or_default().push((id.clone(), number));
    }

    let call_all = async |_| ask_all(actors.iter(), &payload).await;
    run.repeat("kameo-call-all", run.size, call_all).await?;

    let call_tag = async |number: usize| {
        let members = index[&tags[number]].iter().map(|(_, member)| &actors[*member]);
        ask_all(members, &payload).await
    };
    run.repeat("kameo-call-tag", 1, call_tag).await?;

    let get = async |number: usize| {
        assert!(ActorRef::<Echo>::lookup(ids[number].as_str())?.is_some());
        Ok(())
    };
    run.repeat("kameo-get", 1, get).await?;

    let lookup = async |number: usize| {
        assert_eq!(map[&ids[number]], number);
        Ok(())
    };
    run.repeat("map-lookup", 1, lookup).await?;

    let list = async |_| {
        let mut listing = Vec::from_iter(map.iter().map(|(id, number)| (id.clone(), *number)));
        listing.sort_unstable();
        assert_eq!(black_box(listing).len(), run.size);
        Ok(())
    };
    run.repeat("map-list", run.size, list).await?;

    let list_tag = async |number: usize| {
        assert_eq!(black_box(index[&tags[number]].clone()).len(), TAGGED);
        Ok(())
    };
    run.repeat("index-list", 1, list_tag).await
}

/// Sends all requests before it awaits a reply, as a group call does.
async fn ask_all(actors: impl Iterator<Item = &ActorRef<Echo>>, payload: &Bytes) -> Result<()> {
    let mut replies = Vec::new();
    for actor in actors {
        replies.push(actor.ask(payload.clone()).enqueue().await?);
    }

    for reply in replies {
        assert_eq!(reply.await?.len(), payload.len());
    }
    Ok(())
}
