//! The graceful shutdown of `process-hub node`, set up from its flags.

use std::sync::Arc;
use std::time::Duration;

use process_hub::{HubConfig, NodeHandle};
use process_hub_admin::{Probes, Signals};
use tokio::io::AsyncReadExt;

use crate::args::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::programs::allowed::AllowList;
use crate::ready::{Word, notify};

const USUAL_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a leave may take. Programs are killed when the node exits, so it must cover their grace, even after the node
/// has waited for two thirds of it.
pub(crate) fn timeout(given: Option<Duration>, programs: &AllowList, hubs: &[HubConfig]) -> Outcome<Duration> {
    let Some(given) = given else {
        let graces = programs.values().flat_map(|program| hubs.iter().map(|hub| program.grace_in(hub)));
        return Ok(graces.map(|grace| 3 * grace).fold(USUAL_TIMEOUT, Duration::max));
    };
    for (name, grace) in programs.iter().filter_map(|(name, program)| Some((name, program.grace?.0))) {
        let problem = format!("--leave-timeout {given:?} cuts short the {grace:?} of grace of `{name}`");
        let remedy = format!("raise it to {:?}, or lower the grace", 3 * grace);
        if given < grace {
            return Err(Failure::usage(problem).hint(remedy));
        } else if given < 3 * grace {
            tracing::warn!("{problem} if the node has to wait for others first: {remedy}");
        }
    }
    Ok(given)
}

/// Runs the node until it has been asked to leave and has left.
pub(crate) async fn until_left(
    node: &NodeHandle,
    probes: Option<Arc<Probes>>,
    args: &NodeArgs,
    timeout: Duration,
    signals: Signals,
) -> Outcome {
    let mut leave = signals
        .leave(node)
        .timeout(timeout)
        .timeout_flag("--leave-timeout")
        .delay(args.leave_delay)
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_timeout_grows_with_a_grace() {
        let mut hubs = [HubConfig::new("h".parse().unwrap())];
        hubs[0].stop_timeout = Duration::from_secs(60);
        for (grace, seconds) in [("4s", 15), ("20s", 60)] {
            let programs = toml::from_str(&format!("w = {{ command = ['w'], grace = '{grace}' }}")).unwrap();
            assert_eq!(timeout(None, &programs, &hubs).unwrap(), Duration::from_secs(seconds));
        }
    }
}
