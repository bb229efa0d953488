//! Runs the conformance test on tokio and on smol, and shows that it catches broken runtimes and transports.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

mod broken;
mod callers;
mod on_smol;
mod sockets;
mod warnings;

use process_hub_tcp::{Tcp, Tokio};
use process_hub_typed::conformance::{self, Violations};

#[tokio::test(flavor = "multi_thread")]
async fn tokio_and_tcp_conform() -> Result<(), Violations> {
    // Spawned, to show that the test can run on any thread.
    tokio::spawn(conformance::run_with_threads(
        Tokio::current(),
        tokio::time::sleep,
        |_| (Tcp, "127.0.0.1:0"),
        std::thread::spawn,
    ))
    .await
    .unwrap()
}

#[tokio::test]
async fn tokio_conforms_with_one_thread() -> Result<(), Violations> {
    conformance::run_with_threads(Tokio::current(), tokio::time::sleep, |_| (Tcp, "127.0.0.1:0"), std::thread::spawn)
        .await
}

#[test]
fn smol_conforms() -> Result<(), Violations> {
    smol::block_on(conformance::run_with_threads(
        on_smol::Smol::new(),
        smol::Timer::after,
        |_| (on_smol::SmolTcp, "127.0.0.1:0"),
        std::thread::spawn,
    ))
}
