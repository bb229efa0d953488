//! The progress of this node's leaves and of its drain, and the kinds that the node gives away meanwhile.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeSet;
use std::sync::Mutex;

use litemap::LiteMap;
use process_hub_typed::__private::layer::Layer;
use process_hub_typed::Runtime;
use process_hub_typed::core::Time;
use process_hub_typed::core::hashing::stable_hash;
use process_hub_typed::core::status::{MemberInfo, MemberState};
use tokio::sync::Notify;

use crate::locks::lock;
use crate::machine::{Config, Host, Input, Runners, Vacating};
use crate::record::RunnerId;

#[derive(Default)]
pub(crate) struct Leaves {
    state: Mutex<State>,
    changes: Notify,
}

#[derive(Default)]
struct State {
    /// How many leaves have begun, and were not refused.
    leaves: usize,
    /// The kinds whose shards belong on other nodes, because this node leaves.
    ceded: BTreeSet<usize>,
    /// The kinds that another node can host, while this node leaves or drains.
    movable: LiteMap<usize, Vacating>,
    /// How often a leave has interrupted the running attempts.
    cuts: u64,
    /// Whether leaves interrupt the running attempts at once.
    is_hurried: bool,
    /// See [`Runners::is_ending`].
    is_ending: bool,
}

/// The state that this node's labels must show to the other nodes.
pub(crate) struct Intent {
    pub(crate) is_leaving: bool,
    /// The kinds whose shards belong on other nodes.
    pub(crate) ceded: BTreeSet<usize>,
}

/// Identifies one incarnation of a node, so that a restarted node does not count as the runner of its earlier attempts.
fn runner(MemberInfo { member, .. }: &MemberInfo) -> RunnerId {
    stable_hash(format!("{}#{}", member.node, member.boot.0).as_bytes())
}

impl Leaves {
    pub(crate) fn begin(&self) {
        lock(&self.state).leaves += 1;
    }

    /// Takes one leave back.
    pub(crate) fn stay(&self) {
        let mut state = lock(&self.state);
        state.leaves -= 1;
        if state.leaves == 0 {
            state.is_ending = false;
        }
    }

    pub(crate) fn interrupt(&self) {
        lock(&self.state).cuts += 1;
        self.changes.notify_waiters();
    }

    pub(crate) fn set_ending(&self) {
        lock(&self.state).is_ending = true;
    }

    pub(crate) fn is_hurried(&self) -> bool {
        lock(&self.state).is_hurried
    }

    pub(crate) fn intent(&self) -> Intent {
        let state = lock(&self.state);
        Intent { is_leaving: state.leaves > 0, ceded: state.ceded.clone() }
    }

    pub(crate) fn changed(&self) -> impl Future<Output = ()> {
        self.changes.notified()
    }

    pub(crate) fn has_ceded(&self, kind: usize) -> bool {
        lock(&self.state).ceded.contains(&kind)
    }

    pub(crate) fn has_stalled(&self, now: Time, kind: usize) -> bool {
        lock(&self.state).movable.get(&kind).is_some_and(|it| it.has_stalled(now))
    }

    /// Waits until a leave interrupts the running attempts.
    pub(crate) async fn interrupted(&self) {
        let cuts = || lock(&self.state).cuts;
        let before = cuts();
        self.until(|| cuts() > before).await;
    }

    /// Waits for a condition that only a leave or a drain changes.
    pub(crate) async fn until(&self, holds: impl Fn() -> bool) {
        loop {
            // Before the check, so that a change right after the check still ends the wait.
            let change = self.changes.notified();
            if holds() {
                return;
            }
            change.await;
        }
    }

    pub(crate) fn hurry(&self) {
        lock(&self.state).is_hurried = true;
        self.changes.notify_waiters();
    }

    /// Shows the host the members, and the kinds for which it must begin no attempt. `input` runs under the lock, so
    /// that an older review cannot overtake a newer one.
    pub(crate) fn review(
        &self,
        layer: &Layer,
        config: &Config,
        host: &Host,
        has_taker: impl Fn(usize) -> bool,
        input: impl FnOnce(Input),
    ) {
        let hub = layer.hub();
        let mut state = lock(&self.state);
        let members = layer.node().members();
        let is_leaving = state.leaves > 0;
        let is_draining = hub
            .operator()
            .steering()
            .nodes
            .get(&hub.member().node)
            .is_some_and(|it| it.draining);

        let now = layer.now();
        let before = std::mem::take(&mut state.movable);
        if is_leaving || is_draining {
            for kind in config.kinds_with_activities().filter(|kind| has_taker(*kind)) {
                let shards = host.hosted_shards(kind);
                let vacating = Vacating::after(before.get(&kind).copied(), now, shards);
                state.movable.insert(kind, vacating);
            }
        }

        state.ceded = if is_leaving {
            state.movable.keys().copied().collect()
        } else {
            BTreeSet::new()
        };

        let stopping = if is_leaving {
            config.kinds_with_activities().collect()
        } else {
            // Rule 90: once a kind's shards have stopped moving, their attempts go on here, since a drain has no end.
            let moving = state.movable.iter().filter(|(_, it)| !it.has_stalled(now));
            moving.map(|(kind, _)| *kind).collect()
        };

        let me = members.iter().find(|it| it.member.node == hub.member().node).map(runner);
        let alive = members
            .iter()
            .filter(|it| matches!(it.state, MemberState::Up | MemberState::Suspect));
        let runners = Runners {
            me,
            alive: alive.map(runner).chain(me).collect(),
            stopping,
            is_ending: state.is_ending,
        };

        if !host.has_runners(&runners) {
            input(Input::Runners(runners));
            drop(state);
            self.changes.notify_waiters();
        }
    }
}
