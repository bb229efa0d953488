//! A simulation's view of a node.

use std::fmt::{Arguments, Debug};
use std::sync::Arc;

use bytes::Bytes;
use process_hub_core::config::HubConfig;
use process_hub_core::driver::{Effects, Input, Trace};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::{CallKey, Node};

use crate::child::Child;
use crate::context::Context;
use crate::handle::HubBuilder;

/// Watches a simulated node: the steps of its core, and the calls of its custom strategies. Only for
/// `process-hub-harness`.
pub trait Witness: Debug + Send + Sync {
    /// The program has begun to build a hub with these settings.
    fn configure(&self, _config: &mut HubConfig) {}

    /// The program starts this hub. The witness may add resources.
    fn equip(&self, _id: &HubId, hub: HubBuilder) -> HubBuilder {
        hub
    }

    /// May add a trace to a caller's message, by which [`Witness::handles`] recognises the message on any node.
    fn label(&self, _input: &mut Input) {}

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

    /// An instance ends, and drops `count` results and closures of its tasks unhandled.
    fn results_dropped(&self, hub: &HubId, sequence: u64, count: usize) {
        let _ = (hub, sequence, count);
    }

    /// An instance has used a timer or a watch. `act` completes a sentence that begins with the child's name.
    fn child_acts(&self, _hub: &HubId, _sequence: u64, _act: Arguments<'_>) {}

    /// A strategy has answered. A node with a witness asks each question twice.
    fn strategy_answered(&self, question: &Question<'_>, answer: &dyn Debug);

    /// A strategy has panicked, and the node uses the fallback.
    fn strategy_panicked(&self, question: &Question<'_>);
}

/// Adds one instance's acts to a simulation's story. Without a witness, it is empty and formats nothing.
#[derive(Default)]
pub(crate) struct Narrator(Option<Box<Narration>>);
type Narration = (Arc<dyn Witness>, HubId, u64);

impl Narrator {
    pub(crate) fn of<C: Child>(ctx: &Context<C>) -> Self {
        let witness = ctx.hub().shared().node.witness.clone();
        Self(witness.map(|witness| Box::new((witness, ctx.hub().id().clone(), ctx.sequence()))))
    }

    pub(crate) fn note(&self, act: Arguments<'_>) {
        if let Some((witness, hub, sequence)) = self.0.as_deref() {
            witness.child_acts(hub, *sequence, act);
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
