//! Shared test helpers: node processes, HTTP requests and polling.

pub(crate) mod certificates;
pub(crate) mod cluster;
pub(crate) mod history;
pub(crate) mod http;
pub(crate) mod links;
pub(crate) mod load;
#[cfg(target_os = "linux")]
pub(crate) mod namespaces;
/// The demo's network: a proxy in front of each node, which can cut its links.
#[path = "../../../src/demo/network.rs"]
pub(crate) mod network;
pub(crate) mod ports;
pub(crate) mod process;
pub(crate) mod processes;
#[cfg(target_os = "linux")]
#[allow(dead_code, reason = "each test program uses a part")]
pub(crate) mod script;
pub(crate) mod service;

use std::fmt::Debug;
use std::fs::File;
use std::io::Read;
use std::thread;
use std::time::{Duration, Instant};

use process_hub_codec::__private::user_secrets::UserSecret;

/// The deadline of every wait. Only a failing test reaches it, so it suits a slow and busy machine. To show that a node
/// does not wait for one of its timeouts, set that timeout far beyond this one.
pub(crate) const WAIT_TIMEOUT: Duration = Duration::from_secs(120);

/// Whether tests also assert how long things take. Set `TIME_LIMITS=1` for that, on an idle machine.
#[allow(dead_code, reason = "only the slower test programs use it")]
pub(crate) fn has_time_limits() -> bool {
    std::env::var("TIME_LIMITS").is_ok_and(|value| value == "1")
}

/// The default cookie of the tests' nodes.
#[allow(dead_code, reason = "each test program uses a part")]
pub(crate) fn user_cookie() -> String {
    user_secret(UserSecret::Cookie)
}

/// Makes the secret if no node has yet.
fn user_secret(secret: UserSecret) -> String {
    let mut random = [0; 32];
    File::open("/dev/urandom").unwrap().read_exact(&mut random).unwrap();
    secret.read_or_create(random)
}

/// Polls `look` until it returns `Ok`.
///
/// # Panics If `look` still fails after [`WAIT_TIMEOUT`]. The panic message includes the last error.
pub(crate) fn until<T, E: Debug>(description: &str, mut look: impl FnMut() -> Result<T, E>) -> T {
    let end = Instant::now() + WAIT_TIMEOUT;
    loop {
        match look() {
            Ok(found) => return found,
            Err(lacks) => assert!(Instant::now() < end, "{description}: not within {WAIT_TIMEOUT:?}; last: {lacks:?}"),
        }
        thread::sleep(Duration::from_millis(20));
    }
}

/// Returns `Ok(found)` if `holds`, else `Err(found)`, so that [`until`] can report the last value.
pub(crate) fn when<T>(holds: bool, found: T) -> Result<T, T> {
    if holds { Ok(found) } else { Err(found) }
}

/// The URL of a new PostgreSQL database. Without a server, reports that the test is skipped.
#[allow(dead_code, reason = "only the tests of stores use it")]
pub(crate) fn new_database(name: &str) -> Option<String> {
    let Ok(server) = std::env::var("TEST_POSTGRES") else {
        // Avoid `eprintln!`: the test harness hides its output when the test passes.
        let text = b"SKIPPED: PostgreSQL needs a server; `.ci/run store_processes` starts one\n";
        let _ = std::io::Write::write_all(&mut std::io::stderr(), text);
        return None;
    };

    let args = [&format!("{server}/postgres"), "-qXc", &format!("CREATE DATABASE {name}")];
    assert!(std::process::Command::new("psql").args(args).status().unwrap().success());

    Some(format!("{server}/{name}"))
}
