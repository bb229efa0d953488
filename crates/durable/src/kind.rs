//! The trait that users implement: a durable child, as a serde value with callbacks.

use std::future::Future;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use process_hub_typed::__private::layer;
use process_hub_typed::{ChildError, Needs};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::index::Index;
use crate::record::SentMessage;
use crate::requests::Results;
use crate::rows::Rows;
use crate::turn::Turn;

/// A kind of durable child. The implementing type is the child's state, and an unknown id has the [`Default`] state.
///
/// Calls and queries to one child are linearizable, and each call takes effect once. **[`Durable::handle`] itself may
/// run several times for one call**, also on a state that is then discarded. So it must change only `self` and its
/// [`Turn`]. Effects on the outside world belong in an [`Activity`](crate::Activity).
///
/// Each callback gets a freshly decoded state. A field that serde skips does not last from one callback to the next.
pub trait Durable: Default + Serialize + DeserializeOwned + Send + 'static {
    /// The kind's name in the store: 1 to 64 letters, digits, `-`, `_` or `.`. If you rename a kind, its children start
    /// again from the default state.
    const KIND: &'static str;
    /// The messages that change the state.
    type Message: Serialize + DeserializeOwned + Send + 'static;
    /// The questions that only read the state.
    type Query: Serialize + DeserializeOwned + Send + 'static;
    /// The reply to a message or a query.
    type Reply: Serialize + DeserializeOwned + Send + 'static;

    /// The version that is stored with each state. A stored version is never lowered.
    const VERSION: u32 = 0;
    /// The highest state version that this release of your program may read and write. It refuses states of later
    /// versions. In any other state, a turn keeps the fields that it does not know, so a new field needs no new version.
    /// For a field that old code must not ignore, raise `READS` in one release, then use the field and raise `VERSION`
    /// in the next.
    const READS: u32 = Self::VERSION;
    /// The fields and variants that the kind has removed from its state and rows on purpose, by their written names and
    /// at any depth.
    ///
    /// A turn drops these, and keeps any other stored field that this release does not know. If it cannot keep a value,
    /// for example because the field looks renamed, it is refused with [`ErrorKind::Newer`](crate::ErrorKind::Newer).
    /// Keep a name for as long as a sleeping child or a backup may have it. Without a new build, the label
    /// `retired:KIND.FIELD` on any node does the same.
    const RETIRED_FIELDS: &'static [&'static str] = &[];
    /// How long a child stays in memory after its last call.
    const IDLE: Duration = Duration::from_secs(120);
    /// How long a child remembers a call: a minute or more. A repeat after that may take effect again.
    const KEEP_KEYS: Duration = Duration::from_secs(24 * 3_600);
    /// How long [`Durable::handle`] and [`Durable::alarm`] may take. After that the callback is dropped, and has
    /// failed. Time spent reading maps and logs does not count.
    const TURN_TIMEOUT: Duration = Duration::from_secs(30);
    /// Whether the kind uses maps or logs: see [`Turn::map`]. If so, a hub whose store has no rows does not start.
    const ROWS: bool = false;
    /// The version of [`Durable::index`], or 0 if the kind has no index. Raise it whenever a stored state would get
    /// other values, also through a migration. A hub whose store has no index does not start with such a kind.
    const INDEX_VERSION: u32 = 0;
    /// Indexed names, each with the [`Durable::INDEX_VERSION`] in which its values have last changed. A search by such a
    /// name works while children have any version since. Other names count as changed in the present version.
    const INDEX_NAMES: &'static [(&'static str, u32)] = &[];
    /// Whether the nodes [reindex](crate::Durables::reindex) the kind once they all have one `INDEX_VERSION`.
    const AUTO_REINDEX: bool = true;
    /// How long the child's events are stored, so that subscribers can fetch the ones that they have missed. Zero
    /// stores none. Otherwise a hub whose store has no rows does not start.
    const KEEP_EVENTS: Duration = Duration::ZERO;
    /// How often a message from another child may fail in [`Durable::handle`] before its sender parks it, and later
    /// messages pass it. The pause between attempts starts at 5 s and doubles. With `None`, a message that fails or is
    /// refused blocks its sender's later ones for as long as a retry is safe: 15 days, or 12 hours without rows.
    const MESSAGE_ATTEMPTS: Option<u32> = Some(5);
    /// Whether [`Durable::undelivered`] also runs for this kind's messages that their receivers have rejected with an
    /// `Err`. Otherwise those messages wait for an operator.
    const HANDLES_REJECTIONS: bool = false;
    /// How long a child of this kind waits for the reply to a [`Turn::ask`].
    const ASK_TIMEOUT: Duration = Duration::from_secs(300);
    /// The names that [`Durable::alarm`] handles, for the checks of a release. `*` stands for all other names.
    const ALARM_NAMES: &'static [&'static str] = &["*"];
    /// Set by the macro if one method's argument could have the written form of another method's message.
    #[doc(hidden)]
    const HAS_UNTAGGED_METHOD: bool = false;
    /// The signatures of the calls. The macro writes them, so that the kind reads a release with other parameters.
    #[doc(hidden)]
    const __MESSAGES: &'static [layer::Signature] = &[];
    /// Likewise, the signatures of the queries.
    #[doc(hidden)]
    const __QUERIES: &'static [layer::Signature] = &[];
    /// The methods that take the answer to an ask, each with the signatures of the asked kind's calls.
    #[doc(hidden)]
    #[expect(clippy::type_complexity, reason = "only the macro names this type")]
    const __ANSWERS: &'static [(&'static str, fn() -> &'static [layer::Signature])] = &[];

    /// Shows the type of the kind's events, if the block of its macro has one.
    #[doc(hidden)]
    fn __show_event(_: &mut impl layer::MovedType) {}

    /// Handles one message. The caller gets the reply once the new state is stored. After a panic the state is as it
    /// was, and the caller gets an error.
    fn handle(&mut self, message: Self::Message, ctx: &mut Turn<Self>) -> impl Future<Output = Self::Reply> + Send;

    /// Whether a turn of [`Durable::handle`] with this reply is undone: its changes to the state, and everything that it
    /// has requested from its [`Turn`]. Return `reply.is_err()` to use `?` in `handle`. Default: never.
    ///
    /// A caller or an asker gets the reply. A message from [`Turn::send`] or the inbox is parked as *rejected*, unless
    /// the turn has called [`Turn::make_err_final`]. A result counts as handled, and the node logs a warning.
    fn rolls_back(reply: &Self::Reply) -> bool {
        let _ = reply;
        false
    }

    /// Declares the activities that the kind runs and the kinds that it asks, and which message each result becomes.
    /// [`Durable::handle`] gets exactly one for each request. If it panics, times out or calls [`Turn::fail`] on that, it
    /// is retried like an alarm, and the request is not repeated.
    fn results(on: &mut Results<Self>) {
        let _ = on;
    }

    /// Whether only [`Durable::results`] may make this message. The inbox parks such a message, so that no sender can
    /// pass off a request as done. The macro `durable` implements this for the methods with `#[result]`. Default: never.
    fn is_result(message: &Self::Message) -> bool {
        let _ = message;
        false
    }

    /// Answers a query. Nothing is written.
    fn query(&self, query: Self::Query) -> Self::Reply;

    /// Answers a query from the state, the maps and the logs. Default: calls [`Durable::query`].
    fn query_rows(self, query: Self::Query, rows: &Rows) -> impl Future<Output = Self::Reply> + Send {
        let _ = rows;
        async move { self.query(query) }
    }

    /// Sets the values by which a [search](crate::Durables::search) finds the child. They must depend only on the
    /// stored state. It runs after each turn, if [`Durable::INDEX_VERSION`] is set.
    fn index(&self, index: &mut Index) {
        let _ = index;
    }

    /// Handles an alarm that [`Turn::set_alarm`] has set. It runs at least once, and only after the write that set it.
    /// Its changes to the state take effect once.
    ///
    /// # Errors
    /// After an error the state is unchanged, and the alarm is retried indefinitely. The delay starts at 5 s and
    /// doubles up to an hour.
    fn alarm(&mut self, name: &str, ctx: &mut Turn<Self>) -> impl Future<Output = Result<(), ChildError>> + Send {
        let _ = ctx;
        let error = ChildError::new(format!("kind `{}` has set the alarm `{name}`, but lacks `alarm`", Self::KIND));
        async { Err(error) }
    }

    /// Handles a message from this child's [`Turn::send`] that was parked, because it could not be delivered. Like an
    /// alarm, it runs at least once, and its changes take effect once. It does not run for a deleted child, or for an
    /// ask, whose result is the report. A rejected message needs [`Durable::HANDLES_REJECTIONS`]. Default: keeps the
    /// message for an operator.
    ///
    /// # Errors
    /// After an error the state is unchanged. The callback gets five attempts, and the message stays parked.
    fn undelivered(
        &mut self,
        message: &SentMessage,
        ctx: &mut Turn<Self>,
    ) -> impl Future<Output = Result<Parked, ChildError>> + Send {
        let _ = (message, ctx);
        async { Ok(Parked::Keep) }
    }

    /// Converts a state that was stored with a lower [`Durable::VERSION`]. Default: reads it as the present type, which
    /// works if the new fields have defaults.
    ///
    /// # Errors
    /// If the conversion fails, the child refuses its calls with the returned error, and its record stays unchanged.
    fn migrate_state(old: OldState<'_>) -> Result<Self, ChildError> {
        old.read()
    }

    /// The resources that this kind gets from [`Turn::resource`]. A hub that lacks one of them does not start.
    fn needs() -> Needs {
        Needs::default()
    }
}

