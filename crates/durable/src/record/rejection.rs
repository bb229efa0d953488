//! A *rejection* is the failure of a message whose handler has returned an `Err`. Only a label at the start of the error
//! distinguishes a rejection, in records, in receipts and in the inbox.

use super::{Outbox, Sent, brief};

const LABEL: &str = "[rejected] ";

/// The error of a message that was rejected with this reply.
pub(crate) fn labelled(reply: &str) -> String {
    brief(&format!("{LABEL}{reply}"))
}

pub(crate) fn is_rejection(error: &str) -> bool {
    error.starts_with(LABEL)
}

/// The error of any other failure. The user's code chooses the text, and may repeat the error of a rejection.
pub(crate) fn unlabelled(error: String) -> String {
    if is_rejection(&error) {
        format!("the handler has failed: {error}")
    } else {
        error
    }
}

impl Sent {
    pub(crate) fn is_rejected(&self) -> bool {
        self.has_failed && self.error.as_deref().is_some_and(is_rejection)
    }

    /// The message's size if it is rejected and waits for an operator, and otherwise 0.
    pub(crate) fn rejected_size(&self) -> usize {
        if self.is_reported && self.is_rejected() { self.size() } else { 0 }
    }
}

impl Outbox {
    pub(crate) fn rejected_size(&self) -> usize {
        self.parked.values().map(Sent::rejected_size).sum()
    }
}
