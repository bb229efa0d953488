//! Runs a test scenario under many seeds. Contains the `Simulation` builder and the search for a failing seed.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::future::Future;
use std::marker::PhantomData;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use process_hub_typed::core::config::HubConfig;
use process_hub_typed::{HubBuilder, NodeHandle};

use crate::cluster::Cluster;
use crate::coverage::Reached;
use crate::failure::{Failure, Promise, Violation};
use crate::faults::{DrawnEvent, Fault, Faults};
use crate::hosts::{Host, HostSpec};
use crate::log::Log;
use crate::machine::{Machine, Service, Software, one_hub, service};
use crate::panics::Payload;
use crate::platform::Simulator;
use crate::progress::{Progress, print};
use crate::run::{Outcome, Purpose, Runner, Scenario};
use crate::seeds::{Case, seeds};
use crate::shrink::shrink;
use crate::story::{self, printable};
use crate::sweep::{Budget, Summary};
use crate::transcript::Difference;

/// Many bugs that need a fault at a moment show in about one seed of twenty.
const DEFAULT_SEEDS: Range<u64> = 0..100;
/// One in this many seeds runs twice, to check determinism. A cause of differences shows in most seeds, so the later seeds
/// are checked less often.
const DETERMINISM_CHECK_EVERY: u64 = 8;
const LATER_DETERMINISM_CHECK_EVERY: u64 = 64;
const NONDETERMINISM_HINT: &str = "something takes time, randomness or an order from outside the simulation. Known causes: \
    `select!` or `watch` without `--cfg tokio_unstable`; rand 0.8, fastrand, or the hashers of hashbrown and ahash; a \
    `static` that outlives a run; threads and files; and on turmoil also any unseeded generator, the order of a \
    `HashMap`, the clocks of `std::time`, and the order in which a crash drops the tasks of `tokio::spawn`";

/// Simulates a cluster on the simulator `S` under many seeds. Each seed gives different faults, delays and task orders.
#[derive(Clone)]
#[must_use = "nothing is simulated until it is run"]
pub struct Simulation<S> {
    search: Search,
    simulator: PhantomData<fn() -> S>,
}

#[derive(Clone)]
struct Search {
    runner: Runner,
    seeds: Range<u64>,
    budget: Budget,
    marks: BTreeSet<&'static str>,
    required: BTreeSet<Reached>,
    /// The test's own seeds, which environment variables may have replaced.
    usual_seeds: Range<u64>,
    case: Option<String>,
    disks: Option<bool>,
    shrink_runs: usize,
    shrink_time: Duration,
    record: Option<PathBuf>,
}

/// A summary of a successful simulation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ran {
    /// The number of seeds that ran.
    pub seeds: u64,
    /// The number of seeds that ran twice, to check that both runs are the same.
    pub twice: u64,
}

impl<S: Simulator> Simulation<S> {
    /// Creates a simulation with the defaults: three nodes, seeds 0 to 99, and no faults. Each node runs the hub `sim`
    /// with the child kinds that `kinds` registers.
    pub fn of(kinds: fn(HubBuilder) -> HubBuilder) -> Self {
        Self::new(one_hub(kinds))
    }

