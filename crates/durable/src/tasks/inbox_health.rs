//! The inbox's metrics, and the findings about its backlog, its schema and its failures.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.
//! Each `Manual` comment goes into a row of `docs/reference/metrics.md`: see `cli/tests/guide/reference.rs`.

use std::time::Duration;

use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::Runtime;

use super::DurableLayer;
use super::inbox::may_have_inbox;
use crate::store::StoreError;
use crate::store::inbox::{InboxBacklog, Inspection};

const SURVEY_EVERY: Duration = Duration::from_secs(15);
const REPORT_LASTS: Duration = Duration::from_secs(30);
/// A message that has waited for this long is reported.
const OVERDUE_MS: u64 = 120_000;
/// Longer than the pauses of the survey and of a refused relay.
const LASTS: Duration = Duration::from_secs(25);
const REPAIR: &str = "`process-hub durable inbox --sql` prints the statements that an administrator must run";

/// The results of the last survey.
#[derive(Default)]
struct Surveyed {
    inspection: Inspection,
    has_failed: bool,
}

/// One node reports for all kinds, also for those that no node has.
pub(super) async fn survey_inbox(node: DurableLayer) {
    let hub = node.layer.hub();
    let mut last = Surveyed::default();
    check_inbox(&node, &mut last, false).await;

    while hub.is_alive() {
        node.sleep(SURVEY_EVERY).await;
        let kinds = check_inbox(&node, &mut last, node.state.host.is_hosted(0, 0)).await;
        // Senders choose the kinds, so the kinds must not add symptoms without a bound.
        for InboxBacklog { kind, waiting, parked, oldest_ms } in kinds.into_iter().take(100) {
            let waited_ms = oldest_ms.map_or(0, |at_ms| node.layer.wall_clock_ms().saturating_sub(at_ms));
            if waited_ms > OVERDUE_MS {
                let problem = format!("has {waiting} messages for {kind}, the oldest for {} s", waited_ms / 1_000);
                // Finding `inbox_parked`, `inbox_waiting` (warning): while the [inbox](../durable/inbox.md#failures)
                //   has a parked message, or one that has waited for two minutes, and for 30 s afterwards
                report_inbox(&node, "inbox_waiting", &kind, &problem);
            }

            if parked > 0 {
                report_inbox(&node, "inbox_parked", &kind, &format!("has {parked} parked messages for {kind}"));
            }
        }
    }
}

pub(super) fn report_inbox(node: &DurableLayer, check: &'static str, kind: &str, problem: &str) {
    let remedy = format!("`process-hub durable inbox {kind}` shows the cause, and can retry or drop the messages");
    let cause = if node.kind(kind).is_ok() { kind } else { "another kind" };
    let symptom = Symptom::new(check, cause, &format!("the inbox {problem}"), &remedy);
    node.layer.vitals().report(node.layer.now(), REPORT_LASTS, symptom);
}

pub(crate) async fn inspect_inbox(node: &DurableLayer) -> Result<Inspection, StoreError> {
    match may_have_inbox(node) {
        true => {
            node.ask_store(node.state.storage.inbox()?.inspect(node.layer.hub().id().as_str()))
                .await
        }
        false => Ok(Inspection::default()),
    }
}

/// Each node inspects the schema, since their users may differ. Returns the backlog on the one node that counts it.
async fn check_inbox(node: &DurableLayer, last: &mut Surveyed, counts: bool) -> Vec<InboxBacklog> {
    let inspected = inspect_inbox(node)
        .await
        .map(|found| report_schema(node, found, &mut last.inspection));
    let backlog = match node.state.storage.inbox() {
        Ok(inbox) if counts => node.ask_store(inbox.backlog(node.layer.hub().id().as_str())).await,
        _ => Ok(Vec::new()),
    };
    #[cfg(feature = "metrics")]
    if let Ok(backlog) = &backlog {
        measure_inbox(node, backlog);
    }

    let failure = inspected.err().or(backlog.as_ref().err().cloned());
    if let Some(error) = StoreError::lasting(failure, &mut last.has_failed) {
        report_unless_down(node, error.unchecked("inbox"));
    }

    backlog.unwrap_or_default()
}

fn report_schema(node: &DurableLayer, found: Inspection, last: &mut Inspection) {
    let hub = node.layer.hub().id();
    let Inspection { flaw, sql, senders } = &found;
    if let Some(flaw) = flaw {
        // Finding `store_schema` (warning): while the [inbox's schema](../durable/inbox.md#roles-and-schemas) has a
        //   flaw
        report_unless_down(node, Symptom::new("store_schema", "the inbox", flaw, REPAIR));
        if *sql != last.sql {
            // A field would be escaped, and could not be pasted.
            let sql = sql.replace(char::is_control, " ");
            crate::log::warn!("{flaw}; an administrator must run: {sql}");
        }
    }

    if let Some(senders) = senders {
        report_unless_down(node, senders.clone());
        if last.senders.is_none() {
            crate::log::warn!(%hub, problem = senders.message, remedy = senders.remedy, "too many roles may be able to send");
        }
    }
    *last = found;
}

/// Reports that the store refuses the relay's requests.
pub(super) fn report_refused_relay(node: &DurableLayer, error: &StoreError, is_logged: bool) {
    let hub = node.layer.hub().id();
    let text = error.to_string();
    // The survey logs these statements in a form that can be pasted.
    let error = text
        .split_once("; an administrator")
        .map_or(text.clone(), |(problem, _)| format!("{problem})"));
    if !is_logged {
        crate::log::warn!(%hub, error, "this node takes no messages from the inbox");
    }

    let problem = format!("the node takes no messages from the inbox: {error}");
    // Finding `inbox_failing` (warning): while a node cannot take the inbox's messages
    report_unless_down(node, Symptom::new("inbox_failing", "a refusal", &problem, REPAIR));
}

/// A store that is down has a finding already.
fn report_unless_down(node: &DurableLayer, symptom: Symptom) {
    if node.state.condition.health().failure().is_none() {
        node.layer.vitals().report(node.layer.now(), LASTS, symptom);
    }
}

/// Senders choose the kinds, so all that this node lacks share one label.
#[cfg(feature = "metrics")]
fn measure_inbox(node: &DurableLayer, backlog: &[InboxBacklog]) {
    use process_hub_typed::metrics::gauge;

    use crate::backup::INBOX;

    for kind in node.state.names.iter().copied().chain([INBOX]) {
        let own = backlog
            .iter()
            .filter(|it| it.kind == kind || kind == INBOX && node.kind(&it.kind).is_err());
        let (waiting, parked) = own
            .clone()
            .fold((0, 0), |(waiting, parked), it| (waiting + it.waiting, parked + it.parked));
        let oldest_ms = own.filter_map(|it| it.oldest_ms).min().unwrap_or(u64::MAX);
        let age = Duration::from_millis(node.layer.wall_clock_ms().saturating_sub(oldest_ms));
        let labels = node.layer.metric_labels(&[("kind", kind)]);

        // Manual: Unparked messages in the [inbox](../durable/inbox.md). One node counts every 15 s, and the others
        //   report 0. The kind `~inbox` stands for the kinds that this node lacks
        gauge!("process_hub_durable_inbox_waiting", labels.iter()).set(waiting as f64);
        // Manual: Parked messages in the inbox
        gauge!("process_hub_durable_inbox_parked", labels.iter()).set(parked as f64);

        // Manual: Age of the oldest unparked message in the inbox
        gauge!("process_hub_durable_inbox_oldest_seconds", labels.iter()).set(age.as_secs_f64());
    }
}
