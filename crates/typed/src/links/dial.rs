//! Dials links: to the node at an address, or to all nodes that a name resolves to.

use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError};
use std::time::Duration;

use process_hub_core::__private::causes::{MAX_LEN, with_causes};
pub(crate) use process_hub_core::__private::choice::NoLinkReason;
use process_hub_core::__private::choice::{choose, look_up_period};
use process_hub_core::driver::SearchEvent;
use process_hub_core::id::Addr;
use process_hub_core::links::{OpenError, Proved};
use process_hub_core::wire::HandshakeError;
use tokio::sync::{Notify, mpsc};
use tracing::Instrument;

use crate::links::accept::Links;
use crate::links::handshake::{self, Refusal};
use crate::links::transport::{ConnectError, Connection, Transport};
use crate::links::{Dialled, SessionEvent};
use crate::runtime::Runtime;
use crate::runtime::wait::{unless, within};

const CANNOT_JOIN_TEXT: &str = "the node there cannot be joined";

/// Tries once to open a link to `addr`, and runs it. Reports success or failure to the driver. If `addr` resolves to
/// several nodes, dials each one that has no link yet.
pub(crate) async fn dial<R: Runtime, T: Transport>(links: Arc<Links<R, T>>, addr: Addr) {
    let Some(looking) = links.addresses.begin_lookup(&addr) else {
        // An earlier look-up of this address is still running.
        return links.report_failed(&addr, NoLinkReason::Unreachable).await;
    };

    let found = {
        let mut answer = pin!(links.transport.resolve(&addr));
        match within(&links.runtime, links.limits.connect_timeout, answer.as_mut()).await {
            Some(found) => found,
            None => {
                links.log_link_failure(&addr, UNREACHABLE_TEXT, "the look-up takes long: do the name servers answer?");
                links.report_failed(&addr, NoLinkReason::Unreachable).await;
                answer.await
            }
        }
    };
    drop(looking);
    links.report_lookup(&addr, &found).await;

    let reached = match found {
        Ok(found) => dial_all(&links, &addr, found).await,
        Err(error) => Err(links.log_unreachable(&addr, &error)),
    };
    if let Err(reason) = reached {
        links.log_vacant_seed(&addr, reason);
        links.report_failed(&addr, reason).await;
    }
}

const UNREACHABLE_TEXT: &str = "no connection can be opened to this address";

/// Periodically resolves the host name of a seed, and dials the nodes to which there is no link yet. This is needed
/// because nodes that share the name may have formed separate clusters, or found only themselves. Returns when the node
/// ends, or if resolving `name` yields just `name` again.
pub(crate) async fn resolve_periodically<R: Runtime, T: Transport>(links: Arc<Links<R, T>>, name: Addr) {
    loop {
        let pause = links.runtime.sleep_until(links.now() + links.search_period());
        let has_node_ended = unless(links.events.closed(), pause).await.is_err();
        if has_node_ended {
            return;
        }

        let Some(looking) = links.addresses.begin_lookup(&name) else { continue };
        let found = links.transport.resolve(&name).await;
        drop(looking);
        links.report_lookup(&name, &found).await;

        match found {
            Ok(found) if found == [name.clone()] => return,
            // The driver did not request this dial, so failures are not reported to it.
            Ok(found) => drop(dial_all(&links, &name, found).await),
            Err(error) => drop(links.log_unreachable(&name, &error)),
        }
    }
}

/// Opens and runs a link to each address in `found` that has none yet. Fails if no new link opens.
async fn dial_all<R: Runtime, T: Transport>(
    links: &Arc<Links<R, T>>,
    addr: &Addr,
    found: Vec<Addr>,
) -> Result<(), NoLinkReason> {
    if found == [addr.clone()] {
        let (stream, proved) = open(links, addr, addr).await?;
        let dialled = Dialled { requested: addr.clone(), reached: addr.clone() };
        links.offer_and_run(stream, proved, Some(dialled)).await;
        return Ok(());
    }

    let (strangers, failure) = choose_addresses(links, addr, found);
    let (sender, mut outcomes) = mpsc::unbounded_channel();
    for at in strangers {
        let dialled = Dialled { requested: addr.clone(), reached: at };
        links
            .runtime
            .spawn(dial_one(links.clone(), dialled, sender.clone()).in_current_span());
    }
    drop(sender);

    // One new link makes the dial a success. Otherwise the last reason in the order of `NoLinkReason` wins.
    let mut result = Err(failure);
    while let Some(outcome) = outcomes.recv().await {
        result = result.or_else(|earlier: NoLinkReason| outcome.map_err(|reason| earlier.max(reason)));
    }

    result
}

