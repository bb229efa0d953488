//! A whole roll is forced on through an outage of the database, without regard to readiness.

use std::thread;
use std::time::{Duration, Instant};

use rustix::process::Signal;

use super::bank::run_if_asked;
use super::database::{Database, PASSWORD};
use super::{Branch, OPENING_BALANCE};

const NODES: usize = 3;
/// The accounts that get casts throughout.
const PAYEES: usize = 600;
const OUTAGE: Duration = Duration::from_secs(120);

/// `CHILDREN_PER_NODE` sets the size.
fn accounts() -> usize {
    NODES * std::env::var("CHILDREN_PER_NODE").map_or(400, |count| count.parse().unwrap())
}

#[derive(Clone, Copy, Debug)]
enum Outage {
    Stopped,
    Frozen,
    /// The new release has a wrong password, and the operator rolls back.
    WrongPassword,
}

struct Cluster {
    database: Database,
    migration: &'static str,
    /// The oldest comes first.
    branches: Vec<Branch>,
    /// For each payee, the casts that were confirmed.
    confirmed: Vec<u64>,
    rounds: u64,
    /// The last words of each node that has not exited with 0.
    failed_leaves: Vec<String>,
}

impl Cluster {
    fn new(migration: &'static str) -> Self {
        let mut cluster = Self {
            database: Database::new(),
            migration,
            branches: Vec::new(),
            confirmed: vec![0; PAYEES],
            rounds: 0,
            failed_leaves: Vec::new(),
        };
        for number in 1..=NODES {
            cluster.add(&format!("n{number}"), PASSWORD);
        }

        cluster.branches[0].open_accounts(accounts(), 100);
        cluster
    }

    fn add(&mut self, name: &str, password: &str) {
        let address = self.database.address.to_string();
        let flags = ["--migration", self.migration, "--database", &address, "--password", password];
        let branch = match self.branches.last() {
            Some(last) => last.join(name, self.branches.len() + 1, &flags),
            None => Branch::start(name, &flags),
        };
        self.branches.push(branch);
    }

    fn pay(&mut self) {
        let answer = self.branches[0].post(&format!("/pay/{PAYEES}"));
        let answers: Vec<bool> = serde_json::from_value(answer).unwrap();
        for (confirmed, is_confirmed) in self.confirmed.iter_mut().zip(answers) {
            *confirmed += u64::from(is_confirmed);
        }
        self.rounds += 1;
    }

    /// Replaces the oldest node. `meanwhile` runs once that node has its signal.
    fn replace_node(&mut self, password: &str, meanwhile: impl FnOnce(&Database)) {
        let leaver = self.branches.remove(0);
        let name = leaver.node.name.clone();
        let began = Instant::now();
        leaver.terminate();
        meanwhile(&self.database);

        self.pay();
        let (status, log) = leaver.node.ended();
        let account = log.iter().rfind(|line| line.contains("keepers="));
        eprintln!("{name} has left within {:.1?}: {account:?}", began.elapsed());
        if !status.success() {
            self.failed_leaves.push(log[log.len() - 2..].join("\n"));
        }

        self.add(&name, password);
        self.pay();
    }

    fn assert_nothing_lost(&self) {
        let balances = self.branches[0].balances(accounts());
        let lost_states = balances.iter().filter(|it| **it < OPENING_BALANCE).count();
        assert_eq!(lost_states, 0, "{:#?}", self.failed_leaves);

        // A cast that has timed out may have arrived.
        for (number, (balance, confirmed)) in balances.iter().zip(&self.confirmed).enumerate() {
            let handled = balance - OPENING_BALANCE;
            assert!((*confirmed..=self.rounds).contains(&handled), "a{number} has {handled} of {confirmed} casts");
        }

        let confirmed: u64 = self.confirmed.iter().sum();
        let sent = self.rounds * PAYEES as u64;
        eprintln!("{} states are kept, and all {confirmed} confirmed casts of {sent}", balances.len());
        assert!(confirmed > sent / 2);
        assert_eq!(self.failed_leaves, [""; 0]);
    }
}

fn roll_through(outage: Outage, migration: &'static str) {
    let mut cluster = Cluster::new(migration);
    let password = if matches!(outage, Outage::WrongPassword) { "wrong" } else { PASSWORD };

    let ends_at = Instant::now() + OUTAGE;
    cluster.replace_node(password, |database| match outage {
        Outage::Stopped => database.stop(),
        Outage::Frozen => database.signal(Signal::STOP),
        Outage::WrongPassword => {}
    });
    for _ in 1..NODES {
        cluster.replace_node(password, |_| {});
    }

    thread::sleep(ends_at.saturating_duration_since(Instant::now()));
    cluster.pay();
    match outage {
        Outage::Stopped => cluster.database.start(),
        Outage::Frozen => cluster.database.signal(Signal::CONT),
        Outage::WrongPassword => (0..NODES).for_each(|_| cluster.replace_node(PASSWORD, |_| {})),
    }
    cluster.assert_nothing_lost();
}

macro_rules! cases {
    ($($name:ident: $outage:ident, $migration:literal;)*) => {
        $(#[test]
        #[ignore = "long"]
        fn $name() {
            run_if_asked();
            roll_through(Outage::$outage, $migration);
        })*
    };
}

cases! {
    a_stopped_database_under_cold_swap: Stopped, "cold:handover";
    a_stopped_database_under_hot_swap: Stopped, "hot:handover";
    a_frozen_database_under_cold_swap: Frozen, "cold:handover";
    a_frozen_database_under_hot_swap: Frozen, "hot:handover";
    a_wrong_password_under_cold_swap: WrongPassword, "cold:handover";
    a_wrong_password_under_hot_swap: WrongPassword, "hot:handover";
}