    /// Like `Simulation::of`, but whenever a node boots, `open` opens its hubs. Pass the function that your `main`
    /// calls. Its result is kept while the node runs, and its error fails the run.
    pub fn service<T: Send + 'static, E: fmt::Display, F>(
        open: impl Fn(NodeHandle) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        Self::new(service(open))
    }

    fn new(service: Service) -> Self {
        let runner = Runner {
            simulator: S::run,
            software: Software::of(service),
            cluster_size: 3,
            faults: Faults::none(),
            packet_loss_rate: 0.0,
            proxies: false,
            latency: Duration::from_millis(1)..Duration::from_millis(10),
            may_panic: false,
            invariants: true,
            wait_limit: None,
            max_wait: Duration::MAX,
        };

        let case = std::env::var("SIM_CASE").ok();
        let shrink_runs = 400;
        let shrink_time = Duration::from_secs(60);
        let budget = Budget { threads: 1, time: Duration::MAX };
        let search = Search {
            runner,
            seeds: seeds(DEFAULT_SEEDS),
            budget,
            marks: BTreeSet::new(),
            required: BTreeSet::new(),
            usual_seeds: DEFAULT_SEEDS,
            case,
            disks: None,
            shrink_runs,
            shrink_time,
            record: None,
        };

        Self { search, simulator: PhantomData }
    }

    /// The number of nodes, at most 250.
    pub fn nodes(mut self, nodes: usize) -> Self {
        self.search.runner.cluster_size = nodes.clamp(1, 250);
        self
    }

    /// Adds a host outside the cluster, such as a device or a provider, which children reach at `NAME:PORT` over the
    /// simulator's TCP. The host runs `program` whenever it boots, and an error of `program` fails the run.
    ///
    /// Write the name with its port, such as `"bank:443"`. Only that TCP port is then reachable, through a relay that
    /// adds [`Fault::HostVanish`] and [`Fault::HostFragments`]. A bare name has all ports, but lacks these faults.
    ///
    /// # Panics
    /// When the name is taken, or does not consist of a letter followed by letters, digits, `-` and `.`.
    pub fn host<F>(mut self, name: &str, program: impl Fn(Host) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = io::Result<()>> + Send + 'static,
    {
        let hosts = &mut self.search.runner.software.hosts;
        let with_port = name
            .split_once(':')
            .and_then(|(name, port)| Some((name, port.parse().ok().filter(|it| *it > 0)?)));
        let (name, port) = with_port.map_or((name, None), |(name, port)| (name, Some(port)));
        let is_valid = name.starts_with(char::is_alphabetic)
            && name.chars().all(|c| c.is_ascii_alphanumeric() || "-.".contains(c));
        assert!(is_valid, "{name:?} is no host name: write a name and a port, such as \"bank.example:443\"");

        let is_node = name.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok());
        let is_taken = is_node || ["test", "localhost"].contains(&name) || hosts.iter().any(|other| other.name == name);
        assert!(!is_taken, "the host name {name:?} is taken: choose another");

        hosts.push(HostSpec {
            name: name.to_owned(),
            port,
            program: Arc::new(move |host| Box::pin(program(host))),
        });

        self
    }

    /// Names the [marks](process_hub_typed::mark) in your code, so that a passing simulation can report those that no seed has
    /// reached. Faults aim at all marks, named or not.
    pub fn marks(mut self, marks: impl IntoIterator<Item = &'static str>) -> Self {
        self.search.marks.extend(marks);
        self
    }

    /// Fails the simulation unless each of these situations occurs in some seed. A single case only warns, and so does a
    /// run that `SIM_SEEDS` has narrowed to fewer seeds than the test's own.
    pub fn require(mut self, situations: impl IntoIterator<Item = Reached>) -> Self {
        self.search.required.extend(situations);
        self
    }

    /// Runs this many seeds at a time, or with 0 one for each core. The failure is that of the lowest failing seed in
    /// any case. Default 1. `SIM_THREADS` overrides the number.
    pub fn threads(mut self, threads: usize) -> Self {
        self.search.budget.threads = threads;
        self
    }

    /// Begins no further seed after this much real time. At least one seed runs. `SIM_SECONDS` overrides the limit.
    pub fn time_budget(mut self, limit: Duration) -> Self {
        self.search.budget.time = limit;
        self
    }

    /// Changes the configuration of each hub.
    pub fn hub(mut self, settings: fn(&mut HubConfig)) -> Self {
        self.search.runner.software.settings = settings;
        self
    }

    /// Adds resources to each hub whenever a machine boots, in place of the service's own of the same type.
    /// Every hub has a [`Database`](crate::Database) already.
    pub fn resources(mut self, add: impl Fn(HubBuilder, &Machine) -> HubBuilder + Send + Sync + 'static) -> Self {
        self.search.runner.software.resources.push(Arc::new(add));
        self
    }

    /// Sets the seeds to run. Environment variables override them: see [`seeds()`].
    pub fn seeds(mut self, usual: Range<u64>) -> Self {
        self.search.seeds = seeds(usual.clone());
        self.search.usual_seeds = usual;
        self
    }

    /// Runs only the case that a failure report names, as `SIM_CASE` does. A bare number is a seed of this version.
    pub fn case(mut self, case: &str) -> Self {
        self.search.case = Some(
            case.parse()
                .map_or_else(|_| case.to_owned(), |seed| Case::with_all_events(seed).to_string()),
        );
        self
    }

    /// Draws faults from each seed and injects them while the scenario runs.
    pub fn faults(mut self, faults: Faults) -> Self {
        self.search.runner.faults = faults;
        self
    }

    /// Registers the child kinds of your program's next version, for [`Fault::Upgrade`](crate::Fault::Upgrade). If that
    /// fault upgrades a node, the others are upgraded after the last fault. Default: the node restarts with the same
    /// kinds.
    pub fn upgrade(mut self, kinds: fn(HubBuilder) -> HubBuilder) -> Self {
        self.search.runner.software.upgraded_open_hubs = Some(one_hub(kinds));
        self
    }

    /// `Simulation::upgrade` for a `Simulation::service`: `open` opens the hubs of the next version.
    pub fn upgrade_service<T: Send + 'static, E: fmt::Display, F>(
        mut self,
        open: impl Fn(NodeHandle) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = Result<T, E>> + Send + 'static,
    {
        self.search.runner.software.upgraded_open_hubs = Some(service(open));
        self
    }

    /// Sets the configuration change that [`Fault::Settings`](crate::Fault::Settings) applies to a node. If one node
    /// gets the change, the others get it after the last fault. Default: the node restarts with weight 2 and moves one
    /// child at a time.
    pub fn reconfigure(mut self, change: fn(&mut HubConfig)) -> Self {
        self.search.runner.software.next_settings = Some(change);
        self
    }

    /// Whether nodes save the declared children on disks that survive crashes. Default: only with
    /// `Simulation::faults`.
    pub fn disks(mut self, disks: bool) -> Self {
        self.search.disks = Some(disks);
        self
    }

    /// Whether each run ends with the checks of [`Cluster::quiet`]. Default: yes, unless the scenario leaves a link cut
    /// or a node paused. `false` also switches [`Promise::Guarantees`] off.
    pub fn invariants(mut self, check: bool) -> Self {
        self.search.runner.invariants = check;
        self
    }

    /// The share of packets that are lost, from 0 to 1. Streams send them again, so loss appears as delay.
    pub fn packet_loss(mut self, share: f64) -> Self {
        self.search.runner.packet_loss_rate = share.clamp(0.0, 1.0);
        self
    }

    /// Puts the nodes behind proxies. The seed decides whether they know only the address of a load balancer, whether a
    /// sidecar accepts connections for a node that is down, and which restarted nodes have half-working links at first.
    /// Members and stray requests all come from one address.
    pub fn proxies(mut self) -> Self {
        self.search.runner.proxies = true;
        self
    }

    /// How long a packet takes. Default 1 to 10 ms.
    pub fn latency(mut self, between: Range<Duration>) -> Self {
        self.search.runner.latency = between;
        self
    }

    /// Lets children, hook handlers and tasks of `tokio::spawn` panic. Without this a panic fails the run, even though
    /// the node or tokio catches it. A custom strategy may never panic.
    ///
    /// With `--cfg tokio_unstable`, turmoil itself ends the run at a panic in a task of `tokio::spawn`.
    pub fn may_panic(mut self) -> Self {
        self.search.runner.may_panic = true;
        self
    }

    /// How long [`Cluster::until`], [`Cluster::poll_until`] and [`Cluster::until_async`] wait, in simulated time.
    /// Defaults: two, two and ten minutes.
    /// A run in which something is stuck lasts that long, so a lower limit makes its report come sooner.
    pub fn wait_limit(mut self, limit: Duration) -> Self {
        self.search.runner.wait_limit = Some(limit);
        self
    }

    /// The maximum number of runs spent on shrinking a failure. Default 400; 0 switches shrinking off.
    pub fn shrink_runs(mut self, runs: usize) -> Self {
        self.search.shrink_runs = runs;
        self
    }

    /// The real time after which shrinking stops, even in the middle of a run. The report then shows the smallest run so
    /// far, which takes one more run. Default 60 s. With `Duration::MAX`, the report does not depend on the machine's speed.
    pub fn shrink_time(mut self, limit: Duration) -> Self {
        self.search.shrink_time = limit;
        self
    }

    /// Writes an HTML page of a failed run into this directory, which is created if needed.
    pub fn record(mut self, dir: impl Into<PathBuf>) -> Self {
        self.search.record = Some(dir.into());
        self
    }

    /// Runs `scenario` once for each seed, on a cluster whose nodes all see each other as members, and have their
    /// quorum. Every eighth of the first 64 seeds runs twice, and every 64th after those.
    /// Both runs must have the same messages and replies at the same times. So the scenario and the
    /// children must get their time and randomness only from the simulation.
    ///
    /// A failing seed, its story before shrinking, and the progress of shrinking are written directly to standard error,
    /// bypassing the test runner's output capture.
    ///
    /// # Panics
    /// At the first seed that breaks a [`Promise`], after printing the report. Also panics in the same cases as
    /// `Simulation::try_run`.
    pub fn run<F>(self, scenario: impl Fn(Arc<Cluster>) -> F + Send + Sync + 'static) -> Ran
    where
        F: Future<Output = ()> + 'static,
    {
        self.search
            .run(Arc::new(move |cluster| Box::pin(scenario(cluster))), true)
            .unwrap_or_else(|(failure, panic)| {
                eprintln!("\n{failure}");
                std::panic::resume_unwind(panic)
            })
    }

    /// Like `Simulation::run`, but returns the failure, and prints no story.
    ///
    /// # Errors
    /// At the first seed that breaks a [`Promise`]. If many events remain after shrinking, the next seed with the same
    /// failure may be reported instead.
    ///
    /// # Panics
    /// When there are no seeds or the case is invalid: a test that ran nothing must not pass.
    pub fn try_run<F>(self, scenario: impl Fn(Arc<Cluster>) -> F + Send + Sync + 'static) -> Result<Ran, Box<Failure>>
    where
        F: Future<Output = ()> + 'static,
    {
        self.search
            .run(Arc::new(move |cluster| Box::pin(scenario(cluster))), false)
            .map_err(|(failure, _)| failure)
    }
}

impl<S> fmt::Debug for Simulation<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Search { runner, seeds, .. } = &self.search;
        f.debug_struct("Simulation")
            .field("nodes", &runner.cluster_size)
            .field("seeds", seeds)
            .finish_non_exhaustive()
    }
}

