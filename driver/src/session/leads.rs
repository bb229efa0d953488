//! Collects the signs, from this node's dials, that a cluster may exist which the node has not reached yet.
//!
//! An address is *indirect* if the node that answers there advertises another one. It may then be a load balancer, so
//! one answer does not show which other nodes are behind it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::Addr;

/// The dials of one survey of the indirect addresses. If a balancer picks at random between this node and one other,
/// they miss the other once in a million times. More joining nodes do not make that worse, since each of them dials.
const SURVEY: u32 = 20;
/// The mean pause between the dials of a survey, which so ends before the core's search does.
const SURVEY_PAUSE: Duration = Duration::from_millis(80);
/// How long after the first silent connection a node keeps searching. A proxy needs some health checks before it
/// passes connections to a node that has just started.
const SILENCE: Duration = Duration::from_secs(8);
/// How long a broken link or handshake shows that a node is there. It outlasts a dial's timeouts and back-off.
pub(crate) const BROKEN: Duration = Duration::from_secs(20);

/// A reason why a node that has found no member may not found a cluster yet, from the weakest to the strongest.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Doubt {
    /// The node has stalled, and so has not used its time to search.
    Stall,
    /// The survey of the indirect addresses is under way.
    Survey,
    /// An address accepts connections, but sends nothing.
    Silence,
    /// A link is open, and the peer may yet send its hello or its registry.
    Meeting,
    /// The node at this address answers, but the handshake or the link breaks.
    BrokenLink(Addr),
    /// The member at this address served the hub, and was lost before its registry had arrived.
    LostMember(Addr),
}

#[derive(Debug, Default)]
pub(crate) struct Leads {
    /// The indirect addresses, each after the seed (the address to join) that resolves to it.
    indirect: BTreeSet<(Addr, Addr)>,
    /// The dials that are left in the survey.
    dials_left: u32,
    turn: usize,
    silent: BTreeSet<Addr>,
    silence_ends: Option<Time>,
    /// The address of the latest silent connection, and the time at which that is forgotten.
    last_silent: Option<(Addr, Time)>,
    /// The addresses at which a handshake has broken off, each with the time at which that is forgotten.
    broken: BTreeMap<Addr, Time>,
}

impl Leads {
    /// Records that `at` has led to the node that advertises it, or has refused a connection.
    pub(crate) fn settle(&mut self, at: &Addr) {
        self.end_silence(at);
        self.broken.remove(at);
    }

    fn end_silence(&mut self, at: &Addr) {
        self.silent.remove(at);
        self.last_silent.take_if(|(silent, _)| silent == at);
    }

    /// Records that a node with another address has answered at `at`. Returns whether that is the first such answer
    /// there. A survey then begins, if this node `is_searching`.
    pub(crate) fn answered_indirectly(&mut self, seed: &Addr, at: &Addr, is_searching: bool) -> bool {
        self.end_silence(at);
        let is_new = self.indirect.insert((seed.clone(), at.clone()));
        if is_new && is_searching {
            self.dials_left = SURVEY;
        }
        is_new
    }

    /// Forgets the addresses that `seed` no longer resolves to, and returns them.
    pub(crate) fn resolved(&mut self, seed: &Addr, found: &[Addr]) -> Vec<Addr> {
        let gone = self.indirect.iter().filter(|(of, at)| of == seed && !found.contains(at));
        let gone: Vec<Addr> = gone.map(|(_, at)| at.clone()).collect();
        self.indirect.retain(|(_, at)| !gone.contains(at));
        gone
    }

    /// Records a connection to `at` on which no byte has arrived.
    pub(crate) fn was_silent(&mut self, now: Time, at: &Addr) {
        self.last_silent = Some((at.clone(), now + BROKEN));
        if now < *self.silence_ends.get_or_insert(now + SILENCE) {
            self.silent.insert(at.clone());
        }
    }

    /// An address that was silent at its latest dial, even if the search no longer waits for it.
    pub(crate) fn silent_address(&self, now: Time) -> Option<Addr> {
        self.last_silent.as_ref().filter(|(_, until)| now < *until).map(|(at, _)| at.clone())
    }

    /// Records that a handshake has broken off after the other side had answered.
    pub(crate) fn broke_off(&mut self, now: Time, at: &Addr) {
        self.broken.retain(|_, until| *until > now);
        self.broken.insert(at.clone(), now + BROKEN);
    }

