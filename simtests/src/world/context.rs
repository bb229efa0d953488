//! All that a part of the world can reach beside its own state: the time, the run's conditions, the dice and the queue.

use std::collections::BTreeMap;

use super::child::ChildFaults;
use super::event::{Event, Queue};
use super::moment::Moment;
use super::quirks::Dice;
use super::{NetFaults, WorldConfig};
use crate::base::HostId;

/// Each field is the world's field of that name.
pub(crate) struct Context<'a> {
    pub(super) now: u64,
    pub(super) healed: bool,
    pub(super) config: &'a WorldConfig,
    pub(super) net_faults: &'a NetFaults,
    pub(super) frame_gap: u64,
    pub(super) child_faults: &'a ChildFaults,
    pub(super) slow_disks: bool,
    pub(super) disk_failure_rate: u32,
    pub(super) dice: &'a mut Dice,
    pub(super) queue: &'a mut Queue,
    pub(super) counts: &'a mut BTreeMap<&'static str, u64>,
    pub(super) moments: Option<&'a mut Vec<(HostId, Moment)>>,
}

/// Borrows a world's [`Context`]. A method would borrow the parts too.
macro_rules! context {
    ($world:ident) => {
        &mut $crate::world::context::Context {
            now: $world.now,
            healed: $world.healed,
            config: &$world.config,
            net_faults: &$world.net_faults,
            frame_gap: $world.frame_gap,
            child_faults: &$world.child_faults,
            slow_disks: $world.slow_disks,
            disk_failure_rate: $world.disk_failure_rate,
            dice: &mut $world.dice,
            queue: &mut $world.queue,
            counts: &mut $world.counts,
            moments: $world.want_moments.then_some(&mut $world.moments),
        }
    };
}
pub(super) use context;

impl Context<'_> {
    pub(super) fn schedule(&mut self, after: u64, event: Event) {
        self.queue.push(self.now + after, event);
    }

    pub(super) fn count(&mut self, counter: &'static str) {
        *self.counts.entry(counter).or_default() += 1;
    }

    pub(super) fn count_if(&mut self, has_occurred: bool, counter: &'static str) {
        if has_occurred {
            self.count(counter);
        }
    }

    /// Lets a waiting fault strike the host now.
    pub(super) fn offer(&mut self, host: HostId, moment: Moment) {
        if let Some(moments) = &mut self.moments {
            moments.push((host, moment));
        }
    }
}
