//! Runs one seed through all its stages and reports the result.

use std::collections::{BTreeMap, VecDeque};

use process_hub_core::__private::HubExt;
use process_hub_core::Hub;
use process_hub_core::status::Phase;
use process_hub_history::viewer::{About, History};

use crate::base::HostId;
use crate::oracles::Observer;
use crate::oracles::bounds::Bounds;
use crate::oracles::census::{state_size, take_census};
use crate::oracles::seen::{Census, Seen, Violation};
use crate::plan::decisions::{Decisions, Setup};
use crate::plan::drill::Drill;
use crate::plan::generator::Generator;
use crate::plan::mail::bursts_before;
use crate::plan::space::Feature;
use crate::plan::{Options, Plan, repeat};
use crate::world::act::{Act, Decision, PERMANENT_CUT_COUNTER};
use crate::world::contract::Faults;
use crate::world::history::HistoryTap;
use crate::world::moment::Reached;
use crate::world::quirks::Dice;
use crate::world::story::Story;
use crate::world::{World, WorldConfig};

mod calm_span;
mod coverage;
mod drills;
pub(crate) mod golden;
mod heal;
mod join;
mod nearest_pass;
pub(crate) mod panics;
pub(crate) mod partition_table;
mod quiet;
pub mod scenario;
mod script;
pub(crate) mod sweep;
mod trial;
mod trial_get_or_start;
mod trial_relays;
mod trial_settings;
mod trial_shards;
mod trial_steering;

pub use nearest_pass::beside;

/// How often the time-based oracles are polled, in microseconds.
const PROBE_INTERVAL: u64 = 100_000;

/// How long the nodes must have agreed before a brief run judges them, in microseconds.
const MIN_AGREEMENT_TIME: u64 = 4_000_000;

/// The result of one run.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Serialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The command that repeats the run.
    pub repeat: String,
    /// A one-line summary of the run's plan.
    pub about: String,
    /// The names of the hub's strategies, one of each kind (distribution, migration and so on).
    pub strategies: Vec<&'static str>,
    /// The hash of all inputs and effects in the run. Most runs of a sweep skip it and leave it empty.
    pub trace_hash: String,
    /// How many inputs the nodes handled.
    pub inputs: u64,
    /// How many messages the nodes sent.
    pub sent: u64,
    /// The total simulated time, in microseconds.
    pub simulated: u64,
    /// The time allowed for the cluster to converge after the faults, in microseconds.
    pub bound: u64,
    /// The time from the last fault to convergence, in microseconds; `None` if the cluster never converged.
    pub converged_after: Option<u64>,
    /// For each oracle, how often a case arose that it applies to.
    pub checked: BTreeMap<&'static str, u64>,
    /// How often each fault really happened.
    pub faults: BTreeMap<&'static str, u64>,
    /// The pairs of a feature and a healed partition, a crash or a leave, such as `Disks+crash`.
    pub meetings: Vec<String>,
    /// The rare branches of the core that the nodes took.
    pub branches: BTreeMap<&'static str, Reached>,
    /// The violations that the oracles found.
    pub violations: Vec<Violation>,
}

/// The parts of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Faults are injected while callers send requests.
    Faults,
    /// The cluster converges, and the oracles check the result.
    Convergence,
    /// The converged cluster must stay idle.
    Quiet,
    /// A new node joins.
    Join,
}

/// Where the decisions of a run (its timed faults and requests) come from.
#[derive(Debug)]
enum DecisionSource {
    /// Drawn from the seed during the run.
    Drawn(Box<Generator>),
    /// Replayed from a recording.
    Recorded(VecDeque<Decision>),
}

