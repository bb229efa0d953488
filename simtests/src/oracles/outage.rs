//! Recognises an outage: network cuts and process stalls that strike a healthy cluster with a quorum, while nothing
//! else goes wrong. Only then can the loss of a child be blamed on the outage.

use std::collections::BTreeSet;

use process_hub_core::driver::{Input, Request};

use super::seen::{Seen, kind};
use super::truth::{HostTruth, Truth};
use crate::base::{HostId, SECOND};

/// How long all members must have been connected and agreed on the membership for the cluster to count as healthy. By
/// then no node is still waiting to retry a connection.
pub(crate) const HEALTHY_AFTER: u64 = 3 * SECOND;

/// The current outage, if any. It lasts until the cluster is healthy again.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// Whether the cluster was healthy at the last periodic check (`Seen::Probe`), and nothing has happened since.
    is_healthy: bool,
    began_at: Option<u64>,
    /// The links that are currently cut, as (from, to) pairs of hosts. A stalled host is recorded as cut from itself.
    cut_links: BTreeSet<(HostId, HostId)>,
    /// When the last cut or stall ended.
    ended_at: u64,
    /// Until when an operator's last command, such as a move, may still take effect.
    steered_until: u64,
}

impl Outage {
    /// The events that [`Self::see`] needs.
    pub(super) const WANTS: u32 = kind::BOOTED | kind::DIED | kind::FAULT | kind::REQUEST | kind::VIEW | kind::PROBE;

    /// When the outage began; `None` if there is none, or something else has gone wrong since.
    pub(super) fn began_at(&self, truth: &Truth) -> Option<u64> {
        self.began_at
            .filter(|began| truth.troubled_until <= *began && !truth.has_mixed_settings)
    }

    /// The time from the first cut or stall to the end of the last, or until now.
    pub(super) fn length(&self, truth: &Truth) -> Option<u64> {
        Some(if self.cut_links.is_empty() { self.ended_at } else { truth.now } - self.began_at(truth)?)
    }

    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth) {
        match *seen {
            Seen::Probe => {
                self.is_healthy = self.steered_until <= truth.now && is_healthy(truth);
                if self.is_healthy {
                    self.began_at = None;
                }
            }
            Seen::Cut { from, to, on } => self.fault((from, to), on, truth),
            Seen::Stalled { host, on } => self.fault((host, host), on, truth),
            Seen::View { .. } => self.is_healthy = false,
            Seen::Booted { .. } | Seen::Died { .. } | Seen::Disturbed { .. } => *self = Self::default(),
            Seen::Input { input: Input::Request { request, .. }, .. } if !is_caller_request(request) => {
                *self = Self { steered_until: truth.now + HEALTHY_AFTER, ..Self::default() };
            }
            _ => {}
        }
    }

    fn fault(&mut self, link: (HostId, HostId), on: bool, truth: &Truth) {
        if on && std::mem::take(&mut self.is_healthy) {
            self.began_at = Some(truth.now);
            self.cut_links = BTreeSet::new();
        }

        if on {
            self.cut_links.insert(link);
        } else if self.cut_links.remove(&link) {
            self.ended_at = truth.now;
        }
    }
}

/// Whether the request comes from an ordinary caller, and so concerns only children. An operator's request, in
/// contrast, may change the membership.
fn is_caller_request(request: &Request) -> bool {
    use Request::{Call, Cast, Explain, GetOrStart, Plan, Start, Stop};
    matches!(
        request,
        Start { .. } | GetOrStart { .. } | Stop { .. } | Call { .. } | Cast { .. } | Explain { .. } | Plan { .. }
    ) || matches!(request, Request::Send { .. })
}

/// Whether the hub uses a quorum with leases, and all running nodes have been serving and agreeing on the membership
/// for at least `HEALTHY_AFTER`.
fn is_healthy(truth: &Truth) -> bool {
    if truth.bounds.quorum == 0 || !truth.at_rest || truth.has_mixed_settings || truth.troubled_until > truth.now {
        return false;
    }

    let up = || (0..).zip(&truth.hosts).filter(|(_, host)| host.member.is_some());
    let serves = |(at, host): (HostId, &HostTruth)| {
        let rests = host.settled_since.is_some_and(|since| since + HEALTHY_AFTER <= truth.now);
        rests && !host.locked && host.view.len() == up().count() && up().all(|(other, _)| !truth.is_cut(at, other))
    };
    up().all(serves)
}
