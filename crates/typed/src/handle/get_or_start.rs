//! Getting a child that may not exist yet.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::ChildId;
use process_hub_core::request::{GetOrStartError as Refusal, StartOptions};
use process_hub_core::spec::{ChildSpec, Restart};

use crate::child::Child;
use crate::child::spec::SpecExt;
use crate::handle::ChildRef;
use crate::handle::resend::ResendPolicy;
use crate::shared::error::{Closed, GetOrStartError, SpecError};
use crate::shared::{Awaited, Hub, ask};

/// How long a caller waits before it asks an overloaded node again.
const OVERLOAD_PAUSE: Duration = Duration::from_millis(64);

/// When dropped, sets the flag that makes the driver look for cancelled requests. Does nothing if it holds `None`.
struct CancelOnDrop<'a>(Option<&'a AtomicBool>);

impl Drop for CancelOnDrop<'_> {
    fn drop(&mut self) {
        if let Some(flag) = self.0 {
            flag.store(true, Ordering::Release);
        }
    }
}

impl Hub {
    /// Returns the child with this name once it runs. If the child does not exist, starts it with the restart rule
    /// [`Child::RESTART`]. Waits up to 10 s.
    ///
    /// A single node decides on the start of each name. So if many callers on any nodes ask at once, one caller starts
    /// the child and all get that instance; the other callers' arguments are dropped. For a child that is already
    /// running, this costs one local lookup.
    ///
    /// If the kind has an [idle time](Child::IDLE_TIMEOUT), the handle keeps the arguments, and starts the child again
    /// whenever a message finds none.
    ///
    /// # Errors
    /// See [`GetOrStartError`]. It is safe to try again.
    #[cfg_attr(not(doctest), doc = include_str!("../examples/get_or_start.md"))]
    pub async fn get_or_start<C: Child>(
        &self,
        id: impl AsRef<str>,
        args: C::Args,
    ) -> Result<ChildRef<C>, GetOrStartError> {
        let id = ChildId::new(id).map_err(SpecError::from)?;
        if C::IDLE_TIMEOUT.is_none() && self.is_child_running::<C>(&id)? {
            return Ok(ChildRef::new(self.clone(), id));
        }
        Box::pin(self.get_or_start_spec(ChildSpec::of::<C>(id, args)?, StartOptions::default().timeout)).await
    }

    /// Like [`Hub::get_or_start`], but takes a timeout and a whole spec, which can set a restart rule, metadata or
    /// labels.
    ///
    /// If a child that is not permanent is ending by itself, this waits and starts it again. The child can still end
    /// before a message reaches it. That message then fails with `NotFound`, and is safe to send again.
    ///
    /// # Errors
    /// See [`GetOrStartError`]. It is safe to try again.
    pub async fn get_or_start_spec<C: Child>(
        &self,
        spec: ChildSpec,
        timeout: Duration,
    ) -> Result<ChildRef<C>, GetOrStartError> {
        check_kind::<C>(&spec)?;
        let runtime = self.runtime();
        let id = spec.id.clone();
        let deadline = runtime.now() + timeout;
        if self.0.distributor.is_some() && !self.is_child_running::<C>(&id)? && !self.stays_declared(&id) {
            let checked = self.check_start(std::slice::from_ref(&spec), timeout).await;
            checked.map_err(|refusal| GetOrStartError::Failed { id: id.clone(), reason: refusal.to_string() })?;
        }

        while !self.is_child_running::<C>(&id)? {
            let hub = self.id().clone();
            let timeout = deadline.since(runtime.now());
            // Declare the guard before the request, so that on cancellation it sets the flag only after the reply's
            // receiver has been dropped.
            let mut guard = CancelOnDrop(Some(&self.0.node.has_cancelled));
            let awaited = Awaited::Children(hub.clone(), vec![id.clone()]);
            let reply = ask(self.commands(), Request::GetOrStart { hub, spec: spec.clone(), timeout });
            let reply = awaited.guard(self.commands(), reply).await??;
            guard.0.take();

            match reply {
                Reply::GetOrStart(Ok(_)) => break,
                Reply::GetOrStart(Err(Refusal::Overloaded(_))) if runtime.now() < deadline => {
                    runtime.sleep_until(deadline.min(runtime.now() + OVERLOAD_PAUSE)).await;
                }
                Reply::GetOrStart(Err(refusal)) => return Err(error::<C>(id, refusal)),
                _ => return Err(Closed.into()),
            }
        }

        let mut child = ChildRef::new(self.clone(), id);
        child.resend = C::IDLE_TIMEOUT.map(|_| ResendPolicy { waits_for_room: false, spec: Some(spec) }.into());
        Ok(child)
    }

    /// Whether the child exists and cannot end by itself, so that a get-or-start only waits for it.
    fn stays_declared(&self, id: &ChildId) -> bool {
        self.0
            .view
            .declared(id)
            .is_some_and(|(spec, _)| spec.restart == Restart::Permanent)
    }

    /// Whether the child runs, as far as this node knows.
    fn is_child_running<C: Child>(&self, id: &ChildId) -> Result<bool, GetOrStartError> {
        if !self.is_alive() {
            return Err(Closed.into());
        }
        if self.is_locked() {
            return Err(GetOrStartError::Locked(self.id().clone()));
        }

        let is_behind = self.0.has_unapplied_endings();
        let Some((spec, runs)) = self.0.view.declared(id) else { return Ok(false) };
        check_kind::<C>(&spec)?;
        if let Some(witness) = self.witness() {
            witness.child_found(id);
        }

        Ok(runs && !(is_behind && spec.restart != Restart::Permanent))
    }
}

fn error<C: Child>(id: ChildId, refusal: Refusal) -> GetOrStartError {
    match refusal {
        Refusal::UnknownHub(_) => Closed.into(),
        Refusal::Locked(hub) => GetOrStartError::Locked(hub),
        Refusal::OtherKind(_, found) => GetOrStartError::OtherKind { id, found, expected: C::KIND },
        Refusal::Timeout(_) | Refusal::Overloaded(_) => GetOrStartError::Timeout(id),
        Refusal::Failed(_, reason) => GetOrStartError::Failed { id, reason: reason.into() },
        other => GetOrStartError::Failed { id, reason: other.to_string() },
    }
}

fn check_kind<C: Child>(spec: &ChildSpec) -> Result<(), GetOrStartError> {
    if spec.kind.as_str() == C::KIND {
        return Ok(());
    }
    Err(GetOrStartError::OtherKind { id: spec.id.clone(), found: spec.kind.clone(), expected: C::KIND })
}
