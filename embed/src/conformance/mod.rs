//! Simulates embedded nodes under faults. To simulate and fuzz your children, implement [`Scenario`]. To simulate
//! your loop, implement [`Loop`]. [`check_sockets`] tests your sockets.
//!
//! [`Conformance::run`] tests that a driver keeps its contract with the core. [`Embedded`] passes this test.
//!
//! Each seed runs three of your drivers under `majority:3` with handover, on simulated sockets and files. It draws
//! moves, restarts, crashes, cuts, failing disks and power cuts, while callers send messages. The children are the
//! test's own [`Probes`]. The core's diagnostics and the checks of `process_hub_history::checks` judge the run, and a failing
//! run is shrunk. After the seeds, the case `lost-peer` cuts a joining node off in a hub without a quorum.
//!
//! ```no_run
//! use process_hub_embed::Embedded;
//! use process_hub_embed::conformance::Conformance;
//!
//! Conformance::new().seeds(0..100).run(Embedded::new)?;
//! # Ok::<(), process_hub_embed::conformance::Failure>(())
//! ```

mod acts;
mod case;
mod failure;
mod files;
mod history;
mod loops;
mod net;
mod observed;
mod probes;
mod recorder;
mod scenario;
mod server;
mod sockets;
mod story;
mod summary;
mod tap;
mod world;

use core::fmt::Display;
use core::ops::Range;
use std::boxed::Box;
use std::io::Write;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::string::{String, ToString};
use std::vec::Vec;

pub use failure::{Failure, Rule};
pub use loops::{Loop, Next};
pub use probes::{Probe, Probes};
use process_hub_core::driver::{Effect, Reply, Request};
use process_hub_core::id::RequestId;
use process_hub_core::{Node, Time};
use process_hub_history::__private::shrink::remove_needless;
pub use process_hub_history::checks::Check;
pub use process_hub_history::checks::contract::Faults;
pub use scenario::Scenario;
pub use sockets::check_sockets;
pub use summary::Summary;
pub(crate) use tap::Tap;

use self::case::Case;
use self::observed::Shared;
use self::server::Server;
use self::world::{Subject, World};
use crate::{BoxError, Embedded, Files, Setup, Sockets};

/// The environment variable that replaces the seeds with one case.
const CASE_ENV_VAR: &str = "DRIVER_CASE";

/// Your driver, as the test calls it. It must take its time, its sockets, its files and its children from the test, and
/// have no threads or randomness of its own.
pub trait Driver {
    /// Queues a request for the next turn.
    fn request(&mut self, request: Request) -> RequestId;

    /// Runs one turn of the loop, and returns the replies to requests. Call the methods of `children` as the trait
    /// [`Children`](crate::Children) describes them, including `serve`.
    ///
    /// # Errors
    /// Any error fails the test.
    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets, children: &mut Probes) -> Result<Replies, BoxError>;

    /// When the driver needs a turn. It also gets one after each request, and each event of a socket, a file or a child.
    fn next_timeout(&self) -> Option<Time>;

    /// The driver's node.
    fn node(&self) -> &Node;

    #[doc(hidden)]
    fn as_loop(&mut self) -> Option<&mut dyn loops::AnyLoop> {
        None
    }
}

/// The replies of one turn.
pub type Replies = Vec<(RequestId, Reply)>;

impl<C> Embedded<C> {
    /// Adds the facts that the tap has seen to the history.
    fn record_pump(&mut self, probes: &mut Probes) {
        let node = self.node().member().node.clone();
        self.tap.get_or_insert_default().record(&node, probes);
    }
}

impl Driver for Embedded<Probe> {
    fn request(&mut self, request: Request) -> RequestId {
        self.request(request)
    }

    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets, children: &mut Probes) -> Result<Replies, BoxError> {
        let reply = |effect| {
            if let Effect::Reply { id, reply } = effect {
                Some((id, reply))
            } else {
                None
            }
        };

        self.tap.get_or_insert_default();
        let effects = self.pump(now, sockets, children)?;
        self.record_pump(children);
        Ok(effects.into_iter().filter_map(reply).collect())
    }

    fn next_timeout(&self) -> Option<Time> {
        self.next_timeout()
    }

    fn node(&self) -> &Node {
        self.node()
    }
}

