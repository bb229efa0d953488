//! How many files and connections a node may have open at one time.

use process_hub::LinkLimits;
use process_hub_core::config::limits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::admin;

/// Descriptors that a node needs apart from its connections: for its log, data, flight record and runtime.
const BESIDES: usize = 64;

/// Raises the soft limit on open files to the hard limit. Many systems default to 1,024, for the sake of programs that
/// cannot handle more.
pub(crate) fn raise() {
    let limit = getrlimit(Resource::Nofile);
    if limit.current != limit.maximum {
        // If this fails, the old limit stays, and is logged below if it is too low.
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

/// The descriptors that the largest cluster needs: one per member, unauthenticated connection and admin client, plus
/// `BESIDES`.
fn needed() -> u64 {
    (limits::MEMBERS + LinkLimits::default().strangers + admin::MAX_CONNECTIONS + BESIDES) as u64
}
