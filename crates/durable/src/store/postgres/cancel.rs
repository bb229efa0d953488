//! The request that cancels a connection's statement.
//!
//! The driver would close its socket right after sending it, and PgBouncer then drops the request. So this module has
//! the driver write the request into memory, and sends it as libpq does.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::net::TcpStream;
use tokio_postgres::Client;
use tokio_postgres::tls::{ChannelBinding, TlsConnect, TlsStream};

/// Where a connection leads.
pub(super) enum Endpoint {
    Tcp(SocketAddr),
    /// The path of a Unix socket.
    Socket(String),
}

pub(super) struct Cancellation {
    endpoint: Endpoint,
    /// A length, a code, the process id and a secret, of four bytes each.
    request: [u8; 16],
}

impl Cancellation {
    pub(super) async fn of(client: &Client, endpoint: Endpoint) -> Option<Self> {
        let mut sent = Vec::new();
        client
            .cancel_token()
            .cancel_query_raw(Recorder(&mut sent), Unencrypted)
            .await
            .ok()?;

        Some(Self { endpoint, request: *sent.last_chunk()? })
    }

    /// Whether the client was given this process id at login.
    pub(super) fn names(&self, pid: i32) -> bool {
        self.request[8..12] == pid.to_be_bytes()
    }

    /// Sends the request in the clear. Its secret is valid only for the connection, which must be closed afterwards.
    pub(super) async fn send(&self) -> io::Result<()> {
        match &self.endpoint {
            Endpoint::Tcp(address) => self.send_on(TcpStream::connect(address).await?).await,
            #[cfg(unix)]
            Endpoint::Socket(path) => self.send_on(tokio::net::UnixStream::connect(path).await?).await,
            #[cfg(not(unix))]
            Endpoint::Socket(path) => Err(io::Error::other(path.as_str())),
        }
    }

    async fn send_on(&self, mut stream: impl AsyncRead + AsyncWrite + Unpin) -> io::Result<()> {
        stream.write_all(&self.request).await?;
        // The server answers by closing the socket.
        stream.read(&mut [0]).await.map(drop)
    }
}

/// A stream that keeps all that is written to it, and agrees to TLS.
struct Recorder<'a>(&'a mut Vec<u8>);

struct Unencrypted;

impl<'a> TlsConnect<Recorder<'a>> for Unencrypted {
    type Stream = Recorder<'a>;
    type Error = Infallible;
    type Future = Ready<Result<Recorder<'a>, Infallible>>;

    fn connect(self, stream: Recorder<'a>) -> Self::Future {
        ready(Ok(stream))
    }
}

impl TlsStream for Recorder<'_> {
    fn channel_binding(&self) -> ChannelBinding {
        ChannelBinding::none()
    }
}

impl AsyncRead for Recorder<'_> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut &b"S"[..]).poll_read(context, buffer)
    }
}

impl AsyncWrite for Recorder<'_> {
    fn poll_write(mut self: Pin<&mut Self>, _: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.0.extend(bytes);
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}
