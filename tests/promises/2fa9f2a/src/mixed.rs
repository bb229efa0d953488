//! One cluster of the driver of `4e9edfe` and two nodes of `process_hub_tcp`, on loopback TCP.

use process_hub::core::request::{Reply, StartOutcome};
use process_hub::core::steering::Steered;
use process_hub_tcp::DEVELOPMENT_COOKIE;
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::{Driver, TIMEOUT, add, hub, id, migrate, name, spec, start, value};
use promise_4e9edfe::tcp::TcpNode;

use crate::common::{Byte, builder, open_hub, until};

// The old node's methods block. That stalls no other node, because `main` does not run on a worker thread.
#[tokio::main]
pub(crate) async fn run() -> Outcome {
    // The old node dials n1, and n2 dials the old node.
    let n1 = builder("n1").start().await?;
    let old = TcpNode::start("old", &[n1.listens_at()], DEVELOPMENT_COOKIE)?;
    let n2 = builder("n2").join([&old.addr]).start().await?;
    let (hub1, hub2) = (open_hub(&n1).await?, open_hub(&n2).await?);
    for hub in [&hub1, &hub2] {
        until("the new nodes join", || hub.nodes(true).len() == 3 && hub.readiness().is_ok()).await;
    }
    old.wait_for("the old node joins", |driver| driver.has_joined(3).then_some(()));

    // Each side starts and calls a child on the other.
    let pid = hub1.start_child(spec("on-old", 10, Some("old"))).await?.unwrap();
    assert_eq!(pid.node, name("old"));
    assert_eq!(hub1.call::<Byte>(&id("on-old"), 1).await?, 11);
    let reply = old.ask(start(vec![spec("on-new", 20, Some("n2"))]));
    let Reply::Start(Ok(StartOutcome::Done(result))) = reply else { panic!("{reply:?}") };
    assert_eq!(result.node(), Some(&name("n2")));
    assert_eq!(old.ask(add("on-new", 2)), value(22));

    // The driver of the name's starter serves a get-or-start, and the old driver cannot. So the starter is n2.
    let is_started_by_n2 = |driver: &Driver, child: &str| {
        driver
            .node
            .hub(&hub())
            .and_then(|hub| hub.starter(&id(child)))
            .is_some_and(|by| by.node == name("n2"))
    };
    let child = old.wait_for("n2 is the starter of a name", |driver| {
        (0..100)
            .map(|n| format!("lazy-{n}"))
            .find(|child| is_started_by_n2(driver, child))
    });
    let (one, two) = tokio::join!(
        hub1.get_or_start_spec::<Byte>(spec(&child, 30, Some("old")), TIMEOUT),
        hub2.get_or_start_spec::<Byte>(spec(&child, 30, Some("old")), TIMEOUT),
    );
    assert_eq!((one?.call(1).await?, two?.call(1).await?), (31, 32));
    assert_eq!(hub1.get_or_start::<Byte>(&child, 0).await?.pid().map(|pid| pid.node), Some(name("old")));
    assert_eq!(old.ask(add(&child, 1)), value(33));

    // A child moves to the old node and back, with its state. Each side requests one move.
    let first = hub1.start_child(spec("mover", 40, None)).await?.unwrap();
    if first.node == name("old") {
        hub1.migrate(&id("mover"), &name("n1"), TIMEOUT).await?;
    }
    assert_eq!(hub1.call::<Byte>(&id("mover"), 1).await?, 41);
    assert_eq!(hub1.migrate(&id("mover"), &name("old"), TIMEOUT).await?.node, name("old"));
    assert_eq!(old.ask(add("mover", 1)), value(42));
    let reply = old.ask(migrate("mover", &name("n2")));
    assert!(matches!(&reply, Reply::Steered(Ok(Steered::Migrated(pid))) if pid.node == name("n2")), "{reply:?}");
    assert_eq!(old.ask(add("mover", 1)), value(43));

    hub1.stop_child(id("on-old")).await?.unwrap();
    old.wait_for("the old node stops its child", |driver| driver.sequence("on-old").is_none().then_some(()));
    Ok(())
}
