//! Carries the messages that children send to children: counts and narrates them, and injects [`Fault::FailedCall`].
//!
//! The harness stands for the way between the caller's handle and the child. The handle above, with its retries and its
//! errors, is the real one, and so is the delivery below.
//!
//! [`Fault::FailedCall`]: crate::Fault::FailedCall

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::{Outgoing, Transmission, decode};
use process_hub_typed::core::driver::{Reply, Request};
use process_hub_typed::core::request::CallError as Refusal;
use process_hub_typed::{CallError, ChildId, Partition, Runtime};
use serde_json::Value;

use crate::aims::Activity;
use crate::cluster::Cluster;
use crate::coverage::Reached;
use crate::faults::{DrawnEvent, PlannedFault};
use crate::notes;
use crate::story::LineKind;
use crate::transcript::Content;
use crate::witness::Watcher;
use crate::world::lock;

/// A fault takes only one method in this many. Otherwise a frequent call would leave no fault for a rare call.
const ONE_METHOD_IN: u64 = 4;
/// How often in a row a fault fails its call. The longest series outlasts a usual limit on retries.
const REPEATS: [u8; 6] = [1, 1, 1, 1, 2, 6];
/// A call with a longer timeout gets `Gone` instead, since the scenario waits until each injected error has arrived.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a series waits for its caller's next attempt, once the other faults are over.
const SERIES_GRACE: Duration = Duration::from_secs(6);
/// How long an error other than a timeout takes.
const ERROR_DELAY: Duration = Duration::from_millis(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Mishap {
    /// The child handles the call, and the caller times out.
    LostReply,
    /// The child handles the call, and the caller learns that the reply is lost.
    GoneReply,
    /// The message never arrives, and a caller times out.
    LostMessage,
    /// The message never arrives, and the caller learns only that the way has broken.
    GoneMessage,
    Overloaded,
    Locked,
    NotFound,
}

impl Mishap {
    /// Each as often as it is drawn.
    const ALL: [Self; 10] = {
        use Mishap::*;
        [LostReply, LostReply, GoneReply, GoneReply, LostMessage, GoneMessage, Overloaded, Overloaded, Locked, NotFound]
    };

    fn is_handled(self) -> bool {
        matches!(self, Self::LostReply | Self::GoneReply)
    }

    fn error(self, message: &Outgoing<'_>) -> Refusal {
        let id = message.to.clone();
        match self {
            Self::LostReply | Self::LostMessage => Refusal::Timeout(id),
            Self::GoneReply | Self::GoneMessage => Refusal::Gone(id),
            Self::Overloaded => Refusal::Overloaded(id),
            Self::Locked => Refusal::Locked(message.hub.id().clone()),
            Self::NotFound => Refusal::NotFound(id),
        }
    }
}

/// A sender, a receiver and a method.
type Route = (ChildId, ChildId, String);

#[derive(Default)]
pub(crate) struct CallFaults {
    /// The faults that wait for a call, by their numbers in the plan.
    armed: BTreeMap<usize, Armed>,
    /// When the last caller gets its injected error, at the latest.
    errors_due_at: Duration,
    /// The callers that have yet to get their injected errors.
    victims: usize,
}

struct Armed {
    fault: PlannedFault,
    /// The route of the first call that the fault has struck.
    route: Option<Route>,
    repeats_left: u8,
}

impl CallFaults {
    /// Ends the faults that have found no call. A series that has begun goes on.
    pub(crate) fn disarm(&mut self) {
        self.armed.retain(|_, armed| armed.route.is_some());
    }

    /// Whether an injected error is still to come. A paused caller, or one that does not try again, ends the wait too.
    pub(crate) fn are_under_way(&mut self, now: Duration) -> bool {
        if self.victims > 0 && now <= self.errors_due_at + SERIES_GRACE {
            return true;
        }

        if now > self.errors_due_at + SERIES_GRACE {
            self.armed.clear();
        }
        !self.armed.is_empty()
    }

    /// The fault that strikes a message, with its number.
    fn strike(&mut self, route: &Route) -> Option<(usize, PlannedFault)> {
        let (.., method) = route;
        let (&number, armed) = self.armed.iter_mut().find(|(_, armed)| match &armed.route {
            Some(struck) => struck == route,
            None => armed.fault.choose(method).is_multiple_of(ONE_METHOD_IN),
        })?;

        let fault = armed.fault;
        armed.route = Some(route.clone());
        armed.repeats_left -= 1;
        if armed.repeats_left == 0 {
            self.armed.remove(&number);
        }

        Some((number, fault))
    }
}

impl Cluster {
    /// From its time on, the fault waits for a call until all faults are over, and at least to the end of their window.
    pub(crate) async fn arm_call_fault(&self, number: usize, fault: PlannedFault) {
        self.world.platform.sleep_until(self.began_at() + fault.at).await;
        let repeats_left = REPEATS[fault.choose("repeats") as usize % REPEATS.len()];
        lock(&self.world.call_faults)
            .armed
            .insert(number, Armed { fault, route: None, repeats_left });

        self.world.platform.sleep_until(self.began_at() + self.plan.window.end).await;
    }
}

/// A node finds the children that it has started itself.
pub(crate) fn note_starts(node: &Watcher, request: &Request) {
    let specs = match request {
        Request::Start { children, .. } => &children[..],
        Request::GetOrStart { spec, .. } => std::slice::from_ref(spec),
        _ => return,
    };
    lock(&node.known_children).extend(specs.iter().map(|spec| spec.id.clone()));
}

/// Implements `Witness::carry`.
pub(crate) fn carry<'a>(node: &'a Watcher, message: Outgoing<'a>, transmission: Transmission<'a>) -> Transmission<'a> {
    let world = &node.world;
    let Some(owner) = notes::current_owner() else {
        lock(&world.log).last_sent = Some(message.payload);
        return transmission;
    };

    // Shards and the services of nodes get their messages in the same way.
    let Outgoing { hub, to, options, .. } = &message;
    let is_ordinary = lock(&world.history).hub_history(hub.id()).is_some_and(|it| it.is_ordinary(to));
    let is_missing = || options.kind.is_some() && hub.child(to).lookup().is_none();
    if !is_ordinary && !is_missing() {
        return transmission;
    }

    let (own_hub, sender) = &*owner;
    let is_to_another = is_ordinary && (own_hub, sender) != (hub.id(), to);
    if is_to_another {
        world.note_activity(Activity::Message, own_hub, sender, Duration::ZERO);
        world.note_activity(Activity::Message, hub.id(), to, Duration::ZERO);
    }

    let mut passage = Passage { node, sender: sender.clone(), message, mishap: None, is_open: true };
    if is_to_another {
        passage.draw_mishap();
    }
    Box::pin(passage.run(transmission))
}