/// The addresses in `found` to dial, and the dial's result if there are none.
fn choose_addresses<R: Runtime, T: Transport>(
    links: &Links<R, T>,
    addr: &Addr,
    found: Vec<Addr>,
) -> (Vec<Addr>, NoLinkReason) {
    let (strangers, failure) = choose(found, |at| links.addresses.listener(at), || links.runtime.random_u64());

    // Nodes often share one list of names to join, so a name that resolves only to this node is normal once the node
    // has links. Log it only if there are none.
    let is_alone = failure == NoLinkReason::Myself && strangers.is_empty() && !links.addresses.has_link();
    if is_alone && links.count_failure(addr, ONLY_SELF_TEXT).is_some() {
        crate::log::info!(%addr, "{ONLY_SELF_TEXT}");
    }

    (strangers, failure)
}

/// Opens a link to one of a name's addresses, sends the outcome, and then runs the link.
async fn dial_one<R: Runtime, T: Transport>(
    links: Arc<Links<R, T>>,
    dialled: Dialled,
    outcome: mpsc::UnboundedSender<Result<(), NoLinkReason>>,
) {
    match open(&links, &dialled.requested, &dialled.reached).await {
        Ok((stream, proved)) => {
            let _ = outcome.send(Ok(()));
            drop(outcome);
            links.offer_and_run(stream, proved, Some(dialled)).await;
        }
        Err(reason) => {
            // Report the rejection in a separate event: the dial has only one overall result, which would hide the
            // rejection if another of the name's addresses has a link.
            if reason == NoLinkReason::Rejected {
                links
                    .report(SearchEvent::Rejected { seed: dialled.requested, at: dialled.reached })
                    .await;
            }
            let _ = outcome.send(Err(reason));
        }
    }
}

const ONLY_SELF_TEXT: &str = "the name to join resolves only to this node so far: it is looked up again periodically";

/// The name in the log for `at`, one of the addresses that `addr` resolves to.
fn name_in_log(addr: &Addr, at: &Addr) -> Addr {
    if addr == at {
        addr.clone()
    } else {
        Addr::new(format!("{addr} ({at})"))
    }
}

/// Opens a secured stream to `at`, one of the addresses that `addr` resolves to.
async fn connect<R: Runtime, T: Transport>(
    links: &Links<R, T>,
    addr: &Addr,
    at: &Addr,
) -> Result<Connection<T::Stream>, NoLinkReason> {
    let accepted = Notify::new();
    let is_silent = AtomicBool::new(false);
    let on_accept = || accepted.notify_one();
    let connection =
        within(&links.runtime, links.limits.connect_timeout, links.transport.connect_observed(at, &on_accept));

    // The search would be over before a security layer's handshake times out.
    let late = links.now() + SearchEvent::SILENCE.min(links.limits.connect_timeout / 2);
    let watch = async {
        accepted.notified().await;
        is_silent.store(true, Ordering::Relaxed);
        links.runtime.sleep_until(late).await;
        links.report(SearchEvent::Silent { at: at.clone() }).await;
        std::future::pending::<()>().await;
    };

    let connected = unless(watch, connection).await.unwrap_or(None);
    let failure = match connected {
        Some(Ok(connection)) => return Ok(connection),
        Some(Err(ConnectError::Refused)) => {
            links.report(SearchEvent::Refused { at: at.clone() }).await;
            NoLinkReason::Refused
        }
        None if is_silent.load(Ordering::Relaxed) => links.report_silent(addr, at, TIMED_OUT_TEXT).await,
        Some(Err(ConnectError::Unreachable)) | None => NoLinkReason::Unreachable,
        Some(Err(ConnectError::Other(error))) if is_rejection(&error) => {
            links.log_rejection(&name_in_log(addr, at), CANNOT_JOIN_TEXT, &with_causes(&error, MAX_LEN));
            NoLinkReason::Rejected
        }
        Some(Err(ConnectError::Other(error))) if is_close(&error) => {
            links.report_silent(addr, at, UNSECURED_TEXT).await
        }
        Some(Err(ConnectError::Other(error))) => links.log_unreachable(&name_in_log(addr, at), &error),
    };

    Err(failure)
}

