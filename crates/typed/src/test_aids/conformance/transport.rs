//! The duties of a [`Transport`]. The second node's transport dials the first node's.

use std::io::ErrorKind;
use std::pin::pin;
use std::task::{Context, Waker};
use std::time::Duration;

use futures_util::future::{try_join, try_join_all};
use process_hub_core::id::Addr;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

use super::{DutyError, DutyResult, DutyRunner, NODES, Timer, ensure};
use crate::links::transport::{ConnectError, Connection, Listener, Transport};
use crate::runtime::wait::unless;

pub(super) async fn check<T: Transport>(suite: &mut DutyRunner, [(host, addr), (dialler, _)]: [(T, Addr); 2]) {
    let net = &Network { host, dialler, addr, timer: suite.timer.clone() };
    // All other tests listen and connect.
    let rule = "a connection to a listener's `local_addr` must open, and deliver flushed bytes";
    let connects = suite.check_duty("connect", rule, async { net.pair().await.map(drop) }).await;
    if !connects {
        return;
    }

    let rule = "a dropped listener must free its address";
    let listens_again = suite.check_duty("listen_again", rule, net.listen_again()).await;
    if !listens_again {
        return;
    }

    suite
        .check_duty("address_in_use", "`listen` must fail at an address in use", net.address_in_use())
        .await;
    suite
        .check_duty("resolve", "`resolve` must find a listener's address", net.resolve())
        .await;

    suite
        .check_duty("refusal", "a dial without a listener must be `Refused` or `Unreachable`", net.refusal())
        .await;
    suite
        .check_duty("many_streams", "simultaneous connections must all open, and stay apart", net.many_streams())
        .await;

    suite
        .check_duty("order", "a stream must deliver all bytes in order, both ways at once", net.order())
        .await;
    suite
        .check_duty("read_waker", "a read must wake the task that polled the stream last", net.read_waker())
        .await;

    suite
        .check_duty("close", "the peer must read a closed stream's last bytes, and then its end", net.close())
        .await;
    suite
        .check_duty("drop", "the peer's read must end when a stream is dropped", net.dropped())
        .await;

    let rule = "both ends must have one `exporter`, unique unless zero, and `certified` must name the peer";
    suite.check_duty("channel", rule, net.channel()).await;
}

struct Network<T> {
    host: T,
    dialler: T,
    addr: Addr,
    timer: Timer,
}

/// The dialling and the accepting end of a connection.
type Pair<T> = (Connection<<T as Transport>::Stream>, Connection<<T as Transport>::Stream>);

impl<T: Transport> Network<T> {
    async fn listen(&self, addr: &Addr) -> DutyResult<T::Listener> {
        self.host
            .listen(addr)
            .await
            .map_err(|error| DutyError(format!("listening at {addr} failed: {error}")))
    }

    /// Opens a stream, and waits for the echo of `hello`. The dialler speaks first, as a node does.
    async fn dial(&self, addr: &Addr, hello: u8) -> DutyResult<Connection<T::Stream>> {
        let dialled = self.dialler.connect(addr).await;
        let mut dialled = dialled.map_err(|error| DutyError(format!("dialling {addr} failed: {error}")))?;
        dialled.stream.write_u8(hello).await?;
        dialled.stream.flush().await?;

        let echo = dialled.stream.read_u8().await?;
        ensure(echo == hello, format_args!("the byte {hello} came back as {echo}"))?;
        Ok(dialled)
    }

    async fn answer(&self, listener: &mut T::Listener) -> DutyResult<Connection<T::Stream>> {
        let (incoming, _) = listener.accept().await?;
        let mut accepted = self.host.establish(incoming).await?;
        let hello = accepted.stream.read_u8().await?;
        accepted.stream.write_u8(hello).await?;
        accepted.stream.flush().await?;
        Ok(accepted)
    }

    /// A new connection, and its listener, on which the connection may depend.
    async fn pair(&self) -> DutyResult<(Pair<T>, T::Listener)> {
        let mut listener = self.listen(&self.addr).await?;
        let pair = try_join(self.dial(&listener.local_addr(), 1), self.answer(&mut listener)).await?;
        Ok((pair, listener))
    }

    async fn listen_again(&self) -> DutyResult {
        let ((dialled, accepted), listener) = self.pair().await?;
        let addr = listener.local_addr();
        // The accepting end closes first, which under TCP leaves its address in TIME-WAIT.
        drop((accepted, listener, dialled));
        let mut listener = self.listen(&addr).await?;
        try_join(self.dial(&addr, 2), self.answer(&mut listener)).await.map(drop)
    }

    async fn address_in_use(&self) -> DutyResult {
        let listener = self.listen(&self.addr).await?;
        let addr = listener.local_addr();
        let second = self.dialler.listen(&addr).await;
        ensure(second.is_err(), format_args!("two nodes listen at {addr}"))
    }

    async fn resolve(&self) -> DutyResult {
        let mut listener = self.listen(&self.addr).await?;
        let found = self.dialler.resolve(&listener.local_addr()).await?;
        let addr = found.first().ok_or("it found none")?;
        try_join(self.dial(addr, 3), self.answer(&mut listener)).await.map(drop)
    }

