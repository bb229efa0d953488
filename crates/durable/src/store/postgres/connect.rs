//! Finds the primary among the hosts of a connection string, which is read again for each new connection.

use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tokio::net::lookup_host;
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_postgres::config::SslMode;

use super::cancel::Endpoint;
use super::connection::Connection;
use super::errors::Failure;
use super::settings::{Host, Settings};
use crate::store::{StoreError, StoreTrouble};

/// Returns the connection string as it is now. `None` keeps the last one.
pub(in crate::store) type Latest = Arc<dyn Fn() -> Option<String> + Send + Sync>;

pub(super) struct Connector {
    latest: Latest,
    /// The last settings that could be read.
    settings: Mutex<Arc<Settings>>,
    /// The host to try first: the one after the last that failed.
    first: AtomicUsize,
    /// Notified when a direct connection receives a hint of new messages in the inbox.
    pub(super) hints: Arc<Notify>,
}

/// Moves [`Connector::first`] past a host unless it connects, also if the hub drops the request while the host hangs.
struct Attempt<'a> {
    first: &'a AtomicUsize,
    next: usize,
}

impl Drop for Attempt<'_> {
    fn drop(&mut self) {
        self.first.store(self.next, Ordering::Relaxed);
    }
}

impl Connector {
    pub(super) fn new(text: &str, latest: Latest) -> Result<Self, StoreError> {
        let settings = Mutex::new(Arc::new(Settings::new(text)?));
        Ok(Self { latest, settings, first: AtomicUsize::new(0), hints: Arc::default() })
    }

    pub(super) fn settings(&self) -> Arc<Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Reads the string and its files again. They may be caught while they are replaced, so a failure is only logged.
    async fn reread(&self) {
        let latest = self.latest.clone();
        match tokio::task::spawn_blocking(move || latest().map(|text| Settings::new(&text))).await {
            Ok(Some(Ok(settings))) => {
                if settings.connections != self.settings().connections {
                    crate::log::warn!("`pool_max_conns` has changed, which takes effect when the node restarts");
                }
                *self.settings.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(settings)
            }
            Ok(Some(Err(error))) => crate::log::warn!(error = error.detail, "the store keeps its previous settings"),
            Ok(None) | Err(_) => {}
        }
    }

    pub(super) async fn connect(&self) -> Result<Connection, StoreError> {
        self.reread().await;
        let settings = self.settings();
        let first = self.first.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for at in (first..).take(settings.hosts.len()).map(|at| at % settings.hosts.len()) {
            let host = &settings.hosts[at];
            let mut attempt = Attempt { first: &self.first, next: at + 1 };
            for address in addresses(&settings, host)
                .await
                .map_err(|error| errors.push(error))
                .unwrap_or_default()
            {
                match timeout(settings.timeout, connect_to(&settings, host, address, self.hints.clone())).await {
                    Ok(Ok(connection)) => {
                        attempt.next = at;
                        return Ok(connection);
                    }
                    Ok(Err(failure)) => errors.push(failure.error),
                    Err(_) => errors.push(unreachable(host, "connecting timed out")),
                }
            }
        }

        // A replica beside a host that is down is a failover under way, which passes.
        let gravest = errors.iter().min_by_key(|error| match error.trouble {
            StoreTrouble::Unreachable => 1,
            StoreTrouble::ReadOnly => 2,
            _ => 0,
        });

        let gravest = gravest
            .cloned()
            .unwrap_or_else(|| StoreError::new(StoreTrouble::Unreachable, ""));
        errors.dedup();

        let details: Vec<_> = errors.into_iter().map(|error| error.detail).collect();
        Err(StoreError { detail: details.join("; "), ..gravest })
    }
}

fn unreachable(host: &Host, problem: impl std::fmt::Display) -> StoreError {
    Failure::new(StoreTrouble::Unreachable, &host.title, problem).error
}

/// The addresses to try. A Unix socket has `None`.
async fn addresses(settings: &Settings, host: &Host) -> Result<Vec<Option<IpAddr>>, StoreError> {
    if host.address.is_some() || host.is_socket() {
        return Ok(vec![host.address]);
    }

    match timeout(settings.timeout, lookup_host((host.name.as_str(), host.port))).await {
        Ok(found) => Ok(found
            .map_err(|error| unreachable(host, error))?
            .map(|found| Some(found.ip()))
            .collect()),
        Err(_) => Err(unreachable(host, "looking up its name timed out")),
    }
}

async fn connect_to(
    settings: &Settings,
    host: &Host,
    address: Option<IpAddr>,
    hints: Arc<Notify>,
) -> Result<Connection, Failure> {
    let mut config = settings.config.clone();
    config.host(&host.name).port(host.port);
    if let Some(address) = address {
        config.hostaddr(address);
    }
    if let Some(password) = &host.password {
        config.password(password);
    }

    let (mode, fallback) = if host.is_socket() { (SslMode::Disable, None) } else { settings.modes };
    let mut connected = config.ssl_mode(mode).connect(settings.tls.clone()).await;
    // The server's rules may admit only connections with TLS, or only those without.
    if let (Err(error), Some(mode)) = (&connected, fallback)
        && error.code().is_some_and(|code| ["28000", "08P01"].contains(&code.code()))
    {
        match config.ssl_mode(mode).connect(settings.tls.clone()).await {
            Err(error) if error.code().is_none_or(|code| code.code() == "28000") => {}
            second => connected = second,
        }
    }

    let (client, socket) = connected.map_err(|error| Failure::of(&host.title, &error))?;
    let endpoint = match address {
        Some(address) => Endpoint::Tcp((address, host.port).into()),
        None => Endpoint::Socket(format!("{}/.s.PGSQL.{}", host.name, host.port)),
    };
    Connection::start(client, socket, settings, endpoint, host.title.clone(), hints).await
}
