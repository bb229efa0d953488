//! Open changes of metadata. A change waits until this node is up to date, and its answer until all members have the
//! change. So a change that begins after that answer gets a higher version, on any member.

use alloc::collections::{BTreeMap, BTreeSet};
use core::time::Duration;

use crate::children::requests::RequestNumber;
use crate::config::limits;
use crate::driver::{Effect, Reply};
use crate::id::{ChildId, RequestId};
use crate::metadata::{MetadataChange, MetadataError};
use crate::registry::{Dot, Key};
use crate::site::Site;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::time::Time;
use crate::wire::protocol::{Phase, VersionedMetadata};

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct OpenChange {
    caller: RequestId,
    key: Key,
    deadline: Time,
    stage: Stage,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage {
    Requested(MetadataChange),
    /// This node did not know the child, and has asked all members to acknowledge operation `op`. Each acknowledgement
    /// follows the starts that its sender has made.
    Probed {
        change: MetadataChange,
        op: u64,
    },
    /// This node has changed the start `dot`, and last broadcast its metadata as operation `op`.
    Applied {
        dot: Dot,
        op: u64,
        /// Whether the hub had another member at the first broadcast.
        had_peers: bool,
    },
}

/// The open changes, at most [`limits::OPEN_REQUESTS`]. Each is either queued or sent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct MetadataChanges {
    open: BTreeMap<RequestNumber, OpenChange>,
    queued: BTreeSet<RequestNumber>,
    /// The changes that wait for acknowledgements, by operation.
    sent: BTreeMap<u64, RequestNumber>,
    /// For each child, the latest open change that has probed.
    last_probed: BTreeMap<Key, u64>,
    deadlines: BTreeSet<(Time, RequestNumber)>,
}

/// Why this node cannot change a child's metadata, however long a request waits.
fn refusal(site: &Site, key: &Key) -> Option<MetadataError> {
    // A child serves until it has moved, and can ask no other node. The leave waits for the acknowledgements.
    if site.refuses_requests() && site.registry.own_row(key).is_none() {
        return Some(MetadataError::Leaving);
    }
    (site.phase != Phase::Joining && site.quorum().is_locked()).then(|| MetadataError::Locked(site.config().id.clone()))
}

impl OpenChange {
    /// The start to change, and its metadata with this change.
    fn decide(&self, site: &Site) -> Result<(Dot, VersionedMetadata), MetadataError> {
        let start = site.registry.winner(&self.key);
        let not_found = || MetadataError::NotFound(self.key.id.clone());
        match &self.stage {
            Stage::Requested(change) | Stage::Probed { change, .. } => {
                if let Some(error) = refusal(site, &self.key) {
                    return Err(error);
                }

                let start = start.ok_or_else(not_found)?;
                Ok((start.dot, start.metadata_after(change, &site.me.node)?))
            }
            Stage::Applied { dot, .. } => {
                let metadata = site.registry.start(&self.key, *dot).and_then(|start| start.metadata());
                Ok((*dot, VersionedMetadata::clone(metadata.ok_or_else(not_found)?)))
            }
        }
    }
}

impl MetadataChanges {
    pub(crate) fn is_empty(&self) -> bool {
        invariant!(self.open.len() == self.queued.len() + self.sent.len(), "a change is neither queued nor sent");
        self.open.is_empty()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadlines.first().map(|(deadline, _)| *deadline)
    }

    pub(crate) fn open(
        &mut self,
        step: &mut Step<'_>,
        caller: RequestId,
        id: &ChildId,
        change: MetadataChange,
        timeout: Duration,
    ) {
        if self.open.len() >= limits::OPEN_REQUESTS {
            let reply = Reply::MetadataChanged(Err(MetadataError::Busy(step.hub.clone())));
            return step.fx.push(Effect::Reply { id: caller, reply });
        }

        let number = self.open.last_key_value().map_or(0, |(last, _)| last + 1);
        let deadline = step.now + timeout;
        self.open
            .insert(number, OpenChange { caller, key: Key::new(id), deadline, stage: Stage::Requested(change) });
        self.queued.insert(number);
        self.deadlines.insert((deadline, number));
    }

    /// Whether the first queued change can be sent or refused now.
    pub(crate) fn can_proceed(&self, site: &Site) -> bool {
        let Some(first) = self.queued.first().and_then(|number| self.open.get(number)) else { return false };
        refusal(site, &first.key).is_some() || (site.phase != Phase::Joining && !site.is_stale(&first.key))
    }

