//! Limits on unauthenticated connections ("strangers"): in total, per address, and per second.
//!
//! A failed handshake does not count against its address. Behind a proxy, members share that address with health checks
//! and with misconfigured nodes.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_core::Time;
use tokio::sync::oneshot;

use crate::links::transport::Peer;
use crate::shared::options::LinkLimits;

/// A connection that has not authenticated for this long gives its slot to a new one, if no other slot is free.
const EVICT_AFTER: Duration = Duration::from_secs(1);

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
    /// By the number of the ticket, and so from the oldest to the newest.
    unauthenticated: BTreeMap<u64, Unauthenticated>,
    tickets: u64,
    // The start of the current one-second window, and the connections accepted in it.
    window_started_at: Option<Time>,
    accepted: u32,
    accepted_by_network: BTreeMap<IpAddr, u32>,
}

#[derive(Debug)]
struct Unauthenticated {
    ip: Option<IpAddr>,
    admitted_at: Time,
    /// Dropping this completes the connection's [`Eviction`].
    _slot: oneshot::Sender<()>,
}

/// The slot of one unauthenticated connection. Dropping it frees the slot.
#[derive(Debug)]
pub(crate) struct Ticket {
    admission: Admission,
    number: u64,
    network: Option<IpAddr>,
    /// The start of the rate window in which the connection was admitted.
    window_started_at: Option<Time>,
}

/// Completes when a connection has lost its slot, and must be closed.
pub(crate) type Eviction = oneshot::Receiver<()>;

impl Admission {
    pub(crate) fn new(limits: LinkLimits) -> Self {
        Self(Arc::new(Inner { limits, state: Mutex::default() }))
    }

    /// Admits a new connection, or returns the name of the limit that it would exceed.
    ///
    /// A network (an IPv6 /64, or an IPv4 address) may use only half of each total, because one IPv6 host can use
    /// countless addresses. That is still more than one address may use, because a network may hold a whole cluster.
    pub(crate) fn admit(&self, now: Time, peer: &Peer) -> Result<(Ticket, Eviction), &'static str> {
        // Loopback is exempt from the limits per address: all local processes share it, and a local attacker could do
        // worse anyway.
        let ip = peer.ip.filter(|ip| !ip.is_loopback());
        let limits = &self.0.limits;
        let network = ip.map(Peer::network);
        let mut state = self.state();
        state.advance_window(now);

        let share = network
            .and_then(|network| state.accepted_by_network.get(&network))
            .copied()
            .unwrap_or_default();
        if state.accepted >= limits.accepts_per_second || share >= limits.accepts_per_second.div_ceil(2) {
            return Err("accepts_per_second");
        }
        if ip.is_some() && !state.make_room(now, limits.strangers_per_ip, |other| other == ip) {
            return Err("strangers_per_ip");
        }

        let half = limits.strangers.div_ceil(2);
        let has_share = ip.is_none() || state.make_room(now, half, |other| other.map(Peer::network) == network);
        if !has_share || !state.make_room(now, limits.strangers, |_| true) {
            return Err("strangers");
        }

        if let Some(network) = network {
            *state.accepted_by_network.entry(network).or_default() += 1;
        }
        state.accepted += 1;
        state.tickets += 1;

        let number = state.tickets;
        let (slot, eviction) = oneshot::channel();
        state
            .unauthenticated
            .insert(number, Unauthenticated { ip, admitted_at: now, _slot: slot });

        Ok((
            Ticket {
                admission: self.clone(),
                number,
                network,
                window_started_at: state.window_started_at,
            },
            eviction,
        ))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Starts a new rate window once a second has passed.
    fn advance_window(&mut self, now: Time) {
        if self
            .window_started_at
            .is_none_or(|since| now.since(since) >= Duration::from_secs(1))
        {
            self.window_started_at = Some(now);
            self.accepted = 0;
            self.accepted_by_network.clear();
        }
    }

    /// Whether one more connection fits among those whose address `counts`. If necessary, evicts the oldest of them.
    fn make_room(&mut self, now: Time, limit: usize, counts: impl Fn(Option<IpAddr>) -> bool) -> bool {
        let counted = || self.unauthenticated.iter().filter(|(_, stranger)| counts(stranger.ip));
        if counted().count() < limit {
            return true;
        }

        let idle = counted()
            .next()
            .filter(|(_, oldest)| now.since(oldest.admitted_at) >= EVICT_AFTER)
            .map(|(number, _)| *number);
        idle.is_some_and(|number| self.unauthenticated.remove(&number).is_some())
    }
}

