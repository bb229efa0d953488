//! Holds a hub in maintenance while a command works.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;

use super::{Children, CommandError, Pages, Session};
use crate::backup::{Maintenance, Pause};
use crate::error::ErrorKind;

/// A restore that takes over waits for longer than this before its first write, so the earlier command has stopped.
pub const RENEW_EVERY: Duration = Duration::from_secs(3);
/// How often the children are copied, if some change each time.
const COPIES: usize = 3;

/// A maintenance that a command holds. Clones share the command's end.
#[derive(Clone, Debug)]
pub struct Held {
    /// The node's answer to the beginning of the maintenance.
    pub pause: Pause,
    /// Why the command must stop.
    stopped: Arc<OnceLock<String>>,
}

impl From<Pause> for Held {
    fn from(pause: Pause) -> Self {
        Self { pause, stopped: Arc::default() }
    }
}

impl Held {
    /// Takes the fields of a [`Pause`].
    #[must_use]
    pub fn new(token: u64, kinds: Vec<String>, retired: Vec<String>, origin: Bytes) -> Self {
        Pause { token, kinds, retired, origin }.into()
    }

    /// Renews the lease, and stops the command if the command has lost the maintenance.
    pub async fn renew<E: CommandError>(&self, session: &impl Session<E>) {
        match session.hold(self.pause.token, Maintenance::Backup).await {
            Err(error) if error.is(ErrorKind::Maintenance) => self.stop(error.problem()),
            _ => {}
        }
    }

    /// Makes the command fail after its current step.
    pub fn stop(&self, why: String) {
        self.stopped.get_or_init(|| why);
    }

    /// Fails if the command must stop.
    pub fn check<E: CommandError>(&self) -> Result<(), E> {
        self.stopped.get().map_or(Ok(()), |why| Err(E::found(why, "")))
    }

    pub(super) async fn begin<E>(session: &impl Session<E>, purpose: Maintenance) -> Result<Self, E> {
        session.note("pausing the durable children on all nodes");
        session.begin(purpose).await
    }

    /// Ends the maintenance only if the maintenance is still a lease.
    pub(super) async fn end_lease<E>(&self, session: &impl Session<E>) {
        let is_lease = matches!(session.reason().await, Ok(Some(Maintenance::Backup)));
        if !is_lease {
            return;
        }

        let ended = session.end(Some(self.pause.token)).await;
        if ended.is_err() {
            session.warn("the maintenance could not be ended, and ends by itself within a minute");
        }
    }

    /// Repeats `copy` of the hub's kinds until the returned digest is still the store's. No child has then changed since
    /// the copy read that child.
    pub(super) async fn until_unchanged<T, E: CommandError, F: Future<Output = Result<(T, u64), E>>>(
        &self,
        session: &impl Session<E>,
        mut copy: impl FnMut(Vec<String>) -> F,
    ) -> Result<T, E> {
        // The inbox may have got its first message since the pause began.
        let mut kinds = session.children().kinds().await?;
        for _ in 0..COPIES {
            match copy(kinds.clone()).await {
                Ok((copied, digest)) => {
                    kinds = session.children().kinds().await?;
                    if self.digest(session, &kinds).await? == digest {
                        return Ok(copied);
                    }
                }
                // A child has changed while its rows were read.
                Err(error) if error.is(ErrorKind::Overloaded) => {}
                Err(error) => return Err(error),
            }

            self.check::<E>()?;
            session.note("some children have changed meanwhile, so all are copied again");
        }

        Err(E::found(
            "children keep changing during the maintenance",
            "stop any import, and any other cluster that uses this store",
        ))
    }

    async fn digest<E: CommandError>(&self, session: &impl Session<E>, kinds: &[String]) -> Result<u64, E> {
        let mut pages = Pages::of(kinds);
        let mut count = session.progress("verified");
        let mut digest = 0_u64;
        while let Some((_, page)) = pages.next(session.children()).await? {
            count(page.ids.len());
            self.check::<E>()?;
            digest = digest.wrapping_add(page.digest);
        }

        Ok(digest)
    }
}

/// Backs up a store without snapshots. `copy` reads the given kinds, and returns a backup with its digest.
pub async fn back_up<T, E: CommandError, F: Future<Output = Result<(T, u64), E>>>(
    session: &impl Session<E>,
    copy: impl FnMut(Vec<String>) -> F,
) -> Result<T, E> {
    let held = Held::begin(session, Maintenance::Backup).await?;
    let backup = session.renewing(&held, held.until_unchanged(session, copy)).await;
    held.end_lease(session).await;
    backup
}
