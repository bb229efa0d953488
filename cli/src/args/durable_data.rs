//! Arguments of the `process-hub durable` commands that change many children.

use std::path::PathBuf;

use clap::Args;

use super::{HubArgs, duration};
use crate::api::durable::MOST_AT_ONCE;

#[derive(Debug, Args)]
pub(crate) struct DurableEach {
    /// The kind
    pub(crate) kind: String,
    /// A file with an id on each line, or - for standard input. It may be the JSON of `durable list` or `durable search`
    #[arg(long, value_name = "FILE")]
    pub(crate) ids_from: PathBuf,
    /// A name for this job. A second run under the same key goes on, and repeats no effect
    #[arg(long)]
    pub(crate) key: String,
    /// How many children are changed at once, up to 1024
    #[arg(long, value_name = "N", default_value = "256")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=i64::from(MOST_AT_ONCE)))]
    pub(crate) at_once: u16,
    /// How long to keep trying each child; a bare number is milliseconds
    #[arg(long, value_name = "DURATION", value_parser = duration::millis, default_value = "15s")]
    pub(crate) timeout: u64,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}

#[derive(Debug, Args)]
pub(crate) struct DurableErase {
    /// The children whose id begins like this. It must end with a separator, such as a colon
    #[arg(long, value_name = "TEXT", required_unless_present = "id")]
    pub(crate) prefix: Option<String>,
    /// The children with exactly this id, in place of a prefix
    #[arg(long, value_name = "ID", conflicts_with = "prefix")]
    pub(crate) id: Option<String>,
    /// Only the children of this kind. Repeat it for several kinds
    #[arg(long, value_name = "KIND")]
    pub(crate) kind: Vec<String>,
    /// Take the prefix or id as it is, although acme also covers acme2, and no character is a wildcard
    #[arg(long)]
    pub(crate) force: bool,
    /// Erase the children. Otherwise they are only counted
    #[arg(long)]
    pub(crate) yes: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}
