//! `process-hub-sim`: runs the simulation for one random seed, or for a range of seeds (a sweep).

#![deny(clippy::disallowed_types)]

use std::fmt::Display;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{self, ExitCode};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{ArgGroup, Args, CommandFactory, Parser, Subcommand};
use process_hub_core::config::Partition;
use process_hub_history::viewer::About;
use process_hub_simtests::decisions::Decisions;
use process_hub_simtests::scenario::{Load, traffic_table};
use process_hub_simtests::{
    Branch, Drill, Focus, History, Options, Profile, Report, Shrunk, Summary, beside, record, repeat, replay,
    replay_with_history, run, run_with_history, short_chains, shrink, story, sweep,
};

/// Replaces the standard `println!`, which panics when a reader such as `head` closes the pipe. The exit status still
/// reports the outcome.
macro_rules! println {
    ($($what:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($what)*);
    }};
}

/// The simulation allocates heavily: mimalloc makes a sweep about 10 % faster.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The commit that this program was built from, if the build set `PROCESS_HUB_COMMIT`.
const COMMIT: Option<&str> = option_env!("PROCESS_HUB_COMMIT");

/// Simulates clusters of ProcessHub nodes under faults, and checks what must hold.
///
/// `run`, `sweep`, `replay` and `shrink` end with a line `violations: N`. Exit status: 0 when N is 0; 1 when it is not,
/// or when the file given to `--check` differs; 2 on wrong usage.
#[derive(Debug, Parser)]
#[command(name = "process-hub-sim", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Runs one seed and prints a report.
    Run {
        /// The seed that everything is drawn from.
        #[arg(long)]
        seed: u64,
        #[command(flatten)]
        fixed: RunArgs,
        /// Prints the report as JSON.
        #[arg(long)]
        json: bool,
        /// Prints every step: time, node, input, effects.
        #[arg(long, conflicts_with_all = ["html", "history"])]
        trace: bool,
        /// Writes the decisions that make the run to this file, as JSON.
        #[arg(long, value_name = "FILE")]
        record: Option<PathBuf>,
        #[command(flatten)]
        view: HistoryArgs,
    },
    /// Writes the page of a history that was kept as JSON.
    View {
        /// The history, as `run --history` writes it.
        history: PathBuf,
        /// The page to write.
        #[arg(long, value_name = "FILE")]
        html: PathBuf,
    },
    /// Repeats a run exactly, from the decisions that made it.
    Replay {
        /// The decisions, as `run --record` or `shrink` wrote them.
        file: PathBuf,
        /// Prints the report as JSON.
        #[arg(long)]
        json: bool,
        /// Prints every step: time, node, input, effects.
        #[arg(long, conflicts_with_all = ["html", "history"])]
        trace: bool,
        #[command(flatten)]
        view: HistoryArgs,
    },
    /// Shrinks a failing run. Prints the result in words and writes its decisions, which can serve as a regression
    /// test.
    Shrink {
        /// The seed of the run.
        #[arg(long, required_unless_present = "trace", conflicts_with = "trace")]
        seed: Option<u64>,
        /// The decisions of the run.
        #[arg(long, value_name = "FILE")]
        trace: Option<PathBuf>,
        #[command(flatten)]
        fixed: RunArgs,
        /// The file to write the remaining decisions to.
        #[arg(long, value_name = "FILE", default_value = "shrunk.json")]
        out: PathBuf,
    },
    /// Writes the table of what each partition strategy does under each shape of a partition, as Markdown.
    PartitionTable {
        /// Compares it with this file instead of printing it.
        #[arg(long, value_name = "FILE")]
        check: Option<PathBuf>,
    },
    /// Counts the messages of a cold start, a join, a crash and a leave by their sort, as Markdown.
    Traffic {
        /// How many nodes.
        #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(5..=128))]
        nodes: u16,
        /// The partition strategy, such as `majority:32`.
        #[arg(long, default_value = "divergence")]
        partition: Partition,
    },
    /// Checks that a tenth of the processor at most doubles the dials and messages of a start, a join, a takeover and
    /// a heal.
    Load {
        /// How many nodes.
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u16).range(5..=128))]
        nodes: u16,
        /// The partition strategy, such as `majority:20`.
        #[arg(long, default_value = "divergence")]
        partition: Partition,
        /// How many children.
        #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u16).range(1..=10_000))]
        children: u16,
        /// The microseconds that a slow host takes for an input.
        #[arg(long, default_value_t = 2_000, value_parser = clap::value_parser!(u64).range(10..=100_000))]
        micros: u64,
    },
    /// Writes the trace hashes of some seeds of each profile.
    Golden {
        /// Compares them with this file instead of printing them.
        #[arg(long, value_name = "FILE")]
        check: Option<PathBuf>,
    },
    /// Runs every chain of up to three phases: a sweep of the profile `chain` over all its seeds.
    Chains {
        /// Runs only the part K of N equal parts, as K/N with K from 0.
        #[arg(long, value_name = "K/N", default_value = "0/1", value_parser = part_of_chains)]
        part: Range<u64>,
        /// How many threads. Default: one a core.
        #[arg(long)]
        jobs: Option<usize>,
    },
    /// Runs a range of seeds and adds up what happened.
    ///
    /// Each seed is one run. A sweep of 600 seeds or more also fails when a common check had nothing to judge, or a
    /// feature never met a healed partition, a crash or a leave. Longer sweeps demand the rare cases too. Under a
    /// profile, a focus, a drill or `--with`, a sweep demands less.
    Sweep {
        /// The seeds, as A..B: from A to below B.
        #[arg(long, value_parser = range)]
        seeds: Range<u64>,
        /// How many threads. Default: one a core.
        #[arg(long)]
        jobs: Option<usize>,
        #[command(flatten)]
        fixed: RunArgs,
        /// Prints the summary as JSON.
        #[arg(long)]
        json: bool,
    },
}

