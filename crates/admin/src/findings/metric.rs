//! Shows findings as the metric `process_hub_finding`.

use std::collections::BTreeSet;

use crate::findings::{Finding, Level, Silence, check};
use crate::shared::api::checkup::Report;

/// A node's own errors and warnings, as Prometheus text. They bypass the recorder, which cannot delete a series.
pub(crate) fn as_metric(node: &str, report: Option<Report>) -> String {
    let series = |Finding { level, check, hub, cause, .. }| {
        let level = match level {
            Level::Error => "error",
            Level::Warning => "warning",
            Level::Note => return None,
        };
        let hub: String = hub.unwrap_or_default();
        let labels = [("node", node), ("hub", &hub), ("level", level), ("check", &check), ("cause", &cause)];
        let escaped = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels = labels.map(|(name, value)| format!("{name}=\"{}\"", escaped(value)));
        Some(format!("process_hub_finding{{{}}} 1\n", labels.join(",")))
    };

    let silence = report.is_none().then(|| Silence::of_member(node.to_owned()));
    // The other members export their own findings.
    let own = check(report.as_slice(), silence.as_slice(), &[])
        .into_iter()
        .filter(|it| it.check != "unchecked");
    let lines = BTreeSet::from_iter(own.filter_map(series));

    // Manual: The labels are `hub`, `level`, `check` and `cause`. Only at the admin API's `/metrics`
    let name = "process_hub_finding";
    let kind = "gauge";
    let help = "1 for each error or warning of this node";
    format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{}\n", String::from_iter(lines))
}
