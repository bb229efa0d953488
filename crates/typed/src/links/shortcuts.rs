//! A link reader's end of the [direct path](crate::instance::direct::remote): hands calls to mailboxes, and replies to callers.
//!
//! The link's order holds across both paths. Once a message other than a reply has gone to the driver, all later ones
//! follow until the driver has handled it.

use std::sync::{Arc, PoisonError};
use std::time::Duration;

use process_hub_core::__private::shortcut::{Incoming, Taken, Traffic};
use process_hub_core::Time;
use process_hub_core::driver::{Packet, Queued, Reply};
use tokio::sync::oneshot::{self, error::TryRecvError};

use crate::instance::direct::remote::SharedShortcut;
use crate::instance::mailbox::{Envelope, Mailbox};
use crate::instance::overload::CallWindow;
use crate::links::LinkId;
use crate::runtime::Runtime;
use crate::runtime::wait::within;
use crate::runtime::wakeups::{Alarm, Wakeups};
use crate::shared::{Hub, NodeShared};

/// The longest time for which the reader waits at once for the driver, or for the runtime to wake tasks.
const MAX_WAIT: Duration = Duration::from_millis(5);
/// After a wait for the driver, the reader goes without one for this many times as long. Urgent messages may be unread.
const COOLDOWN_FACTOR: u32 = 3;

/// Takes the messages of one link that need no driver.
pub(super) struct Receiver<'a> {
    node: &'a NodeShared,
    link: LinkId,
    wakeups: Wakeups,
    alarm: Alarm,
    /// Closed when the driver has handled the last message that must not be overtaken.
    handled: Option<oneshot::Receiver<()>>,
    /// When the reader may wait for the driver again.
    cooldown_until: Time,
}

/// A hub, and its shortcut on the link.
type HubShortcut = (Hub, Arc<SharedShortcut>);

impl<'a> Receiver<'a> {
    pub(super) fn new(node: &'a NodeShared, link: LinkId) -> Self {
        let wakeups = Wakeups::new(node.runtime.clone());
        Self {
            node,
            link,
            wakeups,
            alarm: Alarm::default(),
            handled: None,
            cooldown_until: Time::ZERO,
        }
    }

    /// Removes the messages that the shortcuts take. If later messages must stay behind the remaining ones, returns a
    /// sender that the driver drops when it has handled these.
    pub(super) async fn take(
        &mut self,
        runtime: &impl Runtime,
        messages: &mut Vec<Packet>,
    ) -> Option<oneshot::Sender<()>> {
        let found = messages.iter().find_map(|message| self.find(message));
        if let Some(mut found) = found
            && self.is_driver_done(runtime, &found.1, messages).await
        {
            let now = runtime.now();
            let all = messages.len();
            let mut is_held = false;
            messages.retain(|message| {
                let is_taken = !is_held && self.take_one(now, &mut found, message).is_some();
                is_held |= !is_taken && blocks_later_messages(message);
                !is_taken
            });

            if messages.is_empty() && all > 1 {
                self.wakeups.release_together(&mut self.alarm, now + MAX_WAIT).await;
            } else {
                self.wakeups.release();
            }
        }

        if !messages.iter().any(blocks_later_messages) {
            return None;
        }

        let (sender, handled) = oneshot::channel::<()>();
        self.handled = Some(handled);
        Some(sender)
    }

    /// Whether the driver has handled the earlier messages. Waits a moment if that lets the shortcut take one of
    /// `messages`. Without the wait, a link that keeps the driver busy would never return to the direct path.
    async fn is_driver_done(&mut self, runtime: &impl Runtime, shortcut: &SharedShortcut, messages: &[Packet]) -> bool {
        let Some(handled) = &mut self.handled else { return true };
        if handled.try_recv() == Err(TryRecvError::Empty) {
            let began = runtime.now();
            if began < self.cooldown_until || !messages.iter().any(|message| shortcut.lock().expects(message)) {
                return false;
            }

            let is_done = within(runtime, MAX_WAIT, handled).await.is_some();
            let now = runtime.now();
            self.cooldown_until = now + now.since(began).min(MAX_WAIT) * COOLDOWN_FACTOR;
            if !is_done {
                return false;
            }
        }

        self.handled = None;
        true
    }

    /// The shortcut that may take a message.
    fn find(&self, message: &Packet) -> Option<HubShortcut> {
        let (Traffic::ToChild { hub, .. } | Traffic::Reply { hub, .. }) = message.traffic() else { return None };
        let hubs = self.node.hubs.read().unwrap_or_else(PoisonError::into_inner);
        let hub = hubs.get(hub)?;
        let shortcut = hub.shared().remote.shortcut(self.link)?;
        Some((hub.clone(), shortcut))
    }

    /// `None` if the message needs the driver. `found` is the shortcut of an earlier message.
    fn take_one(&mut self, now: Time, found: &mut HubShortcut, message: &Packet) -> Option<()> {
        let (Traffic::ToChild { hub, .. } | Traffic::Reply { hub, .. }) = message.traffic() else { return None };
        if hub != found.0.id() {
            *found = self.find(message)?;
        }

        let node = self.node;
        let (handle, shortcut) = &*found;
        let shared = handle.shared();
        let mut waker = None;
        let deliver = |Incoming { id, sequence, kind, message, is_half }: Incoming<'_>| {
            let Queued { call, payload, trace, deadline, .. } = message;
            let seen = node.witness.as_ref().map(|witness| (witness, payload.clone()));
            let window = deadline.map(|deadline| CallWindow { since: now, deadline });
            let shortcut = call.as_ref().map(|_| shortcut.clone());
            let envelope = Envelope { payload, call, window, trace, shortcut };

            let accepts = |at| kind.is_none_or(|kind| shared.kinds.at(at).is_some_and(|(found, _)| found == kind));
            let push = |mailbox: &Mailbox| mailbox.push_within(envelope, node.mailbox_capacity, is_half);
            let (woken, room) = shared.routes.deliver(id, sequence, now, accepts, push)??;
            if let Some((witness, payload)) = seen {
                witness.delivered(hub, sequence, &payload);
            }

            waker = woken;
            Some(room)
        };

        let taken = shortcut.lock().receive(now, message, deliver)?;
        match taken {
            Taken::Delivered => {
                shared.ask_for_recall();
                self.wakeups.delivered(waker, node.mailbox_capacity);
            }
            Taken::Confirm(confirmation) => {
                shared.ask_for_recall();
                self.wakeups.delivered(waker, node.mailbox_capacity);
                shortcut.confirm(now, confirmation, &node.runtime);
            }
            Taken::Answered(caller, reply) => self.wakeups.answer(caller.answer, reply),
            Taken::Confirmed { caller, id, room } => {
                shared.renew_credit(now, &id, room);
                self.wakeups.answer(caller.answer, Reply::Cast(Ok(())));
            }
        }

        Some(())
    }
}

/// Whether later messages must stay behind this one. Replies have no order among themselves.
fn blocks_later_messages(message: &Packet) -> bool {
    !matches!(message.traffic(), Traffic::Reply { .. })
}
