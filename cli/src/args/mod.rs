//! The command-line arguments.

mod client;
pub(crate) mod config;
mod durable;
mod durable_data;
pub(crate) mod duration;
mod groups;
mod inbox;
#[cfg(test)]
mod manual;
mod node;
#[cfg(test)]
mod reference;
mod run;

use std::any::TypeId;
use std::path::PathBuf;

use clap::builder::{PathBufValueParser, TypedValueParser};
use clap::{Args, CommandFactory, FromArgMatches, Parser, Subcommand, ValueEnum};

use crate::failure::{Failure, Outcome};
use crate::output;
pub(crate) use client::{
    CallArgs, ClientArgs, DoctorArgs, DrainArgs, DropStateArgs, EventsArgs, ExplainArgs, ForgetArgs, GetArgs, HubArgs,
    ImportArgs, LabelsArgs, LeaveHubArgs, LsArgs, MetadataArgs, MigrateArgs, OneNodeArgs, PlanArgs, PlanChange,
    ReadyArgs, ResetArgs, SettingsArgs, StartArgs, StopArgs, SubscribeArgs, TopArgs, UnpinArgs, WatchArgs, WeightArgs,
};
pub(crate) use durable::{
    DurableCommand, DurableId, DurableLimit, DurableList, DurableRequest, DurableRestore, DurableSearch, MessageChoice,
    NewStore, RequestChoice,
};
pub(crate) use durable_data::{DurableEach, DurableErase};
pub(crate) use inbox::DurableInbox;
pub(crate) use node::{LogFormat, NodeArgs};
pub(crate) use run::RunArgs;

/// Parses the command line, with the file of `--config`. Exits the process if clap prints the help or an error itself.
pub(crate) fn parse() -> Outcome<Command> {
    let mut line = std::env::args_os().collect();
    let file = config::expand(&mut line)?;
    match command()
        .try_get_matches_from(&line)
        .and_then(|matches| Cli::from_arg_matches(&matches))
    {
        Ok(Cli { mut command }) => {
            if let Command::Node(node) | Command::Run(RunArgs { node, .. }) = &mut command {
                node.file = file;
            }
            Ok(command)
        }
        Err(error) => {
            // clap's message repeats a bad argument unescaped, whereas a `Failure` escapes control characters.
            let has_control = line.iter().any(|arg| arg.to_string_lossy().contains(output::is_control));
            if !(error.use_stderr() && (has_control || output::is_json())) {
                error.exit();
            }
            let (message, hint) = split_message_and_hint(&error);
            Err(Failure::usage(message).hint(hint))
        }
    }
}

/// Splits clap's text into the message and the advice that follows it.
fn split_message_and_hint(error: &clap::Error) -> (String, String) {
    let text = error.render().to_string();
    let text = text.strip_prefix("error: ").unwrap_or(&text).trim_end();
    let (message, hint) = text.split_once("\n\n").unwrap_or((text, ""));
    (message.to_owned(), hint.to_owned())
}

fn command() -> clap::Command {
    let command = Cli::command().mut_subcommand("durable", |durable| groups::grouped(durable, groups::DURABLE));
    accept_negatives_and_tilde(groups::grouped(command, groups::COMMANDS))
}

/// Makes clap parse a negative number such as `-10` as a value instead of an unknown flag, and `~` in a path as the home
/// directory, in all subcommands. A shell leaves the `~` of `--data-dir=~/data` alone, and systemd leaves every one.
fn accept_negatives_and_tilde(command: clap::Command) -> clap::Command {
    let command = command.mut_args(|arg| {
        let takes_value = arg.get_action().takes_values();
        let is_path = arg.get_value_parser().type_id() == TypeId::of::<PathBuf>();
        let arg = if is_path {
            arg.value_parser(PathBufValueParser::new().map(expand_tilde))
        } else {
            arg
        };
        if takes_value { arg.allow_negative_numbers(true) } else { arg }
    });

    command.mut_subcommands(accept_negatives_and_tilde)
}

