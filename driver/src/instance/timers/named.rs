//! Timers with a name, which can follow their child to its next instance.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::Time;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{TimerKind, Timers};
use crate::instance::background::Event;
use crate::{Child, Context};

const MAX_USED_NAMES: usize = 256;

/// The names that a child has ever set. A successor's `start` must not bring their timers back.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct UsedNames(pub(super) BTreeSet<SmolStr>);

impl UsedNames {
    pub(super) fn insert(&mut self, name: &SmolStr) {
        if !self.may_contain(name) {
            self.0.insert(name.clone());
        }
    }

    /// Once the set is full, every name counts as used.
    pub(super) fn may_contain(&self, name: &str) -> bool {
        self.0.len() >= MAX_USED_NAMES || self.0.contains(name)
    }
}

/// The clocks of the nodes that a timer has passed, oldest first: the id of each, and the due time in its microseconds.
pub(super) type Trail = Vec<(u64, u64)>;

pub(super) struct NamedTimer<M> {
    pub(super) at: Time,
    pub(super) number: u64,
    pub(super) message: M,
    pub(super) trail: Trail,
}

pub(super) struct NamedTimers<M> {
    pub(super) pending: BTreeMap<SmolStr, NamedTimer<M>>,
    pub(super) used: UsedNames,
}

impl<M> Timers<M> {
    pub(super) fn named_mut(&mut self) -> &mut NamedTimers<M> {
        self.named
            .get_or_insert_with(|| Box::new(NamedTimers { pending: BTreeMap::new(), used: UsedNames::default() }))
    }

    pub(super) fn set_named(&mut self, name: SmolStr, at: Time, message: M, trail: Trail) {
        self.remove_named(&name);
        let number = self.insert(at, TimerKind::Named(name.as_str().into())).number;
        let named = self.named_mut();
        named.used.insert(&name);
        named.pending.insert(name, NamedTimer { at, number, message, trail });
    }

    pub(super) fn remove_named(&mut self, name: &str) -> Option<M> {
        let timer = self.named.as_mut()?.pending.remove(name)?;
        self.due.remove(&(timer.at, timer.number));
        if let Some(index) = &mut self.index {
            index.0.remove(&timer.number);
        }
        Some(timer.message)
    }
}

impl<C: Child> Context<C> {
    /// Sends `message` to this child once, after `span`. Replaces a pending timer of this name.
    ///
    /// In a hub with handover the timer follows the child, and keeps its deadline. If the successor's [`Child::start`]
    /// sets the name again, that has no effect, even after the timer has fired or was cancelled. A pending timer keeps an
    /// idle child alive. A restart or a crash ends the timer.
    pub fn set_timer(&mut self, name: impl AsRef<str>, span: Duration, message: C::Message) {
        let name = SmolStr::new(name);
        let at = self.now() + span;
        let timers = self.timers();
        timers.narrator.note(format_args!("sets timer {name:?} for {span:?}"));
        timers.set_named(name, at, Event::Message(message), Trail::new());
    }

    /// Cancels a named timer, even if it is due. Returns whether the timer was pending.
    pub fn cancel_timer(&mut self, name: impl AsRef<str>) -> bool {
        let (Some(background), name) = (&mut self.background, name.as_ref()) else { return false };
        background.timers.narrator.note(format_args!("cancels timer {name:?}"));
        background.timers.remove_named(name).is_some()
    }

    /// The time until a named timer fires: zero if the timer is due, and `None` unless it is pending.
    #[must_use]
    pub fn time_left(&self, name: impl AsRef<str>) -> Option<Duration> {
        let name: &str = name.as_ref();
        Some(self.named_timers()?.pending.get(name)?.at.since(self.now()))
    }

    pub(crate) fn named_timer_count(&self) -> usize {
        self.named_timers().map_or(0, |named| named.pending.len())
    }

    pub(super) fn named_timers(&self) -> Option<&NamedTimers<Event<C>>> {
        self.background.as_ref()?.timers.named.as_deref()
    }
}
