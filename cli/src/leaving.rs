//! The graceful shutdown of `process-hub node`, set up from its flags.

use std::sync::Arc;
use std::time::Duration;

use process_hub_admin::{Probes, Signals};
use process_hub_typed::__private::leaving::TimeoutFlag;
use process_hub_typed::NodeHandle;
use tokio::io::AsyncReadExt;

use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::programs::allowed::AllowList;
use crate::ready::{Notification, notify};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a leave may take. Programs are killed when the node exits, so it should cover their grace, even after the
/// node has waited for two thirds of it. Only a stated grace counts: a long wait may outlast the service manager's.
pub(crate) fn timeout(given: Option<Duration>, programs: &AllowList) -> Duration {
    let needs = programs.iter().filter_map(|(name, program)| Some((name, 3 * program.grace?.0)));
    let Some(given) = given else { return needs.map(|(_, need)| need).fold(DEFAULT_TIMEOUT, Duration::max) };
    for (program, need) in needs.filter(|(_, need)| given < *need) {
        tracing::warn!(program, "--leave-timeout {given:?} can cut the program's grace short: raise it to {need:?}");
    }
    given
}

/// Runs the node until it has been asked to leave and has left.
pub(crate) async fn until_left(
    node: &NodeHandle,
    probes: Arc<Probes>,
    args: &NodeArgs,
    timeout: Duration,
    signals: Signals,
) -> Outcome {
    let mut leave = signals
        .leave(node)
        .timeout(timeout)
        .timeout_flag("--leave-timeout")
        .probes(probes)
        .delay(args.leave_delay)
        .on_change(|leaves| {
            notify(if leaves {
                Notification::Stopping
            } else {
                Notification::Ready("ready")
            })
        });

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_timeout_grows_with_a_grace() {
        for (grace, seconds) in [("", 15), ("grace = '4s'", 15), ("grace = '20s'", 60)] {
            let programs = toml::from_str(&format!("[w]\ncommand = ['w']\n{grace}")).unwrap();
            assert_eq!(timeout(None, &programs), Duration::from_secs(seconds));
        }
    }
}
