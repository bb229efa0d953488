//! The gateway: applications call, query, search and follow durable children over HTTP, without joining the cluster.
//! It has none of the admin API's routes. A [`Gateway`] serves the routes that are [`Exposed`] to the holders of
//! [`Tokens`]. The guide is `docs/durable/gateway.md`, in the project's source.

mod access;
mod body;
pub(crate) mod browsers;
mod calling;
mod connections;
pub(crate) mod endpoint;
mod error;
mod exposed;
mod limits;
mod openapi;
mod probe;
mod schema;
mod serving;
mod tls;

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use process_hub_durable::{Durable, DurableHub};
use process_hub_typed::Hub;
/// The crate that derives schemas. Its `#[derive(JsonSchema)]` needs this name in scope.
#[cfg(feature = "schemas")]
pub use schemars;
use tokio::net::TcpListener;
use tokio::sync::watch;

use self::access::Access;
pub use self::access::{Grant, Tokens, Verb};
pub use self::endpoint::{Endpoint, Field};
pub use self::error::GatewayError;
use self::exposed::Route;
pub use self::exposed::{Exposed, Public};
pub use self::limits::Limits;
pub use self::tls::Tls;
use crate::routes::probe::Probes;
use crate::server::connections::Protocol;
use crate::server::slots::Lobby;
use crate::server::stop::{AdminServer, stopped};
use crate::shared::is_loopback;

/// A longer idle time could overflow the clock.
const MAX_IDLE_TIMEOUT: Duration = Duration::from_secs(u32::MAX as u64);
/// The size of a request's line and headers, in bytes.
const MAX_HEAD_BYTES: usize = 32 << 10;

/// A gateway to the durable children of a hub. A new one exposes nothing, and accepts no token.
#[must_use = "nothing is served before `serve` or `router`"]
pub struct Gateway {
    hub: Hub,
    routes: Vec<Route>,
    access: Access,
    origins: Vec<String>,
    limits: Limits,
    tls: Option<Tls>,
    accepts_plaintext: bool,
    probes: Arc<Probes>,
    stop: watch::Sender<bool>,
}

impl Gateway {
    /// Creates a gateway to this hub.
    pub fn new(hub: Hub) -> Self {
        Self {
            hub,
            routes: Vec::new(),
            access: Access::default(),
            origins: Vec::new(),
            limits: Limits::default(),
            tls: None,
            accepts_plaintext: false,
            probes: Arc::default(),
            stop: watch::Sender::default(),
        }
    }

    /// Adds the routes of one kind.
    pub fn expose<D: Durable>(mut self, kind: Exposed<D>) -> Self {
        self.routes.extend(kind.routes);
        self
    }

    /// Accepts these tokens. Keep a clone to add and revoke some later.
    pub fn tokens(mut self, tokens: Tokens) -> Self {
        self.access.tokens = tokens;
        self
    }

    /// Asks `check` about each request whose token is not among the [`Gateway::tokens`], and about each open stream
    /// every [`Limits::recheck`]. `None` refuses the token. After an error, or 5 s, the client is asked to try again.
    /// The check runs before the limits apply.
    pub fn authorize<F>(mut self, check: impl Fn(String) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = Result<Option<Grant>, Box<dyn std::error::Error + Send + Sync>>> + Send + 'static,
    {
        self.access.check = Some(Arc::new(move |token| Box::pin(check(token))));
        self
    }

    /// Lets the pages of these sites use the gateway from a browser (CORS). An origin looks like `https://shop.example`.
    pub fn origins(mut self, origins: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.origins.extend(origins.into_iter().map(Into::into));
        self
    }

    /// Replaces the default limits.
    pub fn limits(self, limits: Limits) -> Self {
        Self { limits, ..self }
    }

    /// Makes [`Gateway::serve`] speak HTTPS.
    pub fn tls(self, tls: Tls) -> Self {
        Self { tls: Some(tls), ..self }
    }

    /// Lets [`Gateway::serve`] listen beyond loopback without TLS, as behind a proxy. Tokens then travel unencrypted.
    pub fn accept_plaintext(self) -> Self {
        Self { accepts_plaintext: true, ..self }
    }

    /// Makes the `/v1/ready` of [`Gateway::serve`] fail before the node leaves. Pass [`Admin::probes`](crate::Admin::probes),
    /// or the probes that you give to `leave_on_signal`. Under `NodeBuilder::run`, the probe fails without this.
    pub fn probes(self, probes: Arc<Probes>) -> Self {
        Self { probes, ..self }
    }

    /// Returns the routes, to merge into your own axum router. TLS, the probe and the limits on connections are then your
    /// server's concern. Event streams end only with the node, so let it leave before your server's graceful shutdown.
    ///
    /// # Errors
    /// When a kind is not registered on the hub, a name, a status or an origin is invalid, or a route is exposed twice.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Result<Router<S>, GatewayError> {
        self.check_routes()?;
        let cors = browsers::cors(&self.origins)?;
        let router = self.into_router();
        Ok(match cors {
            Some(cors) => router.route_layer(cors),
            None => router,
        })
    }

