//! Calls every method of `NodeBuilder`, `NodeHandle`, `HubBuilder`, `Hub` and `ChildRef`, on two nodes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use process_hub::core::hook::{HookEvent, HookKind};
use process_hub::core::id::{Boot, Kind, Member};
use process_hub::core::request::{OnFailure, Status};
use process_hub::core::steering::{Change, SharedSettings, Steering};
use process_hub::core::{MemberInfo, Mismatch, wire};
use process_hub::prelude::*;
use process_hub::{
    ChildList, ChildLookup, Distribution, HookHandler, HubEvent, LeaveError, LeaveHubError, ListScope, Metadata,
    NodeHandle, OnBlocked, ResetError, ResetRefusal, SaveError, SteerError, SteerRefusal, Target,
};
use process_hub_tcp::{Node, StartError, TlsFiles};
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::{TIMEOUT, hub, hub_config, id, membership, name};
use serde_json::json;

use crate::common::{Byte, Increment, builder, open_hub, until};

const COOKIE: &str = "a cookie that is longer than thirty-two bytes";

#[tokio::main]
pub(crate) async fn run() -> Outcome {
    let dir = tempfile::tempdir()?;
    let [certificate, key, authority] = ["node.pem", "node.key", "authority.pem"].map(|file| dir.path().join(file));
    let without_files = Node::builder("n0").tls(TlsFiles { certificate, key, authority }).start().await;
    assert!(matches!(without_files, Err(StartError::Tls(_))));
    let misplaced = Node::builder("n0").advertise("no port").start().await;
    assert!(matches!(misplaced, Err(StartError::BadAddress { .. })));

    let n1 = Node::builder("n1")
        .listen("127.0.0.1:0")
        .cookie(COOKIE)
        .cluster("promises")
        .accept_plaintext()
        .membership(membership())
        .weight(2)
        .labels(["n1"])
        .max_protocol(wire::PROTOCOL)
        .boot(Boot(7))
        .record(dir.path().join("record"), 1 << 20)
        .data_dir(dir.path().join("data"))
        .busy_poll(Duration::from_micros(1))
        .start()
        .await?;
    let n2 = builder("n2")
        .cookie(COOKIE)
        .cluster("promises")
        .join([n1.listens_at().as_str()])
        .start()
        .await?;

    let here = n1
        .hub(hub_config())
        .child::<Byte>()
        .resource(String::from("a resource"))
        .direct_messages(true)
        .on_blocked(OnBlocked::Wait)
        .takeover_delay::<Byte>(Duration::ZERO)
        .hook_handlers(HookKind::PostNodeJoin, [HookHandler::new("join", |_, _| async {})])
        .static_children([ChildSpec::of::<Byte>("static", 1)?])
        .min_nodes(2)
        .start()
        .await?;
    let there = open_hub(&n2).await?;
    for hub in [&here, &there] {
        hub.joined().await?;
        hub.ready().await?;
        until("the static child starts", || hub.get_pid(&id("static")).is_some()).await;
    }

    describe_node(&n1).await?;
    describe_hub(&here).await?;
    start_and_stop(&here, &there).await?;
    send(&here).await?;
    look_up(&here).await?;
    hooks(&here).await?;
    steer(&here, &there).await?;
    guided(&n2).await?;
    leave([n1, n2], [here, there]).await
}

async fn describe_node(node: &NodeHandle) -> Outcome {
    assert_eq!((node.member(), node.cluster()), (&Member { node: name("n1"), boot: Boot(7) }, "promises"));
    assert_eq!(node.listens_at(), node.advertises());
    node.watch_members().wait_for(|members| members.len() == 2).await?;
    let members: Arc<[MemberInfo]> = node.members();
    assert_eq!((members.len(), node.watch_members().now().len()), (2, 2));
    assert!(node.hubs().len() == 1 && node.get_hub(&hub()).is_some());
    node.ready().await?;
    assert!(node.is_alive() && node.failure().is_none() && node.readiness().is_ok());
    assert!(node.stats().iter().any(|(_, count)| count > 0));
    Ok(node.publish_metrics().await?)
}

async fn describe_hub(here: &Hub) -> Outcome {
    assert_eq!((here.id(), &here.config().id, &here.member().node), (&hub(), &hub(), &name("n1")));
    assert_eq!(here.kinds().map(Kind::as_str).collect::<Vec<_>>(), ["byte"]);
    assert_eq!((here.nodes(true).len(), here.nodes(false)), (2, vec![name("n2")]));
    let (members, mismatches): (Arc<[Member]>, Arc<[Mismatch]>) = (here.members(), here.mismatches());
    assert!(members.len() == 2 && mismatches.is_empty());
    assert!(here.is_alive() && !here.is_locked() && !here.is_partitioned());
    assert_eq!((here.readiness_when(|now| now.is_ok()).await, here.readiness()), (Ok(()), Ok(())));
    until("the protocols are known", || here.protocols().get(&name("n2")) == Some(&wire::PROTOCOL)).await;

    let kind = Kind::new("byte")?;
    assert_eq!((here.json_args(&kind, &json!(5))?, here.args_json(&kind, &[5])?), (Bytes::from(vec![5]), json!(5)));
    assert_eq!(here.message_from_json(&kind, &json!(6))?, Bytes::from(vec![6]));
    assert_eq!(here.reply_to_json(&kind, &[7])?, json!(7));
    Ok(())
}

