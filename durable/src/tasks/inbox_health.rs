//! The inbox's metrics, and the findings about its schema and its failures.

use std::time::Duration;

use driver::Runtime;
use driver::layer::Symptom;

use super::{DurableLayer, lock};
use crate::store::StoreError;
use crate::store::inbox::{InboxBacklog, Inspection};

const LOG: &str = "process_hub_durable::driver::inbox";

/// Longer than the pauses of the survey and of a refused relay.
const LASTS: Duration = Duration::from_secs(25);
const REPAIR: &str = "`process-hub durable inbox --sql` prints the statements that an administrator must run";

/// The results of the last survey.
#[derive(Default)]
pub(super) struct Surveyed {
    inspection: Inspection,
    has_failed: bool,
}

impl DurableLayer {
    pub(crate) async fn inspect_inbox(&self) -> Result<Inspection, StoreError> {
        match self.may_have_inbox() {
            true => self.ask_store(self.inbox()?.inspect(self.layer.hub().id().as_str())).await,
            false => Ok(Inspection::default()),
        }
    }

    /// Each node inspects the schema, since their users may differ. Returns the backlog on the one node that counts it.
    pub(super) async fn check_inbox(&self, last: &mut Surveyed, counts: bool) -> Vec<InboxBacklog> {
        let inspected = self.inspect_inbox().await.map(|found| self.report_schema(found, &mut last.inspection));
        let backlog = match self.inbox() {
            Ok(inbox) if counts => self.ask_store(inbox.backlog(self.layer.hub().id().as_str())).await,
            _ => Ok(Vec::new()),
        };
        #[cfg(feature = "metrics")]
        backlog.iter().for_each(|backlog| self.measure_inbox(backlog));
        let failure = inspected.err().or(backlog.as_ref().err().cloned());
        if let Some(error) = StoreError::lasting(failure, &mut last.has_failed) {
            self.report_unless_down(error.unchecked("inbox"));
        }
        backlog.unwrap_or_default()
    }

    fn report_schema(&self, found: Inspection, last: &mut Inspection) {
        let (hub, Inspection { flaw, sql, senders }) = (self.layer.hub().id(), &found);
        if let Some(flaw) = flaw {
            self.report_unless_down(Symptom::new("store_schema", "the inbox", flaw, REPAIR));
            if *sql != last.sql {
                // A field would be escaped, and could not be pasted.
                let sql = sql.replace(char::is_control, " ");
                tracing::warn!(target: LOG, "{flaw}; an administrator must run: {sql}");
            }
        }
        if let Some(senders) = senders {
            self.report_unless_down(senders.clone());
            if last.senders.is_none() {
                tracing::warn!(target: LOG, %hub, problem = senders.message, remedy = senders.remedy, "too many roles may be able to send");
            }
        }
        *last = found;
    }

    /// Reports that the store refuses the relay's requests.
    pub(super) fn report_refused_relay(&self, error: &StoreError, is_logged: bool) {
        let (hub, text) = (self.layer.hub().id(), error.to_string());
        // The survey logs these statements in a form that can be pasted.
        let error = text.split_once("; an administrator").map_or(text.clone(), |(problem, _)| format!("{problem})"));
        if !is_logged {
            tracing::warn!(target: LOG, %hub, error, "this node takes no messages from the inbox");
        }
        let problem = format!("the node takes no messages from the inbox: {error}");
        self.report_unless_down(Symptom::new("inbox_failing", "a refusal", &problem, REPAIR));
    }

    /// A store that is down has a finding already.
    fn report_unless_down(&self, symptom: Symptom) {
        if lock(&self.state.health).failure().is_none() {
            self.layer.vitals().report(self.layer.now(), LASTS, symptom);
        }
    }

    /// Senders choose the kinds, so all that this node lacks share one label.
    #[cfg(feature = "metrics")]
    fn measure_inbox(&self, backlog: &[InboxBacklog]) {
        use driver::metrics::gauge;

        use crate::backup::INBOX;

        for kind in self.state.names.iter().copied().chain([INBOX]) {
            let own = backlog.iter().filter(|it| it.kind == kind || kind == INBOX && self.kind(&it.kind).is_err());
            let (waiting, parked) = own.clone().fold((0, 0), |sum, it| (sum.0 + it.waiting, sum.1 + it.parked));
            let oldest_ms = own.filter_map(|it| it.oldest_ms).min().unwrap_or(u64::MAX);
            let age = Duration::from_millis(self.layer.wall_clock_ms().saturating_sub(oldest_ms));
            let labels = self.layer.metric_labels(&[("kind", kind)]);
            gauge!("process_hub_durable_inbox_waiting", labels.iter()).set(waiting as f64);
            gauge!("process_hub_durable_inbox_parked", labels.iter()).set(parked as f64);
            gauge!("process_hub_durable_inbox_oldest_seconds", labels.iter()).set(age.as_secs_f64());
        }
    }
}
