//! The configuration of a node's hubs: from a file, and from the command line, which overrides it.
//!
//! ```toml
//! [hub]                                     # every hub of the node
//! distribution = "consistent-hashing"       # a strategy by its name, with options as name:option=value
//! redundancy = { strategy = "singularity" } # or as a table
//! concurrent_moves = 256
//! stop_timeout = "5s"
//!
//! [hubs.orders]                             # one hub: overrides [hub]; the node joins this hub
//! synchronization = { strategy = "pubsub", sync_interval = "5s" }
//!
//! [membership]
//! suspicion = "2s"
//!
//! [programs.billing]                        # a program that this node may run
//! command = ["/opt/billing/worker", "--fast"]
//! ```

use clap::Args;
use process_hub_core::config::{
    ConfigError, Distribution, HubConfig, MembershipConfig, Migration, Partition, Redundancy, Synchronization,
};
use process_hub_core::id::HubId;
use toml::{Table, Value};

use crate::args::NodeArgs;
use crate::args::config::{File, LAYOUT_HINT};
use crate::failure::{Failure, Outcome};
use crate::input::{self, Scalar};
use crate::programs::allowed::AllowList;

/// The strategies given on the command line.
#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Strategies (of every hub of the node)")]
pub(crate) struct Strategies {
    /// How children are placed: consistent-hashing, guided or load-balancer [default: consistent-hashing]
    #[arg(long, value_name = "STRATEGY")]
    distribution: Option<Distribution>,
    /// How many copies of a child run: singularity or replication:N[:active-passive] [default: singularity]
    #[arg(long, value_name = "STRATEGY")]
    redundancy: Option<Redundancy>,
    /// How a child moves: cold, hot or autonomous. Under cold and hot its state moves too, unless you add
    /// :handover=false [default: cold]
    #[arg(long, value_name = "STRATEGY")]
    migration: Option<Migration>,
    /// How changes reach the other nodes: pubsub or gossip [default: pubsub]
    #[arg(long, value_name = "STRATEGY")]
    sync: Option<Synchronization>,
    /// What happens during a network partition: divergence (both sides serve), majority:N, static:N or dynamic:PERCENT
    /// [default: divergence]
    #[arg(long, value_name = "STRATEGY")]
    pub(crate) partition: Option<Partition>,
    /// Any option of a hub or of membership, such as lease=2s or suspicion=5s; can be given several times. It overrides
    /// the strategies above
    #[arg(long, value_name = "OPTION=VALUE")]
    set: Vec<String>,
}

/// A node's hub and membership configuration.
#[derive(Debug)]
pub(crate) struct Settings {
    /// The node's hubs, at least one. Those named on the command line come first, in that order.
    pub(crate) hubs: Vec<HubConfig>,
    pub(crate) membership: MembershipConfig,
    pub(crate) programs: AllowList,
}

/// Builds the configuration from the flags and the file. The node joins the hubs that they name, or else `usual`.
pub(crate) fn read(args: &NodeArgs, usual: &str) -> Outcome<Settings> {
    let name = args.config.as_deref().map(input::display_name).unwrap_or_default();
    settings(&args.strategies, &args.file, &args.hub, usual).map_err(|problem| match problem {
        Problem::Arguments(problem) => Failure::usage(problem).hint("see process-hub node --help"),
        Problem::File(at, problem) => Failure::usage(format!("{name}: {at}: {problem}")).hint(LAYOUT_HINT),
    })
}

/// A configuration error, and where it was found.
#[derive(Debug)]
enum Problem {
    Arguments(String),
    File(String, String),
}

fn settings(strategies: &Strategies, file: &File, named: &[String], usual: &str) -> Result<Settings, Problem> {
    let mut names: Vec<&str> = Vec::new();
    for name in named.iter().chain(file.hubs.keys()) {
        if !names.contains(&name.as_str()) {
            names.push(name);
        }
    }

    if names.is_empty() {
        names.push(usual);
    }

    let hubs: Vec<_> = names
        .into_iter()
        .map(|name| hub(strategies, file, name))
        .collect::<Result<_, _>>()?;
    let mut membership = MembershipConfig::default();
    apply_table("membership", &file.membership, |field, value| membership.set(field, value))?;

    let in_file = membership.check().err();
    strategies.apply_set_options(true, |option, value| membership.set(option, value))?;
    membership.check().map_err(|error| match in_file {
        Some(before) if before == error => Problem::File("[membership]".to_owned(), error.to_string()),
        _ => Problem::Arguments(error.to_string()),
    })?;

    for (name, program) in &file.programs {
        program
            .check(name, &hubs)
            .map_err(|problem| Problem::File(format!("[programs.{name}]"), problem))?;
    }

    Ok(Settings { hubs, membership, programs: file.programs.clone() })
}

