//! Begins planned faults early, at the moments that the user's code has marked, and at writes to the database.

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::task::{Poll, Waker};
use std::time::Duration;

use process_hub_typed::core::hashing::stable_hash;

use crate::cluster::Cluster;
use crate::faults::{Fault, PlannedFault};
use crate::gate::Cause;
use crate::log::Event;
use crate::notes;
use crate::platform::name;
use crate::process::Process;
use crate::world::{World, lock};

/// The faults that have not begun.
#[derive(Default)]
pub(crate) struct PendingFaults(BTreeMap<Cause, PendingFault>);

struct PendingFault {
    fault: PlannedFault,
    /// The earliest time at which a mark may begin the fault.
    earliest_at: Duration,
    /// The machine that the fault must not hit.
    spared_machine: Option<usize>,
    waker: Waker,
    hit: Option<(Moment, Process)>,
}

#[derive(Clone, Copy)]
enum Moment {
    Mark(&'static str),
    /// A write to the database is on its way.
    Write,
}

impl PendingFault {
    /// Each fault takes only some of the marks. Otherwise a frequent mark would leave no fault for a rare mark, and
    /// none for the moments without a mark.
    fn is_triggered_by(&self, mark: &str, known: &BTreeSet<&str>) -> bool {
        let hash = stable_hash(&[mark.as_bytes(), &self.fault.detail_seed.to_le_bytes()].concat());
        hash.is_multiple_of(known.len() as u64 + 1)
    }

    /// Most faults are left for the user's marks, and for other moments.
    fn is_triggered_by_write(&self) -> bool {
        let stops_the_writer = matches!(self.fault.family, Fault::Pause | Fault::Crash | Fault::Restart);
        stops_the_writer && self.fault.choose("write").is_multiple_of(3)
    }
}

/// Handles a call of `process_hub::mark`.
pub(crate) fn on_mark_reached(mark: &'static str) {
    let Some(world) = notes::world() else { return };
    let known = &mut lock(&world.log).reached_marks;
    known.insert(mark);
    trigger(&world, Moment::Mark(mark), |pending| pending.is_triggered_by(mark, known));
}

/// The present task begins a write to the database.
pub(crate) fn on_write() {
    if let Some(world) = notes::world() {
        trigger(&world, Moment::Write, PendingFault::is_triggered_by_write);
    }
}

/// Begins the first pending fault that takes this moment, on the present task's node.
fn trigger(world: &World, moment: Moment, takes_moment: impl Fn(&PendingFault) -> bool) {
    let Some(process) = notes::current_process().filter(|process| process.machine < world.founders) else { return };
    let is_ready = |pending: &PendingFault| {
        pending.hit.is_none() && pending.earliest_at <= world.now() && pending.spared_machine != Some(process.machine)
    };
    let mut aims = lock(&world.pending_faults);
    let Some((cause, pending)) = aims
        .0
        .iter_mut()
        .find(|(_, pending)| is_ready(pending) && takes_moment(pending))
    else {
        return;
    };

    // The node stands still until the scenario's task has begun the fault.
    process.fault_gate.set(*cause, true);
    pending.hit = Some((moment, process));
    pending.waker.wake_by_ref();
}

impl Cluster {
    /// Waits for the time of a fault, or for an earlier mark. Returns the machine of that mark.
    pub(crate) async fn wait_for_trigger(&self, cause: Cause, fault: PlannedFault) -> Option<usize> {
        let world = &self.world;
        let plan = &self.plan;
        let mut due = world.platform.sleep_until(self.began_at() + fault.at);
        if !plan.follows_marks || matches!(fault.family, Fault::Clock | Fault::Join | Fault::Backup | Fault::Move) {
            due.await;
            return None;
        }

        let lead = fault.at.saturating_sub(plan.window.start) * u32::from(fault.detail_seed.min(1 << 15)) / (1 << 15);
        let from = self.began_at() + fault.at - lead;
        let spared = plan.spares(fault.family).then_some(plan.spared_machine);
        let waker = poll_fn(|cx| Poll::Ready(cx.waker().clone())).await;
        lock(&world.pending_faults)
            .0
            .insert(cause, PendingFault { fault, earliest_at: from, spared_machine: spared, waker, hit: None });

        let is_hit = || {
            lock(&world.pending_faults)
                .0
                .get(&cause)
                .is_some_and(|pending| pending.hit.is_some())
        };
        poll_fn(|cx| if is_hit() { Poll::Ready(()) } else { due.as_mut().poll(cx) }).await;

        let (moment, process) = lock(&world.pending_faults).0.remove(&cause)?.hit?;
        process.fault_gate.set(cause, false);

        let machine = process.machine;
        let line = match moment {
            Moment::Mark(mark) => format!("{} reaches the mark \"{mark}\".", name(machine)),
            Moment::Write => format!("{} begins a write to the database.", name(machine)),
        };
        world.log(machine, Event::Fault(line));
        Some(machine)
    }
}
