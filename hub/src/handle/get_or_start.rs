//! Getting a child that may not exist yet.

use std::time::Duration;

use process_hub_core::id::ChildId;
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use tokio::sync::oneshot;

use crate::child::Child;
use crate::error::{Closed, GetOrStartError, SpecError};
use crate::handle::ChildRef;
use crate::shared::{Command, Decision, Hub, answered};
use crate::spec::SpecExt;

/// The back-off between two lookups.
const FIRST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_millis(64);
/// How long a caller waits for its node to show a child that has started. A short job may end before any lookup finds it.
const VISIBLE: Duration = Duration::from_secs(1);

impl Hub {
    /// Returns the child with this name once it runs, and starts it as a permanent child if it does not exist. Waits up to 10 s.
    ///
    /// One node decides for each name, so of many concurrent callers on any nodes one starts the child and all get that instance.
    /// The arguments of the others are dropped. For a child that runs, this costs one local lookup.
    ///
    /// # Errors
    /// See [`GetOrStartError`]. It is safe to try again.
    pub async fn get_or_start<C: Child>(
        &self,
        id: impl AsRef<str>,
        args: C::Args,
    ) -> Result<ChildRef<C>, GetOrStartError> {
        let id = ChildId::new(id).map_err(SpecError::from)?;
        if self.runs::<C>(&id)? == Some(true) {
            return Ok(ChildRef::new(self.clone(), id));
        }
        Box::pin(self.get_or_start_spec(ChildSpec::of::<C>(id, args)?, StartOptions::default().timeout)).await
    }

    /// [`Hub::get_or_start`] with a restart rule, metadata or labels, and a timeout.
    ///
    /// # Errors
    /// See [`GetOrStartError`]. It is safe to try again.
    pub async fn get_or_start_spec<C: Child>(
        &self,
        spec: ChildSpec,
        timeout: Duration,
    ) -> Result<ChildRef<C>, GetOrStartError> {
        check_kind::<C>(&spec)?;
        let (runtime, id) = (self.runtime(), spec.id.clone());
        let mut deadline = runtime.now() + timeout;
        let (mut pause, mut started) = (FIRST_PAUSE, false);
        loop {
            if !started && self.runs::<C>(&id)?.is_none() {
                match self.request_start(spec.clone(), deadline.since(runtime.now())).await? {
                    Decision::Started => (started, deadline) = (true, deadline.min(runtime.now() + VISIBLE)),
                    Decision::LookAgain => {}
                    Decision::Failed(reason) => return Err(GetOrStartError::Failed { id, reason }),
                }
            }
            let now = runtime.now();
            if self.runs::<C>(&id)? == Some(true) || (started && now >= deadline) {
                return Ok(ChildRef::new(self.clone(), id));
            }
            if now >= deadline {
                return Err(GetOrStartError::Timeout(id));
            }
            runtime.sleep_until(deadline.min(now + pause)).await;
            pause = LONGEST_PAUSE.min(pause * 2);
        }
    }

    /// Whether the child runs, as far as this node knows; `None` if it is not declared.
    fn runs<C: Child>(&self, id: &ChildId) -> Result<Option<bool>, GetOrStartError> {
        if !self.is_alive() {
            return Err(Closed.into());
        }
        if self.is_locked() {
            return Err(GetOrStartError::Locked(self.id().clone()));
        }
        self.0.view.declared(id).map(|(spec, runs)| check_kind::<C>(&spec).map(|()| runs)).transpose()
    }

    async fn request_start(&self, spec: ChildSpec, timeout: Duration) -> Result<Decision, Closed> {
        let (answer, decision) = oneshot::channel();
        let command = Command::StartOnce { hub: self.id().clone(), spec, timeout, answer };
        self.commands().send(command).await.map_err(|_| Closed)?;
        answered(self.commands(), decision).await
    }
}

fn check_kind<C: Child>(spec: &ChildSpec) -> Result<(), GetOrStartError> {
    if spec.kind.as_str() == C::KIND {
        return Ok(());
    }
    Err(GetOrStartError::OtherKind { id: spec.id.clone(), found: spec.kind.clone(), expected: C::KIND })
}
