//! Spreads the attempts of one activity on this node over time. It is a token bucket.
//!
//! An attempt begins only after a load and a write. So its permit *reserves* a token, which the attempt spends when it
//! begins. Reserved tokens count as part of the bucket, or a slow store could pile up any number of attempts.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use process_hub_typed::core::Time;

use crate::requests::Rate;

/// The credit of a token. A rate of one attempt an hour earns `SCALE` in each microsecond.
const TOKEN: u128 = 3_600_000_000 * SCALE;
const SCALE: u128 = 1 << 20;
/// Beside one token, the bucket holds the free tokens of this span. That makes up for a late timer.
const FREE: Duration = Duration::from_millis(200);
/// Beside one token, the bucket holds the free and reserved tokens of this span. A slower store lowers the rate.
const ALL: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Throttle {
    /// The credit for each microsecond. `None` without a rate.
    speed: Option<u128>,
    /// The credit that is not reserved, at the time `at`.
    credit: u128,
    at: Time,
    reserved: usize,
}

impl Throttle {
    /// Sets the cluster's rate, of which this node has `part` in `whole`.
    pub(super) fn set_rate(&mut self, rate: Option<Rate>, part: usize, whole: usize) {
        invariant!(part <= whole, "rule 100: a node has {part} of {whole} shares");
        self.speed = rate.map(|rate| u128::from(rate.hourly()) * SCALE * part as u128 / whole as u128);
        self.add(0);
    }

    /// A new throttle gets one token, so that frequent restarts cannot starve a low rate.
    pub(super) fn advance(&mut self, now: Time) {
        match self.speed {
            Some(speed) => self.add(speed.saturating_mul(now.since(self.at).as_micros())),
            None => self.credit = TOKEN,
        }
        self.at = self.at.max(now);
    }

    pub(super) fn has_tokens(&self, tokens: usize) -> bool {
        self.speed.is_none() || self.credit >= tokens as u128 * TOKEN
    }

    /// When the next token is free. `None` if one is, or if time alone frees none.
    pub(super) fn deadline(&self) -> Option<Time> {
        let speed = self
            .speed
            .filter(|speed| *speed > 0 && self.credit < TOKEN && self.capacity() >= TOKEN)?;
        Some(self.at + Duration::from_micros(u64::try_from((TOKEN - self.credit).div_ceil(speed)).ok()?))
    }

    pub(super) fn reserve(&mut self) {
        invariant!(self.has_tokens(1), "rule 100: a permit is taken without a token: {self:?}");
        self.credit = self.credit.saturating_sub(TOKEN);
        self.reserved += 1;
    }

    /// The attempt of a reserved token begins.
    pub(super) fn spend(&mut self) {
        self.reserved -= 1;
    }

    /// A reserved token was not needed.
    pub(super) fn refund(&mut self) {
        self.reserved -= 1;
        self.add(TOKEN);
    }

    fn add(&mut self, credit: u128) {
        self.credit = self.credit.saturating_add(credit).min(self.capacity());
    }

    /// The most credit that is not reserved.
    fn capacity(&self) -> u128 {
        let of = |span: Duration| TOKEN + self.speed.unwrap_or(0) * span.as_micros();
        of(FREE).min(of(ALL).saturating_sub(self.reserved as u128 * TOKEN))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn throttle(rate: Rate, part: usize, whole: usize) -> Throttle {
        let mut throttle = Throttle::default();
        throttle.advance(Time::ZERO);
        throttle.set_rate(Some(rate), part, whole);
        throttle
    }

    /// Takes each token as soon as it is free, and returns their number.
    fn take_until(throttle: &mut Throttle, end_ms: u64, spends: bool) -> usize {
        let mut taken = 0;
        loop {
            while throttle.has_tokens(1) {
                throttle.reserve();
                taken += 1;
                if spends {
                    throttle.spend();
                }
            }

            let Some(at) = throttle.deadline().filter(|at| *at <= Time::from_millis(end_ms)) else { return taken };
            throttle.advance(at);
        }
    }

    #[test]
    fn the_shares_add_up_to_the_rate_and_one_attempt_for_each_node() {
        let taken = [128, 96, 32].map(|part| take_until(&mut throttle(Rate::per_second(50), part, 256), 60_001, true));
        assert_eq!(taken, [1_501, 1_126, 376]);
        assert_eq!(take_until(&mut throttle(Rate::per_hour(1), 1, 4), 8 * 3_600_000, true), 3);
    }

    #[test]
    fn neither_a_quiet_day_nor_a_stalled_store_saves_up_a_flood() {
        let mut rested = throttle(Rate::per_second(50), 1, 1);
        rested.advance(Time::from_millis(86_400_000));
        assert_eq!(take_until(&mut rested, 86_400_000, true), 11);
        assert_eq!(take_until(&mut throttle(Rate::per_second(50), 1, 1), 60_000, false), 51);
    }

    #[test]
    fn an_unused_token_returns_and_the_highest_rate_does_not_overflow() {
        let mut slow = throttle(Rate::per_hour(1), 1, 1);
        assert_eq!(take_until(&mut slow, 0, false), 1);
        slow.refund();
        assert!(slow.has_tokens(1));

        let mut fast = throttle(Rate::per_second(u64::MAX), 48 * 256, 48 * 256);
        fast.advance(Time(u64::MAX));
        assert!(fast.has_tokens(1_000_000));
    }
}
