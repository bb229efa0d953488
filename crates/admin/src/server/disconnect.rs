//! Detects that a client has gone while its request waits.
//!
//! A client that has closed its socket looks like a client that has only finished sending and still waits for the
//! answer. The difference shows when the server writes: if the socket is closed, the client's machine resets the
//! connection. Every answer begins with the same bytes, so the server can send those bytes early as a test, without
//! changing the answer.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

/// How every answer begins.
const RESPONSE_PREFIX: &[u8] = b"HTTP/1.";
/// How long a request keeps running after its client's input has ended. Quick requests therefore finish even if the
/// client does not wait for the answer.
const INPUT_END_GRACE: Duration = Duration::from_secs(1);
/// How often to check whether the client has closed its side, while unread input is pending.
const CLIENT_CLOSE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The client of one connection.
pub(crate) struct Client {
    input: OwnedReadHalf,
    answer: Mutex<AnswerProgress>,
    input_ended: Notify,
}

#[derive(Default)]
struct AnswerProgress {
    /// A request is being handled, and its answer has not begun.
    is_due: bool,
    /// hyper may still hold bytes of the previous answer.
    is_unflushed: bool,
    /// How many bytes of the next answer were sent early.
    bytes_sent_early: usize,
}

/// The client's socket, as hyper uses it. When it writes an answer, it skips the leading bytes that were already sent
/// to test whether the client has gone.
pub(crate) struct Socket {
    client: Arc<Client>,
    output: OwnedWriteHalf,
}

impl Client {
    pub(crate) fn of(stream: TcpStream) -> (Arc<Self>, Socket) {
        let (input, output) = stream.into_split();
        let client = Arc::new(Self { input, answer: Mutex::default(), input_ended: Notify::new() });
        (client.clone(), Socket { client, output })
    }

    /// Runs the handler of a request.
    pub(crate) async fn run_handler<T>(&self, handler: impl Future<Output = T>) -> T {
        self.answer().is_due = true;
        let answer = handler.await;
        self.answer().is_due = false;
        answer
    }

    /// Completes once, when the client's input ends. A streaming answer should then write something, because only a
    /// write reveals whether the client has gone.
    pub(crate) async fn input_ended(&self) {
        self.input_ended.notified().await;
    }

    /// Completes when the client has gone. The task that writes to the [`Socket`] must poll this.
    pub(crate) async fn disconnected(&self) {
        while self
            .input
            .ready(Interest::READABLE)
            .await
            .is_ok_and(|ready| !ready.is_read_closed())
        {
            sleep(CLIENT_CLOSE_POLL_INTERVAL).await;
        }
        self.input_ended.notify_one();

        // Send one byte at a time, over several rounds: the client may disconnect later, and a TCP proxy notices a
        // disconnected client only when it writes to that client.
        for round in 0..RESPONSE_PREFIX.len() {
            if timeout(INPUT_END_GRACE * (1 << round), self.input.ready(Interest::ERROR))
                .await
                .is_ok()
            {
                return;
            }

            if self.send_early().is_err_and(|error| error.kind() != ErrorKind::WouldBlock) {
                return;
            }
        }

        let _ = self.input.ready(Interest::ERROR).await;
    }

    fn send_early(&self) -> io::Result<()> {
        let mut answer = self.answer();
        let early_byte = RESPONSE_PREFIX
            .get(answer.bytes_sent_early)
            .filter(|_| answer.is_due && !answer.is_unflushed);
        if let Some(byte) = early_byte {
            answer.bytes_sent_early += self.input.as_ref().try_write(&[*byte])?;
        }

        Ok(())
    }

    fn answer(&self) -> MutexGuard<'_, AnswerProgress> {
        self.answer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let stream: &TcpStream = self.client.input.as_ref();
        loop {
            ready!(stream.poll_read_ready(cx))?;
            match stream.try_read_buf(buf) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                read => return Poll::Ready(read.map(drop)),
            }
        }
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { client, output } = self.get_mut();
        let mut answer = client.answer();
        answer.is_unflushed = true;
        if answer.bytes_sent_early == 0 {
            return Pin::new(output).poll_write_vectored(cx, parts);
        }

        let skipped = answer.bytes_sent_early.min(parts.iter().map(|part| part.len()).sum());
        answer.bytes_sent_early -= skipped;
        Poll::Ready(Ok(skipped))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.client.answer().is_unflushed = false;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.output).poll_shutdown(cx)
    }
}
