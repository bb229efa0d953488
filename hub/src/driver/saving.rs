//! What hubs have declared goes to a store, in parts, while the driver goes on with its work.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::id::HubId;
use process_hub_core::saved::{SavedPart, Saving};
use process_hub_core::{Hub, Node, Time};
use tokio::sync::oneshot;

use crate::error::SaveError;
use crate::runtime::AnyRuntime;
use crate::saved::{Outcome, Store};

/// A hub is saved no more often than this, and than four times as long as it takes.
const EVERY: Duration = Duration::from_secs(1);
/// How long a part that was handed back waits.
const AGAIN: Duration = Duration::from_millis(20);
/// After how long without headway an operator is told.
const HANGS: Duration = Duration::from_secs(10);
/// The making of parts may take one part in so many of the driver's time.
const SHARE: u32 = 5;

type Answer = oneshot::Sender<Result<(), SaveError>>;

/// Saves the hubs of one node.
pub(super) struct Saver {
    store: Store,
    hubs: BTreeMap<HubId, Kept>,
    /// Hubs of which not all was restored: what is left of it is not to be replaced.
    spoiled: BTreeSet<HubId>,
}

#[derive(Default)]
struct Kept {
    /// What was saved last, by its print.
    print: Option<u64>,
    under_way: Option<UnderWay>,
    /// When it is to be looked at.
    due: Time,
    /// Since when the store makes no headway with it, and whether that was told.
    held_up: Option<Time>,
    told: bool,
    /// How long the giving away took of what is not known to be written yet.
    given_in: Option<Duration>,
    /// When it was saved last, in milliseconds since 1970, and how long that took.
    last: (u64, Duration),
    failures: u64,
    /// Since when something has changed that is not saved.
    changed: Option<Time>,
    /// Callers that wait for a save that has yet to begin.
    next_callers: Vec<Answer>,
    /// Callers that wait for the save that began last.
    callers: Vec<Answer>,
}

/// How the saving of a hub goes.
#[cfg_attr(not(feature = "metrics"), allow(dead_code, reason = "read for metrics alone"))]
pub(super) struct Saves {
    /// When it was saved last, in milliseconds since 1970; 0 if it never was in this life of the node.
    pub(super) last_ms: u64,
    /// How long that took.
    pub(super) took: Duration,
    /// For how long a change has waited to be saved.
    pub(super) unsaved: Duration,
    pub(super) failures: u64,
}

struct UnderWay {
    print: u64,
    saving: Saving,
    began: Time,
    /// A part that there was no room for.
    waits: Option<Box<SavedPart>>,
}

/// What has become of a part.
enum Given {
    Taken,
    NoRoom,
    /// There was none left.
    All,
}

impl Saver {
    pub(super) fn new(store: Store) -> Self {
        Self { store, hubs: BTreeMap::new(), spoiled: BTreeSet::new() }
    }

    /// How the saving of a hub goes; `None` where it is not saved.
    #[cfg_attr(not(feature = "metrics"), allow(dead_code, reason = "for metrics alone"))]
    pub(super) fn saves(&self, hub: &HubId, now: Time) -> Option<Saves> {
        let Kept { last: (last_ms, took), failures, changed, .. } = self.hubs.get(hub)?;
        let unsaved = changed.map_or(Duration::ZERO, |since| now.since(since));
        Some(Saves { last_ms: *last_ms, took: *took, unsaved, failures: *failures })
    }

    /// What an earlier life has saved of a hub.
    pub(super) fn load(&self, hub: &HubId) -> Vec<SavedPart> {
        self.store.0.load(hub)
    }

    /// What was saved of it could not be restored in whole.
    pub(super) fn mark_unrestored(&mut self, hub: HubId) {
        self.spoiled.insert(hub);
    }

    /// All that was saved is restored: from here on this hub is saved. False if it could not be restored.
    pub(super) fn open(&mut self, hub: HubId) -> bool {
        let whole = !self.spoiled.contains(&hub);
        if whole {
            self.hubs.entry(hub).or_default();
        }
        whole
    }

    /// Answers once a save that begins after this is written.
    pub(super) fn save_now(&mut self, now: Time, hub: HubId, answer: Answer) {
        let Some(kept) = self.hubs.get_mut(&hub) else { return drop(answer.send(Err(SaveError::NoStore(hub)))) };
        if kept.under_way.is_none() && kept.callers.is_empty() && kept.next_callers.is_empty() {
            kept.due = now;
        }
        kept.next_callers.push(answer);
    }

    /// When there is something to do.
    pub(super) fn next_due(&self) -> Option<Time> {
        self.hubs.values().map(|kept| kept.due).min()
    }

    /// Does what is due: at most one part a hub.
    pub(super) fn save_due_parts(&mut self, node: &Node, runtime: &AnyRuntime) {
        let now = runtime.now();
        if self.next_due().is_none_or(|due| due > now) {
            return;
        }
        self.hubs.retain(|id, _| node.hub(id).is_some());
        for (id, kept) in self.hubs.iter_mut().filter(|(_, kept)| kept.due <= now) {
            let Some(hub) = node.hub(id) else { continue };
            let mut outcome = self.store.0.outcome(id);
            kept.check(self.store.0.outcome(id), runtime);
            if let Some(pause) = kept.answer_callers(outcome) {
                kept.due = now + pause;
                kept.watch(id, outcome, now);
                continue;
            }
            kept.due = match kept.begin(hub, &self.store, now) {
                false => now + EVERY,
                true => match kept.give(hub, &self.store) {
                    Given::NoRoom => {
                        outcome = Outcome::Pending;
                        now + AGAIN
                    }
                    Given::Taken => now + runtime.now().since(now) * SHARE,
                    Given::All => now + EVERY.max(kept.end(now) * 4),
                },
            };
            let awaited = !kept.callers.is_empty() || !kept.next_callers.is_empty();
            if awaited && kept.under_way.is_none() {
                kept.due = now + AGAIN;
            }
            kept.watch(id, outcome, now);
        }
    }

