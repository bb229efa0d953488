//! Saves the list of children that each hub should run to the store, part by part, between the driver's other work.

use std::collections::BTreeSet;
use std::time::Duration;

use litemap::LiteMap;
use process_hub_core::__private::host::saves::{File, MIN_SAVE_PAUSE, pause_after};
use process_hub_core::id::HubId;
use process_hub_core::saved::{SavedPart, Saving, apply_changes};
use process_hub_core::{Hub, Node, Time};
use tokio::sync::oneshot;

use crate::runtime::AnyRuntime;
use crate::saved::{Outcome, Store};
use crate::shared::error::SaveError;

/// The delay before retrying a part that the store had no room for.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// After each part, the saver pauses for this multiple of the time that the part took, to limit its share of the
/// driver's time.
const PAUSE_FACTOR: u32 = 5;

pub(super) type Answer = oneshot::Sender<Result<(), SaveError>>;

/// Saves the hubs of one node.
pub(crate) struct Saver {
    store: Store,
    hubs: LiteMap<HubId, HubSaveState>,
    /// Hubs that were not restored completely. Their saved data must not be overwritten.
    unrestored: BTreeSet<HubId>,
}

#[derive(Default)]
struct HubSaveState {
    /// The fingerprint of the data that was saved last.
    fingerprint: Option<u64>,
    active_save: Option<ActiveSave>,
    /// The last save, if the store can append changes to it.
    last_saving: Option<Saving>,
    /// When the saver next checks this hub.
    due_at: Time,
    /// The time since which the store has made no progress with this hub. `hang_logged` is true once the hang has been
    /// logged.
    stalled_since: Option<Time>,
    hang_logged: bool,
    /// How long it took to pass the last save to the store. `None` once its outcome is known.
    submit_duration: Option<Duration>,
    /// When the hub was last saved, in milliseconds since 1970, and how long that took.
    last_save: (u64, Duration),
    failures: u64,
    /// When the oldest unsaved change was noticed.
    dirty_since: Option<Time>,
    /// Callers that wait for a save that has yet to begin.
    next_save_callers: Vec<Answer>,
    /// Callers that wait for the save that began last.
    callers: Vec<Answer>,
}

/// Statistics on the saves of one hub.
#[cfg_attr(not(feature = "metrics"), allow(dead_code, reason = "read for metrics alone"))]
pub(crate) struct SaveStats {
    /// When the hub was last saved, in milliseconds since 1970; 0 if this incarnation has not saved it.
    pub(crate) last_ms: u64,
    /// How long the last save took.
    pub(crate) last_duration: Duration,
    /// For how long a change has waited to be saved.
    pub(crate) unsaved_for: Duration,
    pub(crate) failures: u64,
}

struct ActiveSave {
    fingerprint: u64,
    saving: Saving,
    started_at: Time,
    /// A part that the store had no room for, to be retried.
    pending_part: Option<Box<SavedPart>>,
}

/// The result of offering the next part to the store.
enum PartOfferResult {
    Taken,
    NoRoom,
    /// No part was left: the store has the whole save.
    Complete,
}

impl Saver {
    pub(crate) fn new(store: Store) -> Self {
        Self { store, hubs: LiteMap::new(), unrestored: BTreeSet::new() }
    }

    /// Statistics on the saves of `hub`; `None` if it is not being saved.
    pub(crate) fn stats(&self, hub: &HubId, now: Time) -> Option<SaveStats> {
        let HubSaveState { last_save: (last_ms, took), failures, dirty_since: changed, .. } = self.hubs.get(hub)?;
        let unsaved = changed.map_or(Duration::ZERO, |since| now.since(since));
        Some(SaveStats {
            last_ms: *last_ms,
            last_duration: *took,
            unsaved_for: unsaved,
            failures: *failures,
        })
    }

    /// Loads the parts that an earlier incarnation saved for `hub`.
    pub(crate) fn load(&self, hub: &HubId) -> Vec<SavedPart> {
        apply_changes(self.store.0.load(hub))
    }

    /// Records that the saved data of `hub` could not be restored completely.
    pub(crate) fn set_unrestored(&mut self, hub: HubId) {
        self.unrestored.insert(hub);
    }