async fn start_and_stop(here: &Hub, there: &Hub) -> Outcome {
    let spec = |child| ChildSpec::of::<Byte>(child, 0).unwrap();
    let started = here
        .start_children([spec("a").requires(["n2"]), spec("b")])
        .metadata(Metadata::new().with("tag", "all"))
        .child_metadata(&id("b"), Metadata::new().with("owner", "me"))
        .on_failure(OnFailure::Rollback)
        .check_existing(true)
        .timeout(TIMEOUT)
        .durable(true)
        .wait_for_quorum(true)
        .disable_logging(true)
        .await?;
    assert_eq!((started.status, started.started.len()), (Status::Ok, 2));
    here.start_child(spec("x")).await?.unwrap();
    assert_eq!(here.start_children([spec("y")]).submit().await?.await?.status, Status::Ok);
    here.start_children([spec("z")]).initiate().await?;
    assert_eq!(here.get_or_start::<Byte>("lazy", 3).await?.call(0).await?, 3);
    assert_eq!(there.get_or_start_spec::<Byte>(spec("lazy"), TIMEOUT).await?.call(0).await?, 3);
    until("z starts", || here.get_pid(&id("z")).is_some()).await;

    here.stop_child(id("x")).await?.unwrap();
    assert_eq!(here.stop_children([id("y")]).timeout(TIMEOUT).durable(true).await?.status, Status::Ok);
    assert_eq!(here.stop_children([id("z")]).submit().await?.await?.status, Status::Ok);
    here.stop_children([id("lazy")]).initiate().await?;
    until("three children remain", || here.child_count() == 3 && here.registry_dump().len() == 3).await;

    here.save(TIMEOUT).await?;
    assert!(matches!(there.save(TIMEOUT).await, Err(SaveError::NoStore(_))));
    Ok(())
}

/// Every message adds one to the child `a`, which runs on the other node.
async fn send(here: &Hub) -> Outcome {
    let (a, one) = (id("a"), Bytes::from(vec![1]));
    let pid = here.get_pid(&a).ok_or("a does not run")?;
    here.cast::<Byte>(&a, 1).await?;
    assert_eq!(here.call::<Byte>(&a, 1).await?, 2);
    here.cast_pid::<Byte>(&a, &pid, 1).await?;
    assert_eq!(here.call_pid::<Byte>(&a, &pid, 1).await?, 4);
    here.cast_raw(Target::Child(a.clone()), one.clone()).await?;
    assert_eq!(here.call_raw(Target::Child(a.clone()), one, TIMEOUT).await?, Bytes::from(vec![6]));
    assert_eq!(
        here.call_within::<Byte>(Target::Pid(a.clone(), pid.clone()), 1, TIMEOUT)
            .await?,
        7
    );

    let child: ChildRef<Byte> = here.child_ref::<Byte>("a")?.with_timeout(TIMEOUT);
    assert_eq!((child.id(), child.pid()), (&a, Some(pid)));
    child.cast(1).await?;
    assert_eq!(child.call(1).await?, 9);
    child.tell(Increment).await?;
    assert_eq!(child.clone().ask(Increment).await?, 11);
    assert!(matches!(here.call::<Byte>(&id("x"), 1).await, Err(CallError::Refused(CallRefusal::NotFound(_)))));
    Ok(())
}

async fn look_up(here: &Hub) -> Outcome {
    let ids = |ChildList { children, stale: _ }| children.iter().map(|(id, _)| id.to_string()).collect::<Vec<_>>();
    let ChildLookup { spec, placements, stale } = here.child_lookup(&id("a")).ok_or("a is unknown")?;
    assert!(spec.is_some() && !stale);
    assert_eq!(here.get_pids(&id("a")), [placements[0].pid.clone()]);
    assert_eq!(ids(here.process_list(ListScope::Global)), ["a", "b", "static"]);
    assert!(!ids(here.process_list(ListScope::Local)).contains(&"a".to_owned()));
    assert!(ids(here.tag_query("all")).contains(&"a".to_owned()));
    assert_eq!(ids(here.metadata_query("owner", "me")), ["b"]);
    let dump: BTreeMap<ChildId, ChildLookup> = here.registry_dump();
    until("the copies are counted", || here.copies_by_node().values().sum::<usize>() == dump.len()).await;
    Ok(())
}

