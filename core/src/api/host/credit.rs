//! How many casts a node may accept for a remote child without awaiting their confirmation.
//!
//! A confirmation reports the room in the child's mailbox. Two of them show how many messages the child has handled in
//! between. The credit never exceeds the room, and grows only with that progress. So casts on credit keep no other
//! sender waiting for long, even if several nodes count on the same room.

use core::time::Duration;

use crate::config::limits;
use crate::time::Time;

/// How long a report of room is trusted.
const LIFETIME: Duration = Duration::from_millis(250);

/// The credit is this many times the child's recent progress.
const GROWTH: u32 = 4;

const MAX_CASTS: u32 = 512;

/// A node's credit with one child.
#[derive(Clone, Copy, Debug, Default)]
pub struct Credit {
    /// The room that was reported last, and when that report expires.
    room: u32,
    expires_at: Time,
    /// The casts on credit since that report.
    spent: u32,
    granted: u32,
    bytes_left: usize,
}

impl Credit {
    /// Records that a cast has entered the mailbox behind all casts on credit, and has left this much room.
    pub fn renew(&mut self, now: Time, room: u32) {
        let entered = self.spent + 1;
        let handled = room.saturating_add(entered).saturating_sub(self.room);
        // Several senders get their confirmations together, and only the first shows the progress.
        let unspent = self.granted - self.spent;

        let earned = if now < self.expires_at {
            handled.saturating_mul(GROWTH).max(unspent)
        } else {
            0
        };
        let granted = earned.min(room).min(MAX_CASTS);
        *self = Self { room, expires_at: now + LIFETIME, spent: 0, granted, bytes_left: limits::CHUNK };
    }

    /// Takes the credit for a cast of this size. Returns false if the cast must await its confirmation.
    pub fn spend(&mut self, now: Time, bytes: usize) -> bool {
        if now >= self.expires_at || self.spent == self.granted || bytes > self.bytes_left {
            return false;
        }

        self.spent += 1;
        self.bytes_left -= bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Renews the credit, and returns how many casts of `bytes` it allows.
    fn round(credit: &mut Credit, now: Time, room: u32, bytes: usize) -> usize {
        credit.renew(now, room);
        (0..).take_while(|_| credit.spend(now, bytes)).count()
    }

    #[test]
    fn credit_grows_while_the_child_keeps_up() {
        let mut credit = Credit::default();
        let rounds = [(); 7].map(|()| round(&mut credit, Time::ZERO, 500, 1));
        assert_eq!(rounds, [0, 4, 20, 84, 340, 500, 500]);
        assert_eq!(round(&mut credit, Time::ZERO, 100_000, 1), MAX_CASTS as usize);
        assert_eq!(round(&mut credit, Time::ZERO, 100_000, limits::CHUNK / 3), 3);
    }

    #[test]
    fn a_second_senders_confirmation_keeps_the_credit() {
        let mut credit = Credit::default();
        let rounds = [(); 4].map(|()| {
            credit.renew(Time::ZERO, 500);
            round(&mut credit, Time::ZERO, 500, 1)
        });
        assert_eq!(rounds, [4, 20, 84, 340]);
    }

    #[test]
    fn a_child_that_handles_nothing_gives_no_credit() {
        let mut credit = Credit::default();
        let rounds = [500, 499, 498].map(|room| round(&mut credit, Time::ZERO, room, 1));
        assert_eq!(rounds, [0, 0, 0]);
    }

    #[test]
    fn an_old_report_gives_no_credit() {
        let mut credit = Credit::default();
        credit.renew(Time::ZERO, 500);
        credit.renew(Time::ZERO, 500);
        assert!(credit.spend(Time::ZERO, 1));
        assert!(!credit.spend(Time::ZERO + LIFETIME, 1));
        assert_eq!(round(&mut credit, Time::ZERO + LIFETIME, 500, 1), 0);
    }
}