/// If a failure shrinks to at most this many events, no further seeds are searched for a smaller one.
const MAX_READABLE_EVENTS: usize = 8;
/// How many further seeds are searched for a smaller failure.
const FURTHER_SEEDS: usize = 50;
/// A run on the direct paths has a poorer story. So this many other timings are tried to repeat its failure without those
/// paths, before shrinking and after it.
const OTHER_TIMINGS: (u64, u64) = (2, 16);
/// A stuck run spends nearly all its time in its last wait. So it is first shrunk with each of these limits on a wait.
const SHORT_WAITS: [Duration; 2] = [Duration::from_secs(8), Duration::from_secs(32)];

/// A failed run, before shrinking.
struct FailedRun {
    case: Case,
    log: Log,
    violation: Violation,
    panic: Payload,
    difference: Option<Difference>,
}

impl Search {
    fn run(mut self, scenario: Scenario, prints_story: bool) -> Result<Ran, (Box<Failure>, Payload)> {
        self.runner.software.has_disks = self.disks.unwrap_or(self.runner.faults != Faults::none());
        let only = self.case.as_deref().map(Case::read);
        assert!(only.is_some() || !self.seeds.is_empty(), "there are no seeds to simulate with: nothing was tested");

        let mut summary = Summary::new(self.marks.clone());
        let searched = match only {
            Some(case) => {
                let plan = self.runner.plan(case.seed);
                case.assert_fits(&plan, None);
                self.run_case(&scenario, case.clone()).map(|log| {
                    case.assert_fits(&plan, Some(&log));
                    summary.add(log);
                })
            }
            None => {
                let attempt = |seed| self.run_case(&scenario, Case::with_all_events(seed));
                self.budget.sweep(self.seeds.clone(), attempt, |log| summary.add(log))
            }
        };

        let Err(found) = searched else { return self.conclude(summary) };
        let FailedRun { case, log, violation, panic, difference } = *found;
        let is_whole = self.case.is_none() && self.shrink_runs > 0;
        print(format_args!(
            "seed {} fails: {}. To repeat it: SIM_CASE={case}",
            case.seed,
            printable(&violation.text)
        ));
        if prints_story && self.shrinks(&case, &log, &violation) {
            let first = self.report(&scenario, &case, &log, violation.clone(), None);
            print(format_args!("the story before shrinking:\n  {}", first.excerpt.join("\n  ")));
        }

        let mut progress = Progress::begin(self.shrink_time);
        let mut failure = self.explain(&scenario, case, &log, violation.clone(), &mut progress);
        if let Some(Difference { story, .. }) = difference {
            failure.excerpt.clone_from(&story);
            failure.story = story;
        }

        let hard_to_read = is_whole && failure.events > MAX_READABLE_EVENTS && failure.promise.allows_repeats();
        let smaller = hard_to_read
            .then(|| self.find_smaller_failure(&scenario, &failure, &violation, &mut progress))
            .flatten();
        Err(smaller.unwrap_or((failure, panic)))
    }

