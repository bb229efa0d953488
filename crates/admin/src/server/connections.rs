//! Serves connections, and closes those whose client is idle, slow or gone.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::io;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CONNECTION, HeaderValue};
use axum::middleware::Next;
use axum::response::Response;
use futures_util::future::BoxFuture;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::{GracefulShutdown, Watcher};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tower_http::timeout::{DeadlineBody, TimeoutBody};

use crate::server::slots::{Lobby, OpenConnection};
use crate::shared::api::{ErrorBody, ErrorRow};

/// The timeout for a client's first request, and for a stalled request body or response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection may be idle between requests. This is longer than clients and proxies keep idle connections
/// (Go 90 s, nginx 60 s), because a request that is sent just as the server closes is lost.
pub(crate) const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// The total time allowed for a request body, even if the client keeps sending.
const BODY_DEADLINE: Duration = Duration::from_secs(120);
/// The delay after a failed `accept`: a shortage of descriptors or memory takes time to pass.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

pub(crate) trait Duplex: AsyncRead + AsyncWrite + Send {}
impl<T: AsyncRead + AsyncWrite + Send> Duplex for T {}

pub(crate) type Io = Pin<Box<dyn Duplex>>;
/// Wraps a new connection from this address in TLS, and logs a failure.
pub(crate) type Handshake = Arc<dyn Fn(Io, SocketAddr) -> BoxFuture<'static, io::Result<Io>> + Send + Sync>;

/// How a listener speaks HTTP. The default is plain text, with hyper's limit on a request's head.
#[derive(Clone)]
pub(crate) struct Protocol {
    pub(crate) handshake: Option<Handshake>,
    pub(crate) max_head_bytes: Option<usize>,
    pub(crate) idle: Duration,
}

impl Default for Protocol {
    fn default() -> Self {
        Self { handshake: None, max_head_bytes: None, idle: IDLE_TIMEOUT }
    }
}

/// Serves connections until `stopped` resolves, then finishes the requests in flight.
pub(crate) async fn serve(
    listener: TcpListener,
    router: Router,
    mut lobby: Lobby,
    protocol: Protocol,
    stopped: impl Future<Output = ()>,
) {
    let visits = GracefulShutdown::new();
    let mut stopped = pin!(stopped);
    loop {
        let (stream, visitor) = tokio::select! {
            visitor = accept(&listener, &mut lobby) => visitor,
            () = &mut stopped => break,
        };
        let visit = serve_connection(stream, router.clone(), visitor.clone(), protocol.clone(), visits.watcher());
        tokio::spawn(async move {
            tokio::select! {
                () = visit => {}
                () = visitor.evicted() => {}
            }
        });
    }

    drop(listener);
    visits.shutdown().await;
}

/// Serves one connection.
async fn serve_connection(
    stream: TcpStream,
    router: Router,
    visitor: Arc<OpenConnection>,
    protocol: Protocol,
    shutdown: Watcher,
) {
    let mut socket = TimeoutStream::new(stream);
    socket.set_write_timeout(Some(CLIENT_TIMEOUT));
    let mut socket: Io = Box::pin(socket);

    if let Some(handshake) = protocol.handshake {
        let Ok(Ok(encrypted)) = timeout(CLIENT_TIMEOUT, handshake(socket, visitor.address())).await else {
            return crate::log::debug!("a client's TLS handshake has not been completed");
        };
        socket = encrypted;
    }

    if SystemTime::now() < SystemTime::UNIX_EPOCH {
        let _ = timeout(CLIENT_TIMEOUT, Box::pin(reject_for_unset_clock(socket))).await;
        return;
    }

    let router = TowerToHyperService::new(router);
    let has_asked = AtomicBool::new(false);
    let service = service_fn(|mut request: Request<Incoming>| {
        has_asked.store(true, Ordering::Relaxed);
        request.extensions_mut().insert(visitor.clone());

        let handler = router.call(request);
        let visitor = visitor.clone();
        async move {
            handler.await.map(|mut answer| {
                if !visitor.stays_open() {
                    answer.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                }
                answer
            })
        }
    });

    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(protocol.idle);
    if let Some(bytes) = protocol.max_head_bytes {
        http.max_buf_size(bytes);
    }

    let mut served = pin!(shutdown.watch(http.serve_connection(TokioIo::new(socket), service)));
    let ended = match timeout(CLIENT_TIMEOUT, &mut served).await {
        Err(_) if has_asked.load(Ordering::Relaxed) => served.await,
        Err(_) => Ok(()),
        Ok(ended) => ended,
    };

    // hyper ends the connection, and so cancels its request, when the client's input ends.
    if let Err(error) = ended {
        crate::log::debug!(error = error.to_string(), "an admin API connection timed out or was closed");
    }
}

