//! The typed transports under the tests of an embedded node's sockets, so that all keep the same duties.

use std::collections::BTreeMap;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use process_hub_core::__private::host::tcp::LINGER;
use process_hub_core::links::LinkId;
use process_hub_embed::conformance::check_sockets;
use process_hub_embed::{BoxError, SocketEvent, Sockets};
use process_hub_tcp::Tcp;
use process_hub_typed::{ConnectError, Connection, Listener, Transport};
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, sink};

type Opening<S> = Pin<Box<dyn Future<Output = Result<Connection<S>, ConnectError>>>>;

struct Polled<T: Transport> {
    transport: Rc<T>,
    listener: T::Listener,
    openings: BTreeMap<LinkId, Opening<T::Stream>>,
    streams: BTreeMap<LinkId, T::Stream>,
}

fn at_once<T>(future: impl Future<Output = T>) -> Option<T> {
    match pin!(future).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(output) => Some(output),
        Poll::Pending => None,
    }
}

impl<T: Transport> Sockets for Polled<T> {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        while let Some(Ok((incoming, _))) = at_once(self.listener.accept()) {
            let transport = self.transport.clone();
            let opening: Opening<_> = Box::pin(async move { Ok(transport.establish(incoming).await?) });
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
            // TLS keeps the last records until a flush.
            drop(at_once(stream.flush()));
            match at_once(stream.read(&mut buffer)) {
                None => {}
                Some(Ok(len @ 1..)) => report(SocketEvent::Received(*link, &buffer[..len])),
                Some(_) => report(SocketEvent::Closed(*link)),
            }
        }
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        let addr = addr.into();
        let transport = self.transport.clone();
        self.openings
            .insert(link, Box::pin(async move { transport.connect(&addr).await }));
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
        tokio::spawn(async move {
            stream.shutdown().await?;
            tokio::time::timeout(LINGER, copy(&mut stream, &mut sink())).await?
        });
    }
}

/// `transport` gets a node's name.
fn check<T: Transport>(transport: impl Fn(&str) -> Result<T, BoxError>) {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _entered = runtime.enter();
    let checked = check_sockets(|name| {
        let transport = Rc::new(transport(name)?);
        let listener = runtime.block_on(transport.listen(&"127.0.0.1:0".into()))?;
        let addr = listener.local_addr().to_string();
        Ok((Polled { transport, listener, openings: BTreeMap::new(), streams: BTreeMap::new() }, addr))
    });
    checked.unwrap();
}

#[test]
fn tcp_does_the_duties_of_sockets() {
    check(|_| Ok(Tcp));
}

#[cfg(feature = "tls")]
#[test]
fn tls_does_the_duties_of_sockets() {
    use process_hub_tcp::{Identity, Tls, TlsFiles};
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    let root = tempfile::tempdir().unwrap();

    check(|name| {
        let identity = Identity { cluster: "default".into(), node: name.parse()? };
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];

        let files = TlsFiles::in_dir(root.path().join(name));
        std::fs::create_dir_all(root.path().join(name))?;
        std::fs::write(&files.certificate, params.signed_by(&key, &authority)?.pem())?;
        std::fs::write(&files.key, key.serialize_pem())?;
        std::fs::write(&files.authority, authority.pem())?;
        Ok(Tls::new(files, identity)?)
    });
}
