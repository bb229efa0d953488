//! The outage of a seed: which callbacks of successors fail, and what the operator does meanwhile.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::time::Duration;

use madsim::task::NodeId;
use serde::{Deserialize, Serialize};

use super::plan::Dice;
use super::record::Record;

/// A step of a move that can fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    Arguments,
    Start,
    Accept,
    /// The first `begin_serving` of a successor.
    Serve,
    /// The `begin_serving` of an instance whose move was aborted.
    Resume,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Manner {
    Error,
    /// `accept_handover` cannot read the state. Any other callback has an error.
    Undecodable,
    Panic,
    /// The callback returns when the outage ends.
    Hang,
}

/// One thing that an operator can do during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OutageAct {
    /// A node joins that has left before the outage.
    Join,
    /// A node leaves, and joins again after the outage.
    Leave,
    /// A node of a larger cluster leaves for good, so that no fresh node helps the others to recover.
    Retire,
    Restart,
    Drain,
    /// Each node restarts, once the one before is ready.
    Roll,
    /// All links are cut, under a quorum.
    Lock,
}

#[derive(Debug)]
pub(super) struct OutagePlan {
    pub(super) nodes: usize,
    pub(super) steps: Vec<Step>,
    pub(super) manner: Manner,
    /// Whether the outage strikes the nodes that join, and lasts until the operator has rolled those back.
    pub(super) is_bad_release: bool,
    /// The machines that any other outage strikes.
    pub(super) machines: Vec<usize>,
    pub(super) children: Vec<usize>,
    pub(super) length: Duration,
    /// Each act, with its delay after the beginning of the outage.
    pub(super) acts: Vec<(Duration, OutageAct)>,
    /// Whether the nodes have been ready for over a minute when the outage begins.
    pub(super) has_old_nodes: bool,
    /// Whether a roll goes on although a new node does not become ready.
    pub(super) forces_roll: bool,
}

impl OutagePlan {
    pub(super) fn draw(children: usize, dice: &mut Dice) -> Self {
        use OutageAct::*;
        use Step::*;

        let is_bad_release = dice.one_in(4);
        let has_lock = !is_bad_release && dice.one_in(5);
        let nodes = if has_lock { 3 } else { dice.pick(&[2, 3, 3, 4]) };
        let all_steps: &[&[Step]] =
            &[&[Start], &[Accept], &[Serve], &[Serve, Resume], &[Serve, Resume], &[Accept, Resume], &[Start, Resume]];
        let steps = if is_bad_release && dice.one_in(5) {
            &[Arguments]
        } else {
            dice.pick(all_steps)
        };

        // A node that has restarted cannot confirm that a state is current, so a lock meets only drains.
        let acts = if has_lock {
            [dice.some(2, &[Drain]), vec![Lock]].concat()
        } else if dice.one_in(if is_bad_release { 2 } else { 6 }) {
            vec![Roll]
        } else if is_bad_release {
            [vec![Join], dice.some(1, &[Leave, Drain, Restart])].concat()
        } else {
            [vec![dice.pick(&[Join, Join, Leave, Restart])], dice.some(2, &[Leave, Restart, Drain, Drain])].concat()
        };
        let count = if has_lock || dice.one_in(2) { acts.len() } else { 1 };
        let delays = [0, 0, 20, 300, 900, 3_000, 8_000];

        let every_machine = Vec::from_iter(0..nodes);
        let every_child = Vec::from_iter(0..children);
        Self {
            nodes,
            steps: steps.to_vec(),
            manner: dice.pick(&[Manner::Error, Manner::Error, Manner::Undecodable, Manner::Panic, Manner::Hang]),
            is_bad_release,
            machines: if dice.one_in(2) {
                dice.some(nodes - 1, &every_machine)
            } else {
                every_machine
            },
            children: if dice.one_in(3) {
                dice.some(children, &every_child)
            } else {
                every_child
            },
            length: dice.millis(&[1_000, 4_000, 4_000, 10_000, 10_000, 10_000, 40_000, 40_000, 90_000, 300_000]),
            acts: acts[..count].iter().map(|act| (dice.millis(&delays), *act)).collect(),
            has_old_nodes: dice.one_in(3),
            forces_roll: dice.one_in(2),
        }
    }

    /// Turns the outage into one in which a node retires. Returns the number of children, which is large enough for
    /// each other node to get several.
    pub(super) fn retire_a_node(&mut self, dice: &mut Dice) -> usize {
        let children = dice.pick(&[16, 32]);
        self.nodes = dice.pick(&[3, 4, 5]);
        self.machines = Vec::from_iter(0..self.nodes);
        self.children = Vec::from_iter(0..children);
        self.acts = vec![(Duration::ZERO, OutageAct::Retire)];
        children
    }

    pub(super) fn has_lock(&self) -> bool {
        self.acts.iter().any(|(_, act)| *act == OutageAct::Lock)
    }
}

thread_local! {
    /// The simulator's nodes whose release cannot read arguments. A decoder has no context, but each run has a thread.
    static REJECTING: RefCell<BTreeSet<NodeId>> = RefCell::default();
}

/// Decides whether the process that is booting on `machine` can read arguments.
pub(super) fn install_release(record: &Record, machine: usize) {
    let tables = record.lock();
    let node = madsim::plugin::node();
    if tables.strikes_arguments && tables.struck.contains(&node_name(machine)) {
        REJECTING.with_borrow_mut(|nodes| nodes.insert(node));
    } else {
        REJECTING.with_borrow_mut(|nodes| nodes.remove(&node));
    }
}

pub(super) fn node_name(machine: usize) -> String {
    format!("n{}", machine + 1)
}

/// The number of a child.
#[derive(Serialize, Deserialize)]
#[serde(try_from = "usize")]
pub(super) struct Arguments(pub(super) usize);

impl TryFrom<usize> for Arguments {
    type Error = &'static str;

    fn try_from(child: usize) -> Result<Self, Self::Error> {
        if REJECTING.with_borrow(|nodes| nodes.contains(&madsim::plugin::node())) {
            return Err("this release has other arguments");
        }
        Ok(Self(child))
    }
}
