//! Limits on unauthenticated connections ("strangers"): in total, per address, and per second.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_core::Time;

use crate::options::LinkLimits;
use crate::transport::Peer;

/// The back-off of an address after its first failed handshake. It doubles with each further failure.
const PENALTY: Duration = Duration::from_millis(100);
/// The longest back-off, and how long a failure is remembered after its back-off ends.
const PENALTY_MAX: Duration = Duration::from_secs(10);
/// The most addresses whose failures are remembered.
const PENALTIES: usize = 1_024;

/// Counts and limits the connections that have not authenticated yet.
#[derive(Clone, Debug)]
pub(crate) struct Admission(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    limits: LinkLimits,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    strangers: usize,
    by_ip: HashMap<IpAddr, usize>,
    by_network: HashMap<IpAddr, Share>,
    penalties: HashMap<IpAddr, Penalty>,
    // The start of the current one-second window, and the connections accepted in it.
    since: Option<Time>,
    accepted: u32,
}

/// How much of the connection limits one network (an IPv6 /64, or an IPv4 address) is using. A network may use only
/// half of each limit, because one IPv6 host can use countless addresses. That is still more than a single address may
/// use, because a network may contain a whole cluster.
#[derive(Clone, Copy, Debug, Default)]
struct Share {
    strangers: usize,
    /// Connections accepted in the current one-second window.
    accepted: u32,
}

#[derive(Clone, Copy, Debug)]
struct Penalty {
    until: Time,
    failures: u32,
}

/// The slot of one unauthenticated connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Ticket {
    admission: Admission,
    ip: Option<IpAddr>,
    /// The start of the rate window in which the connection was admitted.
    since: Option<Time>,
}

impl Admission {
    pub(crate) fn new(limits: LinkLimits) -> Self {
        Self(Arc::new(Inner { limits, state: Mutex::default() }))
    }

    /// Admits a new connection, unless that would exceed a limit.
    pub(crate) fn admit(&self, now: Time, peer: &Peer) -> Option<Ticket> {
        // Loopback is exempt from the limits per address: all local processes share it, and a local attacker could do
        // worse anyway.
        let ip = peer.ip.filter(|ip| !ip.is_loopback());
        let limits = &self.0.limits;
        let mut state = self.state();
        state.turn(now);
        // Check the limits per address first, so that a rejected address does not use up the shared rate.
        if let Some(ip) = ip {
            if state.is_waiting(now, ip) || state.by_ip.get(&ip).copied().unwrap_or_default() >= limits.strangers_per_ip
            {
                return None;
            }
            let share = state.by_network.get(&Peer::network(ip)).copied().unwrap_or_default();
            let half = (limits.strangers.div_ceil(2), limits.accepts_per_second.div_ceil(2));
            if share.strangers >= half.0 || share.accepted >= half.1 {
                return None;
            }
        }
        if state.accepted >= limits.accepts_per_second || state.strangers >= limits.strangers {
            return None;
        }
        if let Some(ip) = ip {
            *state.by_ip.entry(ip).or_default() += 1;
            let share = state.by_network.entry(Peer::network(ip)).or_default();
            share.strangers += 1;
            share.accepted += 1;
        }
        state.strangers += 1;
        state.accepted += 1;
        Some(Ticket { admission: self.clone(), ip, since: state.since })
    }

    /// Whether the peer's address is in back-off after a failed handshake.
    pub(crate) fn is_waiting(&self, now: Time, peer: &Peer) -> bool {
        peer.ip.is_some_and(|ip| self.state().is_waiting(now, ip))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn is_waiting(&self, now: Time, ip: IpAddr) -> bool {
        self.penalties.get(&ip).is_some_and(|penalty| penalty.until > now)
    }

    /// Starts a new rate window once a second has passed.
    fn turn(&mut self, now: Time) {
        if self.since.is_none_or(|since| now.since(since) >= Duration::from_secs(1)) {
            self.since = Some(now);
            self.accepted = 0;
            self.by_network.retain(|_, share| {
                share.accepted = 0;
                share.strangers > 0
            });
        }
    }
}

impl Ticket {
    /// Refunds the rate budget of a connection that closed without sending anything, since it cost almost nothing.
    pub(crate) fn hung_up(&self) {
        let mut state = self.admission.state();
        if state.since != self.since {
            return;
        }
        state.accepted = state.accepted.saturating_sub(1);
        if let Some(share) = self.ip.and_then(|ip| state.by_network.get_mut(&Peer::network(ip))) {
            share.accepted = share.accepted.saturating_sub(1);
        }
    }

