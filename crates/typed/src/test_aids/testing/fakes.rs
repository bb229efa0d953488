//! Answers the messages that a child under test sends to other children.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use process_hub_core::driver::{Reply, Request};
use tokio::sync::mpsc;

use super::or_panic;
use crate::child::codec;
use crate::shared::Command;
use crate::{CallRefusal, Child, ChildId};

type Handler = Box<dyn FnMut(&[u8]) -> Result<Bytes, CallRefusal> + Send>;

/// Closures that stand for the children that a [`TestChild`](super::TestChild) calls. Add this value as a resource, in
/// [`TestChild::start_with`](super::TestChild::start_with). Children of other names or kinds are not found.
#[derive(Default)]
pub struct FakeChildren(BTreeMap<ChildId, (&'static str, Mutex<Handler>)>);

impl FakeChildren {
    /// Lets `handle` take the calls and casts to the child `id`. The sender gets an error as the hub's refusal, and
    /// does not wait for room after `Overloaded`.
    ///
    /// # Panics
    /// When the id is invalid.
    #[must_use]
    #[track_caller]
    pub fn child<C: Child>(
        mut self,
        id: &str,
        mut handle: impl FnMut(C::Message) -> Result<C::Reply, CallRefusal> + Send + 'static,
    ) -> Self {
        let handler: Handler = Box::new(move |payload: &[u8]| {
            let reply = handle(or_panic("a fake cannot read its message", codec::decode::<C::Message>(payload)));
            reply.map(|reply| or_panic("a fake's reply cannot be sent", codec::encode(&reply, C::ENCODING)))
        });
        self.0
            .insert(or_panic("the fake's id is invalid", ChildId::new(id)), (C::KIND, Mutex::new(handler)));
        self
    }

    /// Answers messages. Other commands are dropped, and so fail.
    pub(super) async fn serve(self: Arc<Self>, mut commands: mpsc::Receiver<Command>) {
        while let Some(command) = commands.recv().await {
            let Command::Message { request: Request::Send { to, payload, options, .. }, answer, .. } = command else {
                continue;
            };
            let reply = match self.0.get(to.id()) {
                Some((kind, handler)) if options.kind.as_ref().is_none_or(|asked| asked.as_str() == *kind) => {
                    let mut handle = handler.lock().unwrap_or_else(PoisonError::into_inner);
                    (*handle)(&payload[..])
                }
                _ => Err(CallRefusal::NotFound(to.id().clone())),
            };

            // A refusal is final, so that a fake gets each message once.
            let reply = reply.map(|reply| {
                if options.is_call {
                    Reply::Call(Ok(reply))
                } else {
                    Reply::Cast(Ok(()))
                }
            });
            let _ = answer.send(reply.map_err(Into::into));
        }
    }
}

impl fmt::Debug for FakeChildren {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("FakeChildren").field(&Vec::from_iter(self.0.keys())).finish()
    }
}