/// The state of one run.
#[derive(Debug)]
struct Run {
    setup: Setup,
    about: String,
    strategies: Vec<&'static str>,
    /// How far the run goes: `Faults` stops after the faults, `Convergence` skips the quiet stage, `Quiet` runs all.
    last_stage: Stage,
    /// The current stage.
    stage: Stage,
    /// The time at which the run is cut short.
    ends_at: u64,
    world: World,
    source: DecisionSource,
    /// The decisions carried out so far.
    applied_decisions: Vec<Decision>,
    probed_at: u64,
    /// Whether the hosts that must converge can find each other. In a shrunk run they may not.
    can_meet: bool,
    converged_after: Option<u64>,
    /// The time allowed for the cluster to converge after the faults, in microseconds.
    convergence_bound: u64,
    /// How many children were started in trials, the operations that test the cluster after it has converged.
    trial_starts: usize,
}

/// Runs a seed. With `print` every step is printed as it happens.
#[must_use]
pub fn run(options: &Options, print: bool) -> Report {
    let mut run = Run::draw(options);
    run.world.trace.print = print;
    run.execute();
    run.report(options.seed, repeat(options)).0
}

/// Runs a seed without computing the trace hash, which is empty in the report.
pub(crate) fn run_unhashed(options: &Options) -> Report {
    let mut run = Run::draw(options);
    run.world.trace.is_hashing = false;
    run.execute();
    Report { trace_hash: String::new(), ..run.report(options.seed, repeat(options)).0 }
}

/// Runs a seed and records the last `most_steps` steps of its history. Recording does not change the run.
#[must_use]
pub fn run_with_history(options: &Options, most_steps: usize) -> (Report, History) {
    let mut run = Run::draw(options);
    let about = run.history_metadata(format!("seed {}", options.seed), options.seed.to_string(), repeat(options));
    let history = run.execute_with_history(About { most_steps, ..about });
    (run.report(options.seed, repeat(options)).0, history)
}

/// Runs a seed, and also returns the decisions that reproduce the run.
#[must_use]
pub fn record(options: &Options) -> (Report, Decisions) {
    let mut run = Run::draw(options);
    run.execute();
    run.report(options.seed, repeat(options))
}

/// Repeats a run from its decisions. With `print` every step is printed as it happens.
///
/// # Errors
/// If the setup cannot be simulated. The error gives the reason.
pub fn replay(decisions: &Decisions, print: bool) -> Result<Report, String> {
    let mut run = Run::repeat(decisions)?;
    run.world.trace.print = print;
    run.execute();
    Ok(run.report(decisions.setup.seed, "process-hub-sim replay FILE".to_owned()).0)
}

/// Replays a run and records the last `most_steps` steps of its history. `repeat` is the command that reproduces it.
///
/// # Errors
/// If the setup cannot be simulated. The error gives the reason.
pub fn replay_with_history(
    decisions: &Decisions,
    repeat: &str,
    most_steps: usize,
) -> Result<(Report, History), String> {
    let mut run = Run::repeat(decisions)?;
    let seed = decisions.setup.seed;
    let about = run.history_metadata(format!("decisions of seed {seed}"), seed.to_string(), repeat.to_owned());
    let history = run.execute_with_history(About { about: decisions.prose(), most_steps, ..about });
    Ok((run.report(seed, repeat.to_owned()).0, history))
}

/// Replays a run up to the stage `until`. Returns the stage in which it ended, its first violation, and the number of
/// inputs that nodes handled.
///
/// # Errors
/// If the setup cannot be simulated. The error gives the reason.
pub(crate) fn replay_until(decisions: &Decisions, until: Stage) -> Result<(Stage, Option<Violation>, u64), String> {
    let mut run = Run::repeat(decisions)?;
    run.last_stage = run.last_stage.min(until);
    run.world.trace.is_hashing = false;
    run.execute();
    Ok((run.stage, run.world.observer.violations.into_iter().next(), run.world.input_count))
}

/// Runs the seed again and returns the last lines of its trace that concern the violation.
#[must_use]
pub fn story(options: &Options, violation: &Violation) -> Vec<String> {
    let mut run = Run::draw(options);
    run.world.trace.story = Some(Story::new(violation));
    run.execute();
    run.world.trace.story.unwrap_or_default().into_lines()
}

