//! A second hub on every node, to check that hubs do not affect each other. It shares links, membership and clock with
//! the hub under test. Its children do nothing and never fail.

use bytes::Bytes;
use process_hub_core::Hub;
use process_hub_core::config::{HubConfig, HubOptions};
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input, Packet, Reply, Request};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::internals::Message;
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;

use super::World;
use super::host::Arrival;
use crate::base::HostId;
use crate::base::names::counter_kind;
use crate::oracles::ledger;

/// The number of children in the second hub.
const CHILDREN: usize = 6;

fn name() -> HubId {
    match HubId::new("neighbour") {
        Ok(id) => id,
        Err(error) => unreachable!("a short name: {error}"),
    }
}

/// The specs of the second hub's children.
fn children() -> Vec<ChildSpec> {
    let id = |number: usize| match ChildId::new(format!("neighbour-{number}")) {
        Ok(id) => id,
        Err(error) => unreachable!("a short name: {error}"),
    };
    (0..CHILDREN)
        .map(|number| ChildSpec::new(id(number), counter_kind(), ledger::args_with_version(0)))
        .collect()
}

impl World {
    /// Opens the second hub on a node that has just booted, and starts its children.
    pub(super) fn open_second_hub(&mut self, host: HostId, config: HubConfig, options: HubOptions) {
        if !self.has_second_hub {
            return;
        }

        // A drill may restart all nodes at once, which loses the children again.
        let has_all = |hub: &Hub| hub.registry().iter().count() == CHILDREN;
        if !(0..self.hosts.len()).any(|other| self.second_hub(other).is_some_and(has_all)) {
            self.second_hub_refilled_by.clear();
        }
        self.ask_second_hub(host, Request::OpenHub(HubConfig { id: name(), ..config }.into(), options));
        self.start_second_hub_children(host);
    }

    /// Starts the second hub's children. The hub rejects the request if it is locked, or if it uses the guided
    /// distribution, where a start must name its nodes.
    pub(crate) fn start_second_hub_children(&mut self, host: HostId) {
        if !self.has_second_hub {
            return;
        }

        // Start all children even if some exist already: a node that was lost during an earlier start may have
        // announced only some of them.
        let options = StartOptions { wait: false, check_existing: false, ..StartOptions::default() };
        self.ask_second_hub(host, Request::Start { hub: name(), children: children(), options });
    }

    fn ask_second_hub(&mut self, host: HostId, request: Request) {
        let id = self.next_request_id();
        self.second_hub_requests.insert(id);
        self.arrive(host, Arrival::Request { id, request });
    }

    /// The second hub of a node, if there is one.
    pub(crate) fn second_hub(&self, host: HostId) -> Option<&Hub> {
        self.node(host)?.hub(&name())
    }

    /// Whether an input belongs to the second hub. The oracles ignore such inputs.
    pub(super) fn is_second_hub_input(&self, input: &Input) -> bool {
        self.has_second_hub
            && match input {
                Input::Message { message: Packet(message), .. } => is_of_second_hub(message),
                Input::Request { id, .. } => self.second_hub_requests.contains(id),
                Input::Child { hub, .. }
                | Input::Altering { hub, .. }
                | Input::Load { hub, .. }
                | Input::CastsOwed { hub, .. }
                | Input::Abandoned { hub } => *hub == name(),
                _ => false,
            }
    }

    /// Whether an effect belongs to the second hub.
    pub(super) fn is_second_hub_effect(&self, effect: &Effect) -> bool {
        self.has_second_hub
            && match effect {
                Effect::Send { message: Packet(message), .. } => is_of_second_hub(message),
                Effect::Reply { id, .. } => self.second_hub_requests.contains(id),
                Effect::ViewChanged { hub } => hub.as_ref().is_some_and(|hub| *hub == name()),
                Effect::Dial { .. } | Effect::Hangup { .. } => false,
                Effect::Start { hub, .. }
                | Effect::TakeState { hub, .. }
                | Effect::GiveState { hub, .. }
                | Effect::BeginServing { hub, .. }
                | Effect::Serve { hub, .. }
                | Effect::Alter { hub, .. }
                | Effect::Stop { hub, .. }
                | Effect::SetRole { hub, .. }
                | Effect::Deliver { hub, .. }
                | Effect::Hook { hub, .. }
                | Effect::RegistryChanged { hub, .. }
                | Effect::HubClosed { hub }
                | Effect::Abandon { hub }
                | Effect::SampleLoad { hub } => *hub == name(),
                _ => false,
            }
    }

