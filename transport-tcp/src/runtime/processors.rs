//! How much of the machine's processors this process may use.

use std::thread::available_parallelism;

/// The number of processors that this process may use, in thousandths. A container's limit can be a
/// fraction, such as 0.5 or 1.5.
pub(crate) fn available() -> u32 {
    let allowed = allowed().saturating_mul(1_000);
    #[cfg(target_os = "linux")]
    let allowed = quota::of_this_process().map_or(allowed, |quota| quota.min(allowed));
    allowed.max(1)
}

/// The number of processors that this process may be scheduled on, ignoring any CPU quota.
fn allowed() -> u32 {
    // Prefer the affinity mask: `available_parallelism` applies the quota and rounds it down.
    #[cfg(target_os = "linux")]
    if let Ok(processors) = rustix::thread::sched_getaffinity(None) {
        return processors.count();
    }
    available_parallelism().map_or(1, |count| u32::try_from(count.get()).unwrap_or(u32::MAX))
}

/// CPU quotas from cgroups v1 or v2.
#[cfg(target_os = "linux")]
mod quota {
    use std::fs;
    use std::path::Path;

    /// The lowest limit of all groups that this process is in, in thousandths of a processor.
    pub(super) fn of_this_process() -> Option<u32> {
        of(&fs::read_to_string("/proc/self/cgroup").ok()?, Path::new("/sys/fs/cgroup"))
    }

    /// The lowest quota among `groups`, which has one `HIERARCHY:CONTROLLERS:PATH` per line. `mounted`
    /// is the cgroup mount point.
    fn of(groups: &str, mounted: &Path) -> Option<u32> {
        let limits = groups.lines().filter_map(|group| {
            let (controllers, path) = group.split_once(':')?.1.split_once(':')?;
            let root = match controllers {
                "" => mounted.to_owned(),
                some if some.split(',').any(|controller| controller == "cpu") => {
                    [some, "cpu"].iter().map(|name| mounted.join(name)).find(|dir| dir.is_dir())?
                }
                _ => return None,
            };

            // Check all ancestors too: a container sees its own group as the root, and `path` may exist
            // only on the host.
            let group = root.join(path.trim_start_matches('/'));
            group
                .ancestors()
                .take_while(|dir| dir.starts_with(&root))
                .filter_map(limit)
                .min()
        });

        limits.min()
    }

    /// The quota of one cgroup in thousandths of a processor, if it has one.
    fn limit(group: &Path) -> Option<u32> {
        let read = |file| fs::read_to_string(group.join(file)).ok();
        let text = read("cpu.max").or_else(|| Some(read("cpu.cfs_quota_us")? + " " + &read("cpu.cfs_period_us")?))?;
        // An unlimited quota is `max` or -1. Neither parses as a `u64`, so both give `None`.
        let mut numbers = text.split_whitespace().map(str::parse::<u64>);
        let (Some(Ok(quota)), Some(Ok(period @ 1..))) = (numbers.next(), numbers.next()) else { return None };
        Some(u32::try_from(quota.saturating_mul(1_000) / period).unwrap_or(u32::MAX))
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn lowest_ancestor_quota_applies() {
            let dir = tempfile::tempdir().unwrap();
            let write = |group: &str, file: &str, text: &str| {
                let group = dir.path().join(group);
                fs::create_dir_all(&group).unwrap();
                fs::write(group.join(file), text).unwrap();
            };

            let of = |groups| of(groups, dir.path());
            write("pods/a/b", "cpu.max", "max 100000\n");
            write("pods/a", "cpu.max", "150000 100000\n");
            write("pods", "cpu.max", "400000 100000\n");
            assert_eq!(of("0::/pods/a/b\n"), Some(1_500));
            assert_eq!(of("0::/pods\n"), Some(4_000));
            assert_eq!(of("0::/\n"), None);

            // cgroups v1, with the group mounted as the root, as in a container.
            write("cpu,cpuacct", "cpu.cfs_quota_us", "50000\n");
            write("cpu,cpuacct", "cpu.cfs_period_us", "100000\n");
            assert_eq!(of("7:memory:/x\n4:cpu,cpuacct:/docker/0123\n"), Some(500));

            write("cpu,cpuacct", "cpu.cfs_quota_us", "-1\n");
            assert_eq!(of("4:cpu,cpuacct:/docker/0123\n0::/\n"), None);
        }
    }
}