impl Run {
    fn draw(options: &Options) -> Self {
        let generator = Box::new(Generator::new(Plan::draw(options)));
        let plan = generator.plan.clone();
        let config = plan
            .setup
            .world_config()
            .unwrap_or_else(|error| unreachable!("a drawn setup is valid: {error}"));
        let mut run = Self::new(plan.setup.clone(), config, DecisionSource::Drawn(generator));
        plan.set_rates(&mut run.world);
        run.about = plan.describe();
        run.strategies = plan.strategies.to_vec();

        if plan.point.has(Feature::Endless) {
            run.last_stage = Stage::Faults;
        } else if !plan.setup.long_quiet {
            run.last_stage = Stage::Convergence;
        }

        run
    }

    fn repeat(decisions: &Decisions) -> Result<Self, String> {
        let setup = decisions.setup.clone();
        let config = setup.world_config()?;
        let dice = Dice::replaying(setup.seed, &decisions.quirks, setup.prompt);
        let mut run = Self::new(setup, config, DecisionSource::Recorded(decisions.decisions.iter().cloned().collect()));
        run.world.dice = dice;
        run.about = format!("{} decisions and {} quirks", decisions.decisions.len(), decisions.quirks.len());

        if !decisions.heals() {
            run.last_stage = Stage::Faults;
        } else if !run.setup.long_quiet {
            run.last_stage = Stage::Convergence;
        }

        Ok(run)
    }

    fn new(setup: Setup, config: WorldConfig, source: DecisionSource) -> Self {
        let watch = Observer::new(config.nodes.len(), config.bounds);
        let mut world = World::new(config, watch);
        setup.prepare(&mut world);

        let about = String::new();
        let strategies = Vec::new();
        let done = Vec::new();
        let until = Stage::Quiet;
        let stage = Stage::Faults;
        let ends = u64::MAX;
        let bound = world.config.bounds.converge;
        Self {
            setup,
            about,
            strategies,
            last_stage: until,
            stage,
            ends_at: ends,
            world,
            source,
            applied_decisions: done,
            probed_at: 0,
            can_meet: true,
            converged_after: None,
            convergence_bound: bound,
            trial_starts: 0,
        }
    }

    /// Executes the whole run. A node's panic counts as a violation of invariant `ROBUST` (`simtests/README.md`).
    fn execute(&mut self) {
        if let Err(panic) = panics::catch_panic(|| self.run_stages()) {
            self.world.observer.fail("ROBUST", self.world.now, panic);
        }
    }

    /// Like [`Run::execute`], but records and returns the history.
    fn execute_with_history(&mut self, about: About) -> History {
        self.world.history = Some(Box::new(HistoryTap::new(about)));
        self.execute();
        let now = self.world.now;
        let tap = self.world.history.take();
        tap.map(|tap| tap.finish(now, &self.world.observer.violations))
            .unwrap_or_default()
    }

    /// Builds the metadata of the run's history.
    fn history_metadata(&self, title: String, key: String, repeat: String) -> About {
        let lanes = self
            .world
            .hosts
            .iter()
            .map(|host| (host.config.name.as_str().to_owned(), false))
            .collect();

        let about = self.about.clone();
        let late_after = self.bounds().delay;
        About { title, key, repeat, about, late_after, lanes, most_steps: About::MOST_STEPS }
    }

    /// Whether the run has found a violation or reached its time limit.
    fn is_over(&self) -> bool {
        !self.world.observer.violations.is_empty() || self.world.now >= self.ends_at
    }

    fn bounds(&self) -> Bounds {
        self.world.config.bounds
    }

