//! The model: scenarios, their initial states, and the actions that are enabled in a state.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use process_hub_core::config::{HubConfig, Redundancy, Synchronization};
use process_hub_core::id::{Boot, ChildId, HubId, Member, NodeId};
use process_hub_core::status::Phase;
use process_hub_core::{Hub, Time};
use stateright::{Model, Property};

use crate::act::Action;
use crate::print::HORIZON;
use crate::properties;
use crate::state::{Budget, InstancePhase, LiveNode, NODES, PeerStatus, State};

/// A client's request, with the index of the node that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Ask {
    /// Start this child.
    Start(usize, &'static str),
    /// Stop this child.
    Stop(usize, &'static str),
    /// Leave the hub.
    Leave(usize),
    /// Leave the hub with so little time that the node's next timer begins the deposits.
    LeaveSoon(usize),
}

impl Ask {
    pub(crate) fn at(self) -> usize {
        match self {
            Ask::Start(at, _) | Ask::Stop(at, _) | Ask::Leave(at) | Ask::LeaveSoon(at) => at,
        }
    }
}

/// A named condition that at least one reachable state must satisfy. It shows that the scenario really reaches the case
/// that it is meant to test.
pub(crate) type Sometimes = (&'static str, fn(&Cluster, &State) -> bool);

/// The cluster, the requests and the faults to explore.
#[derive(Clone, Debug)]
pub(crate) struct Scenario {
    pub(crate) config: HubConfig,
    /// How many of the nodes are up, and have met, at the beginning.
    pub(crate) up: usize,
    /// The client's requests, in order: `before` runs ahead of the exploration, `script` during it.
    pub(crate) before: Vec<Ask>,
    pub(crate) script: Vec<Ask>,
    pub(crate) budget: Budget,
    /// How often the scheduler may depart from first come, first served by moving the first due action to the back
    /// (Emmi, Qadeer, Rakamarić: "Delay-bounded scheduling", 2011). `None` explores all orders.
    pub(crate) delays: Option<u8>,
    /// Which nodes may crash, and which may be cut off.
    pub(crate) crashable: Vec<usize>,
    pub(crate) cuttable: Vec<usize>,
    pub(crate) sometimes: Vec<Sometimes>,
}

impl Scenario {
    /// Three nodes that have met, with no requests and no faults.
    pub(crate) fn new() -> Self {
        let mut config = HubConfig::new(HubId::new("h").unwrap());
        // Only the scenarios of deposits hand states over.
        config.migration = config.migration.without_handover();
        config.first_start = true;
        // Disable the periodic registry comparisons, since they would never end. Nodes still compare their registries
        // when they exchange hello messages.
        config.synchronization = Synchronization::PubSub { sync_interval: Duration::from_secs(300 * 24 * 3_600) };

        Self {
            config,
            up: NODES,
            before: vec![],
            script: vec![],
            budget: Budget::default(),
            delays: None,
            crashable: vec![],
            cuttable: vec![],
            sometimes: vec![],
        }
    }
}

/// The model of a scenario.
#[derive(Clone, Debug)]
pub(crate) struct Cluster {
    pub(crate) scenario: Scenario,
    pub(crate) children: BTreeSet<ChildId>,
    initial: State,
}

/// The name of a node.
pub(crate) fn node(at: usize) -> NodeId {
    NodeId::new(["n1", "n2", "n3"][at]).unwrap()
}

impl Cluster {
    /// Builds the initial state: the running nodes have met, and the requests in `before` are complete.
    pub(crate) fn new(scenario: Scenario) -> Self {
        let asks = scenario.before.iter().chain(&scenario.script);
        let named = asks.filter_map(|ask| match ask {
            Ask::Start(_, child) | Ask::Stop(_, child) => Some(ChildId::new(child).unwrap()),
            Ask::Leave(_) | Ask::LeaveSoon(_) => None,
        });
        let state = State {
            nodes: [const { None }; NODES],
            boots: [Boot(1); NODES],
            linked: [[true; NODES]; NODES],
            peer_status: [[PeerStatus::Down; NODES]; NODES],
            wires: BTreeMap::new(),
            budget: Budget::default(),
            asked: 0,
            answers: BTreeMap::new(),
            agenda: VecDeque::new(),
            broken: BTreeSet::new(),
        };

        let mut cluster = Self { children: named.collect(), initial: state.clone(), scenario };
        let mut state = state;
        for (at, node) in state.nodes[..cluster.scenario.up].iter_mut().enumerate() {
            *node = Some(cluster.boot(at, Boot(1), at == 0));
        }

        for (a, b) in pairs() {
            if state.nodes[a].is_some() && state.nodes[b].is_some() {
                cluster.apply(&mut state, Action::Meet { at: a, with: b });
            }
        }

        cluster.run_to_rest(&mut state);
        let script = std::mem::take(&mut cluster.scenario.script);
        cluster.scenario.script.clone_from(&cluster.scenario.before);

        while state.asked < cluster.scenario.script.len() {
            cluster.apply(&mut state, Action::Ask);
            cluster.run_to_rest(&mut state);
        }
        cluster.scenario.script.extend(script);
        assert!(state.broken.is_empty(), "before anything has happened: {:?}", state.broken);

        state.budget = Budget { delays: cluster.scenario.delays.unwrap_or(0), ..cluster.scenario.budget };
        cluster.update_agenda(&mut state);
        cluster.initial = state;
        cluster
    }

    /// Creates a new incarnation of a node.
    pub(crate) fn boot(&self, at: usize, boot: Boot, alone: bool) -> LiveNode {
        let now = Time::from_millis(3_600_000);
        LiveNode::new(Hub::new(self.scenario.config.clone(), Member { node: node(at), boot }, alone, now).unwrap(), now)
    }

    /// Applies pending actions in a fixed order until the cluster is at rest.
    fn run_to_rest(&self, state: &mut State) {
        for _ in 0..10_000 {
            if self.is_calm(state) {
                return;
            }

            let event = self.reports(state).into_iter().next();
            let message = state.wires.keys().next().map(|&(from, to)| Action::Deliver { from, to });
            let next = message.or(event).unwrap_or_else(|| {
                let due = |at: usize| state.nodes[at].as_ref().and_then(|side| Some((side.wait()?, at)));
                let (_, at) = (0..NODES).filter_map(due).min().expect("some node has a timer");
                Action::Wake { at }
            });
            self.apply(state, next);
        }
        panic!("it never comes to rest");
    }

    fn is_calm(&self, state: &State) -> bool {
        let joined =
            |side: &LiveNode| side.hub.phase() != Phase::Joining && side.hub.is_settled() && !side.hub.is_locked();
        let agree = |side: &LiveNode| state.alive().all(|(_, other)| other.hub.view_hash() == side.hub.view_hash());
        properties::is_quiet(state) && state.alive().all(|(_, side)| joined(side) && agree(side))
    }

    /// Updates the agenda: drops actions that are no longer due, and appends those that have become due.
    pub(crate) fn update_agenda(&self, state: &mut State) {
        if self.scenario.delays.is_none() {
            return;
        }

        let mut due: Vec<Action> = self.reports(state);
        due.extend(
            state
                .wires
                .keys()
                .filter(|(from, _)| *from < NODES)
                .map(|&(from, to)| Action::Deliver { from, to }),
        );

        self.membership_events(state, &mut due);
        state.agenda.retain(|action| due.contains(action));
        for action in due {
            if !state.agenda.contains(&action) {
                state.agenda.push_back(action);
            }
        }
    }

    /// Adds the enabled actions that are neither faults nor requests. If `scenario.delays` limits reordering, adds only
    /// the first action on the agenda, the deliveries from past incarnations, and `Delay` while its budget lasts.
    fn progress_actions(&self, state: &State, actions: &mut Vec<Action>) {
        if self.scenario.delays.is_none() {
            actions.extend(state.wires.keys().map(|&(from, to)| Action::Deliver { from, to }));
            actions.extend(self.reports(state));
            return self.membership_events(state, actions);
        }

        actions.extend(state.agenda.front());
        let late = state.wires.keys().filter(|(from, _)| *from >= NODES);
        actions.extend(late.map(|&(from, to)| Action::Deliver { from, to }));
        if state.budget.delays > 0 && state.agenda.len() > 1 {
            actions.push(Action::Delay);
        }
    }

    /// The events that instances can report next.
    fn reports(&self, state: &State) -> Vec<Action> {
        let mut reports = Vec::new();
        for (at, side) in state.alive() {
            for (&sequence, instance) in &side.instances {
                match instance.phase {
                    InstancePhase::Starting => reports.push(Action::Up { at, sequence }),
                    InstancePhase::Ending { .. } => reports.push(Action::Ended { at, sequence }),
                    InstancePhase::Serving => {}
                }
            }
        }

        reports
    }

    fn message_faults(&self, state: &State, actions: &mut Vec<Action>) {
        for (&(from, to), letters) in &state.wires {
            if state.budget.losses > 0 {
                actions.push(Action::Lose { from, to });
            }
            if state.budget.repeats > 0 {
                actions.push(Action::Repeat { from, to });
            }

            if state.budget.overtakes > 0 && letters.len() > 1 {
                actions.push(Action::Overtake { from, to });
            }
        }
    }

    fn faults(&self, state: &State, actions: &mut Vec<Action>) {
        let left = &state.budget;
        for (at, side) in state.alive() {
            if left.wakes > 0 && side.wait().is_some_and(|wait| wait < HORIZON) {
                actions.push(Action::Wake { at });
            }
            if left.crashes > 0 && self.scenario.crashable.contains(&at) {
                actions.push(Action::Crash { at });
            }

            let linked = (0..NODES).any(|other| other != at && state.nodes[other].is_some() && state.linked[at][other]);
            if left.cuts > 0 && linked && self.scenario.cuttable.contains(&at) {
                actions.push(Action::Cut { at });
            }
        }

        for (at, node) in state.nodes.iter().enumerate() {
            if left.restarts > 0 && node.is_none() {
                actions.push(Action::Boot { at });
            }
        }

        if pairs().any(|(a, b)| state.is_parted(a, b)) {
            actions.push(Action::Heal);
        }
    }

    /// Adds the events that the membership layers can report next.
    fn membership_events(&self, state: &State, actions: &mut Vec<Action>) {
        for (at, with) in pairs() {
            if state.nodes[at].is_none() {
                continue;
            }

            let reachable = state.nodes[with].is_some() && state.linked[at][with];
            match state.peer_status[at][with] {
                PeerStatus::Up => {}
                PeerStatus::Broken | PeerStatus::Down if reachable => actions.push(Action::Meet { at, with }),
                PeerStatus::Broken => actions.push(Action::Down { at, of: with }),
                PeerStatus::Down => {}
            }
        }
    }
}

/// All ordered pairs of nodes.
pub(crate) fn pairs() -> impl Iterator<Item = (usize, usize)> {
    (0..NODES).flat_map(|a| (0..NODES).filter(move |b| *b != a).map(move |b| (a, b)))
}

impl LiveNode {
    /// The time until this node's next timer.
    pub(crate) fn wait(&self) -> Option<Duration> {
        self.hub.next_timeout().map(|due| due.since(self.now))
    }
}

impl Model for Cluster {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![self.initial.clone()]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        // Do not explore past a violation. The checker's `within_boundary` is not used for this, because it would skip
        // the violating state itself.
        if !state.broken.is_empty() {
            return;
        }

        self.progress_actions(state, actions);
        self.message_faults(state, actions);

        let next = self.scenario.script.get(state.asked);
        if next.is_some_and(|ask| state.nodes[ask.at()].is_some()) {
            actions.push(Action::Ask);
        }
        self.faults(state, actions);
    }

    fn next_state(&self, last: &State, action: Action) -> Option<State> {
        let mut state = last.clone();
        self.apply(&mut state, action);
        self.update_agenda(&mut state);
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut properties = properties::always();
        properties.extend(
            self.scenario
                .sometimes
                .iter()
                .map(|(name, holds)| Property::sometimes(name, *holds)),
        );

        properties
    }
}

impl Cluster {
    /// How many copies of each child there may be.
    pub(crate) fn copies(&self) -> usize {
        match &self.scenario.config.redundancy {
            Redundancy::Singularity => 1,
            several => several.copies(NODES),
        }
    }
}
