//! A scenario: the initial cluster, its requests, and the actions that are enabled in each state.

use stateright::{Model, Property};

use crate::cluster::{Budget, Cluster, pairs};
use crate::declared::Starts;
use crate::hub::Hub;
use crate::leases::Lease;
use crate::node::{Event, Node};
use crate::properties;
use crate::targets::Wanted;
use crate::truth::{State, Truth};
use crate::words::{Body, CHILDREN, Claim, Message, Nodes, Phase, Report, Steer, View};

/// A request of a client or an operator. Each is made once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    Start {
        at: usize,
        child: usize,
        start: u8,
    },
    Stop {
        at: usize,
        child: usize,
    },
    /// Node `at` pins the child to node `to`.
    Move {
        at: usize,
        child: usize,
        to: usize,
    },
    Steer {
        at: usize,
        steer: Steer,
    },
}

#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) hub: Hub,
    /// If the first child is already running in the initial state, the number of its start.
    pub(crate) runs: Option<u8>,
    /// Which nodes are up at the beginning. The others may join later, which counts as a restart.
    pub(crate) up: Vec<usize>,
    pub(crate) script: Vec<Ask>,
    pub(crate) budget: Budget,
    /// Which nodes may crash, and which may be cut off.
    pub(crate) crashable: Vec<usize>,
    pub(crate) splittable: Vec<usize>,
    /// Whether the script first runs without faults, until a standby begins to serve.
    pub(crate) begins_at_commit: bool,
}

/// A transition of the model. Nodes are given by index. Where a variant names two nodes, the first is the one that acts
/// or sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Action {
    // Progress, which happens sooner or later:
    Deliver(usize, usize),
    Greet(usize, usize),
    Alone(usize),
    /// A node notices that another one is gone, or out of reach.
    Down(usize, usize),
    /// A node's instance of a child has ended.
    Ended(usize, usize),
    /// A node carries out its grant for a child.
    Obey(usize, usize),
    /// A node's standby instance of a child receives the commit of a handover.
    Commit(usize, usize),
    /// The `begin_serving` of a node's instance returns.
    Begun(usize, usize),
    /// A node's refusal ends.
    Retry(usize),
    /// A node learns whether the state that it has kept through a lock is the newest.
    Prove(usize),
    /// A node fetches the declared set of another.
    Compare(usize, usize),
    Restart(usize, usize),
    // Requests, by their index in the script and the node that receives them:
    Ask(usize, usize),
    // Faults:
    Fail(usize, usize),
    End(usize, usize),
    CannotBegin(usize, usize),
    Suspect(usize, usize),
    Lose(usize, usize),
    Crash(usize),
    Boot(usize),
    Cut(usize, usize),
    Split(usize),
    Heal,
    // Leases:
    Tick,
    AskLease(usize),
    GrantLease(usize, usize),
}

/// Whether the source of a handover is still resending its commit, and the standby would accept that commit.
fn is_commit_repeated(cluster: &Cluster, standby: &Node, child: usize) -> bool {
    standby.accepts_commit(child).is_some_and(|source| {
        let heir = cluster.nodes[source.node].instances[child].heir;
        heir.is_some_and(|heir| heir.node == standby.at) && !cluster.cut[source.node][standby.at]
    })
}

/// Whether a step loses the first child's state for a reason that no rule can help.
fn puts_state_out_of_reach(before: &Cluster, action: Action, after: &Cluster) -> bool {
    let is_current = |node: &&Node| node.instances[0].state == State::Current;
    let outlasts =
        |node: &Node| node.own().claims[0].is_some_and(|it| !it.is_ending()) || node.instances[0].keeps_state;
    if after.nodes.iter().filter(is_current).any(outlasts) {
        return false;
    }

    // A standby's node cannot tell a sender that has just crashed from one that is about to resume.
    let trusts_lost_sender = |node: &Node| {
        let source = node.instances[0].source;
        source.is_some_and(|it| node.peers[it.node] == it.boot && before.nodes[it.node].boot != it.boot)
    };
    match action {
        Action::Crash(_) => true,
        // The members cannot vouch for a node that is away.
        Action::Prove(at) => before.nodes[at].absent().len() > 0,
        _ => before.nodes.iter().filter(is_current).any(trusts_lost_sender),
    }
}