fn hub(strategies: &Strategies, file: &File, name: &str) -> Result<HubConfig, Problem> {
    let id = HubId::new(name).map_err(|error| Problem::Arguments(format!("hub `{name}`: {error}")))?;
    let mut config = HubConfig::new(id);
    let mut set = |field: &str, value: &str| config.set(field, value);
    apply_table("hub", &file.hub, &mut set)?;
    if let Some(own) = file.hubs.get(name) {
        apply_table(&format!("hubs.{name}"), own, set)?;
    }

    let in_file = config.check().err();
    strategies.apply(&mut config)?;
    config.check().map_err(|error| match in_file {
        Some(before) if before == error => {
            let tables = if file.hubs.contains_key(name) {
                format!("[hub] and [hubs.{name}]")
            } else {
                "[hub]".into()
            };
            Problem::File(tables, error.to_string())
        }
        _ => Problem::Arguments(format!("hub `{name}`: {error}")),
    })?;

    Ok(config)
}

impl Strategies {
    /// Passes the options of `--set` to `set`: either those of membership, or all others.
    fn apply_set_options(
        &self,
        of_membership: bool,
        mut set: impl FnMut(&str, &str) -> Result<(), ConfigError>,
    ) -> Result<(), Problem> {
        for pair in &self.set {
            let wrong = |problem: &dyn std::fmt::Display| Problem::Arguments(format!("--set {pair}: {problem}"));
            let (option, value) = pair
                .split_once('=')
                .ok_or_else(|| wrong(&"not an option and its value: write --set lease=2s"))?;
            let known = [HubConfig::SETTINGS, HubConfig::LOCAL_SETTINGS, MembershipConfig::SETTINGS].concat();
            if !known.contains(&option) {
                return Err(wrong(&format!("there is no such option: use {}", known.join(", "))));
            }

            if MembershipConfig::SETTINGS.contains(&option) == of_membership {
                set(option, value).map_err(|error| wrong(&error))?;
            }
        }

        Ok(())
    }

    fn apply(&self, config: &mut HubConfig) -> Result<(), Problem> {
        config.distribution = self.distribution.clone().unwrap_or_else(|| config.distribution.clone());
        config.redundancy = self.redundancy.clone().unwrap_or_else(|| config.redundancy.clone());
        config.migration = self.migration.clone().unwrap_or_else(|| config.migration.clone());
        config.synchronization = self.sync.clone().unwrap_or_else(|| config.synchronization.clone());
        config.partition = self.partition.clone().unwrap_or_else(|| config.partition.clone());
        self.apply_set_options(false, |option, value| config.set(option, value))
    }
}

/// Passes each entry of a TOML table to `set`, as text.
fn apply_table(
    table: &str,
    entries: &Table,
    mut set: impl FnMut(&str, &str) -> Result<(), ConfigError>,
) -> Result<(), Problem> {
    for (field, value) in entries {
        let at = format!("[{table}] {field}");
        let text = text(value).map_err(|problem| Problem::File(at.clone(), problem))?;
        set(field, &text).map_err(|error| Problem::File(at, error.to_string()))?;
    }
    Ok(())
}

