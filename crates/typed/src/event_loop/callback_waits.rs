//! Ends a callback's wait for room soon, once its instance must move or stop.
//!
//! Such an instance begins no further message. So two full children that cast to each other would each wait for the
//! other's mailbox, and neither would give its snapshot.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Input, Reply};
use process_hub_core::id::{HubId, RequestId};
use process_hub_core::request::CallError as Refusal;
use tokio::sync::oneshot;

use crate::event_loop::Driver;
use crate::instance::current::CurrentInstance;
use crate::shared::error::CallError;

/// The open messages of callbacks that may wait for room.
#[derive(Debug, Default)]
pub(super) struct CallbackWaits {
    open: BTreeMap<RequestId, CallbackWait>,
    by_sender: BTreeSet<(CurrentInstance, RequestId)>,
}

#[derive(Debug)]
pub(super) struct CallbackWait {
    pub(super) sender: CurrentInstance,
    /// The receiver's hub.
    pub(super) hub: HubId,
    /// Whether the handle must not send the message again after `Overloaded`.
    pub(super) is_last_attempt: bool,
}

impl CallbackWaits {
    pub(super) fn insert(&mut self, id: RequestId, wait: CallbackWait) {
        self.by_sender.insert((wait.sender, id));
        self.open.insert(id, wait);
    }

    fn remove(&mut self, id: RequestId) -> Option<CallbackWait> {
        let wait = self.open.remove(&id)?;
        self.by_sender.remove(&(wait.sender, id));
        Some(wait)
    }

    /// Returns the input that shortens a wait, if the request is still open.
    pub(super) fn hurry(&mut self, id: RequestId) -> Option<Input> {
        let wait = self.open.get_mut(&id)?;
        wait.is_last_attempt = true;
        Some(Input::Cancel { hub: wait.hub.clone(), id })
    }

    fn of_sender(&self, sender: CurrentInstance) -> Vec<RequestId> {
        let all = (sender, RequestId(0))..=(sender, RequestId(u64::MAX));
        self.by_sender.range(all).map(|(_, id)| *id).collect()
    }
}

impl Driver {
    /// Shortens the present and the later waits of an instance that was asked to freeze or to stop.
    pub(super) fn hurry_instance(&mut self, hub: &HubId, sequence: u64) {
        let Some(sender) = self.children.mark_hurried(hub, sequence) else { return };

        for id in self.callback_waits.of_sender(sender) {
            self.follow_ups.extend(self.callback_waits.hurry(id));
        }
    }

    /// Passes the core's reply to a message on to its handle.
    pub(super) fn answer_message(
        &mut self,
        id: RequestId,
        answer: oneshot::Sender<Result<Reply, CallError>>,
        reply: Reply,
    ) {
        let is_last_attempt = self.callback_waits.remove(id).is_some_and(|wait| wait.is_last_attempt);
        match reply {
            Reply::Call(Err(refusal @ Refusal::Overloaded(_))) | Reply::Cast(Err(refusal @ Refusal::Overloaded(_)))
                if is_last_attempt =>
            {
                drop(answer.send(Err(refusal.into())));
            }
            reply => self.children.wakeups.answer(answer, reply),
        }
    }
}
