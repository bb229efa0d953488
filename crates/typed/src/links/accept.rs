//! Accepts connections from other nodes, and turns them into authenticated links.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use process_hub_core::__private::Survey;
use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::log_backoff::Troubles;
use process_hub_core::Time;
use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Addr;
use process_hub_core::links::{OpenError, Proved};
use process_hub_core::wire::{self, HandshakeError};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{Notify, oneshot};

use crate::links::addresses::Addresses;
use crate::links::admission::{Admission, Eviction, Ticket};
use crate::links::handshake::{self, Credentials, Refusal};
use crate::links::link::Link;
use crate::links::outbox::Outbox;
use crate::links::transport::{Channel, Listener, Peer, Transport};
use crate::links::urgent::Urgent;
use crate::links::{AcceptedSender, Dialled, LinkId, Opened, SessionEvent, SessionEventSender};
use crate::observe::log_backoff::Trouble;
use crate::runtime::Runtime;
use crate::runtime::wait::{unless, within};
use crate::shared::NodeShared;
use crate::shared::options::{LinkLimits, NodeOptions};

/// The pause after a failed accept. The cause of the failure, such as a lack of file descriptors or memory, takes time
/// to clear.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The longest handshake of a slow node, in multiples of `hello_timeout`. It ends before the core gives the dial up.
const MAX_TIMEOUT_FACTOR: u32 = 4;

/// The state that all links of a node share.
pub(crate) struct Links<R, T> {
    pub(crate) runtime: R,
    pub(crate) transport: T,
    pub(crate) node: Arc<NodeShared>,
    pub(crate) limits: LinkLimits,
    pub(crate) credentials: Credentials,
    pub(crate) events: SessionEventSender,
    accepted: AcceptedSender,
    pub(crate) addresses: Addresses,
    /// The addresses to join.
    pub(super) seeds: Vec<Addr>,
    survey: Mutex<Survey>,
    /// Wakes the survey when there is a new indirect address.
    pub(super) survey_wakeup: Notify,
    next_link: AtomicU64,
    failure_log: Mutex<Troubles>,
    /// Rejections by their cause alone.
    rejection_log: Mutex<Troubles>,
}

/// Dropping this stops the accept loop.
pub(crate) type ListenGuard = oneshot::Sender<()>;

impl<R: Runtime, T: Transport> Links<R, T> {
    pub(crate) fn new(
        runtime: R,
        transport: T,
        node: Arc<NodeShared>,
        options: &NodeOptions,
        credentials: Credentials,
        (events, accepted): (SessionEventSender, AcceptedSender),
    ) -> Self {
        let addresses = Addresses::new(&node.member, [node.listen_addr.clone(), node.advertised_addr.clone()]);
        Self {
            runtime,
            transport,
            node,
            limits: options.limits.clone(),
            credentials,
            events,
            accepted,
            addresses,
            seeds: options.join.clone(),
            survey: Mutex::default(),
            survey_wakeup: Notify::new(),
            next_link: AtomicU64::new(0),
            failure_log: Mutex::default(),
            rejection_log: Mutex::default(),
        }
    }

    pub(crate) fn now(&self) -> Time {
        self.runtime.now()
    }

    /// How much longer than `hello_timeout` a handshake may take, because this node is slow itself.
    pub(super) fn handshake_extension(&self) -> Duration {
        let factor = u32::try_from(self.node.stats.snapshot().timeout_factor).unwrap_or(u32::MAX);
        self.limits
            .hello_timeout
            .saturating_mul(factor.clamp(1, MAX_TIMEOUT_FACTOR) - 1)
    }

    pub(super) fn survey(&self) -> MutexGuard<'_, Survey> {
        self.survey.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Logs why a link with `addr` failed. If the same reason repeats, it is logged as a warning only at growing
    /// intervals.
    pub(crate) fn log_link_failure(&self, addr: &Addr, summary: &str, why: &str) {
        match self.count_failure(addr, why) {
            Some(times) => crate::log::warn!(%addr, why, times, "{summary}"),
            None => crate::log::debug!(%addr, why, "{summary}"),
        }
    }

    /// Like [`Self::log_link_failure`], for a rejection by either side. All nodes of another cluster fail for the same
    /// cause, so only one of their lines is a warning.
    pub(super) fn log_rejection(&self, addr: &Addr, summary: &str, why: &str) {
        let Some(times) = self.count_failure(addr, why) else { return crate::log::debug!(%addr, why, "{summary}") };
        // A handshake's error may begin with the peer's name, which is no part of the cause.
        let cause = why
            .strip_prefix("node `")
            .and_then(|rest| rest.split_once('`'))
            .map_or(why, |(_, cause)| cause);
        let now = self.now();
        let any = &self.node.listen_addr;
        if self
            .rejection_log
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .happened(now, any, cause)
            .is_some()
        {
            crate::log::warn!(%addr, why, times, "{summary}");
        } else {
            crate::log::info!(%addr, why, times, "{summary}");
        }
    }

