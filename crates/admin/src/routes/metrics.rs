//! The route that Prometheus scrapes.

use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::State;
use axum::http::header::CONTENT_TYPE;
use axum::response::IntoResponse;
use process_hub_typed::NodeHandle;
use tokio::time::timeout;

use crate::findings::metric::as_metric;
use crate::reports::checkup;
use crate::reports::services::answer_peers;

/// How long a busy node may take to refresh its gauges. After that, a scrape gets their last values.
const REFRESH_TIMEOUT: Duration = Duration::from_secs(1);

/// Renders the answer to `GET /metrics`.
pub(crate) type Metrics = Arc<dyn Fn() -> String + Send + Sync>;

pub(crate) async fn metrics(
    State(node): State<NodeHandle>,
    Extension(render): Extension<Metrics>,
) -> impl IntoResponse {
    answer_peers(&node);
    let (_, report) = tokio::join!(
        timeout(REFRESH_TIMEOUT, node.publish_metrics()),
        timeout(REFRESH_TIMEOUT, checkup::report(&node))
    );
    let mut text = without_forgotten(&render(), &node);
    if text.contains("process_hub_") {
        text.insert_str(0, &as_metric(node.member().node.as_str(), report.ok().and_then(Result::ok)));
    }

    ([(CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], text)
}

/// Removes from `metrics` the `process_hub_instances` series of nodes that this node no longer knows. The text must be
/// filtered because a recorder cannot delete a series, so the node can only set it to zero.
fn without_forgotten(metrics: &str, node: &NodeHandle) -> String {
    let members = node.members();
    let is_forgotten = |line: &str| {
        let labels = line.trim_end().strip_prefix("process_hub_instances{")?.strip_suffix("\"} 0")?;
        let (_, on) = labels.rsplit_once("on=\"")?;
        Some(members.iter().all(|info| info.member.node.as_str() != on))
    };
    metrics
        .split_inclusive('\n')
        .filter(|line| is_forgotten(line) != Some(true))
        .collect()
}