    /// Serves the gateway on `listener`, in a task of the current tokio runtime. It also answers `GET /v1/ready`, without
    /// a token.
    ///
    /// # Errors
    /// The same as for [`Gateway::router`]. When the listener is not on loopback, and has neither TLS nor
    /// [`Gateway::accept_plaintext`].
    pub fn serve(mut self, listener: TcpListener) -> Result<AdminServer, GatewayError> {
        if self.tls.is_none() && !self.accepts_plaintext && !listener.local_addr().is_ok_and(|it| is_loopback(&it)) {
            let text = "other machines may reach the gateway, and could read its tokens: give it `tls`, or set \
                        `accept_plaintext` if a proxy encrypts for it";
            return Err(GatewayError(text.to_owned()));
        }
        if self.limits.idle.is_zero() {
            return Err(GatewayError("`Limits::idle` is zero, so no request could be read: raise it".to_owned()));
        }

        self.check_routes()?;
        let handshake = self.tls.take().map(Tls::handshake);
        let protocol = Protocol {
            handshake,
            max_head_bytes: Some(MAX_HEAD_BYTES),
            idle: self.limits.idle.min(MAX_IDLE_TIMEOUT),
        };

        let stop = self.stop.clone();
        let lobby = Lobby::new(self.limits.new_connections(), 0);
        let cors = browsers::cors(&self.origins)?;
        let probe = probe::router(self.hub.clone(), self.probes.clone());
        let mut router = self.into_router().merge(probe).fallback(serving::no_such_route);
        if let Some(cors) = cors {
            router = router.layer(cors);
        }

        let serving = crate::server::connections::serve(listener, router, lobby, protocol, stopped(stop.clone()));
        Ok(AdminServer { stop, task: tokio::spawn(serving) })
    }

    fn into_router<S: Clone + Send + Sync + 'static>(self) -> Router<S> {
        serving::router(self.hub, self.routes, self.access, self.limits, self.stop)
    }

    fn check_routes(&self) -> Result<(), GatewayError> {
        let durables = self.hub.durables();
        let mut paths = BTreeSet::new();
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        for route in &self.routes {
            let statuses = route
                .signature()
                .and_then(|signature| signature.error_statuses)
                .unwrap_or_default();
            let problem = if !durables.kinds().contains(&route.kind) {
                "the hub lacks its kind: register that with `durable`"
            } else if route.name().is_some_and(|name| name.is_empty() || !name.bytes().all(is_plain)) {
                "its name is invalid: use letters, digits, `-` or `_`"
            } else if !statuses.iter().all(calling::is_error_status) {
                "its error type names an invalid status: use 400 to 599 in `STATUSES`"
            } else if !paths.insert(route.path()) {
                "it exists already: expose it once"
            } else {
                continue;
            };

            return Err(GatewayError(format!("the route {:?} cannot be served, as {problem}", route.path())));
        }

        Ok(())
    }
}

impl fmt::Debug for Gateway {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Gateway")
            .field("hub", self.hub.id())
            .field("routes", &self.routes)
            .finish_non_exhaustive()
    }
}
