//! How many files and connections a node may have open at one time.

use process_hub::LinkLimits;
use process_hub_core::config::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::admin;

/// What a node has open beside its connections: its log, its data, its record, and what its runtime needs.
const BESIDES: usize = 64;

/// Raises the process's own limit to the one that the system sets it. Many systems start a process with 1,024, for programs that could
/// not use more.
pub(crate) fn raise() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // Where that is refused, the former limit holds, and is told of.
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    }
    let needed = needed();
    if let Some(most) = getrlimit(Resource::Nofile).current.filter(|most| *most < needed) {
        tracing::info!(
            most,
            needed,
            "this process may have too few files and connections open for the largest cluster: raise its hard limit (ulimit -Hn, \
             LimitNOFILE=)"
        );
    }
}

/// One connection for each member and each client, and what strangers may take up.
fn needed() -> u64 {
    (limits::MEMBERS + LinkLimits::default().strangers + admin::MAX_CONNECTIONS + BESIDES) as u64
}
