//! The report of a failed run.

use std::fmt;
use std::path::PathBuf;

/// A property that every run must satisfy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Promise {
    /// The scenario's own assertions hold.
    Assertion,
    /// No child, hook handler or node panics.
    NoPanic,
    /// After the faults, the nodes form one cluster and answer calls, and each condition that the scenario awaits
    /// becomes true.
    Progress,
    /// Once the cluster has settled, each child runs once, or as many times as its redundancy setting requires.
    EachChildOnce,
    /// Once the cluster has settled, all registries are equal and list the instances that really run.
    RegistriesAgree,
    /// Children answer each attempt of a call at most once.
    AnsweredOnce,
    /// No acknowledged call is lost: see [`Cluster::assert_applied_once`](crate::Cluster::assert_applied_once).
    NoCallLost,
    /// A call takes effect once, however often it is sent: see
    /// [`Cluster::assert_applied_once`](crate::Cluster::assert_applied_once).
    AppliedOnce,
    /// A seed gives the same run every time.
    Deterministic,
    /// A query of a durable child reflects every call that was acknowledged before it.
    NoStaleQuery,
    /// No alarm of a durable child is lost, and none is overdue once the cluster has settled.
    AlarmsFire,
    /// A subscriber receives only events that were published and stored, each once and in order. If it misses an event,
    /// it is notified of the gap.
    EventsOrGap,
    /// A custom strategy gives the same result for the same arguments, on every node, and never panics.
    PureStrategies,
    /// A node never runs two instances of one child.
    OnePerNode,
    /// Under [`Faults::planned`](crate::Faults::planned), no call to a durable child fails, no attempt of an activity is
    /// cut short, and no call, alarm or result waits for long.
    Unnoticed,
    /// A [backup](crate::Fault::Backup) holds all durable children as they were at one moment.
    ConsistentBackup,
    /// A message from an application's transaction takes effect after those that were committed before it was sent.
    InboxInOrder,
    /// The hub keeps each guarantee whose conditions the run meets. The message begins with the name of the check.
    Guarantees,
    /// Some seed reaches each situation that `Simulation::require` names. No single run is at fault,
    /// so the failure has no story and no case.
    Reached,
    /// No task blocks the simulator's thread, so the simulated clock never stands still for 30 s of real time.
    ClockRuns,
}

impl Promise {
    /// Whether the failed run can be repeated, to shrink it and to write its story.
    pub(crate) fn allows_repeats(self) -> bool {
        !matches!(self, Self::Deterministic | Self::ClockRuns)
    }
}

impl fmt::Display for Promise {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Assertion => "the test's own assertions hold",
            Self::NoPanic => "no child, hook handler or node panics",
            Self::Progress => "after the faults, the cluster answers calls, and what the test awaits happens",
            Self::EachChildOnce => "at rest, each child runs once, or as often as its redundancy says",
            Self::RegistriesAgree => "at rest, all registries are equal and list the instances that really run",
            Self::AnsweredOnce => "children answer each attempt of a call at most once",
            Self::NoCallLost => "no acknowledged call is lost",
            Self::AppliedOnce => "a call takes effect once, however often the caller sends it",
            Self::Deterministic => "a seed gives the same run every time",
            Self::NoStaleQuery => "a query reflects every call that was acknowledged before it",
            Self::AlarmsFire => "no alarm is lost, and none is overdue at rest",
            Self::EventsOrGap => "a subscriber gets each event once and in order, or a gap",
            Self::PureStrategies => "a custom strategy is a pure function, and does not panic",
            Self::OnePerNode => "a node never runs two instances of one child",
            Self::Unnoticed => "planned acts fail no call, cut no attempt short, and cause no long wait",
            Self::ConsistentBackup => "a backup holds all durable children as they were at one moment",
            Self::Guarantees => "the hub keeps each guarantee whose conditions the run meets",
            Self::Reached => "some seed reaches each situation that the test requires",
            Self::ClockRuns => "no task blocks the simulator's thread",
            Self::InboxInOrder => "the messages of an application's transactions take effect in order",
        })
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Violation {
    pub(crate) promise: Promise,
    pub(crate) text: String,
    /// The file and line of the assertion or panic.
    pub(crate) source_location: Option<String>,
}

impl Violation {
    /// Whether shrinking may treat both violations as the same failure.
    pub(crate) fn is_same_failure(&self, other: &Self) -> bool {
        (self.promise, &self.source_location) == (other.promise, &other.source_location)
    }
}

/// A failed run, after shrinking. Printing it gives the report.
#[derive(Clone)]
#[non_exhaustive]
pub struct Failure {
    /// The first seed that failed.
    pub seed: u64,
    /// The promise that the run broke.
    pub promise: Promise,
    /// A description of the violation.
    pub message: String,
    /// The file and line of the assertion or panic, if there is one.
    pub place: Option<String>,
    /// How many faults and operations were generated from the seed, before shrinking.
    pub drawn: usize,
    /// How many faults and operations are left after shrinking.
    pub events: usize,
    /// The events of the run, as sentences that begin with their time. If there are many, the report prints only an
    /// excerpt.
    pub story: Vec<String>,
    /// The text that identifies this run. To repeat the run, set `SIM_CASE` to it or pass it to
    /// `Simulation::case`.
    pub case: String,
    /// The path of the run's HTML page, or why it could not be written. `None` without
    /// `Simulation::record`.
    pub page: Option<Result<PathBuf, String>>,
    /// The checks from outside that have judged the run: see [`Cluster::checks`](crate::Cluster::checks).
    pub checks: Vec<&'static str>,
    /// The lines that the report prints.
    pub(crate) excerpt: Vec<String>,
    /// Whether the time limit has ended the shrinking.
    pub(crate) is_out_of_time: bool,
}

impl Failure {
    pub(crate) fn unreached(seed: u64, message: String) -> Box<Self> {
        Box::new(Self {
            seed,
            promise: Promise::Reached,
            message,
            place: None,
            drawn: 0,
            events: 0,
            story: Vec::new(),
            case: String::new(),
            page: None,
            checks: Vec::new(),
            excerpt: Vec::new(),
            is_out_of_time: false,
        })
    }

    pub(crate) fn outcome(&self) -> String {
        self.place
            .as_ref()
            .map_or_else(|| self.message.clone(), |place| format!("{} ({place})", self.message))
    }

    pub(crate) fn size(&self) -> Option<String> {
        let Self { drawn, events, .. } = self;
        (events < drawn).then(|| format!("Shrunk from {drawn} faults and operations to {events}."))
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.promise == Promise::Reached {
            return write!(f, "the simulation has tested too little: {}", self.message);
        }

        writeln!(f, "the simulation failed with seed {}: {}", self.seed, self.outcome())?;
        writeln!(f, "Broken promise: {}.", self.promise)?;
        if let Some(size) = self.size() {
            writeln!(f, "{size}")?;
        }

        if self.is_out_of_time {
            writeln!(
                f,
                "Shrinking ran out of time: raise `shrink_time`, lower `wait_limit`, or build with optimisation."
            )?;
        }

        for line in &self.excerpt {
            writeln!(f, "  {line}")?;
        }

        match &self.page {
            Some(Ok(path)) => writeln!(f, "Page: {}", path.display())?,
            Some(Err(problem)) => writeln!(f, "No page: {problem}")?,
            None => writeln!(f, "For a page of this run, add `.record(DIR)` to the simulation.")?,
        }

        write!(f, "to repeat this simulation: SIM_CASE={}", self.case)
    }
}

/// Formats the full report, so that `unwrap` prints it.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for Failure {}
