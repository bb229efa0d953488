//! Two nodes with TLS, on connections in memory.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::fs;
use std::rc::Rc;
use std::time::Duration;

use process_hub_core::driver::{Effect, Reply};
use process_hub_core::id::{ChildId, Kind, NodeId, RequestId};
use process_hub_core::links::{LinkId, Socket};
use process_hub_core::request::CallError;
use process_hub_core::spec::ChildSpec;
use process_hub_embed::{Embedded, NoChildren, Setup, SocketEvent, Sockets, Tls, TlsFiles};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType};

use crate::node::Counters;
use crate::os::{bind, log_of, until};

const LINK: LinkId = LinkId(1);

struct Authority(CertifiedIssuer<'static, KeyPair>, tempfile::TempDir);

impl Authority {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(
            CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap(),
            tempfile::tempdir().unwrap(),
        )
    }

    /// Writes a node's files as an editor on Windows saves them.
    fn write(&self, name: &str, files: &TlsFiles) {
        let mut params = CertificateParams::default();
        let key = KeyPair::generate().unwrap();
        params.subject_alt_names = vec![SanType::URI(format!("processhub://default/{name}").try_into().unwrap())];

        let texts = [params.signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem(), self.0.pem()];
        for (path, text) in [&files.certificate, &files.key, &files.authority].into_iter().zip(texts) {
            fs::write(path, format!("\u{feff}{}", text.trim_end().replace('\n', "\r\n"))).unwrap();
        }
    }

    fn files(&self, name: &str) -> TlsFiles {
        fs::create_dir_all(self.1.path().join(name)).unwrap();
        TlsFiles::in_dir(self.1.path().join(name))
    }

    fn secure(&self, name: &str, pipes: Pipes) -> Tls<Pipes> {
        self.write(name, &self.files(name));
        Tls::new(pipes, self.files(name), &setup(name)).unwrap()
    }
}

/// The node `a` founds the cluster, and runs all children.
fn setup(name: &str) -> Setup {
    let mut setup = crate::fuzz::setup("hub", name.as_bytes()[0]);
    let is_first = name == "a";

    setup.node.name = name.parse().unwrap();
    setup.node.advertise = name.into();
    setup.node.weight = is_first.into();
    setup.node.join = vec!["a".into()];
    setup.hub.partition = Default::default();
    setup.hub.first_start = is_first;
    setup
}

type Queue<T> = Rc<RefCell<VecDeque<T>>>;

/// One side's connections to the other side, each with its incoming and its outgoing bytes. No close is reported.
struct Pipes {
    capacity: usize,
    dials: [Queue<[Queue<u8>; 2]>; 2],
    open: BTreeMap<LinkId, [Queue<u8>; 2]>,
}

fn pipes(capacity: usize) -> [Pipes; 2] {
    let [x, y]: [Queue<_>; 2] = Default::default();
    [[x.clone(), y.clone()], [y, x]].map(|dials| Pipes { capacity, dials, open: BTreeMap::new() })
}

impl Sockets for Pipes {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        self.open
            .extend(self.dials[0].take().into_iter().filter_map(|pipe| Some((name()?, pipe))));
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        for (link, [incoming, _]) in self.open.iter().filter(|(_, pipe)| !pipe[0].borrow().is_empty()) {
            report(SocketEvent::Received(*link, incoming.take().make_contiguous()));
        }
    }

    fn connect(&mut self, link: LinkId, _: &str) {
        let [x, y]: [Queue<u8>; 2] = Default::default();
        self.open.insert(link, [x.clone(), y.clone()]);
        self.dials[1].borrow_mut().push_back([y, x]);
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        let Some(mut outgoing) = self.open.get(&link).map(|pipe| pipe[1].borrow_mut()) else { return 0 };
        let len = bytes.len().min(self.capacity - outgoing.len());
        outgoing.extend(&bytes[..len]);
        len
    }

    fn close(&mut self, link: LinkId) {
        self.open.remove(&link);
    }
}

#[derive(Default)]
struct Seen {
    secured: Option<([u8; 32], Vec<NodeId>)>,
    bytes: Vec<u8>,
    end: String,
}

impl Seen {
    fn poll(&mut self, tls: &mut Tls<Pipes>) {
        tls.accept(&mut || Some(LINK));
        tls.poll(&mut |event| match event {
            SocketEvent::Secured(_, exporter, names) => self.secured = Some((exporter, names.unwrap().into())),
            SocketEvent::Received(_, bytes) => self.bytes.extend(bytes),
            SocketEvent::Untrusted(_, why) => self.end += why,
            _ => self.end += "closed",
        });
    }
}

fn handshake(ends: &mut [Tls<Pipes>; 2]) -> [Seen; 2] {
    let mut seen = <[Seen; 2]>::default();
    ends[0].connect(LINK, "b");
    for turn in 0..100 {
        seen[turn % 2].poll(&mut ends[turn % 2]);
    }
    seen
}

