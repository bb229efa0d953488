//! Tests clusters that use TLS, and the rejection of nodes without a valid certificate.

#[path = "../../../fuzz/bodies/cert_identity.rs"]
mod cert_identity;

use std::time::Duration;

use process_hub_core::config::HubConfig;
use process_hub_tcp::{Tls, TlsFiles, Tokio};
use process_hub_typed::conformance;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use tokio_rustls::rustls::crypto::CryptoProvider;

use crate::support::certificates::Certificates;
use crate::support::cluster::{add, agreed, meet, sees, start_counters};
use crate::support::process::{Node, run};
use crate::support::{until, when};

fn secured(certificates: &Certificates, name: &str, args: &[&str]) -> Node {
    Node::start(name, &[args, &["--tls", &certificates.make(name)]].concat())
}

fn wait_for_log(node: &Node, words: &str) {
    until(&format!("{} says {words:?}", node.name), || {
        when(node.log().iter().any(|line| line.contains(words)), node.log())
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn tls_conforms() -> Result<(), conformance::Violations> {
    let certificates = Certificates::new();
    let transport = |name| {
        let identity = format!("processhub://default/{name}").parse().unwrap();
        (Tls::new(TlsFiles::in_dir(certificates.make(name)), identity).unwrap(), "127.0.0.1:0")
    };
    conformance::run(Tokio::current(), tokio::time::sleep, transport).await
}

#[test]
fn tls_cluster_survives_a_node_loss() {
    let certificates = Certificates::new();
    let n1 = secured(&certificates, "n1", &[]);
    let join = ["--join", n1.listen.as_str()];
    let n2 = secured(&certificates, "n2", &join);
    let n3 = secured(&certificates, "n3", &join);
    meet(&[&n1, &n2, &n3]);
    start_counters(&n2, "c", 60);
    agreed(&[&n1, &n2, &n3], 60);

    for child in 0..60 {
        add(&n1, &format!("c{child}"), 1);
    }
    n3.kill();
    meet(&[&n1, &n2]);
    agreed(&[&n1, &n2], 60);
}

/// The program installs `ring`, and this process installs nothing.
#[test]
fn a_node_with_the_default_provider_shares_a_hub_with_the_program() {
    let certificates = Certificates::new();
    let n1 = secured(&certificates, "n1", &[]);

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let builder = process_hub_tcp::Node::builder("n2")
        .listen("127.0.0.1:0")
        .join([n1.listen.clone()]);
    let builder = builder.weight(0).tls(TlsFiles::in_dir(certificates.make("n2")));
    let (_n2, hub) = runtime.block_on(async {
        let node = builder.start().await.unwrap();
        let hub = node.hub(HubConfig::new("demo".parse().unwrap())).start().await.unwrap();
        hub.ready().await.unwrap();
        (node, hub)
    });

    sees(&n1, &["n1", "n2"]);
    start_counters(&n1, "d", 60);
    until("n2 has all rows", || {
        let known = (0..60).filter(|number| hub.child(&format!("d{number}").parse().unwrap()).lookup().is_some());
        let count = known.count();
        when(count == 60, count)
    });
    assert!(CryptoProvider::get_default().is_none());
}

#[test]
fn a_hanging_seed_extends_the_search_with_and_without_tls() {
    // The kernel accepts connections for a process that never does.
    let certificates = Certificates::new();
    let seed = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let seed = seed.local_addr().unwrap().to_string();
    for node in [secured(&certificates, "n1", &["--join", &seed]), Node::start("n2", &["--join", &seed])] {
        wait_for_log(&node, "the connection stays silent");
        wait_for_log(&node, "doubt=Silence");
    }
}

#[test]
fn nodes_without_trusted_certificates_are_rejected() {
    let certificates = Certificates::new();
    let n1 = secured(&certificates, "n1", &[]);
    let join = ["--join", n1.listen.as_str()];
    let open = Node::start("open", &join);
    wait_for_log(&open, "speaks TLS");

    // n2 uses TLS and also dials the plaintext node.
    let n2 = secured(&certificates, "n2", &[&join[..], &["--join", &open.listen]].concat());
    meet(&[&n1, &n2]);

    let stranger = certificates.sign("stranger", "another");
    let stranger = Node::start("stranger", &[&join[..], &["--tls", &stranger]].concat());
    wait_for_log(&stranger, "another authority has signed the certificate");
    wait_for_log(&n1, "a node from there was rejected");
    wait_for_log(&n2, &format!("cannot be joined addr={}", open.listen));

    for (node, names) in [(&open, &["open"][..]), (&stranger, &["stranger"]), (&n1, &["n1", "n2"])] {
        sees(node, names);
    }
}

/// In TLS 1.3 the client finishes its handshake before the server checks the client's certificate. The client must
/// still report the rejection.
#[test]
fn node_logs_rejection_of_its_certificate() {
    let certificates = Certificates::new();
    let n1 = secured(&certificates, "n1", &[]);
    let dir = certificates.sign("n2", "another");
    // n2 trusts both authorities, but n1 trusts only its own.
    let ours = std::fs::read_to_string(certificates.make("n3") + "/authority.pem").unwrap();
    let theirs = std::fs::read_to_string(format!("{dir}/authority.pem")).unwrap();
    std::fs::write(format!("{dir}/authority.pem"), ours + &theirs).unwrap();

    let n2 = Node::start("n2", &["--join", &n1.listen, "--tls", &dir]);
    wait_for_log(&n2, "the other side does not take this node's certificate");
}

/// Whether `openssl` is OpenSSL 3 or later. Apple's is LibreSSL, which lacks Ed25519 and `-traditional`.
fn has_openssl() -> bool {
    let version = std::process::Command::new("openssl").arg("version").output();
    version.is_ok_and(|version| version.stdout.starts_with(b"OpenSSL ") && !version.stdout.starts_with(b"OpenSSL 1."))
}

fn openssl(args: &[&str]) {
    let output = std::process::Command::new("openssl").args(args).output().unwrap();
    assert!(output.status.success(), "openssl {args:?}: {}", String::from_utf8_lossy(&output.stderr));
}

/// Covers each key format that `openssl` writes. cert-manager uses the same format as `genrsa -traditional`.
#[test]
fn authorities_made_by_openssl_work() {
    if !has_openssl() {
        println!("skipped: there is no OpenSSL 3");
        return;
    }

    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name).to_str().unwrap().to_owned();
    let forms: [(&str, &[&str]); 5] = [
        ("PRIVATE KEY", &["genpkey", "-algorithm", "ED25519"]),
        ("RSA PRIVATE KEY", &["genrsa", "-traditional"]),
        ("EC PRIVATE KEY", &["ecparam", "-name", "prime256v1", "-genkey"]),
        ("EC PRIVATE KEY", &["ecparam", "-name", "secp384r1", "-genkey", "-noout"]),
        ("EC PRIVATE KEY", &["ecparam", "-name", "secp521r1", "-genkey", "-noout"]),
    ];

    for (number, (label, make)) in forms.into_iter().enumerate() {
        let authority = at(&number.to_string());
        std::fs::create_dir(&authority).unwrap();
        let [key, certificate] = ["key", "pem"].map(|end| format!("{authority}/authority.{end}"));
        openssl(&[make, &["-out", &key]].concat());
        assert!(std::fs::read_to_string(&key).unwrap().contains(&format!("BEGIN {label}")));

        openssl(&["req", "-x509", "-new", "-key", &key, "-subj", "/CN=ours", "-days", "30", "-out", &certificate]);
        let made = run(&["certificate", "--name", "n1", "--authority", &authority, "--out", &at("n1")]);
        let printed = String::from_utf8_lossy(&made.stderr);
        if make.contains(&"secp521r1") {
            assert!(made.status.code() == Some(2) && printed.contains("P-256, P-384 or Ed25519"), "{printed}");
        } else {
            assert!(made.status.success(), "{make:?}: {printed}");
        }
    }
}

/// The certificate authority's directory may already exist and contain other files, as a mounted volume does.
#[test]
fn authority_can_use_an_existing_directory() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("README"), "ours").unwrap();

    let authority = dir.path().to_str().unwrap();
    let out = dir.path().join("n1");
    let args = ["certificate", "--name", "n1", "--authority", authority, "--new-authority", "--out"];
    let made = run(&[&args[..], &[out.to_str().unwrap()]].concat());
    assert!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));

    // A certificate authority that lacks one of its two files must never be overwritten.
    std::fs::remove_file(dir.path().join("authority.pem")).unwrap();

    let key = std::fs::read(dir.path().join("authority.key")).unwrap();
    let made = run(&[&args[..], &[out.to_str().unwrap()]].concat());
    assert!(String::from_utf8_lossy(&made.stderr).contains("needs two files"));
    assert_eq!(std::fs::read(dir.path().join("authority.key")).unwrap(), key);
}