    /// Reports what the passed seeds have tested, and whether that is enough.
    fn conclude(&self, summary: Summary) -> Result<Ran, (Box<Failure>, Payload)> {
        let unmet = summary.unmet(&self.required);
        let faults = &self.runner.faults;
        let possible = faults.possible(self.runner.cluster_size, &self.runner.software.hosts);
        let ran = summary.report(*faults != Faults::none(), &possible);

        if faults.has(Fault::needs_port) {
            let portless = self.runner.software.hosts.iter().filter(|host| host.port.is_none());
            for HostSpec { name, .. } in portless {
                print(format_args!("warning: {name} has neither vanished nor sent fragments: name it \"{name}:PORT\""));
            }
        }

        let Some(unmet) = unmet else { return Ok(ran) };
        let len = |seeds: &Range<u64>| seeds.end.saturating_sub(seeds.start);
        if self.case.is_none() && len(&self.seeds) >= len(&self.usual_seeds) {
            return Err((Failure::unreached(self.seeds.start, unmet.clone()), Box::new(unmet)));
        }

        print(format_args!("warning: {unmet}"));
        Ok(ran)
    }

    /// Runs a case, and some cases twice.
    fn run_case(&self, scenario: &Scenario, case: Case) -> Result<Log, Box<FailedRun>> {
        let every = if case.seed < LATER_DETERMINISM_CHECK_EVERY {
            DETERMINISM_CHECK_EVERY
        } else {
            LATER_DETERMINISM_CHECK_EVERY
        };
        let purpose = if case.seed.is_multiple_of(every) {
            Purpose::Compare
        } else {
            Purpose::Search
        };
        let mut once = self.runner.run(scenario, &case, purpose);
        let mut difference = None;

        if purpose == Purpose::Compare && once.log.violation.is_none() {
            let again = self.runner.run(scenario, &case, purpose);
            difference = once.difference(&again).filter(|_| again.log.violation.is_none());
            once.log.violation = again.log.violation;
        }

        let Outcome { mut log, ended } = once;
        if let Some(Difference { sentence, .. }) = &difference {
            let text = format!("seed {} gives two different runs: {sentence}; {NONDETERMINISM_HINT}", case.seed);
            log.record_violation(Violation { promise: Promise::Deterministic, text, source_location: None });
        }

        let Some(violation) = log.violation.take() else { return Ok(log) };
        let panic = ended.err().unwrap_or_else(|| Box::new(violation.text.clone()));
        Err(Box::new(FailedRun { case, log, violation, panic, difference }))
    }

