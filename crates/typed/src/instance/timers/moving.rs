//! The form in which named timers travel to a successor.
//!
//! Each conversion to another node's clock delays a timer by the flight of one message. So a timer remembers its due
//! time on the nodes that it has passed, and a return to one of them undoes the delays since.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::driver::Belongings;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use sync_wrapper::SyncWrapper;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::named::{Named, Sends, Trail};
use crate::child::codec;
use crate::child::moment;
use crate::child::unread;
use crate::child::{Child, ChildError};
use crate::instance::background::Event;
use crate::observe::witness::Topic;
use crate::{Context, State};

const MAX_TRAIL: usize = 8;

/// A timer's name, due time on the sender's clock, message and trail.
type PackedTimer = (SmolStr, u64, Bytes, Trail);

/// The content of [`Belongings::timers`]. Other releases read this type.
#[derive(Serialize, Deserialize)]
struct Packed {
    clock: u64,
    /// In the order of firing.
    pending: Vec<PackedTimer>,
    /// The timers from `start` that have ended.
    #[serde(rename = "used")]
    ended: Vec<SmolStr>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    intervals: Vec<(PackedTimer, Duration)>,
    /// The intervals whose period is the one that `start` has set. The successor's `start` may change these periods.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    as_started: Vec<SmolStr>,
}

/// A predecessor's timer.
pub(crate) struct CarriedTimer {
    /// The due time on this node's clock.
    at: Time,
    period: Option<Duration>,
    has_period_of_start: bool,
    message: Bytes,
    /// The shift of the moments in the message.
    clock_offset: i64,
    /// Ends with the predecessor's clock.
    trail: Trail,
}

/// Identifies this node's clock. The seed is random, since a restarted node may have the same name and boot.
fn clock_id<C: Child>(ctx: &Context<C>) -> u64 {
    let node = &ctx.hub().shared().node;
    xxh3_64_with_seed(node.member.node.as_str().as_bytes(), node.map_seed ^ node.member.boot.0)
}

pub(super) fn unfit(name: &str, error: &ChildError) -> ChildError {
    ChildError::new(format!("the message of its timer `{name}` cannot move: {error}"))
}

/// Returns no bytes if there is nothing to say, unless `is_needed` is set.
pub(crate) fn pack<C: Child>(ctx: &mut Context<C>, is_needed: bool) -> Result<Bytes, ChildError> {
    let clock = clock_id(ctx);
    let mut none = Named::default();
    let named = ctx
        .background
        .as_mut()
        .and_then(|background| background.timers.named.as_deref_mut());
    let Named { held, start_periods } = named.unwrap_or(&mut none);
    if held.open.is_empty() && held.from_start.is_empty() && !is_needed {
        return Ok(Bytes::new());
    }

    let mut order = Vec::from_iter(held.open.iter().map(|(name, timer)| (timer.at, timer.number, name.clone())));
    order.sort_unstable();

    let mut packed = Packed {
        clock,
        pending: Vec::new(),
        ended: held.ended().cloned().collect(),
        intervals: Vec::new(),
        as_started: Vec::new(),
    };
    for (at, _, name) in order {
        let Some(timer) = held.open.get_mut(&name) else { continue };
        let with = |message| (name.clone(), at.0, message, timer.trail.clone());
        match &mut timer.sends {
            Sends::Once(event) => {
                let Event::Message(message) = event.get_mut() else { continue };
                let message = State::encoded(&*message, C::ENCODING).map_err(|error| unfit(&name, &error))?;
                packed.pending.push(with(message.into_bytes()));
            }
            Sends::Every { period, encoded, .. } => {
                packed.intervals.push((with(encoded.clone()), *period));
                if start_periods.get(&name) == Some(period) {
                    packed.as_started.push(name);
                }
            }
        }
    }

    Ok(codec::encode_named(&packed, State::MAX_LEN)?)
}

/// The predecessor's timers by name. A timer that has ended has no value.
pub(crate) fn decode(belongings: &Belongings) -> Result<Vec<(SmolStr, Option<CarriedTimer>)>, ChildError> {
    if belongings.timers.is_empty() {
        return Ok(Vec::new());
    }

    let Packed { clock, pending, ended, intervals, as_started } = codec::decode_state(&belongings.timers)?;
    let as_started = BTreeSet::from_iter(as_started);
    let clock_offset = belongings.clock_offset();
    let carried = |(name, due, message, mut trail): PackedTimer, period| {
        trail.push((clock, due));
        let at = belongings.local_time(Time(due));
        let has_period_of_start = as_started.contains(&name);
        (name, Some(CarriedTimer { at, period, has_period_of_start, message, clock_offset, trail }))
    };

    let ended = ended.into_iter().map(|name| (name, None));
    let pending = pending.into_iter().map(|timer| carried(timer, None));
    let intervals = intervals.into_iter().map(|(timer, period)| carried(timer, Some(period)));
    Ok(ended.chain(pending).chain(intervals).collect())
}

