//! Filtered lookups, and the handles that a lookup returns.

use process_hub_typed::{Child, ChildQuery, ChildSpec, Metadata, SpecExt};

use crate::support::{Ask, Counter, Network, Slow, cluster, config, id, node, until};

#[tokio::test(start_paused = true)]
async fn filters_apply_to_every_result() {
    let nodes = cluster(&Network::default(), 2).await;
    let hub = &nodes[0].1;
    let specs = (0..60).map(|n| {
        let mut spec = ChildSpec::of::<Counter>(format!("c{n}"), 0).unwrap();
        let tag = ["even", "odd"][n % 2];
        let zone = ["west", "east", "north"][n % 3];
        spec.metadata = Metadata::new().with("tag", tag).with("zone", zone);
        spec
    });
    hub.start_children(specs).await.unwrap();
    until("all run", || hub.children().running().len() == 60).await;

    let both = hub.children().tagged("even").with_metadata("zone", "west");
    assert_eq!((both.count(), both.running().len(), both.lookups().len()), (10, 10, 10));
    assert_eq!(both.copies_by_node().values().sum::<usize>(), 10);

    let local = hub.children().local();
    let node = &hub.member().node;
    let here = hub.children().copies_by_node()[node];
    assert!(here < 60);
    assert_eq!((local.count(), local.running().len()), (here, here));
    assert_eq!(local.copies_by_node(), [(node.clone(), here)].into());
    assert_eq!(local.clone().tagged("even").count() + local.tagged("odd").count(), here);
}

/// The names of all pages of seven children.
fn paged(query: &ChildQuery<'_>) -> Vec<String> {
    let mut names = Vec::new();
    let mut after = None;
    loop {
        let page = query.page(after.as_ref(), 7);
        names.extend(page.iter().map(|(id, _)| id.to_string()));
        if page.len() < 7 {
            return names;
        }
        after = page.last().map(|(id, _)| id.clone());
    }
}

#[tokio::test(start_paused = true)]
async fn children_of_one_kind_are_listed_page_by_page() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node.hub(config()).child::<Counter>().child::<Slow>().start().await.unwrap();
    let specs = (10..70).map(|n| {
        let spec = match n % 3 {
            0 => ChildSpec::of::<Slow>(format!("c{n}"), Some(0)),
            _ => ChildSpec::of::<Counter>(format!("c{n}"), 0),
        };
        spec.unwrap().metadata(Metadata::new().with("tag", ["even", "odd"][n % 2]))
    });
    hub.start_children(specs).await.unwrap();
    let names = |step| Vec::from_iter((12..70).step_by(step).map(|n| format!("c{n}")));

    let slow = hub.children().of_kind(Slow::KIND);
    assert_eq!((slow.count(), slow.running().len(), slow.lookups().len()), (20, 20, 20));
    assert_eq!(slow.group::<Slow>().call(()).await.other_kinds, []);
    assert_eq!(paged(&slow), names(3));
    assert_eq!(paged(&slow.clone().local().tagged("even")), names(6));
    assert_eq!(paged(&hub.children()).len(), 60);
    assert_eq!(paged(&hub.children().of_kind("unknown")), [""; 0]);
    assert_eq!(slow.page(None, 0), []);

    hub.stop_child(id("c12")).await.unwrap().unwrap();
    assert_eq!(slow.page(Some(&id("c12")), usize::MAX).len(), 19);
}

#[tokio::test(start_paused = true)]
async fn fixed_pids_never_reach_a_successor() {
    let nodes = cluster(&Network::default(), 1).await;
    let hub = &nodes[0].1;
    let child = hub.get_or_start::<Counter>("c", 0).await.unwrap();
    let pid = child.pid().unwrap();
    let typed = child.clone().with_pid(pid.clone());
    let raw = hub.child(&id("c")).raw().with_pid(pid.clone());
    // The byte 1 is the bincode encoding of `Ask::Get`.
    let get = || vec![1].into();
    assert_eq!(typed.clone().call(Ask::Get).await.unwrap().1, pid.to_string());
    raw.call(get()).await.unwrap();

    child.call(Ask::Panic).await.unwrap_err();
    until("it has restarted", || child.pid().is_some_and(|new| new != pid)).await;
    // This call opens the direct route to the new instance's mailbox. Handles that are fixed to the old pid must not
    // use that route.
    child.call(Ask::Get).await.unwrap();
    let _ = typed.cast(Ask::Add(1)).await;
    typed.clone().call(Ask::Add(1)).await.unwrap_err();
    raw.call(get()).await.unwrap_err();
    assert_eq!(child.call(Ask::Get).await.unwrap().0, 0);
}