fn ends(capacity: usize, of_a: &Authority, of_b: &Authority) -> [Tls<Pipes>; 2] {
    let [a, b] = pipes(capacity);
    [of_a.secure("a", a), of_b.secure("b", b)]
}

/// Small pipes are full in both directions. Large pipes deliver more at once than rustls buffers.
#[test]
fn written_bytes_arrive_without_a_further_turn_of_the_writer() {
    let authority = Authority::new("ours");
    let data = Vec::from_iter((0..200_000).map(|n| (n % 251) as u8));
    for capacity in [100, 1 << 20] {
        let mut ends = ends(capacity, &authority, &authority);
        let mut seen = handshake(&mut ends);
        let mut sent = [0; 2];
        assert_eq!(seen[0].secured, Some((seen[1].secured.as_ref().unwrap().0, vec!["b".parse().unwrap()])));

        for _ in 0..3_000 {
            for (end, sent) in ends.iter_mut().zip(&mut sent) {
                while let len @ 1.. = end.write(LINK, &data[*sent..]) {
                    *sent += len;
                }
            }

            for side in 0..2 {
                seen[side].poll(&mut ends[side]);
            }
            assert!(seen[0].bytes.len() >= sent[1]);
        }
        assert!(seen.iter().all(|seen| seen.bytes == data && seen.end.is_empty()));
    }
}

#[test]
fn close_is_announced_and_later_bytes_are_ignored() {
    let authority = Authority::new("ours");
    let mut ends = ends(1 << 20, &authority, &authority);
    let [_, mut seen] = handshake(&mut ends);
    let [mut a, mut b] = ends;
    assert_eq!(a.write(LINK, b"bye"), 3);

    a.close(LINK);
    b.get_mut().open[&LINK][0].borrow_mut().extend([7; 10_000]);
    seen.poll(&mut b);
    assert_eq!((&seen.bytes[..], &seen.end[..]), (&b"bye"[..], "closed"));
}

#[test]
fn both_sides_explain_a_foreign_certificate_until_its_files_are_replaced() {
    let ours = Authority::new("ours");
    let foreign = Authority::new("foreign");
    let mut ends = ends(1 << 20, &ours, &foreign);
    let [a, b] = handshake(&mut ends);
    assert_eq!(a.end, "another authority has signed the certificate");
    assert!(b.end.contains("does not take this node's certificate"), "{}", b.end);

    ours.write("b", &foreign.files("b"));
    until(|| handshake(&mut ends)[1].secured.take());
}

#[test]
fn unusable_files_are_explained() {
    let authority = Authority::new("ours");
    let files = authority.files("a");
    let error = || {
        Tls::new(crate::fuzz::Wire::default(), files.clone(), &setup("a"))
            .err()
            .unwrap()
            .to_string()
    };
    assert!(error().contains("node.pem, which cannot be read"));

    authority.write("b", &files);
    assert!(error().contains("is not for processhub://default/a"));
    fs::write(&files.key, b"\xff\xfe-\0").unwrap();
    assert!(error().contains("in UTF-8"), "{}", error());
}

#[test]
fn a_key_that_does_not_fit_is_named_with_its_remedy() {
    let authority = Authority::new("ours");
    let files = authority.files("a");
    authority.write("a", &files);
    let error_with = |key: &str| {
        fs::write(&files.key, key).unwrap();
        let tls = Tls::new(crate::fuzz::Wire::default(), files.clone(), &setup("a"));
        tls.err().unwrap().to_string()
    };

    // The header of an Ed25519 key, without the key.
    let error = error_with("-----BEGIN PRIVATE KEY-----\nMAoCAQAwBQYDK2Vw\n-----END PRIVATE KEY-----\n");
    assert!(error.contains("node.key") && error.contains("P-256") && error.contains("openssl pkey"), "{error}");

    let error = error_with(&KeyPair::generate().unwrap().serialize_pem());
    assert!(error.contains("node.key, which is not the key of") && error.contains("node.pem"), "{error}");
}

#[test]
fn binding_after_the_first_bytes_closes_the_connection() {
    let (node, mut links) = setup("a").node_and_links().unwrap();
    let link = links.accepted(node.now(), &node).unwrap();
    links.received(&node, link, &[0]);
    assert_eq!(links.socket(), None);
    links.secured(link, [1; 32], None);
    assert_eq!(links.socket(), Some(Socket::Close(link)));
}

/// The node `a`, and a caller that has the certificate of `b`.
struct Cluster {
    a: Embedded<u8>,
    counters: Counters,
    caller: Embedded<std::convert::Infallible>,
    ends: [Tls<Pipes>; 2],
    _authority: Authority,
}