    /// Refuses or broadcasts the first queued change. Returns the metadata that the registry must merge.
    pub(crate) fn proceed(
        &mut self,
        step: &mut Step<'_>,
        site: &Site,
        outbox: &mut Outbox,
    ) -> Option<(Key, Dot, VersionedMetadata)> {
        let number = self.queued.pop_first()?;
        let open = self.open.get_mut(&number)?;
        let decided = open.decide(site);

        // A change must not overtake an earlier one that waits for its probe.
        let must_probe = matches!(decided, Err(MetadataError::NotFound(_))) || self.last_probed.contains_key(&open.key);
        if let Stage::Requested(change) = &open.stage
            && must_probe
            && site.phase == Phase::Ready
        {
            let op = outbox.probe(Phase::Ready);
            self.last_probed.insert(open.key.clone(), number);
            open.stage = Stage::Probed { change: change.clone(), op };
            self.sent.insert(op, number);
            return None;
        }

        let (dot, metadata) = decided.map_err(|error| self.answer(step, number, |_| Err(error))).ok()?;

        // A request that has changed nothing needs no broadcast, and leaves the metadata in its spec.
        if metadata.floor == 0 && metadata.entries.iter().all(|entry| entry.version == 0) {
            self.answer(step, number, |_| Ok(()));
            return None;
        }

        let open = self.open.get_mut(&number)?;
        outbox.advance_op();
        outbox.add_metadata(&site.registry, &open.key.id, dot, metadata.clone().into());
        let had_peers =
            matches!(open.stage, Stage::Applied { had_peers: true, .. }) || site.view_peers().next().is_some();
        open.stage = Stage::Applied { dot, op: outbox.op(), had_peers };
        self.sent.insert(outbox.op(), number);
        Some((open.key.clone(), dot, metadata))
    }

    /// Queues the sent changes again. A new stream omits those changes, yet its acknowledgement would cover them.
    pub(crate) fn send_again(&mut self) {
        self.queued.extend(core::mem::take(&mut self.sent).into_values());
    }

    /// The oldest operation that waits for acknowledgements.
    pub(crate) fn awaited_op(&self) -> Option<u64> {
        self.sent.keys().next().copied()
    }

    /// Answers the change of the [awaited](Self::awaited_op) operation, or queues it again after its probe.
    pub(crate) fn confirm(&mut self, step: &mut Step<'_>, site: &Site) {
        let Some((_, number)) = self.sent.pop_first() else { return };
        if self
            .open
            .get(&number)
            .is_some_and(|open| matches!(open.stage, Stage::Probed { .. }))
        {
            self.queued.insert(number);
            return;
        }

        // A leaving node that has lost all members has the only copy of the change, and is about to end.
        let is_cut_off = site.phase == Phase::Leaving && site.view_peers().next().is_none();
        self.answer(step, number, |open| match open.stage {
            Stage::Applied { had_peers: true, .. } if is_cut_off => Err(MetadataError::Unconfirmed(open.key.id)),
            Stage::Applied { dot, .. } if site.registry.start(&open.key, dot).is_some() => Ok(()),
            _ => Err(MetadataError::NotFound(open.key.id)),
        });
    }

    /// Fails up to `most` changes whose deadlines are not after `now`.
    pub(crate) fn expire(&mut self, step: &mut Step<'_>, site: &Site, now: Time, most: usize) {
        for _ in 0..most {
            let Some(&(_, number)) = self.deadlines.first().filter(|(deadline, _)| *deadline <= now) else { return };
            self.answer(step, number, |open| match open.stage {
                Stage::Requested(_) | Stage::Probed { .. } => {
                    Err(refusal(site, &open.key).unwrap_or_else(|| MetadataError::Busy(site.config().id.clone())))
                }
                Stage::Applied { .. } => Err(MetadataError::Unconfirmed(open.key.id)),
            });
        }
    }

    fn answer(
        &mut self,
        step: &mut Step<'_>,
        number: RequestNumber,
        result: impl FnOnce(OpenChange) -> Result<(), MetadataError>,
    ) {
        let Some(open) = self.open.remove(&number) else { return };
        self.queued.remove(&number);
        self.deadlines.remove(&(open.deadline, number));
        if self.last_probed.get(&open.key) == Some(&number) {
            self.last_probed.remove(&open.key);
        }

        if let Stage::Applied { op, .. } | Stage::Probed { op, .. } = open.stage {
            self.sent.remove(&op);
        }
        step.fx
            .push(Effect::Reply { id: open.caller, reply: Reply::MetadataChanged(result(open)) });
    }
}