    /// Logs that the two nodes have no protocol version in common, which no setting can fix.
    pub(crate) fn log_incompatible(&self, addr: &Addr, why: &HandshakeError) {
        if self.count_failure(addr, &why.to_string()).is_some() {
            crate::log::error!(%addr, why = why.to_string(), "a node there runs another version of the program: the two do not form one cluster");
        }
    }

    /// Logs why an incoming connection was rejected.
    fn log_rejected(&self, peer: Peer, why: &str) {
        self.log_rejection(&source(&peer), "a node from there was rejected", why);
    }

    /// Counts a failure, and returns the count if it is time to log it.
    pub(crate) fn count_failure(&self, addr: &Addr, why: &str) -> Option<u64> {
        self.failure_log
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .happened(self.now(), addr, why)
    }

    /// Offers an authenticated link to the driver, and runs it if the driver keeps it.
    pub(crate) async fn offer_and_run<S>(&self, stream: S, proved: Proved, dialled: Option<Dialled>)
    where
        S: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let id = LinkId(self.next_link.fetch_add(1, Ordering::Relaxed));
        let urgent = Arc::new(Urgent::default());
        let (keep, kept) = oneshot::channel();
        let Proved { peer: wire::Peer { member, addr, known, version }, frames } = proved;
        let outbox = Arc::new(Outbox::new(self.limits.outbound_bytes, version));
        if let Some(dialled) = &dialled {
            self.addresses.record_answer(&dialled.reached, &member);
        }

        let opened = Opened {
            link: id,
            member: member.clone(),
            addr: addr.clone(),
            known_boot: known,
            version,
            dialled,
            outbox: outbox.clone(),
            urgent: urgent.clone(),
            keep_reply: keep,
        };

        // An offer to a driver that has ended is dropped, which answers `kept`.
        if opened.dialled.is_some() {
            // A dialled link stays behind the dial's reports. Its peer waits for the first frame.
            let _ = self.events.send(SessionEvent::Opened(opened)).await;
        } else if self.accepted.send(opened).is_ok() {
            // If the channel is full, the driver is busy and checks for accepted links anyway.
            let _ = self.events.try_send(SessionEvent::Urgent);
        }

        let is_kept = kept.await.unwrap_or(false);
        if !is_kept {
            return;
        }

        self.addresses.link_up(id, &member, &addr);
        let link = Link {
            runtime: self.runtime.clone(),
            node: self.node.clone(),
            events: self.events.clone(),
            id,
            member,
            version,
            outbox,
            urgent,
            write_timeout: self.limits.write_timeout,
        };

        link.run(stream, frames).await;
        self.addresses.link_down(id);
    }
}

/// Accepts connections until `stop` is dropped, then sends `NotListening` to the driver.
pub(crate) async fn accept<R: Runtime, T: Transport>(
    links: Arc<Links<R, T>>,
    mut listener: T::Listener,
    mut stop: oneshot::Receiver<()>,
) {
    let admission = Admission::new(links.limits.clone());
    let mut trouble = Trouble::default();
    let mut drops = Trouble::default();
    while let Ok(accepted) = unless(&mut stop, listener.accept()).await {
        if accepted.is_ok()
            && let Some(lasted) = trouble.over(links.now())
        {
            crate::log::info!(seconds = lasted.as_secs(), "connections are accepted again");
        }

        match accepted {
            Ok((incoming, peer)) => match admission.admit(links.now(), &peer) {
                Ok((ticket, eviction)) => {
                    links
                        .runtime
                        .spawn(serve_inbound(links.clone(), incoming, peer, ticket, eviction));
                }
                Err(limit) => {
                    links.node.stats.strangers_refused.increment();
                    if let Some(times) = drops.happened(links.now()) {
                        crate::log::warn!(
                            %peer, limit, times,
                            "too many new connections: some are dropped, and nodes among them dial again"
                        );
                    }
                }
            },
            Err(error) => {
                if let Some(times) = trouble.happened(links.now()) {
                    crate::log::warn!(
                        error = with_causes(&error, MAX_LEN),
                        times,
                        "connections cannot be accepted: other nodes may take this one for dead"
                    );
                }

                let pause = links.runtime.sleep_until(links.now() + RETRY_DELAY);
                if unless(&mut stop, pause).await.is_err() {
                    break;
                }
            }
        }
    }

    drop(listener);
    let _ = links.events.send(SessionEvent::NotListening).await;
}

/// A peer's address without the source port, which differs each time.
fn source(peer: &Peer) -> Addr {
    peer.ip.map_or_else(|| peer.addr.clone(), |ip| Addr::new(ip.to_string()))
}

/// Handles a connection that closed without sending anything, as health checks do.
fn handle_silent_close(peer: &Peer, ticket: &Ticket) {
    ticket.refund();
    crate::log::debug!(%peer, "an unauthenticated connection closed without sending anything");
}

