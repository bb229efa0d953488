//! Tests the client commands against an admin API behind a TLS proxy.

use std::sync::Arc;
use std::thread;

use rcgen::generate_simple_self_signed;
use tokio::io::copy_bidirectional;
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::pki_types::PrivateKeyDer;
use tokio_rustls::rustls::{ServerConfig, crypto};

use crate::support::http::bearer;
use crate::support::process::{Node, run_with};

/// Starts a TLS proxy for `node`'s admin API that runs until the process exits. Returns its URL and PEM certificate.
fn proxy(node: &Node) -> (String, String) {
    let own = generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap();
    let key = PrivateKeyDer::try_from(own.signing_key.serialize_der()).unwrap();
    #[expect(deprecated, reason = "the one that has post-quantum key exchange takes a minute of C to build")]
    let config = ServerConfig::builder_with_provider(Arc::new(crypto::ring::default_provider()))
        .with_safe_default_protocol_versions();
    let config = config
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(vec![own.cert.der().clone()], key)
        .unwrap();

    let acceptor = TlsAcceptor::from(Arc::new(config));
    let behind = node.admin.replace("http://", "");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
    let addr = listener.local_addr().unwrap();
    thread::spawn(move || {
        runtime.block_on(async {
            while let Ok((stream, _)) = listener.accept().await {
                // The handshake fails if the client does not trust the certificate.
                let Ok(mut stream) = acceptor.accept(stream).await else { continue };
                let mut node = TcpStream::connect(&behind).await.unwrap();
                let _ = copy_bidirectional(&mut stream, &mut node).await;
            }
        });
    });

    (format!("https://{addr}"), own.cert.pem())
}

#[test]
fn commands_verify_the_proxy_certificate() {
    let node = Node::start("n1", &[]);
    let (url, certificate) = proxy(&node);
    let dir = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| {
        std::fs::write(dir.path().join(name), text).unwrap();
        dir.path().join(name).to_str().unwrap().to_owned()
    };
    let right = write("right.pem", &format!("\u{feff}{certificate}"));
    let plain = write("plain.pem", &certificate);
    let wrong = write("wrong.pem", &generate_simple_self_signed(["127.0.0.1".to_owned()]).unwrap().cert.pem());
    let empty = write("empty.pem", "");
    let token = write("token", bearer().trim_start_matches("Bearer "));
    let members = |admin: &str, args: &[&str], system: &str| {
        let output = run_with(&[&["members", "--admin", admin, "--token-file", &token], args].concat(), |command| {
            command.env("SSL_CERT_FILE", system);
        });
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };

    for (admin, args, system, status, words) in [
        (&url, &["--admin-ca", &right][..], &wrong, 0, "n1"),
        (&url, &[], &plain, 0, "n1"),
        (&url, &[], &wrong, 3, "--admin-ca FILE"),
        (&url, &["--admin-ca", &wrong], &right, 3, "--admin-ca FILE"),
        (&url, &["--admin-ca", &empty], &right, 2, "holds no certificate"),
        (&node.admin, &["--admin-ca", &right], &right, 2, "--admin-ca is for https://"),
        (&node.admin.replace("http:", "https:"), &["--admin-ca", &right], &right, 3, "nodes speak http://"),
    ] {
        let (got, printed) = members(admin, args, system);
        assert!(got == status && printed.contains(words), "{admin} {args:?} ended with {got}: {printed}");
    }
}
