//! Swarm testing: every second seed draws from only a few families. In a mix of all families a rare one seldom strikes,
//! and the others repair its damage: a crash, for example, replaces a child that a clock jump has left stuck.

use rand::RngExt;
use rand::seq::SliceRandom;

use crate::faults::Fault;
use crate::world::rng_stream;

/// Up to this many families, each one strikes often enough in a mix.
pub(crate) const MAX_MIXED_FAMILIES: usize = 10;

/// The families that most often break a child's code, in the order of their turns. The others follow.
const FIRST: &[Fault] = &[
    Fault::FailedCall,
    Fault::Clock,
    Fault::Delay,
    Fault::Pause,
    Fault::Crash,
    Fault::LostReplies,
    Fault::AbortedMove,
    Fault::Migration,
    Fault::Partition,
    Fault::Restart,
    Fault::Upgrade,
    Fault::Drain,
    Fault::HostVanish,
    Fault::StoreLoss,
    Fault::HostFragments,
    Fault::Deadline,
];

/// The families from which a seed draws.
///
/// An even seed takes the next two families of nodes and children, and the next family of hosts or the store. The two
/// lists are apart, because only a running hub shows whether there is a store.
pub(crate) fn families_of(seed: u64, mut possible: Vec<Fault>) -> Vec<Fault> {
    if !seed.is_multiple_of(2) {
        return possible;
    }

    possible.sort_by_key(|family| FIRST.iter().position(|it| it == family).unwrap_or(FIRST.len()));
    let (mut outer, mut inner): (Vec<_>, Vec<_>) =
        possible.into_iter().partition(|it| it.is_host_fault() || it.needs_store());
    let turns = inner.len().div_ceil(2).max(outer.len()).max(1) as u64;
    let round = seed / 2 / turns;
    let turn = (seed / 2 % turns) as usize;

    // Later rounds pair the families anew, and some leave a family alone.
    let mut is_alone = false;
    if round > 0 {
        let mut rng = rng_stream(round, "swarm");
        inner.shuffle(&mut rng);
        outer.shuffle(&mut rng);
        is_alone = rng.random_bool(0.25);
    }

    let pair = inner.chunks(2).cycle().nth(turn).unwrap_or_default();
    let inner = pair.iter().take(if is_alone { 1 } else { 2 });
    inner.chain(outer.iter().cycle().nth(turn)).copied().collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn twenty_seeds_give_each_family_a_run_among_at_most_three() {
        let runs = (0..20).map(|seed| families_of(seed, Fault::ALL.to_vec()));
        let (few, mixed): (Vec<_>, Vec<_>) = runs.partition(|families| families.len() <= 3);
        assert_eq!(BTreeSet::from_iter(few.concat()), Fault::ALL.iter().copied().collect());
        assert!(mixed.len() == few.len() && mixed.iter().all(|families| families == Fault::ALL));
    }

    #[test]
    fn later_rounds_pair_a_family_with_others() {
        let runs = (0..2_000).step_by(2).map(|seed| families_of(seed, Fault::ALL.to_vec()));
        let partners = BTreeSet::from_iter(runs.filter(|families| families.contains(&Fault::Clock)).flatten());
        assert!(partners.len() > Fault::ALL.len() / 2, "{partners:?}");
    }
}
