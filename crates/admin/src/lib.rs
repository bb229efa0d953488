//! Embeds the admin API in your program. Every `process-hub` command then works against it, with your child kinds.
//! A browser gets a live page at `/v1/page/`. The feature `gateway` adds the module of that name, which serves durable
//! children to applications. The routes for durable children need the feature `durable`.
//!
//! By default, only the user who runs the program can use the API: see [`Admin::serve`].
//!
//! ```no_run
//! # async fn example(node: process_hub_typed::NodeHandle) -> Result<(), Box<dyn std::error::Error>> {
//! use process_hub_admin::Admin;
//!
//! let listener = tokio::net::TcpListener::bind("127.0.0.1:7501").await?;
//! let server = Admin::new(node.clone()).serve(listener)?;
//! node.closed().await;
//! server.stop().await;
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// Imports go one way: a module imports only from those below it in this table, and `.ci/house-rules` keeps it so.
//
// | module | holds |
// |---|---|
// | `__private` | only re-exports, for the program `process-hub` and the macros |
// | `router` | the admin API's table of routes and middleware |
// | `gateway` | the server for applications, with its own routes, tokens and limits |
// | `routes` | the routes for nodes, hubs and ordinary children |
// | `durable` | the routes for durable children and their store |
// | `reports` | descriptions of a node, a hub or a child, and their exchange between nodes |
// | `findings` | the checks that judge those reports |
// | `server` | connections, their limits, access control, and the files of the live page |
// | `http` | the parts of any route: parameters, headers, bodies and errors |
// | `shared` | the JSON types and input checks that the program `process-hub` uses too |
#[doc(hidden)]
pub mod __private;
#[cfg_attr(not(feature = "durable"), path = "durable/absent.rs")]
mod durable;
mod findings;
#[cfg(feature = "gateway")]
pub mod gateway;
mod http;
mod reports;
mod router;
mod routes;
mod server;
mod shared;

use std::net::SocketAddr;
use std::sync::Arc;
use std::{fmt, io};

use axum::Router;
use data_encoding::HEXLOWER;
use process_hub_codec::__private::user_secrets::UserSecret;
use process_hub_core::__private::log;
use process_hub_typed::NodeHandle;
use tokio::net::TcpListener;
use tokio::sync::watch;

#[cfg(feature = "signals")]
pub use process_hub_typed::leaving::{LeaveOnSignal, SignalLeaveError, Signals, leave_on_signal};
use router::Resources;
pub use routes::probe::Probes;
use server::connections::{self, Protocol};
pub use server::guard::MIN_SECRET_BYTES;
use server::guard::{Guard, TokenSource};
pub use server::slots::MAX_CONNECTIONS;
use server::slots::{LOBBY, Lobby};
pub use server::stop::AdminServer;
use server::stop::stopped;
use shared::is_loopback;
use shared::pass::Pass;

/// The admin API of a node. `/v1/ready` covers the hubs that have started, and fails while there is none.
#[must_use = "nothing is served before `serve` or `router`"]
pub struct Admin {
    resources: Resources,
    hosts: Vec<String>,
    token: Option<String>,
    token_source: Option<TokenSource>,
    needs_token: bool,
}

