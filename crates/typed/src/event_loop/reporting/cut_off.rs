//! Reports the work that the end of an instance has cut off: its running callback, or its unfinished tasks.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::Input;
use process_hub_core::id::{ChildId, HubId};

use crate::event_loop::Driver;
use crate::layer::Symptom;

const FINDING_TTL: Duration = Duration::from_secs(3_600);

const CALLBACK_REMEDY: &str = "raise `stop_timeout`, and for a leave its own timeout; or run long work in `ctx.spawn`";
const TASK_REMEDY: &str = "give a leave twice the time of the longest task; for a task of more than 25 s, return a \
                           limit from `defer_move`; run an endless task with `attach_task`";

/// Work of one instance that will never finish.
#[derive(Debug)]
pub(crate) struct CutOff {
    pub(crate) hub: HubId,
    pub(crate) id: ChildId,
    /// The position of the instance's kind.
    pub(crate) kind_index: u32,
    pub(crate) work: Work,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    Callback,
    /// This many tasks, whose results the child has not handled.
    Tasks(u32),
}

impl Driver {
    /// Reports all work that the table of instances has found to be cut off. The core's input is a follow-up.
    pub(in crate::event_loop) fn report_cut_off(&mut self, now: Time) {
        while let Some(cut_off) = self.children.cut_off.pop_front() {
            self.work_cut_off(now, cut_off);
        }
    }

    /// Counts cut-off work, raises its finding, warns once for each kind, and enters the work in a leave's account.
    fn work_cut_off(&mut self, now: Time, cut_off: CutOff) {
        let CutOff { hub, id, kind_index, work } = cut_off;
        let Some(shared) = self.children.hub(&hub).map(|hub| hub.shared().clone()) else { return };
        let Some((kind, _)) = shared.kinds.at(kind_index) else { return };

        let (check, message, remedy) = match work {
            Work::Callback => {
                self.shared.stats.callbacks_killed.increment();
                let message = format!("a callback of {id} ({kind}) was killed, because its instance had to end");
                // Finding `callback_killed` (warning): for an hour after a callback outlasted the `stop_timeout` of its
                //   instance; once for each kind
                ("callback_killed", message, CALLBACK_REMEDY)
            }
            Work::Tasks(count) => {
                self.shared.stats.tasks_cut_off.add(count.into());
                let message = format!("a move or a leave has cut off unfinished tasks of {id} ({kind}): {count}");
                // Finding `task_cut_off` (warning): for an hour after a move ended an instance with
                //   [unfinished tasks](../children/children.md#work-that-is-cut-off); once for each kind
                ("task_cut_off", message, TASK_REMEDY)
            }
        };

        if shared.is_first_warning(check, kind.as_str()) {
            crate::log::warn!(%hub, %id, %kind, "{message}: {remedy}");
        }
        let symptom = Symptom::new(check, kind.as_str(), &message, remedy);
        shared.timing.vitals.report(now, FINDING_TTL, symptom);

        self.follow_ups.push_back(match work {
            Work::Callback => Input::CutOff { hub, id, callbacks: 1, tasks: 0 },
            Work::Tasks(count) => Input::CutOff { hub, id, callbacks: 0, tasks: count.into() },
        });
    }
}