/// A path that exists as written stays, since an earlier build may have left its data there.
fn expand_tilde(path: PathBuf) -> PathBuf {
    let expanded = path
        .strip_prefix("~")
        .ok()
        .and_then(|rest| Some(std::env::home_dir()?.join(rest)));
    expanded.filter(|_| !path.exists()).unwrap_or(path)
}

/// A build with the simulator, such as `cargo build --release --workspace`, turns the core's assertions on.
pub(crate) const VERSION: &str = if process_hub_core::__private::CHECKS_INVARIANTS {
    concat!(env!("CARGO_PKG_VERSION"), " (with test features; for production, build with -p process-hub-cli)")
} else {
    env!("CARGO_PKG_VERSION")
};

/// Runs supervised children on a cluster of nodes, and operates the cluster.
#[derive(Debug, Parser)]
#[command(name = "process-hub", version = VERSION, propagate_version = true, arg_required_else_help = true)]
#[command(after_help = "Exit status: 0 done, 1 the operation failed, 2 usage, 3 the node cannot be reached.")]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Run a node until SIGTERM or ctrl-c
    Node(NodeArgs),
    /// Run a node, and keep a program running on at most one of the cluster's nodes
    Run(RunArgs),
    /// Run a cluster on this machine for a few seconds: nodes start, join, crash and are replaced
    Demo(DemoArgs),
    /// Check whether a node has joined its hubs and accepts requests
    Ready(ReadyArgs),
    /// List the nodes that a node knows
    Members(ClientArgs),
    /// List a node's hubs, with the weight, labels, cordon and drain of each of their nodes
    Hubs(ClientArgs),
    /// Check a running cluster for faults and risky settings, and show the remedies; fails on errors and warnings
    Doctor(DoctorArgs),
    /// Show each kind's calls, turns, alarms and attempts a second, with their failures and latency, over all nodes
    Top(TopArgs),
    /// Print a link that opens a node's live page in a browser
    Page(ClientArgs),
    /// List the children of a hub, and where they run
    Ls(LsArgs),
    /// Show one child
    Get(GetArgs),
    /// Set or remove keys of a child's metadata; the child keeps running
    SetMetadata(MetadataArgs),
    /// Start one child, or all children of a file
    Start(StartArgs),
    /// Stop children
    Stop(StopArgs),
    /// Send a message to a child and print its reply
    Call(CallArgs),
    /// Call, find, delete, back up, restore and move durable children
    #[command(subcommand)]
    Durable(DurableCommand),
    /// Print a hub's events as one node sees them, until ctrl-c
    Events(EventsArgs),
    /// List the children of a hub, then each one that starts, moves or stops, until ctrl-c
    Watch(WatchArgs),
    /// Print the events that a child publishes, until ctrl-c
    Subscribe(SubscribeArgs),
    /// Print the declared children of a hub as JSON lines, without their state
    Export(HubArgs),
    /// Start the children of an export; existing ones are left alone
    Import(ImportArgs),
    /// Show why a child runs where it does, or why it does not run
    Explain(ExplainArgs),
    /// Show what would move if a node joined, left or changed its weight; changes nothing
    Plan(PlanArgs),
    /// Move a child to a node, and pin it there
    Migrate(MigrateArgs),
    /// Remove a child's pin, so that the hub's distribution places it again
    Unpin(UnpinArgs),
    /// Drop the state that waits for a child's next instance, so that the child starts without it
    DropState(DropStateArgs),
    /// Place no new children on a node; it keeps those it has
    Cordon(OneNodeArgs),
    /// Undo a cordon
    Uncordon(OneNodeArgs),
    /// Move all children of a node to other nodes, and place none on it
    Drain(DrainArgs),
    /// Undo a drain
    Undrain(OneNodeArgs),
    /// Move all children of a node to other nodes, and remove the node from the hub
    LeaveHub(LeaveHubArgs),
    /// Suspend rebalancing: the children of the hub stay where they are
    Pause(HubArgs),
    /// Resume rebalancing after a pause
    Resume(HubArgs),
    /// Set a node's share of the children
    SetWeight(WeightArgs),
    /// Set the labels of a node, which children can require
    SetLabels(LabelsArgs),
    /// Show the settings that all nodes of a hub share and the wishes that wait, or change one for all nodes
    Settings(SettingsArgs),
    /// Remove a node that is gone for good
    Forget(ForgetArgs),
    /// Set the size of a cluster with a quorum, after nodes were removed for good
    ResetClusterSize(ResetArgs),
    /// Make a node's certificate for TLS
    Certificate(CertificateArgs),
    /// Replay a node's flight record
    Replay(ReplayArgs),
    /// Print a completion script for a shell
    Completions(CompletionsArgs),
    /// Print the man page, or write one for each command
    Man(ManArgs),
}