/// A child's message on its way.
struct Passage<'a> {
    node: &'a Watcher,
    sender: ChildId,
    message: Outgoing<'a>,
    /// With the number of its fault.
    mishap: Option<(usize, Mishap)>,
    is_open: bool,
}

impl Passage<'_> {
    /// Whether the sender waits for the child, and so can get the errors of a call.
    fn is_awaited(&self) -> bool {
        self.message.options.is_call || self.message.options.waits_for_room
    }

    fn draw_mishap(&mut self) {
        let world = &self.node.world;
        let mut faults = lock(&world.call_faults);
        if faults.armed.is_empty() {
            return;
        }

        let route = (self.sender.clone(), self.message.to.clone(), method(&self.message));
        let Some((number, fault)) = faults.strike(&route) else { return };
        faults.victims += 1;

        let mut log = lock(&world.log);
        log.struck_faults.insert(DrawnEvent::CallFault(number), fault.family);
        log.has_tested_children = true;

        let hub = self.message.hub;
        let timeout = self.message.options.timeout;
        let is_known = hub.readiness().is_ok() && lock(&self.node.known_children).contains(&self.message.to);
        let mishap = match Mishap::ALL[fault.choose("mishap") as usize % Mishap::ALL.len()] {
            _ if !self.is_awaited() => Mishap::LostMessage,
            Mishap::LostReply if timeout > MAX_TIMEOUT => Mishap::GoneReply,
            Mishap::LostMessage if timeout > MAX_TIMEOUT => Mishap::GoneMessage,
            Mishap::Locked if matches!(hub.config().partition, Partition::Divergence) => Mishap::Overloaded,
            Mishap::NotFound if is_known => Mishap::Overloaded,
            mishap => mishap,
        };

        let times_out = self.is_awaited() && matches!(mishap, Mishap::LostReply | Mishap::LostMessage);
        let delay = if times_out { timeout } else { ERROR_DELAY };
        faults.errors_due_at = faults.errors_due_at.max(world.now() + delay);
        self.mishap = Some((number, mishap));
    }

    async fn run(mut self, transmission: Transmission<'_>) -> Result<Reply, CallError> {
        if let Some(mut narrator) = self.node.narrator() {
            narrator.message_sent(&self.sender, &self.message);
        }

        let result = match self.mishap {
            Some((number, mishap)) => self.suffer(number, mishap, transmission).await,
            None => self.pass(transmission).await,
        };

        self.is_open = false;
        self.record(&result);
        result
    }

    /// Delivers the message. A [`Fault::Delay`](crate::Fault::Delay) may then hold a successful reply back.
    async fn pass(&self, transmission: Transmission<'_>) -> Result<Reply, CallError> {
        let world = &self.node.world;
        let sent_at = world.now();
        let result = transmission.await;
        if !matches!(result, Ok(Reply::Call(Ok(_)))) || !world.has_armed_delay() {
            return result;
        }

        // The margin keeps the reply within the timeout on any node's clock.
        let Outgoing { to, payload, options, .. } = &self.message;
        let limit = (options.timeout / 10 * 9).saturating_sub(world.now().saturating_sub(sent_at));
        let awaited = format!("the reply of {to} to {}", text(payload));
        if let Some(delay) = world.delay(self.node.machine, &method(&self.message), awaited, limit) {
            delay.await;
            self.narrate(LineKind::Milestone, |call| format!("gets the late reply to {call}"));
        }

        result
    }

    async fn suffer(&self, number: usize, mishap: Mishap, transmission: Transmission<'_>) -> Result<Reply, CallError> {
        let deadline = self.node.now() + self.message.options.timeout.min(MAX_TIMEOUT);
        if mishap.is_handled() {
            let result = transmission.await;
            if !matches!(result, Ok(Reply::Call(Ok(_)) | Reply::Cast(Ok(())))) {
                return result;
            }
        } else {
            drop(transmission);
        }

        self.log_fault(number, mishap);
        if !self.is_awaited() {
            return Ok(Reply::Cast(Ok(())));
        }

        let error = mishap.error(&self.message);
        let due = if matches!(error, Refusal::Timeout(_)) {
            deadline
        } else {
            self.node.now() + ERROR_DELAY
        };
        self.node.sleep_until(due).await;
        Ok(if self.message.options.is_call {
            Reply::Call(Err(error))
        } else {
            Reply::Cast(Err(error))
        })
    }

    fn log_fault(&self, number: usize, mishap: Mishap) {
        let Self { node, sender, message: Outgoing { to, payload, .. }, .. } = self;
        let text = text(payload);
        let line = match mishap {
            Mishap::LostReply | Mishap::GoneReply => {
                format!("{to} has received {text} from {sender}, but the reply is lost.")
            }
            Mishap::LostMessage | Mishap::GoneMessage => format!("{text} from {sender} is lost on its way to {to}."),
            _ => format!("{text} from {sender} is refused on its way to {to}."),
        };
        node.world.log_strike(node.machine, DrawnEvent::CallFault(number), line);
    }

    fn record(&self, result: &Result<Reply, CallError>) {
        let error = match result {
            Ok(Reply::Call(Ok(reply))) => {
                lock(&self.node.known_children).insert(self.message.to.clone());
                return self.narrate(self.node.echo, |call| format!("gets the reply {} to {call}", text(reply)));
            }
            Ok(Reply::Call(Err(refusal)) | Reply::Cast(Err(refusal))) => refusal.clone().into(),
            Ok(_) => {
                lock(&self.node.known_children).insert(self.message.to.clone());
                return self.narrate(self.node.echo, |cast| format!("has sent {cast}"));
            }
            Err(error) => error.clone(),
        };

        let (reached, outcome) = if error.may_have_been_handled() {
            (Reached::UncertainCall, "perhaps handled")
        } else {
            (Reached::RefusedCall, "not handled")
        };
        if self.is_awaited() {
            self.node.world.count(reached);
        }
        self.narrate(LineKind::FailedCall, |call| format!("gets the error {} ({outcome}) for {call}", variant(&error)));
    }

    /// `act` receives the words for the message.
    fn narrate(&self, kind: LineKind, act: impl FnOnce(String) -> String) {
        let Some(mut narrator) = self.node.narrator() else { return };
        let Outgoing { to, payload, options, .. } = &self.message;
        let sort = if options.is_call { "call" } else { "cast" };

        narrator.state_may_change(&self.sender);
        if kind == LineKind::FailedCall || self.mishap.is_some() {
            narrator.message_failed(&self.sender, &self.message);
        }

        let act = act(format!("its {sort} {} to {to}", text(payload)));
        self.node.world.narrate(self.node.machine, &self.sender, kind, act);
    }
}

