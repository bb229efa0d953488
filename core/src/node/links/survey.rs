//! The indirect addresses that this node has met, and the schedule of their survey.
//!
//! An address is *indirect* if the node that answers there advertises another one. It may then be a load balancer, so
//! one answer does not show which other nodes are behind it.

use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::time::Duration;

use crate::id::Addr;

/// The dials of one survey of the indirect addresses. If a balancer picks at random between this node and one other,
/// they miss the other once in a million times. More joining nodes do not make that worse, since each of them dials.
const DIALS_PER_SURVEY: u32 = 20;
/// The mean pause between the dials of a survey, which so ends before the search does.
const DIAL_PAUSE: Duration = Duration::from_millis(80);

/// Which indirect address to dial next, and when. All drivers share this schedule.
#[derive(Debug, Default)]
pub struct Survey {
    /// The indirect addresses, each after the seed (the address to join) that resolves to it.
    indirect: BTreeSet<(Addr, Addr)>,
    /// The dials that are left in the survey.
    dials_left: u32,
    turn: usize,
}

impl Survey {
    /// Records that a node with another address has answered at `at`. Returns whether that is the first such answer
    /// there. A survey then begins, if this node `is_searching`.
    pub fn answered_indirectly(&mut self, seed: &Addr, at: &Addr, is_searching: bool) -> bool {
        let is_new = self.indirect.insert((seed.clone(), at.clone()));
        if is_new && is_searching {
            self.dials_left = DIALS_PER_SURVEY;
        }
        is_new
    }

    /// Forgets the addresses that `seed` no longer resolves to, and returns them.
    pub fn resolved(&mut self, seed: &Addr, found: &[Addr]) -> Vec<Addr> {
        let gone = self.indirect.iter().filter(|(of, at)| of == seed && !found.contains(at));
        let gone: Vec<Addr> = gone.map(|(_, at)| at.clone()).collect();
        self.indirect.retain(|(_, at)| !gone.contains(at));
        gone
    }

    /// The pause before the next dial of an indirect address, which is about `usual` outside a survey. It varies with
    /// `random`, or nodes that dial in step with a round robin would each reach the same node every time.
    #[must_use]
    pub fn pause(&self, usual: Duration, random: u64) -> Duration {
        let mean = if self.is_running() { DIAL_PAUSE } else { usual };
        mean / 2 + mean * u32::from(random.to_le_bytes()[0]) / 256
    }

    /// The seed and the indirect address whose turn it is.
    pub fn next_dial(&mut self) -> Option<(Addr, Addr)> {
        self.turn = (self.turn + 1).checked_rem(self.indirect.len())?;
        self.indirect.iter().nth(self.turn).cloned()
    }

    /// Records that a dial of [`Survey::next_dial`] has ended.
    pub fn dialled(&mut self) {
        self.dials_left = self.dials_left.saturating_sub(1);
    }

    /// Whether the node must make further dials before founding a cluster.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.dials_left > 0 && !self.indirect.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: Addr = Addr::new_static("name");
    const ONE: Addr = Addr::new_static("one");
    const OTHER: Addr = Addr::new_static("other");

    #[test]
    fn a_survey_dials_the_indirect_addresses_in_turn_and_ends() {
        let mut survey = Survey::default();
        assert_eq!(survey.next_dial(), None);
        assert!(survey.answered_indirectly(&NAME, &ONE, true) && survey.answered_indirectly(&NAME, &OTHER, true));

        let mut dialled = Vec::new();
        while survey.is_running() {
            let (_, addr) = survey.next_dial().unwrap();
            assert!(!survey.answered_indirectly(&NAME, &addr, true));
            survey.dialled();
            dialled.push(addr);
        }

        assert_eq!([ONE, OTHER].map(|addr| dialled.iter().filter(|it| **it == addr).count()), [10, 10]);
        assert_eq!(survey.resolved(&NAME, &[OTHER]), [ONE]);
        assert_eq!([survey.next_dial(), survey.next_dial()], [Some((NAME, OTHER)), Some((NAME, OTHER))]);
    }

    #[test]
    fn a_node_in_a_cluster_begins_no_survey() {
        let mut survey = Survey::default();
        survey.answered_indirectly(&NAME, &ONE, false);
        let pauses = [0, 128].map(|random| survey.pause(Duration::from_secs(30), random).as_secs());
        assert_eq!((survey.is_running(), pauses), (false, [15, 30]));
    }
}
