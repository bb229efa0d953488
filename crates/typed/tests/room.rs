//! Counts the bytes that a tag and a named timer add to a child. This test has its own program, because concurrent
//! tests would distort the counts.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod support;

use std::time::Duration;

use peak_alloc::PeakAlloc;
use process_hub_typed::{Child, ChildError, ChildSpec, Context, Metadata, SpecExt};
use support::{Network, cluster_of, config};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

#[derive(Clone, Copy, Debug)]
enum Extra {
    Nothing,
    Tag,
    Timer,
    Interval,
}

struct Sensor;

impl Child for Sensor {
    const KIND: &'static str = "sensor";
    type Args = u8;
    type Message = u64;
    type Reply = ();

    async fn start(extra: u8, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if extra == Extra::Timer as u8 {
            ctx.set_timer("close", Duration::from_secs(3_600), 1);
        } else if extra == Extra::Interval as u8 {
            ctx.set_interval("refill", Duration::from_secs(4), 1);
        }
        Ok(Self)
    }

    async fn handle(&mut self, _: u64, _: &mut Context<Self>) {}
}

/// The bytes that a node holds for each of its children, once they have run for a while.
fn bytes_a_child(children: usize, extra: Extra) -> usize {
    let spec = |n: usize| {
        let spec = ChildSpec::of::<Sensor>(format!("c{n}"), extra as u8).unwrap();
        match extra {
            Extra::Tag => spec.metadata(Metadata::new().with("tag", &format!("floor-{}", n / 10))),
            _ => spec,
        }
    };

    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let (node, hub) = cluster_of::<Sensor>(&Network::default(), 1, config()).await.remove(0);
        let before = ALLOCATOR.current_usage();
        assert_eq!(hub.start_children((0..children).map(spec)).await.unwrap().started.len(), children);
        tokio::time::sleep(Duration::from_secs(10)).await;

        let held = ALLOCATOR.current_usage() - before;
        node.shutdown().await;
        held / children
    })
}

#[test]
fn tags_and_named_timers_take_few_bytes_at_any_number_of_children() {
    for children in [300, 3_000] {
        let plain = bytes_a_child(children, Extra::Nothing);
        for (extra, limit) in [(Extra::Tag, 150), (Extra::Timer, 700), (Extra::Interval, 700)] {
            let added = bytes_a_child(children, extra) - plain;
            println!("{extra:?} adds {added} bytes to the {plain} of each of {children} children");
            assert!(added < limit, "{extra:?} takes {added} bytes among {children} children");
        }
    }
}