    fn run_stages(&mut self) {
        self.run_faults();
        if self.is_over() || self.last_stage == Stage::Faults {
            return;
        }

        self.stage = Stage::Convergence;
        let Some(survivors) = self.heal() else { return };
        let healed = self.world.now;
        let bound = self.converges_within(&survivors) + self.search_after_loss(&survivors);
        self.convergence_bound = bound;
        self.converged_after = self.converge(&survivors, bound);

        if self.is_over() {
            return;
        }

        if self.last_stage != Stage::Convergence {
            self.stage = Stage::Quiet;
            while self.world.now < healed + 3 * bound && !self.is_over() {
                self.run_until(self.world.now + 10 * PROBE_INTERVAL);
                self.world.notify_oracles(&Seen::Probe);
            }

            if self.is_over() {
                return;
            }

            self.world.notify_oracles(&Seen::Finished);
        }

        self.stage = Stage::Join;

        // The drills and trials have faults of their own. An outage of callbacks needs only planned acts.
        let is_healthy = self.setup.contract.is_some_and(|contract| contract.faults <= Faults::Crashes);
        if is_healthy && self.setup.drill != Some(Drill::CallbackOutage) {
            return self.calm_span(&survivors);
        }

        self.align_wishes(&survivors);
        self.check_lasting_steering(&survivors);
        self.calm_span(&survivors);
        if let Some(drill) = self.fitting_drill(&survivors) {
            return self.drill(drill, &survivors);
        }

        if !is_healthy {
            let survivors = self.join(survivors);
            self.trial(&survivors);
        }
    }

    /// Joiners that lose a link search for another 20 s, and finish their round of 3 s, before they found a cluster.
    fn search_after_loss(&self, survivors: &[HostId]) -> u64 {
        let are_joining = survivors.iter().all(|host| self.world.observer.truth.is_down_or_joining(*host));
        if are_joining && survivors.len() < self.world.hosts.len() {
            23 * crate::base::SECOND
        } else {
            0
        }
    }

    /// Waits up to `bound` for `survivors` to agree, then runs the convergence checks. Returns the time that
    /// convergence took, or `None` if it failed.
    fn converge(&mut self, survivors: &[HostId], bound: u64) -> Option<u64> {
        let healed = self.world.now;
        let mut last_bad = None;
        while self.world.now < healed + bound && !self.is_over() {
            let until = (self.world.now + PROBE_INTERVAL).min(healed + bound);
            self.run_until(until);
            self.resume_rebalancing(survivors, healed + bound / 4);
            self.world.notify_oracles(&Seen::Probe);

            if !self.has_converged(survivors) {
                last_bad = Some(self.world.now);
            }

            let agreed_for = self.world.now - last_bad.unwrap_or(healed);
            // If a link is cut for good, require agreement for longer, because nodes take a while to detect the cut.
            let enough = if self.world.counts.contains_key(PERMANENT_CUT_COUNTER) {
                bound / 3
            } else {
                MIN_AGREEMENT_TIME
            };
            let is_done = self.setup.brief && agreed_for >= enough && !self.has_more_to_do();

            // Also wait for the nodes to agree on the shared settings. Until its death is detected, a dead node's
            // settings still count, even if the node is in no hub's view.
            if is_done && self.world.settings_problem(survivors).is_none() && self.world.is_at_rest(survivors) {
                break;
            }
        }

        if survivors.iter().any(|host| self.world.awaits_lost_member(*host, survivors)) {
            self.ends_at = self.world.now;
        }
        if self.is_over() {
            return None;
        }

        self.census(survivors, healed + bound);
        self.world.judge_converged(survivors);
        self.world.notify_oracles(&Seen::Converged);
        (last_bad != Some(self.world.now)).then(|| last_bad.map_or(0, |time| time - healed))
    }

    /// Advances time to `until`, and carries out the recorded decisions that fall due.
    fn run_until(&mut self, until: u64) {
        while let Some(decision) = self.next_recorded(until) {
            self.world.run_until(decision.at);
            self.carry_out(decision);
        }
        self.world.run_until(until);
    }

    /// Takes the next recorded decision, if it is due by `until`.
    fn next_recorded(&mut self, until: u64) -> Option<Decision> {
        let DecisionSource::Recorded(decisions) = &mut self.source else { return None };
        decisions.pop_front_if(|decision| decision.at <= until && !self.world.dice.is_quiet)
    }

    fn has_more_to_do(&self) -> bool {
        matches!(&self.source, DecisionSource::Recorded(decisions) if !decisions.is_empty())
    }

