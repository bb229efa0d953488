//! Custom distributions that work with their hub. Unlike the choice of owners, this code runs outside the core.

use std::error::Error;
use std::fmt;
use std::future::{Future, poll_fn};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::spec::ChildSpec;
use process_hub_core::strategy::Distribute;

use crate::instance::catch_panic;
use crate::runtime::wait::unless;
use crate::shared::Hub;
use crate::shared::error::StartError;

/// A custom distribution that sets itself up with its hub, or checks starts. Pass it to
/// [`HubBuilder::distribution`](crate::HubBuilder::distribution).
///
/// These methods may wait, and may read and change the strategy's state. [`Distribute::owners`] must still give the
/// same result on every node and at every time, so it may read only state that `init` has set alike on all nodes.
///
/// The hub owns its strategy and its handlers, so neither may store the [`Hub`]: it would never be freed.
pub trait Distributor: Distribute + 'static {
    /// Runs once on each node, before the hub opens and before any call of [`Distribute::owners`]. Handlers that it
    /// [registers](Hub::hooks) miss no event. The hub has no members yet and accepts no other request.
    ///
    /// # Errors
    /// An error or a panic fails [`HubBuilder::start`](crate::HubBuilder::start).
    fn init(&self, hub: &Hub) -> impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send {
        let _ = hub;
        async { Ok(()) }
    }

    /// Runs on the caller's node before a start is declared, within the start's timeout. It sees every batch, including
    /// static children and a get-or-start that may have to start its child. It does not see restarts, moves, children
    /// restored from a disk, or the children that serve durable children.
    ///
    /// # Errors
    /// An error, a panic or the timeout refuses the whole batch with [`StartError::Distribution`].
    fn children_init(
        &self,
        hub: &Hub,
        children: &[ChildSpec],
    ) -> impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send {
        let _ = (hub, children);
        async { Ok(()) }
    }
}

/// The outcome of a method of a strategy, with its error or panic as text.
type StrategyResult<'a> = Pin<Box<dyn Future<Output = Result<(), String>> + Send + 'a>>;

/// A [`Distributor`] of any type.
pub(crate) trait AnyDistributor: Send + Sync {
    fn set_up<'a>(&'a self, hub: &'a Hub) -> StrategyResult<'a>;
    fn check<'a>(&'a self, hub: &'a Hub, children: &'a [ChildSpec]) -> StrategyResult<'a>;
}

impl<D: Distributor> AnyDistributor for D {
    fn set_up<'a>(&'a self, hub: &'a Hub) -> StrategyResult<'a> {
        Box::pin(panic_as_error(async move { self.init(hub).await.map_err(|error| with_causes(&*error, MAX_LEN)) }))
    }

    fn check<'a>(&'a self, hub: &'a Hub, children: &'a [ChildSpec]) -> StrategyResult<'a> {
        Box::pin(panic_as_error(async move {
            self.children_init(hub, children)
                .await
                .map_err(|error| with_causes(&*error, MAX_LEN))
        }))
    }
}

impl fmt::Debug for dyn AnyDistributor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Distributor")
    }
}

/// Turns a panic into an error.
async fn panic_as_error(verdict: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let mut verdict = pin!(verdict);
    poll_fn(|cx| catch_panic(|| verdict.as_mut().poll(cx)).unwrap_or_else(|panic| Poll::Ready(Err(panic.into())))).await
}

impl Hub {
    /// Lets the hub's [`Distributor`], if it has one, check a start. Returns the rest of `timeout`.
    pub(crate) async fn check_start(&self, children: &[ChildSpec], timeout: Duration) -> Result<Duration, StartError> {
        // An extension's children are exempt: the user has not started them, and the extension cannot work without them.
        let is_checked = |_: &&Arc<_>| !children.iter().all(|spec| self.shared().is_stateless(spec));
        let Some(strategy) = self.shared().distributor.as_ref().filter(is_checked) else { return Ok(timeout) };
        let deadline = self.runtime().now() + timeout;
        let verdict = unless(self.runtime().sleep_until(deadline), strategy.check(self, children)).await;
        let verdict = verdict.unwrap_or_else(|()| Err(format!("it took longer than {timeout:?}")));
        verdict
            .map(|()| deadline.since(self.runtime().now()))
            .map_err(StartError::Distribution)
    }
}
