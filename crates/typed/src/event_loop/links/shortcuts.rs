//! The driver's duties towards the core's [shortcuts](process_hub_core::__private::shortcut): opens them, recalls their calls,
//! and closes them.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use process_hub_core::__private::NodeExt;
use process_hub_core::__private::shortcut::{Concern, PERIOD, Traffic};
use process_hub_core::Time;
use process_hub_core::config::limits;
use process_hub_core::driver::{Input, Packet};
use process_hub_core::id::{ChildId, HubId, Member, NodeId, RequestId};

use crate::event_loop::callback_waits::CallbackWait;
use crate::event_loop::{Caller, Driver};
use crate::instance::direct::remote::{RemoteCaller, SharedShortcut};
use crate::shared::Hub;

/// A hub and a peer.
type Key = (HubId, NodeId);

/// The shortcuts of all hubs.
#[derive(Default)]
pub(crate) struct Shortcuts {
    open: BTreeMap<Key, (Hub, Arc<SharedShortcut>)>,
    /// The shortcuts to open, renew or remove at the end of the turn.
    due: BTreeSet<Key>,
    /// The remote children that the core has called in this turn.
    called_children: Vec<(HubId, ChildId)>,
    /// When the driver recalls all calls; `None` while no shortcut was used since the last time.
    pub(crate) recall_at: Option<Time>,
}

impl Shortcuts {
    pub(crate) fn schedule_recall(&mut self, now: Time) {
        self.recall_at.get_or_insert(now + PERIOD);
    }

    /// Notes a message that the core sends.
    pub(crate) fn record_send(&mut self, to: &Member, message: &Packet) {
        let traffic = message.traffic();
        let (Traffic::ToChild { hub, .. } | Traffic::ToNode { hub }) = traffic else { return };
        let key = (hub.clone(), to.node.clone());
        let open = self.open.get(&key);
        if let Some((_, shortcut)) = open {
            shortcut.lock().overtake();
        }

        if let Traffic::ToChild { id, reply: true, .. } = traffic {
            self.called_children.push((hub.clone(), id.clone()));
        } else if open.is_none() {
            return;
        }
        self.due.insert(key);
    }

    /// Sends all further calls through the core. The next ones open new shortcuts, if the core agrees.
    pub(crate) fn close_all(&mut self) {
        for (key, (_, shortcut)) in &self.open {
            shortcut.lock().close();
            self.due.insert(key.clone());
        }
    }

    /// How many calls of local callers in this hub wait in shortcuts.
    #[cfg(feature = "metrics")]
    pub(crate) fn open_calls(&self, hub: &HubId) -> usize {
        self.open
            .iter()
            .filter(|((of, _), _)| of == hub)
            .map(|(_, (_, shortcut))| shortcut.lock().sent())
            .sum()
    }
}

impl Drop for Shortcuts {
    /// Drops the callers' reply channels, so that the callers see that the node has ended.
    fn drop(&mut self) {
        for (_, shortcut) in self.open.values() {
            let mut state = shortcut.lock();
            state.close();
            state.abandon().for_each(drop);
        }
    }
}

impl Driver {
    /// Recalls the calls that the core needs for this input.
    pub(crate) fn recall_for(&mut self, now: Time, input: &Input) {
        if let Input::Message { from, message } = input
            && let Traffic::ToChild { hub, .. } = message.traffic()
        {
            self.shortcuts.due.insert((hub.clone(), from.node.clone()));
        }

        if self.shortcuts.open.is_empty() {
            return;
        }

        if self.callers.len() >= limits::OPEN_REQUESTS / 2 {
            // The core may soon need the shortcuts' half of this limit.
            self.shortcuts.close_all();
        }

        let Some(concern) = Concern::of(input) else { return };
        let concerned = match concern.only.map(|(hub, peer)| (hub.clone(), peer.clone())) {
            Some(key) => self.shortcuts.open.range::<Key, _>(&key..=&key),
            None => self.shortcuts.open.range::<Key, _>(..),
        };
        let concerned = concerned.filter(|(_, (_, shortcut))| shortcut.lock().has(&concern));
        for (key, shortcut) in concerned.map(|(key, (_, it))| (key.clone(), it.clone())).collect::<Vec<_>>() {
            self.recall(now, &shortcut);
            self.shortcuts.due.insert(key);
        }
    }

