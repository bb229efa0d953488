//! The TLS transport: mutual TLS 1.3 over TCP.

use std::io;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::SystemTime;

use process_hub_core::id::Addr;
use process_hub_embed::__private::credentials::{
    CHECK_INTERVAL, Configs, Credentials, PLACEHOLDER_NAME, describe_error, is_rejection,
};
use process_hub_typed::{Channel, ConnectError, Connection, Peer, Transport};
use tokio::net::TcpStream;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::rustls::{ConnectionCommon, Error};
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use crate::{Tcp, TcpIncoming};

pub use process_hub_embed::{Identity, IdentityError, TlsError, TlsFiles};

/// TCP with mutual TLS 1.3, which encrypts and authenticates all traffic. Each end of a link presents a certificate
/// signed by the cluster's authority, and its node name must be among the names in that certificate.
#[derive(Clone, Debug)]
pub struct Tls(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    credentials: Credentials,
    /// Set while a thread checks the files for changes, so that a hanging disk blocks only one thread and one link.
    is_checking: AtomicBool,
}

impl Tls {
    /// Creates the transport for the node `identity`. Blocks while it reads `files`.
    ///
    /// # Errors
    /// When a file cannot be used, or other nodes would reject the certificate for this node.
    pub fn new(files: TlsFiles, identity: Identity) -> Result<Self, TlsError> {
        Credentials::new(files, identity).map(Self::with)
    }

    fn with(credentials: Credentials) -> Self {
        Self(Arc::new(Inner { credentials, is_checking: AtomicBool::new(false) }))
    }

    /// Returns the current configurations, after reloading changed files. Keeps the previous ones if
    /// the files are invalid.
    async fn configs(&self) -> io::Result<Configs> {
        if !self.0.is_checking.swap(true, Ordering::AcqRel) {
            let inner = self.0.clone();
            tokio::task::spawn_blocking(move || {
                inner.credentials.reload_if_changed();
                inner.is_checking.store(false, Ordering::Release);
            })
            .await?;
        }

        Ok(self.0.credentials.configs())
    }

    /// Extracts the channel binding and the peer's certified node names after the TLS handshake.
    fn channel<D>(&self, stream: &mut ConnectionCommon<D>) -> io::Result<Channel> {
        let (exporter, names) = self.0.credentials.channel(stream)?;
        Ok(Channel { exporter, certified: Some(names) })
    }
}

/// Checks the files periodically until the transport is dropped. Otherwise only new links would trigger a check, and a
/// healthy cluster opens none.
async fn watch_files(inner: Weak<Inner>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let Some(inner) = inner.upgrade() else { return };
        // This fails only while the runtime shuts down.
        let _ = Tls(inner).configs().await;
    }
}

/// Converts a TLS handshake failure to a readable error. A certificate rejected by either side gives
/// [`PermissionDenied`](io::ErrorKind::PermissionDenied).
fn handshake_error(error: io::Error) -> io::Error {
    let kind = match error.get_ref().and_then(|inner| inner.downcast_ref::<Error>()) {
        Some(error) if is_rejection(error) => io::ErrorKind::PermissionDenied,
        Some(_) => io::ErrorKind::InvalidData,
        None if error.kind() == io::ErrorKind::UnexpectedEof => {
            return io::Error::new(error.kind(), "the other side has closed the connection");
        }
        None => return error,
    };
    let why = error.get_ref().and_then(|inner| inner.downcast_ref()).map(describe_error);
    io::Error::new(kind, why.unwrap_or_default())
}

impl Transport for Tls {
    type Stream = TlsStream<TcpStream>;
    type Incoming = (TcpStream, Peer);
    type Listener = TcpIncoming;

    async fn listen(&self, addr: &Addr) -> io::Result<TcpIncoming> {
        let incoming = TcpIncoming::bind(addr).await?;
        tokio::spawn(watch_files(Arc::downgrade(&self.0)));
        Ok(incoming)
    }

    async fn resolve(&self, addr: &Addr) -> io::Result<Vec<Addr>> {
        Tcp.resolve(addr).await
    }

    async fn connect(&self, addr: &Addr) -> Result<Connection<Self::Stream>, ConnectError> {
        self.connect_observed(addr, &|| {}).await
    }

