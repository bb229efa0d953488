//! A simulation's view of a node.

use std::fmt::{Arguments, Debug};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::CHECKS_INVARIANTS;
use process_hub_core::Node;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::{CallKey, Effects, Input, Reply, SendOptions, Trace};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::spec::ChildSpec;

use crate::child::Child;
use crate::child::context::Context;
use crate::handle::HubBuilder;
use crate::shared::Hub;
use crate::shared::error::CallError;

/// Watches a simulated node: the steps of its core, and the calls of its custom strategies. Only for
/// `process-hub-testkit`.
pub trait Witness: Debug + Send + Sync {
    /// The program has begun to build a hub with these settings.
    fn configure(&self, _config: &mut HubConfig) {}

    /// The program starts this hub. The witness may add resources.
    fn equip(&self, _id: &HubId, hub: HubBuilder) -> HubBuilder {
        hub
    }

    /// May add a trace to a caller's message, by which [`Witness::handles`] recognises the message on any node.
    fn label(&self, _input: &mut Input) {}

    /// The same for a cast that the node accepts on credit, so that its sender gets `Ok` at once.
    fn label_owed(&self, _hub: &HubId, _id: &ChildId, _trace: &mut Option<Trace>) {}

    /// An instance has taken a message with a trace from its mailbox.
    fn handles(&self, _hub: &HubId, _sequence: u64, _call: Option<&CallKey>, _trace: &Trace) {}

    /// The core is about to handle this input, or an instance has sent this reply through a shortcut.
    fn input(&self, input: &Input);

    /// The core has handled the input, and the driver is about to carry out these effects.
    fn effects(&self, node: &Node, effects: &Effects);

    /// A shortcut has put another node's message into the mailbox of an instance, without an effect of the core.
    fn delivered(&self, hub: &HubId, sequence: u64, payload: &Bytes) {
        let _ = (hub, sequence, payload);
    }

    /// The present task is that of a new instance of this child.
    fn instance_begins(&self, _hub: &HubId, _spec: &ChildSpec) {}

    /// Whether the present task's instance fails now, between two callbacks.
    fn fails_instance(&self) -> bool {
        false
    }

    /// A get-or-start has found this child in the node's registry.
    fn child_found(&self, _id: &ChildId) {}

    /// The present task sends an encoded message. The witness stands for the way to the child and back, so it may lose
    /// the message or the reply.
    fn carry<'a>(&'a self, _message: Outgoing<'a>, transmission: Transmission<'a>) -> Transmission<'a> {
        transmission
    }

    /// The present task's instance acts. `act` completes a sentence that begins with the child's name.
    fn child_acts(&self, _topic: Topic<'_>, _act: Arguments<'_>) {}

    /// The present task's instance is about to give its snapshot, or has taken one over.
    fn shows_state(&self, _state: &dyn Debug, _is_successor: bool) {}

    /// A strategy has answered. A node with a witness asks each question twice.
    fn strategy_answered(&self, question: &Question<'_>, answer: &dyn Debug);

    /// A strategy has panicked, and the node uses the fallback.
    fn strategy_panicked(&self, question: &Question<'_>);
}

/// Sends a message, and yields the node's answer.
pub type Transmission<'a> = Pin<Box<dyn Future<Output = Result<Reply, CallError>> + Send + 'a>>;

/// A message for [`Witness::carry`].
#[derive(Debug)]
#[non_exhaustive]
pub struct Outgoing<'a> {
    /// The receiver's hub.
    pub hub: &'a Hub,
    /// The receiver.
    pub to: ChildId,
    /// The encoded message.
    pub payload: Bytes,
    /// How the message is sent.
    pub options: SendOptions,
}

/// The object of an act of an instance.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Topic<'a> {
    /// A timer is due after this time.
    Timer(Duration),
    /// A timer fires.
    Expiry,
    /// The instance watches this child.
    Watch(&'a HubId, &'a ChildId),
    /// The instance's watch of this child has ended.
    WatchEnd(&'a HubId, &'a ChildId),
    /// The instance subscribes to this child.
    Subscription(&'a HubId, &'a ChildId),
    /// The instance receives this event.
    Event(&'a Bytes),
    /// The instance has lost something: events, a monitored instance, a timer or a task.
    Loss,
    /// Anything else.
    Other,
}

impl Hub {
    /// Always `None` in a build without a simulator, so that the compiler removes the caller's branch.
    #[inline]
    pub(crate) fn witness(&self) -> Option<&Arc<dyn Witness>> {
        if CHECKS_INVARIANTS {
            self.shared().node.witness.as_ref()
        } else {
            None
        }
    }
}

/// Adds one instance's acts to a simulation's story. Without a witness, it is empty and formats nothing.
#[derive(Default)]
pub(crate) struct Narrator(Option<Box<Arc<dyn Witness>>>);

impl Narrator {
    pub(crate) fn of<C: Child>(ctx: &Context<C>) -> Self {
        // The box keeps an instance's timers one word smaller.
        Self(ctx.hub().witness().cloned().map(Box::new))
    }

    pub(crate) fn note(&self, act: Arguments<'_>) {
        self.note_on(Topic::Other, act);
    }

    pub(crate) fn note_on(&self, topic: Topic<'_>, act: Arguments<'_>) {
        if let Some(witness) = &self.0 {
            witness.child_acts(topic, act);
        }
    }

    pub(crate) fn show_state<C: Child>(&self, child: &C, is_successor: bool) {
        if let Some((witness, state)) = self.0.as_ref().zip(child.__as_debug()) {
            witness.shows_state(state, is_successor);
        }
    }
}

/// A call of a custom strategy. A pure strategy gives equal questions equal answers.
#[derive(Debug, Hash)]
#[non_exhaustive]
pub struct Question<'a> {
    /// The strategy's name.
    pub strategy: &'a str,
    /// The strategy's version.
    pub version: u32,
    /// The method of the strategy's trait.
    pub method: &'static str,
    /// The child among the arguments, if there is one.
    pub child: Option<&'a ChildId>,
    /// A hash of all arguments.
    pub arguments: u64,
}
