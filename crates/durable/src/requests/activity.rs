//! The trait for work on the outside world, and the context and the error of one attempt.

use std::any::{Any, TypeId};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use process_hub_typed::__private::layer;
use process_hub_typed::core::__private::causes::with_causes;
use process_hub_typed::{ChildId, Hub, MissingResource};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{FailureKind, Limits, Rate};
use crate::env::Env;
use crate::machine::Policy;
use crate::record::{BRIEF, brief, millis};

/// The most bytes of an encoded activity, and of its output.
pub(crate) const MAX_ACTIVITY: usize = 256 << 10;

/// Work on the outside world, such as a payment or a mail, which a child starts with [`Turn::run`](crate::Turn::run).
///
/// It runs outside the child's turns, so calls, queries and alarms go on meanwhile. **It can run more than once**, and
/// attempts can overlap if a node stalls. So pass [`Attempt::key`] to the other side.
pub trait Activity: Serialize + DeserializeOwned + Send + 'static {
    /// The activity's name in the store and in metrics. Keep it while any such activity is pending.
    const NAME: &'static str;
    /// The result of a successful attempt: at most 256 KiB.
    type Output: Serialize + DeserializeOwned;

    /// How long one attempt may take. A node that leaves waits for it, unless the leave has a shorter limit.
    const TIMEOUT: Duration = Duration::from_secs(30);
    /// For how long after the turn an attempt may begin. `Duration::MAX` never gives up.
    const RETRY_FOR: Duration = Duration::from_secs(24 * 3_600);
    /// The most attempts.
    const ATTEMPTS: u32 = u32::MAX;
    /// The pause after the first failure. It doubles up to five minutes, and is randomly up to a quarter longer.
    const BACKOFF: Duration = Duration::from_secs(1);
    /// How many attempts run at once on one node, of which one child gets half. The others wait in the store.
    const AT_ONCE: usize = 256;
    /// How many attempts begin in a span of time, on all nodes together. A node with a third of the shards gets a third
    /// of the rate, whether or not the others use theirs. `docs/durable/retries.md` states how exact the rate is.
    const RATE: Option<Rate> = None;
    /// How many attempts run at once, on all nodes together. It is shared like the rate, and each share is rounded up.
    const CONCURRENCY: Option<u32> = None;

    /// Makes one attempt.
    ///
    /// # Errors
    /// An error from `?`, a panic and a timeout are retried, and count as attempts that may have taken effect.
    fn run(self, attempt: &Attempt) -> impl Future<Output = Result<Self::Output, ActivityError>> + Send;

    /// The idempotency key, of 1 to 256 bytes. Default: `None`, for a random one.
    ///
    /// After the restore of a backup, an activity that began after that backup can begin again, with a new random key.
    /// Derive the key from the activity's own data if the other side must recognise such a repeat.
    fn key(&self) -> Option<String> {
        None
    }

    /// The exact pause after the attempt with this number, from 1, has failed. [`ActivityError::retry_after`] overrides
    /// it. Default: `None`, for the pauses of [`Activity::BACKOFF`].
    #[must_use]
    fn backoff(attempt: u32) -> Option<Duration> {
        let _ = attempt;
        None
    }
}

/// The context of one attempt of an [`Activity`].
pub struct Attempt {
    pub(crate) env: Env,
    pub(crate) hub: Hub,
    pub(crate) kind: &'static str,
    pub(crate) child: ChildId,
    pub(crate) key: SmolStr,
    pub(crate) number: u32,
}

impl Attempt {
    /// The activity's idempotency key, which is the same in all its attempts.
    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The number of this attempt, from 1.
    #[must_use]
    pub fn number(&self) -> u32 {
        self.number
    }

    /// The child that has started the activity.
    #[must_use]
    pub fn child(&self) -> &ChildId {
        &self.child
    }

    /// The hub, through which the attempt can call and search children. A retry repeats those calls, so pass
    /// [`Attempt::key`] to [`DurableRef::call_once`](crate::DurableRef::call_once).
    #[must_use]
    pub fn hub(&self) -> &Hub {
        &self.hub
    }

    /// Like [`Turn::resource`](crate::Turn::resource).
    ///
    /// # Errors
    /// When the hub has no resource of this type. List it in the kind's [`needs`](crate::Durable::needs) to prevent that.
    pub fn resource<T: Any + Send + Sync>(&self) -> Result<Arc<T>, MissingResource> {
        self.env.resource(self.kind)
    }

    /// Waits for `span`, which is virtual in a simulation.
    pub fn sleep(&self, span: Duration) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.env.clone().sleep(span)
    }

    /// Completes once this node leaves or drains. A long attempt can then save its progress and return an error. Another
    /// node begins the next attempt without a back-off. The ended attempt counts towards [`Activity::ATTEMPTS`].
    pub fn stopping(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        self.env.clone().stopping(self.kind)
    }
}

