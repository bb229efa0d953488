//! Reports an error that reaches no caller: that of a cast, of a timer, or of a call whose caller has gone.

use std::time::Duration;

use process_hub_core::id::ChildId;

use crate::child::{Child, ChildError, MethodFailure};
use crate::instance::catch_panic;
use crate::observe::vitals::Symptom;
use crate::shared::Hub;

/// The failure may never repeat itself, so its report must last until an operator looks.
const REPORT_LASTS: Duration = Duration::from_secs(3_600);

impl Hub {
    /// Does nothing unless `reply` is a method's `Err`.
    #[cold]
    pub(crate) fn report_unreceived_reply<C: Child>(&self, id: &ChildId, reply: &C::Reply) {
        // The error's `Display` is the user's code, and a report must not cost the child its state.
        let failure = catch_panic(|| C::__failure(reply)).unwrap_or_else(|panic| {
            let error = ChildError::new(format!("its error cannot be printed: {panic}"));
            Some(MethodFailure { method: None, error })
        });

        if let Some(MethodFailure { method, error }) = failure {
            self.report_unreceived(C::KIND, id, method, error.as_str());
        }
    }

    #[cold]
    pub(crate) fn report_unreceived(&self, kind: &str, id: &ChildId, method: Option<&str>, error: &str) {
        self.shared().node.stats.errors_unreceived.increment();

        // Each method has its own finding and back-off, so that a frequent error hides no rare one.
        let (cause, problem) = match method {
            Some(method) => (format!("{kind}.{method}"), format!("`{method}` of {kind} `{id}` has failed: {error}")),
            None => (kind.to_owned(), format!("{kind} `{id}` has failed: {error}")),
        };
        let remedy = "the message was a cast or a timer, or its caller had gone: mend the cause, and repeat the work if it \
                      matters; if the error is routine, handle it in the method";
        // Finding `error_unreceived` (warning): for an hour after a child's
        //   [error has reached no caller](../children/messaging.md#errors-without-a-caller); once for each method
        let symptom = Symptom::new("error_unreceived", &cause, &problem, remedy);

        let vitals = &self.shared().timing.vitals;
        let now = self.runtime().now();
        if vitals.should_log(now, &symptom) {
            crate::log::warn!(hub = %self.id(), %id, kind, method, error, remedy, "an error has reached no caller");
        }
        vitals.report(now, REPORT_LASTS, symptom);
    }
}