    async fn connect_observed(
        &self,
        addr: &Addr,
        on_accept: &(dyn Fn() + Sync),
    ) -> Result<Connection<Self::Stream>, ConnectError> {
        let Connection { stream, peer, .. } = Tcp.connect(addr).await?;
        on_accept();

        let placeholder = ServerName::try_from(PLACEHOLDER_NAME).map_err(io::Error::other)?;
        let stream = TlsConnector::from(self.configs().await?.client)
            .connect(placeholder, stream)
            .await;
        let mut stream = stream.map_err(handshake_error)?;
        let channel = self.channel(stream.get_mut().1)?;
        Ok(Connection { stream: stream.into(), peer, channel })
    }

    async fn establish(&self, (stream, peer): (TcpStream, Peer)) -> io::Result<Connection<Self::Stream>> {
        let Connection { stream, peer, .. } = Tcp.establish((stream, peer)).await?;
        // Detect a client that closes without sending anything. Once the TLS handshake has begun, such a close would
        // look like an interrupted handshake.
        if !matches!(stream.peek(&mut [0]).await, Ok(1..)) {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }

        let stream = TlsAcceptor::from(self.configs().await?.server).accept(stream).await;
        let mut stream = stream.map_err(handshake_error)?;
        let channel = self.channel(stream.get_mut().1)?;
        Ok(Connection { stream: stream.into(), peer, channel })
    }

    /// Explains a TLS alert on an open stream. In TLS 1.3 the client finishes its handshake before the server checks
    /// the client's certificate, so a rejection arrives only on a later read.
    fn explain(&self, broken: &io::Error) -> Option<String> {
        let error = broken.get_ref()?.downcast_ref()?;
        matches!(error, Error::AlertReceived(_)).then(|| describe_error(error))
    }

