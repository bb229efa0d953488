//! Arguments of `process-hub durable inbox`.

use clap::Args;

use super::HubArgs;

#[derive(Debug, Args)]
pub(crate) struct DurableInbox {
    /// List the messages for this kind
    pub(crate) kind: Option<String>,
    /// Only the parked messages
    #[arg(long, requires = "kind", group = "choice")]
    pub(crate) parked: bool,
    /// Only the message with this number
    #[arg(long, value_name = "N", requires = "kind", group = "choice")]
    pub(crate) number: Option<u64>,
    /// All messages for the kind
    #[arg(long, requires = "kind", group = "choice")]
    pub(crate) all: bool,
    /// Retry the chosen messages now, if they have failed
    #[arg(long, requires = "choice")]
    pub(crate) retry: bool,
    /// Remove the chosen messages, so that they never take effect
    #[arg(long, requires = "choice", conflicts_with = "retry")]
    pub(crate) drop: bool,
    /// Print the SQL with which an administrator mends the inbox, if it needs that
    #[arg(long, conflicts_with = "kind")]
    pub(crate) sql: bool,
    #[command(flatten)]
    pub(crate) at: HubArgs,
}