impl Ticket {
    /// Refunds the rate budget of a connection that is a member's, or that closed without sending anything and so cost
    /// almost nothing.
    pub(crate) fn refund(&self) {
        let mut state = self.admission.state();
        if state.window_started_at != self.window_started_at {
            return;
        }

        state.accepted = state.accepted.saturating_sub(1);
        let Some(network) = self.network else { return };

        // Remove an empty entry: refunded connections are unlimited, and so are their networks.
        if let Some(share @ 2..) = state.accepted_by_network.remove(&network) {
            state.accepted_by_network.insert(network, share - 1);
        }
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.admission.state().unauthenticated.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, Ipv6Addr};

    use process_hub_core::id::Addr;
    use tokio::sync::oneshot::error::TryRecvError;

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
        assert!(admission.admit(now, &peer(1)).is_err(), "two from one address");
        let _third = admission.admit(now, &peer(2)).unwrap();
        assert!(admission.admit(now, &peer(3)).is_err(), "three in all");

        drop(first);
        assert!(admission.admit(now, &peer(1)).is_ok());
    }

    #[test]
    fn loopback_skips_only_the_address_limit() {
        let admission = Admission::new(LinkLimits { strangers: 3, strangers_per_ip: 1, ..LinkLimits::default() });
        let local = Peer { addr: Addr::new("127.0.0.1:1"), ip: Some(Ipv4Addr::LOCALHOST.into()) };
        let tickets: Vec<_> = (0..4).filter_map(|_| admission.admit(Time::ZERO, &local).ok()).collect();
        assert_eq!(tickets.len(), 3);
    }

    #[test]
    fn accept_rate_is_limited_per_second() {
        let admission = Admission::new(LinkLimits { accepts_per_second: 2, ..LinkLimits::default() });
        let admitted = |at, from| admission.admit(Time::from_millis(at), &peer(from)).is_ok();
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
            let admit = |network| {
                (0..100)
                    .filter_map(|host| admission.admit(Time::ZERO, &from(network, host)).ok())
                    .collect()
            };
            let tickets: [Vec<_>; 3] = [1, 2, 3].map(admit);
            assert_eq!(tickets.each_ref().map(Vec::len), [10, 10, 0]);

            drop(tickets);
            assert!(admission.admit(Time::from_millis(1_000), &from(1, 0)).is_ok());
        }
    }

    /// A proxy may keep idle connections open, from the address that it also gives to members.
    #[test]
    fn the_oldest_idle_connection_gives_way() {
        let admission = Admission::new(LinkLimits { strangers_per_ip: 2, ..LinkLimits::default() });
        let admit = |at, from| admission.admit(Time::from_millis(at), &peer(from));
        let mut open = [admit(0, 2), admit(0, 1), admit(500, 1)].map(Result::unwrap);
        assert_eq!(admit(999, 1).err(), Some("strangers_per_ip"));

        let _member = admit(1_000, 1).unwrap();
        let is_evicted = open
            .each_mut()
            .map(|(_, eviction)| eviction.try_recv() == Err(TryRecvError::Closed));
        assert_eq!(is_evicted, [false, true, false]);
        assert_eq!(admit(1_001, 1).err(), Some("strangers_per_ip"), "a handshake under way keeps its slot");
    }

    /// Addresses that repeatedly connect and hang up must not use up the limit on accepts per second, which all
    /// addresses share.
    #[test]
    fn silent_connections_use_no_rate() {
        let admission = Admission::new(LinkLimits { accepts_per_second: 4, ..LinkLimits::default() });
        let at = Time::from_millis;
        for from in (0..100).map(|number| 1 + number % 2) {
            admission.admit(at(0), &peer(from)).unwrap().0.refund();
        }

        let early: Vec<_> = (3..9).filter_map(|from| admission.admit(at(0), &peer(from)).ok()).collect();
        assert_eq!(early.len(), 4);

        let _late: Vec<_> = (3..9).filter_map(|from| admission.admit(at(1_000), &peer(from)).ok()).collect();
        for (ticket, _) in &early {
            ticket.refund();
        }
        assert!(
            admission.admit(at(1_001), &peer(9)).is_err(),
            "a ticket from the previous second must not be refunded now"
        );
    }

    /// An address that keeps connecting beyond its own limit must not use up the limit on accepts per second, which all
    /// addresses share.
    #[test]
    fn dropped_connections_use_no_rate() {
        let admission =
            Admission::new(LinkLimits { accepts_per_second: 5, strangers_per_ip: 1, ..LinkLimits::default() });
        let _first = admission.admit(Time::ZERO, &peer(1)).unwrap();

        for _ in 0..100 {
            assert!(admission.admit(Time::ZERO, &peer(1)).is_err());
        }
        assert!(admission.admit(Time::ZERO, &peer(2)).is_ok(), "another address is shut out");
    }
}