/// Ends this instance's timer of that name, or replaces it with the predecessor's.
pub(crate) fn inherit<C: Child>(
    ctx: &mut Context<C>,
    name: SmolStr,
    timer: Option<CarriedTimer>,
) -> Result<(), ChildError> {
    let Some(CarriedTimer { mut at, mut period, has_period_of_start, message, clock_offset, mut trail }) = timer else {
        ctx.timers().remove_named(&name);
        return Ok(());
    };

    let here = clock_id(ctx);
    if let Some(visit) = trail.iter().position(|(clock, _)| *clock == here) {
        let (_, due_here) = trail[visit];
        at = at.min(Time(due_here));
        trail.truncate(visit);
    } else if trail.len() > MAX_TRAIL {
        trail.remove(0);
    }

    let own_period = ctx
        .timers()
        .named
        .as_ref()
        .and_then(|named| named.start_periods.get(&name).copied());
    if has_period_of_start
        && let Some((old, new)) = period.zip(own_period)
        && old != new
    {
        // The new period counts from the last tick, so frequent releases cannot put a tick off for ever.
        at = Time::ZERO + (at + new).since(Time::ZERO + old);
        period = Some(new);
        trail.clear();
    }

    let decoded = moment::shift(clock_offset, || codec::decode_request(&message, C::__MESSAGES))
        .map_err(|error| unfit(&name, &error.into()))?;
    let decoded: C::Message = unread::take(ctx, decoded, "a timer's message");
    let sends = match period {
        None => Sends::Once(SyncWrapper::new(Event::Message(decoded))),
        Some(period) => {
            // Each tick decodes the message anew, so its bytes need the shifted moments.
            let (shifted, has_moments) = moment::detect(|| codec::encode_state(&decoded, C::ENCODING));
            let encoded = if has_moments {
                shifted.map_err(|error| unfit(&name, &error.into()))?
            } else {
                message
            };
            Sends::every(period, &encoded)
        }
    };

    let left = at.since(ctx.node_time());
    let timers = ctx.timers();
    timers
        .narrator
        .note_on(Topic::Timer(left), format_args!("inherits timer {name:?}, due in {left:?}"));
    timers.set_named(name, at, sends, trail);
    Ok(())
}

/// A deadline counts even if the successor's `start` sets its name again, because its time is lost.
pub(crate) fn lost_without_handover<C: Child>(ctx: &Context<C>) -> usize {
    let Some(named) = ctx.named_timers() else { return 0 };
    let deadlines = named.open.values().filter(|timer| timer.is_deadline());
    let intervals = named.made_later().filter(|(_, timer)| !timer.is_deadline());
    deadlines.count() + intervals.count()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `UPDATE_GOLDEN=1` rewrites the file, which is right only for a protocol version that no release speaks.
    fn check_fixture(file: &str, as_started: Vec<SmolStr>) -> Vec<(SmolStr, Option<CarriedTimer>)> {
        let timer = |name: &str| (SmolStr::new(name), 5, Bytes::from_static(b"m"), vec![(2, 3)]);
        let period = Duration::from_millis(1_500);
        let packed = Packed {
            clock: 1,
            pending: vec![timer("close")],
            ended: vec!["load".into()],
            intervals: vec![(timer("tick"), period)],
            as_started,
        };
        let written = codec::encode_named(&packed, State::MAX_LEN).unwrap();

        let path = &format!("{}/tests/fixtures/{file}", env!("CARGO_MANIFEST_DIR"));
        if std::env::var_os("UPDATE_GOLDEN").is_some() {
            std::fs::write(path, &written).unwrap();
        }
        let mut belongings = Belongings::default();
        belongings.timers = std::fs::read(path).unwrap().into();
        assert_eq!(belongings.timers, written);

        let entries = decode(&belongings).unwrap();
        let periods = entries
            .iter()
            .map(|(name, timer)| (name.as_str(), timer.as_ref().map(|it| it.period)));
        assert_eq!(Vec::from_iter(periods), [("load", None), ("close", Some(None)), ("tick", Some(Some(period)))]);
        entries
    }

    #[test]
    fn packed_timers_match_the_fixtures() {
        for (file, as_started) in [("timers-9.bin", vec![]), ("timers-11.bin", vec![SmolStr::new("tick")])] {
            let entries = check_fixture(file, as_started.clone()).into_iter();
            let of_start = entries.filter(|(_, timer)| timer.as_ref().is_some_and(|it| it.has_period_of_start));
            assert_eq!(Vec::from_iter(of_start.map(|(name, _)| name)), as_started);
        }
    }

    #[test]
    fn the_previous_release_reads_packed_timers() {
        #[derive(Deserialize)]
        struct Previous {
            intervals: Vec<(PackedTimer, Duration)>,
        }

        let previous: Previous = codec::decode_state(include_bytes!("../../../tests/fixtures/timers-11.bin")).unwrap();
        assert_eq!(previous.intervals.len(), 1);
    }
}
