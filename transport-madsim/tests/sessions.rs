//! Monitors, changes of metadata and idle children on real nodes under faults.
#![allow(clippy::unwrap_used, reason = "a test")]

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use madsim::time::timeout;
use process_hub::MetadataChange;
use process_hub::prelude::*;
use process_hub_madsim::{Cluster, Faults, Simulation};

const SECOND: Duration = Duration::from_secs(1);

struct Session<const IDLES: bool>;

impl<const IDLES: bool> Child for Session<IDLES> {
    const KIND: &'static str = if IDLES { "guest" } else { "room" };
    const IDLE_TIMEOUT: Option<Duration> = if IDLES { Some(Duration::from_millis(300)) } else { None };
    type Args = ();
    type Message = u64;
    type Reply = ();

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self)
    }

    async fn handle(&mut self, _: u64, _: &mut Context<Self>) {}
}

async fn visits(cluster: Arc<Cluster>) {
    let room = ChildId::new("room").unwrap();
    cluster
        .hub(0)
        .start_children(ChildSpec::of::<Session<false>>("room", ()))
        .await
        .unwrap();

    let visit = async |number: u64| {
        let guest = cluster.pick(number, &["ann", "bob", "eve"]);
        cluster.call_or_start::<Session<true>>(guest, (), number).await;

        let hub = cluster.hub(cluster.pick(("node", number), &[0, 1, 2]));
        let watched = if number.is_multiple_of(4) {
            room.clone()
        } else {
            guest.parse().unwrap()
        };
        let monitor = timeout(SECOND, hub.monitor(&watched)).await.ok().and_then(Result::ok);
        let change = MetadataChange::new().set(guest, &number.to_string());
        let _ = timeout(SECOND, hub.child(&room).change_metadata(change)).await;
        monitor
    };

    let mut monitors = vec![cluster.hub(0).monitor(&room).await.ok()];
    monitors.extend(cluster.workload(30, visit).await);
    cluster.quiet().await;
    cluster
        .until("the idle guests are removed", || cluster.hub(0).children().count() == 1)
        .await;

    cluster
        .hub(1)
        .child(&room)
        .change_metadata(MetadataChange::new().set("ann", "gone"))
        .await
        .unwrap();
    cluster.quiet().await;

    let hubs = [0, 1, 2].map(|index| cluster.hub(index));
    for hub in &hubs {
        assert_eq!(hub.child(&room).metadata(), hubs[0].child(&room).metadata());
        assert_eq!(hub.children().with_metadata("ann", "gone").count(), 1);
    }

    for monitor in monitors.into_iter().flatten() {
        let pid = monitor.pid().clone();
        let runs = hubs[0].child(&room).pid().as_ref() == Some(&pid);
        assert!(runs || monitor.now_or_never().is_some(), "the end of {pid} is not reported");
    }
}

#[test]
fn ends_are_reported_and_metadata_converges_while_idle_children_come_and_go() {
    let simulation = Simulation::of(|hub| hub.child::<Session<true>>().child::<Session<false>>()).faults(Faults::any());
    simulation.clone().run(visits);
    simulation
        .hub(|config| config.migration = Migration::hot_swap().with_handover())
        .run(visits);
}
