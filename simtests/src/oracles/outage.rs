//! Recognises an outage: network cuts and process stalls that strike a healthy cluster with a quorum, while nothing
//! else goes wrong. Only then can the loss of a child be blamed on the outage.

use std::collections::BTreeSet;

use process_hub_core::driver::{Input, Request};

use super::seen::{Seen, kind};
use super::truth::{HostTruth, Truth};
use crate::base::{HostId, SECOND};

/// How long all members must have been connected and agreed on the membership for the cluster to count as healthy. By
/// then no node is still waiting to retry a connection.
pub(crate) const REST: u64 = 3 * SECOND;

/// The current outage, if any. It lasts until the cluster is healthy again.
#[derive(Debug, Default)]
pub(super) struct Outage {
    /// Whether the cluster was healthy at the last periodic check (`Seen::Probe`), and nothing has happened since.
    is_healthy: bool,
    began: Option<u64>,
    /// The links that are currently cut, as (from, to) pairs of hosts. A stalled host is recorded as cut from itself.
    open: BTreeSet<(HostId, HostId)>,
    /// When the last cut or stall ended.
    ended: u64,
    /// Until when an operator's last command, such as a move, may still take effect.
    steered_until: u64,
}

impl Outage {
    /// The events that [`Self::see`] needs.
    pub(super) const WANTS: u32 = kind::BOOTED | kind::DIED | kind::FAULT | kind::REQUEST | kind::VIEW | kind::PROBE;

    /// When the outage began; `None` if there is none, or something else has gone wrong since.
    pub(super) fn began(&self, truth: &Truth) -> Option<u64> {
        self.began.filter(|began| truth.troubled_until <= *began && !truth.mixed)
    }

    /// The time from the first cut or stall to the end of the last, or until now.
    pub(super) fn length(&self, truth: &Truth) -> Option<u64> {
        Some(if self.open.is_empty() { self.ended } else { truth.now } - self.began(truth)?)
    }

    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth) {
        match *seen {
            Seen::Probe => {
                self.is_healthy = self.steered_until <= truth.now && is_healthy(truth);
                if self.is_healthy {
                    self.began = None;
                }
            }
            Seen::Cut { from, to, on } => self.fault((from, to), on, truth),
            Seen::Stalled { host, on } => self.fault((host, host), on, truth),
            Seen::View { .. } => self.is_healthy = false,
            Seen::Booted { .. } | Seen::Died { .. } | Seen::Disturbed { .. } => *self = Self::default(),
            Seen::Input { input: Input::Request { request, .. }, .. } if !is_of_caller(request) => {
                *self = Self { steered_until: truth.now + REST, ..Self::default() };
            }
            _ => {}
        }
    }

    fn fault(&mut self, what: (HostId, HostId), on: bool, truth: &Truth) {
        if on && std::mem::take(&mut self.is_healthy) {
            (self.began, self.open) = (Some(truth.now), BTreeSet::new());
        }
        if on {
            self.open.insert(what);
        } else if self.open.remove(&what) {
            self.ended = truth.now;
        }
    }
}

/// Whether the request comes from an ordinary caller, and so concerns only children. An operator's request, in
/// contrast, may change the membership.
fn is_of_caller(request: &Request) -> bool {
    use Request::{Call, Cast, Explain, GetOrStart, Plan, Start, Stop};
    matches!(
        request,
        Start { .. } | GetOrStart { .. } | Stop { .. } | Call { .. } | Cast { .. } | Explain { .. } | Plan { .. }
    )
}

/// Whether the hub uses a quorum with leases, and all running nodes have been serving and agreeing on the membership
/// for at least `REST`.
fn is_healthy(truth: &Truth) -> bool {
    if truth.bounds.quorum == 0 || !truth.at_rest || truth.mixed || truth.troubled_until > truth.now {
        return false;
    }
    let up = || (0..).zip(&truth.hosts).filter(|(_, host)| host.member.is_some());
    let serves = |(at, host): (HostId, &HostTruth)| {
        let rests = host.settled.is_some_and(|since| since + REST <= truth.now);
        rests && !host.locked && host.view.len() == up().count() && up().all(|(other, _)| !truth.is_cut(at, other))
    };
    up().all(serves)
}
