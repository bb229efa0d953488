//! Runs an instance's callbacks in tracing spans. The instance's task opens spans only while [`spans::are_on`]
//! returns true.

use std::pin::Pin;

use process_hub_core::driver::{StateUse, Trace};
use process_hub_core::id::ChildId;

use crate::child::{Child, has_begin_serving};
use crate::instance::background::Event;
use crate::instance::mailbox::{AcceptState, NextAction};
use crate::instance::{LiveInstance, Outcome, Todo};
use crate::observe::spans::{self, Callback, Scope};
use crate::shared::Hub;

pub(super) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Creates the tracing scope for a callback that no message has caused, such as `start`. Returns `None` while spans are
/// off.
pub(super) fn root_scope<C: Child>(hub: &Hub, id: &ChildId, callback: Callback) -> Option<Scope> {
    spans::are_on().then(|| scope::<C>(hub, id, callback, None))
}

/// Puts `future` into the scope, if there is one.
pub(super) fn in_scope<'a, T: 'a>(scope: Option<Scope>, future: Boxed<'a, T>) -> Boxed<'a, T> {
    match scope {
        Some(scope) => Box::pin(scope.around(future)),
        None => future,
    }
}

fn scope<C: Child>(hub: &Hub, id: &ChildId, callback: Callback, sender: Option<Trace>) -> Scope {
    // Open no span for a child that belongs to an extension: such a child only forwards messages, and the extension
    // itself opens the spans for the user's callbacks.
    if hub.shared().stateless_kinds.contains(&C::KIND) {
        return Scope::forwarding(sender);
    }
    Scope::new(hub, callback, C::KIND, id, sender.as_ref())
}

impl<C: Child> LiveInstance<C> {
    /// The callback that an action runs, if any.
    pub(super) fn callback_of(&mut self, todo: &Todo<C>) -> Option<Callback> {
        Some(match todo {
            Todo::Inbox(NextAction::Message(_)) | Todo::Background(Event::Message(_)) => Callback::Handle,
            Todo::Background(Event::Run(_) | Event::Await(_) | Event::WatchEnded(_)) => Callback::Run,
            Todo::Inbox(NextAction::Begin(_)) if has_begin_serving::<C>() => Callback::Run,
            Todo::Inbox(NextAction::Role(..)) => Callback::RoleChanged,
            // After a grace, `prepare_handover` runs as `Todo::Prepare`.
            Todo::Inbox(NextAction::Freeze(_)) if !self.ctx.needs_grace_of_snapshot() => Callback::PrepareHandover,
            Todo::Prepare(_) => Callback::PrepareHandover,
            Todo::Inbox(NextAction::AcceptState(AcceptState { state, why, .. })) if !state.is_empty() => {
                if *why == StateUse::Handover {
                    Callback::AcceptHandover
                } else {
                    Callback::Merge
                }
            }
            Todo::Inbox(NextAction::Stop(_)) | Todo::Stop(_) => Callback::Stop,
            _ => return None,
        })
    }

    /// Like [`LiveInstance::callback`], but runs the callback inside its tracing span.
    pub(super) fn traced_callback(&mut self, mut todo: Todo<C>) -> Boxed<'_, Outcome> {
        let Some(callback) = self.running else { return self.callback(todo) };
        let sender = if let Todo::Inbox(NextAction::Message(letter)) = &mut todo {
            letter.take_trace()
        } else {
            None
        };
        let mut scope = scope::<C>(self.ctx.hub(), self.ctx.id(), callback, sender);
        // `callback` itself runs a child's closure or decodes a message, so call it inside the span too.
        let future = scope.run(|| self.callback(todo));
        Box::pin(scope.around(future))
    }
}
