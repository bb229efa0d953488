//! The table of changes: the verdict of the test beside the same change on two nodes with a TCP link.

use futures_util::future::join_all;
use process_hub::prelude::*;
use process_hub::{ChildFailure, NodeHandle};

use self::Outcome::{Misread, Refused, Works};
use super::programs::{self, Place, Program, is_faithful};
use super::{hub, nodes, until};

const SEEDS: u64 = 24;

/// The worst that has happened to the values of one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Works,
    Refused,
    Misread,
}

/// The verdict, the outcome from the old node to the new one, and the outcome of the way back.
type Cell = (Verdict, Outcome, Outcome);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Allowed,
    Rejected,
}

const ROLLS: Cell = (Verdict::Allowed, Works, Works);

const fn rejected(forward: Outcome, back: Outcome) -> Cell {
    (Verdict::Rejected, forward, back)
}

macro_rules! changes {
    ($($old:ident => $new:ident: $put:expr, $start:expr;)*) => {
        &[$((programs::$old::PROGRAM, programs::$new::PROGRAM, [$put, $start])),*]
    };
}

/// Each change has a cell for calls and casts, and one for `start`.
const CHANGES: &[(Program, Program, [Cell; 2])] = changes! {
    // A last `Option` is added to zero, one and two parameters, or removed.
    none => note: ROLLS, ROLLS;
    number => number_note: ROLLS, ROLLS;
    number_note => number_two_notes: ROLLS, ROLLS;
    note => none: ROLLS, ROLLS;
    number_note => number: ROLLS, ROLLS;
    number_two_notes => number_note: ROLLS, ROLLS;
    none => two_notes: ROLLS, ROLLS;
    number => number_two_notes: ROLLS, ROLLS;
    tuple_number => tuple_number_note: ROLLS, ROLLS;

    // The only parameter is a struct, an enum, a sequence, a map or an `Option`.
    order => order_note: ROLLS, ROLLS;
    mode => mode_note: ROLLS, ROLLS;
    list => list_count: ROLLS, ROLLS;
    note => two_notes: ROLLS, ROLLS;
    map => map_note: rejected(Refused, Refused), ROLLS;
    fields_map => map_note: ROLLS, ROLLS;
    maybe_order => maybe_order_note: rejected(Misread, Works), ROLLS;
    lists => lists_list: rejected(Misread, Works), rejected(Misread, Misread);

    // Renames.
    number => renamed: ROLLS, ROLLS;
    number => renamed_note: rejected(Works, Refused), ROLLS;
    number_note => renamed_note: rejected(Refused, Refused), ROLLS;
    number => renamed_method: rejected(Refused, Refused), ROLLS;
    renamed_method => aliased_note: rejected(Works, Refused), ROLLS;

    // A node ignores a required argument only in the stored arguments of `start`.
    none => number: rejected(Refused, Refused), rejected(Refused, Works);
    number => number_text: rejected(Refused, Refused), rejected(Refused, Works);
    number_note => number_note_text: rejected(Refused, Refused), rejected(Refused, Works);
    tuple_number => tuple_number_text: rejected(Refused, Refused), rejected(Refused, Works);
    tuple_number_text => tuple_number_text_notes: rejected(Works, Refused), ROLLS;

    // Other changes of the parameters.
    number_note => number_count: rejected(Refused, Refused), rejected(Refused, Refused);
    number_note => note_number: ROLLS, rejected(Refused, Refused);
    two_notes => second_note: rejected(Works, Misread), rejected(Misread, Misread);
    number => list: rejected(Refused, Refused), rejected(Refused, Misread);
    number => tuple_number_note: rejected(Works, Refused), ROLLS;
    bincode_number => bincode_number_note: rejected(Refused, Refused), rejected(Refused, Refused);
};

/// A program on its node, which has its own name as a label.
struct Side {
    program: Program,
    hub: Hub,
    label: String,
}

impl Side {
    async fn open(node: &NodeHandle, name: &str, program: Program) -> Self {
        let hub = (program.register)(hub(node, name)).start().await.unwrap();
        hub.joined().await.unwrap();

        let label = node.member().node.to_string();
        hub.operator().set_labels([label.as_str()].into_iter().collect()).await.unwrap();
        Self { program, hub, label }
    }

