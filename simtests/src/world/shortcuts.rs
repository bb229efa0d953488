//! The simulated driver's duties towards the core's [shortcuts](process_hub_core::__private::shortcut).
//!
//! A message that a shortcut takes has the effects that a step of the core would have, so all checks judge both paths.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::__private::host::room::cast_capacity;
use process_hub_core::__private::shortcut::{
    Concern, Incoming, Outgoing, PERIOD, RemoteCopy, Shortcut, Taken, Traffic,
};
use process_hub_core::__private::{HubExt, NodeExt};
use process_hub_core::driver::{
    ChildEvent, Effect, Effects, Input, Lane, LinkEvent, Queued, Reply, Request, SendOptions,
};
use process_hub_core::id::{ChildId, HubId, Member, RequestId};
use process_hub_core::{Node, Time};

use super::bundles::Bundles;
use super::host::Process;
use super::{World, inputs};
use crate::base::HostId;

/// In one seed in this many all calls go through the core, as on an embedded node or with a flight recorder.
const DISABLED_ONE_IN: u64 = 5;

/// The shortcuts of one node's first hub.
#[derive(Debug, Default)]
pub(crate) struct Shortcuts {
    open: BTreeMap<Member, Shortcut<RequestId>>,
    /// The shortcuts to open, renew or remove after the step.
    pending_updates: BTreeSet<Member>,
    /// The remote copies that the core has called, and the local instances to which the core has delivered.
    routes: BTreeMap<ChildId, (Member, RemoteCopy)>,
    mailboxes: BTreeMap<ChildId, u64>,
    recall_at: Option<Time>,
    bundles: Bundles,
}

impl Process {
    /// When the node or its shortcuts need a tick.
    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.node.next_timeout().into_iter().chain(self.shortcuts.recall_at).min()
    }
}

impl World {
    /// Whether the run's drivers behave like the embedded one.
    pub(super) fn is_embedded(&self) -> bool {
        self.config.seed.is_multiple_of(DISABLED_ONE_IN)
    }

    /// Passes an input on, as it is or as a bundle.
    pub(super) fn handle(&mut self, host: HostId, now: Time, input: Input, effects: &mut Effects) {
        let has_credit = !self.is_misdelivering && !self.is_embedded();
        let process = self.hosts[host].process.as_mut().filter(|_| has_credit);
        let bundled = process.and_then(|it| it.shortcuts.bundles.replace(&it.node, &self.config.hub.id, now, &input));

        let mut inputs = bundled.map_or_else(|| vec![input], Vec::from);
        while !inputs.is_empty() {
            for input in inputs {
                self.route(host, now, input, effects);
            }

            let Some(process) = &mut self.hosts[host].process else { return };
            inputs = process.shortcuts.bundles.follow_up(&self.config.hub.id, now, effects);
        }
    }

    /// Passes an input to a shortcut, or else to the core.
    fn route(&mut self, host: HostId, now: Time, input: Input, effects: &mut Effects) {
        let has_shortcuts = !self.is_misdelivering && !self.is_embedded();
        let input = if self.mail.setup.has_traces { inputs::traced(input) } else { input };
        let input = if self.net_faults.uses_codec && !has_shortcuts {
            super::codec::undecoded(input)
        } else {
            input
        };
        for name in inputs::names(&input) {
            self.count(name);
        }

        if has_shortcuts && let Some(taken) = self.offer(host, now, &input, effects) {
            return self.count(taken);
        }

        let (Some(Process { node, shortcuts, .. }), hub) = (&mut self.hosts[host].process, &self.config.hub.id) else {
            return;
        };
        if !has_shortcuts {
            return node.step(now, input, effects);
        }

        let earlier = effects.len();
        let is_periodic = matches!(input, Input::Tick) && shortcuts.recall_at.take_if(|at| *at <= now).is_some();
        let recalled = shortcuts.before_step(node, now, &input, is_periodic, effects);

        // A needless tick would hide a timer that the core has forgotten.
        if !is_periodic || node.next_timeout().is_some_and(|at| at <= now) {
            let step = if self.mail.setup.has_parts {
                inputs::step_in_parts
            } else {
                Node::step
            };
            step(node, now, input, effects);
        }
        for effect in effects.iter().skip(earlier) {
            shortcuts.update_routes(node, hub, effect);
        }

        shortcuts.lend(node, hub, now, effects);
        if recalled > 0 {
            self.count("shortcut_recalled");
        }
    }

