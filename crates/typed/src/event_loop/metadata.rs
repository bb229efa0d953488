//! Mirrors changes of metadata. The read view recognises a new start by the address of its spec, but a change of
//! metadata makes a new spec too.

use std::collections::BTreeMap;
use std::sync::Arc;

use process_hub_core::id::{ChildId, HubId};
use process_hub_core::spec::ChildSpec;

use crate::shared::view::ReadView;

/// The declared specs of the children whose mirrored specs have changed metadata.
#[derive(Default)]
pub(super) struct DeclaredSpecs(BTreeMap<(HubId, ChildId), Arc<ChildSpec>>);

impl DeclaredSpecs {
    /// Puts `current` into the view if the view has the same start, so that the next update sees no new start.
    pub(super) fn mirror(
        &mut self,
        core: &process_hub_core::Hub,
        view: &ReadView,
        child: &ChildId,
        current: Option<&Arc<ChildSpec>>,
    ) {
        if self.0.is_empty() && !core.registry().has_changed_metadata() {
            return;
        }

        let key = (core.config().id.clone(), child.clone());
        let before = self.0.remove(&key);
        let Some((declared, current)) = core.registry().declared(child).next().zip(current) else { return };
        if Arc::ptr_eq(declared, current) {
            return;
        }

        if before
            .or_else(|| Some(view.declared(child)?.0))
            .is_some_and(|before| Arc::ptr_eq(&before, declared))
        {
            view.replace_spec(current);
        }
        self.0.insert(key, declared.clone());
    }

    pub(super) fn close(&mut self, hub: &HubId) {
        self.0.retain(|(of, _), _| of != hub);
    }
}