    /// Starts a child with this side's arguments on the node of `host`. Returns whether the child runs.
    async fn start(&self, host: &Self, id: &str, seed: u64) -> bool {
        let spec = (self.program.spec)(id, seed).requires([host.label.as_str()]);
        match self.hub.start_child(spec).await.unwrap() {
            Ok(pid) => {
                assert_eq!(pid.node.as_str(), host.label);
                until("the sender sees the child", async || self.hub.child(&id.parse().unwrap()).pid().is_some()).await;
                true
            }
            Err(failure) => {
                assert!(matches!(failure.reason, ChildFailure::StartFailed(_)), "{failure:?}");
                false
            }
        }
    }

    async fn judge(&self, id: &str, seed: u64) -> Outcome {
        match (self.program.take)(&self.hub, id).await {
            Some(read) if is_faithful(&(self.program.values)(seed), &read) => Works,
            Some(_) => Misread,
            None => Refused,
        }
    }

    async fn starts_on(&self, host: &Self) -> Outcome {
        let outcomes = (0..SEEDS).map(async |seed| {
            let id = format!("{}-{seed}", self.label);
            if self.start(host, &id, seed).await {
                self.judge(&id, seed).await
            } else {
                Refused
            }
        });
        join_all(outcomes).await.into_iter().max().unwrap()
    }

    async fn sends_to(&self, host: &Self) -> Outcome {
        let id = &host.label;
        assert!(host.start(host, id, 0).await);
        until("the sender sees the child", async || self.hub.child(&id.parse().unwrap()).pid().is_some()).await;
        (self.program.take)(&self.hub, id).await;

        let mut worst = Works;
        for seed in 0..SEEDS {
            let called = (self.program.send)(&self.hub, id, seed, true).await;
            let outcome = self.judge(id, seed).await;

            // A renamed method has a renamed reply, which the caller may fail to read after its call was handled.
            let is_unhandled = called
                .as_ref()
                .is_err_and(|it| it.is_undecodable() && !it.may_have_been_handled());
            assert_eq!(is_unhandled, outcome == Refused, "{called:?}");

            (self.program.send)(&self.hub, id, seed, false).await.unwrap();
            assert_eq!(self.judge(id, seed).await, outcome, "a cast differs from a call");
            worst = worst.max(outcome);
        }

        worst
    }
}

async fn roll([old_node, new_node]: &[NodeHandle; 2], last: Program, next: Program) -> [Cell; 2] {
    let name = format!("{}-{}", last.name, next.name);
    let old = Side::open(old_node, &name, last).await;
    let new = Side::open(new_node, &name, next).await;
    for side in [&old, &new] {
        let labelled = || {
            side.hub
                .operator()
                .steering()
                .nodes
                .values()
                .filter(|it| !it.labels.is_empty())
                .count()
        };
        until("each node knows both labels", async || labelled() == 2).await;
    }

    let verdict = |place| {
        if last.allows(&next, place) {
            Verdict::Allowed
        } else {
            Verdict::Rejected
        }
    };
    let put = (verdict(Place::Put), old.sends_to(&new).await, new.sends_to(&old).await);
    let start = (verdict(Place::Start), old.starts_on(&new).await, new.starts_on(&old).await);
    [put, start]
}

#[tokio::test]
async fn the_verdict_of_each_change_agrees_with_two_running_nodes() {
    let nodes = nodes().await;
    let rolls = join_all(CHANGES.iter().map(|(last, next, _)| roll(&nodes, *last, *next))).await;

    let mut differences = Vec::new();
    for ((last, next, expected), seen) in CHANGES.iter().zip(rolls) {
        for (verdict, forward, back) in seen {
            if (verdict == Verdict::Allowed) != (forward == Works && back == Works) {
                differences.push(format!("{} => {}: the verdict disagrees with the nodes", last.name, next.name));
            }
        }
        if seen != *expected {
            differences.push(format!("{} => {}: {seen:?}", last.name, next.name));
        }
    }

    assert!(differences.is_empty(), "{differences:#?}");
}