#[derive(Clone, Debug, Args)]
struct RunArgs {
    /// How many nodes. Default: drawn from the seed.
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=64))]
    nodes: Option<u16>,
    /// How many different child ids. Default: drawn from the seed.
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    children: Option<u32>,
    /// How long the faults last, in simulated seconds. Default: drawn from the seed.
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=86_400))]
    seconds: Option<u64>,
    /// A preset: calm, swarm, hell, permanent, production, insider, small, planned, crashes, chain, long-chain or script.
    #[arg(long, default_value_t)]
    profile: Profile,
    /// A preset that turns on the features of one topic.
    #[arg(long, value_enum)]
    focus: Option<Focus>,
    /// The drill that the runs end with, where it fits the cluster. Default: drawn for some seeds.
    #[arg(long, value_enum)]
    drill: Option<Drill>,
    /// One more fault at an exact time, as MICROSECONDS:NODE:FAULT.
    #[arg(long)]
    branch: Option<Branch>,
    /// A strategy that the hub must have, such as `pubsub`; may be given several times. Default: all drawn from the
    /// seed.
    #[arg(long = "with", value_name = "STRATEGY")]
    with: Vec<String>,
    /// A deliberate defect of every hub, to see it caught, such as `IgnoreClaims`.
    #[cfg(feature = "sabotage")]
    #[arg(long, value_name = "DEFECT", value_parser = defect)]
    sabotage: Option<process_hub_core::config::Sabotage>,
}

#[cfg(feature = "sabotage")]
fn defect(text: &str) -> Result<process_hub_core::config::Sabotage, String> {
    let all = process_hub_core::config::Sabotage::ALL;
    let found = all.into_iter().find(|defect| format!("{defect:?}") == text);
    found.ok_or_else(|| format!("there is no defect `{text}`; there are {all:?}"))
}

/// Options for writing the history of a run.
#[derive(Clone, Debug, Args)]
#[command(group = ArgGroup::new("shown").args(["html", "history"]).multiple(true))]
struct HistoryArgs {
    /// Writes a page that shows the run: open it in a browser.
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Writes the page's data as JSON.
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// How many steps the page and the JSON hold. A longer run keeps its last steps.
    #[arg(long, value_name = "N", default_value_t = About::MOST_STEPS, value_parser = steps)]
    history_steps: usize,
    /// Shows the most similar passing run beside a failing one, and where they diverge.
    #[arg(long, requires = "shown")]
    beside: bool,
}

impl HistoryArgs {
    fn is_wanted(&self) -> bool {
        self.html.is_some() || self.history.is_some()
    }
}

fn steps(text: &str) -> Result<usize, String> {
    match text.parse() {
        Ok(steps) if steps > 0 => Ok(steps),
        _ => Err(format!("`{text}` is no number of steps: write a whole number from 1")),
    }
}

