//! One run of a scenario, on a dedicated thread.

use std::cell::RefCell;
use std::future::{Future, poll_fn};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, mpsc};
use std::task::Poll;
use std::time::Duration;

use rand::RngExt;

use crate::cluster::{Cluster, WAIT_TIMEOUT};
use crate::failure::{Promise, Violation};
use crate::faults::{DrawnEvent, Fault, Faults, Plan};
use crate::history::ClusterFault;
use crate::hosts::HostSpec;
use crate::inject::inject;
use crate::interrupt::Interrupt;
use crate::log::Log;
use crate::machine::{Running, Software};
use crate::notes;
use crate::panics::{self, Payload};
use crate::platform::{Main, Setup};
use crate::progress::print;
use crate::seeds::Case;
use crate::store_faults::Outage;
use crate::transcript::{Difference, Transcript};
use crate::watchdog::{RunEnd, Watchdog};
use crate::world::{World, lock, rng_stream};

/// On a slower network, nodes may suspect each other without a fault.
const HEALTHY_LATENCY: Duration = Duration::from_millis(50);

/// A run that never ends has no report, so the case is printed after this much real time. A run fails if its clock
/// stands still for as long.
const SLOW_RUN: Duration = Duration::from_secs(30);
const STANDSTILL_CAUSES: &str = "look for a `spawn_blocking` that does not end, `thread::sleep`, a blocking call on a socket, \
    a lock or a channel, or a loop that does not await";

pub(crate) type Scenario = Arc<dyn Fn(Arc<Cluster>) -> Pin<Box<dyn Future<Output = ()>>> + Send + Sync>;

/// The configuration shared by all runs of a simulation.
#[derive(Clone)]
pub(crate) struct Runner {
    pub(crate) simulator: fn(Setup, Main),
    pub(crate) software: Software,
    pub(crate) cluster_size: usize,
    pub(crate) faults: Faults,
    pub(crate) packet_loss_rate: f64,
    pub(crate) proxies: bool,
    pub(crate) latency: Range<Duration>,
    pub(crate) may_panic: bool,
    pub(crate) invariants: bool,
    pub(crate) wait_limit: Option<Duration>,
    pub(crate) max_wait: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// Looks for a failing seed.
    Search,
    /// Like `Search`, but keeps a transcript for comparison with a second run.
    Compare,
    Shrink,
    /// Repeats a failure and keeps the log for the report.
    Explain,
    /// Like `Explain`, and keeps the flight records for a page.
    Record,
}

/// A summary of a run. It must be equal for two runs of the same seed, which is how determinism is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    elapsed: Duration,
    counters_hash: u64,
    random: u64,
}

pub(crate) struct Outcome {
    pub(crate) log: Log,
    pub(crate) ended: Result<Fingerprint, Payload>,
}

impl Outcome {
    /// The run's thread keeps its log, and stays behind until the process ends.
    fn of_standstill(at: Duration) -> Self {
        let text = format!("the clock has stood at {at:.3?} for {SLOW_RUN:?} of real time: {STANDSTILL_CAUSES}");
        let violation = Violation { promise: Promise::ClockRuns, text: text.clone(), source_location: None };
        Self {
            log: Log { violation: Some(violation), ..Log::default() },
            ended: Err(Box::new(text)),
        }
    }

    /// How a second run of the same case differs from this run.
    pub(crate) fn difference(&self, second: &Self) -> Option<Difference> {
        let transcripts = self.log.transcript.as_ref().zip(second.log.transcript.as_ref());
        transcripts.and_then(|(first, second)| first.difference(second)).or_else(|| {
            let first = self.ended.as_ref().ok()?;
            let second = second.ended.as_ref().ok()?;
            let sentence = format!("their messages and replies are equal, but they end with {first:?} and {second:?}");
            (first != second).then_some(Difference { sentence, story: Vec::new() })
        })
    }
}

impl Runner {
    pub(crate) fn run(&self, scenario: &Scenario, case: &Case, purpose: Purpose) -> Outcome {
        self.run_within(Duration::MAX, scenario, case, purpose)
    }