#[derive(Debug, Args)]
pub(crate) struct CompletionsArgs {
    /// The shell; in bash, load the script with `source <(process-hub completions bash)`
    pub(crate) shell: clap_complete::Shell,
}

#[derive(Debug, Args)]
pub(crate) struct ManArgs {
    /// Write the pages of all commands to this directory, such as /usr/local/share/man/man1
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct CertificateArgs {
    /// The node's name
    #[arg(long)]
    pub(crate) name: String,
    /// The cluster's name
    #[arg(long, value_name = "NAME", default_value = "default")]
    pub(crate) cluster: String,
    /// The directory of the authority that signs it. Its key lets new nodes join: keep it off the nodes
    #[arg(long, value_name = "DIR", default_value = "authority")]
    pub(crate) authority: PathBuf,
    /// Create the authority if the directory has none
    #[arg(long)]
    pub(crate) new_authority: bool,
    /// Only add the authority to those that the node trusts, and keep its certificate
    #[arg(long)]
    pub(crate) trust_only: bool,
    /// The directory for the node's files [default: the node's name]
    #[arg(long, value_name = "DIR")]
    pub(crate) out: Option<PathBuf>,
    /// How long the certificate is valid, in whole days; a bare number is days
    #[arg(long, value_name = "DURATION", default_value = "365d", value_parser = duration::days)]
    pub(crate) days: u32,
}

#[derive(Debug, Args)]
pub(crate) struct ReplayArgs {
    /// The files of one run of a node, in order; or their directory, for the newest run
    #[arg(required = true, value_name = "FILE|DIR")]
    pub(crate) paths: Vec<PathBuf>,
    /// Write a page that shows what happened: open it in a browser
    #[arg(long, value_name = "FILE")]
    pub(crate) html: Option<PathBuf>,
    /// Write what the page shows as JSON
    #[arg(long, value_name = "FILE")]
    pub(crate) history: Option<PathBuf>,
    /// Print the outcome as JSON, for programs
    #[arg(long)]
    pub(crate) json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct DemoArgs {
    /// The scenario to run
    #[arg(long, value_enum, value_name = "NAME", default_value_t = Scenario::Cluster)]
    pub(crate) scenario: Scenario,
    /// Print what the nodes log, too
    #[arg(long)]
    pub(crate) verbose: bool,
}

/// A scenario of the demo.
#[derive(Clone, Copy, Debug, ValueEnum)]
pub(crate) enum Scenario {
    /// Three nodes and 300 children: a node joins, another one is killed
    Cluster,
    /// Two copies of each child, one of them active: the active ones' node is killed, the others take over
    Replication,
    /// Five nodes under a quorum are cut in two: three go on, two stop serving, and the partition heals
    Partition,
    /// A node is drained and undrained, rebalancing paused and resumed, and a child migrated
    Drain,
    /// Children run on the nodes named at their start: they wait for their node, and come back with it
    Guided,
    /// Children move with their state while they are called: a node joins, one is drained, one leaves
    Handover,
    /// Durable children are called while all nodes are killed, twice: every sum is right, and alarms still fire
    Durable,
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::{Cli, Command, command};

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn set_weight_accepts_optional_node_name() {
        for (line, node, weight) in [(&["set-weight", "2"][..], None, 2), (&["set-weight", "n3", "2"], Some("n3"), 2)] {
            let cli = Cli::parse_from(["process-hub"].iter().chain(line));
            let Command::SetWeight(args) = cli.command else { panic!("{line:?}") };
            assert_eq!((args.node.as_deref(), args.weight), (node, weight));
        }
    }
}
