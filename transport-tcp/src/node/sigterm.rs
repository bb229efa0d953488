//! Notices a program that SIGTERM would kill before its node can leave. The kernel is asked, because a program may have
//! a handler of its own in place of `leave_on_signal`.

use std::time::Duration;

use process_hub_typed::__private::layer::{Layer, Symptom};
use process_hub_typed::{NodeHandle, Runtime};

/// The interval between checks, and so the time that a program has to install its handler.
const PERIOD: Duration = Duration::from_secs(10);
const SIGTERM_BIT: u64 = 1 << 14;
const PROBLEM: &str =
    "the program does not handle SIGTERM, so each deploy is a crash, which loses its children's states";
const REMEDY: &str = "start the node with `run`, or await `leave_on_signal(&node)` in `main`";

/// Runs until the node ends or the signal is handled.
pub(crate) async fn report_while_unhandled(node: NodeHandle) {
    let mut is_logged = false;
    while tokio::time::timeout(PERIOD, node.closed()).await.is_err()
        && is_unhandled(&std::fs::read_to_string("/proc/self/status").unwrap_or_default())
    {
        for hub in node.hubs().iter().filter(|hub| hub.members().len() > 1) {
            if !std::mem::replace(&mut is_logged, true) {
                crate::log::warn!("{PROBLEM}: {REMEDY}");
            }

            let layer = Layer::of(hub);
            // Finding `sigterm_unhandled` (note): while a node has peers, and its program
            //   [does not handle SIGTERM](../operate/running.md#your-own-program). Only on Linux
            layer
                .vitals()
                .report(layer.now(), 2 * PERIOD, Symptom::new("sigterm_unhandled", "", PROBLEM, REMEDY));
        }
    }
}

/// Whether a process's status shows that SIGTERM is not caught, ignored or blocked.
fn is_unhandled(status: &str) -> bool {
    ["SigCgt:", "SigIgn:", "SigBlk:"].into_iter().all(|name| {
        let mask = status
            .lines()
            .find_map(|line| u64::from_str_radix(line.strip_prefix(name)?.trim(), 16).ok());
        mask.is_some_and(|mask| mask & SIGTERM_BIT == 0)
    })
}

#[cfg(test)]
mod tests {
    use super::is_unhandled;

    #[test]
    fn only_a_signal_with_its_default_effect_is_unhandled() {
        let status = |blocked, caught| format!("SigBlk:\t{blocked}\nSigIgn:\t1000\nSigCgt:\t{caught}\n");
        assert!(is_unhandled(&status("0000", "0442")));
        assert!(!is_unhandled(&status("0000", "4442")));
        assert!(!is_unhandled(&status("4000", "0442")));
        assert!(!is_unhandled(""), "a system without /proc");
    }
}
