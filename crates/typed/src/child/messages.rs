//! Messages that each have their own reply type.

use crate::child::Child;

/// A message that has its own reply type, for children of the kind `C`. Send it with
/// [`ChildRef::ask`](crate::ChildRef::ask). The macro [`messages!`](crate::messages!) implements this trait.
#[diagnostic::on_unimplemented(
    note = "`ask`, `tell` and `stream` are the handle's own methods: a kind's method needs another name"
)]
pub trait MessageFor<C: Child> {
    /// The type of the child's reply to this message.
    type Reply;

    /// Wraps this message in the kind's message type.
    fn into_message(self) -> C::Message;

    /// Unwraps the reply; `None` if it is the reply to another type of message.
    fn from_reply(reply: C::Reply) -> Option<Self::Reply>;
}

/// Declares a kind's messages, each with its reply type and the method that handles it.
///
/// It generates the two enums for [`Child::Message`] and [`Child::Reply`], with a variant named after each message
/// type, a method `dispatch` to call from [`Child::handle`], and [`MessageFor`] for each message. A method marked
/// `later` gets a [`Responder`](crate::Responder) instead of returning the reply. The calling crate must depend on
/// `serde` with `derive`.
///
/// ```
/// use process_hub::prelude::*;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Publish(String);
/// #[derive(Serialize, Deserialize)]
/// struct Next;
///
/// struct Topic(Vec<Responder<String>>);
///
/// process_hub::messages! {
///     enum Request -> Response for Topic {
///         publish(Publish) -> usize;
///         next(Next) -> String, later;
///     }
/// }
///
/// impl Topic {
///     async fn publish(&mut self, Publish(text): Publish, _: &mut Context<Self>) -> usize {
///         let readers = self.0.len();
///         for reader in self.0.drain(..) {
///             reader.send(text.clone());
///         }
///         readers
///     }
///
///     async fn next(&mut self, _: Next, reader: Responder<String>, _: &mut Context<Self>) {
///         self.0.push(reader);
///     }
/// }
///
/// impl Child for Topic {
///     const KIND: &'static str = "topic";
///     type Args = ();
///     type Message = Request;
///     type Reply = Response;
///
///     async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
///         Ok(Topic(Vec::new()))
///     }
///
///     async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
///         request.dispatch(self, ctx).await
///     }
/// }
///
/// async fn readers(topic: &ChildRef<Topic>) -> Result<usize, CallError> {
///     topic.ask(Publish("hello".into())).await
/// }
/// ```
#[macro_export]
macro_rules! messages {
    (
        $(#[$attribute:meta])*
        $vis:vis enum $request:ident -> $response:ident for $child:ty {
            $($method:ident($message:ident) -> $reply:ty $(, $later:ident)?;)+
        }
    ) => {
        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        $vis enum $request {
            $($message($message),)+
        }

        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        $vis enum $response {
            /// The placeholder that `handle` returns when a responder replies later. No caller receives it.
            RepliesLater,
            $($message($reply),)+
        }

        impl $request {
            /// Calls the method that handles this message.
            $vis async fn dispatch(self, child: &mut $child, ctx: &mut $crate::Context<$child>) -> $response {
                match self {
                    $(Self::$message(message) => {
                        $crate::messages!(@[$($later)?] child.$method(message, ctx) -> $response::$message)
                    })+
                }
            }
        }

        $(impl $crate::MessageFor<$child> for $message {
            type Reply = $reply;

            fn into_message(self) -> $request {
                $request::$message(self)
            }

            fn from_reply(reply: $response) -> ::std::option::Option<$reply> {
                match reply {
                    $response::$message(reply) => ::std::option::Option::Some(reply),
                    _ => ::std::option::Option::None,
                }
            }
        })+
    };
    (@[] $child:ident.$method:ident($message:ident, $ctx:ident) -> $response:ident::$variant:ident) => {
        $response::$variant($child.$method($message, $ctx).await)
    };
    (@[later] $child:ident.$method:ident($message:ident, $ctx:ident) -> $response:ident::$variant:ident) => {{
        let responder = $ctx.reply_later().map($response::$variant);
        let () = $child.$method($message, responder, $ctx).await;
        $response::RepliesLater
    }};
}