    async fn refusal(&self) -> DutyResult {
        let addr = self.listen(&self.addr).await?.local_addr();
        // A node counts a dial that gets no answer as `Unreachable`.
        match unless(self.timer.sleep(Duration::from_secs(5)), self.dialler.connect(&addr)).await {
            Err(()) | Ok(Err(ConnectError::Refused | ConnectError::Unreachable)) => Ok(()),
            Ok(Err(other)) => Err(format_args!("it gave `Other`: {other}").into()),
            Ok(Ok(_)) => Err("it has succeeded".into()),
        }
    }

    async fn many_streams(&self) -> DutyResult {
        const STREAMS: u8 = 8;

        let mut listener = self.listen(&self.addr).await?;
        let addr = listener.local_addr();
        let answers = async {
            let mut open = Vec::new();
            for _ in 0..STREAMS {
                open.push(self.answer(&mut listener).await?);
            }
            Ok(open)
        };

        try_join(try_join_all((0..STREAMS).map(|hello| self.dial(&addr, hello))), answers)
            .await
            .map(drop)
    }

    async fn order(&self) -> DutyResult {
        // More than the sockets' buffers take, so that writes are partial and have to wait.
        const LEN: usize = 4 << 20;

        let ((dialled, accepted), _listener) = self.pair().await?;
        let there = pattern(251, LEN);
        let back = pattern(241, LEN);
        try_join(exchange(dialled.stream, &there, &back), exchange(accepted.stream, &back, &there))
            .await
            .map(drop)
    }

    async fn read_waker(&self) -> DutyResult {
        let ((mut dialled, mut accepted), _listener) = self.pair().await?;
        let is_pending = pin!(accepted.stream.read_u8())
            .poll(&mut Context::from_waker(Waker::noop()))
            .is_pending();
        ensure(is_pending, "a read has ended although nothing was written")?;

        let write = async {
            self.timer.sleep(Duration::from_millis(20)).await;
            dialled.stream.write_u8(4).await?;
            dialled.stream.flush().await
        };
        try_join(accepted.stream.read_u8(), write).await?;
        Ok(())
    }

    async fn close(&self) -> DutyResult {
        let ((Connection { mut stream, .. }, mut accepted), _listener) = self.pair().await?;
        let last = pattern(251, 64 << 10);
        let write = async {
            send(&mut stream, &last).await?;
            stream.shutdown().await?;
            drop(stream);
            Ok(())
        };

        try_join(write, receive(&mut accepted.stream, &last)).await?;
        match accepted.stream.read_u8().await {
            Err(end) if end.kind() == ErrorKind::UnexpectedEof => Ok(()),
            other => Err(format_args!("the last read gave {other:?}").into()),
        }
    }

    async fn dropped(&self) -> DutyResult {
        let ((mut dialled, accepted), _listener) = self.pair().await?;
        drop(accepted);
        ensure(dialled.stream.read_u8().await.is_err(), "it gave a byte that was never written")
    }

    async fn channel(&self) -> DutyResult {
        let mut earlier = None;
        for _ in 0..2 {
            let ((dialled, accepted), _listener) = self.pair().await?;
            let exporter = dialled.channel.exporter;
            ensure(exporter == accepted.channel.exporter, "the ends have different exporters")?;
            ensure(exporter == [0; 32] || earlier.replace(exporter) != Some(exporter), "two connections share one")?;

            for (names, peer) in [dialled.channel.certified, accepted.channel.certified].into_iter().zip(NODES) {
                let has_peer = names.is_none_or(|names| names.iter().any(|name| name.as_str() == peer));
                ensure(has_peer, format_args!("{peer} is not certified"))?;
            }
        }

        Ok(())
    }
}

/// Bytes that repeat with a prime period, so that no lost or repeated piece of a usual size goes unnoticed.
fn pattern(period: u8, len: usize) -> Vec<u8> {
    Vec::from_iter(0..period).repeat(len / usize::from(period))
}

/// Writes and reads at once. Returns the stream, so that it stays open until the peer has finished too.
async fn exchange<S: AsyncRead + AsyncWrite + Unpin>(stream: S, ours: &[u8], theirs: &[u8]) -> DutyResult<S> {
    let (mut reader, mut writer) = tokio::io::split(stream);
    try_join(send(&mut writer, ours), receive(&mut reader, theirs)).await?;
    Ok(reader.unsplit(writer))
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), mut bytes: &[u8]) -> DutyResult {
    let mut size = 1;
    while let Some(piece) = bytes.split_off(..size.min(bytes.len())).filter(|piece| !piece.is_empty()) {
        stream.write_all(piece).await?;
        size *= 4;
    }
    Ok(stream.flush().await?)
}

async fn receive(stream: &mut (impl AsyncRead + Unpin), expected: &[u8]) -> DutyResult {
    let mut buffer = vec![0; 10_000];
    let mut at = 0;
    while at < expected.len() {
        let len = stream.read(&mut buffer).await?;
        ensure(len > 0, format!("the stream ended after {at} of {} bytes", expected.len()))?;
        ensure(expected[at..].starts_with(&buffer[..len]), format!("the {len} bytes after byte {at} are wrong"))?;
        at += len;
    }

    Ok(())
}