    /// The pause before the next dial of an indirect address, which is about `usual` outside a survey. It varies with
    /// `random`, or nodes that dial in step with a round robin would each reach the same node every time.
    pub(crate) fn pause(&self, usual: Duration, random: u64) -> Duration {
        let mean = if self.is_surveying() { SURVEY_PAUSE } else { usual };
        mean / 2 + mean * u32::from(random.to_le_bytes()[0]) / 256
    }

    /// The seed and the indirect address whose turn it is.
    pub(crate) fn next_dial(&mut self) -> Option<(Addr, Addr)> {
        self.turn = (self.turn + 1).checked_rem(self.indirect.len())?;
        self.indirect.iter().nth(self.turn).cloned()
    }

    /// Records that a dial of [`Leads::next_dial`] has ended.
    pub(crate) fn dialled(&mut self) {
        self.dials_left = self.dials_left.saturating_sub(1);
    }

    fn is_surveying(&self) -> bool {
        self.dials_left > 0 && !self.indirect.is_empty()
    }

    pub(crate) fn doubt(&self, now: Time) -> Option<Doubt> {
        let broken = self.broken.iter().find(|(_, until)| **until > now).map(|(at, _)| Doubt::BrokenLink(at.clone()));
        broken.or_else(|| self.brief_doubt(now))
    }

    /// Like [`Leads::doubt`], but without the broken handshakes, which may go on for ever.
    pub(crate) fn brief_doubt(&self, now: Time) -> Option<Doubt> {
        let is_silent = !self.silent.is_empty() && self.silence_ends.is_some_and(|end| now < end);
        is_silent.then_some(Doubt::Silence).or(self.is_surveying().then_some(Doubt::Survey))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: Addr = Addr::new_static("name");
    const ONE: Addr = Addr::new_static("one");
    const OTHER: Addr = Addr::new_static("other");

    fn at(seconds: u64) -> Time {
        Time::from_millis(seconds * 1_000)
    }

    #[test]
    fn a_survey_dials_the_indirect_addresses_in_turn_and_ends() {
        let mut leads = Leads::default();
        assert_eq!(leads.next_dial(), None);
        assert!(leads.answered_indirectly(&NAME, &ONE, true) && leads.answered_indirectly(&NAME, &OTHER, true));
        let mut dialled = Vec::new();
        while leads.doubt(at(0)) == Some(Doubt::Survey) {
            let (_, addr) = leads.next_dial().unwrap();
            assert!(!leads.answered_indirectly(&NAME, &addr, true));
            leads.dialled();
            dialled.push(addr);
        }
        assert_eq!([ONE, OTHER].map(|addr| dialled.iter().filter(|it| **it == addr).count()), [10, 10]);
        assert_eq!(leads.resolved(&NAME, &[OTHER]), [ONE]);
        assert_eq!([leads.next_dial(), leads.next_dial()], [Some((NAME, OTHER)), Some((NAME, OTHER))]);
    }

    #[test]
    fn a_node_in_a_cluster_begins_no_survey() {
        let mut leads = Leads::default();
        leads.answered_indirectly(&NAME, &ONE, false);
        let pauses = [0, 128].map(|random| leads.pause(Duration::from_secs(30), random).as_secs());
        assert_eq!((leads.doubt(at(0)), pauses), (None, [15, 30]));
    }

    #[test]
    fn silence_counts_once_and_until_an_answer() {
        let mut leads = Leads::default();
        leads.was_silent(at(1), &ONE);
        assert_eq!(leads.doubt(at(2)), Some(Doubt::Silence));
        leads.settle(&ONE);
        assert_eq!(leads.doubt(at(2)), None);
        leads.was_silent(at(8), &ONE);
        assert_eq!([8, 9].map(|now| leads.doubt(at(now))), [Some(Doubt::Silence), None]);
        leads.was_silent(at(20), &OTHER);
        assert_eq!(leads.doubt(at(20)), None);
        assert_eq!([39, 40].map(|now| leads.silent_address(at(now))), [Some(OTHER), None]);
        leads.settle(&OTHER);
        assert_eq!(leads.silent_address(at(21)), None);
    }

    /// The next answer at a balancer's address may come from another node than the one whose handshake broke off.
    #[test]
    fn a_broken_handshake_outlasts_an_indirect_answer() {
        let mut leads = Leads::default();
        leads.broke_off(at(5), &ONE);
        leads.answered_indirectly(&NAME, &ONE, false);
        assert_eq!([24, 25].map(|now| leads.doubt(at(now))), [Some(Doubt::BrokenLink(ONE)), None]);
        assert_eq!(leads.brief_doubt(at(6)), None);
        leads.settle(&ONE);
        assert_eq!(leads.doubt(at(6)), None);
    }
}