impl Drop for Passage<'_> {
    fn drop(&mut self) {
        if self.mishap.is_some() {
            lock(&self.node.world.call_faults).victims -= 1;
        }
        if self.is_open && !std::thread::panicking() {
            self.narrate(LineKind::FailedCall, |call| format!("stops waiting for {call}"));
        }
    }
}

fn text(payload: &Bytes) -> String {
    Content::of_bytes(payload).text
}

/// The receiver's kind, and the message's variant if it has one.
fn method(message: &Outgoing<'_>) -> String {
    let variant = match decode(&message.payload) {
        Ok(Value::String(name)) => Some(name),
        Ok(Value::Object(fields)) => fields.into_iter().next().map(|(name, _)| name),
        _ => None,
    };

    let kind = message.options.kind.as_ref().map_or("", |kind| kind.as_str());
    format!("{kind} {}", variant.unwrap_or_default())
}

/// The name of an error in the manual's table. The text of `Failed` says what the child has done.
fn variant(error: &CallError) -> String {
    let name = match error {
        CallError::Refused(Refusal::Failed(_, reason)) => return format!("Failed, {reason:?}"),
        CallError::Refused(Refusal::NotFound(_)) => "NotFound",
        CallError::Refused(Refusal::UnknownHub(_)) => "UnknownHub",
        CallError::Refused(Refusal::Locked(_)) => "Locked",
        CallError::Refused(Refusal::Overloaded(_)) => "Overloaded",
        CallError::Refused(Refusal::TooLarge { .. }) => "TooLarge",
        CallError::Refused(Refusal::Timeout(_)) => "Timeout",
        CallError::Refused(Refusal::Gone(_)) => "Gone",
        CallError::Codec(_) => "Codec",
        CallError::Closed(_) => "Closed",
        CallError::SelfCall(_) => "SelfCall",
        CallError::OtherKind { .. } => "OtherKind",
        CallError::StartFailed { .. } => "StartFailed",
        CallError::NoSuccessor(_) => "NoSuccessor",
        other => return other.to_string(),
    };
    name.to_owned()
}