/// Authenticates an incoming connection, then runs the link.
async fn serve_inbound<R: Runtime, T: Transport>(
    links: Arc<Links<R, T>>,
    incoming: T::Incoming,
    peer: Peer,
    ticket: Ticket,
    eviction: Eviction,
) {
    let outcome = unless(eviction, authenticate(&links, incoming, peer, &ticket)).await;
    drop(ticket);
    match outcome {
        Ok(Some((stream, proved))) => links.offer_and_run(stream, proved, None).await,
        Ok(None) => {}
        Err(_) => links.node.stats.strangers_refused.increment(),
    }
}

/// Secures an incoming connection, and runs the handshake. Logs and reports a failure.
async fn authenticate<R: Runtime, T: Transport>(
    links: &Links<R, T>,
    incoming: T::Incoming,
    peer: Peer,
    ticket: &Ticket,
) -> Option<(T::Stream, Proved)> {
    let secured = within(&links.runtime, links.limits.connect_timeout, links.transport.establish(incoming)).await;
    let connection = match secured.unwrap_or_else(|| Err(io::ErrorKind::TimedOut.into())) {
        Ok(connection) => connection,
        Err(error) => {
            links.report_unsecured(peer, ticket, error).await;
            return None;
        }
    };

    let mut stream = connection.stream;
    let peer = connection.peer;
    match links.answer_handshake(&mut stream, connection.channel, ticket).await {
        Some(Ok(proved)) => return Some((stream, proved)),
        Some(Err(refusal)) => links.report_refusal(peer, ticket, refusal).await,
        None => {
            links.node.stats.handshakes_failed.increment();
            crate::log::debug!(%peer, "a connection took too long to authenticate");
        }
    }

    None
}

impl<R: Runtime, T: Transport> Links<R, T> {
    /// Runs the accepting side of a handshake. `None` if the handshake has timed out.
    async fn answer_handshake(
        &self,
        stream: &mut T::Stream,
        channel: Channel,
        ticket: &Ticket,
    ) -> Option<Result<Proved, Refusal>> {
        let Self { runtime, limits, credentials, node, .. } = self;
        let is_member = AtomicBool::new(false);
        let on_proof = || {
            if !is_member.swap(true, Ordering::Relaxed) {
                ticket.refund();
            }
        };
        let mut proof = pin!(handshake::respond(runtime, credentials, node, stream, channel, on_proof));
        match within(runtime, limits.hello_timeout, proof.as_mut()).await {
            // A member confirms its link from behind its driver's backlog, where a new dial would wait just as long.
            None if is_member.load(Ordering::Relaxed) => within(runtime, limits.write_timeout, proof).await,
            None => within(runtime, self.handshake_extension(), proof).await,
            outcome => outcome,
        }
    }

    async fn report_unsecured(&self, peer: Peer, ticket: &Ticket, error: io::Error) {
        if error.kind() == io::ErrorKind::ConnectionAborted {
            return handle_silent_close(&peer, ticket);
        }

        self.node.stats.handshakes_failed.increment();

        // A rejected certificate suggests a wrong configuration, and not a stray connection.
        if error.kind() == io::ErrorKind::PermissionDenied {
            self.report(SearchEvent::RejectedIncoming { from: source(&peer) }).await;
            self.log_rejected(peer, &with_causes(&error, MAX_LEN));
        } else {
            crate::log::debug!(%peer, error = with_causes(&error, MAX_LEN), "an incoming stream could not be secured");
        }
    }

    /// Reports a handshake that has made no link. Only some such handshakes are failures.
    async fn report_refusal(&self, peer: Peer, ticket: &Ticket, refusal: Refusal) {
        match refusal {
            Refusal::NotKept => crate::log::debug!(%peer, "a member keeps another link"),
            Refusal::Silent => handle_silent_close(&peer, ticket),
            Refusal::Open(OpenError::Handshake(HandshakeError::Myself)) => {}
            Refusal::Open(OpenError::Handshake(HandshakeError::NameTaken { holder, addr, by })) => {
                self.report(SearchEvent::NameTaken { holder, addr, by }).await;
            }
            failure => self.report_failed_handshake(peer, failure).await,
        }
    }

    /// Warns of a failure that an operator must mend. Any stranger can cause the other failures.
    async fn report_failed_handshake(&self, peer: Peer, failure: Refusal) {
        self.node.stats.handshakes_failed.increment();
        match failure {
            Refusal::Open(OpenError::SecondProcess { .. } | OpenError::Handshake(HandshakeError::SameName { .. })) => {
                self.log_rejected(peer, &failure.to_string());
            }
            Refusal::Open(OpenError::Handshake(why @ HandshakeError::Version { .. })) => {
                self.report(SearchEvent::RejectedIncoming { from: source(&peer) }).await;
                self.log_incompatible(&source(&peer), &why);
            }
            // The peer does not receive the reason: its log only refers the operator to this node's log.
            Refusal::Open(OpenError::Handshake(why)) if why.is_setting() => {
                self.report(SearchEvent::RejectedIncoming { from: source(&peer) }).await;
                self.log_rejected(peer, &why.to_string());
            }
            _ => crate::log::debug!(%peer, why = failure.to_string(), "an unauthenticated connection was rejected"),
        }
    }
}
