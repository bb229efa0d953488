//! Reports the fate of the states that this node receives: to its readiness, to `doctor` and to the log.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::driver::Input;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, HubId, Kind};
use process_hub_core::state_trials::{OVERRIDE_LABEL, StateTrials, Trial};
use process_hub_core::{NotReady, Time};
use smol_str::SmolStr;

use crate::event_loop::Driver;
use crate::layer::{Layer, Symptom};
use crate::shared::Hub;

const REVIEW_PERIOD: Duration = Duration::from_millis(20);
/// An idle driver renews the finding once a second.
const FINDING_TTL: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(crate) struct Trials(LiteMap<HubId, StateTrials>);

impl Trials {
    pub(crate) fn readiness(&mut self, now: Time, core: &process_hub_core::Hub, hub: &Hub) -> Result<(), NotReady> {
        let trials = self.0.entry(hub.id().clone()).or_insert_with(|| {
            let shared = hub.shared();
            let has_state = |kind: &&Kind| {
                shared.kinds.get(kind).is_some_and(|it| it.has_handover())
                    && !shared.stateless_kinds.contains(&kind.as_str())
            };
            StateTrials::new(shared.kinds.names().filter(has_state).cloned())
        });

        let readiness = core.readiness_after(trials, now);
        for (kind, id, error) in trials.refusals() {
            let message = format!("this node cannot decode the state of {id} ({kind}): {error}");
            let remedy = format!(
                "keep the old nodes running, and give this node a release that reads their states; to lose those \
                 states instead, add the label `{OVERRIDE_LABEL}{kind}` to this node"
            );
            // Finding `undecodable_states` (warning): while another node has a state that this node has
            //   [failed to decode](../children/types.md#a-release-that-cannot-read-the-states)
            Layer::of(hub).warn(FINDING_TTL, Symptom::new("undecodable_states", kind.as_str(), &message, &remedy));
        }

        readiness
    }

    pub(crate) fn next_review(&self, now: Time) -> Option<Time> {
        self.0.values().any(StateTrials::is_waiting).then(|| now + REVIEW_PERIOD)
    }

    pub(crate) fn close(&mut self, hub: &HubId) {
        self.0.remove(hub);
    }
}

impl Driver {
    pub(crate) fn state_tried(&mut self, now: Time, hub: HubId, id: ChildId, trial: Trial) {
        let Some((core, trials)) = self.node.hub(&hub).zip(self.trials.0.get_mut(&hub)) else { return };
        if let Some(reason) = core.record_trial(trials, &id, trial) {
            self.handle(now, Input::Unreadable { hub, id, reason });
        }
    }

    pub(crate) fn state_lost(&mut self, hub: &HubId, id: ChildId, reason: SmolStr) {
        let event = HookEvent::MigrationFailed { id, node: self.shared.member.node.clone(), reason };
        self.journal.record_uncounted_loss(hub, &event);
        self.children.emit_hook(hub, event);
    }
}
