//! One timer for all direct calls of a hub.
//!
//! A runtime's timer is expensive compared with a direct call, and nearly all calls end long before their deadline. So
//! a caller sets its timer only when the watchdog finds the call unanswered, at most [`PERIOD`] after it was sent.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use process_hub_core::Time;

use crate::instance::mailbox::Mailbox;
use crate::runtime::AnyRuntime;

pub(crate) const PERIOD: Duration = Duration::from_millis(100);

/// The mailboxes that have received a call since the last check. The timer task runs only while there are any.
#[derive(Default)]
pub(crate) struct Watchdog(Arc<Mutex<Vec<Arc<Mailbox>>>>);

impl Watchdog {
    pub(crate) fn watch(&self, mailbox: Arc<Mailbox>, runtime: &AnyRuntime, now: Time) {
        let mut watched = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        watched.push(mailbox);
        if watched.len() > 1 {
            return;
        }

        drop(watched);
        let watched = self.0.clone();
        let period = runtime.sleep_until(now + PERIOD);
        runtime.spawn(Box::pin(async move {
            period.await;
            let mailboxes = std::mem::take(&mut *watched.lock().unwrap_or_else(PoisonError::into_inner));
            for mailbox in &mailboxes {
                mailbox.set_calls_slow();
            }
        }));
    }
}
