//! The service of `docs/durable/durable.md`, as a process.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use process_hub::client::Client;

const TOKEN: &str = "a-token-of-more-than-thirty-two-bytes";

/// Dropping it kills the process.
struct Service(Child);

impl Service {
    fn start(dir: &Path) -> (Self, Client) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_carts"));
        command
            .arg("127.0.0.1:0")
            .env("TOKEN", TOKEN)
            .current_dir(dir)
            .stdout(Stdio::piped());

        let mut service = Self(command.spawn().unwrap());
        let url = BufReader::new(service.0.stdout.take().unwrap())
            .lines()
            .next()
            .unwrap()
            .unwrap();
        (service, Client::new([url], TOKEN).unwrap())
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn the_manual_prints_the_whole_service_in_fifty_lines() {
    let (_, code) = include_str!("../src/bin/carts.rs").split_once("\n\n").unwrap();
    assert!(include_str!("../../../../docs/durable/durable.md").contains(code), "the page differs from carts.rs");
    assert!(code.lines().count() <= 50);
}

#[cfg(unix)]
#[test]
fn sigterm_is_no_crash() {
    let dir = tempfile::tempdir().unwrap();
    let (mut service, _) = Service::start(dir.path());
    let kill = format!("kill -TERM {}", service.0.id());
    assert!(Command::new("sh").args(["-c", &kill]).status().unwrap().success());
    assert_eq!(service.0.wait().unwrap().code(), Some(0));
}

#[tokio::test]
async fn items_and_keys_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let (service, client) = Service::start(dir.path());
    assert_eq!(
        client
            .child("cart", "ann")
            .call_once::<usize>("k1", "add", &"tea")
            .await
            .unwrap(),
        1
    );
    drop(service);

    let (_service, client) = Service::start(dir.path());
    let cart = client.child("cart", "ann");
    assert_eq!(cart.call_once::<usize>("k2", "add", &"jam").await.unwrap(), 2);
    assert_eq!(cart.call_once::<usize>("k1", "add", &"tea").await.unwrap(), 1);
    assert_eq!(cart.query::<Vec<String>>("items", &()).await.unwrap(), ["tea", "jam"]);
}
