//! Arguments of `process-hub run`.

use clap::Args;

use super::NodeArgs;
use crate::programs::allowed::{Grace, Messages, RestartRule, StopSignal};

#[derive(Debug, Args)]
#[command(mut_arg("name", |name| {
    let help = "The node's name: unique in the cluster, and kept over restarts [default: the host's name]";
    name.required(false).default_value("").hide_default_value(true).help(help)
}))]
#[command(mut_arg("partition", |partition| partition.hide(true)))]
pub(crate) struct RunArgs {
    /// The name of the program and of its child, the same on all nodes
    #[arg(value_name = "PROGRAM")]
    pub(crate) program: String,
    /// The command and its arguments, after `--`. No shell reads them
    #[arg(last = true, required = true, value_name = "COMMAND")]
    pub(crate) command: Vec<String>,
    /// How many nodes the cluster has. The program runs while a majority of them is connected, so it takes three to
    /// survive the loss of one
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1_024), help_heading = "Program")]
    pub(crate) nodes: u32,
    /// When to run the program again after it has ended by itself
    #[arg(long, value_name = "RULE", value_enum, default_value = "always", help_heading = "Program")]
    pub(crate) restart: RestartRule,
    /// The program's working directory, where a relative command is looked up [default: the node's]
    #[arg(long, value_name = "DIR", help_heading = "Program")]
    pub(crate) directory: Option<String>,
    /// A variable for the program; without a value, this process's. Can be given several times. The program inherits
    /// only PATH, HOME, USER, LOGNAME, TMPDIR, TZ and the locale
    #[arg(long, value_name = "NAME[=VALUE]", help_heading = "Program")]
    pub(crate) env: Vec<String>,
    /// Pass on all of this process's variables, except PROCESS_HUB_* and NOTIFY_SOCKET
    #[arg(long, help_heading = "Program")]
    pub(crate) inherit_env: bool,
    /// The signal that asks the program to stop, with or without SIG
    #[arg(
        long,
        value_name = "SIGNAL",
        value_enum,
        ignore_case = true,
        default_value = "TERM",
        help_heading = "Program"
    )]
    pub(crate) stop_signal: StopSignal,
    /// How long the program's processes may take to stop before they are killed, such as 2s [default: stop_timeout
    /// less 500ms]
    #[arg(long, value_name = "DURATION", help_heading = "Program")]
    pub(crate) grace: Option<Grace>,
    /// How the program receives messages
    #[arg(long, value_name = "FORMAT", value_enum, default_value = "none", help_heading = "Program")]
    pub(crate) messages: Messages,
    #[command(flatten)]
    pub(crate) node: NodeArgs,
}