    /// Finds the next seed that fails in the same way, and returns its failure if that shrinks to fewer events than
    /// `first`. This helps when a race with a narrow time window resists shrinking, because removing any event hides
    /// the race.
    fn find_smaller_failure(
        &self,
        scenario: &Scenario,
        first: &Failure,
        found: &Violation,
        progress: &mut Progress,
    ) -> Option<(Box<Failure>, Payload)> {
        let next = (first.seed + 1..self.seeds.end)
            .take(FURTHER_SEEDS)
            .map(Case::with_all_events)
            .find_map(|case| {
                let state =
                    format_args!("seed {} is tried for a smaller failure than SIM_CASE={}", case.seed, first.case);
                progress.allows_run(state).then_some(())?;

                let Outcome { mut log, ended } =
                    self.runner.run_within(progress.time_left(), scenario, &case, Purpose::Search);
                let violation = log.violation.take().filter(|violation| violation.is_same_failure(found))?;
                let panic = ended.err().unwrap_or_else(|| Box::new(violation.text.clone()));
                Some((self.explain(scenario, case, &log, violation, progress), panic))
            });

        next.filter(|(failure, _)| failure.events < first.events)
    }

    /// The faults and operations of a failed run.
    fn events(&self, seed: u64, failed: &Log) -> Vec<DrawnEvent> {
        let plan = self.runner.plan(seed);
        let faults = plan
            .events(failed.uses_store)
            .map(|(event, _)| event)
            .filter(|event| match event {
                DrawnEvent::CallFault(_) | DrawnEvent::Delay(_) => failed.struck_faults.contains_key(event),
                _ => true,
            });
        let operations = (0..failed.operation_count).map(DrawnEvent::Operation);
        faults
            .chain(failed.had_outage.then_some(DrawnEvent::Outage))
            .chain(operations)
            .collect()
    }