    /// Saves what has changed since it was saved last, as the node ends, and waits for all of it to be written; until then,
    /// and no longer.
    pub(super) async fn finish(mut self, node: &Node, runtime: &AnyRuntime, until: Time) {
        for (id, kept) in &mut self.hubs {
            let Some(hub) = node.hub(id) else { continue };
            while !kept.is_kept(hub, &self.store, runtime.now()) {
                if runtime.now() >= until {
                    tracing::error!(hub = %id, "the last changes are not saved, for the disk is too slow, full or lost: if all nodes end now, they come back without these");
                    break;
                }
                runtime.sleep_until(runtime.now() + AGAIN).await;
            }
        }
    }
}

impl Kept {
    /// Answers the callers whose save is written. Returns a pause if no further save may begin yet.
    fn answer_callers(&mut self, outcome: Outcome) -> Option<Duration> {
        self.callers.retain(|caller| !caller.is_closed());
        self.next_callers.retain(|caller| !caller.is_closed());
        match outcome {
            _ if self.under_way.is_some() => return None,
            Outcome::Pending if !self.callers.is_empty() => return Some(AGAIN),
            // A disk that fails is tried at the usual pace.
            Outcome::Lost if !self.callers.is_empty() => {
                self.next_callers.append(&mut self.callers);
                return Some(EVERY);
            }
            Outcome::Written => self.callers.drain(..).for_each(|caller| drop(caller.send(Ok(())))),
            Outcome::Pending | Outcome::Lost => {}
        }
        self.callers.append(&mut self.next_callers);
        None
    }

    /// Takes note of what has become of the last saving.
    fn check(&mut self, outcome: Outcome, runtime: &AnyRuntime) {
        if outcome == Outcome::Pending || self.under_way.is_some() {
            return;
        }
        let Some(took) = self.given_in.take() else { return };
        if outcome == Outcome::Written {
            self.last = (runtime.wall_clock_ms(), took);
            self.changed = None;
        } else {
            self.failures += 1;
        }
    }

    /// Whether it is being saved, which begins if anything has changed.
    fn begin(&mut self, hub: &Hub, store: &Store, now: Time) -> bool {
        if self.under_way.is_some() {
            return true;
        }
        // Only now: what is lost while it is given away is to be done again as a whole.
        if store.0.outcome(&hub.config().id) == Outcome::Lost {
            self.print = None;
        }
        let print = hub.saved_print();
        if self.print != Some(print) {
            self.changed.get_or_insert(now);
            self.under_way = Some(UnderWay { print, saving: hub.begin_saving(), began: now, waits: None });
        }
        self.under_way.is_some()
    }

    /// Tells of a store that hangs, which cannot do so itself, and of its coming back.
    fn watch(&mut self, hub: &HubId, outcome: Outcome, now: Time) {
        if outcome != Outcome::Pending {
            self.held_up = None;
            if outcome == Outcome::Written && std::mem::take(&mut self.told) {
                tracing::info!(%hub, "the hub is saved again");
            }
            return;
        }
        if now.since(*self.held_up.get_or_insert(now)) < HANGS {
            return;
        }
        // The next saving waits for four times as long as this one takes: hours, if a disk that hangs counted.
        if let Some(under_way) = &mut self.under_way {
            under_way.began = now;
        }
        if !std::mem::replace(&mut self.told, true) {
            tracing::error!(%hub, "the hub is not saved: its disk has hung, or been too slow, for ten seconds");
        }
    }

    /// Gives the next part away.
    fn give(&mut self, hub: &Hub, store: &Store) -> Given {
        let Some(UnderWay { saving, waits, .. }) = &mut self.under_way else { return Given::All };
        let waited = waits.take();
        let makes_headway = waited.is_some();
        let Some(part) = waited.or_else(|| hub.save_part(saving).map(Box::new)) else { return Given::All };
        match store.0.save(part) {
            Ok(()) => {
                self.held_up = self.held_up.filter(|_| !makes_headway);
                Given::Taken
            }
            Err(part) => {
                *waits = Some(part);
                Given::NoRoom
            }
        }
    }

    /// Gives away as much as there is room for. Whether all that it is now is given away and written.
    fn is_kept(&mut self, hub: &Hub, store: &Store, now: Time) -> bool {
        // What was begun is finished first: then it is known whether anything has changed since.
        for _ in 0..2 {
            if !self.begin(hub, store, now) {
                return store.0.outcome(&hub.config().id) == Outcome::Written;
            }
            loop {
                match self.give(hub, store) {
                    Given::Taken => {}
                    Given::NoRoom => return false,
                    Given::All => break,
                }
            }
            self.end(now);
        }
        false
    }

    /// All of it is given away. Returns how long that took.
    fn end(&mut self, now: Time) -> Duration {
        let Some(UnderWay { print, began, .. }) = self.under_way.take() else { return Duration::ZERO };
        self.print = Some(print);
        let took = now.since(began);
        self.given_in = Some(took);
        took
    }
}