    fn carry_out(&mut self, decision: Decision) {
        match &decision.act {
            act if !self.world.admits_act(act) => return,
            Act::Heal { core: survivors, .. } => {
                self.can_meet = self.world.can_meet(survivors) && self.can_recover(survivors)
            }
            Act::Quiet => self.quiet_phase(),
            _ => {}
        }

        self.count_event(&decision.act);
        decision.act.carry_out(&mut self.world);
        self.applied_decisions.push(decision);
    }

    /// Advances time to `at`, then carries out and records an unplanned action.
    fn apply_unplanned_act(&mut self, at: u64, act: Act) {
        self.world.run_until(at);
        self.carry_out(Decision { at, fault: 0, act });
    }

    /// Runs the fault stage, interleaving faults, requests and the nodes' steps.
    fn run_faults(&mut self) {
        while !self.is_over() {
            let world = self.world.next_time().unwrap_or(u64::MAX);
            let act = self.next_act_time();
            let probe = self.probed_at + PROBE_INTERVAL;
            let next = world.min(act).min(probe);
            if next > self.setup.faults_until {
                break;
            }

            if next == world {
                self.world.run_one();
                if let DecisionSource::Drawn(generator) = &mut self.source {
                    generator.take_moments(&mut self.world);
                }
            } else if next == act {
                self.act(act);
            } else {
                self.world.run_until(probe);
                self.probed_at = probe;
                self.world.notify_oracles(&Seen::Probe);
            }
        }
    }

    /// The time of the next decision in the fault stage.
    fn next_act_time(&self) -> u64 {
        let next = match &self.source {
            DecisionSource::Drawn(generator) => generator.next_time().unwrap_or(u64::MAX),
            DecisionSource::Recorded(decisions) => match decisions.front() {
                Some(Decision { act: Act::Heal { .. }, .. }) | None => u64::MAX,
                Some(decision) => decision.at,
            },
        };

        next.max(self.world.now)
    }

    fn act(&mut self, at: u64) {
        self.world.run_until(at);
        let decisions = match &mut self.source {
            DecisionSource::Drawn(generator) => {
                let Some(next) = generator.run_one(&mut self.world) else { return };
                [bursts_before(&next, self.applied_decisions.len(), &self.world).unwrap_or_default(), vec![next]]
                    .concat()
            }
            DecisionSource::Recorded(decisions) => Vec::from_iter(decisions.pop_front()),
        };

        for decision in decisions {
            // A replay, too, handles what the last decision has caused at this instant.
            self.world.run_until(at);
            self.carry_out(decision);
        }
    }

    /// Whether all hosts of `survivors` seem to agree. This is a cheap test; the oracles check thoroughly later.
    fn has_converged(&self, survivors: &[HostId]) -> bool {
        let hubs: Option<Vec<&Hub>> = survivors.iter().map(|host| self.world.hub(*host)).collect();
        let Some(hubs) = hubs else { return false };
        let Some(first) = hubs.first() else { return false };

        let same = |hub: &&Hub| {
            hub.view_hash() == first.view_hash()
                && hub.registry().declared_digest() == first.registry().declared_digest()
                && hub.open_requests() == 0
                // Rule out nodes that are still joining. A lone node that waits for its peers after restoring from disk
                // owns no children yet, and so would seem converged.
                && hub.phase() != Phase::Joining
                // Wait for the hub to unlock. Some hubs take time to forget lost members, and stay locked until then.
                && !hub.is_locked()
                && (!hub.steering().paused || self.world.has_lasting_steering)
        };

        if survivors.iter().any(|host| self.refuses_children(*host)) {
            return false;
        }

        // If a link is cut for good, also compare the registries entry by entry. Relayed messages may be late, so a
        // node may not know of a running copy yet although all nodes agree on the owners.
        let is_parted = self.world.counts.contains_key(PERMANENT_CUT_COUNTER);
        let entries = |hub: &Hub| {
            let all = hub.registry().iter();
            Vec::from_iter(all.map(|(id, it)| (id.clone(), it.spec, it.placements)))
        };
        if is_parted && !hubs.iter().all(|hub| entries(hub) == entries(first)) {
            return false;
        }

        if self.world.has_lasting_steering {
            // Skip the count of running copies: under cordons, drains or a pause, children may wait, or run on nodes
            // other than their owners.
            return hubs.iter().all(|hub| same(hub) && hub.is_settled()) && first.view().len() == survivors.len();
        }

        let truth = &self.world.observer.truth;
        let live = truth.live.values().flatten().filter(|key| survivors.contains(&key.0));
        // Do not count stopping instances: they may take long to end.
        let live = live.map(|key| &truth.instances[key]);
        let live = live
            .filter(|instance| instance.serves() && instance.stop_reason.is_none())
            .count();
        hubs.iter().all(same) && first.view().len() == survivors.len() && live == wanted_copies(first)
    }

