//! The typed transport under the tests of an embedded node's sockets, so that both keep the same duties.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, Waker};

use driver::{ConnectError, Connection, Listener, Transport};
use process_hub_core::host::tcp::LINGER;
use process_hub_core::links::LinkId;
use process_hub_embed::conformance::check_sockets;
use process_hub_embed::{SocketEvent, Sockets};
use process_hub_tcp::Tcp;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};
use tokio::net::TcpStream;

type Opening = Pin<Box<dyn Future<Output = Result<Connection<TcpStream>, ConnectError>>>>;

struct Polled {
    listener: <Tcp as Transport>::Listener,
    openings: BTreeMap<LinkId, Opening>,
    streams: BTreeMap<LinkId, TcpStream>,
}

fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

impl Sockets for Polled {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        while let Some(Ok((incoming, _))) = at_once(self.listener.accept()) {
            let opening: Opening = Box::pin(async { Ok(Tcp.establish(incoming).await?) });
            self.openings.extend(name().map(|link| (link, opening)));
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        self.openings.retain(|link, opening| {
            match at_once(opening) {
                None => return true,
                Some(Ok(connection)) => drop(self.streams.insert(*link, connection.stream)),
                Some(Err(ConnectError::Refused)) => report(SocketEvent::Refused(*link)),
                Some(Err(_)) => report(SocketEvent::Closed(*link)),
            }
            false
        });

        let mut buffer = vec![0; 64 << 10];
        for (link, stream) in &mut self.streams {
            match at_once(stream.read(&mut buffer)) {
                None => {}
                Some(Ok(len @ 1..)) => report(SocketEvent::Received(*link, &buffer[..len])),
                Some(_) => report(SocketEvent::Closed(*link)),
            }
        }
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        let addr = addr.into();
        self.openings.insert(link, Box::pin(async move { Tcp.connect(&addr).await }));
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        self.streams
            .get_mut(&link)
            .and_then(|stream| at_once(stream.write(bytes))?.ok())
            .unwrap_or(0)
    }

    /// On a typed node the link lingers, and not the transport.
    fn close(&mut self, link: LinkId) {
        self.openings.remove(&link);
        let Some(mut stream) = self.streams.remove(&link) else { return };
        tokio::spawn(tokio::time::timeout(LINGER, async move {
            stream.shutdown().await?;
            copy(&mut stream, &mut sink()).await
        }));
    }
}

#[test]
fn tcp_does_the_duties_of_sockets() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let checked = check_sockets(|_| {
        let listener = runtime.block_on(Tcp.listen(&"127.0.0.1:0".into()))?;
        let addr = listener.local_addr().to_string();
        Ok((Polled { listener, openings: BTreeMap::new(), streams: BTreeMap::new() }, addr))
    });
    checked.unwrap();
}