    /// Records a failed handshake. The address is rejected until its back-off ends.
    pub(crate) fn failed(&self, now: Time) {
        let Some(ip) = self.ip else { return };
        let mut state = self.admission.state();
        state.penalties.retain(|_, penalty| now.since(penalty.until) < PENALTY_MAX);
        let failures = state.penalties.get(&ip).map_or(0, |penalty| penalty.failures);
        let wait = PENALTY.saturating_mul(1 << failures.min(10)).min(PENALTY_MAX);
        if state.penalties.len() < PENALTIES || failures > 0 {
            state.penalties.insert(ip, Penalty { until: now + wait, failures: failures + 1 });
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        let mut state = self.admission.state();
        state.strangers = state.strangers.saturating_sub(1);
        let Some(ip) = self.ip else { return };
        if let Some(share) = state.by_network.get_mut(&Peer::network(ip)) {
            share.strangers = share.strangers.saturating_sub(1);
        }
        if let Some(count) = state.by_ip.get_mut(&ip) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                state.by_ip.remove(&ip);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use process_hub_core::id::Addr;

    use super::*;

    fn peer(last: u8) -> Peer {
        let ip = IpAddr::from(Ipv4Addr::new(10, 0, 0, last));
        Peer { addr: Addr::new(format!("{ip}:1")), ip: Some(ip) }
    }

    #[test]
    fn total_and_per_address_limits_apply() {
        let admission = Admission::new(LinkLimits { strangers: 3, strangers_per_ip: 2, ..LinkLimits::default() });
        let now = Time::ZERO;
        let first = admission.admit(now, &peer(1)).unwrap();
        let _second = admission.admit(now, &peer(1)).unwrap();
        assert!(admission.admit(now, &peer(1)).is_none(), "two from one address");
        let _third = admission.admit(now, &peer(2)).unwrap();
        assert!(admission.admit(now, &peer(3)).is_none(), "three in all");
        drop(first);
        assert!(admission.admit(now, &peer(1)).is_some());
    }

    #[test]
    fn loopback_skips_only_the_address_limit() {
        let admission = Admission::new(LinkLimits { strangers: 3, strangers_per_ip: 1, ..LinkLimits::default() });
        let local = Peer { addr: Addr::new("127.0.0.1:1"), ip: Some(Ipv4Addr::LOCALHOST.into()) };
        let tickets: Vec<_> = (0..4).filter_map(|_| admission.admit(Time::ZERO, &local)).collect();
        assert_eq!(tickets.len(), 3);
    }

    #[test]
    fn accept_rate_is_limited_per_second() {
        let admission = Admission::new(LinkLimits { accepts_per_second: 2, ..LinkLimits::default() });
        let admitted = |at, from| admission.admit(Time::from_millis(at), &peer(from)).is_some();
        assert_eq!([admitted(0, 1), admitted(10, 2), admitted(20, 3), admitted(1_001, 3)], [true, true, false, true]);
    }

    /// A host with a whole IPv6 network must not shut out others by using a new address for each connection.
    #[test]
    fn one_network_gets_half_of_each_limit() {
        let from = |network: u16, host: u16| {
            let ip = Ipv6Addr::new(0x2001, 0xdb8, 0, network, 0, 0, 0, host).into();
            Peer { addr: Addr::new("there"), ip: Some(ip) }
        };
        for limits in [
            LinkLimits { strangers: 20, ..LinkLimits::default() },
            LinkLimits { accepts_per_second: 20, ..LinkLimits::default() },
        ] {
            let admission = Admission::new(limits);
            let admit =
                |network| (0..100).filter_map(|host| admission.admit(Time::ZERO, &from(network, host))).collect();
            let tickets: [Vec<_>; 3] = [1, 2, 3].map(admit);
            assert_eq!(tickets.each_ref().map(Vec::len), [10, 10, 0]);
            drop(tickets);
            assert!(admission.admit(Time::from_millis(1_000), &from(1, 0)).is_some());
        }
    }

    #[test]
    fn back_off_grows_with_each_failed_handshake() {
        let admission = Admission::new(LinkLimits::default());
        let at = Time::from_millis;
        admission.admit(at(0), &peer(1)).unwrap().failed(at(0));
        assert!(admission.admit(at(99), &peer(1)).is_none());
        admission.admit(at(100), &peer(1)).unwrap().failed(at(100));
        assert!(admission.admit(at(299), &peer(1)).is_none());
        assert!(admission.admit(at(299), &peer(2)).is_some(), "others do not wait");
        assert!(admission.admit(at(301), &peer(1)).is_some());
    }

    /// Addresses that repeatedly connect and hang up must not use up the limit on accepts per second, which all
    /// addresses share.
    #[test]
    fn silent_connections_use_no_rate() {
        let admission = Admission::new(LinkLimits { accepts_per_second: 4, ..LinkLimits::default() });
        let at = Time::from_millis;
        for from in (0..100).map(|number| 1 + number % 2) {
            admission.admit(at(0), &peer(from)).unwrap().hung_up();
        }
        let early: Vec<_> = (3..9).filter_map(|from| admission.admit(at(0), &peer(from))).collect();
        assert_eq!(early.len(), 4);
        let _late: Vec<_> = (3..9).filter_map(|from| admission.admit(at(1_000), &peer(from))).collect();
        early.iter().for_each(Ticket::hung_up);
        assert!(
            admission.admit(at(1_001), &peer(9)).is_none(),
            "a ticket from the previous second must not be refunded now"
        );
    }

    /// An address that keeps connecting during its back-off must not use up the limit on accepts per second, which all
    /// addresses share.
    #[test]
    fn penalised_addresses_use_no_rate() {
        let admission = Admission::new(LinkLimits { accepts_per_second: 5, ..LinkLimits::default() });
        let now = Time::from_millis(1);
        admission.admit(now, &peer(1)).unwrap().failed(now);
        for _ in 0..100 {
            assert!(admission.admit(now, &peer(1)).is_none());
        }
        assert!(admission.admit(now, &peer(2)).is_some(), "another address is shut out");
    }
}
