//! The servers of `.ci/servers`, and further ones for tests that stop or change a server.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU16, Ordering};

use crate::support::{server, until};

/// Runs SQL with psql, and returns its output.
pub(super) fn sql(url: &str, statement: &str) -> String {
    let done = Command::new("psql")
        .args([url, "-qXAtv", "ON_ERROR_STOP=1", "-c", statement])
        .output()
        .unwrap();
    assert!(done.status.success(), "{statement}: {}", String::from_utf8_lossy(&done.stderr));
    String::from_utf8(done.stdout).unwrap().trim().to_owned()
}

/// The URL of an empty database.
pub(super) fn database(name: &str) -> Option<String> {
    let server = server("TEST_POSTGRES", "PostgreSQL")?;
    sql(&format!("{server}/postgres"), &format!("DROP DATABASE IF EXISTS {name} WITH (FORCE)"));
    sql(&format!("{server}/postgres"), &format!("CREATE DATABASE {name}"));
    Some(format!("{server}/{name}"))
}

/// The URL of the same database through PgBouncer.
pub(super) fn pooled(url: &str) -> String {
    url.replace(&variable("TEST_POSTGRES"), &variable("TEST_POSTGRES_POOLER"))
}

pub(super) fn variable(name: &str) -> String {
    std::env::var(name).unwrap()
}

pub(super) fn close_connections(url: &str) {
    sql(
        url,
        "SELECT pg_terminate_backend(pid, 5000) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()",
    );
}

/// A transaction that stays open until it is dropped.
pub(super) struct Transaction(Child);

impl Transaction {
    pub(super) fn begin(url: &str, statement: &str) -> Self {
        let mut psql = Command::new("psql");
        psql.args([url, "-qXAtv", "ON_ERROR_STOP=1"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());

        let mut open = Self(psql.spawn().unwrap());
        writeln!(open.0.stdin.as_mut().unwrap(), "BEGIN; {statement}; SELECT 'begun';").unwrap();
        assert!(
            BufReader::new(open.0.stdout.as_mut().unwrap())
                .lines()
                .any(|line| line.unwrap() == "begun")
        );

        open
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        // Waiting closes psql's input, which ends it.
        let _ = self.0.wait();
    }
}

/// A server or a pooler that belongs to one test.
pub(super) struct Server {
    pub(super) port: u16,
}

impl Server {
    /// Picks a port that neither the system nor `.ci/servers` hands out, so that it is still free after a restart.
    fn new() -> Self {
        static TAKEN: AtomicU16 = AtomicU16::new(0);
        let first = 10_000 + (std::process::id() % 90) as u16 * 100;
        let mut ports = std::iter::repeat_with(|| first + TAKEN.fetch_add(1, Ordering::Relaxed));
        Self {
            port: ports.find(|port| TcpListener::bind(("127.0.0.1", *port)).is_ok()).unwrap(),
        }
    }

    pub(super) fn primary() -> Option<Self> {
        server("TEST_SERVERS", "PostgreSQL")?;
        let primary = Self::new();
        primary.script("primary", &[&primary.port.to_string()]);
        Some(primary)
    }

    /// Starts a standby, and waits until commits wait for it.
    pub(super) async fn synchronous_standby(&self) -> Self {
        let standby = Self::new();
        self.set("synchronous_standby_names", "*");
        standby.follow(self).await;
        standby
    }

    /// Replaces this server with a synchronous standby of `primary`.
    pub(super) async fn follow(&self, primary: &Self) {
        self.script("standby", &[&self.port.to_string(), &primary.port.to_string()]);
        let count = "SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'";
        until("the standby is synchronous", async || sql(&primary.url(), count) == "1").await;
    }

    pub(super) fn pooler(&self) -> Self {
        let pooler = Self::new();
        pooler.script("pooler", &[&pooler.port.to_string(), &self.port.to_string()]);
        pooler
    }

    pub(super) fn url(&self) -> String {
        format!("postgres://test:only-for-tests@127.0.0.1:{}/postgres", self.port)
    }

    pub(super) fn set(&self, setting: &str, value: &str) {
        sql(&self.url(), &format!("ALTER SYSTEM SET {setting} = '{value}'"));
        sql(&self.url(), "SELECT pg_reload_conf()");
    }

    /// Runs `pg_ctl`.
    pub(super) fn ctl(&self, arguments: &str) {
        self.script("ctl", &arguments.split(' ').collect::<Vec<_>>());
    }

    /// Restarts a primary as a standby that follows no server.
    pub(super) fn demote(&self) {
        std::fs::write(format!("{}/{}/standby.signal", variable("TEST_SERVERS"), self.port), "").unwrap();
        self.ctl("restart --mode fast");
    }

    fn command(&self, action: &str) -> Command {
        let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/../../.ci/postgres"));
        command.args([action, &self.port.to_string()]);
        command
    }

    fn script(&self, action: &str, arguments: &[&str]) {
        assert!(self.command(action).args(arguments).status().unwrap().success(), "{action} {arguments:?}");
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.command("stop").status();
    }
}