impl Scenario {
    pub(crate) fn all_asked(&self, cluster: &Cluster) -> bool {
        usize::from(cluster.asked) == (1 << self.script.len()) - 1
    }

    /// Adds the actions that are neither faults nor requests. If there are none, the cluster is at rest.
    pub(crate) fn progress_actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let is_busy = |from: usize, to: usize| !cluster.wires[from][to].is_empty();
        let deliveries = pairs().filter(|(from, to)| is_busy(*from, *to) && cluster.nodes[*to].is_up());
        actions.extend(deliveries.map(|(from, to)| Action::Deliver(from, to)));

        for node in cluster.up() {
            let at = node.at;
            for child in 0..self.hub.children {
                match node.own().claims[child].map(|claim| claim.phase) {
                    Some(Phase::Ending { .. }) => actions.push(Action::Ended(at, child)),
                    Some(Phase::Waiting) if !node.unseen[child] => actions.push(Action::Restart(at, child)),
                    _ => {}
                }

                if node.due(&self.hub, child).is_some() {
                    actions.push(Action::Obey(at, child));
                }
                if is_commit_repeated(cluster, node, child) {
                    actions.push(Action::Commit(at, child));
                }
                if node.is_beginning(child) {
                    actions.push(Action::Begun(at, child));
                }
            }

            if node.own().refuses {
                actions.push(Action::Retry(at));
            }
            if cluster.can_prove(node) {
                actions.push(Action::Prove(at));
            }

            for other in cluster.nodes.iter().filter(|other| other.at != at) {
                let peer = node.peers[other.at];
                let parted = cluster.is_parted(at, other.at);
                if peer != 0 && (peer != other.boot || parted) {
                    actions.push(Action::Down(at, other.at));
                } else if peer != 0 && other.peers[at] == node.boot && cluster.lags(&self.hub, node, other) {
                    actions.push(Action::Compare(at, other.at));
                }

                let begins = |message: &Message| matches!(message.body, Body::Hello { .. } | Body::Listing(..));
                let meets = |from: usize, to: usize| cluster.wires[from][to].iter().any(begins);
                let is_new = peer == 0 && other.is_up() && !other.joining;
                if is_new && !parted && !meets(at, other.at) && !meets(other.at, at) {
                    actions.push(Action::Greet(at, other.at));
                }
            }

            let all_joining = || cluster.up().all(|other| other.joining) && !pairs().any(|(a, b)| is_busy(a, b));
            if node.joining && all_joining() {
                actions.push(Action::Alone(at));
            }
        }
    }

    fn requests(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let open = self
            .script
            .iter()
            .enumerate()
            .filter(|(which, _)| cluster.asked & (1 << which) == 0);

        for (which, ask) in open {
            let can_ask = |node: &&Node| {
                let is_declared = |child: usize| node.declared[child].winner().is_some();
                !node.joining
                    && match *ask {
                        Ask::Start { at, .. } => at == node.at,
                        Ask::Stop { at, child } => at == node.at && is_declared(child),
                        Ask::Steer { at, steer } => at == node.at && node.own().may_steer(steer),
                        Ask::Move { at, child, to } => at == node.at && is_declared(child) && node.view.owns(to),
                    }
            };
            actions.extend(cluster.up().filter(can_ask).map(|node| Action::Ask(which, node.at)));
        }
    }

    fn faults(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let left = &cluster.budget;
        for node in &cluster.nodes {
            let at = node.at;
            if !node.is_up() {
                actions.extend((left.restarts > 0).then_some(Action::Boot(at)));
                continue;
            }

            if left.crashes > 0 && self.crashable.contains(&at) {
                actions.push(Action::Crash(at));
            }
            if left.splits > 0 && self.splittable.contains(&at) && !cluster.is_cut() {
                actions.push(Action::Split(at));
            }

            for child in 0..self.hub.children {
                let Some(claim) = node.own().claims[child] else { continue };

                // A handover commit that its source no longer resends may or may not arrive, so it is offered here with
                // the faults.
                if node.accepts_commit(child).is_some() && !is_commit_repeated(cluster, node, child) {
                    actions.push(Action::Commit(at, child));
                }

                if left.ends > 0 {
                    actions.push(Action::End(at, child));
                }
                if left.callbacks > 0 && node.is_beginning(child) {
                    actions.push(Action::CannotBegin(at, child));
                }
                if left.failures > 0 && claim.phase == Phase::Serving {
                    actions.push(Action::Fail(at, child));
                }
            }
        }

        for (from, to) in pairs() {
            let node = &cluster.nodes[from];
            let other = &cluster.nodes[to];
            if !node.is_up() {
                continue;
            }

            let is_whole = !cluster.cut[from][to];
            if left.cuts > 0 && is_whole && other.is_up() {
                actions.push(Action::Cut(from, to));
            }

            if left.suspicions > 0 && node.peers[to] != 0 && node.peers[to] == other.boot {
                actions.push(Action::Suspect(from, to));
            }
            if left.losses > 0 && is_whole && node.streams.has(to) && other.peers[from] == node.boot {
                actions.push(Action::Lose(from, to));
            }
        }

        if cluster.is_cut() {
            actions.push(Action::Heal);
        }
    }

    fn leases(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        let now = cluster.now;
        if cluster.budget.ticks > 0 {
            actions.push(Action::Tick);
        }

        actions.extend(
            cluster
                .up()
                .filter(|node| node.lease.may_ask(now))
                .map(|node| Action::AskLease(node.at)),
        );

        let can_grant = |(to, by): &(usize, usize)| {
            let asks = &cluster.nodes[*to];
            let grants = &cluster.nodes[*by];
            let sees = asks.view.has(*by) && grants.view.has(*to);
            asks.lease.waits_for(*by, now) && sees && !cluster.is_parted(*to, *by)
        };
        actions.extend(pairs().filter(can_grant).map(|(to, by)| Action::GrantLease(to, by)));
    }

    fn apply(&self, cluster: &mut Cluster, action: Action) {
        let hub = &self.hub;
        match action {
            Action::Deliver(from, to) => cluster.deliver(hub, from, to),
            Action::Greet(at, other) => cluster.greet(at, other),
            Action::Alone(at) => cluster.step(hub, at, Event::Alone),
            Action::Down(at, of) => cluster.lose_sight(hub, at, of),
            Action::Ended(at, child) => cluster.step(hub, at, Event::Ended { child }),
            Action::Restart(at, child) => cluster.step(hub, at, Event::Restarted { child }),
            Action::Obey(at, child) => cluster.step(hub, at, Event::Obey { child }),
            Action::Commit(at, child) => cluster.step(hub, at, Event::Committed { child }),
            Action::Begun(at, child) => cluster.step(hub, at, Event::Begun { child, has_succeeded: true }),
            Action::Retry(at) => cluster.step(hub, at, Event::Retry),
            Action::Prove(at) => cluster.prove(hub, at),
            Action::Compare(at, other) => cluster.step(hub, at, Event::Compared(cluster.nodes[other].declared)),
            Action::Ask(which, at) => {
                cluster.asked |= 1 << which;
                let event = match self.script[which] {
                    Ask::Start { child, start, .. } => Event::Start { child, start },
                    Ask::Stop { child, .. } => Event::Stop { child },
                    Ask::Move { child, to, .. } => Event::Move { child, to },
                    Ask::Steer { steer, .. } => Event::Steer(steer),
                };
                cluster.step(hub, at, event);
            }
            Action::Fail(at, child) => {
                cluster.budget.failures -= 1;
                cluster.step(hub, at, Event::Failed { child });
            }
            Action::End(at, child) => {
                cluster.budget.ends -= 1;
                cluster.step(hub, at, Event::Ended { child });
            }
            Action::CannotBegin(at, child) => {
                cluster.budget.callbacks -= 1;
                cluster.step(hub, at, Event::Begun { child, has_succeeded: false });
            }
            Action::Suspect(at, of) => {
                cluster.budget.suspicions -= 1;
                cluster.lose_sight(hub, at, of);
            }
            Action::Lose(from, to) => {
                cluster.budget.losses -= 1;
                cluster.lose_tail(hub, from, to);
            }
            Action::Crash(at) => {
                cluster.budget.crashes -= 1;
                cluster.crash(at);
            }
            Action::Boot(at) => {
                cluster.budget.restarts -= 1;
                cluster.boot(hub, at);
            }
            Action::Cut(from, to) => {
                cluster.budget.cuts -= 1;
                cluster.cut(from, to);
            }
            Action::Split(at) => {
                cluster.budget.splits -= 1;
                for (from, to) in pairs().filter(|(from, to)| *from == at || *to == at) {
                    cluster.cut(from, to);
                }
            }
            Action::Heal => cluster.heal(hub),
            Action::Tick => {
                cluster.budget.ticks -= 1;
                cluster.tick(hub);
            }
            Action::AskLease(at) => cluster.nodes[at].ask_lease(hub, cluster.now),
            Action::GrantLease(to, by) => cluster.grant_lease(hub, to, by),
        }
    }

    fn first_view(&self) -> View {
        View {
            epoch: 1,
            members: std::array::from_fn(|at| u8::from(self.up.contains(&at))),
            ..View::default()
        }
    }

    /// The nodes that run the first child at the beginning.
    pub(crate) fn first_owners(&self) -> Vec<usize> {
        let wanted = self
            .runs
            .and_then(|start| Wanted::new(&self.hub, 0, &Starts::start(start), self.first_view()));
        wanted.map(|wanted| wanted.owners).unwrap_or_default()
    }

    /// The initial state: all running nodes share a view and have each other's reports.
    fn beginning(&self) -> Cluster {
        let up: Nodes = self.up.iter().copied().collect();
        let view = self.first_view();
        let members = view.members;
        let mut reports = members.map(|boot| if boot == 0 { Report::default() } else { Report::first(view) });
        let mut truth = Truth::default();

        let mut declared = [Starts::default(); CHILDREN];
        if let Some(start) = self.runs {
            declared[0] = Starts::start(start);
            for (place, at) in self.first_owners().into_iter().enumerate() {
                let active = self.hub.copies > 1 && place == 0;
                reports[at].claims[0] = Some(Claim { start, sequence: 0, phase: Phase::Serving, active, token: 0 });
                truth.serves_for_all(at, 0, up, active);
            }
        }

        let lease = if self.hub.leases { Lease::new(1) } else { Lease::default() };
        let node = |at: usize| {
            let streams = self.up.iter().copied().filter(|other| *other != at).collect();
            let mut node = Node {
                at,
                boot: 1,
                peers: members,
                streams,
                view,
                declared,
                reports,
                lease,
                ..Node::default()
            };

            if self.hub.judges_states && node.may_serve(0) {
                node.instances[0].state = State::Current;
            }
            node.complete_view(&self.hub);
            node
        };

        Cluster {
            nodes: std::array::from_fn(|at| if up.has(at) { node(at) } else { Node::down(at) }),
            boots: members,
            wires: Default::default(),
            cut: Default::default(),
            budget: self.budget,
            asked: 0,
            now: 1,
            histories: Default::default(),
            truth,
        }
    }
}

impl Model for Scenario {
    type State = Cluster;
    type Action = Action;

    fn init_states(&self) -> Vec<Cluster> {
        let mut cluster = self.beginning();
        while self.begins_at_commit && !cluster.up().any(|node| node.is_beginning(0)) {
            let mut actions = Vec::new();
            self.progress_actions(&cluster, &mut actions);
            self.requests(&cluster, &mut actions);
            self.apply(&mut cluster, actions[0]);
        }
        vec![cluster]
    }

    fn actions(&self, cluster: &Cluster, actions: &mut Vec<Action>) {
        if cluster.truth.too_many {
            return;
        }

        self.progress_actions(cluster, actions);
        self.requests(cluster, actions);
        self.faults(cluster, actions);
        if self.hub.leases {
            self.leases(cluster, actions);
        }
    }

    fn next_state(&self, last: &Cluster, action: Action) -> Option<Cluster> {
        let mut cluster = last.clone();
        self.apply(&mut cluster, action);
        if self.hub.judges_states {
            cluster.truth.may_lose_state |= puts_state_out_of_reach(last, action, &cluster);
        }
        Some(cluster)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        properties::all()
    }
}
