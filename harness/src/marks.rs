//! Begins planned faults early, at the moments that the user's code has marked.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use driver::core::hashing::stable_hash;

use crate::cluster::Cluster;
use crate::faults::{Fault, Planned};
use crate::gate::Cause;
use crate::log::Event;
use crate::notes;
use crate::platform::name;
use crate::process::Process;
use crate::world::lock;

/// The faults that have not begun.
#[derive(Default)]
pub(crate) struct Aims(BTreeMap<Cause, Aim>);

struct Aim {
    fault: Planned,
    /// The earliest time at which a mark may begin the fault.
    from: Duration,
    /// The machine that the fault must not hit.
    spared: Option<usize>,
    waker: Waker,
    hit: Option<(&'static str, Process)>,
}

impl Aim {
    /// Each fault takes only some of the marks. Otherwise a frequent mark would leave no fault for a rare mark, and
    /// none for the moments without a mark.
    fn takes(&self, mark: &str, known: &BTreeSet<&str>) -> bool {
        let hash = stable_hash(&[mark.as_bytes(), &self.fault.choice.to_le_bytes()].concat());
        hash.is_multiple_of(known.len() as u64 + 1)
    }
}

/// Handles a call of `process_hub::mark`.
pub(crate) fn reached(mark: &'static str) {
    let Some(world) = notes::world() else { return };
    let known = &mut lock(&world.log).marks;
    known.insert(mark);
    let Some(process) = notes::process().filter(|process| process.machine < world.size) else { return };
    let is_ready = |aim: &Aim| aim.hit.is_none() && aim.from <= world.now() && aim.spared != Some(process.machine);
    let mut aims = lock(&world.aims);
    let Some((cause, aim)) = aims.0.iter_mut().find(|(_, aim)| is_ready(aim) && aim.takes(mark, known)) else { return };
    // The node stands still until the scenario's task has begun the fault.
    process.struck.set(*cause, true);
    aim.hit = Some((mark, process));
    aim.waker.wake_by_ref();
}

impl Cluster {
    /// Waits for the time of a fault, or for an earlier mark. Returns the fault, moved to the node of that mark.
    pub(crate) async fn aim(&self, cause: Cause, fault: Planned) -> Planned {
        let (world, plan) = (&self.world, &self.plan);
        let mut due = world.platform.sleep_until(self.began() + fault.at);
        if !plan.follows_marks || matches!(fault.family, Fault::Clock | Fault::Backup | Fault::Move) {
            due.await;
            return fault;
        }
        let lead = fault.at.saturating_sub(plan.window.start) * u32::from(fault.choice.min(1 << 15)) / (1 << 15);
        let (from, spared) = (self.began() + fault.at - lead, plan.spares(fault.family).then_some(plan.spared));
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        lock(&world.aims).0.insert(cause, Aim { fault, from, spared, waker, hit: None });
        let is_hit = || lock(&world.aims).0.get(&cause).is_some_and(|aim| aim.hit.is_some());
        poll_fn(|cx| if is_hit() { Poll::Ready(()) } else { due.as_mut().poll(cx) }).await;
        let Some((mark, process)) = lock(&world.aims).0.remove(&cause).and_then(|aim| aim.hit) else { return fault };
        process.struck.set(cause, false);
        let machine = process.machine;
        world.log(machine, Event::Fault(format!("{} reaches the mark \"{mark}\".", name(machine))));
        Planned { machine, peer: if fault.peer == machine { fault.machine } else { fault.peer }, ..fault }
    }
}
