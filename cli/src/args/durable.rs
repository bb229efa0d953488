//! Arguments of `process-hub durable`.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};
use process_hub_durable::Rate;

use super::{DurableEach, DurableErase, DurableInbox, HubArgs, duration};
use crate::secret::Secret;

#[derive(Debug, Subcommand)]
pub(crate) enum DurableCommand {
    /// Send a message to a durable child, and print its reply once its effects are stored
    Call {
        #[command(flatten)]
        request: DurableRequest,
        /// A name for this call. Repeats under the same key get the first reply, and have no further effect. Another
        /// message under that key fails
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
        /// Begin with the stored events after this number; 0 for all
        #[arg(long, value_name = "NUMBER")]
        after: Option<u64>,
    },
    /// Show the stored state, alarms, messages and recent events of a durable child, without waking it
    Show(DurableId),
    /// Print the maps and logs of a durable child as JSON lines, without waking it
    Rows {
        #[command(flatten)]
        child: DurableId,
        /// Only the map or log with this name
        name: Option<String>,
        /// Print at most this many entries
        #[arg(long, value_name = "N")]
        limit: Option<usize>,
    },
    /// List the ids or states of a durable kind, or else the kinds
    #[command(alias = "ls")]
    List(DurableList),
    /// Find the children of a kind by an indexed value
    Search(DurableSearch),
    /// Index the children that have another version of their kind's index, or none. Calls go on meanwhile
    Reindex {
        /// The kind
        kind: String,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Discard the state and the alarms of a durable child
    Delete(DurableId),
    /// Send one message to each durable child of a list, and print the replies
    CallEach {
        #[command(flatten)]
        each: DurableEach,
        /// The message, as JSON
        #[arg(value_name = "JSON", allow_hyphen_values = true)]
        message: String,
    },
    /// Delete each durable child of a list
    DeleteEach(DurableEach),
    /// Count the children of all kinds under a prefix, and erase them with their rows, messages, keys and events
    Erase(DurableErase),
    /// List the children of a kind that have unsent or parked messages, or one child's messages
    Messages {
        /// The senders' kind
        kind: String,
        /// The sender
        id: Option<String>,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Send parked messages again
    Redeliver(MessageChoice),
    /// Give up unsent or parked messages
    DropMessage(MessageChoice),
    /// Count, list, retry or drop the messages that applications have sent in their transactions
    Inbox(DurableInbox),
    /// End a pending activity or ask, and give its child a failure that may have taken effect
    FailRequest(RequestChoice),
    /// Remove a pending activity or ask. Its child gets no result
    DropRequest(RequestChoice),
    /// Retry the failed activities of a durable child now, and the results on which its handler has failed
    Retry {
        #[command(flatten)]
        child: DurableId,
        /// Only the request with this id, as `durable show` prints it
        request: Option<String>,
    },
    /// Show the rates and concurrencies of activities over all nodes, change them, or pause an activity
    Limit(DurableLimit),
    /// Fire an alarm of a durable child now
    Fire {
        #[command(flatten)]
        child: DurableId,
        /// The alarm's name
        alarm: String,
    },
    /// Lower for how long the children of a kind remember the keys of calls
    KeepKeys {
        /// The kind
        kind: String,
        /// Such as 90s, 10m, 6h or 2d [default: the kind's own time]
        #[arg(value_parser = duration::with_unit)]
        duration: Option<Duration>,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Write a snapshot of all durable children to a file. On SQLite and PostgreSQL, calls go on meanwhile
    Backup {
        /// The file to write, or - for standard output. Only an earlier backup is replaced, once the new one is complete
        file: PathBuf,
        /// Replace a backup that has children even by an empty one, or by one of another store or hub
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Make the store equal to a backup. Calls wait meanwhile
    Restore(DurableRestore),
    /// Copy all durable children to another store. Calls wait until the nodes are restarted on it
    Move {
        #[command(flatten)]
        to: NewStore,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Show whether a backup, a restore or a move keeps the nodes from hosting durable children
    Maintenance {
        /// End it, even if a restore is unfinished or the children have moved
        #[arg(long)]
        end: bool,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Print the records of durable children as JSON lines, while they take calls. It is no snapshot
    Export {
        /// Only this kind
        kind: Option<String>,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Write the records of an export to the store; children that have a record keep it, and it fails if they differ
    Import {
        /// The export, or - for standard input
        file: PathBuf,
        /// Replace existing records too. That undoes their calls since the export
        #[arg(long)]
        replace: bool,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Stop the shards of a kind that no node has any more
    Retire {
        /// The kind
        kind: String,
        /// Also remove the kind's children from the store, for good
        #[arg(long)]
        erase: bool,
        #[command(flatten)]
        at: HubArgs,
    },
    /// Make the hub use the store that all nodes now have, in place of a former one
    AdoptStore {
        /// Adopt the store although it has no children
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        at: HubArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct DurableRestore {
    /// The backup, or - for standard input
    pub(crate) file: PathBuf,
    /// Restore although the hub has durable children. That undoes all calls since the backup
    #[arg(long)]
    pub(crate) replace: bool,
    /// Also restore or erase the kinds that no node has
    #[arg(long)]
    pub(crate) any_kind: bool,
    /// Let no alarm, activity, message or call run until `durable maintenance --end`
    #[arg(long)]
    pub(crate) hold: bool,
    /// Take an incomplete backup, an empty one of another store, or a store from which the children have moved
    #[arg(long)]
    pub(crate) force: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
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
pub(crate) struct MessageChoice {
    #[command(flatten)]
    pub(crate) child: DurableId,
    /// The message's number, as `durable messages` shows it
    #[arg(required_unless_present = "all")]
    pub(crate) number: Option<u64>,
    /// All parked messages of the child
    #[arg(long, conflicts_with = "number")]
    pub(crate) all: bool,
    /// Go on although a message may have taken effect
    #[arg(long)]
    pub(crate) force: bool,
}

#[derive(Debug, Args)]
pub(crate) struct RequestChoice {
    #[command(flatten)]
    pub(crate) child: DurableId,
    /// The request's id, as `durable show` prints it
    pub(crate) request: String,
}

#[derive(Debug, Args)]
pub(crate) struct DurableLimit {
    /// The activity's name
    pub(crate) activity: Option<String>,
    /// How many attempts may begin, such as 50/s, 90/m or 5/h
    #[arg(long, value_parser = parse_rate, requires = "activity")]
    pub(crate) rate: Option<Rate>,
    /// How many attempts may run at once
    #[arg(long, value_name = "N", requires = "activity")]
    pub(crate) concurrency: Option<u32>,
    /// Go back to the activity's own rate and concurrency
    #[arg(long, requires = "activity")]
    pub(crate) reset: bool,
    /// Begin no further attempt. Queued activities still time out
    #[arg(long, requires = "activity")]
    pub(crate) pause: bool,
    /// End a pause
    #[arg(long, requires = "activity", conflicts_with = "pause")]
    pub(crate) resume: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

fn parse_rate(text: &str) -> Result<Rate, String> {
    match text.split_once('/').map(|(attempts, unit)| (attempts.parse::<u64>(), unit)) {
        Some((Ok(attempts), "s")) => Ok(Rate::per_second(attempts)),
        Some((Ok(attempts), "m")) => Ok(Rate::per_minute(attempts)),
        Some((Ok(attempts), "h")) => Ok(Rate::per_hour(attempts)),
        _ => Err(format!("`{text}` is not a rate: write it as 50/s, 90/m or 5/h")),
    }
}

#[derive(Debug, Args)]
#[group(required = true, multiple = false)]
pub(crate) struct NewStore {
    /// The new store, as for `process-hub node`. This command connects to it
    #[arg(long, value_name = "URL")]
    pub(crate) store: Option<Secret>,
    /// A file with the new store's URL
    #[arg(long, value_name = "FILE")]
    pub(crate) store_file: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub(crate) struct DurableRequest {
    #[command(flatten)]
    pub(crate) child: DurableId,
    /// The message or the question, as JSON, such as '{"add":3}' or '{"get":null}'; - reads standard input
    #[arg(value_name = "JSON", allow_hyphen_values = true)]
    pub(crate) message: String,
    /// How long to keep trying; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "15s")]
    pub(crate) timeout: u64,
}

#[derive(Debug, Args)]
pub(crate) struct DurableList {
    /// The kind
    pub(crate) kind: Option<String>,
    /// Only ids that begin like this
    #[arg(long, value_name = "TEXT", requires = "kind")]
    pub(crate) prefix: Option<String>,
    /// Print each id with its stored state, as a line of JSON. No child wakes
    #[arg(long, requires = "kind")]
    pub(crate) state: bool,
    /// Only ids after this one
    #[arg(long, value_name = "ID", requires = "kind")]
    pub(crate) after: Option<String>,
    /// Print at most this many
    #[arg(long, value_name = "N", requires = "kind")]
    pub(crate) limit: Option<usize>,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
#[command(allow_negative_numbers = true)]
pub(crate) struct DurableSearch {
    /// The kind
    pub(crate) kind: String,
    /// The name of the indexed value
    pub(crate) name: String,
    /// The value. A whole number is an integer; for a text of digits write '"17"'
    #[arg(required_unless_present_any = ["prefix", "from", "to"])]
    pub(crate) value: Option<String>,
    /// Texts that begin like this
    #[arg(long, value_name = "TEXT")]
    pub(crate) prefix: Option<String>,
    /// This value and higher ones
    #[arg(long, value_name = "VALUE")]
    pub(crate) from: Option<String>,
    /// This value and lower ones
    #[arg(long, value_name = "VALUE")]
    pub(crate) to: Option<String>,
    /// Only children whose id begins like this
    #[arg(long, value_name = "TEXT")]
    pub(crate) id_prefix: Option<String>,
    /// Print the highest values first
    #[arg(long)]
    pub(crate) descending: bool,
    /// Print at most this many
    #[arg(long, value_name = "N")]
    pub(crate) limit: Option<usize>,
    /// Go on although some children need a reindex, and may be missing
    #[arg(long)]
    pub(crate) partial: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}