    fn certificate_validity(&self) -> Option<Range<SystemTime>> {
        Some(self.0.credentials.validity())
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test")]

    use std::path::Path;

    use process_hub_embed::__private::credentials::EXPIRY_WARNING_PERIOD;
    #[cfg(unix)]
    use process_hub_embed::__private::credentials::stamp;
    use process_hub_typed::Listener;
    use rcgen::string::Ia5String;
    use rcgen::{CertificateParams, CertifiedIssuer, ExtendedKeyUsagePurpose as Usage, IsCa, KeyPair, SanType};
    use tempfile::TempDir;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio_rustls::rustls::AlertDescription;

    use super::*;

    type Change = fn(&mut CertificateParams);

    struct Authority(CertifiedIssuer<'static, KeyPair>, TempDir);

    impl Authority {
        fn new() -> Self {
            let mut params = CertificateParams::default();
            params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
            let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
            Self(issuer, tempfile::tempdir().unwrap())
        }

        /// Writes the TLS files for node `name`. `change` adjusts the certificate before it is signed.
        fn files(&self, name: &str, change: impl FnOnce(&mut CertificateParams)) -> TlsFiles {
            let mut params = CertificateParams::default();
            let uri = Ia5String::try_from(identity(name).to_string()).unwrap();
            params.subject_alt_names = vec![SanType::URI(uri)];
            change(&mut params);

            let key = KeyPair::generate().unwrap();
            let certificate = params.signed_by(&key, &self.0).unwrap();
            let write = |file: &str, text: String| {
                let path = self.1.path().join(format!("{name}.{file}"));
                std::fs::write(&path, text).unwrap();
                path
            };
            TlsFiles {
                certificate: write("pem", certificate.pem()),
                key: write("key", key.serialize_pem()),
                authority: write("authority", self.0.pem()),
            }
        }

        fn node(&self, name: &str) -> Tls {
            Tls::new(self.files(name, |_| ()), identity(name)).unwrap()
        }
    }

    fn identity(name: &str) -> Identity {
        Identity { cluster: "c".into(), node: name.parse().unwrap() }
    }

    /// Opens a link and returns the results of the dialling and the accepting end.
    async fn link(from: &Tls, to: &Tls) -> [Result<Channel, String>; 2] {
        let mut listener = to.listen(&Addr::new("127.0.0.1:0")).await.unwrap();
        let addr = listener.local_addr();
        let dial = async {
            let mut dialled = from.connect(&addr).await.map_err(|error| error.to_string())?;
            // Read one byte: the server's rejection of a certificate arrives only after the client's handshake.
            let mut received = [0];
            let read = dialled.stream.read_exact(&mut received).await;
            read.map_err(|error| from.explain(&error).unwrap_or_else(|| error.to_string()))?;
            Ok(dialled.channel)
        };

        let welcome = async {
            let (incoming, _) = listener.accept().await.unwrap();
            let mut accepted = to.establish(incoming).await.map_err(|error| error.to_string())?;
            accepted.stream.write_all(&[1]).await.map_err(|error| error.to_string())?;
            accepted.stream.flush().await.map_err(|error| error.to_string())?;
            Ok(accepted.channel)
        };

        let (dialled, accepted) = tokio::join!(dial, welcome);
        [dialled, accepted]
    }

    #[tokio::test]
    async fn link_yields_channel_binding_and_names() {
        let authority = Authority::new();
        let n1 = authority.node("n1");
        let n2 = authority.node("n2");
        let [dialled, accepted] = link(&n1, &n2).await.map(Result::unwrap);
        assert_eq!(dialled.exporter, accepted.exporter);
        assert_eq!(
            (dialled.certified, accepted.certified),
            (Some(vec!["n2".parse().unwrap()]), Some(vec!["n1".parse().unwrap()]))
        );

        let [again, _] = link(&n1, &n2).await.map(Result::unwrap);
        assert_ne!(dialled.exporter, again.exporter);
    }

    #[tokio::test]
    async fn invalid_certificates_give_no_link() {
        let authority = Authority::new();
        let n1 = authority.node("n1");
        // Each case is a change to n2's certificate, and the number of directions (n1 to n2, n2 to n1) in which a link
        // must then fail. A client-only or server-only certificate fails in one direction.
        let changes: [(Change, usize); 4] = [
            (|params| params.not_after = rcgen::date_time_ymd(2020, 1, 1), 2),
            (|params| params.not_before = rcgen::date_time_ymd(4000, 1, 1), 2),
            (|params| params.extended_key_usages = vec![Usage::ClientAuth], 1),
            (|params| params.extended_key_usages = vec![Usage::ServerAuth], 1),
        ];

        for (at, (change, ways)) in changes.into_iter().enumerate() {
            let files = authority.files("n2", change);
            assert!(
                Tls::new(files.clone(), identity("n2"))
                    .unwrap_err()
                    .to_string()
                    .contains("no node would take")
            );

            let n2 = Tls::with(Credentials::unchecked(files, identity("n2")).unwrap());
            assert_eq!(refused(&n1, &n2).await, ways, "{at}");
        }
        assert_eq!(refused(&n1, &Authority::new().node("n2")).await, 2);
    }

    #[tokio::test]
    async fn client_learns_of_its_rejected_certificate() {
        let authority = Authority::new();
        let other = Authority::new();
        // n2 trusts both authorities, so only n1 rejects its peer's certificate.
        let files = other.files("n2", |_| ());
        std::fs::write(&files.authority, authority.0.pem() + &other.0.pem()).unwrap();

        let n2 = Tls::new(files, identity("n2")).unwrap();
        let [dialled, _] = link(&n2, &authority.node("n1")).await;
        let why = dialled.unwrap_err();
        assert!(why.starts_with("the other side does not take this node's certificate"), "{why}");
    }

    #[test]
    fn only_alerts_about_certificates_blame_the_certificate() {
        use AlertDescription::{DecodeError, NoApplicationProtocol, UnknownCA};
        let blames = |alert| describe_error(&Error::AlertReceived(alert)).contains("certificate");
        assert_eq!([UnknownCA, DecodeError, NoApplicationProtocol].map(blames), [true, false, false]);
    }

    /// A node without addresses to join does not found a cluster while it rejects other nodes.
    #[test]
    fn a_client_without_a_certificate_is_not_taken_for_a_node() {
        let error = io::Error::new(io::ErrorKind::InvalidData, Error::NoCertificatesPresented);
        assert_eq!(handshake_error(error).kind(), io::ErrorKind::InvalidData);
    }

    /// Counts in how many of the two directions a link between `a` and `b` fails.
    async fn refused(a: &Tls, b: &Tls) -> usize {
        let links = [link(a, b).await, link(b, a).await];
        links.iter().filter(|ends| ends.iter().all(Result::is_err)).count()
    }

    #[tokio::test]
    async fn silent_close_differs_from_partial_handshake() {
        let n1 = Authority::new().node("n1");
        let mut listener = n1.listen(&Addr::new("127.0.0.1:0")).await.unwrap();
        for (sent, kind) in [("", io::ErrorKind::ConnectionAborted), ("\x16", io::ErrorKind::UnexpectedEof)] {
            let mut stream = TcpStream::connect(listener.local_addr().as_str()).await.unwrap();
            stream.write_all(sent.as_bytes()).await.unwrap();
            drop(stream);
            let (incoming, _) = listener.accept().await.unwrap();
            assert_eq!(n1.establish(incoming).await.unwrap_err().kind(), kind);
        }
    }

    #[tokio::test]
    async fn files_reload_once_key_matches_certificate() {
        let authority = Authority::new();
        let files = authority.files("n2", |_| ());
        let n1 = authority.node("n1");
        let n2 = Tls::new(files.clone(), identity("n2")).unwrap();
        let own = || n2.0.credentials.configs().own_chain;
        let first = own();

        let TlsFiles { key, certificate, .. } = files;
        let old_key = std::fs::read(&key).unwrap();
        authority.files("n2", |params| params.subject_alt_names.push(SanType::DnsName("n2".try_into().unwrap())));

        let new_key = std::fs::read(&key).unwrap();
        std::fs::write(&key, old_key).unwrap();
        assert!(link(&n1, &n2).await.iter().all(Result::is_ok));
        assert_eq!(own(), first);

        touch(&key, &new_key);
        assert!(link(&n1, &n2).await.iter().all(Result::is_ok));
        assert_ne!(own(), first);

        std::fs::remove_file(certificate).unwrap();
        assert!(link(&n1, &n2).await.iter().all(Result::is_ok));
    }

    /// A replaced key must be detected even if its modification time and length are unchanged: `cp -a`, `rsync -a` and
    /// container images preserve modification times, and all keys have the same length.
    #[cfg(unix)]
    #[test]
    fn stamp_detects_replacement_with_same_mtime() {
        let authority = Authority::new();
        let files = authority.files("n1", |_| ());
        let next = files.key.with_extension("next");
        std::fs::copy(&files.key, &next).unwrap();

        for path in [&files.key, &next] {
            let file = std::fs::File::options().write(true).open(path).unwrap();
            file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
        }

        let before = stamp(&files);
        assert_eq!(stamp(&files), before);
        std::fs::rename(next, &files.key).unwrap();
        assert_ne!(stamp(&files), before);
    }

    /// The expiry warning must also appear in a stable cluster, where no new link triggers a check.
    #[tokio::test(start_paused = true)]
    async fn expiry_warning_needs_no_new_link() {
        let authority = Authority::new();
        let files =
            authority.files("n1", |params| params.not_after = (SystemTime::now() + EXPIRY_WARNING_PERIOD).into());
        let n1 = Tls::new(files, identity("n1")).unwrap();
        n1.0.credentials.take_warning();

        let _listener = n1.listen(&Addr::new("127.0.0.1:0")).await.unwrap();
        tokio::time::sleep(CHECK_INTERVAL * 3 / 2).await;
        assert!(n1.0.credentials.take_warning().is_some());

        let inner = Arc::downgrade(&n1.0);
        drop(n1);
        assert!(inner.upgrade().is_none(), "the background check must not keep the transport alive");
    }

    #[test]
    fn validity_is_that_of_the_whole_chain() {
        let year = |year| rcgen::date_time_ymd(year, 1, 1);
        let span = |from, to| Some(SystemTime::from(year(from))..year(to).into());
        let root = Authority::new();
        let dates: Change = |params| {
            params.not_before = rcgen::date_time_ymd(2001, 1, 1);
            params.not_after = rcgen::date_time_ymd(3000, 1, 1);
        };
        assert_eq!(
            Tls::new(root.files("n1", dates), identity("n1"))
                .unwrap()
                .certificate_validity(),
            span(2001, 3000)
        );

        let mut params = CertificateParams::default();
        params.distinguished_name.push(rcgen::DnType::CommonName, "intermediate");
        params.is_ca = IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        params.not_before = year(2010);
        params.not_after = year(2900);
        let issuer = CertifiedIssuer::signed_by(params, KeyPair::generate().unwrap(), &root.0).unwrap();
        let between = Authority(issuer, tempfile::tempdir().unwrap());
        let files = between.files("n1", dates);
        let chain = std::fs::read_to_string(&files.certificate).unwrap() + &between.0.pem();
        std::fs::write(&files.certificate, chain).unwrap();
        std::fs::write(&files.authority, root.0.pem()).unwrap();
        assert_eq!(Tls::new(files, identity("n1")).unwrap().certificate_validity(), span(2010, 2900));
    }

    /// Rewrites a file until its modification time changes.
    fn touch(path: &Path, bytes: &[u8]) {
        let time = || std::fs::metadata(path).unwrap().modified().unwrap();
        let before = time();
        while time() == before {
            std::fs::write(path, bytes).unwrap();
        }
    }
}
