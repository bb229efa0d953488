//! Holds a hub in maintenance while a command works, and `process-hub durable maintenance`.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, OnceLock};
use std::thread;
use std::time::Duration;

use process_hub_admin::Signals;
use serde_json::Value;

use super::target::{BATCH_TIME, Target};
use super::{Progress, note, stored_kinds};
use crate::api::backup::{BeginBody, EndBody, HoldBody, MaintenanceRow, PauseRow, Reason};
use crate::args::HubArgs;
use crate::client::named::confirm_risk;
use crate::client::{At, at, print_json};
use crate::failure::{Failure, Outcome};
use crate::output::{line, warn};

/// A restore that takes over waits for longer than this before its first write, so the earlier command has stopped.
const RENEW_EVERY: Duration = Duration::from_secs(3);
/// How often the children are copied, if some change each time.
const ATTEMPTS: usize = 3;

/// A maintenance that this command holds.
pub(super) struct Held<'a> {
    hub: &'a At,
    pub(super) pause: PauseRow,
    /// Why the command no longer holds it.
    lost: Arc<OnceLock<Failure>>,
}

impl Held<'_> {
    pub(super) fn hold(&self, reason: Reason) -> Outcome {
        self.hub.post::<Value>("/maintenance/hold", &HoldBody { token: self.pause.token, reason }, BATCH_TIME).map(drop)
    }

    /// From now on a signal fails [`Held::check`] instead of ending the process. Needs the context of a runtime.
    pub(super) fn fail_on_signal(&self) {
        let (lost, mut signals) = (Arc::clone(&self.lost), Signals::new());
        tokio::spawn(async move {
            let signal = signals.next().await;
            lost.get_or_init(|| Failure::failed(format!("the command was stopped ({signal})")));
            note("stopping after the current step");
        });
    }

    /// Fails if a renewal has shown that the command no longer holds the maintenance.
    pub(super) fn check(&self) -> Outcome {
        self.lost.get().map_or(Ok(()), |failure| Err(Failure::failed(failure.message())))
    }

    /// Repeats `copy` of the hub's kinds until the digest that it returns is still the store's. No child has then
    /// changed since it was read.
    pub(super) fn until_unchanged<T>(&self, mut copy: impl FnMut(&[String]) -> Outcome<(T, u64)>) -> Outcome<T> {
        // The inbox may have got its first message since the pause began.
        let mut kinds = stored_kinds(self.hub)?.unwrap_or_else(|| self.pause.kinds.clone());
        for _ in 0..ATTEMPTS {
            match copy(&kinds) {
                Ok((copied, digest)) => {
                    kinds = stored_kinds(self.hub)?.unwrap_or(kinds);
                    if self.digest(&kinds)? == digest {
                        return Ok(copied);
                    }
                }
                Err(failure) if is_change(&failure) => {}
                Err(failure) => return Err(failure),
            }
            self.check()?;
            note("some children have changed meanwhile, so all are copied again");
        }
        Err(Failure::failed("children keep changing during the maintenance")
            .hint("stop any import, and any node of an earlier release that uses this store"))
    }

    fn digest(&self, kinds: &[String]) -> Outcome<u64> {
        let (mut progress, mut digest) = (Progress::new("verified"), 0_u64);
        for kind in kinds {
            digest = digest.wrapping_add(Target::Hub(self.hub).versions(kind, |ids| {
                progress.children += ids.len();
                progress.report();
                self.check()
            })?);
        }
        Ok(digest)
    }
}

/// Whether a copy has failed because a child changed while its rows were read.
fn is_change(failure: &Failure) -> bool {
    failure.code() == "overloaded"
}

pub(super) fn reason(hub: &At) -> Outcome<Option<Reason>> {
    Ok(hub.get::<MaintenanceRow>("/maintenance")?.reason)
}

pub(super) fn end(hub: &At, token: Option<u64>) -> Outcome {
    hub.delete::<Value>("/maintenance", &EndBody { token }, BATCH_TIME).map(drop)
}

/// Runs `work` while no node hosts durable children. A failure ends the maintenance only if it is still a lease.
pub(super) fn during<T>(hub: &At, purpose: Reason, work: impl FnOnce(&Held<'_>) -> Outcome<T>) -> Outcome<T> {
    note("pausing the durable children on all nodes");
    let pause = hub.post("/maintenance", &BeginBody { purpose }, 2 * BATCH_TIME)?;
    let held = Held { hub, pause, lost: Arc::default() };
    let outcome = thread::scope(|scope| {
        let ((_working, ended), held) = (mpsc::channel::<()>(), &held);
        scope.spawn(move || {
            while ended.recv_timeout(RENEW_EVERY) == Err(RecvTimeoutError::Timeout) {
                if let Some(failure) = held.hold(Reason::Backup).err().filter(|it| it.code() == "maintenance") {
                    held.lost.get_or_init(|| failure);
                }
            }
        });
        work(held)
    });
    let token = Some(held.pause.token);
    match outcome {
        Ok(done) if purpose == Reason::Restore => end(hub, token).map(|()| done),
        outcome => {
            if matches!(reason(hub), Ok(Some(Reason::Backup))) && end(hub, token).is_err() {
                warn("the maintenance could not be ended, and ends by itself within a minute");
            }
            outcome
        }
    }
}

pub(crate) fn maintenance(args: &HubArgs, ends: bool) -> Outcome {
    let hub = at(args)?;
    let mut reason = reason(&hub)?;
    if ends {
        if reason == Some(Reason::Moved) {
            confirm_risk(
                "the hub would go back to the old store, which lacks any calls that the new store has taken: go on \
                 only if no node has started on the new store, and start none there",
            )?;
        }
        end(&hub, None)?;
        if reason.take() == Some(Reason::Restore) {
            warn("a restore was unfinished, so only some children may have been restored");
        }
    }
    if args.client.json {
        return print_json(&MaintenanceRow { reason });
    }
    line(match reason {
        None => "no maintenance: the nodes host durable children",
        Some(Reason::Backup) => "in maintenance while a command reads the children; it ends by itself",
        Some(Reason::Restore) => "in maintenance until a restore has finished; repeat it if it has failed",
        Some(Reason::Moved) => {
            "in maintenance, because the children have moved; restart the nodes on the new store, but repeat a move that has failed, or undo it with --end"
        }
        Some(Reason::Held) => "in maintenance, because a restore holds the children; --end releases them",
    });
    Ok(())
}
