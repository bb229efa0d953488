//! The graceful shutdown of `process-hub node`, set up from its flags.

use std::sync::Arc;
use std::time::Duration;

use process_hub::NodeHandle;
use process_hub_admin::{Probes, Signals};
use tokio::io::AsyncReadExt;

use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::ready::{Word, notify};

/// Runs the node until it has been asked to leave and has left.
pub(crate) async fn until_left(
    node: &NodeHandle,
    probes: Option<Arc<Probes>>,
    args: &NodeArgs,
    signals: Signals,
) -> Outcome {
    let mut leave = signals
        .leave(node)
        .timeout(Duration::from_secs(args.leave_timeout))
        .timeout_flag("--leave-timeout")
        .delay(Duration::from_secs(args.leave_delay))
        .on_change(|leaves| notify(if leaves { Word::Stopping } else { Word::Ready("ready") }));
    if let Some(probes) = probes {
        leave = leave.probes(probes);
    }
    if args.until_stdin_closes {
        // Force the leave: once standard input closes, the parent process is gone and cannot send a second signal.
        leave = leave.forced_by(stdin_closed());
    }
    leave.await.map_err(|error| {
        let text = error.to_string();
        let (message, hint) = text.rsplit_once(": ").unwrap_or((&text, ""));
        Failure::failed(message).hint(hint)
    })
}

async fn stdin_closed() -> &'static str {
    let mut stdin = tokio::io::stdin();
    let mut bytes = [0; 1_024];
    while stdin.read(&mut bytes).await.is_ok_and(|read| read > 0) {}
    "standard input was closed"
}