    /// Whether a node has yet to try a child again whose move has failed there.
    fn refuses_children(&self, host: HostId) -> bool {
        self.world.hub(host).is_some_and(|hub| hub.refused_states().next().is_some())
    }

    /// Waits for the hubs to settle, at most until the time `bound` or slightly later. Then passes each hub's state to
    /// the oracles.
    fn census(&mut self, survivors: &[HostId], bound: u64) {
        let deadline = (self.world.now + 20 * self.bounds().delay + PROBE_INTERVAL).max(bound);
        while self.world.now < deadline && self.world.second_hub_problem(survivors).is_some() {
            self.world.run_until(self.world.now + 1_000);
        }

        if let Some(problem) = self.world.second_hub_problem(survivors) {
            self.world
                .observer
                .fail("CONVERGED", self.world.now, format!("the second hub: {problem}"));
        }

        // Wait in a loop, because settled hubs can become busy again. A restarted node may have to wait before it
        // counts towards a quorum, and its admission then causes more work for the other nodes.
        let settled = |world: &World| survivors.iter().all(|host| world.hub(*host).is_some_and(Hub::is_settled));
        while self.world.now < deadline && !settled(&self.world) {
            while self.world.now < deadline && !settled(&self.world) {
                self.world.run_until(self.world.now + 1_000);
            }
            // Let the last changes reach all nodes.
            self.world.run_until(self.world.now + 20 * self.bounds().delay + PROBE_INTERVAL);
        }

        if let Some(problem) = self.world.settings_problem(survivors) {
            self.world.observer.fail("CFG", self.world.now, problem);
        }

        for host in survivors {
            let Some(hub) = self.world.hub(*host) else { continue };
            let size = (!self.setup.brief).then(|| state_size(hub));
            let census = Census { state_bytes: size, ..take_census(hub) };
            self.world.notify_oracles(&Seen::Census { host: *host, census: &census });
            self.world.audit_registry(*host);
        }
    }

    fn report(self, seed: u64, repeat: String) -> (Report, Decisions) {
        let meetings = self.meetings();
        let mut decisions = Decisions::new(self.setup, self.applied_decisions, self.world.dice.recorded());
        decisions.violates = self
            .world
            .observer
            .violations
            .first()
            .map(|violation| violation.oracle.to_owned());

        let report = Report {
            seed,
            repeat,
            about: self.about,
            strategies: self.strategies,
            trace_hash: format!("{:016x}", self.world.trace.hash()),
            inputs: self.world.input_count,
            sent: self.world.sent.iter().sum(),
            simulated: self.world.now,
            bound: self.convergence_bound,
            converged_after: self.converged_after,
            checked: self.world.observer.check_counts().into_iter().collect(),
            faults: self.world.counts.clone().into_iter().collect(),
            meetings,
            branches: self.world.reached_branches,
            violations: self.world.observer.violations,
        };

        (report, decisions)
    }
}

/// How many copies of children should run in total. A child counts as zero while it waits for the nodes that its caller
/// assigned to it.
fn wanted_copies(hub: &Hub) -> usize {
    hub.registry()
        .iter()
        .filter(|(_, row)| row.spec.is_some())
        .map(|(id, _)| hub.owners(id).len())
        .sum()
}
