//! Arguments of the commands that call a running node.

use std::path::PathBuf;

use clap::builder::PossibleValuesParser;
use clap::{Args, Subcommand};
use process_hub_core::hook::HookKind;

use super::duration;

const COMMON: &str = "Connection and output";

/// Arguments common to all client commands.
#[derive(Debug, Args)]
pub(crate) struct ClientArgs {
    /// The admin API of any node of the cluster: a port of this machine, HOST:PORT, or a URL such as http://HOST:PORT
    /// [default: $PROCESS_HUB_ADMIN, or else 7501]
    #[arg(long, value_name = "ADDRESS", help_heading = COMMON)]
    pub(crate) admin: Option<String>,
    /// The CA certificate to trust if --admin is https:// [default: the system's]
    #[arg(long, value_name = "FILE", help_heading = COMMON)]
    pub(crate) admin_ca: Option<PathBuf>,
    /// A file with the token that the node asks for [default: $PROCESS_HUB_TOKEN_FILE; your own nodes on this machine
    /// need none]
    #[arg(long, value_name = "FILE", help_heading = COMMON)]
    pub(crate) token_file: Option<PathBuf>,
    /// Print JSON, for programs; errors, too, on standard error
    #[arg(long, help_heading = COMMON)]
    pub(crate) json: bool,
}

