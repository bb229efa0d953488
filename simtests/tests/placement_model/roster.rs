//! A model of which node names count in a majority while nodes join and are removed (`core/src/quorum/shrink.rs`).
//!
//! A node's memory (epoch, cluster size and names) survives restarts on its disk, or is read from a quorum, so this
//! model has no crashes. Any memory may reach any node at any time, or never. The property: two disjoint sets of nodes
//! never both count as a quorum.
//!
//! [`Roll`] adds nodes that leave (`core/src/quorum/leavers.rs`). Its property: in the end no leaver counts.

use std::collections::{BTreeSet, HashSet};

const NODES: usize = 5;

/// A set of nodes, one bit each.
type Set = u8;

fn members(set: Set) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| set >> node & 1 == 1)
}

fn subsets(of: Set) -> impl Iterator<Item = Set> {
    (1..=of).filter(move |set| set & !of == 0)
}

/// The rules on which safety depends. A *step* begins a new epoch, and may drop names or lower the cluster size.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A newcomer votes only once a quorum knows its name.
    Witnesses,
    /// A node begins a new epoch only once all members of its view know the previous one.
    AwaitMembers,
    /// A node that finds its name dropped must join again.
    JoinAgain,
    /// A node that moves to the next epoch keeps the cluster size at least as large as the union of its old and new
    /// sets of names.
    KeepGrowth,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Memory {
    quorum_epoch: u8,
    size: u8,
    names: Set,
}