    /// Offers an input to its shortcut. Returns the name under which a taken input is counted.
    fn offer(&mut self, host: HostId, now: Time, input: &Input, effects: &mut Effects) -> Option<&'static str> {
        let this = &mut self.hosts[host];
        let Process { node, shortcuts, .. } = this.process.as_mut()?;
        let Shortcuts { open, routes, mailboxes, recall_at, .. } = shortcuts;
        let ours = &self.config.hub.id;
        let serves = || {
            let hub = node.hub(ours).filter(|hub| !hub.is_locked());
            hub.is_some_and(|hub| !hub.config().partition.is_leased() || hub.leased_until() > Some(now))
        };
        let mut send = |to: &Member, message| {
            let link = self
                .observer
                .truth
                .members
                .get(to)
                .and_then(|(peer, _)| this.link_driver.as_ref()?.open.get(peer));

            let has_room = link.is_some_and(|link| !link.is_congested);
            if has_room {
                effects.push(Effect::Send { to: to.clone(), lane: Lane::Mail, message });
            }

            has_room
        };

        let taken = match input {
            Input::Request { id, request } => {
                let (hub, to, payload, options) = match request {
                    Request::Call { hub, to, payload, timeout } => (hub, to, payload, SendOptions::call(*timeout)),
                    Request::Send { hub, to, payload, options } => (hub, to, payload, options.clone()),
                    _ => return None,
                };
                let (peer, copy) = routes.get(to.id()).filter(|_| hub == ours && serves())?;
                let call = Outgoing { to, payload, options: &options };
                open.get_mut(peer)?
                    .call(now, *copy, call, *id, |packet| send(peer, packet))
                    .ok()?;
                "shortcut_called"
            }
            Input::Child { hub, sequence, event: ChildEvent::Replied { call, reply: Ok(reply) } } if hub == ours => {
                let send = |packet| send(&call.caller, packet);
                return open
                    .get_mut(&call.caller)?
                    .reply(now, *sequence, call.number, reply, send)
                    .then_some("shortcut_replied");
            }
            Input::Message { from, message } if message.traffic() != Traffic::Other => {
                let deliver =
                    |Incoming { id, sequence, message: Queued { call, payload, .. }, is_half, .. }: Incoming<'_>| {
                        let capacity = if is_half {
                            cast_capacity(self.mailbox_capacity)
                        } else {
                            self.mailbox_capacity
                        };
                        let fits = serves()
                            && mailboxes.get(id) == Some(&sequence)
                            && this.children.has_room(sequence, capacity);
                        if fits {
                            effects.push(Effect::Deliver {
                                hub: ours.clone(),
                                id: id.clone(),
                                sequence,
                                call,
                                payload,
                            });
                        }

                        fits.then_some(0)
                    };

                match open.get_mut(from)?.receive(now, message, deliver)? {
                    Taken::Delivered => "shortcut_delivered",
                    Taken::Confirm(message) => {
                        effects.push(Effect::Send { to: from.clone(), lane: Lane::Mail, message });
                        "shortcut_confirmed"
                    }
                    Taken::Answered(id, reply) => {
                        effects.push(Effect::Reply { id, reply });
                        return Some("shortcut_answered");
                    }
                    Taken::Confirmed { caller, .. } => {
                        effects.push(Effect::Reply { id: caller, reply: Reply::Cast(Ok(())) });
                        return Some("shortcut_answered");
                    }
                }
            }
            _ => return None,
        };

        recall_at.get_or_insert(now + PERIOD);
        Some(taken)
    }
}

