//! Numbers the chains of up to three phases on three nodes. Chains that differ only in the nodes' names have one number.

use std::sync::LazyLock;

use super::chain::{ACTS, Phase};

const MAX_PHASES: u32 = 3;

/// A prime that does not divide the number of chains.
const STRIDE: u64 = 1_000_003;

/// A new name for each node.
pub(super) type Renaming = [usize; 3];

pub(super) const RENAMINGS: [Renaming; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];

/// Every phase: each of the five partitions, with no act or with one act on one node.
static PHASES: LazyLock<Vec<Phase>> = LazyLock::new(|| {
    let acts = ACTS.into_iter().flat_map(|deed| (0..3).map(move |host| Some((deed, host))));
    let acts: Vec<_> = acts.chain([None]).collect();
    let partitions = [[0, 0, 0], [0, 1, 1], [0, 1, 0], [0, 0, 2], [0, 1, 2]];
    partitions
        .iter()
        .flat_map(|sides| acts.iter().map(|act| Phase { sides: sides.to_vec(), act: *act }))
        .collect()
});

/// For each renaming and phase, the index of the renamed phase.
static RENAMED_PHASES: LazyLock<[Vec<usize>; 6]> = LazyLock::new(|| {
    let index = |renamed: Phase| PHASES.iter().position(|phase| *phase == renamed).unwrap_or(0);
    RENAMINGS.map(|names| PHASES.iter().map(|phase| index(phase.renamed(names))).collect())
});

/// How many chains there are of each length from 1 on.
static CHAINS_BY_LENGTH: LazyLock<Vec<u64>> = LazyLock::new(|| (1..=MAX_PHASES).map(|len| count(len, &ALL)).collect());

const ALL: [usize; 6] = [0, 1, 2, 3, 4, 5];

impl Phase {
    pub(super) fn renamed(&self, names: Renaming) -> Self {
        let old = |new| names.iter().position(|name| *name == new).unwrap_or(0);
        let side = |host| {
            (0..3)
                .find(|first| self.sides[old(*first)] == self.sides[old(host)])
                .unwrap_or(0)
        };
        Self {
            sides: (0..3).map(side).collect(),
            act: self.act.map(|(deed, host)| (deed, names[host])),
        }
    }
}

/// The phases that may follow a beginning which the `renamings` leave unchanged: those that no such renaming turns into
/// an earlier phase. Each comes with the renamings that leave it unchanged too.
fn next(renamings: &[usize]) -> impl Iterator<Item = (usize, Vec<usize>)> {
    let first =
        (0..PHASES.len()).filter(|phase| renamings.iter().all(|names| RENAMED_PHASES[*names][*phase] >= *phase));
    first.map(|phase| {
        (
            phase,
            renamings
                .iter()
                .copied()
                .filter(|names| RENAMED_PHASES[*names][phase] == phase)
                .collect(),
        )
    })
}

/// In how many ways such a beginning can go on for `len` phases.
fn count(len: u32, renamings: &[usize]) -> u64 {
    if len == 0 || renamings.len() == 1 {
        return (PHASES.len() as u64).pow(len);
    }
    next(renamings).map(|(_, left)| count(len - 1, &left)).sum()
}

pub(super) fn chain_count() -> u64 {
    CHAINS_BY_LENGTH.iter().sum()
}

/// Steps through all chains so that any range of numbers is an even sample.
pub(super) fn sample(number: u64) -> Vec<Phase> {
    chain(number % chain_count() * STRIDE % chain_count())
}

/// The chain with this number, which is below [`chain_count`].
fn chain(mut number: u64) -> Vec<Phase> {
    let mut falls_in = |count: u64| number.checked_sub(count).map(|rest| number = rest).is_none();
    let len = (1..)
        .zip(CHAINS_BY_LENGTH.iter())
        .find(|(_, count)| falls_in(**count))
        .map_or(0, |(len, _)| len);
    let mut renamings = ALL.to_vec();
    let mut chain = Vec::new();
    for rest in (0..len).rev() {
        let Some((phase, left)) = next(&renamings).find(|(_, left)| falls_in(count(rest, left))) else { break };
        chain.push(PHASES[phase].clone());
        renamings = left;
    }

    chain
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn the_count_agrees_with_burnsides_lemma() {
        // Of the 95 phases, a swap of two nodes leaves 3 * 7 unchanged, and a rotation 2 * 1.
        let orbits = |len| (95_u64.pow(len) + 3 * 21_u64.pow(len) + 2 * 2_u64.pow(len)) / 6;
        assert_eq!(*CHAINS_BY_LENGTH, [1, 2, 3].map(orbits));
        assert_eq!(chain(chain_count() - 1).len(), 3);
        assert!(!chain_count().is_multiple_of(STRIDE));
    }

    #[test]
    fn renaming_the_numbered_chains_gives_every_chain() {
        let renamed = |chain: Vec<Phase>| RENAMINGS.map(|names| chain.iter().map(|it| it.renamed(names)).collect());
        let all: BTreeSet<Vec<Phase>> = (0..CHAINS_BY_LENGTH[0] + CHAINS_BY_LENGTH[1])
            .map(chain)
            .flat_map(renamed)
            .collect();
        assert_eq!(all.len(), 95 + 95 * 95);
    }
}