/// Connects to `at`, one of the addresses that `addr` resolves to, and runs the handshake.
pub(super) async fn open<R: Runtime, T: Transport>(
    links: &Links<R, T>,
    addr: &Addr,
    at: &Addr,
) -> Result<(T::Stream, Proved), NoLinkReason> {
    let Links { runtime, transport, limits, .. } = links;
    let named = name_in_log(addr, at);
    let connection = connect(links, addr, at).await?;

    let mut stream = connection.stream;
    // A certificate is an answer too.
    let mut has_answered = connection.channel.certified.is_some();
    let proof = handshake::initiate(
        runtime,
        &links.credentials,
        &links.node,
        &mut stream,
        connection.channel,
        &mut has_answered,
    );

    let outcome = {
        let mut proof = pin!(proof);
        let outcome = within(runtime, limits.hello_timeout, proof.as_mut()).await;
        let extension = links.handshake_extension();
        if outcome.is_none() && !extension.is_zero() {
            // The search would be over before the extension ends.
            links.report(SearchEvent::Silent { at: at.clone() }).await;
            within(runtime, extension, proof).await
        } else {
            outcome
        }
    };

    let rejected = |why: String| {
        links.log_rejection(&named, CANNOT_JOIN_TEXT, &why);
        NoLinkReason::Rejected
    };
    let unanswered = |why| links.report_unanswered(addr, at, has_answered, why);
    let failure = match outcome {
        Some(Ok(proved)) => {
            links.report_answered(addr, at, &[&proved.peer.addr]).await;
            return Ok((stream, proved));
        }
        Some(Err(Refusal::Open(OpenError::Handshake(HandshakeError::Myself)))) => {
            links.addresses.record_answer(at, &links.node.member);
            links
                .report_answered(addr, at, &[&links.node.advertised_addr, &links.node.listen_addr])
                .await;
            return Err(NoLinkReason::Myself);
        }
        Some(Err(Refusal::Open(OpenError::Handshake(why @ HandshakeError::Version { .. })))) => {
            links.log_incompatible(&named, &why);
            NoLinkReason::Rejected
        }
        Some(Err(Refusal::Open(OpenError::Handshake(HandshakeError::NameTaken { holder, addr, by })))) => {
            links.report(SearchEvent::NameTaken { holder, addr, by }).await;
            NoLinkReason::Rejected
        }
        Some(Err(Refusal::Stream(broken))) => match transport.explain(&broken) {
            Some(why) => rejected(why),
            None if is_rejection(&broken) => rejected(broken.to_string()),
            None => unanswered(CLOSED_TEXT).await,
        },
        Some(Err(Refusal::Closed)) => unanswered(CLOSED_TEXT).await,
        None => unanswered(TIMED_OUT_TEXT).await,
        Some(Err(why)) => rejected(why.to_string()),
    };

    links.node.stats.handshakes_failed.increment();
    Err(failure)
}

const MEMBER_SILENT_TEXT: &str = "the node that was at this address does not answer";
const CLOSED_TEXT: &str = "the connection closes without an answer: a proxy there has no running node behind it, or the node \
                      there has too many new connections";
const UNSECURED_TEXT: &str = "the connection closes before it is secured: a proxy there has no running node behind it, or the \
                         node there has too many new connections";
const TIMED_OUT_TEXT: &str = "the connection stays silent: a proxy there has no running node behind it, the node there has \
                         stalled, or another service listens there";

/// Whether the other side has answered the security layer's handshake, and that handshake has failed.
fn is_rejection(error: &io::Error) -> bool {
    match error.kind() {
        // With an OS error code, `PermissionDenied` comes from a local firewall, and is not a rejection by the peer.
        io::ErrorKind::PermissionDenied => error.raw_os_error().is_none(),
        kind => kind == io::ErrorKind::InvalidData,
    }
}

/// Whether the other side has accepted the connection, and then closed it.
fn is_close(error: &io::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, NotConnected, UnexpectedEof};
    matches!(error.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | NotConnected | UnexpectedEof)
}

impl<R: Runtime, T: Transport> Links<R, T> {
    /// Whether the node is ready in all its hubs.
    pub(super) fn is_ready(&self) -> bool {
        let hubs = self.node.hubs.read().unwrap_or_else(PoisonError::into_inner);
        hubs.values().all(|hub| hub.readiness().is_ok())
    }

