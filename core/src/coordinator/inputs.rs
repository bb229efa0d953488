//! The inputs of a hub, and the method or part that handles each.

use core::time::Duration;

use bytes::Bytes;
use smol_str::SmolStr;

use crate::children::requests::Caller;
use crate::coordinator::Hub;
use crate::driver::{ChildEvent, DropCause, Effect, LoadSample, Reply, Request};
use crate::id::{ChildId, Member, NodeId, RequestId};
use crate::membership::Membership;
use crate::registry::Key;
use crate::step::{Delivery, Step};
use crate::wire::protocol::{HubMessage, Phase};

/// An input to a hub's state machine.
#[derive(Clone, Debug, PartialEq)]
pub enum HubInput {
    /// The deadline from [`Hub::next_timeout`] has passed.
    Tick,
    /// A member of the cluster is up. It is not yet known whether that member also runs this hub.
    MemberUp(Member),
    /// A member is down, or has been superseded by a later incarnation.
    MemberDown(Member),
    /// A member announced that it leaves the cluster, and is gone.
    MemberLeft(Member),
    /// A new route to a live member has opened. Messages that were sent to the member earlier may have been lost.
    Reachable(Member),
    /// This node has raised its boot without restarting. The value is its new identity.
    Raised(Member),
    /// A message arrived over a direct link to its sender.
    Message {
        /// The sender.
        from: Member,
        /// The message.
        body: HubMessage,
    },
    /// A member's message was relayed by another member: it may be outdated or forged.
    Relayed {
        /// The claimed sender.
        origin: Member,
        /// The message.
        body: HubMessage,
    },
    /// A request to this hub from a caller on this node.
    Request {
        /// The caller's id for the request.
        id: RequestId,
        /// The request.
        request: Request,
    },
    /// An event from a child instance on this node.
    Child {
        /// The sequence number that identifies the instance on this node.
        sequence: u64,
        /// The event.
        event: ChildEvent,
    },
    /// How busy this node is.
    Load(LoadSample),
    /// Begins to leave the hub: this node hands its children over to other members.
    Leave,
    /// Announces that this node wants to leave. The number determines its turn among the nodes that want to leave;
    /// `None` withdraws the announcement.
    WishToLeave(Option<u64>),
    /// Whether the leave waits for the service of this process.
    Linger(bool),
    /// Closes the hub on this node: it answers all waiting callers and sends `Bye` to the other members.
    Close,
    /// The transport is congested and drops messages to this member, so the hub holds back its mail to the member.
    Congested(Member),
    /// The link to this member is no longer congested, or the route has changed. The hub then asks the member about
    /// calls that it has not answered.
    Drained(Member),
    /// Sets whether the hub emits `Alter` before it starts an instance.
    Altering {
        /// True if the user has handlers that alter specs.
        wanted: bool,
    },
    /// This node cannot read a child's spec. See [`Input::Unreadable`](crate::driver::Input::Unreadable).
    Unreadable {
        /// The child.
        id: ChildId,
        /// Why the spec cannot be read, as text for operators.
        reason: SmolStr,
    },
    /// A child would fail on this node. See [`Input::CannotRun`](crate::driver::Input::CannotRun).
    CannotRun {
        /// The child.
        id: ChildId,
        /// Why, as text for operators.
        reason: SmolStr,
    },
    /// Delays the move of a busy instance. See [`Input::DeferMove`](crate::driver::Input::DeferMove).
    DeferMove {
        /// The sequence number that identifies the instance on this node.
        sequence: u64,
        /// How long the instance may keep serving before it moves.
        limit: Duration,
    },
    /// The caller no longer waits for this request. See [`Input::Cancel`](crate::driver::Input::Cancel).
    Cancel(RequestId),
    /// The state with this number is on the disk. See [`Input::Persisted`](crate::driver::Input::Persisted).
    Persisted(u64),
    /// Sends bytes to another member's driver. See [`Input::Datagram`](crate::driver::Input::Datagram).
    Datagram {
        /// The receiver.
        to: NodeId,
        /// The bytes.
        payload: Bytes,
    },
    /// How long starts and moves may wait for handlers. See
    /// [`Input::HandlerLimits`](crate::driver::Input::HandlerLimits).
    HandlerLimits {
        /// Extends the timeout of each `Alter`.
        starts: Duration,
        /// The timeout of each `BeforeMove`. Zero turns that effect off.
        moves: Duration,
    },
    /// The driver has dropped this many casts to a child. See [`Input::Dropped`](crate::driver::Input::Dropped).
    Dropped(ChildId, DropCause, u64),
    /// The driver has this many casts to a child that no node has confirmed yet.
    CastsOwed(ChildId, u64),
    /// This node has run late. See [`SearchEvent::Stalled`](crate::driver::SearchEvent::Stalled).
    Stalled,
}

impl HubInput {
    /// Whether this input carries a message to a child, or a child's reply, at any stage of delivery.
    pub(super) fn is_call(&self) -> bool {
        use {HubMessage as M, Request as R};

        match self {
            Self::Request { request, .. } => {
                matches!(request, R::Call { .. } | R::Cast { .. } | R::Send { .. } | R::Bundle { .. })
            }
            Self::Message { body, .. } => body.as_call().is_some() || matches!(body, M::CallReply { .. }),
            Self::Child { event, .. } => {
                matches!(event, ChildEvent::Replied { .. } | ChildEvent::Room { .. } | ChildEvent::Changed)
            }
            Self::Dropped(..) => true,
            _ => false,
        }
    }
}