    /// Carries out an effect of the second hub, at once and without a fault.
    pub(super) fn apply_second_hub_effect(&mut self, host: HostId, effect: Effect) {
        let (sequence, event) = match effect {
            Effect::Start { pid, .. } => (pid.sequence, ChildEvent::Started),
            Effect::Stop { sequence, .. } => (sequence, ChildEvent::Exited { reason: ExitReason::Shutdown }),
            Effect::TakeState { sequence, attempt, .. } => {
                (sequence, ChildEvent::State { attempt, state: Ok(Bytes::new()), queued: Vec::new() })
            }
            Effect::Abandon { hub } => return self.defer_arrival(host, Arrival::Input(Input::Abandoned { hub })),
            Effect::GiveState { sequence, .. } => (sequence, ChildEvent::StateTaken { result: Ok(()) }),
            Effect::BeginServing { sequence, .. } => (sequence, ChildEvent::ServingBegun { result: Ok(()) }),
            effect @ (Effect::Send { .. } | Effect::SampleLoad { .. }) => {
                return self.apply_effect(host, effect, &mut Vec::new());
            }
            Effect::Reply { reply: Reply::Start(Ok(_)), .. } => {
                if self.healed {
                    self.second_hub_refilled_by.insert(host);
                } else {
                    self.second_hub_refilled_by.clear();
                }
                return;
            }
            // Ignore all other effects: the second hub's children have no mailboxes and receive no calls.
            _ => return,
        };

        self.count("second_hub");
        self.defer_arrival(host, Arrival::Child { hub: name(), sequence, event });
    }

    /// Describes why the second hub has not converged on the `survivors`. `None` if it has, or does not exist.
    pub(crate) fn second_hub_problem(&self, survivors: &[HostId]) -> Option<String> {
        if !self.has_second_hub {
            return None;
        }

        let hubs: Option<Vec<&Hub>> = survivors.iter().map(|host| self.second_hub(*host)).collect();
        let Some(hubs) = hubs else { return Some("some node does not have it".to_owned()) };
        let first = hubs.first()?;

        // Accept a second hub that stays locked: if its nodes lose their saved quorum state, no operator resets its
        // cluster size.
        if hubs.iter().any(|hub| hub.is_locked()) {
            return None;
        }

        let state = |hub: &Hub| (hub.view_hash(), hub.registry().declared_digest());
        if let Some(odd) = hubs.iter().find(|hub| state(hub) != state(first)) {
            return Some(format!(
                "{:?} is at {:?}, and {:?} at {:?}",
                odd.view(),
                state(odd),
                first.view(),
                state(first)
            ));
        }

        let wanted: usize = first.registry().iter().map(|(id, _)| first.owners(id).len()).sum();
        let runs: usize = hubs.iter().map(|hub| hub.local_len()).sum();
        // Faults may lose any number of children, since this hub has no disk. A later start declares them all again,
        // but the hub rejects that start while it joins, has no quorum or uses the guided distribution. A start on a
        // host that stays cut off never reaches the survivors.
        let is_refilled = survivors.iter().any(|host| self.second_hub_refilled_by.contains(host));
        let declared = first.registry().iter().count();
        if is_refilled && declared != CHILDREN {
            return Some(format!("{declared} of {CHILDREN} children are declared"));
        }
        if runs != wanted {
            return Some(format!("{runs} of {wanted} copies run"));
        }

        hubs.iter()
            .any(|hub| !hub.is_settled())
            .then(|| "some node is not at rest".to_owned())
    }
}

fn is_of_second_hub(message: &Message) -> bool {
    match message {
        Message::Hub { hub, .. } | Message::Relay { hub, .. } | Message::Relayed { hub, .. } => *hub == name(),
        _ => false,
    }
}