async fn hooks(here: &Hub) -> Outcome {
    static CALLED: AtomicBool = AtomicBool::new(false);
    let handler = HookHandler::new("flag", |_: Hub, _: HookEvent| async { CALLED.store(true, Ordering::Relaxed) });
    here.register_hook_handlers(HookKind::ChildRegistered, [handler.priority(1).timeout(TIMEOUT)])
        .await?;
    assert_eq!(here.hook_handlers().len(), 2);
    let mut events = here.events();
    here.start_child(ChildSpec::of::<Byte>("hooked", 0)?).await?.unwrap();
    while !matches!(events.next().await.ok_or("no event")?, HubEvent::Hook(HookEvent::ChildRegistered { .. })) {}
    until("the handler is called", || CALLED.load(Ordering::Relaxed)).await;
    here.cancel_hook_handlers(HookKind::ChildRegistered, ["flag"]).await?;
    assert_eq!(here.hook_handlers().len(), 1);
    Ok(())
}

async fn steer(here: &Hub, there: &Hub) -> Outcome {
    let (b, n1) = (id("b"), name("n1"));
    let from = here.get_pid(&b).ok_or("b does not run")?.node;
    assert_eq!(here.explain(&b).await?.owners, std::slice::from_ref(&from));
    assert!(
        here.plan(Change::Leave(from.clone()))
            .await?
            .moves
            .iter()
            .any(|planned| planned.id == b)
    );
    let to = if from == n1 { name("n2") } else { name("n1") };
    assert_eq!(here.migrate(&b, &to, TIMEOUT).await?.node, to);

    // Each change is visible on the other node.
    let shows = async |goal, reached: &dyn Fn(&Steering) -> bool| until(goal, || reached(&there.steering())).await;
    here.pause().await?;
    here.cordon().await?;
    shows("paused and cordoned", &|now| now.paused && now.nodes[&n1].cordoned).await;
    here.uncordon().await?;
    here.set_weight(3).await?;
    here.set_labels(["ssd"].into_iter().collect()).await?;
    here.resume().await?;
    let is_changed = |now: &Steering| now.nodes[&n1].weight == 3 && now.nodes[&n1].labels.iter().eq(["ssd"]);
    shows("resumed and changed", &|now| !now.paused && !now.nodes[&n1].cordoned && is_changed(now)).await;
    assert_eq!(here.drain(TIMEOUT).await?, 0);
    shows("draining", &|now| now.nodes[&n1].draining).await;
    here.undrain().await?;
    shows("undrained", &|now| !now.nodes[&n1].draining).await;

    assert!(matches!(here.forget_node(&name("n2")).await, Err(SteerError::Refused(SteerRefusal::StillHere(_)))));
    assert!(matches!(here.reset_cluster_size(2).await, Err(ResetError::Refused(ResetRefusal::NoQuorum(_)))));
    let before: Arc<SharedSettings> = there.settings();
    here.change_setting("synchronization", "gossip").await?;
    until("the setting changes", || there.settings().effective != before.effective).await;
    Ok(())
}

async fn guided(node: &NodeHandle) -> Outcome {
    let config = HubConfig { distribution: Distribution::Guided, ..HubConfig::new(HubId::new("guided")?) };
    let hub = node.hub(config).child::<Byte>().start().await?;
    hub.ready().await?;
    let started = hub
        .start_children([ChildSpec::of::<Byte>("g", 0)?])
        .child_mapping([(id("g"), [name("n2")])])
        .await?;
    assert_eq!(started.node(), Some(&name("n2")));

    // The other node is not in this hub, so it cannot take the child, and this node has no data directory.
    assert_eq!(node.last_copies().await?.iter().map(|last| &last.hub).collect::<Vec<_>>(), [hub.id()]);
    assert!(matches!(node.try_leave(TIMEOUT).await, Err(LeaveError::LastCopies(_))));
    assert!(matches!(hub.try_leave(TIMEOUT).await, Err(LeaveHubError::LastCopies(_))));
    hub.stop_child(id("g")).await?.unwrap();
    assert_eq!(hub.leave(TIMEOUT).await?, 0);
    Ok(())
}

async fn leave([n1, n2]: [NodeHandle; 2], [here, there]: [Hub; 2]) -> Outcome {
    let mut members = n2.watch_members();
    members.now();
    assert_eq!(n1.leave(TIMEOUT).await?, 0);
    n1.closed().await;
    members.changed().await?;
    until("n2 runs all children", || there.process_list(ListScope::Local).children.len() == 4).await;
    n2.shutdown().await;
    assert!(!n1.is_alive() && !n2.is_alive() && !here.is_alive());
    Ok(())
}