impl fmt::Debug for Attempt {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Attempt")
            .field("key", &self.key)
            .field("number", &self.number)
            .finish_non_exhaustive()
    }
}

/// The failure of one attempt. The `?` operator converts any error into an [`ActivityError::unknown`], with its chain
/// of causes. The constructors take a text: pass them `ChildError::from(error)` to keep the causes. For a
/// function that returns a `ChildError`, write `.map_err(ActivityError::unknown)?`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ActivityError {
    pub(crate) text: String,
    pub(crate) perhaps: bool,
    /// How the activity ends, if it gets no further attempt.
    pub(crate) end: Option<FailureKind>,
    /// The pause before the next attempt, in place of the default back-off.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pause_ms: Option<u64>,
}

impl ActivityError {
    /// The attempt may have taken effect, as after a lost answer. It is retried.
    pub fn unknown(text: impl ToString) -> Self {
        Self { text: brief(&text.to_string()), perhaps: true, end: None, pause_ms: None }
    }

    /// The attempt has had no effect, as after a refused connection. It is retried.
    pub fn unavailable(text: impl ToString) -> Self {
        Self { perhaps: false, ..Self::unknown(text) }
    }

    /// The attempt has had no effect, and a retry would not help, as for a declined card. The activity ends.
    pub fn rejected(text: impl ToString) -> Self {
        Self { end: Some(FailureKind::Rejected), ..Self::unavailable(text) }
    }

    /// Lets the next attempt wait for `span` in place of the back-off, as for HTTP's `Retry-After`. If that outlasts
    /// [`Activity::RETRY_FOR`], the activity times out. A span under a millisecond leaves the back-off in force, so that
    /// the other side cannot cause a loop without pauses.
    #[must_use]
    pub fn retry_after(self, span: Duration) -> Self {
        Self { pause_ms: Some(millis(span)).filter(|pause_ms| *pause_ms > 0), ..self }
    }
}

impl<E: std::error::Error> From<E> for ActivityError {
    fn from(error: E) -> Self {
        Self::unknown(with_causes(&error, BRIEF))
    }
}

impl fmt::Display for ActivityError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// An activity's type, erased.
#[derive(Clone, Copy)]
pub(crate) struct AnyActivity {
    pub(crate) type_id: TypeId,
    pub(crate) policy: Policy,
    retry_for: Duration,
    pub(crate) backoff: fn(u32) -> Option<Duration>,
    pub(crate) run: fn(Bytes, Attempt) -> BoxFuture<'static, Result<Bytes, ActivityError>>,
}

impl AnyActivity {
    pub(crate) fn of<A: Activity>() -> Self {
        let policy = Policy {
            name: A::NAME,
            timeout: A::TIMEOUT,
            attempts: A::ATTEMPTS,
            backoff: A::BACKOFF,
            at_once: A::AT_ONCE,
            limits: Limits { rate: A::RATE, concurrency: A::CONCURRENCY, is_paused: false },
            has_notices: false,
        };

        let type_id = TypeId::of::<A>();
        Self {
            type_id,
            policy,
            retry_for: A::RETRY_FOR,
            backoff: A::backoff,
            run: |request, attempt| Box::pin(run::<A>(request, attempt)),
        }
    }

    pub(super) fn check(&self) -> Result<(), String> {
        let Policy { name, timeout, attempts, backoff, at_once, limits, .. } = self.policy;
        let zeros = [
            ("TIMEOUT", timeout.is_zero()),
            ("RETRY_FOR", self.retry_for.is_zero()),
            ("ATTEMPTS", attempts == 0),
            ("BACKOFF", backoff.is_zero()),
            ("AT_ONCE", at_once == 0),
            ("RATE", limits.rate.map(Rate::hourly) == Some(0)),
            ("CONCURRENCY", limits.concurrency == Some(0)),
        ];

        match zeros.iter().find(|(_, is_zero)| *is_zero) {
            Some((constant, _)) => Err(format!("`{constant}` of the activity `{name}` is zero: raise it")),
            None if timeout > Duration::from_secs(7 * 24 * 3_600) => Err(format!(
                "after a crash the activity `{name}` could wait for its whole `TIMEOUT`: lower that to a week or less"
            )),
            None => Ok(()),
        }
    }
}

async fn run<A: Activity>(request: Bytes, attempt: Attempt) -> Result<Bytes, ActivityError> {
    let misfit = |error| ActivityError::unavailable(format!("it does not fit the type of this release: {error}"));
    let output = layer::decode::<A>(&request).map_err(misfit)?.run(&attempt).await?;
    let bytes = layer::encode(&output, MAX_ACTIVITY);
    bytes
        .and_then(|bytes| layer::decode::<A::Output>(&bytes).map(|_| bytes))
        .map_err(|error| ActivityError {
            end: Some(FailureKind::Failed),
            ..ActivityError::unknown(format!("it has succeeded, but its output cannot be stored: {error}"))
        })
}