impl RunArgs {
    fn options(&self, seed: u64) -> Result<Options, String> {
        let options = Options {
            seed,
            nodes: self.nodes.map(usize::from),
            children: self.children.map(|children| children as usize),
            seconds: self.seconds,
            profile: self.profile,
            focus: self.focus,
            drill: self.drill,
            branch: self.branch,
            #[cfg(feature = "sabotage")]
            sabotage: self.sabotage,
            ..Options::default()
        };
        let options = self.with.iter().try_fold(options, |options, strategy| options.with(strategy))?;

        if self.profile == Profile::Chain && self.nodes.is_some_and(|nodes| nodes != 3) {
            eprintln!(
                "warning: `--nodes` has no effect on the profile `chain`, which has three nodes: use `long-chain`"
            );
        }

        for strategy in self
            .with
            .iter()
            .filter(|strategy| !options.wanted.contains(&Some(strategy.as_str())))
        {
            eprintln!(
                "warning: `--with {strategy}` has no effect, because a later `--with` names a strategy of its kind"
            );
        }

        Ok(options)
    }
}

fn range(text: &str) -> Result<Range<u64>, String> {
    let wrong = || format!("`{text}` is no range: write A..B, such as 0..1000");
    let (from, to) = text.split_once("..").ok_or_else(wrong)?;
    let range = from.parse().map_err(|_| wrong())?..to.parse().map_err(|_| wrong())?;
    if range.is_empty() {
        Err(format!("`{text}` is empty: the end is not part of the range"))
    } else {
        Ok(range)
    }
}

fn part_of_chains(text: &str) -> Result<Range<u64>, String> {
    let read = || {
        let (part, parts) = text.split_once('/')?;
        let part = u64::from(part.parse::<u32>().ok()?);
        let parts = u64::from(parts.parse::<u32>().ok()?);
        (part < parts).then(|| short_chains() * part / parts..short_chains() * (part + 1) / parts)
    };

    read().ok_or_else(|| format!("`{text}` is no part: write K/N with K below N, such as 0/4"))
}

fn main() -> ExitCode {
    process_hub_simtests::remember_panics();
    let command = Cli::parse().command;
    let fixed = match &command {
        Command::Run { fixed, .. } | Command::Sweep { fixed, .. } | Command::Shrink { fixed, .. } => fixed,
        Command::PartitionTable { check } => {
            return print_or_check("partition-table", &process_hub_simtests::partition_table(), check.as_deref());
        }
        Command::Traffic { nodes, partition } => {
            return print_or_check("traffic", &traffic_table(usize::from(*nodes), partition), None);
        }
        Command::Load { nodes, partition, children, micros } => {
            let load =
                Load::measure(usize::from(*nodes), usize::from(*children), partition, Duration::from_micros(*micros));
            println!("{}", load.table());

            for violation in &load.violations() {
                println!("VIOLATION {violation}");
            }
            return print_verdict(load.violations().len() as u64, false);
        }
        Command::Golden { check } => {
            let traces = process_hub_simtests::golden_traces(process_hub_simtests::GOLDEN_SEEDS);
            return print_or_check("golden", &traces, check.as_deref());
        }
        Command::Chains { part, jobs } => {
            let options = Options { profile: Profile::Chain, ..Options::default() };
            return print_verdict(run_sweep(part.clone(), &options, *jobs, false), false);
        }
        Command::View { history, html } => return write_history_page(history, html),
        Command::Replay { file, json, trace, view } => return replay_file(file, *json, *trace, view),
    };

    let options = match fixed.options(0) {
        Ok(options) => options,
        Err(problem) => Cli::command().error(clap::error::ErrorKind::InvalidValue, problem).exit(),
    };
    let (violations, json) = match command {
        Command::Run { seed, json, trace, record, view, .. } => {
            match run_seed(&Options { seed, ..options }, json, trace, record.as_deref(), &view) {
                Ok(violations) => (violations, json),
                Err(problem) => return usage_error(problem),
            }
        }
        Command::Sweep { seeds, jobs, json, .. } => (run_sweep(seeds, &options, jobs, json), json),
        Command::Shrink { seed, trace, out, .. } => {
            let decisions = match (seed, trace) {
                (_, Some(file)) => read_decisions(&file),
                (seed, None) => Ok(record(&Options { seed: seed.unwrap_or(0), ..options }).1),
            };
            return match decisions.and_then(|decisions| shrink_to_file(&decisions, &out)) {
                Ok(()) => print_verdict(1, false),
                Err(problem) => usage_error(problem),
            };
        }
        Command::PartitionTable { .. }
        | Command::Traffic { .. }
        | Command::Load { .. }
        | Command::Chains { .. }
        | Command::Golden { .. }
        | Command::Replay { .. }
        | Command::View { .. } => (0, false),
    };

    print_verdict(violations, json)
}