impl Memory {
    fn needed(self) -> u32 {
        u32::from(self.size).max(self.names.count_ones()) / 2 + 1
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    memory: Memory,
    counts: bool,
    /// How many voters must know this newcomer's name before it votes; 0 once they do.
    witnesses: u8,
    /// The number of the last view that this node confirmed.
    view: u8,
    /// Set only on the first member of a view. `leads` holds the view's members, and `unaware` those that have yet to
    /// learn of the latest epoch.
    leads: Set,
    unaware: Set,
    /// Whether this node itself began the current epoch, and did so in its current view.
    stepped: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Cluster {
    nodes: [Node; NODES],
    views: u8,
    steps: u8,
    joins: u8,
}

/// The parameters of a search: the number of initial members, and how many views, steps (new epochs) and joins may
/// occur.
#[derive(Clone, Copy, Debug)]
struct Search {
    founders: u8,
    views: u8,
    steps: u8,
    joins: u8,
    without: Option<Rule>,
}

impl Cluster {
    fn nodes_where(&self, wanted: impl Fn(&Node) -> bool) -> Set {
        (0..NODES)
            .filter(|at| wanted(&self.nodes[*at]))
            .fold(0, |set, at| set | 1 << at)
    }

    /// The nodes whose votes count for a node with this memory, once they have exchanged memories with it.
    fn voters(&self, memory: Memory) -> Set {
        self.nodes_where(|node| node.memory == memory && node.counts && node.witnesses == 0) & memory.names
    }

    fn is_split(&self) -> bool {
        let quorums = self.nodes.map(|node| (self.voters(node.memory), node.memory.needed()));
        let holds = |(voters, needed): &(Set, u32)| voters.count_ones() >= *needed;
        let mut holding = quorums.iter().filter(|quorum| holds(quorum));
        holding.next().is_some_and(|first| holding.any(|other| other != first))
    }
}

impl Search {
    fn keeps(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    /// Merges another node's memory (epoch, cluster size and names) into that of node `at`.
    fn learn(&self, node: &mut Node, at: usize, theirs: Memory) {
        let mine = &mut node.memory;
        if theirs.quorum_epoch == mine.quorum_epoch {
            mine.size = mine.size.max(theirs.size);
            mine.names |= theirs.names;
        } else if theirs.quorum_epoch > mine.quorum_epoch {
            let is_next = theirs.quorum_epoch == mine.quorum_epoch + 1 && self.keeps(Rule::KeepGrowth);
            let both = (mine.names | theirs.names).count_ones() as u8;
            *mine = Memory { size: if is_next { theirs.size.max(both) } else { theirs.size }, ..theirs };
            node.stepped = false;
            node.unaware = node.leads & !(1 << at);

            if node.counts && mine.names >> at & 1 == 0 {
                if self.keeps(Rule::JoinAgain) {
                    *node = Node { memory: *mine, ..Node::default() };
                } else {
                    mine.names |= 1 << at;
                }
            }
        }
        node.memory.size = node.memory.size.max(node.memory.names.count_ones() as u8);
    }

    fn next(&self, cluster: Cluster, found: &mut Vec<Cluster>) {
        let mut change = |change: &dyn Fn(&mut Cluster)| {
            let mut next = cluster;
            change(&mut next);
            found.extend((next != cluster).then_some(next));
        };

        for (at, node) in cluster.nodes.into_iter().enumerate() {
            let me: Set = 1 << at;
            let memory = node.memory;
            for (other, peer) in cluster.nodes.iter().enumerate().filter(|(other, _)| *other != at) {
                change(&|next| self.learn(&mut next.nodes[at], at, peer.memory));
                let knows = peer.view == node.view
                    && (peer.memory.quorum_epoch, peer.memory.size) == (memory.quorum_epoch, memory.size);
                if node.unaware >> other & 1 == 1 && knows {
                    change(&|next| next.nodes[at].unaware &= !(1 << other));
                }
            }

            let voters = cluster.voters(memory);
            if !node.counts && cluster.joins < self.joins && voters.count_ones() >= memory.needed() {
                let witnesses = if self.keeps(Rule::Witnesses) { memory.needed() as u8 } else { 0 };
                change(&|next| {
                    next.joins += 1;
                    next.nodes[at] = Node { counts: true, witnesses, ..node };
                    self.learn(&mut next.nodes[at], at, Memory { names: me, ..memory });
                });
            }

            if node.witnesses > 0 && voters.count_ones() >= u32::from(node.witnesses) {
                change(&|next| next.nodes[at].witnesses = 0);
            }

            // Form each possible view that has a quorum and has this node as its first member.
            let is_view = |view: &Set| view.trailing_zeros() as usize == at && view.count_ones() >= memory.needed();
            for view in subsets(voters).filter(|view| cluster.views < self.views && is_view(view)) {
                change(&|next| {
                    next.views += 1;
                    for member in members(view) {
                        let leads = if member == at { view } else { 0 };
                        next.nodes[member] =
                            Node { view: next.views, leads, unaware: 0, stepped: false, ..next.nodes[member] };
                    }
                });
            }

            let is_known = node.unaware == 0 || !self.keeps(Rule::AwaitMembers);
            let has_quorum = (node.leads & memory.names).count_ones() >= memory.needed();
            if is_known && has_quorum && cluster.steps < self.steps {
                let dropped = subsets(memory.names & !node.leads)
                    .chain([0])
                    .map(|gone| (memory.names & !gone, memory.size));
                let has_vacancy = memory.names.count_ones() < u32::from(memory.size);
                for (names, size) in
                    dropped.chain((node.stepped && has_vacancy).then(|| (memory.names, memory.size - 1)))
                {
                    change(&|next| {
                        next.steps += 1;
                        let memory = Memory { quorum_epoch: memory.quorum_epoch + 1, size, names };
                        next.nodes[at] = Node { memory, unaware: node.leads & !me, stepped: true, ..node };
                    });
                }
            }
        }
    }

    fn first(&self) -> Cluster {
        let memory = Memory { quorum_epoch: 0, size: self.founders, names: (1 << self.founders) - 1 };
        let nodes = std::array::from_fn(|at| Node { memory, counts: at < self.founders.into(), ..Node::default() });
        Cluster { nodes, ..Cluster::default() }
    }

    /// Tries every order of events. Returns the number of states, or the first state with two quorums.
    fn run(&self) -> Result<usize, Cluster> {
        let mut seen = HashSet::new();
        let mut open = vec![self.first()];
        while let Some(cluster) = open.pop() {
            if cluster.is_split() {
                return Err(cluster);
            }
            if seen.insert(cluster) {
                self.next(cluster, &mut open);
            }
        }

        Ok(seen.len())
    }

    /// Takes random steps. Returns the first state with two quorums.
    fn walk(&self, walks: u32) -> Option<Cluster> {
        let mut dice = 0x2545_f491_4f6c_dd1d_u64;
        let mut next = Vec::new();
        for _ in 0..walks {
            let mut cluster = self.first();
            for _ in 0..60 {
                next.clear();
                self.next(cluster, &mut next);
                dice = dice.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);

                let Some(chosen) = next.get((dice >> 33) as usize % next.len().max(1)) else { break };
                cluster = *chosen;
                if cluster.is_split() {
                    return Some(cluster);
                }
            }
        }

        None
    }
}

/// The size below which leaves do not take the cluster.
const CONFIGURED: u32 = 3;
/// The node that restarts during a [`Roll`]. Those after it leave for good.
const RESTARTS: usize = 2;

/// A cluster of five that shrinks to three in the middle of a rolling restart. It takes the steps of a [`Search`] that
/// the members would choose, with a failure detector that is never wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Roll {
    cluster: Cluster,
    down: Set,
    has_restarted: bool,
    /// The nodes that the members know to have left, and drop once the cluster is large enough.
    leavers: Set,
    has_disk: bool,
    /// Whether members remember a node that leaves a cluster of the configured size.
    remembers: bool,
}

impl Roll {
    const SEARCH: Search = search(5, u8::MAX, u8::MAX, u8::MAX);