/// The admin API cannot be served. The node is not affected.
#[derive(thiserror::Error)]
#[non_exhaustive]
pub enum AdminError {
    /// Other machines may reach the API, and it has no token that is hard to guess.
    #[error(
        "other machines may reach the admin API: give `Admin::token` at least {MIN_SECRET_BYTES} bytes, serve on loopback, or call \
         `Admin::without_token` if your program authenticates requests itself"
    )]
    TokenNeeded,
    /// The token is empty or has characters other than visible ASCII, so clients could not send it in a header.
    #[error("the admin token is empty or not visible ASCII: make one with `openssl rand -hex 32`")]
    BadToken,
    /// The listener's local address could not be read.
    #[error("cannot read the address of the admin API's listener: {0}")]
    Listener(#[source] io::Error),
    /// The operating system has no random numbers for the default token.
    #[error("the system has no random numbers for the admin token ({0}): give `Admin::token`")]
    NoRandomness(#[source] io::Error),
}

process_hub_core::debug_as_sentence!(AdminError);

impl Admin {
    /// Creates the API for all hubs of this node.
    pub fn new(node: NodeHandle) -> Self {
        let resources = Resources { node, metrics: None, probes: Arc::default(), stop: watch::Sender::new(false) };
        Self { resources, hosts: Vec::new(), token: None, token_source: None, needs_token: true }
    }

    /// Requires `authorization: Bearer TOKEN` on all routes but `/v1/health`, `/v1/ready` and the static files of the
    /// live page. This token replaces the user's, and commands need it in `--token-file`. Surrounding white space is
    /// ignored.
    pub fn token(mut self, token: impl AsRef<str>) -> Self {
        self.token = Some(token.as_ref().trim().to_owned());
        self.token_source = None;
        self.needs_token = true;
        self
    }

    /// Like [`Admin::token`], for a token that can be replaced while the API is served. Each request calls `current`,
    /// which must not block. All requests are refused while `current` returns an empty token, or a token that is too
    /// short for an API that other machines can reach.
    pub fn token_from(self, current: impl Fn() -> String + Send + Sync + 'static) -> Self {
        let first = current();
        Self { token_source: Some(Arc::new(current)), ..self.token(first) }
    }

    /// Serves without a token on any address. Every client that reaches the API can start, stop and call children,
    /// and so can every user of this machine.
    pub fn without_token(mut self) -> Self {
        self.token = None;
        self.token_source = None;
        self.needs_token = false;
        self
    }

    /// Accepts these names in the `Host` header, in addition to `localhost` and IP addresses.
    pub fn hosts(mut self, hosts: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.hosts.extend(hosts.into_iter().map(Into::into));
        self
    }

    /// Adds `GET /metrics`, which refreshes the node's gauges and answers with the Prometheus text that `render`
    /// returns. The metrics recorder that `render` reads must be built on [`process_hub_typed::metrics`], and installed
    /// before the node starts. For a complete program, see the `metrics` example of `process-hub-tcp`. If the text has
    /// the node's metrics, `process_hub_finding` is added to them.
    pub fn metrics(mut self, render: impl Fn() -> String + Send + Sync + 'static) -> Self {
        self.resources.metrics = Some(Arc::new(render));
        self
    }

    /// Returns a handle that can make `/v1/ready` fail before the node leaves.
    #[must_use]
    pub fn probes(&self) -> Arc<Probes> {
        self.resources.probes.clone()
    }

    /// Returns the routes, to merge into your own axum router. The token, `Host` and `Origin` checks apply to these
    /// routes only. Event streams end only with the node, so let the node leave before you wait for your server's
    /// graceful shutdown.
    ///
    /// # Errors
    /// Fails without a token of at least 32 bytes, unless [`Admin::without_token`] was called. A router cannot know
    /// whether it is served on loopback only.
    pub fn router<S: Clone + Send + Sync + 'static>(self) -> Result<Router<S>, AdminError> {
        Ok(router::embedded(&self.resources, self.guard(true)?))
    }

    /// Serves the API on `listener` in a task of the current tokio runtime, with limits on connections
    /// and on slow clients.
    ///
    /// Without [`Admin::token`], requests need the private token of the user who runs this process. That is the file
    /// `token` in `$PROCESS_HUB_SECRETS`, or else in `~/.process-hub`, and the first node makes it. This user's
    /// `process-hub` commands find it by themselves, and `process-hub page` prints a link to the live page. If the file
    /// cannot be made or is not private, the node logs a warning, and answers only probes.
    ///
    /// # Errors
    /// Fails if the listener is not on loopback and there is no token of at least 32 bytes, unless
    /// [`Admin::without_token`] was called.
    pub fn serve(self, listener: TcpListener) -> Result<AdminServer, AdminError> {
        let addr = listener.local_addr().map_err(AdminError::Listener)?;
        let has_default_token = self.needs_token && self.token.is_none() && is_loopback(&addr);
        let guard = if has_default_token {
            self.guard_of_user(addr)?
        } else {
            self.guard(!is_loopback(&addr))?
        };

        let router = router::standalone(&self.resources, guard);
        let lobby = Lobby::new(LOBBY, MAX_CONNECTIONS);
        let task = tokio::spawn(connections::serve(
            listener,
            router,
            lobby,
            Protocol::default(),
            stopped(self.resources.stop.clone()),
        ));

        Ok(AdminServer { stop: self.resources.stop, task })
    }

    fn guard(&self, is_exposed: bool) -> Result<Guard, AdminError> {
        let token = self.token.as_deref();
        if token.is_some_and(|token| token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(AdminError::BadToken);
        }
        if is_exposed && self.needs_token && token.is_none_or(|token| token.len() < MIN_SECRET_BYTES) {
            return Err(AdminError::TokenNeeded);
        }

        let shortest = if is_exposed { MIN_SECRET_BYTES } else { 1 };
        Ok(Guard::new(&self.hosts, self.token.clone()).with_token_source(self.token_source.clone(), shortest))
    }

    fn guard_of_user(&self, addr: SocketAddr) -> Result<Guard, AdminError> {
        let token = UserSecret::Token.read_or_create(random()?);
        let pass = Pass::new(&token, addr, &HEXLOWER.encode(&random()?));
        Ok(Guard::new(&self.hosts, Some(token)).with_pass(pass, self.resources.stop.subscribe()))
    }
}

fn random() -> Result<[u8; 32], AdminError> {
    let mut bytes = [0; 32];
    getrandom::fill(&mut bytes).map_err(|error| AdminError::NoRandomness(io::Error::other(error.to_string())))?;
    Ok(bytes)
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin")
            .field("node", self.resources.node.member())
            .field("hosts", &self.hosts)
            .finish_non_exhaustive()
    }
}
