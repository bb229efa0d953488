//! Faults aim at what the children are doing.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, SystemTime};

use process_hub::EndReason;
use process_hub::prelude::*;

use crate::sim::{Fault, Faults, Simulation};

const SEEDS: u64 = 12;

/// Counts the ends of its watch, and the timers during which its wall clock has jumped.
#[derive(Default)]
struct Sentry;

fn count(ctx: &Context<Sentry>) {
    ctx.resource::<Arc<AtomicU64>>().unwrap().fetch_add(1, Ordering::Relaxed);
}

#[process_hub::child(kind = "sentry")]
impl Sentry {
    #[call]
    fn wait(&mut self, ctx: &mut Context<Self>) {
        let span = Duration::from_secs(1);
        ctx.set_timer("wake", span, SentryMessage::Wake(ctx.wall_clock() + span));
    }

    #[call]
    fn wake(&mut self, due: SystemTime, ctx: &mut Context<Self>) {
        let error = ctx.wall_clock().duration_since(due).unwrap_or_else(|early| early.duration());
        if error > Duration::from_millis(500) {
            count(ctx);
        }
    }

    #[call]
    fn guard(&mut self, ctx: &mut Context<Self>) {
        ctx.watch(&ctx.hub().child_ref::<Self>("ward").unwrap());
    }

    fn watch_ended(&mut self, _: ChildId, _: EndReason, ctx: &mut Context<Self>) {
        count(ctx);
    }
}

/// In how many seeds a single fault, on one of six nodes, hits the activity that `message` begins.
fn hits(faults: Faults, message: fn() -> SentryMessage) -> u64 {
    let hits = Arc::new(AtomicU64::new(0));
    let shared = hits.clone();
    Simulation::of(|hub| hub.child::<Sentry>())
        .resources(move |hub, _| hub.resource(shared.clone()))
        .faults(
            faults
                .at_most(1)
                .between(Duration::from_millis(500)..Duration::from_millis(900)),
        )
        .nodes(6)
        .invariants(false)
        .seeds(1..SEEDS + 1)
        .run(move |cluster| async move {
            let hub = cluster.hub(0);
            let host = hub.get_or_start::<Sentry>("ward", ()).await.unwrap().pid().unwrap().node;
            for number in 0.. {
                let sentry = hub.get_or_start::<Sentry>(format!("sentry{number}"), ()).await.unwrap();
                if sentry.pid().unwrap().node != host {
                    sentry.call(message()).await.unwrap();
                    break;
                }
            }
            cluster.sleep(Duration::from_secs(2)).await;
        });

    hits.load(Ordering::Relaxed)
}

#[test]
fn the_wall_clock_jumps_under_a_pending_timer() {
    assert!(hits(Faults::only([Fault::Clock]), || SentryMessage::Wait) >= SEEDS);
}

#[test]
fn a_crash_prefers_the_node_of_a_watched_child() {
    let crashes = Faults::only([Fault::Restart]);
    assert!(hits(crashes.clone(), || SentryMessage::Guard) > hits(crashes.ignore_marks(), || SentryMessage::Guard));
}
