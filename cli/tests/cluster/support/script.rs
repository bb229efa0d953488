//! Creates shell scripts for nodes to run as children, and finds the processes that such a script has started.

use std::fs;
use std::os::unix::fs::PermissionsExt;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::{until, when};

/// An executable script in a temporary directory. Dropping it kills any of the script's processes that still run.
pub(crate) struct Script {
    dir: TempDir,
    pub(crate) path: String,
    /// The environment variable `LOG=FILE`, which must be passed to the script. It names the script's log file, and
    /// also identifies the script's processes.
    pub(crate) variable: String,
}

/// A running process of a script, or the script's keeper (the helper process that watches it for the node).
#[derive(Debug)]
pub(crate) struct Process {
    pub(crate) pid: Pid,
    pub(crate) is_keeper: bool,
    pub(crate) token: String,
}

impl Script {
    pub(crate) fn new(body: &str) -> Script {
        let dir = tempfile::tempdir().unwrap();
        let path = format!("{}/worker", dir.path().display());
        let variable = format!("LOG={}/log", dir.path().display());
        fs::write(&path, format!("#!/bin/sh\n{body}\n")).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
        Script { dir, path, variable }
    }

    /// Writes a node configuration file that allows the script to run as the program `worker`, with `more` appended to
    /// the TOML table `programs.worker`. Returns the file's path.
    pub(crate) fn config(&self, more: &str) -> String {
        let path = format!("{}.toml", self.path);
        let log = self.dir.path().join("log");
        let table = format!("[programs.worker]\ncommand = [{:?}]\nenv = {{ LOG = {log:?} }}\n{more}\n", self.path);
        fs::write(&path, format!("[hub]\nfirst_start = true\n{table}")).unwrap();
        path
    }

    /// A unique name for the node that runs the script. If a node of another test had the same name, the two would
    /// share lock files.
    pub(crate) fn node_name(&self) -> String {
        format!("n{}", self.dir.path().file_name().unwrap().display())
    }

    /// The lines that the script has written to `$LOG`.
    pub(crate) fn log(&self) -> Vec<String> {
        fs::read_to_string(self.dir.path().join("log"))
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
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

            let token = variables
                .split('\0')
                .find_map(|variable| variable.strip_prefix("PROCESS_HUB_TOKEN="))?;
            let is_keeper = fs::read(entry.path().join("cmdline")).ok()? == b"ph-keeper\0";
            Some(Process { pid, is_keeper, token: token.to_owned() })
        };

        fs::read_dir("/proc").unwrap().flatten().filter_map(process).collect()
    }

    /// Waits until all processes of the script have ended, including the keepers that watch them.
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