    /// After `limit` of real time, the run ends early, and without a violation.
    pub(crate) fn run_within(&self, limit: Duration, scenario: &Scenario, case: &Case, purpose: Purpose) -> Outcome {
        let runner = self.clone();
        let scenario = scenario.clone();
        let own_case = case.clone();
        let interrupt = Arc::<Interrupt>::default();
        let shared = interrupt.clone();
        let (running, ended) = mpsc::channel::<()>();
        // Use a new thread, because simulators and tests keep state in thread-locals.
        let thread = std::thread::spawn(move || {
            let _running = running;
            runner.run_on_this_thread(scenario, own_case, purpose, shared)
        });

        let name_case = || {
            let hint = "if it never ends, look for a wait without a limit, or a blocked thread";
            print(format_args!("a run has lasted {SLOW_RUN:?} of real time; {hint}. To repeat it: SIM_CASE={case}"));
        };
        let watchdog = Watchdog { interrupt: &interrupt, limit, slow_after: SLOW_RUN };
        match watchdog.watch(&ended, name_case) {
            RunEnd::Ended => thread.join().unwrap_or_else(|panic| resume_unwind(panic)),
            RunEnd::StandsStill => Outcome::of_standstill(Duration::from_micros(interrupt.clock())),
        }
    }

    pub(crate) fn plan(&self, seed: u64) -> Plan {
        self.faults.draw(seed, self.cluster_size, &self.software.hosts)
    }

    /// The number of machines for nodes.
    pub(crate) fn machines(&self) -> usize {
        self.cluster_size + usize::from(self.faults.has(|it| it == Fault::Join))
    }

    fn run_on_this_thread(
        mut self,
        scenario: Scenario,
        case: Case,
        purpose: Purpose,
        interrupt: Arc<Interrupt>,
    ) -> Outcome {
        let keeps_events = matches!(purpose, Purpose::Explain | Purpose::Record);
        panics::install_hook(&case, keeps_events || purpose == Purpose::Shrink);
        self.software.is_recorded = case.is_recorded();

        let plan = Plan {
            kept_events: case.kept_events.clone(),
            timing_seed: case.timing,
            wait_limit: self.wait_limit,
            max_wait: self.max_wait,
            ..self.plan(case.seed)
        };

        // A run with faults begins once all nodes are ready. One seed in eight still takes the long way there.
        self.software.starts_quickly = plan.events(false).next().is_some() && case.seed % 8 != 5;

        let simulator = self.simulator;
        let setup = self.setup(&case, &plan);
        let transcript = (purpose == Purpose::Compare).then(Transcript::default);
        let keeps_records = purpose == Purpose::Record;
        let log = Arc::new(Mutex::new(Log { keeps_events, keeps_records, transcript, ..Log::default() }));
        let ended = Rc::new(RefCell::new(None));
        let shared_log = log.clone();
        let result = ended.clone();
        let main: Main = Box::new(move |platform| {
            let world = World::new(
                platform,
                case.seed,
                self.cluster_size,
                self.machines(),
                self.software.host_names(),
                shared_log,
                interrupt,
            );

            Box::pin(async move { drop(result.replace(Some(self.main(world, plan, scenario).await))) })
        });

        let ended = catch_unwind(AssertUnwindSafe(|| simulator(setup, main))).and_then(|()| {
            ended
                .take()
                .unwrap_or_else(|| Err(Box::new("the simulator ended before the scenario")))
        });
        let mut log = std::mem::take(&mut *lock(&log));
        if let Err(panic) = &ended {
            panics::log_fatal(&mut log);
            log.record_violation(panics::violation(Promise::Assertion, panic));
        }

        Outcome { log, ended }
    }

    fn setup(&self, case: &Case, plan: &Plan) -> Setup {
        let seed = case.seed ^ case.timing.rotate_left(40);
        let mut rng = rng_stream(seed, "latency");
        let fixed = |delay| delay..delay + Duration::from_nanos(1);
        let latency = if self.latency.is_empty() {
            fixed(self.latency.start)
        } else if case.timing > 0 || !plan.faults.is_empty() && rng.random_bool(0.5) {
            // Use the same delay for all packets, so that removing an event during shrinking does not change the timing
            // of the other events.
            fixed(rng.random_range(self.latency.clone()))
        } else {
            self.latency.clone()
        };

        let mut hosts = self.software.host_names();
        hosts.extend(self.software.hosts.iter().filter_map(HostSpec::backend));
        Setup { seed, machines: self.machines(), hosts, latency }
    }