    /// Whether the restore of `hub` has failed.
    pub(crate) fn is_unrestored(&self, hub: &HubId) -> bool {
        self.unrestored.contains(hub)
    }

    /// Starts saving `hub` after its restore. Returns false, and never saves it, if the restore failed.
    pub(crate) fn open(&mut self, hub: HubId) -> bool {
        let whole = !self.unrestored.contains(&hub);
        if whole {
            // A hub that was open before had another registry.
            self.hubs.entry(hub).or_default().last_saving = None;
        }
        whole
    }

    /// Requests a save, and answers once a save that began after this call is written.
    pub(crate) fn save_now(&mut self, now: Time, hub: HubId, answer: Answer) {
        let Some(kept) = self.hubs.get_mut(&hub) else { return drop(answer.send(Err(SaveError::NoStore(hub)))) };
        if kept.active_save.is_none() && kept.callers.is_empty() && kept.next_save_callers.is_empty() {
            kept.due_at = now;
        }
        kept.next_save_callers.push(answer);
    }

    /// When `save_due_parts` next has work to do.
    pub(crate) fn next_due(&self) -> Option<Time> {
        self.hubs.values().map(|kept| kept.due_at).min()
    }

    /// Advances the saves that are due, by at most one part per hub.
    pub(crate) fn save_due_parts(&mut self, node: &Node, runtime: &AnyRuntime) {
        let now = runtime.now();
        if self.next_due().is_none_or(|due| due > now) {
            return;
        }

        self.hubs.retain(|id, _| node.hub(id).is_some());
        for (id, kept) in self.hubs.iter_mut().filter(|(_, kept)| kept.due_at <= now) {
            let Some(hub) = node.hub(id) else { continue };
            let mut outcome = self.store.0.outcome(id);
            kept.update_stats(self.store.0.outcome(id), runtime);

            if let Some(pause) = kept.answer_callers(outcome) {
                kept.due_at = now + pause;
                kept.log_hang(id, outcome, now);
                continue;
            }

            kept.due_at = match kept.begin(hub, &self.store, now) {
                false => now + MIN_SAVE_PAUSE,
                true => match kept.offer_part(hub, &self.store) {
                    PartOfferResult::NoRoom => {
                        outcome = Outcome::Pending;
                        now + RETRY_DELAY
                    }
                    PartOfferResult::Taken => now + runtime.now().since(now) * PAUSE_FACTOR,
                    PartOfferResult::Complete => now + pause_after(kept.end(now)),
                },
            };

            let awaited = !kept.callers.is_empty() || !kept.next_save_callers.is_empty();
            if awaited && kept.active_save.is_none() {
                kept.due_at = now + RETRY_DELAY;
            }
            kept.log_hang(id, outcome, now);
        }
    }

    /// Saves the last changes at shutdown, and waits for them to be written, at most until `until`.
    pub(crate) async fn finish(mut self, node: &Node, runtime: &AnyRuntime, until: Time) {
        for (id, kept) in self.hubs.iter_mut() {
            let Some(hub) = node.hub(id) else { continue };
            while !kept.try_flush(hub, &self.store, runtime.now()) {
                if runtime.now() >= until {
                    crate::log::error!(hub = %id, "the last changes are not saved, for the disk is too slow, full or lost: if all nodes end now, they come back without these");
                    break;
                }
                runtime.sleep_until(runtime.now() + RETRY_DELAY).await;
            }
        }
    }
}

impl HubSaveState {
    /// Answers the callers whose save is written. Returns a pause if no further save may begin yet.
    fn answer_callers(&mut self, outcome: Outcome) -> Option<Duration> {
        self.callers.retain(|caller| !caller.is_closed());
        self.next_save_callers.retain(|caller| !caller.is_closed());
        match outcome {
            _ if self.active_save.is_some() => return None,
            Outcome::Pending if !self.callers.is_empty() => return Some(RETRY_DELAY),
            // Retry a failing disk only at the usual interval.
            Outcome::Lost if !self.callers.is_empty() => {
                self.next_save_callers.append(&mut self.callers);
                return Some(MIN_SAVE_PAUSE);
            }
            Outcome::Written => {
                for caller in self.callers.drain(..) {
                    drop(caller.send(Ok(())));
                }
            }
            Outcome::Pending | Outcome::Lost => {}
        }

        self.callers.append(&mut self.next_save_callers);
        None
    }

