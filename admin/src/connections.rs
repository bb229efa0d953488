//! Limits the number of connections and closes idle ones, so that the node keeps file descriptors for its links.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::Next;
use axum::response::Response;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::server::graceful::GracefulShutdown;
use hyper_util::service::TowerToHyperService;
use process_hub::Peer;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_io_timeout::TimeoutStream;
use tower_http::timeout::{DeadlineBody, TimeoutBody};

use crate::guard::is_loopback;
use crate::shared::api::{ErrorBody, ErrorRow};

/// The number of connections that [`Admin::serve`](crate::Admin::serve) handles at a time. Further clients wait.
pub const MAX_CONNECTIONS: usize = 256;
/// The timeout for a client's first request, and for a stalled request body or response.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(20);
/// How long a connection may be idle between requests. This is longer than clients and proxies keep idle connections
/// (Go 90 s, nginx 60 s), because a request that is sent just as the server closes is lost.
const IDLE: Duration = Duration::from_secs(120);
/// The total time allowed for a request body, even if the client keeps sending.
const BODY_DEADLINE: Duration = Duration::from_secs(120);
/// The maximum number of connections from one client network (see `Peer::network`). Connecting needs no token, so
/// without this limit anyone could take all connections. Loopback is exempt.
const MAX_PER_NETWORK: usize = 32;
/// The delay after a failed `accept`: a shortage of descriptors or memory takes time to pass.
const RETRY: Duration = Duration::from_millis(100);

/// Serves up to `places` connections at a time until `stopped` resolves, then finishes the requests in flight. Further
/// clients wait in the socket's backlog. A remote client that exceeds the limits in `RemoteClients` is dropped.
pub(crate) async fn serve(listener: TcpListener, router: Router, places: usize, stopped: impl Future<Output = ()>) {
    let mut guests = RemoteClients { from: HashMap::new(), most: places.div_ceil(2) };
    let places = Arc::new(Semaphore::new(places));
    let visits = GracefulShutdown::new();
    let mut http = http1::Builder::new();
    // A client may close its side once it has sent its request, and still waits for the answer.
    http.timer(TokioTimer::new()).header_read_timeout(IDLE).half_close(true);
    let mut stopped = pin!(stopped);
    loop {
        let (stream, place) = tokio::select! {
            visitor = accept(&listener, &places, &mut guests) => visitor,
            () = &mut stopped => break,
        };
        if SystemTime::now() < SystemTime::UNIX_EPOCH {
            tokio::spawn(async move {
                let _ = timeout(CLIENT_TIMEOUT, without_a_clock(stream)).await;
                drop(place);
            });
            continue;
        }
        let (router, asked) = (TowerToHyperService::new(router.clone()), Arc::new(AtomicBool::new(false)));
        let has_asked = asked.clone();
        let service = service_fn(move |request| {
            asked.store(true, Ordering::Relaxed);
            router.call(request)
        });
        let mut stream = TimeoutStream::new(stream);
        stream.set_write_timeout(Some(CLIENT_TIMEOUT));
        let visit = visits.watch(http.serve_connection(TokioIo::new(Box::pin(stream)), service));
        tokio::spawn(async move {
            let mut visit = pin!(visit);
            let ended = match timeout(CLIENT_TIMEOUT, &mut visit).await {
                Err(_) if has_asked.load(Ordering::Relaxed) => visit.await,
                Err(_) => Ok(()),
                Ok(ended) => ended,
            };
            if let Err(error) = ended {
                tracing::debug!(%error, "an admin API connection timed out or was closed");
            }
            drop(place);
        });
    }
    drop(listener);
    visits.shutdown().await;
}

/// Answers one request with 503 while the clock is before 1970, as on a machine that has not synchronized its time yet.
/// hyper cannot format such a time for the `Date` header.
async fn without_a_clock(mut client: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
    let error = ErrorRow {
        code: "no_clock".to_owned(),
        message: "the clock of this node's machine is before 1970".to_owned(),
        hint: "set the clock; the node keeps running and then answers again".to_owned(),
        child: None,
        may_have_been_handled: None,
    };
    let body = serde_json::to_string(&ErrorBody { error })?;
    let head = "HTTP/1.1 503 Service Unavailable\r\nconnection: close\r\ncontent-type: application/json";
    let _ = client.read(&mut [0; 16 << 10]).await?;
    client.write_all(format!("{head}\r\ncontent-length: {}\r\n\r\n{body}", body.len()).as_bytes()).await?;
    client.shutdown().await
}