/// Answers one request with 503 while the clock is before 1970, as on a machine that has not synchronized its time yet.
/// hyper cannot format such a time for the `Date` header.
async fn reject_for_unset_clock(mut client: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let error = ErrorRow {
        // Error `no_clock` (503): the machine's clock is before 1970
        code: "no_clock".to_owned(),
        message: "the clock of this node's machine is before 1970".to_owned(),
        hint: "set the clock; the node keeps running and then answers again".to_owned(),
        child: None,
        may_have_been_handled: None,
    };

    let body = serde_json::to_string(&ErrorBody { error })?;
    let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: application/json";
    let _ = client.read(&mut [0; 16 << 10]).await?;
    client
        .write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes())
        .await?;
    client.shutdown().await
}

/// Applies idle and total timeouts to the request body.
pub(crate) async fn limit_body_time(request: Request, next: Next) -> Response {
    next.run(request.map(|body| Body::new(DeadlineBody::new(BODY_DEADLINE, TimeoutBody::new(CLIENT_TIMEOUT, body)))))
        .await
}

async fn accept(listener: &TcpListener, lobby: &mut Lobby) -> (TcpStream, Arc<OpenConnection>) {
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                // Without `TCP_NODELAY`, responses wait for the client's ACK. Ignore a failure to set the option, since
                // that only adds latency.
                let _ = stream.set_nodelay(true);
                return (stream, lobby.enter(from).await);
            }
            Err(error) => {
                crate::log::debug!(error = error.to_string(), "a client of the admin API could not be accepted");
                tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            }
        }
    }
}

