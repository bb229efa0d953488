//! Reports the facts of the search for the cluster to the core, and ends a node that has lost its name.

use process_hub_core::Time;
use process_hub_core::driver::{Input, SearchEvent};
use process_hub_core::id::Addr;

use crate::event_loop::Driver;
use crate::shared::error::NodeFailure;

impl Driver {
    /// Reports that the seeds are not resolved yet. Call this before any hub is opened.
    pub(crate) fn begin_search(&mut self, seeds: &[Addr]) {
        self.seeds = seeds.to_vec();
        for seed in seeds {
            self.search_event(self.now(), SearchEvent::LookingUp { seed: seed.clone() });
        }
    }

    /// Records that the driver runs, after a sleep that should have ended by `wake`, and reports a stall.
    pub(crate) fn note_running(&mut self, now: Time, wake: Time) {
        if self.journal.stalls.record_wake(now, wake) {
            self.search_event(now, SearchEvent::Stalled);
            self.children.follow_waking(&self.node);
        }
    }

    pub(crate) fn search_event(&mut self, now: Time, event: SearchEvent) {
        self.handle(now, Input::Search(event));
        if let Some(addr) = self.node.name_taken()
            && !self.stopping
        {
            let failure = NodeFailure::NameTaken { node: self.shared.member.node.clone(), addr: addr.clone() };
            crate::log::error!("{failure}");
            let _ = self.shared.failure.set(failure);
            self.stopping = true;
        }
    }
}
