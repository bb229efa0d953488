//! Finds and signals the processes of a program, also those that have left its process group.

use std::collections::BTreeSet;
use std::fs;

use rustix::process::{Pid, Signal, kill_process};

/// A process, as `/proc/PID/stat` describes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Process {
    pid: i32,
    parent: i32,
    group: i32,
    session: i32,
    is_zombie: bool,
}

impl Process {
    fn parse(stat: &str) -> Option<Self> {
        // Split at the last `)`, because the process name, which is in parentheses, may contain any character.
        let pid = stat.split_once(' ')?.0;
        let rest = stat.rsplit_once(')')?.1;
        let [state, parent, group, session, ..] = rest.split_whitespace().take(4).collect::<Vec<_>>()[..] else {
            return None;
        };
        let pid = pid.parse().ok()?;
        let parent = parent.parse().ok()?;
        let session = session.parse().ok()?;
        Some(Self { pid, parent, group: group.parse().ok()?, session, is_zombie: state == "Z" })
    }
}

/// Kills all descendants of the process `keeper`, but not `keeper` itself. Returns how many of them were still alive.
pub(crate) fn kill_descendants(keeper: Pid) -> usize {
    signal_descendants(keeper, None, &[Signal::KILL])
}

/// Like [`kill_descendants`], but sends `signals`, and skips the process group `except`.
pub(super) fn signal_descendants(keeper: Pid, except: Option<Pid>, signals: &[Signal]) -> usize {
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let numbered = entries.filter(|entry| entry.file_name().as_encoded_bytes().iter().all(u8::is_ascii_digit));
    let stats = numbered.filter_map(|entry| fs::read(entry.path().join("stat")).ok());
    let all = stats
        .filter_map(|stat| Process::parse(&String::from_utf8_lossy(&stat)))
        .collect();
    let mut found = descendants(keeper.as_raw_pid(), all);
    found.retain(|process| Some(process.group) != except.map(Pid::as_raw_pid));

    // Signal zombies too, because a live process whose main thread has ended also appears as a zombie.
    for pid in found.iter().filter_map(|process| Pid::from_raw(process.pid)) {
        // Ignore errors: the process may have ended since it was listed.
        for signal in signals {
            _ = kill_process(pid, *signal);
        }
    }

    found.iter().filter(|process| !process.is_zombie).count()
}

/// Selects the descendants of `keeper` from the processes in `rest`. Members of its session count too: if the keeper
/// has died, its descendants have other parents, but most are still in that session.
fn descendants(keeper: i32, mut rest: Vec<Process>) -> Vec<Process> {
    rest.retain(|process| process.pid != keeper);
    let mut found = Vec::new();
    let mut parents = BTreeSet::from([keeper]);
    while !parents.is_empty() {
        let is_below = |process: &mut Process| process.session == keeper || parents.contains(&process.parent);
        let children: Vec<_> = rest.extract_if(.., is_below).collect();
        parents = children.iter().map(|process| process.pid).collect();
        found.extend(children);
    }

    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_cannot_forge_fields() {
        let process = Process::parse("7 (a) Z 1 1 1 (b) S 5 7 4 0 -1");
        assert_eq!(process, Some(Process { pid: 7, parent: 5, group: 7, session: 4, is_zombie: false }));
        assert_eq!(Process::parse("7 (a) S 5"), None);
    }

    #[test]
    fn descendants_and_orphans_are_found() {
        // The rows (pid, parent, session) are, in order: the node, its keeper, the program, a daemon, the daemon's
        // child, an orphan, and another keeper's program.
        let all = [(2, 1, 2), (10, 2, 10), (11, 10, 10), (12, 10, 12), (3, 12, 12), (14, 1, 10), (21, 20, 20)];
        let all = all.map(|(pid, parent, session)| Process { pid, parent, group: pid, session, is_zombie: false });
        let found: Vec<_> = descendants(10, all.to_vec()).iter().map(|process| process.pid).collect();
        assert_eq!(found, [11, 12, 14, 3]);
    }
}