/// Prints the final `violations: N` line and returns the exit code. With `json` it goes to stderr, to keep stdout
/// parseable.
fn print_verdict(violations: u64, json: bool) -> ExitCode {
    let line = format!("violations: {violations}");
    if json {
        eprintln!("{line}")
    } else {
        println!("{line}")
    }

    ExitCode::from(u8::from(violations > 0))
}

/// Reports a usage error that was found after argument parsing.
fn usage_error(problem: impl Display) -> ExitCode {
    eprintln!("error: {problem}");
    ExitCode::from(2)
}

fn read_decisions(file: &Path) -> Result<Decisions, String> {
    let text = std::fs::read_to_string(file).map_err(|error| format!("{} cannot be read: {error}", file.display()))?;
    Decisions::from_json(&text).map_err(|error| format!("{}: {error}", file.display()))
}

/// Shrinks a failing run and writes the result to `out`.
fn shrink_to_file(decisions: &Decisions, out: &Path) -> Result<(), String> {
    eprintln!("shrinking can take some minutes");
    let Shrunk { decisions, violation, events: (before, after), tries } = shrink(decisions)?;
    write(out, &decisions.to_regression())?;
    println!("{before} events, {after} left after {tries} tries");
    println!("{}", decisions.prose());
    println!("VIOLATION {violation}");
    println!("as a test: fill in `guards` in {}, and move it to simtests/tests/regressions", out.display());
    println!("repeat: process-hub-sim replay {}", out.display());
    Ok(())
}

/// Repeats a run from the decisions (its settings, faults and requests) that are recorded in `file`.
fn replay_file(file: &Path, json: bool, trace: bool, view: &HistoryArgs) -> ExitCode {
    let report = read_decisions(file).and_then(|decisions| {
        if !view.is_wanted() {
            let report = replay(&decisions, trace)?;
            print(&report, json);
            return Ok(report);
        }

        let line = format!("process-hub-sim replay {}", file.display());
        let (report, history) = replay_with_history(&decisions, &line, view.history_steps)?;
        print(&report, json);
        write_history(history, view, json, || decisions)?;
        Ok(report)
    });

    match report {
        Ok(report) => print_verdict(report.violations.len() as u64, json),
        Err(problem) => usage_error(problem),
    }
}

/// Prints a command's output or, with `check`, compares it with that file.
fn print_or_check(command: &str, shown: &str, check: Option<&Path>) -> ExitCode {
    let Some(path) = check else {
        print!("{shown}");
        return ExitCode::SUCCESS;
    };
    match std::fs::read_to_string(path) {
        Ok(text) if text == shown => ExitCode::SUCCESS,
        Ok(_) => {
            println!("{} is not what the simulation shows: regenerate it with `{command}`", path.display());
            ExitCode::FAILURE
        }
        Err(error) => {
            println!("{} cannot be read: {error}", path.display());
            ExitCode::FAILURE
        }
    }
}

/// Reads a run's history from a JSON file, and writes it as an HTML page.
fn write_history_page(history: &Path, html: &Path) -> ExitCode {
    let written = std::fs::read_to_string(history)
        .map_err(|error| format!("{} cannot be read: {error}", history.display()))
        .and_then(|text| History::read(&text).map_err(|error| format!("{}: {error}", history.display())))
        .and_then(|history| history.page().map_err(|error| error.to_string()))
        .and_then(|page| write(html, &page));

    match written {
        Ok(()) => ExitCode::SUCCESS,
        Err(problem) => usage_error(problem),
    }
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    std::fs::write(path, text).map_err(|error| format!("{} cannot be written: {error}", path.display()))
}

/// Writes a run's history to the files that `view` names. `decisions` is called only for `--beside`.
fn write_history(
    mut history: History,
    view: &HistoryArgs,
    quiet: bool,
    decisions: impl FnOnce() -> Decisions,
) -> Result<(), String> {
    if view.beside && !history.violations.is_empty() {
        let other = beside(&decisions(), &history, view.history_steps)?;
        let line = other
            .as_ref()
            .map(|it| format!("beside it: the same run without {}", it.without.join(", ")));
        if !quiet {
            println!("{}", line.as_deref().unwrap_or("beside it: no run was found that violates nothing"));
        }
        history.beside = other.map(Box::new);
    }

    if let Some(path) = &view.html {
        write(path, &history.page().map_err(|error| error.to_string())?)?;
    }
    match &view.history {
        Some(path) => write(path, &history.json().map_err(|error| error.to_string())?),
        None => Ok(()),
    }
}

