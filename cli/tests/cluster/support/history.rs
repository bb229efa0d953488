//! Checks that the callers' history of a counter is consistent with one instance running at a time.
//!
//! Every addition has a unique amount, so a returned value reveals which additions the instance had already applied. An
//! instance's answers form a chain that starts at zero. An addition whose answer was lost may appear anywhere in one
//! chain, or in none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// One addition to a counter.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Addition {
    /// The amount added, which is unique among the additions to this counter.
    pub(crate) amount: i64,
    /// When the caller sent the request, relative to the start of the run. `done` is when it got an answer or gave up.
    pub(crate) asked: Duration,
    pub(crate) done: Duration,
    /// The counter's value after this addition, or `None` if the call was not answered.
    pub(crate) value: Option<i64>,
}

/// The additions that one instance answered, in the order in which it applied them.
pub(crate) type Chain = Vec<Addition>;

/// The maximum number of unanswered additions that the checker considers between two answered ones.
const UNANSWERED: usize = 3;
/// A slow counter may apply more in a row, after their callers have timed out. So the checker also considers any
/// combination of the last few that were unanswered for at least [`TIMED_OUT`].
const BACKLOG: usize = 16;
const TIMED_OUT: Duration = Duration::from_secs(1);

/// Splits a counter's additions into one chain per instance.
///
/// # Errors
/// If an answer cannot be explained, an addition counts twice, or a chain contradicts the real-time order of the calls.
pub(crate) fn chains(additions: &[Addition]) -> Result<Vec<Chain>, String> {
    let answered: BTreeMap<i64, Addition> = additions
        .iter()
        .filter_map(|addition| Some((addition.value?, *addition)))
        .collect();
    if answered.len() != additions.iter().filter(|addition| addition.value.is_some()).count() {
        return Err("two additions were answered with one count".to_owned());
    }

    let mut lost: BTreeSet<i64> = additions
        .iter()
        .filter(|addition| addition.value.is_none())
        .map(|addition| addition.amount)
        .collect();

    // Maps each value to the answered values that directly follow it.
    let mut next: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
    for (value, addition) in &answered {
        let before = value - addition.amount;
        let found = origin(before, &answered, &lost, UNANSWERED)
            .or_else(|| origin(before, &answered, &backlog(additions, &lost, addition.done), BACKLOG));
        let Some((from, between)) = found else {
            return Err(format!("{addition:?}: nothing adds up to {before}"));
        };
        for amount in between {
            lost.remove(&amount);
        }
        next.entry(from).or_default().push(*value);
    }

    let mut chains = Vec::new();
    for first in next.get(&0).into_iter().flatten() {
        let mut chain = vec![answered[first]];
        let mut at = *first;
        while let Some(after) = next.get(&at) {
            let [one] = after[..] else { return Err(format!("two instances counted on from {at}: to {after:?}")) };
            chain.push(answered[&one]);
            at = one;
        }

        in_order(&chain)?;
        chains.push(chain);
    }

    Ok(chains)
}

/// The last [`BACKLOG`] of the `lost` amounts that were sent before `time` and timed out.
fn backlog(additions: &[Addition], lost: &BTreeSet<i64>, time: Duration) -> BTreeSet<i64> {
    let timed_out = additions
        .iter()
        .rev()
        .filter(|it| it.asked <= time && it.done - it.asked >= TIMED_OUT);
    timed_out
        .map(|it| it.amount)
        .filter(|amount| lost.contains(amount))
        .take(BACKLOG)
        .collect()
}

/// Finds the fewest `lost` amounts (additions that got no answer) whose sum leads to `count` from zero or from a value
/// that a call returned. Returns that starting value and the amounts, at most `limit` of them.
fn origin(
    count: i64,
    answered: &BTreeMap<i64, Addition>,
    lost: &BTreeSet<i64>,
    limit: usize,
) -> Option<(i64, Vec<i64>)> {
    let known = |value: i64| value == 0 || answered.contains_key(&value);
    if known(count) {
        return Some((count, Vec::new()));
    }

    (1..=limit).find_map(|most| {
        let mut found = None;
        subsets(lost, count, most, &mut Vec::new(), &mut |rest, taken| {
            if found.is_none() && known(rest) {
                found = Some((rest, taken.to_vec()));
            }
            found.is_some()
        });

        found
    })
}

/// Calls `stop` with `count` minus each subset of `most` amounts from `lost`, until `stop` returns true.
fn subsets(
    lost: &BTreeSet<i64>,
    count: i64,
    most: usize,
    taken: &mut Vec<i64>,
    stop: &mut impl FnMut(i64, &[i64]) -> bool,
) -> bool {
    if most == 0 {
        return stop(count, taken);
    }

    let above = taken.last().map_or(0, |last| last + 1);
    for amount in lost.range(above..=count.max(above)) {
        taken.push(*amount);
        let over = subsets(lost, count - amount, most - 1, taken, stop);
        taken.pop();
        if over {
            return true;
        }
    }

    false
}

/// Checks real-time order: an addition answered before another was sent must precede it in the chain.
fn in_order(chain: &Chain) -> Result<(), String> {
    let mut latest = Duration::ZERO;
    for addition in chain {
        if addition.done < latest {
            return Err(format!("{addition:?} was answered before one that it counts was asked for at {latest:?}"));
        }
        latest = latest.max(addition.asked);
    }

    Ok(())
}

/// Checks that no instance answered a call that was sent after a later instance had already answered.
///
/// # Errors
/// If two instances answered alternately, which means that both ran at the same time.
pub(crate) fn one_at_a_time(chains: &[Chain]) -> Result<(), String> {
    let precedes = |one: &Chain, other: &Chain| {
        let done = one.iter().map(|addition| addition.done).min();
        let asked = other.iter().map(|addition| addition.asked).max();
        done < asked
    };

    for (at, one) in chains.iter().enumerate() {
        for other in &chains[at + 1..] {
            if precedes(one, other) && precedes(other, one) {
                let ends = |chain: &Chain| (chain.first().copied(), chain.last().copied());
                return Err(format!("two instances took turns: {:?} and {:?}", ends(one), ends(other)));
            }
        }
    }

    Ok(())
}