/// Applies idle and total timeouts to the request body.
pub(crate) async fn limit_body_time(request: Request, next: Next) -> Response {
    next.run(request.map(|body| Body::new(DeadlineBody::new(BODY_DEADLINE, TimeoutBody::new(CLIENT_TIMEOUT, body)))))
        .await
}

/// The guards that count an open connection against the total limit and the per-network limit.
type Place = (Option<OwnedSemaphorePermit>, Arc<()>);

async fn accept(listener: &TcpListener, places: &Arc<Semaphore>, guests: &mut RemoteClients) -> (TcpStream, Place) {
    // `acquire_owned` cannot fail: the semaphore is never closed.
    let place = places.clone().acquire_owned().await.ok();
    loop {
        match listener.accept().await {
            Ok((stream, from)) => {
                let Some(guest) = guests.admit(&from) else { continue };
                // Without `TCP_NODELAY`, responses wait for the client's ACK. A failure only adds latency.
                let _ = stream.set_nodelay(true);
                return (stream, (place, guest));
            }
            Err(error) => {
                tracing::debug!(%error, "a client of the admin API could not be accepted");
                tokio::time::sleep(RETRY).await;
            }
        }
    }
}

/// Counts the open connections from other machines.
struct RemoteClients {
    /// One reference count per network. Each connection holds a clone of its network's `Arc`.
    from: HashMap<IpAddr, Arc<()>>,
    /// The limit on all remote connections together. It leaves room for an operator on this machine.
    most: usize,
}

impl RemoteClients {
    fn admit(&mut self, from: &SocketAddr) -> Option<Arc<()>> {
        if is_loopback(from) {
            return Some(Arc::default());
        }
        self.from.retain(|_, here| Arc::strong_count(here) > 1);
        let all: usize = self.from.values().map(|here| Arc::strong_count(here) - 1).sum();
        let here = self.from.entry(Peer::network(from.ip())).or_default();
        (all < self.most && Arc::strong_count(here) <= MAX_PER_NETWORK).then(|| here.clone())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use axum::middleware::from_fn;
    use axum::routing::{get, post};
    use tokio::time::Instant;

    use super::*;

    const ASKS: &str = "GET / HTTP/1.1\r\nhost: here\r\n\r\n";

    async fn serving(places: usize) -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        tokio::spawn(serve(listener, Router::new().route("/", get(|| async { "hi" })), places, std::future::pending()));
        addr
    }

    /// Sends `says` and returns everything that the server writes until it closes the connection.
    async fn told(addr: SocketAddr, says: &str) -> String {
        let mut client = TcpStream::connect(addr).await.unwrap();
        client.write_all(says.as_bytes()).await.unwrap();
        let mut told = String::new();
        client.read_to_string(&mut told).await.unwrap();
        told
    }

    #[tokio::test(start_paused = true)]
    async fn clients_wait_for_a_free_slot() {
        let addr = serving(1).await;
        let first = TcpStream::connect(addr).await.unwrap();
        let mut next = tokio::spawn(async move { told(addr, ASKS).await });
        assert!(timeout(CLIENT_TIMEOUT / 2, &mut next).await.is_err());
        drop(first);
        assert!(next.await.unwrap().ends_with("hi"));
    }

    /// Without a limit on all remote clients together, a few addresses could take all connection slots, even without a
    /// token.
    #[test]
    fn remote_clients_leave_room_for_loopback() {
        let mut guests = RemoteClients { from: HashMap::new(), most: 3 };
        let mut admit = |from: &str| guests.admit(&SocketAddr::new(from.parse().unwrap(), 1));
        let here: Vec<_> = (0..5).filter_map(|host| admit(&format!("10.0.0.{host}"))).collect();
        assert_eq!(here.len(), 3);
        assert!(admit("127.0.0.1").is_some());
        drop(here);
        assert!(admit("10.0.0.9").is_some());
    }