    fn shrinks(&self, case: &Case, failed: &Log, found: &Violation) -> bool {
        self.shrink_runs > 0
            && case.kept_events.is_none()
            && found.promise.allows_repeats()
            && (!case.is_recorded() || !self.events(case.seed, failed).is_empty())
    }

    /// Shrinks a failed case, and reports the result.
    fn explain(
        &self,
        scenario: &Scenario,
        mut case: Case,
        failed: &Log,
        found: Violation,
        progress: &mut Progress,
    ) -> Box<Failure> {
        if self.shrinks(&case, failed, &found) {
            let events = self.events(case.seed, failed);
            case = self.shrink(scenario, case, events, &found, progress);
        }

        let mut failure = self.report(scenario, &case, failed, found, self.record.as_deref());
        failure.is_out_of_time = progress.is_out_of_time();
        failure
    }

    fn shrink(
        &self,
        scenario: &Scenario,
        case: Case,
        events: Vec<DrawnEvent>,
        found: &Violation,
        progress: &mut Progress,
    ) -> Case {
        let progress = RefCell::new(progress);
        let drawn = events.len();
        let events_left = |case: &Case| case.kept_events.as_ref().map_or(drawn, Vec::len);
        let goes_on = |best: &Case| {
            let left = events_left(best);
            let state = format_args!("shrinking has left {left} of {drawn} faults and operations: SIM_CASE={best}");
            progress.borrow_mut().allows_run(state)
        };
        let fails_within = |runner: &Runner, time: Duration, case: &Case| {
            let log = runner.run_within(time, scenario, case, Purpose::Shrink).log;
            log.violation.is_some_and(|violation| violation.is_same_failure(found))
        };
        let time_left = || progress.borrow().time_left();
        let fails = |case: &Case| fails_within(&self.runner, time_left(), case);

        let recorded = |case: Case, timings: u64| {
            if case.is_recorded() {
                return case;
            }

            let kept = case.kept_events.as_ref().unwrap_or(&events);
            let others = (1..=timings).map(|timing| Case { seed: case.seed, timing, kept_events: Some(kept.clone()) });
            let other = others.take(self.shrink_runs).take_while(|_| goes_on(&case)).find(fails);
            other.unwrap_or(case)
        };

        let (before, after) = OTHER_TIMINGS;
        let case = recorded(case, before);

        // A short wait also fails a run that is merely slow, so the result counts only if it fails with the real limits.
        let short_waits = if found.promise == Promise::Progress { &SHORT_WAITS[..] } else { &[] };
        for &max_wait in short_waits {
            let hasty = Runner { max_wait, ..self.runner.clone() };
            let fails_soon = |case: &Case| fails_within(&hasty, time_left(), case);
            let goes_on = |best: &Case| {
                let left = events_left(best);
                let state = format_args!(
                    "shrinking with waits of {max_wait:?} has left {left} of {drawn} faults and operations"
                );
                progress.borrow_mut().allows_run(state)
            };

            let smallest = shrink(case.clone(), events.clone(), self.shrink_runs, goes_on, fails_soon);
            if smallest == case || fails_within(&self.runner, Duration::MAX, &smallest) {
                return recorded(smallest, after);
            }
        }

        recorded(shrink(case, events.clone(), self.shrink_runs, goes_on, fails), after)
    }

