//! "Settings": an operator's order outlasts a restart. Otherwise a node could return without the ordered quorum rule,
//! or with shorter fences.

use process_hub_core::__private::spell_out_stored;
use process_hub_core::driver::{Effect, Input, Request};
use process_hub_core::internals::HubMessage;
use process_hub_core::saved::SavedState;
use process_hub_core::steering::Steer;
use smol_str::SmolStr;

use super::{CheckContext, Event};
use crate::oracles::seen::Seen;

/// A setting's name and value.
type Field = (SmolStr, SmolStr);

/// A setting of a hello, as a configuration prints it.
fn in_full((name, value): &Field) -> Field {
    (name.clone(), spell_out_stored(value))
}

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Entry>,
    /// The states that nodes have saved under orders.
    saved: Vec<(SavedState, Orders)>,
}

#[derive(Clone, Debug, Default)]
struct Orders {
    /// The settings with which the node opened its hub. An order may make a further one shared.
    configured: Vec<Field>,
    /// The values that replace configured ones, by the node's last hello.
    ordered: Vec<Field>,
}

#[derive(Debug, Default)]
struct Entry {
    orders: Orders,
    generation: u64,
    /// The state that this step saves.
    saving: Option<SavedState>,
    /// The orders under which the node's disk was written, until the hub is open.
    inherited: Option<Orders>,
}

impl Checks {
    /// OBEYED: a node that restarts with its former configuration, from a state that it saved under an order, begins
    /// with the ordered value.
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let own = at.node_entry(&mut self.nodes);
        let Orders { configured, ordered } = &mut own.orders;
        match event {
            Event::Sent(_, HubMessage::Hello(hello)) => {
                let terms = &hello.terms;
                let is_ordered = |it: &&Field| terms.overridden.iter().any(|(name, _)| *name == it.0);
                *ordered = terms.shared.iter().filter(is_ordered).cloned().collect();
                own.generation = terms.generation;
            }
            // These two inputs may end an order, and no hello need follow at once.
            Event::Received(_, HubMessage::Hello(hello)) if hello.terms.generation >= own.generation => {
                let replaces = |name| {
                    hello
                        .terms
                        .orders
                        .iter()
                        .any(|it| it.0 == name && configured.contains(&in_full(it)))
                };
                ordered.retain(|it| hello.terms.shared.contains(it) && replaces(it.0.clone()));
            }
            Event::Input(Input::Request { request: Request::Steer { act, .. }, .. }) => {
                ordered.retain(|it| !matches!(act, Steer::Set { name, .. } | Steer::Unset { name } if *name == it.0));
            }
            Event::Effect(Effect::Persist { state, .. }) => own.saving = Some(SavedState::clone(state)),
            Event::StepEnded => {
                // At generation 0 a node writes no settings.
                let state = own.saving.take().filter(|_| !ordered.is_empty() && own.generation > 0);
                self.saved.extend(state.map(|state| (state, own.orders.clone())));
            }
            Event::Input(Input::Disk { last: Some(state), .. }) => {
                own.inherited = self
                    .saved
                    .iter()
                    .rfind(|(saved, _)| *saved == **state)
                    .map(|(_, it)| it.clone());
            }
            Event::Input(Input::Request { request: Request::OpenHub(config, _), .. }) => *configured = config.fields(),
            Event::Other(Seen::Configured { config, .. }) => {
                // Only the shared settings must be as before, and those are the ones under the orders.
                let shared = config.shared_fields();
                let is_shared = |field: &&Field| shared.iter().any(|(name, _)| *name == field.0);
                let is_as_before =
                    |it: &Orders| it.configured.iter().filter(is_shared).eq(configured.iter().filter(is_shared));
                let Some(before) = own.inherited.take().filter(is_as_before) else { return };

                let lost = before.ordered.iter().find(|it| !shared.contains(&in_full(it)));
                at.check("OBEYED", lost.is_none(), || format!("the node restarts without the ordered {lost:?}"));
            }
            _ => {}
        }
    }
}
