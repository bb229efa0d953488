//! How many files and connections a node may have open at one time.

use std::sync::LazyLock;

use process_hub_admin::__private::LOBBY;
use process_hub_admin::MAX_CONNECTIONS;
use process_hub_core::config::limits;
use process_hub_typed::LinkLimits;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Descriptors that a node needs apart from its connections: for its log, data, flight record and runtime.
const RESERVED_DESCRIPTORS: usize = 64;

/// The limit on open files that this process was started with.
pub(crate) static INHERITED_LIMIT: LazyLock<Rlimit> = LazyLock::new(|| getrlimit(Resource::Nofile));

/// Raises the soft limit on open files to the hard limit. Many systems default to 1,024, for the sake of programs that
/// cannot handle more.
pub(crate) fn raise() {
    let limit = *INHERITED_LIMIT;
    // Try each higher limit until the system accepts one. If it accepts none, the old limit stays, and is logged below
    // if it is too low.
    let _ =
        limits_to_try(limit).find(|current| setrlimit(Resource::Nofile, Rlimit { current: *current, ..limit }).is_ok());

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

/// The number of open descriptors, if the system lists them.
pub(crate) fn open_count() -> Option<usize> {
    let listing = if cfg!(target_os = "macos") { "/dev/fd" } else { "/proc/self/fd" };
    std::fs::read_dir(listing).ok().map(Iterator::count)
}

/// The soft limit on descriptors.
pub(crate) fn soft_limit() -> u64 {
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

/// The soft limits to try, highest first; `None` means unlimited. The hard limit alone is not enough, because macOS
/// reports it as unlimited but refuses a soft limit above `kern.maxfilesperproc` (10,240 in older releases).
fn limits_to_try(limit: Rlimit) -> impl Iterator<Item = Option<u64>> {
    let [current, maximum] = [limit.current, limit.maximum].map(|limit| limit.unwrap_or(u64::MAX));
    let lower = [1 << 20, 1 << 16, 10_240, 4_096]
        .into_iter()
        .filter(move |lower| *lower < maximum)
        .map(Some);
    [limit.maximum]
        .into_iter()
        .chain(lower)
        .filter(move |higher| higher.unwrap_or(u64::MAX) > current)
}

/// The descriptors that the largest cluster needs: one per member, unauthenticated connection and admin client, plus
/// `RESERVED_DESCRIPTORS`.
fn needed() -> u64 {
    (limits::MEMBERS + LinkLimits::default().strangers + MAX_CONNECTIONS + LOBBY + RESERVED_DESCRIPTORS) as u64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lower_limits_are_tried_after_the_hard_one() {
        let tried = |current, maximum| Vec::from_iter(limits_to_try(Rlimit { current, maximum }));
        assert_eq!(tried(Some(256), None), [None, Some(1 << 20), Some(1 << 16), Some(10_240), Some(4_096)]);
        assert_eq!(tried(Some(5_000), Some(20_000)), [Some(20_000), Some(10_240)]);
        assert_eq!((tried(Some(1_024), Some(1_024)), tried(None, None)), (vec![], vec![]));
    }
}