    /// Runs a failed case once more with the log on. Writes its page into `dir`, if that is given.
    fn report(
        &self,
        scenario: &Scenario,
        case: &Case,
        failed: &Log,
        found: Violation,
        dir: Option<&Path>,
    ) -> Box<Failure> {
        let (violation, log) = if !found.promise.allows_repeats() {
            (found, None)
        } else {
            let purpose = if dir.is_some() { Purpose::Record } else { Purpose::Explain };
            let mut log = self.runner.run(scenario, case, purpose).log;
            match log.violation.take().filter(|violation| violation.is_same_failure(&found)) {
                Some(violation) => (violation, Some(log)),
                None => {
                    let text = format!("{}; this does not repeat: {NONDETERMINISM_HINT}", found.text);
                    (Violation { text, ..found }, None)
                }
            }
        };

        let drawn = self.events(case.seed, failed).len();
        let checks = &log.as_ref().unwrap_or(failed).exercised_checks;
        let mut failure = Box::new(Failure {
            seed: case.seed,
            promise: violation.promise,
            message: violation.text,
            place: violation.source_location,
            drawn,
            events: case.kept_events.as_ref().map_or(drawn, Vec::len),
            story: Vec::new(),
            checks: checks.iter().map(|check| check.name()).collect(),
            excerpt: Vec::new(),
            is_out_of_time: false,
            case: case.to_string(),
            page: dir.map(|_| Err("the run does not repeat".to_owned())),
        });

        if let Some(log) = log {
            story::add_to(&mut failure, &log, case, &self.runner, dir);
        }

        failure
    }
}