fn recall(node: &mut Node, now: Time, shortcut: &mut Shortcut<RequestId>, effects: &mut Effects) {
    for (id, reply) in node.recall(now, shortcut, |id| id) {
        effects.push(Effect::Reply { id, reply });
    }
}

impl Shortcuts {
    /// Recalls `all` calls, or those that the core needs for the input. Returns their number.
    fn before_step(&mut self, node: &mut Node, now: Time, input: &Input, all: bool, effects: &mut Effects) -> usize {
        match input {
            Input::Message { from, message } if matches!(message.traffic(), Traffic::ToChild { .. }) => {
                self.pending_updates.insert(from.clone());
            }
            Input::Link(LinkEvent::Up { member, .. } | LinkEvent::Down { member }) => self.close(Some(member)),
            _ => {}
        }

        let concern = Concern::of(input);
        let mut calls = 0;
        for (peer, shortcut) in &mut self.open {
            if all || concern.is_some_and(|concern| shortcut.has(&concern)) {
                calls += shortcut.sent() + shortcut.delivered();
                recall(node, now, shortcut, effects);
                self.pending_updates.insert(peer.clone());
            }
        }

        calls
    }

    /// Opens and closes routes as an effect of the core demands.
    fn update_routes(&mut self, node: &Node, ours: &HubId, effect: &Effect) {
        match effect {
            Effect::Send { to, message, .. } => {
                let traffic = message.traffic();
                if matches!(traffic, Traffic::ToChild { hub, .. } | Traffic::ToNode { hub } if hub == ours) {
                    self.open.get_mut(to).into_iter().for_each(Shortcut::overtake);
                    self.pending_updates.insert(to.clone());
                }

                if let Traffic::ToChild { id, reply: true, .. } = traffic
                    && let Some((peer, copy)) = node.remote_copy(ours, id)
                {
                    self.routes.insert(id.clone(), (peer.clone(), copy));
                }
            }
            Effect::Deliver { hub, id, sequence, .. } if hub == ours => {
                let is_direct = node.hub(hub).is_some_and(|hub| !hub.keeps_messages_for(id));
                self.mailboxes.extend(is_direct.then(|| (id.clone(), *sequence)));
            }
            Effect::AwaitRoom { sequence, .. } => self.mailboxes.retain(|_, of| of != sequence),
            Effect::Stop { id, .. } | Effect::SetRole { id, .. } | Effect::TakeState { id, .. } => {
                self.mailboxes.remove(id);
            }
            Effect::RegistryChanged { id, .. } => {
                self.mailboxes.remove(id);
                self.routes.remove(id);
            }
            Effect::Hangup { member, .. } => self.close(Some(member)),
            Effect::ViewChanged { .. } | Effect::HubClosed { .. } => self.close(None),
            _ => {}
        }
    }

    /// Closes the shortcut to one node, or all shortcuts.
    fn close(&mut self, only: Option<&Member>) {
        for (peer, shortcut) in self
            .open
            .iter_mut()
            .filter(|(peer, _)| only.is_none_or(|it| it.node == peer.node))
        {
            shortcut.close();
            self.pending_updates.insert(peer.clone());
        }
    }

    fn lend(&mut self, node: &mut Node, hub: &HubId, now: Time, effects: &mut Effects) {
        while let Some(peer) = self.pending_updates.pop_first() {
            let shortcut = self
                .open
                .entry(peer.clone())
                .or_insert_with(|| Shortcut::new(hub.clone(), peer.clone()));
            if !node.lend(shortcut) {
                recall(node, now, shortcut, effects);
                self.open.remove(&peer);
                self.routes.retain(|_, (to, _)| *to != peer);
            }
        }
    }
}
