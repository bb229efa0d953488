//! The form in which named timers travel to a successor.
//!
//! Each conversion to another node's clock delays a timer by the flight of one message. So a timer remembers its due
//! time on the nodes that it has passed, and a return to one of them undoes the delays since.

use std::time::Duration;

use bytes::Bytes;
use process_hub_core::Time;
use process_hub_core::driver::Belongings;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::named::{NamedTimers, Sends, Trail};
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
}

/// A predecessor's timer.
pub(crate) struct CarriedTimer {
    /// The due time on this node's clock.
    at: Time,
    period: Option<Duration>,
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
pub(crate) fn pack<C: Child>(ctx: &Context<C>, is_needed: bool) -> Result<Bytes, ChildError> {
    let none = NamedTimers::default();
    let named = ctx.named_timers().unwrap_or(&none);
    if named.open.is_empty() && named.from_start.is_empty() && !is_needed {
        return Ok(Bytes::new());
    }

    let mut timers = Vec::from_iter(&named.open);
    timers.sort_unstable_by_key(|(_, timer)| (timer.at, timer.number));

    let mut packed = Packed {
        clock: clock_id(ctx),
        pending: Vec::new(),
        ended: named.ended().cloned().collect(),
        intervals: Vec::new(),
    };
    for (name, timer) in timers {
        let with = |message| (name.clone(), timer.at.0, message, timer.trail.clone());
        match &timer.sends {
            Sends::Once(Event::Message(message)) => {
                let message = State::encoded(message, C::ENCODING).map_err(|error| unfit(name, &error))?;
                packed.pending.push(with(message.into_bytes()));
            }
            Sends::Every { period, encoded, .. } => packed.intervals.push((with(encoded.clone()), *period)),
            Sends::Once(_) => {}
        }
    }

    Ok(codec::encode_named(&packed, State::MAX_LEN)?)
}

/// The predecessor's timers by name. A timer that has ended has no value.
pub(crate) fn decode(belongings: &Belongings) -> Result<Vec<(SmolStr, Option<CarriedTimer>)>, ChildError> {
    if belongings.timers.is_empty() {
        return Ok(Vec::new());
    }

    let Packed { clock, pending, ended, intervals } = codec::decode_state(&belongings.timers)?;
    let carried = |(name, due, message, mut trail): PackedTimer, period| {
        trail.push((clock, due));
        let at = belongings.local_time(Time(due));
        (name, Some(CarriedTimer { at, period, message, clock_offset: belongings.clock_offset(), trail }))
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
    let Some(CarriedTimer { mut at, period, message, clock_offset, mut trail }) = timer else {
        ctx.timers().remove_named(&name);
        return Ok(());
    };

    let decoded = moment::shift(clock_offset, || codec::decode_request(&message, C::__MESSAGES))
        .map_err(|error| unfit(&name, &error.into()))?;
    let decoded: C::Message = unread::take(ctx, decoded, "a timer's message");
    let sends = match period {
        None => Sends::Once(Event::Message(decoded)),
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

    let here = clock_id(ctx);
    if let Some(visit) = trail.iter().position(|(clock, _)| *clock == here) {
        let (_, due_here) = trail[visit];
        at = at.min(Time(due_here));
        trail.truncate(visit);
    } else if trail.len() > MAX_TRAIL {
        trail.remove(0);
    }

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
    #[test]
    fn packed_timers_match_the_fixture() {
        let timer = |name: &str| (SmolStr::new(name), 5, Bytes::from_static(b"m"), vec![(2, 3)]);
        let period = Duration::from_millis(1_500);
        let packed = Packed {
            clock: 1,
            pending: vec![timer("close")],
            ended: vec!["load".into()],
            intervals: vec![(timer("tick"), period)],
        };
        let written = codec::encode_named(&packed, State::MAX_LEN).unwrap();

        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/timers-9.bin");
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
    }
}
