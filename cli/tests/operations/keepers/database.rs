//! A PostgreSQL server of one test, which `.ci/postgres` runs. That needs PostgreSQL's programs in `PATH`.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use super::pool::Pool;
use crate::support::ports;

pub(super) const PASSWORD: &str = "only-for-tests";
const SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.ci/postgres");

/// Dropping it stops the server.
pub(super) struct Database {
    directory: TempDir,
    pub(super) address: SocketAddr,
}

impl Database {
    pub(super) fn new() -> Self {
        let database = Self { directory: TempDir::new().unwrap(), address: ports::closed() };
        database.script(&["prepare"]);
        let rules = "host all all 127.0.0.1/32 password\n";
        fs::write(database.directory.path().join("empty/pg_hba.conf"), rules).unwrap();
        database.script(&["primary", "main", &database.address.port().to_string()]);

        let pool = Pool::new(&database.address.to_string(), PASSWORD);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime
            .block_on(pool.execute("CREATE UNLOGGED TABLE claims (child text, node text)"))
            .unwrap();
        database
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(SCRIPT);
        command.args(arguments).env("TEST_SERVERS", self.directory.path());
        command
    }

    fn script(&self, arguments: &[&str]) {
        assert!(self.command(arguments).status().unwrap().success(), "{arguments:?}");
    }

    pub(super) fn stop(&self) {
        self.script(&["ctl", "main", "stop", "--mode", "fast"]);
    }

    pub(super) fn start(&self) {
        self.script(&["ctl", "main", "start"]);
    }

    /// Signals each process of the server. The first comes first, so that it starts no further one after `SIGSTOP`.
    pub(super) fn signal(&self, signal: Signal) {
        let Ok(file) = fs::read_to_string(self.directory.path().join("main/postmaster.pid")) else { return };
        let first = file.lines().next().unwrap();

        // A backend may have ended meanwhile.
        let send = |process: &str| _ = kill_process(Pid::from_raw(process.parse().unwrap()).unwrap(), signal);
        send(first);

        let backends = fs::read_to_string(format!("/proc/{first}/task/{first}/children")).unwrap();
        backends.split_whitespace().for_each(send);
    }
}

impl Drop for Database {
    fn drop(&mut self) {
        self.signal(Signal::CONT);
        let _ = self.command(&["stop-all"]).status();
    }
}
