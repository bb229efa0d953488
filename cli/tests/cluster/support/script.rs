//! A shell script that nodes run as a program, and the processes that it leaves.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{until, when};

/// An executable script in a directory of its own. Dropping it kills the processes that it has left.
pub(crate) struct Script {
    dir: TempDir,
    pub(crate) path: String,
    /// `LOG=FILE`. Pass it to the script as a variable, which also marks its processes.
    pub(crate) variable: String,
}

/// A live process of a script, or its keeper.
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) is_keeper: bool,
    pub(crate) token: String,
}

impl Script {
    pub(crate) fn new(body: &str) -> Script {
        let dir = tempfile::tempdir().unwrap();
        let (path, variable) =
            (format!("{}/worker", dir.path().display()), format!("LOG={}/log", dir.path().display()));
        fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        Script { dir, path, variable }
    }

    /// Writes a node's configuration that allows the script as `worker`, with `more` in its table. Returns its path.
    pub(crate) fn config(&self, more: &str) -> String {
        let (path, log) = (format!("{}.toml", self.path), self.dir.path().join("log"));
        let table = format!("[programs.worker]\ncommand = [{:?}]\nenv = {{ LOG = {log:?} }}\n{more}\n", self.path);
        fs::write(&path, format!("[hub]\nfirst_start = true\n{table}")).unwrap();
        path
    }

    /// A unique name for the script's node. Nodes of other tests with the same name would share its lock files.
    pub(crate) fn node_name(&self) -> String {
        format!("n{}", self.dir.path().file_name().unwrap().display())
    }

    /// The lines that the script has written to `$LOG`.
    pub(crate) fn log(&self) -> Vec<String> {
        fs::read_to_string(self.dir.path().join("log")).unwrap_or_default().lines().map(str::to_owned).collect()
    }

    /// Waits until `$LOG` has this many lines.
    pub(crate) fn await_lines(&self, count: usize) -> Vec<String> {
        until("the script logs", || when(self.log().len() >= count, ()).map_err(|()| self.log()));
        self.log()
    }

    pub(crate) fn processes(&self) -> Vec<Process> {
        let process = |entry: fs::DirEntry| {
            let pid = Pid::from_raw(entry.file_name().to_str()?.parse().ok()?)?;
            let variables = fs::read_to_string(entry.path().join("environ")).ok()?;
            variables.split('\0').find(|variable| *variable == self.variable)?;
            let token = variables.split('\0').find_map(|variable| variable.strip_prefix("PROCESS_HUB_TOKEN="))?;
            let is_keeper = fs::read(entry.path().join("cmdline")).ok()? == b"ph-keeper\0";
            Some(Process { pid, is_keeper, token: token.to_owned() })
        };
        fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
    }

    /// Waits until no process of the script and no keeper is left.
    pub(crate) fn await_gone(&self) {
        until("all processes end", || Some(self.processes()).filter(|left| !left.is_empty()).map_or(Ok(()), Err));
    }
}

impl Drop for Script {
    fn drop(&mut self) {
        for process in self.processes() {
            let _ = kill_process(process.pid, Signal::KILL);
        }
    }
}