/// A paused clock jumps whenever no task can run. So these tests need sockets that deliver at once, as Linux's loopback does.
#[cfg(all(test, target_os = "linux"))]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use axum::middleware::from_fn;
    use axum::routing::{get, post};
    use tokio::time::Instant;

    use super::*;
    use crate::server::slots::acquire_slot;

    const REQUEST: &str = "GET /hi HTTP/1.1\r\nhost: here\r\n\r\n";

    /// Serves `router`, `/hi` and `/v1/health`. Apart from probes, only one connection is served at a time (see the
    /// module `places`).
    async fn start_server(router: Router) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let router = router
            .route("/hi", get(|| async { "hi" }))
            .route("/v1/health", get(|| async { "ok" }));
        tokio::spawn(serve(
            listener,
            router.layer(from_fn(acquire_slot)),
            Lobby::new(4, 1),
            Protocol::default(),
            std::future::pending(),
        ));

        addr
    }

    /// Connects and sends a request for `path`.
    async fn send_request(addr: SocketAddr, path: &str) -> TcpStream {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client
            .write_all(REQUEST.replace("GET /hi", &format!("GET {path}")).as_bytes())
            .await
            .unwrap();
        client
    }

    /// Sends `request` and returns everything that the server writes until it closes the connection.
    async fn exchange(addr: SocketAddr, request: &str) -> String {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();
        response
    }

    #[tokio::test(start_paused = true)]
    async fn clients_wait_for_a_slot_and_probes_do_not() {
        let addr = start_server(Router::new()).await;
        let mut first = send_request(addr, "/hi").await;
        first.read_u8().await.unwrap();

        let mut next = tokio::spawn(async move { exchange(addr, REQUEST).await });
        assert!(timeout(CLIENT_TIMEOUT / 2, &mut next).await.is_err());
        let probed = exchange(addr, &REQUEST.replace("GET /hi", "GET /v1/health")).await;
        assert!(probed.contains("connection: close") && probed.ends_with("ok") && !next.is_finished(), "{probed}");

        drop(first);
        assert!(next.await.unwrap().ends_with("hi"));
    }

    /// Without a timeout for the request head, a client could send one byte and hold its connection slot forever,
    /// before any token check.
    #[tokio::test(start_paused = true)]
    async fn idle_connections_time_out() {
        let addr = start_server(Router::new()).await;
        for (request, expected_end, after) in
            [("", "", CLIENT_TIMEOUT), ("G", "", CLIENT_TIMEOUT), (REQUEST, "hi", IDLE_TIMEOUT)]
        {
            let began = Instant::now();
            assert!(exchange(addr, request).await.ends_with(expected_end));
            assert!((after..after + CLIENT_TIMEOUT).contains(&began.elapsed()), "{request:?}: {:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn briefly_idle_connections_stay_open() {
        let addr = start_server(Router::new()).await;
        let mut client = TcpStream::connect(addr).await.unwrap();
        for _ in 0..3 {
            client.write_all(REQUEST.as_bytes()).await.unwrap();
            let mut response = [0; 1_024];
            let mut length = 0;
            while !response[..length].ends_with(b"hi") {
                let read = client.read(&mut response[length..]).await.unwrap();
                assert_ne!(read, 0, "the connection was closed");
                length += read;
            }

            // Go's HTTP client keeps an idle connection for this long.
            tokio::time::sleep(Duration::from_secs(90)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn disconnected_clients_free_their_slot() {
        let addr = start_server(Router::new().route("/never", get(std::future::pending::<()>))).await;
        let client = send_request(addr, "/never").await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        drop(client);
        let once = REQUEST.replace("here", "here\r\nconnection: close");
        assert!(timeout(CLIENT_TIMEOUT, exchange(addr, &once)).await.unwrap().ends_with("hi"));
    }

    #[tokio::test]
    async fn unset_clock_gives_503() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        client.write_all(REQUEST.as_bytes()).await.unwrap();
        reject_for_unset_clock(server).await.unwrap();
        let mut response = String::new();
        client.read_to_string(&mut response).await.unwrap();

        let (head, body) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 503 ") && head.ends_with(&format!("content-length: {}", body.len())));
        assert_eq!(serde_json::from_str::<serde_json::Value>(body).unwrap()["error"]["code"], "no_clock");
    }

    /// Without a write timeout, a client could request a large response, never read it, and hold its connection slot
    /// forever.
    #[tokio::test(start_paused = true)]
    async fn stalled_readers_are_disconnected() {
        let addr = start_server(Router::new().route("/all", get(|| async { vec![7; 64 << 20] }))).await;
        let mut idle = send_request(addr, "/all").await;
        idle.read_u8().await.unwrap();

        let once = REQUEST.replace("here", "here\r\nconnection: close");
        assert!(
            timeout(3 * CLIENT_TIMEOUT, exchange(addr, &once))
                .await
                .unwrap()
                .ends_with("hi")
        );

        drop(idle);
    }

    /// Without a timeout for the body, a client could send the request head, never finish the body, and hold its
    /// connection slot forever.
    #[tokio::test(start_paused = true)]
    async fn stalled_request_bodies_time_out() {
        let router = Router::new()
            .route("/echo", post(|body: String| async { body }))
            .layer(from_fn(limit_body_time));
        let addr = start_server(router).await;
        let head = "POST /echo HTTP/1.1\r\nhost: here\r\ncontent-length: 9\r\n\r\nab";
        assert!(exchange(addr, head).await.starts_with("HTTP/1.1 4"));
    }
}
