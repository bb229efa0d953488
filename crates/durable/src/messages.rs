//! Messages and queries that each have their own reply type.

use crate::kind::Durable;

/// A message to the kind `D` that has its own reply type: for [`DurableRef::ask`](crate::DurableRef::ask).
/// [`messages!`](crate::messages!) implements it.
pub trait MessageTo<D: Durable> {
    /// The type of the reply.
    type Reply;

    /// Wraps this message in the kind's message type.
    fn into_message(self) -> D::Message;

    /// Unwraps the reply; `None` if it is the reply to another type of message.
    fn from_reply(reply: D::Reply) -> Option<Self::Reply>;
}

/// A query of the kind `D` that has its own reply type: for [`DurableRef::read`](crate::DurableRef::read).
/// [`messages!`](crate::messages!) implements it.
pub trait QueryTo<D: Durable> {
    /// The type of the reply.
    type Reply;

    /// Wraps this query in the kind's query type.
    fn into_query(self) -> D::Query;

    /// Unwraps the reply; `None` if it is the reply to another type of query.
    fn from_reply(reply: D::Reply) -> Option<Self::Reply>;
}

/// Declares a durable kind's messages and queries, each with its reply type and the method that handles it.
///
/// It generates the enums for [`Durable::Message`], [`Durable::Query`] and [`Durable::Reply`], with a variant named
/// after each type, and a method `dispatch` on the first two. Attributes before `enum` apply to all three. The calling
/// crate must depend on `serde` with `derive`.
///
/// Queries that read maps or logs go into a third section, `rows`. Their methods are `async` and also take the
/// [`Rows`](crate::Rows). Implement [`Durable::query_rows`] with `question.dispatch_rows(self, rows).await`, since
/// `dispatch` has no rows, and panics on such a query.
///
/// ```
/// use process_hub_durable::prelude::*;
/// use serde::{Deserialize, Serialize};
///
/// #[derive(Serialize, Deserialize)]
/// struct Withdraw(u64);
/// #[derive(Serialize, Deserialize)]
/// struct Balance;
///
/// #[derive(Default, Serialize, Deserialize)]
/// struct Account(u64);
///
/// process_hub_durable::messages! {
///     enum Change, Question -> Answer for Account {
///         calls { withdraw(Withdraw) -> bool; }
///         queries { balance(Balance) -> u64; }
///     }
/// }
///
/// impl Account {
///     async fn withdraw(&mut self, Withdraw(amount): Withdraw, _: &mut Turn<Self>) -> bool {
///         self.0.checked_sub(amount).map(|left| self.0 = left).is_some()
///     }
///
///     fn balance(&self, _: Balance) -> u64 {
///         self.0
///     }
/// }
///
/// impl Durable for Account {
///     const KIND: &'static str = "account";
///     type Message = Change;
///     type Query = Question;
///     type Reply = Answer;
///
///     async fn handle(&mut self, change: Change, ctx: &mut Turn<Self>) -> Answer {
///         change.dispatch(self, ctx).await
///     }
///
///     fn query(&self, question: Question) -> Answer {
///         question.dispatch(self)
///     }
/// }
///
/// async fn empty(account: &DurableRef<Account>) -> Result<bool, DurableError> {
///     let balance = account.read(Balance).await?;
///     account.ask(Withdraw(balance)).await
/// }
/// ```
#[macro_export]
macro_rules! messages {
    (
        $(#[$attribute:meta])*
        $vis:vis enum $messages:ident, $queries:ident -> $replies:ident for $kind:ty {
            calls { $($handle:ident($message:ident) -> $reply:ty;)+ }
            queries { $($read:ident($query:ident) -> $answer:ty;)* }
            $(rows { $($read_rows:ident($row_query:ident) -> $row_answer:ty;)* })?
        }
    ) => {
        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        $vis enum $messages {
            $($message($message),)+
        }

        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        $vis enum $queries {
            $($query($query),)*
            $($($row_query($row_query),)*)?
        }

        #[derive(::serde::Serialize, ::serde::Deserialize)]
        #[allow(missing_docs)]
        $(#[$attribute])*
        $vis enum $replies {
            $($message($reply),)+
            $($query($answer),)*
            $($($row_query($row_answer),)*)?
        }

        impl $messages {
            /// Calls the method that handles this message.
            $vis async fn dispatch(self, state: &mut $kind, ctx: &mut $crate::Turn<$kind>) -> $replies {
                match self {
                    $(Self::$message(message) => $replies::$message(state.$handle(message, ctx).await),)+
                }
            }
        }

        impl $queries {
            /// Calls the method that answers this query.
            #[allow(unused_variables)]
            $vis fn dispatch(self, state: &$kind) -> $replies {
                match self {
                    $(Self::$query(query) => $replies::$query(state.$read(query)),)*
                    $($(Self::$row_query(_) => ::std::panic!(
                        "`{}` reads rows: implement `Durable::query_rows` with `dispatch_rows`",
                        ::std::stringify!($row_query),
                    ),)*)?
                }
            }

            $(
                /// Calls the method that answers this query, with the rows if it reads any.
                #[allow(unreachable_patterns, unused_variables)]
                $vis async fn dispatch_rows(self, state: $kind, rows: &$crate::Rows) -> $replies {
                    match self {
                        $(Self::$row_query(query) => $replies::$row_query(state.$read_rows(query, rows).await),)*
                        query => query.dispatch(&state),
                    }
                }
            )?
        }

        $(impl $crate::MessageTo<$kind> for $message {
            type Reply = $reply;

            fn into_message(self) -> $messages {
                $messages::$message(self)
            }

            $crate::messages!(@unwrap $replies::$message);
        })+

        $($crate::messages!(@query $kind, $queries::$query, $replies, $answer);)*
        $($($crate::messages!(@query $kind, $queries::$row_query, $replies, $row_answer);)*)?
    };
    (@query $kind:ty, $queries:ident::$query:ident, $replies:ident, $answer:ty) => {
        impl $crate::QueryTo<$kind> for $query {
            type Reply = $answer;

            fn into_query(self) -> $queries {
                $queries::$query(self)
            }

            $crate::messages!(@unwrap $replies::$query);
        }
    };
    (@unwrap $replies:ident::$variant:ident) => {
        #[allow(unreachable_patterns)]
        fn from_reply(reply: $replies) -> ::std::option::Option<Self::Reply> {
            match reply {
                $replies::$variant(reply) => ::std::option::Option::Some(reply),
                _ => ::std::option::Option::None,
            }
        }
    };
}