    /// Does the periodic recall if it is due, and lends to the shortcuts that this turn has touched. Call it only after
    /// the driver has applied all effects, so that the core's messages are ahead of those that the shortcuts send next.
    pub(crate) fn maintain_shortcuts(&mut self, now: Time) {
        if self.shortcuts.recall_at.take_if(|at| *at <= now).is_some() {
            self.shared.is_recall_asked.store(false, Ordering::Relaxed);
            for (key, (_, shortcut)) in self.shortcuts.open.clone() {
                self.recall(now, &shortcut);
                // A child that blocks its thread may have kept the runtime from waking the writer.
                shortcut.outbox.flush();
                self.shortcuts.due.remove(&key);
                self.renew_shortcut(now, key);
            }
        }

        // A recall may have found a callback whose wait must end.
        while !self.follow_ups.is_empty() || !self.shortcuts.due.is_empty() {
            self.run_follow_ups(now);
            while let Some(key) = self.shortcuts.due.pop_first() {
                self.renew_shortcut(now, key);
            }
        }

        if self.shortcuts.called_children.is_empty() {
            return;
        }

        for (hub, id) in take(&mut self.shortcuts.called_children) {
            if let Some((peer, copy)) = self.node.remote_copy(&hub, &id)
                && !self.children.has_changing_instance(&self.node, &hub, &id)
                && let Some((hub, shortcut)) = self.shortcuts.open.get(&(hub, peer.node.clone()))
                && shortcut.peer == *peer
                && let Some((spec, _)) = hub.shared().view.declared(&id)
            {
                hub.shared().remote.open_route(id, spec.kind.clone(), copy, shortcut.clone());
            }
        }
    }

    /// Renews a shortcut, or removes it if its calls need the core. Opens a shortcut that does not exist.
    fn renew_shortcut(&mut self, now: Time, key: Key) {
        let Some((hub, shortcut)) = self.shortcuts.open.get(&key).cloned() else { return self.open_shortcut(key) };
        if !(self.links.is_open(shortcut.link, &shortcut.peer) && self.node.lend(&mut shortcut.lock())) {
            shortcut.lock().close();
            self.recall(now, &shortcut);
            shortcut.outbox.flush();
            hub.shared().remote.remove(shortcut.link);
            self.shortcuts.open.remove(&key);
        }
    }

    fn open_shortcut(&mut self, key: Key) {
        let (hub_id, node) = &key;
        // A flight record would lack the calls of a shortcut.
        let hub = self
            .children
            .hub(hub_id)
            .filter(|hub| hub.shared().allows_direct && self.recorder.is_none());
        let (Some(hub), Some((link, peer, outbox))) = (hub, self.links.link_to_node(node)) else { return };
        let shortcut = Arc::new(SharedShortcut::new(hub_id.clone(), link, peer.clone(), outbox.clone()));
        if self.node.lend(&mut shortcut.lock()) {
            hub.shared().remote.add(shortcut.clone());
            self.shortcuts.open.insert(key, (hub.clone(), shortcut));
        }
    }

    fn recall(&mut self, now: Time, shortcut: &SharedShortcut) {
        let mut waiters = Vec::new();
        let failed = self.node.recall(now, &mut shortcut.lock(), |RemoteCaller { answer, waiter }| {
            let id = RequestId(self.next_request);
            self.next_request += 1;
            self.callers.insert(id, Caller::Message(answer));
            waiters.extend(waiter.map(|sender| (id, sender)));
            // The call's deadline may be the core's next timeout.
            self.caches.forget_timeout();
            id
        });

        for (caller, reply) in failed {
            self.children.wakeups.answer(caller.answer, reply);
        }
        for (id, sender) in waiters {
            let hub = shortcut.lock().hub().clone();
            self.callback_waits
                .insert(id, CallbackWait { sender, hub, is_last_attempt: false });
            if self.children.is_hurried(sender) {
                self.follow_ups.extend(self.callback_waits.hurry(id));
            }
        }
    }
}