    /// Without a limit per network, one address could take all connection slots, even without a token.
    #[test]
    fn connections_per_network_are_limited() {
        let mut guests = RemoteClients { from: HashMap::new(), most: 100 };
        let mut admit = |from: &str| guests.admit(&SocketAddr::new(from.parse().unwrap(), 1));
        let here: Vec<_> = (0..40).filter_map(|host| admit(&format!("2001:db8::{host}"))).collect();
        let local: Vec<_> = (0..40).filter_map(|_| admit("::1")).collect();
        assert_eq!((here.len(), local.len()), (MAX_PER_NETWORK, 40));
        assert!(admit("2001:db8:0:1::").is_some() && admit("10.0.0.1").is_some());
        drop(here);
        assert!(admit("2001:db8::").is_some());
    }

    /// Without a timeout for the request head, a client could send one byte and hold its connection slot forever,
    /// before any token check.
    #[tokio::test(start_paused = true)]
    async fn idle_connections_time_out() {
        let addr = serving(2).await;
        for (says, is_told, after) in [("", "", CLIENT_TIMEOUT), ("G", "", CLIENT_TIMEOUT), (ASKS, "hi", IDLE)] {
            let began = Instant::now();
            assert!(told(addr, says).await.ends_with(is_told));
            assert!((after..after + CLIENT_TIMEOUT).contains(&began.elapsed()), "{says:?}: {:?}", began.elapsed());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn briefly_idle_connections_stay_open() {
        let addr = serving(1).await;
        let mut client = TcpStream::connect(addr).await.unwrap();
        for _ in 0..3 {
            client.write_all(ASKS.as_bytes()).await.unwrap();
            let mut told = [0; 1_024];
            let mut length = 0;
            while !told[..length].ends_with(b"hi") {
                let read = client.read(&mut told[length..]).await.unwrap();
                assert_ne!(read, 0, "the connection was closed");
                length += read;
            }
            // Go's HTTP client keeps an idle connection for this long.
            tokio::time::sleep(Duration::from_secs(90)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn half_closed_clients_get_a_response() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let slow = || async {
            tokio::time::sleep(Duration::from_secs(2)).await;
            "done"
        };
        tokio::spawn(serve(listener, Router::new().route("/", get(slow)), 1, std::future::pending()));
        let mut client = TcpStream::connect(addr).await.unwrap();
        client.write_all(ASKS.as_bytes()).await.unwrap();
        client.shutdown().await.unwrap();
        let mut told = String::new();
        client.read_to_string(&mut told).await.unwrap();
        assert!(told.ends_with("done"), "{told:?}");
    }

    #[tokio::test]
    async fn unset_clock_gives_503() {
        let (mut client, server) = tokio::io::duplex(1 << 10);
        client.write_all(ASKS.as_bytes()).await.unwrap();
        without_a_clock(server).await.unwrap();
        let mut told = String::new();
        client.read_to_string(&mut told).await.unwrap();
        let (head, body) = told.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 503 ") && head.ends_with(&format!("content-length: {}", body.len())));
        assert_eq!(serde_json::from_str::<serde_json::Value>(body).unwrap()["error"]["code"], "no_clock");
    }

    /// Without a write timeout, a client could request a large response, never read it, and hold its connection slot
    /// forever.
    #[tokio::test(start_paused = true)]
    async fn stalled_readers_are_disconnected() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let router =
            Router::new().route("/", get(|| async { "hi" })).route("/all", get(|| async { vec![7; 64 << 20] }));
        tokio::spawn(serve(listener, router, 1, std::future::pending()));
        let mut idle = TcpStream::connect(addr).await.unwrap();
        idle.write_all(ASKS.replace("GET /", "GET /all").as_bytes()).await.unwrap();
        let once = ASKS.replace("here", "here\r\nconnection: close");
        assert!(timeout(3 * CLIENT_TIMEOUT, told(addr, &once)).await.unwrap().ends_with("hi"));
        drop(idle);
    }

    /// Without a timeout for the body, a client could send the request head, never finish the body, and hold its
    /// connection slot forever.
    #[tokio::test(start_paused = true)]
    async fn stalled_request_bodies_time_out() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap();
        let router = Router::new().route("/", post(|body: String| async { body })).layer(from_fn(limit_body_time));
        tokio::spawn(serve(listener, router, 1, std::future::pending()));
        let head = "POST / HTTP/1.1\r\nhost: here\r\ncontent-length: 9\r\n\r\nab";
        assert!(told(addr, head).await.starts_with("HTTP/1.1 4"));
    }
}