    fn is_searching(&self) -> bool {
        !self.addresses.has_link() || !self.is_ready()
    }

    /// How often the node looks for nodes to which it has no link.
    pub(super) fn search_period(&self) -> Duration {
        look_up_period(self.is_searching())
    }

    /// Names an address to join at which a lone node finds no process. The first node of a cluster does so too, so the
    /// line is no warning.
    fn log_vacant_seed(&self, addr: &Addr, reason: NoLinkReason) {
        let why = match reason {
            NoLinkReason::Refused => "the host refuses connections to this port",
            NoLinkReason::Unreachable => "the host is not reached",
            _ => return,
        };
        if self.seeds.contains(addr) && !self.addresses.has_link() && self.count_failure(addr, why).is_some() {
            crate::log::info!(%addr, why, "no node is found at this address to join");
        }
    }

    /// Records that a dial of `addr` has reached, at `at`, a node with the addresses `own`.
    async fn report_answered(&self, addr: &Addr, at: &Addr, own: &[&Addr]) {
        let is_direct = own.contains(&addr) || own.contains(&at) || !self.seeds.contains(addr);
        let is_searching = self.is_searching();
        if !is_direct && self.survey().answered_indirectly(addr, at, is_searching) {
            // The survey must count before the answer ends a silence at this address.
            if is_searching {
                self.report(SearchEvent::Survey { is_running: true }).await;
            }
            self.survey_wakeup.notify_one();
        }
        self.report(SearchEvent::Answered { at: at.clone(), is_direct }).await;
    }

    async fn report_silent(&self, addr: &Addr, at: &Addr, why: &str) -> NoLinkReason {
        self.log_unanswered(addr, at, "no node answers at this address", why);
        self.report(SearchEvent::Silent { at: at.clone() }).await;
        NoLinkReason::Unanswered
    }

    /// Reports a handshake that has closed or timed out. `why` is the cause to log if no byte has arrived.
    async fn report_unanswered(&self, addr: &Addr, at: &Addr, has_begun: bool, why: &str) -> NoLinkReason {
        if !has_begun {
            return self.report_silent(addr, at, why).await;
        }

        let why = "the handshake breaks off after the first answer: check the network, and any proxy in between";
        self.log_unanswered(addr, at, CANNOT_JOIN_TEXT, why);
        self.report(SearchEvent::BrokeOff { at: at.clone() }).await;
        NoLinkReason::Unanswered
    }

    /// Logs a connection that has closed or stayed silent. At a member's address, the guesses in `why` would mislead: a
    /// process that ends resets the connections that it has not accepted, and the hub reports a lost member.
    fn log_unanswered(&self, addr: &Addr, at: &Addr, summary: &str, why: &str) {
        let named = name_in_log(addr, at);
        let was_member = self.addresses.has_met_member_at(addr) || self.addresses.has_met_member_at(at);
        if !was_member {
            return self.log_link_failure(&named, summary, why);
        }

        if let Some(times) = self.count_failure(&named, MEMBER_SILENT_TEXT) {
            crate::log::info!(addr = %named, times, "{MEMBER_SILENT_TEXT}");
        }
    }

    pub(super) async fn report(&self, event: SearchEvent) {
        let _ = self.events.send(SessionEvent::Search(event)).await;
    }

    async fn report_lookup(&self, name: &Addr, found: &io::Result<Vec<Addr>>) {
        if let Ok(found) = found {
            let gone = self.survey().resolved(name, found);
            for at in &gone {
                self.addresses.forget(at);
            }
        }

        let seed = name.clone();
        let is_resolved = found.as_ref().is_ok_and(|found| !found.is_empty());
        let event = if is_resolved {
            SearchEvent::Resolved { seed }
        } else {
            SearchEvent::LookUpFailed { seed }
        };
        self.report(event).await;
    }

    /// Logs a failure to resolve or connect. An unknown name may be misspelt, or its DNS record may not exist yet.
    fn log_unreachable(&self, addr: &Addr, error: &io::Error) -> NoLinkReason {
        self.log_link_failure(addr, UNREACHABLE_TEXT, &with_causes(error, MAX_LEN));
        NoLinkReason::Unreachable
    }

    async fn report_failed(&self, addr: &Addr, reason: NoLinkReason) {
        crate::log::debug!(%addr, ?reason, "a dial gave no link");
        let _ = self.events.send(SessionEvent::DialFailed { addr: addr.clone(), reason }).await;
    }
}
