//! Timers with a name, which can follow their child to its next instance.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::__private::Held;
use process_hub_core::__private::compact::CompactMap;
use process_hub_core::Time;
use smol_str::SmolStr;
use sync_wrapper::SyncWrapper;

use super::{MIN_PERIOD, TimerKind, Timers, to_next_tick};
use crate::child::codec;
use crate::instance::background::Event;
use crate::observe::witness::Topic;
use crate::{Child, ChildError, Context};

/// The clocks of the nodes that a timer has passed, oldest first: the id of each, and the due time in its microseconds.
pub(super) type Trail = Vec<(u64, u64)>;

pub(crate) type NamedTimers<M> = Held<SmolStr, NamedTimer<M>>;

pub(super) struct Named<M> {
    pub(super) held: NamedTimers<M>,
    /// The periods that the instance has set before it served.
    pub(super) start_periods: CompactMap<SmolStr, Duration>,
}

impl<M> Default for Named<M> {
    fn default() -> Self {
        Self { held: Held::default(), start_periods: CompactMap::default() }
    }
}

pub(crate) struct NamedTimer<M> {
    pub(super) at: Time,
    pub(super) number: u64,
    pub(super) sends: Sends<M>,
    pub(super) trail: Trail,
}

pub(super) enum Sends<M> {
    Once(SyncWrapper<M>),
    /// A message need not be `Clone`, so each tick decodes its own.
    Every {
        period: Duration,
        encoded: Bytes,
        decode: fn(&[u8]) -> M,
    },
}

impl<C: Child> Sends<Event<C>> {
    pub(super) fn every(period: Duration, encoded: &[u8]) -> Self {
        let decode = |encoded: &[u8]| match codec::decode_request(encoded, C::__MESSAGES) {
            Ok(decoded) => Event::Message(decoded.value),
            Err(error) => Event::Run(Box::new(move |_, ctx: &mut Context<C>| {
                ctx.fail(ChildError::new(format!("the message of an interval cannot be decoded: {error}")));
            })),
        };

        // The message may lie in a larger buffer, which it would keep alive.
        let encoded = Bytes::copy_from_slice(encoded);
        Self::Every { period: period.max(MIN_PERIOD), encoded, decode }
    }
}

impl<M> NamedTimer<M> {
    pub(super) fn is_deadline(&self) -> bool {
        matches!(self.sends, Sends::Once(_))
    }
}

impl<M> Timers<M> {
    pub(super) fn set_named(&mut self, name: SmolStr, at: Time, sends: Sends<M>, trail: Trail) {
        self.remove_named(&name);
        let number = self.insert(at, TimerKind::Named(name.as_str().into())).number;
        let timer = NamedTimer { at, number, sends, trail };
        self.named.get_or_insert_default().held.open.insert(name, timer);
    }

    pub(super) fn remove_named(&mut self, name: &str) -> Option<Sends<M>> {
        let timer = self.named.as_mut()?.held.open.remove(name)?;
        self.due.remove(&(timer.at, timer.number));
        if let Some(index) = &mut self.index {
            index.0.remove(&timer.number);
        }
        Some(timer.sends)
    }

    /// Returns the message of a timer that has just left `due`, and schedules the next tick of an interval.
    pub(super) fn fire_named(&mut self, name: Box<str>, now: Time) -> Option<M> {
        let timer = self.named.as_mut()?.held.open.get_mut(&*name)?;
        let Sends::Every { period, encoded, decode } = &timer.sends else {
            let Sends::Once(message) = self.remove_named(&name)? else { return None };
            return Some(message.into_inner());
        };
        let message = decode(encoded);

        let ahead = to_next_tick(timer.at, *period, now);
        timer.at += ahead;
        for (_, due) in &mut timer.trail {
            *due = (Time(*due) + ahead).0;
        }

        let NamedTimer { at, number, .. } = *timer;
        self.schedule(at, number, TimerKind::Named(name));
        Some(message)
    }
}

/// # Named timers
impl<C: Child> Context<C> {
    /// Sends `message` to this child once, after `span`. Replaces a pending timer of this name.
    ///
    /// In a hub with handover the timer follows the child, and keeps its deadline. If a state is handed over, the
    /// successor's [`Child::start`] neither restarts the timer, nor revives one that the predecessor's `start` has set. A
    /// pending timer keeps an idle child alive. A restart or a crash ends the timer.
    #[cfg_attr(not(doctest), doc = include_str!("../../examples/set_timer.md"))]
    pub fn set_timer(&mut self, name: impl AsRef<str>, span: Duration, message: C::Message) {
        let name = name.as_ref();
        self.timers()
            .narrator
            .note_on(Topic::Timer(span), format_args!("sets timer {name:?} for {span:?}"));
        self.set_named_timer(name, span, Sends::Once(SyncWrapper::new(Event::Message(message))));
    }

    /// Like [`Context::set_timer`], but sends `message` every `period`, first after one period, until
    /// [`Context::cancel_timer`]. A move does not begin the period again. If a successor's [`Child::start`] sets another
    /// period, as in a new release, that period counts from the last tick. A different period from a later callback stays.
    ///
    /// Periods missed because the child was busy or moving are skipped. A period below 1 ms counts as 1 ms. The timer
    /// keeps no idle child alive. If `message` cannot be encoded and decoded, the instance fails.
    pub fn set_interval(&mut self, name: impl AsRef<str>, period: Duration, message: C::Message) {
        let name = name.as_ref();
        let encoded = match codec::encode_state(&message, C::ENCODING) {
            Ok(encoded) => encoded,
            Err(error) => return self.fail(super::moving::unfit(name, &error.into())),
        };

        self.timers()
            .narrator
            .note_on(Topic::Timer(period), format_args!("sets timer {name:?} for every {period:?}"));
        self.set_named_timer(name, period.max(MIN_PERIOD), Sends::every(period, &encoded));
    }

    fn set_named_timer(&mut self, name: &str, span: Duration, sends: Sends<Event<C>>) {
        let name = SmolStr::new(name);
        let at = self.node_time() + span;
        let is_starting = self.is_starting();
        let timers = self.timers();
        if is_starting {
            let named = timers.named.get_or_insert_default();
            named.held.from_start.insert(name.clone());
            match &sends {
                Sends::Every { period, .. } => named.start_periods.insert(name.clone(), *period),
                Sends::Once(_) => named.start_periods.remove(&name),
            };
        }
        timers.set_named(name, at, sends, Trail::new());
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
        Some(self.named_timers()?.open.get(name)?.at.since(self.node_time()))
    }

    /// Whether a timer of [`Context::set_timer`] is pending.
    pub(crate) fn has_deadline(&self) -> bool {
        self.named_timers()
            .is_some_and(|named| named.open.values().any(NamedTimer::is_deadline))
    }

    pub(crate) fn named_timers(&self) -> Option<&NamedTimers<Event<C>>> {
        Some(&self.background.as_ref()?.timers.named.as_ref()?.held)
    }
}