/// Decodes a message, which a release with other parameters may have written.
pub(crate) fn decode_message<D: Durable>(bytes: &[u8]) -> Result<D::Message, process_hub_typed::CodecError> {
    layer::decode_request(bytes, D::__MESSAGES).map(|decoded| decoded.value)
}

/// Like [`decode_message`], for a query.
pub(crate) fn decode_query<D: Durable>(bytes: &[u8]) -> Result<D::Query, process_hub_typed::CodecError> {
    layer::decode_request(bytes, D::__QUERIES).map(|decoded| decoded.value)
}

/// The fate of a parked message: see [`Durable::undelivered`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Parked {
    /// The message stays until an operator redelivers or drops it.
    Keep,
    /// The child has dealt with the message, for example by a refund.
    Drop,
}

/// A state or a row that was stored with a lower version: see [`Durable::migrate_state`].
#[derive(Clone, Copy, Debug)]
pub struct OldState<'a> {
    pub(crate) version: u32,
    pub(crate) bytes: &'a [u8],
    /// Set when the user's code asks for the version.
    pub(crate) is_version_read: Option<&'a AtomicBool>,
}

impl OldState<'_> {
    /// The version that it was stored with.
    #[must_use]
    pub fn version(self) -> u32 {
        if let Some(is_read) = self.is_version_read {
            is_read.store(true, Ordering::Relaxed);
        }
        self.version
    }

    /// Decodes the state as `T`, which should be the type that it had in that older version.
    ///
    /// # Errors
    /// When the state cannot be decoded as `T`.
    pub fn read<T: DeserializeOwned>(self) -> Result<T, ChildError> {
        Ok(layer::decode(self.bytes)?)
    }
}