#[test]
fn certificates_and_authority_reload_at_runtime() {
    let certificates = Certificates::new();
    let n1 = secured(&certificates, "n1", &[]);
    let join = ["--join", n1.listen.as_str()];

    // The node detects new certificates by modification time, so make sure that the time differs.
    std::thread::sleep(Duration::from_millis(20));
    certificates.sign("n1", "next");

    let n2 = Node::start("n2", &[&join[..], &["--tls", &certificates.sign("n2", "next")]].concat());
    meet(&[&n1, &n2]);
    wait_for_log(&n1, "were reloaded");
}

#[test]
fn invalid_tls_files_prevent_startup() {
    let certificates = Certificates::new();
    let n1 = certificates.make("n1");
    let n2 = certificates.make("n2");

    let fails = |dir: &str, words: &[&str]| {
        let output = run(&["node", "--name", "n1", "--admin", "off", "--listen", "127.0.0.1:0", "--tls", dir]);
        let printed = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{printed}");
        for word in words {
            assert!(printed.contains(word), "{printed:?} lacks {word:?}");
        }
    };

    fails("/does/not/exist", &["/does/not/exist", "process-hub certificate"]);
    fails(&n2, &["node.pem", "processhub://default/n1"]);
    std::fs::copy(format!("{n2}/node.key"), format!("{n1}/node.key")).unwrap();
    fails(&n1, &["node.pem", "key"]);
    std::fs::write(format!("{n1}/authority.pem"), "nothing").unwrap();
    fails(&n1, &["authority.pem", "no certificate"]);

    let none = run(&["certificate", "--name", "n1", "--authority", "/does/not/exist"]);
    assert!(String::from_utf8_lossy(&none.stderr).contains("--new-authority"));
}

/// Concurrent `certificate --new-authority` commands must share one authority, without losing or exposing its key.
#[test]
fn concurrent_commands_create_one_authority() {
    let certificates = Certificates::new();
    let names = ["n1", "n2", "n3", "n4", "n5", "n6"];
    let made = std::thread::scope(|scope| {
        let makers = names.map(|name| scope.spawn(|| certificates.make(name)));
        makers.map(|maker| maker.join().unwrap())
    });
    let authorities = made.map(|dir| std::fs::read_to_string(format!("{dir}/authority.pem")).unwrap());
    assert!(
        authorities
            .iter()
            .all(|text| *text == authorities[0] && !text.contains("PRIVATE"))
    );
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::with_cases(1_000) })]

    #[test]
    fn any_node_name_fits_a_certificate(
        text in "(processhub://)?(%[0-9a-fA-F]{2}|.){0,12}/?.{0,12}",
        flips in proptest::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 0..4),
    ) {
        cert_identity::run(text.as_bytes());
        let mut certificate = include_bytes!("../../../fuzz/seeds/cert_identity/certificate").to_vec();
        for (at, to) in flips {
            let at = at.index(certificate.len());
            certificate[at] = to;
        }
        cert_identity::run(&certificate);
    }
}