    /// Whether the members would go from the present state to `next`.
    fn allows(&self, next: &Cluster) -> bool {
        let now = &self.cluster;
        let counting = self.cluster.nodes_where(|node| node.counts);
        let first = counting.trailing_zeros() as usize;
        let leader = now.nodes[first];

        let after = next.nodes[first].memory;
        let has_view = leader.leads == counting && members(counting).all(|at| now.nodes[at].view == now.views);
        if next.views > now.views {
            return !has_view && next.nodes[first].view == next.views && next.nodes[first].leads == counting;
        }

        if next.steps > now.steps {
            let Memory { size, names, quorum_epoch: epoch } = leader.memory;
            let surplus = names.count_ones().saturating_sub(CONFIGURED) as usize;
            let dropped = members(self.leavers & names).take(surplus).fold(0, |set, at| set | 1 << at);
            let is_large = u32::from(size) > names.count_ones().max(CONFIGURED);
            let size = size - u8::from(dropped == 0 && leader.stepped);
            let wanted = Memory { quorum_epoch: epoch + 1, size, names: names & !dropped };
            return (dropped != 0 || is_large) && has_view && after == wanted;
        }

        // A join that overlaps a step must be repeated. Allow that once, or the search would not end.
        let is_calm = members(counting).all(|at| now.nodes[at].memory == leader.memory);
        let overlaps_again = next.joins > now.joins && now.joins > 0 && !is_calm;
        !overlaps_again && members(self.down).all(|at| next.nodes[at] == now.nodes[at])
    }

    fn next(self) -> Vec<Self> {
        let mut clusters = Vec::new();
        Self::SEARCH.next(self.cluster, &mut clusters);

        let allowed = clusters.into_iter().filter(|next| self.allows(next));
        let mut found: Vec<Self> = allowed.map(|cluster| Self { cluster, ..self }).collect();
        for at in RESTARTS..NODES {
            let me: Set = 1 << at;
            let memory = self.cluster.nodes[at].memory;
            let mut next = self;
            let may_return = at == RESTARTS && !self.has_restarted;
            // A node leaves only if a quorum stays.
            let is_spare = (self.cluster.voters(memory) & !me).count_ones() >= memory.needed();
            if self.down & me == 0 && is_spare && (at != RESTARTS || may_return) {
                next.cluster.nodes[at] = Node { memory, ..Node::default() };
                next.down |= me;
                if self.remembers || (memory.names & !self.leavers).count_ones() > CONFIGURED {
                    next.leavers |= me;
                }
            } else if self.down & me != 0 && may_return {
                let saved = Node { memory, counts: true, ..Node::default() };
                next.cluster.nodes[at] = if self.has_disk { saved } else { Node::default() };
                next.down = self.down & !me;
                next.leavers = self.leavers & !me;
                next.has_restarted = true;
            }
            found.extend((next != self).then_some(next));
        }

        found
    }