impl Hub {
    pub(super) fn handle_input(&mut self, step: &mut Step<'_>, input: HubInput) {
        match input {
            HubInput::Tick => self.tick(step),
            HubInput::MemberUp(member) => self.member_up(step, member),
            HubInput::MemberDown(member) => {
                self.update_membership(step, |membership, update| membership.member_down(update, &member))
            }
            HubInput::MemberLeft(member) => {
                self.update_membership(step, |membership, update| membership.member_left(update, &member))
            }
            HubInput::Reachable(member) => self.peer_reachable(step, &member),
            HubInput::Raised(me) => {
                self.site.registry.update_own_boot(me.clone());
                self.update_membership(step, |membership, update| membership.boot_raised(update, me));
            }
            HubInput::Message { from, body } => self.handle_message(step, from, body, Delivery::Direct),
            HubInput::Relayed { origin, body } => self.handle_message(step, origin, body, Delivery::Relayed),
            HubInput::Request { id, request } => self.handle_request(step, id, request),
            HubInput::Child { sequence, event } => self.handle_child_event(step, sequence, event),
            HubInput::Load(sample) => self.placement.broadcast_load(step, &self.site, sample),
            HubInput::Leave => {
                self.end_move_backoffs(step.now);
                self.update_membership(step, Membership::leave);
            }
            HubInput::WishToLeave(ticket) => self.site.membership.wish_to_leave(step, ticket),
            HubInput::Linger(lingers) => self.set_lingering(lingers),
            HubInput::Stalled => self.wake_from_stall(step),
            HubInput::Close => self.close(step),
            HubInput::Congested(member) => self.link_congested(&member),
            HubInput::Drained(member) => self.link_drained(step, &member),
            HubInput::Altering { wanted } => {
                self.site.supervisor.set_altering(wanted);
                self.placement.hide_kinds(&mut self.outbox, &mut self.work, wanted);
            }
            HubInput::HandlerLimits { starts, moves } => {
                self.site.supervisor.extend_alter_timeout(starts);
                self.placement.set_notice_timeout(moves);
            }
            HubInput::Unreadable { id, reason } => {
                self.placement
                    .report_unreadable(step, &self.site, &mut self.outbox, &id, reason);
                self.note_unreadable_spec(step, &id);
            }
            HubInput::CannotRun { id, reason } => {
                self.placement
                    .handle_cannot_run(step, &self.site, &mut self.outbox, &Key::new(&id), reason)
            }
            HubInput::DeferMove { sequence, limit } => {
                self.placement.set_deferral(step, &self.site.supervisor, sequence, limit)
            }
            HubInput::Cancel(id) => {
                self.get_or_starts.cancel(step, id);
                self.monitors.cancel(step, id);
                self.watches.cancel(step, id);
                self.with_routes(|calls, routes| calls.hurry(step, routes, id));
            }
            HubInput::Persisted(number) => {
                self.update_membership(step, |membership, update| membership.confirm_write(update, number))
            }
            // These watches had no successor to follow. The leave's account names the children that have ended.
            HubInput::Dropped(id, cause @ DropCause::Watch, count)
                if self.site.phase == Phase::Leaving && !self.site.has_taker() =>
            {
                self.calls.count_dropped_quietly(step, &id, cause, count)
            }
            HubInput::CastsOwed(id, count) => self.calls.set_owed(id, count),
            HubInput::Dropped(id, cause, count) => self.calls.count_dropped(step, &id, cause, count),
            HubInput::Datagram { to, payload } => self.site.send_datagram(step, &to, payload),
        }
    }

    fn handle_request(&mut self, step: &mut Step<'_>, id: RequestId, request: Request) {
        match request {
            Request::Start { children, options, .. } => {
                self.requests
                    .start(step, &self.site, Caller::Driver(id), children, options, self.open_requests())
            }
            Request::GetOrStart { spec, timeout, .. } => {
                if let Some(number) = self.get_or_starts.open(step, id, spec, timeout) {
                    self.ask_starter(step, number);
                }
            }
            Request::Stop { ids, options, .. } => {
                self.requests.stop(step, &self.site, id, ids, options, self.open_requests())
            }
            Request::Call { .. } | Request::Cast { .. } | Request::Send { .. } | Request::Bundle { .. } => {
                self.broadcast_restarts(step);
                self.with_routes(|calls, routes| calls.request(step, routes, id, request));
            }
            Request::Monitor { id: child, pid, .. } => self.monitors.open(step, &self.site.registry, id, &child, pid),
            Request::Watch { id: child, from, .. } => self.watches.open(step, &self.site, id, &child, from),
            Request::ResetClusterSize { size, .. } => {
                self.update_membership(step, |membership, update| membership.reset_cluster_size(update, id, size))
            }
            Request::ChangeMetadata { id: child, change, timeout, .. } => {
                self.metadata.open(step, id, &child, change, timeout)
            }
            Request::Steer { act, .. } => self.steer(step, id, act),
            Request::Explain { id: child, .. } => {
                step.fx
                    .push(Effect::Reply { id, reply: Reply::Explained(self.explain(&child)) });
            }
            Request::Plan { change, .. } => {
                step.fx.push(Effect::Reply { id, reply: Reply::Planned(self.plan(&change)) });
            }
            Request::Restore { part, .. } => {
                self.site.membership.note_restore(&part);
                let restored = self.restore(step, *part);
                step.fx.push(Effect::Reply { id, reply: Reply::Restored(restored) });
            }
            // `Node` handles these requests itself and never forwards them to a hub.
            Request::OpenHub(..) | Request::LeaveHub { .. } | Request::Leave { .. } | Request::TryLeave { .. } => {}
        }
    }
}
