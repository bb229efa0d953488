//! Arguments of `process-hub durable`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::HubArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum DurableCommand {
    /// Send a message to a durable child, and print its reply once its effects are stored
    Call {
        #[command(flatten)]
        request: DurableRequest,
        /// A name for this call. Repeats under the same key get the first reply, and have no further effect
        #[arg(long)]
        key: Option<String>,
    },
    /// Ask a durable child a question that changes nothing
    Query(DurableRequest),
    /// Print the events that a durable child publishes, until ctrl-c
    Subscribe {
        #[command(flatten)]
        child: DurableId,
        /// Exit after this many events
        #[arg(long, value_name = "N")]
        limit: Option<u64>,
    },
    /// Show the stored state and the alarms of a durable child, without waking it
    Show(DurableId),
    /// List the ids of a durable kind, or else the kinds
    #[command(alias = "ls")]
    List(DurableList),
    /// Discard the state and the alarms of a durable child
    Delete(DurableId),
    /// Print the records of durable children as JSON lines, with their states, alarms and keys
    Export {
        /// Only this kind
        kind: Option<String>,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Write the records of an export to the store; children that have a record keep it
    Import {
        /// The export, or - for standard input
        file: PathBuf,
        /// Replace existing records too. That undoes their calls since the export
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Make the hub use the store that all nodes now have, in place of a former one
    AdoptStore(HubArgs),
}

#[derive(Debug, Args)]
pub(crate) struct DurableId {
    /// The kind, such as `tally`
    pub(crate) kind: String,
    /// The child
    pub(crate) id: String,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DurableRequest {
    #[command(flatten)]
    pub(crate) child: DurableId,
    /// The message or the question, as JSON, such as '{"add":3}' or '{"get":null}'
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    pub(crate) message: String,
    /// How long to keep trying, in milliseconds
    #[arg(long, value_name = "MS", default_value_t = 15_000)]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct DurableList {
    /// The kind
    pub(crate) kind: Option<String>,
    /// Only ids after this one
    #[arg(long, value_name = "ID", requires = "kind")]
    pub(crate) after: Option<String>,
    /// Print at most this many
    #[arg(long, value_name = "N", requires = "kind")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}