    /// Tries every order of events. Returns each margin with which the roll can end: how many more nodes may fail.
    fn margins(has_disk: bool, remembers: bool) -> BTreeSet<i64> {
        let cluster = Self::SEARCH.first();
        let mut open = vec![Self { cluster, down: 0, has_restarted: false, leavers: 0, has_disk, remembers }];
        let mut seen = HashSet::new();
        let mut margins = BTreeSet::new();
        while let Some(mut roll) = open.pop() {
            roll.forget_history();
            if !seen.insert(roll) {
                continue;
            }

            assert!(!roll.cluster.is_split(), "{roll:?}");
            let next = roll.next();
            if next.is_empty() {
                assert!(roll.has_restarted && roll.down == 0b11000, "{roll:?}");
                let memory = roll.cluster.nodes[0].memory;
                margins.insert(i64::from(roll.cluster.voters(memory).count_ones()) - i64::from(memory.needed()));
            }
            open.extend(next);
        }

        margins
    }

    /// Drops what cannot matter any more, so that fewer states differ.
    fn forget_history(&mut self) {
        let Cluster { nodes, views, steps, joins } = &mut self.cluster;
        for (at, node) in nodes.iter_mut().enumerate() {
            let is_gone = at > RESTARTS && self.down >> at & 1 == 1;
            *node = if is_gone {
                Node::default()
            } else {
                Node { view: u8::from(node.view == *views), ..*node }
            };
        }

        *views = 1;
        *steps = 0;
        *joins = 1.min(*joins);
    }
}

const fn search(founders: u8, views: u8, steps: u8, joins: u8) -> Search {
    Search { founders, views, steps, joins, without: None }
}

#[test]
fn changing_names_never_makes_two_quorums() {
    let quick = [search(3, 0, 0, 2), search(4, 2, 2, 0), search(3, 1, 2, 1), search(4, 1, 2, 1), search(5, 1, 3, 0)];
    let large = [search(3, 1, 2, 2), search(4, 2, 2, 1), search(3, 2, 3, 1), search(4, 2, 3, 1)];
    for search in quick.iter().chain(&large).take(crate::counts::size(2, 5, 9)) {
        assert!(search.run().unwrap() > 500, "{search:?}");
    }

    for founders in 3..=5 {
        assert_eq!(search(founders, 3, 6, 3).walk(crate::counts::size(100, 3_000, 1_000_000)), None);
    }
}

#[test]
fn omitted_name_rules_make_two_quorums() {
    let cases = [
        (Rule::Witnesses, search(3, 0, 0, 2)),
        (Rule::KeepGrowth, search(3, 1, 1, 2)),
        (Rule::AwaitMembers, search(5, 1, 3, 0)),
        (Rule::JoinAgain, search(5, 1, 3, 0)),
    ];

    for (rule, search) in cases {
        assert!(Search { without: Some(rule), ..search }.run().is_err(), "{rule:?}");
    }
}

#[test]
fn scaling_down_during_a_roll_ends_with_a_margin_of_one() {
    for has_disk in [true, false] {
        assert_eq!(Roll::margins(has_disk, true), [1].into(), "has_disk: {has_disk}");
    }
}

#[test]
fn leaver_that_is_not_remembered_keeps_its_place() {
    assert_eq!(Roll::margins(true, false), [0, 1].into());
}