    /// Updates the statistics once the outcome of the last save is known.
    fn update_stats(&mut self, outcome: Outcome, runtime: &AnyRuntime) {
        if outcome == Outcome::Pending || self.active_save.is_some() {
            return;
        }

        let Some(took) = self.submit_duration.take() else { return };
        if outcome == Outcome::Written {
            self.last_save = (runtime.wall_clock_ms(), took);
            self.dirty_since = None;
        } else {
            self.failures += 1;
        }
    }

    /// Begins a save if the hub has changed. Returns whether a save is in progress.
    fn begin(&mut self, hub: &Hub, store: &Store, now: Time) -> bool {
        if self.active_save.is_some() {
            return true;
        }

        // If the store has lost a save, repeat it. This is checked only between saves, since a save is repeated whole.
        if store.0.outcome(&hub.config().id) == Outcome::Lost {
            self.fingerprint = None;
            self.last_saving = None;
        }

        let fingerprint = hub.saved_print();
        if self.fingerprint != Some(fingerprint) {
            self.dirty_since.get_or_insert(now);
            let saving = match self.last_saving.take().filter(|_| store.0.appends()) {
                Some(last) => hub.begin_saving_after(&last),
                None => hub.begin_saving(),
            };
            self.active_save = Some(ActiveSave { fingerprint, saving, started_at: now, pending_part: None });
        }

        self.active_save.is_some()
    }

    /// Logs when the store hangs, which it cannot report itself, and when it recovers.
    fn log_hang(&mut self, hub: &HubId, outcome: Outcome, now: Time) {
        if outcome != Outcome::Pending {
            self.stalled_since = None;
            if outcome == Outcome::Written && std::mem::take(&mut self.hang_logged) {
                crate::log::info!(%hub, "the hub is saved again");
            }
            return;
        }

        if now.since(*self.stalled_since.get_or_insert(now)) < File::Children.hang_timeout() {
            return;
        }

        // Do not count the hang as part of this save's duration. The pause after a save is four times that duration, so
        // it could otherwise last for hours.
        if let Some(under_way) = &mut self.active_save {
            under_way.started_at = now;
        }
        if !std::mem::replace(&mut self.hang_logged, true) {
            crate::log::error!(%hub, "the hub is not saved: its disk has hung, or been too slow, for ten seconds");
        }
    }

    /// Offers the next part to the store.
    fn offer_part(&mut self, hub: &Hub, store: &Store) -> PartOfferResult {
        let Some(ActiveSave { saving, pending_part: waits, .. }) = &mut self.active_save else {
            return PartOfferResult::Complete;
        };
        let waited = waits.take();
        let makes_headway = waited.is_some();
        let Some(part) = waited.or_else(|| hub.save_part(saving).map(Box::new)) else {
            return PartOfferResult::Complete;
        };
        match store.0.save(part) {
            Ok(()) => {
                if makes_headway {
                    self.stalled_since = None;
                }
                PartOfferResult::Taken
            }
            Err(part) => {
                *waits = Some(part);
                PartOfferResult::NoRoom
            }
        }
    }

    /// Passes the store as many parts as it accepts. Returns whether the hub's current state is completely written.
    fn try_flush(&mut self, hub: &Hub, store: &Store, now: Time) -> bool {
        // Two rounds: finish the save in progress, then check whether the hub has changed since it began.
        for _ in 0..2 {
            if !self.begin(hub, store, now) {
                return store.0.outcome(&hub.config().id) == Outcome::Written;
            }

            loop {
                match self.offer_part(hub, store) {
                    PartOfferResult::Taken => {}
                    PartOfferResult::NoRoom => return false,
                    PartOfferResult::Complete => break,
                }
            }
            self.end(now);
        }

        false
    }

    /// Ends a save whose parts the store has all accepted. Returns how long it took.
    fn end(&mut self, now: Time) -> Duration {
        let Some(ActiveSave { fingerprint, saving, started_at: began, .. }) = self.active_save.take() else {
            return Duration::ZERO;
        };
        self.fingerprint = Some(fingerprint);
        self.last_saving = Some(saving);

        let took = now.since(began);
        self.submit_duration = Some(took);
        took
    }
}
