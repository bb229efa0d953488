//! Calls every method of `process_hub_tcp::admin`. The file `commands.txt` covers the routes.

use std::net::SocketAddr;
use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use process_hub_tcp::admin::{Admin, AdminError, AdminServer, Probes};
use process_hub_tcp::kinds::{Counter, CounterMessage, Echo};
use promise_4e9edfe::Outcome;
use promise_4e9edfe::driver::hub_config;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::common::builder;

const TOKEN: &str = "a-token-that-is-longer-than-thirty-two-bytes";

/// Sends a GET request, and checks the status and a part of the response.
async fn expect(addr: SocketAddr, path: &str, headers: &str, status: u16, part: &str) -> Outcome {
    let (mut socket, mut response) = (TcpStream::connect(addr).await?, String::new());
    socket
        .write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n").as_bytes())
        .await?;
    socket.read_to_string(&mut response).await?;
    assert!(response.starts_with(&format!("HTTP/1.1 {status}")) && response.contains(part), "{path}: {response}");
    Ok(())
}

#[tokio::main]
pub(crate) async fn run() -> Outcome {
    let node = builder("n1").start().await?;
    let hub = node.hub(hub_config()).child::<Counter>().child::<Echo>().start().await?;
    hub.ready().await?;
    assert_eq!(
        hub.get_or_start::<Counter>("c", Some(1))
            .await?
            .call(CounterMessage::Add(2))
            .await?
            .value,
        3
    );

    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let addr = listener.local_addr()?;
    let admin = Admin::new(node.clone())
        .token(TOKEN)
        .hosts(["admin.test"])
        .metrics(|| "promises 1\n".to_owned());
    let probes: Arc<Probes> = admin.probes();
    let server: AdminServer = admin.serve(listener)?;
    let trusted = format!("host: admin.test\r\nauthorization: Bearer {TOKEN}");
    expect(addr, "/v1/members", "host: localhost", 401, "unauthorized").await?;
    expect(addr, "/v1/hubs/promises/children/c", &trusted, 200, "\"counter\"").await?;
    expect(addr, "/metrics", &trusted, 200, "promises 1").await?;
    expect(addr, "/v1/ready", &trusted, 200, "n1").await?;
    assert!(probes.leave(), "readiness was polled");
    expect(addr, "/v1/ready", &trusted, 503, "leaving").await?;
    probes.stay();
    expect(addr, "/v1/ready", &trusted, 200, "n1").await?;
    server.stop().await;

    assert!(matches!(Admin::new(node.clone()).router::<()>(), Err(AdminError::TokenNeeded)));
    let routes = Admin::new(node.clone()).without_token().router()?;
    let app: Router = Router::new().route("/mine", get(|| async { "custom" })).merge(routes);
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let addr = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, app).into_future());
    expect(addr, "/mine", "host: localhost", 200, "custom").await?;
    expect(addr, "/v1/hubs", "host: localhost", 200, "promises").await?;
    node.shutdown().await;
    Ok(())
}
