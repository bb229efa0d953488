//! Rolling restarts, and upgrades that change a host's wire encoding.

use super::Generator;
use crate::base::{HostId, MILLISECOND, SECOND, percent};
use crate::world::act::Act;
use crate::world::contract::MIN_DRAWN_TIMEOUT;

impl Generator {
    /// Has the hosts leave gracefully and restart, one by one. The next host leaves either when the previous one
    /// reports ready, or after a fixed time.
    pub(super) fn restart_all(&mut self, now: u64) {
        let order = self.shuffled_hosts();
        if self.random.coin() {
            let deadline = self.random.between(SECOND, 15 * SECOND);
            let setting = self.random.coin().then(|| self.random.below(5) as u8);
            self.busy_until = now + order.len() as u64 * 4 * SECOND;
            return self.at(now, Act::RollOut { order, deadline, setting });
        }

        self.busy_until = self.restart_in_turn(now, &order, |host| Act::Boot { host, lower: false });
    }

    /// Restarts one host or several as an orchestrator does, with time enough to leave.
    pub(super) fn restart_gracefully(&mut self, now: u64, host: HostId) {
        let deadline = 3 * MIN_DRAWN_TIMEOUT;
        let leave = match self.random.below(4) {
            0 => Act::RollOut { order: self.shuffled_hosts(), deadline, setting: None },
            1 => Act::Leave { host, deadline, hub_only: self.random.coin() },
            _ => Act::TryLeave { host, deadline, hub_only: false, guards: self.random.coin() },
        };
        self.at(now, leave);

        // A host ignores a boot while its process runs.
        for latest in [MIN_DRAWN_TIMEOUT / 2, deadline] {
            let back = now + self.random.log_between(latest / 100, latest);
            self.restart(back, host);
        }
    }

    /// Restarts a host whose name look-ups fail until `until`. Usually its peers cannot reach it either, as if it had a
    /// new address.
    pub(super) fn restart_without_dns(&mut self, now: u64, host: HostId, until: u64) {
        let until = until.max(now + self.random.between(SECOND, 6 * SECOND));
        self.at(now, Act::Crash { host, silent: false });
        self.at(now, Act::LoseNameServer { host, span: until - now });
        if self.random.chance(percent(70)) {
            self.isolate(now, host, until);
        }

        let back = now + self.random.log_between(MILLISECOND, 500 * MILLISECOND);
        self.restart(back, host);
    }

    /// Changes the encoding of one host for a while, or rolls a new encoding out host by host. A rollout that does not
    /// reach all hosts is rolled back.
    pub(super) fn upgrade(&mut self, now: u64, host: HostId, until: u64) {
        let former = self.encoding;
        let next = self.encoding.wrapping_add(if self.random.coin() { 1 } else { -1 });
        if now < self.busy_until || self.random.coin() {
            self.at(now, Act::Upgrade { host, encoding: next });
            return self.at(until, Act::Upgrade { host, encoding: former });
        }

        let mut order = self.shuffled_hosts();
        if self.random.coin() {
            order.truncate(self.random.between(1, order.len() as u64) as usize);
        }
        self.busy_until = self.restart_in_turn(now, &order, |host| Act::Upgrade { host, encoding: next });

        if order.len() == self.plan.setup.nodes {
            self.encoding = next;
        } else {
            self.busy_until =
                self.restart_in_turn(self.busy_until, &order, |host| Act::Upgrade { host, encoding: former });
        }
    }

    pub(super) fn shuffled_hosts(&mut self) -> Vec<HostId> {
        let mut order: Vec<_> = self.hosts().collect();
        self.random.shuffle(&mut order);
        order
    }

    /// Has the hosts leave one by one. Each host is restarted, by the action that `back` returns for it, before the
    /// next host leaves. Returns the time at which the sequence ends.
    fn restart_in_turn(&mut self, now: u64, order: &[HostId], back: impl Fn(HostId) -> Act) -> u64 {
        let mut at = now;
        for host in order.iter().copied() {
            let deadline = self.random.between(SECOND, 6 * SECOND);
            self.at(at, Act::Leave { host, deadline, hub_only: false });
            at += deadline + self.random.log_between(MILLISECOND, 500 * MILLISECOND);
            self.at(at, back(host));
            at += self.random.log_between(MILLISECOND, 3 * SECOND);
        }

        at
    }
}
