//! Nodes join one after another over slow links, while a member leaves and callers start children.

use std::time::Duration;

use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::request::{StartOptions, StartOutcome};

use super::load::DIAL_TIMEOUT;
use super::{Cluster, micros};
use crate::base::HostId;
use crate::base::names::{hub_without_handover, node_name};

/// The nodes that run before the joins. They make a large hub, whose nodes hold marks.
const MEMBERS: usize = 10;
const CHILDREN: usize = 50;
const STARTS: usize = 60;
const START_INTERVAL: Duration = Duration::from_millis(200);
/// A node joins at every sixth start, so the joins are 1.2 s apart.
const STARTS_PER_JOIN: usize = 6;
/// The leave begins at this start, after the second join.
const LEAVE_AT_START: usize = 9;
const LEAVE_DEADLINE: Duration = Duration::from_secs(30);

const CALLER: HostId = 0;
const LEAVER: HostId = 1;

/// How a leave and 60 starts have fared during the joins.
#[derive(Clone, Debug, Default)]
pub struct StaggeredJoins {
    /// The time until the process of the leaving node had ended.
    pub leave: Duration,
    /// The longest time until a start was answered.
    pub slowest_start: Duration,
    /// The starts that have failed or timed out.
    pub failed_starts: usize,
}

/// A run in progress, with the times at which its open requests began.
struct Run {
    cluster: Cluster,
    open_starts: Vec<(RequestId, Duration)>,
    leaving_since: Option<Duration>,
    outcome: StaggeredJoins,
}

impl StaggeredJoins {
    /// Lets `joins` nodes, ten at most, join a hub of ten nodes with default settings.
    #[must_use]
    pub fn measure(joins: usize, round_trip: Duration) -> Self {
        let mut run = Run::new(joins, round_trip);
        let mut joiners = MEMBERS..MEMBERS + joins;
        for start in 0..STARTS {
            if start % STARTS_PER_JOIN == 0
                && let Some(joiner) = joiners.next()
            {
                run.cluster.boot(node_name(joiner).as_str());
            }
            if start == LEAVE_AT_START {
                run.begin_leave();
            }

            run.begin_start(format!("late{start}"));
            run.observe_for(START_INTERVAL);
        }

        // Each request ends by its deadline.
        while run.leaving_since.is_some() || !run.open_starts.is_empty() {
            run.observe_for(START_INTERVAL);
        }
        run.cluster.settle();
        run.outcome
    }
}

impl Run {
    fn new(joins: usize, round_trip: Duration) -> Self {
        let mut cluster = Cluster::unbooted_on_network(MEMBERS + joins, micros(round_trip) / 2, DIAL_TIMEOUT, |hub| {
            *hub = hub_without_handover();
        });
        for joiner in MEMBERS..MEMBERS + joins {
            cluster.joins(node_name(joiner).as_str(), &["n1"]);
        }

        cluster.boot_in_turn(MEMBERS);
        cluster.settle();
        cluster.start("n1", &(0..CHILDREN).map(|child| format!("c{child}")).collect::<Vec<_>>());
        cluster.run_for_secs(5);
        Self {
            cluster,
            open_starts: Vec::new(),
            leaving_since: None,
            outcome: StaggeredJoins::default(),
        }
    }

    fn begin_leave(&mut self) {
        self.cluster.world.request(LEAVER, Request::Leave { deadline: LEAVE_DEADLINE });
        self.leaving_since = Some(self.cluster.now());
    }

    fn begin_start(&mut self, child: String) {
        let request = self
            .cluster
            .ask_for(node_name(CALLER).as_str(), &[child], StartOptions::default());
        self.open_starts.push((request, self.cluster.now()));
    }

    /// Lets time pass, and records the requests that end, to the millisecond.
    fn observe_for(&mut self, span: Duration) {
        for _ in 0..span.as_millis() {
            self.cluster.run_for(Duration::from_millis(1));
            self.record_answers();

            if let Some(since) = self.leaving_since
                && !self.cluster.world.is_up(LEAVER)
            {
                self.outcome.leave = self.cluster.now() - since;
                self.leaving_since = None;
            }
        }
    }

    fn record_answers(&mut self) {
        for (request, since) in std::mem::take(&mut self.open_starts) {
            let Some(reply) = self.cluster.world.replies.remove(&(CALLER, request)) else {
                self.open_starts.push((request, since));
                continue;
            };

            let has_started = matches!(reply, Reply::Start(Ok(StartOutcome::Done(result))) if result.errors.is_empty());
            self.outcome.failed_starts += usize::from(!has_started);
            self.outcome.slowest_start = self.outcome.slowest_start.max(self.cluster.now() - since);
        }
    }
}
