//! A program that uses rustls beside our feature `tls`. `.ci/own-rustls` builds and runs it. The argument is a directory
//! with the certificates of n1 and n2.

use std::path::Path;
use std::time::Duration;

use process_hub::prelude::*;
use process_hub::tcp::TlsFiles;
use rustls::crypto::CryptoProvider;
use rustls::{ClientConfig, RootCertStore};

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// Starts two nodes, and waits until they have met over TLS.
async fn meet(dir: &Path) -> Outcome {
    let builder = |name: &str| {
        let files = TlsFiles::in_dir(dir.join(name));
        Node::builder(name).cookie("the cookie of two nodes on loopback").tls(files)
    };
    let n1 = builder("n1").start().await?;
    let n2 = builder("n2").join([n1.advertises().to_string()]).start().await?;

    while n2.members().len() < 2 {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    n1.shutdown().await;
    n2.shutdown().await;
    Ok(())
}

#[tokio::main]
async fn main() -> Outcome {
    let dir = std::env::args().nth(1).ok_or("name a directory")?;
    meet(dir.as_ref()).await?;
    assert!(CryptoProvider::get_default().is_none(), "the nodes have taken the program's choice");

    // Clients of Redis and WebSockets make this call. It panics unless rustls has exactly one provider.
    let _ = ClientConfig::builder().with_root_certificates(RootCertStore::empty());

    // These nodes take the program's provider.
    meet(dir.as_ref()).await?;
    println!("the nodes and the program's own rustls both work");
    Ok(())
}
