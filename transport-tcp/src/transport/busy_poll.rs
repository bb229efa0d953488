//! Keeps a thread awake for a moment after a link has received bytes. Waking an idle processor can take longer than all
//! the rest of a remote call, above all in a virtual machine.

use std::io;
use std::ops::Range;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};

use process_hub_core::id::Addr;
use process_hub_typed::{ConnectError, Connection, Transport};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Wraps a transport or its stream, and keeps polling the stream for the duration `window` after each read. With a
/// window of zero it behaves like `inner`.
#[derive(Debug)]
pub(crate) struct BusyPoll<T> {
    inner: T,
    window: Duration,
    last_read_at: Option<Instant>,
}

impl<T> BusyPoll<T> {
    pub(crate) fn new(inner: T, window: Duration) -> Self {
        Self { inner, window, last_read_at: None }
    }

    fn wrap<S>(&self, Connection { stream, peer, channel }: Connection<S>) -> Connection<BusyPoll<S>> {
        Connection { stream: BusyPoll::new(stream, self.window), peer, channel }
    }
}

impl<T: Transport> Transport for BusyPoll<T> {
    type Stream = BusyPoll<T::Stream>;
    type Incoming = T::Incoming;
    type Listener = T::Listener;

    async fn listen(&self, addr: &Addr) -> io::Result<T::Listener> {
        self.inner.listen(addr).await
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        self.inner.resolve(addr).await
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        Ok(self.wrap(self.inner.connect(addr).await?))
    }

    async fn connect_observed(
        &self,
        addr: &Addr,
        on_accept: &(dyn Fn() + Sync),
    ) -> Result<Connection<Self::Stream>, ConnectError> {
        Ok(self.wrap(self.inner.connect_observed(addr, on_accept).await?))
    }

    async fn establish(&self, incoming: T::Incoming) -> io::Result<Connection<Self::Stream>> {
        Ok(self.wrap(self.inner.establish(incoming).await?))
    }

    fn explain(&self, broken: &io::Error) -> Option<String> {
        self.inner.explain(broken)
    }

    fn certificate_validity(&self) -> Option<Range<SystemTime>> {
        self.inner.certificate_validity()
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for BusyPoll<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let read = Pin::new(&mut self.inner).poll_read(cx, buf);
        if read.is_ready() {
            self.last_read_at = (!self.window.is_zero()).then(Instant::now);
        } else if self.last_read_at.is_some_and(|last| last.elapsed() < self.window) {
            // Ask to be polled again. Unlike `wake_by_ref`, `yield_now` lets tokio run all other tasks and check its
            // sockets first. tokio does not promise that behaviour, so a test checks it. If it changed, bytes would
            // still be read, only later.
            let _ = pin!(tokio::task::yield_now()).poll(cx);
        }

        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for BusyPoll<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Counts how often an idle reader is polled after reading one byte, while another task yields 100 times.
    async fn polls(window: Duration) -> usize {
        let (mut there, here) = tokio::io::duplex(8);
        there.write_all(b"1").await.unwrap();

        let reader = tokio::spawn(async move {
            let mut here = BusyPoll::new(here, window);
            let mut polls = 0;
            here.read_u8().await.unwrap();

            let mut next = pin!(here.read_u8());
            let counted = poll_fn(|cx| {
                polls += 1;
                next.as_mut().poll(cx)
            });
            assert_eq!(counted.await.unwrap(), b'2');

            polls - 1
        });

        for _ in 0..100 {
            tokio::task::yield_now().await;
        }
        there.write_all(b"2").await.unwrap();
        reader.await.unwrap()
    }

    /// Counts the polls that a busy reader needs to see a byte that has arrived. Gives up at 1,000.
    async fn polls_after_arrival() -> usize {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let here = std::net::TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let mut there = listener.accept().unwrap().0;
        let peeker = here.try_clone().unwrap();
        here.set_nonblocking(true).unwrap();

        let mut here = BusyPoll::new(tokio::net::TcpStream::from_std(here).unwrap(), Duration::from_secs(3_600));
        io::Write::write_all(&mut there, b"1").unwrap();
        here.read_u8().await.unwrap();

        let mut next = pin!(here.read_u8());
        let mut polls = 0;
        poll_fn(|cx| {
            let read = next.as_mut().poll(cx);
            if polls == 0 {
                io::Write::write_all(&mut there, b"2").unwrap();
                while peeker.peek(&mut [0]).is_err() {
                    std::thread::yield_now();
                }
            }

            polls += 1;
            if read.is_ready() || polls == 1_000 {
                Poll::Ready(polls - 1)
            } else {
                Poll::Pending
            }
        })
        .await
    }

    #[test]
    fn tokio_checks_its_sockets_between_busy_polls() {
        for mut builder in [tokio::runtime::Builder::new_current_thread(), tokio::runtime::Builder::new_multi_thread()]
        {
            // Turn off tokio's periodic check of its sockets, which would find the byte too.
            let runtime = builder.worker_threads(1).event_interval(u32::MAX).enable_io().build().unwrap();
            let polls = runtime.block_on(runtime.spawn(polls_after_arrival())).unwrap();
            assert!(polls < 10, "{polls}");
        }
    }

    #[tokio::test]
    async fn busy_polling_is_bounded_and_yields() {
        assert_eq!(polls(Duration::ZERO).await, 1);
        assert_eq!(polls(Duration::from_nanos(1)).await, 1);
        assert!(polls(Duration::from_secs(3_600)).await >= 50);
    }
}