/// Converts a TOML value to its command-line form.
fn text(value: &Value) -> Result<String, String> {
    match value {
        Value::Table(options) => {
            let Some(Value::String(name)) = options.get("strategy") else {
                return Err("a table needs a strategy, such as { strategy = \"gossip\", recipients = 3 }".to_owned());
            };
            let mut words = name.clone();
            for (option, value) in options.iter().filter(|(option, _)| *option != "strategy") {
                match value {
                    Value::Table(_) => return Err(format!("{option}: give a string, a number or a boolean")),
                    value => words += &format!(":{option}={}", text(value)?),
                }
            }

            Ok(words)
        }
        value => Scalar::try_from(value.clone()).map(|Scalar(text)| text),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use clap::Parser;

    use super::*;

    const GUIDE: &str = include_str!("../../docs/reference/configuration.md");

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        strategies: Strategies,
    }

    fn given(line: &str, text: &str, named: &[&str]) -> Result<Settings, Problem> {
        let line = Line::parse_from(std::iter::once("node").chain(line.split_whitespace()));
        let (file, _) = File::parse(toml::de::DeTable::parse(text).unwrap()).unwrap();
        let named: Vec<_> = named.iter().map(|name| (*name).to_owned()).collect();
        settings(&line.strategies, &file, &named, "demo")
    }

    fn describe_problem(problem: Problem) -> String {
        match problem {
            Problem::Arguments(words) => words,
            Problem::File(at, words) => format!("{at}: {words}"),
        }
    }

    #[test]
    fn unset_options_keep_their_defaults() {
        let settings = given("", "", &[]).unwrap();
        assert_eq!(settings.hubs, [HubConfig::new(HubId::new("demo").unwrap())]);
        assert_eq!(settings.membership, MembershipConfig::default());
    }

    #[test]
    fn hubs_keep_their_command_line_order() {
        let settings = given("", "[hubs.audits]\n", &["orders", "bills", "orders"]).unwrap();
        let names: Vec<_> = settings.hubs.iter().map(|hub| hub.id.as_str()).collect();
        assert_eq!(names, ["orders", "bills", "audits"]);
    }

    #[test]
    fn specific_settings_override_general_ones() {
        let text = "[hub]\nstop_timeout = \"7s\"\nconcurrent_moves = 3\nsynchronization = \"pubsub:sync_interval=3s\"\n\
                    [hubs.b]\nconcurrent_moves = 9\nsynchronization = { strategy = \"pubsub\", sync_interval = \"4s\" }\n\
                    [membership]\nsuspicion = \"1500ms\"\n";
        let settings = given("", text, &["a"]).unwrap();
        let seen: Vec<_> = settings
            .hubs
            .iter()
            .map(|hub| (hub.id.as_str(), hub.concurrent_moves, hub.synchronization.to_string(), hub.stop_timeout))
            .collect();

        let seven = Duration::from_secs(7);
        assert_eq!(
            seen,
            [
                ("a", 3, "pubsub:sync_interval=3s".to_owned(), seven),
                ("b", 9, "pubsub:sync_interval=4s".to_owned(), seven)
            ]
        );
        assert_eq!(settings.membership.suspicion, Duration::from_millis(1_500));

        let settings =
            given("--sync pubsub:sync_interval=1s --set max_restarts=2 --set suspicion=7s", text, &[]).unwrap();
        assert_eq!(settings.membership.suspicion, seven);
        assert_eq!(settings.hubs[0].synchronization.to_string(), "pubsub:sync_interval=1s");
        assert_eq!((settings.hubs[0].max_restarts, settings.hubs[0].stop_timeout), (2, seven));
    }

    #[test]
    fn handover_is_on_unless_it_is_turned_off() {
        for (line, text, hands_over) in [
            ("", "", true),
            ("--migration hot", "", true),
            ("", "[hub]\nmigration = \"hot\"\n", true),
            ("--migration hot:handover=false", "", false),
            ("", "[hub]\nmigration = { strategy = \"cold\", handover = false }\n", false),
            ("--redundancy replication:2", "", false),
        ] {
            assert_eq!(given(line, text, &[]).unwrap().hubs[0].hands_over(), hands_over, "{line:?} {text:?}");
        }
    }

    #[test]
    fn a_quorum_has_the_same_safe_defaults_in_flags_and_in_a_file() {
        for (line, text) in [
            ("--partition static:2", ""),
            ("--set partition=static:2", ""),
            ("", "[hub]\npartition = \"static:2\"\n"),
            ("", "[hubs.x]\npartition = { strategy = \"static\", quorum_size = 2 }\n"),
        ] {
            let partition = given(line, text, &[]).unwrap().hubs[0].partition.to_string();
            assert_eq!(partition, "static:2:startup-confirm", "{line:?} {text:?}");
        }
    }

    #[test]
    fn config_errors_name_their_location() {
        for (line, text, expected) in [
            ("--set partition=majority", "", "add the number of nodes, as in majority:3"),
            ("", "[hub]\npartition = \"majority\"\n", "add the number of nodes, as in majority:3"),
            ("--set lease", "", "--set lease: not an option and its value"),
            ("--set colour=red", "", "--set colour=red: "),
            ("--set lease=soon", "", "write it as 10s"),
            ("", "[hub]\ncolour = \"red\"\n", "[hub] colour: "),
            ("", "[hub]\nstop_timeout = 5\n", "[hub] stop_timeout: "),
            ("", "[hub]\nstop_timeout = 5.5\n", "is not allowed here"),
            ("", "[hub]\nredundancy = { factor = 3 }\n", "a table needs a strategy"),
            (
                "",
                "[hubs.x]\npartition = { strategy = \"static\", quorum = 3 }\n",
                "`static` has no option `quorum`",
            ),
            ("", "[hubs.x]\nconcurrent_moves = 0\n", "[hub] and [hubs.x]: configuration: concurrent_moves = 0"),
            (
                "--set concurrent_moves=0",
                "[hub]\nlease = \"2s\"\n",
                "hub `demo`: configuration: concurrent_moves = 0",
            ),
            ("", "[membership]\nprobe_rtt = \"1s\"\n", "must be at most half of probe_period"),
            ("", "[membership]\nsuspicion = \"soon\"\n", "[membership] suspicion: "),
        ] {
            let error_text = describe_problem(given(line, text, &[]).unwrap_err());
            assert!(error_text.contains(expected), "{line:?} {text:?} said {error_text:?}, which lacks {expected:?}");
        }
    }

    #[test]
    fn the_files_of_the_guide_are_read() {
        let files: Vec<&str> = GUIDE
            .split("```toml\n")
            .skip(1)
            .filter_map(|rest| Some(rest.split_once("```")?.0))
            .collect();
        let [text] = files[..] else { panic!("{} files are shown", files.len()) };

        let settings = given("", text, &["audits"]).unwrap();
        let seen: Vec<_> = settings
            .hubs
            .iter()
            .map(|hub| (hub.id.as_str(), hub.concurrent_moves))
            .collect();
        assert_eq!(seen, [("audits", 256), ("orders", 64)]);

        for hub in &settings.hubs {
            assert_eq!(hub.synchronization.to_string(), "pubsub:sync_interval=5s");
            assert_eq!((hub.stop_timeout, hub.max_restarts), (Duration::from_secs(2), 5));
        }
        assert_eq!(settings.membership.suspicion, Duration::from_millis(1_500));
    }
}
