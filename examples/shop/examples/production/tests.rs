//! Runs the example's `main` in a process of its own, which is a second run of this test program.

#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Lines, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

use process_hub::client::Client;
use process_hub::prelude::*;
use process_hub::tcp::TlsFiles;
use rcgen::string::Ia5String;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
use shop::kinds::Item;

/// This variable is set in the process that runs `main`.
const IS_SERVICE: &str = "PRODUCTION_TEST_IS_SERVICE";
const CLUSTER: &str = "drill";
const OLD_COOKIE: &str = "0123456789abcdef0123456789abcdef";
const ADMIN_TOKEN: &str = "for-operators-for-operators-for-operators";
const GATEWAY_TOKEN: &str = "for-the-web-tier-for-the-web-tier";

#[test]
fn the_service_leaves_and_returns_with_its_state() {
    if std::env::var_os(IS_SERVICE).is_some() {
        super::main().unwrap()
    } else {
        serve_twice()
    }
}

#[tokio::main(flavor = "current_thread")]
async fn serve_twice() {
    let dir = tempfile::tempdir().unwrap();
    write_files(dir.path());

    let service = Service::start(dir.path(), None);
    assert_eq!(service.add("first").await, 3);
    assert!(service.metrics(GATEWAY_TOKEN).starts_with("HTTP/1.1 401"));
    assert!(service.metrics(ADMIN_TOKEN).contains("process_hub_declared_children"));
    service.terminate();

    let service = Service::start(dir.path(), None);
    assert_eq!((service.add("first").await, service.add("second").await), (3, 6));
    service.terminate();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_with_two_cookies_joins_a_node_that_has_only_the_old_one() {
    let dir = tempfile::tempdir().unwrap();
    write_files(dir.path());
    fs::write(dir.path().join("cookie"), format!("fedcba9876543210fedcba9876543210\r\n{OLD_COOKIE}\r\n")).unwrap();
    let peer = Node::builder("n2")
        .cluster(CLUSTER)
        .cookie(OLD_COOKIE)
        .tls(TlsFiles::in_dir(dir.path().join("n2")));
    let peer = peer.start().await.unwrap();

    let _service = Service::start(dir.path(), Some(peer.listens_at().as_str()));
    let joined = async {
        while peer.members().iter().all(|info| info.member.node.as_str() != "n1") {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(120), joined).await.unwrap();
}

fn write_files(dir: &Path) {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);

    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    for node in ["n1", "n2"] {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        let name = Ia5String::try_from(format!("processhub://{CLUSTER}/{node}")).unwrap();
        params.subject_alt_names = vec![SanType::URI(name)];

        let dir = dir.join(node);
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("node.pem"), params.signed_by(&key, &authority).unwrap().pem()).unwrap();
        fs::write(dir.join("node.key"), key.serialize_pem()).unwrap();
        fs::write(dir.join("authority.pem"), authority.pem()).unwrap();
    }

    let gateway = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    for (name, text) in [
        ("gateway.pem", gateway.cert.pem()),
        ("gateway.key", gateway.signing_key.serialize_pem()),
        ("cookie", format!("{OLD_COOKIE}\n")),
        ("token", format!("{ADMIN_TOKEN}\n")),
        ("gateway-token", format!("{GATEWAY_TOKEN}\n")),
        ("store", "sqlite:items.db\n".to_owned()),
    ] {
        fs::write(dir.join(name), text).unwrap();
    }
}

struct Service<'a> {
    dir: &'a Path,
    process: Child,
    /// Stays open, because the process prints again when it ends.
    output: Lines<BufReader<ChildStdout>>,
    admin: String,
    gateway: String,
}

impl<'a> Service<'a> {
    fn start(dir: &'a Path, peer: Option<&str>) -> Self {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--nocapture", "the_service_leaves"])
            .current_dir(dir)
            .env(IS_SERVICE, "1");
        command
            .env("NAME", "n1")
            .env("CLUSTER", CLUSTER)
            .env_remove("JOIN")
            .envs(peer.map(|peer| ("JOIN", peer)));
        command.envs(["LISTEN", "ADMIN", "GATEWAY"].map(|name| (name, "127.0.0.1:0")));
        command.stdout(Stdio::piped()).stderr(File::create(dir.join("log")).unwrap());

        let mut process = command.spawn().unwrap();
        let output = BufReader::new(process.stdout.take().unwrap()).lines();
        let mut service = Self { dir, process, output, admin: String::new(), gateway: String::new() };
        let line = service
            .output
            .by_ref()
            .map(Result::unwrap)
            .find(|line| line.contains("admin="))
            .unwrap();

        let (admin, gateway) = line.split_once("admin=").unwrap().1.split_once(" gateway=").unwrap();
        service.admin = admin.to_owned();
        service.gateway = gateway.to_owned();
        service
    }

    /// Adds three units under `key`, and returns the stock.
    async fn add(&self, key: &str) -> u64 {
        let client = Client::new([format!("https://{}", self.gateway)], GATEWAY_TOKEN).unwrap();
        let client = client
            .with_authorities(&fs::read(self.dir.join("gateway.pem")).unwrap())
            .unwrap();
        let tea = client.child("item", "tea");
        let more = Item { stock: 3, cents: 250 };

        // On a starved machine, the service may need longer than the client's timeout.
        for _ in 0..4 {
            match tea.call_once::<Result<Item, String>>(key, "add", &more).await {
                Ok(item) => return item.unwrap().stock,
                Err(error) => eprintln!("{error}"),
            }
        }
        panic!("the gateway does not answer");
    }

    fn metrics(&self, token: &str) -> String {
        let mut stream = TcpStream::connect(&self.admin).unwrap();
        let mut answer = String::new();
        let head = format!("host: localhost\r\nauthorization: Bearer {token}\r\nconnection: close\r\n");
        stream
            .write_all(format!("GET /metrics HTTP/1.1\r\n{head}\r\n").as_bytes())
            .unwrap();
        stream.read_to_string(&mut answer).unwrap();
        answer
    }

    fn terminate(mut self) {
        assert!(
            Command::new("sh")
                .args(["-c", &format!("kill {}", self.process.id())])
                .status()
                .unwrap()
                .success()
        );
        assert!(self.process.wait().unwrap().success());
    }
}

impl Drop for Service<'_> {
    /// The test runner shows the log only after a failure.
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        eprintln!("{}", fs::read_to_string(self.dir.join("log")).unwrap_or_default());
    }
}