/// Arguments common to all commands that act on a hub.
#[derive(Debug, Args)]
pub(crate) struct HubArgs {
    /// The hub [default: the node's only one, or `demo`]
    #[arg(long, value_name = "NAME", help_heading = COMMON)]
    pub(crate) hub: Option<String>,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

/// Whether and how long to wait for a request to complete.
#[derive(Debug, Args)]
pub(crate) struct WaitArgs {
    /// Return as soon as the request is accepted
    #[arg(long)]
    pub(crate) no_wait: bool,
    /// How long to wait; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "10s")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct ReadyArgs {
    /// Wait until it is ready
    #[arg(long)]
    pub(crate) wait: bool,
    /// How long to wait; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "60s", requires = "wait")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DoctorArgs {
    /// The admin APIs of nodes that the first cannot ask, because they are cut off
    #[arg(value_name = "ADDRESS")]
    pub(crate) others: Vec<String>,
    /// Ask such members at the hosts that they advertise and the port of --admin. They get the token
    #[arg(long)]
    pub(crate) all: bool,
    #[command(flatten)]
    pub(crate) client: ClientArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LsArgs {
    /// Only children whose metadata has this `tag`
    #[arg(long)]
    pub(crate) tag: Option<String>,
    /// Only children of this kind
    #[arg(long)]
    pub(crate) kind: Option<String>,
    /// Only children that run on this node
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    /// Only children that run nowhere at the moment
    #[arg(long, conflicts_with = "node")]
    pub(crate) not_running: bool,
    /// List the shards, which host durable children. JSON always includes them
    #[arg(long)]
    pub(crate) shards: bool,
    /// Print at most this many
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct GetArgs {
    /// The child
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct StartArgs {
    /// The child's id, unique in the hub
    #[arg(required_unless_present = "file", conflicts_with = "file", requires = "kind")]
    pub(crate) id: Option<String>,
    /// Its kind, such as `counter`, `echo` or `program`
    #[arg(long, conflicts_with = "file")]
    pub(crate) kind: Option<String>,
    /// Its arguments, as JSON
    #[arg(long, value_name = "JSON", conflicts_with = "file", allow_hyphen_values = true)]
    pub(crate) args: Option<String>,
    /// When to restart it: permanent (always), transient (after a failure) or temporary (never) [default: the rule of
    /// its kind]
    #[arg(long, value_name = "RULE", conflicts_with = "file")]
    pub(crate) restart: Option<String>,
    /// Metadata to attach; can be given several times
    #[arg(long, value_name = "KEY=VALUE", conflicts_with = "file")]
    pub(crate) metadata: Vec<String>,
    /// A label that its node must have; can be given several times
    #[arg(long, value_name = "LABEL", conflicts_with = "file")]
    pub(crate) requires: Vec<String>,
    /// In a guided hub: the node to run it on; once for each copy
    #[arg(long, value_name = "NAME", conflicts_with = "file")]
    pub(crate) on: Vec<String>,
    /// A manifest of children: TOML, a JSON array, or one JSON object a line; `-` is standard input. One that is too
    /// large for a request is started in several
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
    /// Stop the whole batch if one child does not start
    #[arg(long)]
    pub(crate) rollback: bool,
    /// Start the others if some ids exist already, instead of refusing the batch
    #[arg(long)]
    pub(crate) skip_existing_check: bool,
    /// Do not log children that fail to start
    #[arg(long)]
    pub(crate) disable_logging: bool,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    /// The children
    #[arg(required_unless_present = "tag")]
    pub(crate) ids: Vec<String>,
    /// All children whose metadata has this `tag`
    #[arg(long, conflicts_with = "ids")]
    pub(crate) tag: Option<String>,
    #[command(flatten)]
    pub(crate) wait: WaitArgs,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    /// The child
    pub(crate) id: String,
    /// The message, as JSON, such as '{"add":3}'; - reads standard input
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    pub(crate) message: String,
    /// How long to wait; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "5s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct TopArgs {
    /// Show this kind's last five minutes and its busiest children
    pub(crate) kind: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ExplainArgs {
    /// The child, ordinary or durable
    pub(crate) id: String,
    /// Its durable kind, if several children have this id or it has not been called yet
    #[arg(long)]
    pub(crate) kind: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct PlanArgs {
    #[command(subcommand)]
    pub(crate) change: PlanChange,
}

/// A change to be planned.
#[derive(Debug, Subcommand)]
pub(crate) enum PlanChange {
    /// A node joins
    Join {
        /// Its name
        node: String,
        /// Its share of the children, relative to the other nodes
        #[arg(long, value_name = "N", default_value_t = 1)]
        weight: u32,
        /// A label of the node, which children can require; can be given several times
        #[arg(long, value_name = "LABEL")]
        label: Vec<String>,
        #[command(flatten)]
        at: HubArgs,
    },
    /// A node leaves, drains or is lost
    Leave {
        /// Its name
        node: String,
        #[command(flatten)]
        at: HubArgs,
    },
    /// A node's share of the children changes
    Weight {
        /// Its name
        node: String,
        /// Its new share
        weight: u32,
        #[command(flatten)]
        at: HubArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct MetadataArgs {
    /// The child
    pub(crate) id: String,
    /// The keys to set, each with its text
    #[arg(value_name = "KEY=VALUE", required_unless_present = "remove")]
    pub(crate) pairs: Vec<String>,
    /// A key to remove; can be given several times
    #[arg(long, value_name = "KEY")]
    pub(crate) remove: Vec<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct MigrateArgs {
    /// The child
    pub(crate) id: String,
    /// The node
    pub(crate) node: String,
    /// How long to wait until it runs there; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "10s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct UnpinArgs {
    /// The child
    pub(crate) id: String,
    /// How long to wait for all members to answer; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "10s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DropStateArgs {
    /// The child, whose state must wait on the node at --admin
    #[arg(required_unless_present = "kind", conflicts_with = "kind")]
    pub(crate) id: Option<String>,
    /// Drop every state of this kind that waits on the node at --admin
    #[arg(long)]
    pub(crate) kind: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

/// Arguments of commands that act on one node.
#[derive(Debug, Args)]
pub(crate) struct OneNodeArgs {
    /// The node, which must be the one that answers at --admin
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DrainArgs {
    /// The node, which must be the one that answers at --admin
    pub(crate) node: Option<String>,
    /// How long to wait until all children have moved; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "60s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LeaveHubArgs {
    /// Leave even if that ends the hub's quorum, or stops children that have not moved by the timeout
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) drain: DrainArgs,
}

#[derive(Debug, Args)]
#[command(allow_missing_positional = true)]
pub(crate) struct WeightArgs {
    /// The node, which must be the one that answers at --admin
    pub(crate) node: Option<String>,
    /// The node's share of the children: 1 is normal, 2 is twice as many, 0 is none, 64 the most
    pub(crate) weight: u32,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct LabelsArgs {
    /// The node's new labels, which replace the old ones
    pub(crate) labels: Vec<String>,
    /// The node, which must be the one that answers at --admin
    #[arg(long, value_name = "NAME")]
    pub(crate) node: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct SettingsArgs {
    /// Change this setting on all nodes now, such as `migration=hot`. It overrides the nodes' present flags,
    /// also after restarts
    #[arg(long, value_name = "NAME=VALUE")]
    pub(crate) set: Option<String>,
    /// Withdraw a --set, so that the nodes' flags decide this setting again
    #[arg(long, value_name = "NAME", conflicts_with = "set")]
    pub(crate) unset: Option<String>,
    /// How long to wait until all nodes have the change; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "10s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ForgetArgs {
    /// The node
    pub(crate) node: String,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ResetArgs {
    /// How many nodes the cluster has
    pub(crate) size: u32,
    /// Do not ask, and reset even if that locks the hub
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Only these events, separated by commas
    #[arg(long, value_name = "EVENT,...", value_delimiter = ',', value_parser = event_names())]
    pub(crate) only: Vec<String>,
    /// Exit after this many events
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

fn event_names() -> PossibleValuesParser {
    let is_event = |kind: &&HookKind| !matches!(kind, HookKind::ChildDataAlter | HookKind::Custom);
    let hooks = HookKind::ALL.iter().filter(is_event).map(|kind| kind.key());
    PossibleValuesParser::new(hooks.chain(["view", "handler_failed", "lagged"]))
}

#[derive(Debug, Args)]
pub(crate) struct SubscribeArgs {
    /// The child
    pub(crate) id: String,
    /// Exit after this many events
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<u64>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct WatchArgs {
    /// Only children whose metadata has this `tag`
    #[arg(long)]
    pub(crate) tag: Option<String>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct ImportArgs {
    /// The output of `export`, or any other manifest; `-` is standard input
    pub(crate) file: PathBuf,
    /// How long to wait for the children to start; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "60s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}
