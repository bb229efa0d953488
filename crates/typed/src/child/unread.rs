//! The fields and arguments of another release that this one does not read: which may be dropped, and their reports.

use std::time::Duration;

use process_hub_codec::__private::fields::{self, Difference};
use process_hub_codec::__private::parameters::Decoded;
use process_hub_core::id::ChildId;

use crate::child::context::Context;
use crate::child::{Child, ChildError};
use crate::layer::{Layer, Symptom};
use crate::runtime::Runtime;
use crate::shared::Hub;

/// A loss does not repeat itself, so its report must last until an operator looks.
const REPORTS_LAST: Duration = Duration::from_secs(3_600);

/// The label by which an operator lets a kind drop a field.
fn label(kind: &str, field: &str) -> String {
    format!("retired:{kind}.{field}")
}

/// Whether an operator has retired a field. The label of any member counts, so that one command serves the whole hub.
#[must_use]
pub fn is_retired_by_label(hub: &Hub, kind: &str, field: &str) -> bool {
    let wanted = label(kind, field);
    let steering = hub.operator().steering();
    steering
        .nodes
        .values()
        .any(|node| node.labels.iter().any(|label| *label == wanted))
}

/// The ways to let a kind drop these fields, as the end of a refusal.
#[must_use]
pub fn how_to_retire(kind: &str, fields: &[&str]) -> String {
    let labels = Vec::from_iter(fields.iter().map(|field| fields::quoted(&label(kind, field)))).join(", ");
    format!("to drop the value, add the label {labels} to any node, or list the name in the kind's `RETIRED_FIELDS`")
}

/// Refuses a state that seems to have a renamed field, and reports the unknown fields of any other state.
pub(crate) fn judge_state<C: Child>(ctx: &Context<C>, difference: &Difference) -> Result<(), ChildError> {
    let is_listed = |name: &str| C::RETIRED_FIELDS.contains(&name);
    let renamed = difference.renamed(|name| is_listed(name) || is_retired_by_label(ctx.hub(), C::KIND, name));
    if !renamed.is_empty() {
        let problem = fields::renamed_problem(&renamed);
        return Err(ChildError::new(format!("{problem}; {}", how_to_retire(C::KIND, &renamed))));
    }

    let dropped = Vec::from_iter(difference.unknown.iter().map(String::as_str).filter(|name| !is_listed(name)));
    if !dropped.is_empty() {
        report_ignored_fields(ctx, &dropped);
    }

    Ok(())
}

fn report_ignored_fields<C: Child>(ctx: &Context<C>, fields: &[&str]) {
    let hub = ctx.hub();
    let problem = format!("{} `{}` has ignored these fields of its state: {}", C::KIND, ctx.id(), fields.join(", "));
    let remedy = "a rollback drops new fields; if this release has removed them on purpose, list them in \
                  `RETIRED_FIELDS`, and otherwise halt the rollout";
    // Finding `fields_ignored` (warning): for an hour after a successor has
    //   [dropped a field](../children/releases.md#fields-that-a-release-does-not-know) that its kind does not list as retired
    let symptom = Symptom::new("fields_ignored", C::KIND, &problem, remedy);
    if hub.shared().is_first_warning("fields_ignored", C::KIND) {
        let problem = symptom.message.as_str();
        crate::log::warn!(hub = %hub.id(), problem, remedy, "a move has dropped fields that this release does not know");
    }
    Layer::of(hub).vitals().report(ctx.node_time(), REPORTS_LAST, symptom);
}

/// Returns a decoded value, and reports the argument that was ignored in it. `source` names the value.
#[inline]
pub(crate) fn take<C: Child, T>(ctx: &Context<C>, decoded: Decoded<T>, source: &str) -> T {
    if let Some(argument) = &decoded.ignored {
        report_ignored_argument(ctx.hub(), C::KIND, ctx.id(), argument, source);
    }
    decoded.value
}

/// Reports that a child has no parameter for an `argument` of `source`, such as "a message".
#[cold]
pub fn report_ignored_argument(hub: &Hub, kind: &'static str, id: &ChildId, argument: &str, source: &str) {
    let problem = format!("{kind} `{id}` has ignored {argument} of {source}");
    let remedy =
        "another release has written that argument: if it matters, finish the rollout, or restore the parameter";
    // Finding `arguments_ignored` (warning): for an hour after a child has
    //   [ignored an argument](../children/releases.md#arguments-that-a-release-does-not-take) that is not `None`
    let symptom = Symptom::new("arguments_ignored", kind, &problem, remedy);
    if hub.shared().is_first_warning("arguments_ignored", kind) {
        let problem = symptom.message.as_str();
        crate::log::warn!(hub = %hub.id(), problem, remedy, "a child has ignored an argument that this release does not take");
    }

    let layer = Layer::of(hub);
    layer.vitals().report(layer.now(), REPORTS_LAST, symptom);
}