/// Starts a process of the driver under test.
type Start<'a> = &'a dyn Fn(Setup, Box<dyn Files + Send>) -> Result<Box<dyn Driver>, String>;

/// Runs one case.
type Run<'a> = &'a dyn Fn(&Case, &mut Summary) -> Result<(), Failure>;

/// The test and its options.
#[derive(Clone, Debug)]
pub struct Conformance {
    cases: Cases,
    has_disk: bool,
    nodes: usize,
}

#[derive(Clone, Debug)]
enum Cases {
    Seeds(Range<u64>),
    Text(String),
    Bytes(Vec<u8>),
}

impl Default for Conformance {
    fn default() -> Self {
        Self::new()
    }
}

impl Conformance {
    /// The seeds 0 to 23, for a driver with a disk.
    #[must_use]
    pub fn new() -> Self {
        Self { cases: Cases::Seeds(0..24), has_disk: true, nodes: 3 }
    }

    /// Runs these seeds. If the environment variable `DRIVER_CASE` is set, its case runs instead.
    #[must_use]
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self { cases: Cases::Seeds(seeds), ..self }
    }

    /// Runs only this [`Failure::case`], for example as a regression test.
    #[must_use]
    pub fn case(self, case: &str) -> Self {
        Self { cases: Cases::Text(case.into()), ..self }
    }

    /// Runs only the case that these bytes of a fuzzer describe. Any bytes describe one.
    #[must_use]
    pub fn bytes(self, bytes: &[u8]) -> Self {
        Self { cases: Cases::Bytes(bytes.into()), ..self }
    }

    /// Tests a driver that ignores its files. The nodes then never stop all at once.
    #[must_use]
    pub fn without_disk(self) -> Self {
        Self { has_disk: false, ..self }
    }

    /// Runs this many nodes, from 3 to 9, under `majority` of that number. The default is 3.
    #[must_use]
    pub fn nodes(self, nodes: usize) -> Self {
        Self { nodes, ..self }
    }

    /// Runs the test. `start` starts one process of your driver, which must open the hub of its `Setup`.
    ///
    /// # Errors
    /// The first failure, with as few acts as still break the same rule.
    pub fn run<D: Driver + 'static, E: Display>(
        &self,
        start: impl Fn(Setup, Box<dyn Files + Send>) -> Result<D, E>,
    ) -> Result<Summary, Failure> {
        let start: Start<'_> = &|setup, files| Ok(Box::new(start(setup, files).map_err(|error| error.to_string())?));
        let run: Run<'_> = &|case, summary| self.run_case(case, Subject::Driver, start, summary);
        self.run_cases(Case::draw, Case::from_bytes, Some(Case::lost_peer()), run)
    }

    /// Runs your children on three [`Embedded`] nodes. `scenario` is called once for each run, so create all that the
    /// children share inside that function.
    ///
    /// # Errors
    /// The first failure, with as few acts as still break the same rule.
    pub fn simulate<S: Scenario>(&self, scenario: impl Fn() -> S) -> Result<Summary, Failure> {
        self.run_cases(Case::draw, Case::with_messages, None, &|case, summary| {
            let shared = Shared::new(scenario());
            let start: Start<'_> =
                &|setup, files| Ok(Box::new(Server::new(&shared, setup, self.has_disk.then_some(files))?));
            self.run_case(case, Subject::Children, start, summary)
        })
    }

    /// Runs your own loop on each node, with your settings. `start` starts one process from a `Setup`, in which it may
    /// change all but the node's name and addresses. It also gets a value of the type `M`, which is new in each run and
    /// survives crashes, for example an `Rc` with a model.
    ///
    /// # Errors
    /// The first failure, with as few acts as still fail in the same way.
    pub fn simulate_loop<M: Default, L: Loop>(
        &self,
        start: impl Fn(&M, Setup, Box<dyn Files + Send>) -> Result<L, BoxError>,
    ) -> Result<Summary, Failure> {
        self.run_cases(Case::draw_for_loop, Case::with_messages, None, &|case, summary| {
            let shared = M::default();
            let start: Start<'_> = &|setup, files| {
                let user = start(&shared, setup, files).map_err(|error| error.to_string())?;
                Ok(Box::new(loops::Process::new(user)))
            };
            self.run_case(case, Subject::Loop, start, summary)
        })
    }

    /// `draw` makes a seed's case, `decode` reads a fuzzer's bytes, and `last` follows the seeds.
    fn run_cases(
        &self,
        draw: fn(u64) -> Case,
        decode: fn(&[u8]) -> Case,
        last: Option<Case>,
        run: Run<'_>,
    ) -> Result<Summary, Failure> {
        if !(3..=net::NAMES.len()).contains(&self.nodes) {
            let text = std::format!("a run cannot have {} nodes: give `nodes` a number from 3 to 9", self.nodes);
            return Err(Failure::new((Rule::Error, text), &Case { seed: 0, acts: Vec::new() }, Vec::new()));
        }

        let run: Run<'_> = &|case, summary| run(&case.for_nodes(self.nodes), summary);
        let mut summary = Summary::default();
        match (&self.cases, std::env::var(CASE_ENV_VAR).ok().as_ref()) {
            (Cases::Text(text), _) => run(&Case::parse(text)?, &mut summary)?,
            (Cases::Seeds(_), Some(text)) => {
                // Not `eprintln!`, whose output a passing test hides.
                let _ = writeln!(std::io::stderr(), "{CASE_ENV_VAR} is set, so one case runs instead of the seeds");
                run(&Case::parse(text)?, &mut summary)?;
            }
            (Cases::Seeds(seeds), None) if seeds.is_empty() && last.is_none() => {
                let text =
                    std::format!("the seeds {seeds:?} are empty, so nothing would run: give a range like 0..100");
                return Err(Failure::new((Rule::Error, text), &Case { seed: 0, acts: Vec::new() }, Vec::new()));
            }
            (Cases::Bytes(bytes), _) => run_and_shrink(decode(bytes), run, &mut summary)?,
            (Cases::Seeds(seeds), None) => {
                seeds
                    .clone()
                    .try_for_each(|seed| run_and_shrink(draw(seed), run, &mut summary))?;
                last.iter().try_for_each(|case| run(case, &mut summary))?;

                std::eprintln!("{summary}");
                for warning in summary.warnings() {
                    let _ = writeln!(std::io::stderr(), "warning: {warning}");
                }
            }
        }

        Ok(summary)
    }

    fn run_case(&self, case: &Case, subject: Subject, start: Start<'_>, summary: &mut Summary) -> Result<(), Failure> {
        let mut world = World::new(case.seed, self.nodes, self.has_disk, subject, start);
        let mut begun = 0;
        let run = || {
            if *case != Case::lost_peer() {
                world.form()?;
            }
            for act in &case.acts {
                begun += 1;
                world.act(act)?;
            }

            world.wait_until_idle()
        };

        let outcome = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
            let text = panic
                .downcast_ref::<String>()
                .map(String::as_str)
                .or(panic.downcast_ref().copied());
            let panicked = (Rule::Error, std::format!("a panic: {}", text.unwrap_or("without a text")));
            Err(world.probes.broken.take().unwrap_or(panicked))
        });

        summary.add_run(&world.probes, subject);

        let case = Case { seed: case.seed, acts: case.acts[..begun].to_vec() };
        outcome.map_err(|broken| {
            let story = world.probes.story.excerpt(&broken.1);
            Failure::new(broken, &case, story)
        })
    }
}

/// After a failure, leaves out each act without which the run still fails in the same way.
fn run_and_shrink(case: Case, run: Run<'_>, summary: &mut Summary) -> Result<(), Failure> {
    let Err(mut failure) = run(&case, summary) else { return Ok(()) };
    let mut failure_of = |acts: &[_]| run(&Case { seed: case.seed, acts: acts.to_vec() }, summary).err();
    remove_needless(&mut failure.acts.clone(), |acts| {
        let same = failure_of(acts).filter(|other| other.is_like(&failure));
        Some(same.map(|same| failure = same).is_some())
    });
    failure.is_erratic = failure_of(&failure.acts).as_ref() != Some(&failure);
    Err(failure)
}
