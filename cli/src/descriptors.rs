//! How many files and connections a node may have open at one time.

use std::sync::LazyLock;

use process_hub_admin::__private::LOBBY;
use process_hub_admin::MAX_CONNECTIONS;
use process_hub_core::config::limits;
use process_hub_typed::LinkLimits;
use rustix::process::{Resource, Rlimit, getrlimit};

/// Descriptors that a node needs apart from its connections: for its log, data, flight record and runtime.
const RESERVED_DESCRIPTORS: usize = 64;

/// The limit on open files that this process was started with.
pub(crate) static INHERITED_LIMIT: LazyLock<Rlimit> = LazyLock::new(|| getrlimit(Resource::Nofile));

/// Raises the soft limit on open files to the hard limit. Many systems default to 1,024, for the sake of programs that
/// cannot handle more.
pub(crate) fn raise() {
    LazyLock::force(&INHERITED_LIMIT);
    // If the system refuses, the old limit stays, and is logged below if it is too low.
    let _ = rlimit::increase_nofile_limit(u64::MAX);

    let most = soft_limit();
    let needed = needed();
    if most < needed {
        tracing::info!(
            most,
            needed,
            "this process may have too few files and connections open for the largest cluster: raise its hard limit (ulimit -Hn, \
             LimitNOFILE=)"
        );
    }
}

/// Warns if the gateway's connections could take the descriptors that the node needs for its peers and its store.
pub(crate) fn warn_if_short_of(connections: usize) {
    let most = soft_limit();
    let needed = needed().saturating_add(connections as u64);
    if most < needed {
        tracing::warn!(most, needed, "the gateway can use up this process's files: lower its `limits.connections`");
    }
}

/// The soft limit on descriptors.
fn soft_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The descriptors that the largest cluster needs: one per member, unauthenticated connection and admin client, plus
/// `RESERVED_DESCRIPTORS`.
fn needed() -> u64 {
    (limits::MEMBERS + LinkLimits::default().strangers + MAX_CONNECTIONS + LOBBY + RESERVED_DESCRIPTORS) as u64
}
