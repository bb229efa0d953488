//! Collects the signs, from this node's dials, that a cluster may exist which the node has not reached yet.

use alloc::collections::BTreeSet;
use core::time::Duration;

use super::{BROKEN_LINK_TTL, SearchReason};
use crate::config::limits;
use crate::driver::{DialFailure, LinkEvent, SearchEvent};
use crate::id::Addr;
use crate::time::Time;
use crate::util::small_map::SmallMap;

/// How long after the first silent connection a node keeps searching. A proxy needs some health checks before it
/// passes connections to a node that has just started.
const SILENCE_WAIT: Duration = Duration::from_secs(8);

/// Each table holds at most [`limits::MEMBERS`] addresses. One address is enough to extend the search.
#[derive(Debug, Default)]
pub(crate) struct Leads {
    is_surveying: bool,
    silent_addresses: BTreeSet<Addr>,
    silence_ends_at: Option<Time>,
    /// The address of the latest silent connection, and the time at which the address is forgotten.
    last_silent: Option<(Addr, Time)>,
    /// The addresses at which a handshake has broken off, each with the time at which the address is forgotten.
    broken_handshakes: SmallMap<Addr, Time>,
}

impl Leads {
    pub(crate) fn apply_search_report(&mut self, now: Time, event: &SearchEvent) {
        match event {
            SearchEvent::Silent { at } => {
                self.last_silent = Some((at.clone(), now + BROKEN_LINK_TTL));
                if now < *self.silence_ends_at.get_or_insert(now + SILENCE_WAIT)
                    && self.silent_addresses.len() < limits::MEMBERS
                {
                    self.silent_addresses.insert(at.clone());
                }
            }
            SearchEvent::BrokeOff { at } => {
                self.broken_handshakes.retain(|_, until| *until > now);
                if self.broken_handshakes.len() >= limits::MEMBERS {
                    self.broken_handshakes.pop_last();
                }
                self.broken_handshakes.insert(at.clone(), now + BROKEN_LINK_TTL);
            }
            SearchEvent::Refused { at } | SearchEvent::Answered { at, is_direct: true } => self.clear_address(at),
            // The answer at a balancer's address may come from another node than the one whose handshake broke off.
            SearchEvent::Answered { at, is_direct: false } => self.end_silence(at),
            SearchEvent::Survey { is_running } => self.is_surveying = *is_running,
            _ => {}
        }
    }

    pub(crate) fn apply_link_event(&mut self, event: &LinkEvent) {
        match event {
            LinkEvent::Up { addr, dialled, .. } => {
                self.clear_address(addr);
                if let Some(at) = dialled {
                    self.end_silence(at);
                }
            }
            LinkEvent::Failed { addr, reason: DialFailure::Refused, .. } => self.clear_address(addr),
            LinkEvent::Failed { addr, reason, .. } if *reason != DialFailure::Unreachable => self.end_silence(addr),
            _ => {}
        }
    }

    /// Records that `at` has led to the node that advertises the address, or has refused a connection.
    fn clear_address(&mut self, at: &Addr) {
        self.end_silence(at);
        self.broken_handshakes.remove(at);
    }

    fn end_silence(&mut self, at: &Addr) {
        self.silent_addresses.remove(at);
        self.last_silent.take_if(|(silent, _)| silent == at);
    }

    /// An address that was silent at its latest dial, even if the search no longer waits for an answer.
    pub(crate) fn silent_address(&self, now: Time) -> Option<&Addr> {
        self.last_silent.as_ref().filter(|(_, until)| now < *until).map(|(at, _)| at)
    }

    pub(crate) fn search_reason(&self, now: Time) -> Option<SearchReason> {
        let broken = self
            .broken_handshakes
            .iter()
            .find(|(_, until)| **until > now)
            .map(|(at, _)| SearchReason::BrokenLink(at.clone()));
        broken.or_else(|| self.transient_search_reason(now))
    }

    /// Like [`Leads::search_reason`], but without the broken handshakes, which may go on for ever.
    pub(crate) fn transient_search_reason(&self, now: Time) -> Option<SearchReason> {
        let is_silent = !self.silent_addresses.is_empty() && self.silence_ends_at.is_some_and(|end| now < end);
        is_silent
            .then_some(SearchReason::Silence)
            .or(self.is_surveying.then_some(SearchReason::Survey))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Addr = Addr::new_static("one");
    const OTHER: Addr = Addr::new_static("other");

    fn at(seconds: u64) -> Time {
        Time::from_millis(seconds * 1_000)
    }

    #[test]
    fn silence_counts_once_and_until_an_answer() {
        let mut leads = Leads::default();
        leads.apply_search_report(at(1), &SearchEvent::Silent { at: ONE });
        assert_eq!(leads.search_reason(at(2)), Some(SearchReason::Silence));

        leads.apply_search_report(at(2), &SearchEvent::Answered { at: ONE, is_direct: false });
        assert_eq!(leads.search_reason(at(2)), None);
        leads.apply_search_report(at(8), &SearchEvent::Silent { at: ONE });
        assert_eq!([8, 9].map(|now| leads.search_reason(at(now))), [Some(SearchReason::Silence), None]);

        leads.apply_search_report(at(20), &SearchEvent::Silent { at: OTHER });
        assert_eq!(leads.search_reason(at(20)), None);
        assert_eq!([39, 40].map(|now| leads.silent_address(at(now)).cloned()), [Some(OTHER), None]);

        leads.apply_search_report(at(21), &SearchEvent::Refused { at: OTHER });
        assert_eq!(leads.silent_address(at(21)), None);
    }

    #[test]
    fn a_broken_handshake_outlasts_an_indirect_answer() {
        let mut leads = Leads::default();
        leads.apply_search_report(at(5), &SearchEvent::BrokeOff { at: ONE });
        leads.apply_search_report(at(5), &SearchEvent::Answered { at: ONE, is_direct: false });
        assert_eq!([24, 25].map(|now| leads.search_reason(at(now))), [Some(SearchReason::BrokenLink(ONE)), None]);
        assert_eq!(leads.transient_search_reason(at(6)), None);

        leads.apply_search_report(at(6), &SearchEvent::Answered { at: ONE, is_direct: true });
        assert_eq!(leads.search_reason(at(6)), None);
    }
}
