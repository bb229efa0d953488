//! Mutual TLS 1.3 on any [`Sockets`].

pub mod credentials;
mod files;
mod identity;
mod session;

use std::collections::BTreeMap;
use std::string::{String, ToString};
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError, SyncSender};
use std::time::Duration;
use std::{format, mem, thread};

pub use files::{TlsError, TlsFiles};
pub use identity::{Identity, IdentityError};
use process_hub_core::config::limits;
use process_hub_core::id::Addr;
use process_hub_core::links::LinkId;

use self::credentials::{CHECK_INTERVAL, Credentials};
use self::session::Session;
use crate::{Setup, SocketEvent, Sockets, Tcp};

/// A process that is being killed closes a dial or two as well, so only this many in a row are logged.
const MIN_UNANSWERED_DIALS: u64 = 4;

/// Secures other sockets with mutual TLS 1.3, from the same files as a typed node. A thread watches the files, and new
/// links use a renewed certificate within ten seconds.
#[derive(Debug)]
pub struct Tls<S = Tcp> {
    sockets: S,
    credentials: Arc<Credentials>,
    /// The node limits the number and the duration of handshakes, and closes each connection that has ended.
    sessions: BTreeMap<LinkId, Session>,
    /// The connections whose session could not begin, with the reason, until the next poll.
    failed: BTreeMap<LinkId, String>,
    /// Asks the thread to check the files at once. The thread ends when this sender is dropped.
    check_files: SyncSender<()>,
    /// How many dials of each address in a row were closed during the handshake.
    unanswered_dials: BTreeMap<Addr, u64>,
}

impl<S: Sockets> Tls<S> {
    /// Secures `sockets` for the node and the cluster that `setup` names. Blocks while it reads `files`.
    ///
    /// # Errors
    /// When a file cannot be used, or other nodes would reject the certificate for this node.
    pub fn new(sockets: S, files: TlsFiles, setup: &Setup) -> Result<Self, TlsError> {
        let identity = Identity { cluster: setup.cluster.as_str().into(), node: setup.node.name.clone() };
        let path = files.certificate.clone();
        let credentials = Arc::new(Credentials::new(files, identity)?);
        let watched = credentials.clone();
        let (check_files, checks) = mpsc::sync_channel(1);
        let watcher = thread::Builder::new().name("certificates".into()).spawn(move || {
            while checks.recv_timeout(CHECK_INTERVAL) != Err(RecvTimeoutError::Disconnected) {
                watched.reload_if_changed();
            }
        });
        watcher.map_err(|error| TlsError::File { path, problem: format!("which no thread can watch ({error})") })?;

        Ok(Self {
            sockets,
            credentials,
            sessions: BTreeMap::new(),
            failed: BTreeMap::new(),
            check_files,
            unanswered_dials: BTreeMap::new(),
        })
    }

    /// The sockets underneath, for example to wait for their events.
    pub fn get_mut(&mut self) -> &mut S {
        &mut self.sockets
    }

    fn begin(&mut self, link: LinkId, dialled: Option<&str>) {
        // A full channel means that a check is due already.
        let _ = self.check_files.try_send(());
        match Session::new(link, dialled, self.credentials.configs()) {
            Ok(session) => drop(self.sessions.insert(link, session)),
            Err(error) => drop(self.failed.insert(link, error.to_string())),
        }
    }
}

#[warn(clippy::missing_trait_methods, reason = "a wrapper must forward each method")]
impl<S: Sockets> Sockets for Tls<S> {
    fn accept(&mut self, name: &mut dyn FnMut() -> Option<LinkId>) {
        let mut accepted = std::vec::Vec::new();
        self.sockets.accept(&mut || name().inspect(|link| accepted.push(*link)));
        for link in accepted {
            self.begin(link, None);
        }
    }

    fn poll(&mut self, report: &mut dyn FnMut(SocketEvent<'_>)) {
        let Self { sockets, credentials, sessions, failed, unanswered_dials, .. } = self;
        for (link, why) in &mem::take(failed) {
            report(SocketEvent::Untrusted(*link, why));
        }

        sockets.poll(&mut |event| match event {
            SocketEvent::Received(link, bytes) => {
                if let Some(session) = sessions.get_mut(&link) {
                    if let Some(addr) = session.unanswered_dial() {
                        unanswered_dials.remove(addr);
                    }
                    session.receive(bytes, credentials, report);
                }
            }
            SocketEvent::Closed(link) => {
                if let Some(addr) = sessions.remove(&link).as_ref().and_then(Session::unanswered_dial) {
                    count_unanswered(unanswered_dials, addr);
                }
                report(event);
            }
            other => report(other),
        });

        // Handshakes and alerts are written even if the node has nothing to send.
        for session in sessions.values_mut() {
            session.flush(sockets);
        }
    }

    fn connect(&mut self, link: LinkId, addr: &str) {
        self.sockets.connect(link, addr);
        self.begin(link, Some(addr));
    }

    fn write(&mut self, link: LinkId, bytes: &[u8]) -> usize {
        self.sessions
            .get_mut(&link)
            .map_or(0, |session| session.write(bytes, &mut self.sockets))
    }

    fn close(&mut self, link: LinkId) {
        if let Some(session) = self.sessions.remove(&link) {
            session.close(&mut self.sockets);
        }
        self.sockets.close(link);
    }

    fn look_up(&mut self, link: LinkId, addr: &str) -> bool {
        self.sockets.look_up(link, addr)
    }

    fn max_sleep(&self) -> Option<Duration> {
        if self.failed.is_empty() {
            self.sockets.max_sleep()
        } else {
            Some(Duration::ZERO)
        }
    }
}

fn count_unanswered(dials: &mut BTreeMap<Addr, u64>, addr: &str) {
    if dials.len() >= limits::MEMBERS {
        dials.pop_last();
    }

    let times = dials.entry(addr.into()).or_default();
    *times += 1;
    if *times >= MIN_UNANSWERED_DIALS && times.is_power_of_two() {
        crate::log::warn!(addr, times, "the other side keeps closing during TLS: all nodes must use TLS, or none");
    }
}