fn run_seed(
    options: &Options,
    json: bool,
    trace: bool,
    file: Option<&Path>,
    view: &HistoryArgs,
) -> Result<u64, String> {
    let (report, history) = if view.is_wanted() {
        let (report, history) = run_with_history(options, view.history_steps);
        (report, Some(history))
    } else {
        (run(options, trace), None)
    };

    if let Some(file) = file {
        write(file, &record(options).1.to_json())?;
    }
    print(&report, json);

    if let Some(history) = history {
        write_history(history, view, json, || record(options).1)?;
    }

    if let Some(violation) = report.violations.first().filter(|_| !json) {
        println!("what led to it:");
        for line in &story(options, violation) {
            println!("  {line}");
        }
        println!("repeat: {}", repeat(options));
    }

    Ok(report.violations.len() as u64)
}

fn print(report: &Report, json: bool) {
    if json { print_json(report) } else { print_report(report) }
}

fn print_json(value: &impl serde::Serialize) {
    match serde_json::to_string_pretty(value) {
        Ok(text) => println!("{text}"),
        Err(error) => println!("the report cannot be written as JSON: {error}"),
    }
}

fn print_report(report: &Report) {
    println!("seed {}: {}", report.seed, report.about);
    print_commit(commit().as_deref());
    println!("trace hash {}", report.trace_hash);
    println!(
        "{} inputs, {} messages, {}.{} simulated seconds",
        report.inputs,
        report.sent,
        report.simulated / 1_000_000,
        report.simulated / 100_000 % 10
    );

    let bound = report.bound / 1_000;
    match report.converged_after {
        Some(after) => println!("converged {} ms after the last fault, bound {bound} ms", after / 1_000),
        None => println!("not converged, bound {bound} ms"),
    }

    println!("checked: {}", pairs(&report.checked));
    println!("happened: {}", pairs(&report.faults));
    for violation in &report.violations {
        println!("VIOLATION {violation}");
    }
}

/// The git commit to print in reports, since the same seed gives a different run when the code changes. If the build
/// recorded none, asks git about the current source tree.
fn commit() -> Option<String> {
    let of_tree = || {
        let args = ["-C", env!("CARGO_MANIFEST_DIR"), "describe", "--always", "--dirty"];
        let output = process::Command::new("git")
            .args(args)
            .output()
            .ok()
            .filter(|output| output.status.success())?;
        String::from_utf8(output.stdout).ok()
    };

    COMMIT.map(str::to_owned).or_else(of_tree)
}

fn print_commit(commit: Option<&str>) {
    if let Some(commit) = commit {
        println!("commit {}", commit.trim());
    }
}

fn pairs(counts: &std::collections::BTreeMap<&'static str, impl Display>) -> String {
    counts
        .iter()
        .map(|(name, count)| format!("{name} {count}"))
        .collect::<Vec<_>>()
        .join(", ")
}

fn run_sweep(seeds: Range<u64>, options: &Options, jobs: Option<usize>, json: bool) -> u64 {
    let jobs = jobs.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    // Read the commit first: the source tree may change during a long sweep.
    let commit = commit();
    let all = seeds.end.saturating_sub(seeds.start);
    let done = AtomicU64::new(0);
    let summary = sweep(seeds, options, jobs, |report| {
        let done = done.fetch_add(1, Ordering::Relaxed) + 1;
        if done.is_multiple_of(100) {
            eprintln!("{done} of {all} seeds");
        }
        if !json && let Some(violation) = report.violations.first() {
            println!("seed {}: VIOLATION {violation}\n  repeat: {}", report.seed, report.repeat);
        }
    });

    if json {
        print_json(&summary);
    } else {
        print_summary(&summary, commit.as_deref());
    }

    summary.violations
}

fn print_summary(summary: &Summary, commit: Option<&str>) {
    println!(
        "{} seeds, {} failed, {} inputs, {} simulated seconds, {} runs",
        summary.seeds,
        summary.failed.len(),
        summary.inputs,
        summary.simulated / 1_000_000,
        summary.runs
    );
    print_commit(commit);

    let (ratio, seed) = summary.worst_convergence;
    println!("worst convergence: {ratio} % of its bound, seed {seed}");
    println!("each oracle had something to check: {}", pairs(&summary.checked));
    println!("each oracle judged so many runs: {}", pairs(&summary.judged));
    println!("each pair of strategies was drawn: {}", summary.pairs.len());
    println!("{}", summary.coverage());
    println!("each fault happened: {}", pairs(&summary.faults));
    println!("each rare branch was taken: {}", pairs(&summary.branches));

    if !summary.never.is_empty() {
        println!("VIOLATION never checked, or never happened: {}", summary.never.join(", "));
    }
}