impl Cluster {
    fn new(caller: &str) -> Self {
        let a = Embedded::without_disk(setup("a")).unwrap();
        let caller = Embedded::without_disk(setup(caller)).unwrap();
        let authority = Authority::new("ours");
        Self {
            a,
            counters: Counters::default(),
            caller,
            ends: ends(1 << 20, &authority, &authority),
            _authority: authority,
        }
    }

    /// Runs frames of 10 ms, and returns the caller's replies.
    fn run(&mut self, frames: u32) -> Vec<(RequestId, Reply)> {
        let effects = (0..frames).flat_map(|_| {
            let now = self.a.now() + Duration::from_millis(10);
            self.a.pump(now, &mut self.ends[0], &mut self.counters).unwrap();
            assert_eq!(self.caller.node().breaches(), []);
            self.caller.pump(now, &mut self.ends[1], &mut NoChildren::new()).unwrap()
        });

        effects
            .filter_map(|it| {
                if let Effect::Reply { id, reply } = it {
                    Some((id, reply))
                } else {
                    None
                }
            })
            .collect()
    }
}

#[test]
fn node_with_the_certificate_of_another_neither_joins_nor_founds() {
    let mut cluster = Cluster::new("c");
    cluster.run(2_000);
    assert!(cluster.a.hub().unwrap().view().len() == 1 && cluster.caller.readiness().is_err());
}

#[test]
fn stalled_handshakes_end_and_keep_no_member_out() {
    let mut cluster = Cluster::new("b");
    for link in (1_000..1_100).map(LinkId) {
        cluster.ends[1].get_mut().connect(link, "a");
        cluster.ends[1].get_mut().write(link, b"\x16\x03");
    }
    cluster.run(300);
    assert_eq!((cluster.caller.readiness(), cluster.ends[0].get_mut().open.len()), (Ok(()), 101));

    cluster.run(300);
    assert_eq!(cluster.ends[0].get_mut().open.len(), 1);
}

#[test]
fn call_that_races_with_an_idle_removal_starts_the_child_again() {
    let mut cluster = Cluster::new("b");
    let timeout = Duration::from_secs(5);
    let mut races = 0;
    let spec = ChildSpec::new(ChildId::new("c").unwrap(), Kind::new("counter").unwrap(), []);
    cluster.counters.idle_timeout = Some(Duration::from_millis(200));
    cluster.run(300);

    for pause in 15..35 {
        cluster.caller.call_or_start(spec.clone(), "x", timeout);
        assert_eq!(cluster.run(pause).len(), 1);

        // The node `a` runs one frame ahead, so a removal may be on its way.
        let now = cluster.a.now() + Duration::from_millis(10);
        cluster.a.pump(now, &mut cluster.ends[0], &mut cluster.counters).unwrap();

        let is_listed = cluster.caller.hub().unwrap().registry().lookup(&spec.id).is_some();
        let plain = cluster.caller.call(spec.id.clone(), "x", timeout);
        let guarded = cluster.caller.call_or_start(spec.clone(), "x", timeout);
        let replies = cluster.run(100);
        let is_lost = replies.contains(&(plain, Reply::Call(Err(CallError::NotFound(spec.id.clone())))));
        races += u32::from(is_listed && is_lost);
        assert_eq!(replies[1..], [(guarded, Reply::Call(Ok(vec![if is_lost { 1 } else { 3 }].into())))]);
    }
    assert!(races > 0);
}

#[test]
fn tls_does_the_duties_of_sockets() {
    let authority = Authority::new("ours");
    let secured = process_hub_embed::conformance::check_sockets(|name| {
        let (tcp, addr) = bind()?;
        authority.write(name, &authority.files(name));
        Ok((Tls::new(tcp, authority.files(name), &setup(name))?, addr))
    });
    secured.unwrap();
}

#[test]
fn only_a_peer_that_keeps_closing_is_suspected_of_lacking_tls() {
    let authority = Authority::new("ours");
    authority.write("a", &authority.files("a"));
    let mut tls = Tls::new(bind().unwrap().0, authority.files("a"), &setup("a")).unwrap();
    let (mut peer, addr) = bind().unwrap();

    let warns = [1, 2, 3, 4].map(|link| {
        tls.connect(LinkId(link), &addr);
        let log = log_of(|| {
            until(|| {
                peer.accept(&mut || Some(LinkId(link)));
                let mut has_hello = false;
                peer.poll(&mut |event| has_hello |= matches!(event, SocketEvent::Received(..)));
                if has_hello {
                    peer.close(LinkId(link));
                }

                let mut is_closed = false;
                tls.poll(&mut |event| is_closed |= matches!(event, SocketEvent::Closed(_)));
                is_closed.then_some(())
            });
        });
        log.contains("all nodes must use TLS")
    });
    assert_eq!(warns, [false, false, false, true]);
}
