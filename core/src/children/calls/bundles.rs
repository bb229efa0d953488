//! Sends the casts that a driver has accepted on [credit](crate::__private::host::credit), several in one *bundle*.
//!
//! The receiver keeps a bundle in the child's backlog and confirms it at once, so a bundle waits for no callback. It is
//! numbered like a call, and so arrives at most once. A bundle takes only the plain way: whenever a single cast would
//! have to wait, the bundle is refused, and the driver sends a single cast. The driver keeps the order, by sending
//! nothing else to the child until the answer.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::backlog::Backlog;
use super::call::Call;
use super::copies::serves;
use super::deliver::Delivery;
use super::keep::{Receiver, Released};
use super::keeper::may_keep_casts;
use super::mail::wire_cast;
use super::queue::size_of;
use super::{Calls, Routes};
use crate::children::requests::Caller;
use crate::driver::{Queued, Reply};
use crate::id::{ChildId, Kind, Member, RequestId};
use crate::registry::{Key, ME};
use crate::request::CallError;
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::wire::protocol::{HubMessage, MailRequest};

/// Casts to one child, oldest first.
pub(super) struct Bundle {
    /// The kind that the casts are meant for.
    pub(super) kind: Kind,
    pub(super) casts: Vec<Queued>,
}

impl Calls {
    /// Sends the driver's bundle, keeps it on this node, or refuses it.
    pub(super) fn send_bundle(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        request: RequestId,
        key: &Key,
        bundle: Bundle,
        timeout: Duration,
    ) -> Released {
        let site = routes.site;
        let caller = Caller::Driver(request);

        match self.bundle_receiver(step, routes, key) {
            Some(to) if *to == site.me => {
                let Delivery { admitted, released } = self.keep_bundle(step, routes, key, bundle);
                step.reply(caller, Reply::Cast(admitted));
                return released;
            }
            Some(to) if self.may_send_bundle(site, key, to) => {
                let number = self.insert(Box::new(Call::bundle(caller, key.clone(), to, step.now, timeout)));
                let casts = bundle.casts.iter().map(wire_cast).collect();
                let request = MailRequest::Bundle { kind: bundle.kind, casts };

                step.send(to, HubMessage::Mail { number, id: key.id.clone(), request });
                self.plan_inquiry(step.now);
            }
            _ => step.reply(caller, Reply::Cast(Err(CallError::Overloaded(key.id.clone())))),
        }
        Released::default()
    }

    /// The member that runs the child's active copy, or else its `keeper`.
    fn bundle_receiver<'a>(&mut self, step: &mut Step<'_>, routes: &Routes<'a>, key: &Key) -> Option<&'a Member> {
        let site = routes.site;
        if site.quorum().is_locked() || self.is_full(routes) {
            return None;
        }

        let rows = site.registry.record(key)?.rows().iter();
        let active = rows.filter(|row| row.role == Role::Active && serves(row, &site.registry));
        let Some(row) = active.min_by_key(|row| row.host != ME) else { return self.keeper_of_next_cast(site, key) };

        let to = &site.registry.host(row.host).member;
        self.await_own_casts(step, routes, key, to);
        Some(to)
    }

    fn may_send_bundle(&self, site: &Site, key: &Key, to: &Member) -> bool {
        let would_overtake = self.backlogs.get(key).is_some_and(Backlog::holds_back_senders);
        site.can_call(to) && !would_overtake
    }

    /// Puts a bundle behind the child's other messages, if they follow the child from this node.
    pub(super) fn keep_bundle(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        key: &Key,
        bundle: Bundle,
    ) -> Delivery {
        if routes
            .site
            .registry
            .own_row(key)
            .is_some_and(|row| serves(row, &routes.site.registry))
        {
            self.await_predecessor(step, routes, key);
        }

        let mut admitted = Err(CallError::Overloaded(key.id.clone()));
        let released = self.change_backlog(step, routes, key, |calls, _, backlog| {
            let keeps_casts = match Receiver::of(routes, key, backlog) {
                // Later messages may reach this instance without the core, unless the backlog awaits room.
                Receiver::Active(_) => !backlog.awaits_flush(),
                Receiver::Frozen | Receiver::Absent => may_keep_casts(routes, key, backlog),
                Receiver::Passive(_) | Receiver::Stuck => false,
            };

            // A driver that reports no room gets all messages at once, and may drop some.
            let has_room =
                calls.reports_room && calls.backlogs.is_short(backlog, bundle.casts.iter().map(size_of).sum());
            if keeps_casts && has_room && backlog.kind() == Some(&bundle.kind) {
                for cast in bundle.casts {
                    let is_delayed = true;
                    backlog.message_arrived(Queued::new(None, cast.payload, cast.trace), is_delayed);
                }
                admitted = Ok(());
            }
        });

        Delivery { admitted, released }
    }

    /// See [`Input::CastsOwed`](crate::driver::Input::CastsOwed).
    pub(crate) fn set_owed(&mut self, id: ChildId, count: u64) {
        if count == 0 {
            self.owed.remove(&id);
        } else {
            self.owed.insert(id, count);
        }
    }
}