    async fn main(&self, world: Arc<World>, plan: Plan, scenario: Scenario) -> Result<Fingerprint, Payload> {
        if !world.platform.lose_packets(self.packet_loss_rate) {
            for link in world.links() {
                *lock(&link.base_loss_rate) = self.packet_loss_rate;
            }
        }

        *lock(&world.max_durable_wait) = plan
            .max_durable_wait
            .filter(|_| !self.may_panic && self.packet_loss_rate == 0.0);

        if self.proxies {
            crate::proxies::install(&world);
        }
        if self.proxies || self.packet_loss_rate > 0.0 || self.latency.start.max(self.latency.end) > HEALTHY_LATENCY {
            world.record_fault(ClusterFault::Disturbance);
        }

        if !self.software.has_disks {
            world.record_fault(ClusterFault::DiskLoss);
        }
        lock(&world.history).judges_children = self.invariants;
        notes::attach_world(&world);

        let cluster = Arc::new(Cluster::boot(world.clone(), &self.software, plan));
        let mut test = pin!(self.test(&cluster, scenario));
        let ended = poll_fn(|cx| panics::poll_catching_panic(test.as_mut(), cx)).await;
        notes::detach_world();

        if let Err(panic) = &ended {
            lock(&world.log).record_violation(panics::violation(Promise::Assertion, panic));
        }

        let fingerprint = Fingerprint {
            elapsed: world.now(),
            counters_hash: cluster.counters_hash(),
            random: world.platform.fingerprint(),
        };

        let judges = lock(&world.history).exercised_checks();
        lock(&world.log).exercised_checks = judges;
        *lock(&world.pending_faults) = Default::default();
        *lock(&world.activities) = Default::default();
        world.interrupt.forget_waker();

        // Kill all machines, or their tasks would leak memory.
        for machine in &cluster.machines {
            _ = machine.kill();
        }

        for host in &cluster.hosts {
            host.kill();
        }
        world.sleep(Duration::from_millis(2)).await;
        ended.map(|()| fingerprint)
    }

    async fn test(&self, cluster: &Arc<Cluster>, scenario: Scenario) {
        cluster.complete(self.cluster_size).await;
        let has_faults = cluster.plan.events(cluster.uses_store()).next().is_some();
        if has_faults {
            cluster
                .until_within(WAIT_TIMEOUT, "all nodes are ready", || {
                    cluster.running_nodes().iter().all(Running::is_ready)
                })
                .await;
            cluster.injecting.store(true, Ordering::Relaxed);
        } else {
            cluster.wait_for_quorums().await;
        }

        let began = cluster.began_at();
        lock(&cluster.world.log).coverage = Default::default();
        if let Some((at, choice)) = cluster.plan.outage
            && cluster.plan.keeps_event(DrawnEvent::Outage)
        {
            cluster
                .world
                .store_faults
                .plan(Outage::Planned(began + at, began + cluster.plan.window.end * 2, choice));
        }

        let mut faults = pin!(inject(cluster));
        let mut scenario = pin!(async {
            scenario(cluster.clone()).await;
            self.check_panics(cluster);
            if self.invariants {
                cluster.check_invariants().await;
            }

            // Check for panics again, because injected faults and spawned tasks can outlast the scenario.
            self.check_panics(cluster);
        });

        poll_fn(|cx| {
            cluster.world.interrupt.show_clock(cluster.world.now());
            panics::log(&cluster.world);

            // The rest of a failed run would only slow shrinking down.
            if lock(&cluster.world.log).violation.is_some() || cluster.world.interrupt.is_raised(cx) {
                return Poll::Ready(());
            }

            self.check_panics(cluster);
            if cluster.injecting.load(Ordering::Relaxed) && faults.as_mut().poll(cx).is_ready() {
                cluster.injecting.store(false, Ordering::Relaxed);
            }

            scenario.as_mut().poll(cx)
        })
        .await;
    }

    /// Ends the run if a child, a handler or a spawned task has panicked. A panic that the user's code has caught
    /// does not count.
    fn check_panics(&self, cluster: &Cluster) {
        if self.may_panic {
            return;
        }

        // Counting takes time, so a run without any panic skips it.
        if !panics::has_any() {
            return;
        }
        if cluster.panics() + panics::spawned_task_panics() == 0 {
            return panics::forget_caught();
        }

        let first = panics::first();
        lock(&cluster.world.log).record_violation(first.clone());
        panic!("{}", first.text);
    }
}
