//! A client of the ProcessHub gateway. It needs a token and a tokio runtime, but no cookie, store or membership.
//!
//! ```no_run
//! use process_hub_client::{Client, Search, Update};
//!
//! # async fn example(token: &str) -> Result<(), process_hub_client::Error> {
//! let client = Client::new(["https://a.shop.example", "https://b.shop.example"], token)?;
//! let order = client.child("order", "ann:17");
//! let status: String = order.call("place", &["tea", "jam"]).await?;
//! let open = client.search("order", &Search::equal("status", "open")).await?;
//!
//! let mut updates = order.subscribe::<String>().await?;
//! loop {
//!     match updates.next().await? {
//!         Update::Event(_, status) => println!("{status}"),
//!         Update::Gap => println!("{}", order.query::<String>("status", &()).await?),
//!     }
//! }
//! # }
//! ```

#![forbid(unsafe_code)]

mod error;
mod events;
mod search;
mod sending;
mod typed;

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use reqwest::Url;
use reqwest::header::HeaderValue;
use rustls::{ClientConfig, RootCertStore};
use rustls_platform_verifier::BuilderVerifierExt;
use serde::Serialize;
use serde::de::DeserializeOwned;

pub use crate::error::Error;
pub use crate::events::{Subscription, Update};
pub use crate::search::{Hit, Search, SearchPage};
use crate::sending::Expects;
pub use crate::typed::{Call, Kind, Query, Remote};

/// Half of the shortest time for which a kind may keep its keys. A later repeat could take effect again.
const MAX_TIMEOUT: Duration = Duration::from_secs(30);

/// A client of one or more gateways to the same hub. It stays with a gateway until that fails, and then repeats the
/// request at the next, but never sooner than a `Retry-After` allows. Clones share their connections. The client
/// connects directly, and ignores `HTTPS_PROXY`.
#[derive(Clone, Debug)]
pub struct Client {
    http: reqwest::Client,
    gateways: Arc<[Url]>,
    /// The place in `gateways` at which the next request begins.
    current_gateway: Arc<AtomicUsize>,
    authorization: HeaderValue,
    timeout: Duration,
}

fn random() -> Result<u64, Error> {
    getrandom::u64().map_err(|error| Error::invalid(format!("the system gives no random numbers: {error}")))
}

fn random_key() -> Result<String, Error> {
    Ok(format!("{:016x}{:016x}", random()?, random()?))
}

fn checked_key(key: &str) -> Result<&str, Error> {
    let is_valid = key.bytes().all(|byte| byte.is_ascii_graphic());
    if is_valid {
        Ok(key)
    } else {
        Err(Error::invalid(format!("the key {key:?} is invalid: use visible ASCII")))
    }
}

fn needs_tls(gateways: &[Url]) -> bool {
    gateways.iter().any(|url| url.scheme() == "https")
}

/// A configuration that trusts these authorities, or else the system's.
fn tls(gateways: &[Url], authorities: Option<RootCertStore>) -> Result<ClientConfig, Error> {
    let failed = |error: rustls::Error| Error::invalid(format!("TLS cannot be set up: {error}"));
    let provider = process_hub_tls::client_provider(needs_tls(gateways)).map_err(Error::invalid)?;
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().map_err(failed)?;

    let builder = match authorities {
        Some(authorities) => builder.with_root_certificates(authorities),
        None => builder.with_platform_verifier().map_err(failed)?,
    };
    Ok(builder.with_no_client_auth())
}

fn http(gateways: &[Url], authorities: Option<RootCertStore>) -> Result<reqwest::Client, Error> {
    // An event stream has a sign of life every 5 s, and a gateway gives up on a call after 15 s.
    let builder = reqwest::Client::builder()
        .read_timeout(Duration::from_secs(20))
        .connect_timeout(Duration::from_secs(3));
    let builder = builder.no_proxy().redirect(reqwest::redirect::Policy::none());

    builder
        .tls_backend_preconfigured(tls(gateways, authorities)?)
        .build()
        .map_err(|error| Error::invalid(format!("TLS cannot be set up: {}", error::with_causes(&error))))
}

impl Client {
    /// A client of the gateways at these URLs. It connects with its first request, and trusts the system's authorities.
    /// It uses the provider of rustls that your program has installed, if there is one, and installs none.
    ///
    /// # Errors
    /// When there is no URL, or a URL or the token is malformed.
    pub fn new(urls: impl IntoIterator<Item = impl AsRef<str>>, token: impl AsRef<str>) -> Result<Self, Error> {
        let parse = |url: &str| {
            let parsed = Url::parse(url).ok().filter(|url| ["http", "https"].contains(&url.scheme()));
            parsed.ok_or_else(|| Error::invalid(format!("{url:?} is no gateway: write it like `https://HOST:PORT`")))
        };
        let gateways = urls
            .into_iter()
            .map(|url| parse(url.as_ref()))
            .collect::<Result<Arc<[_]>, _>>()?;
        let first = (random()? as usize).checked_rem(gateways.len());
        let first = first.ok_or_else(|| Error::invalid("the client has no gateway: give it a URL"))?;

        let mut authorization = HeaderValue::try_from(format!("Bearer {}", token.as_ref().trim()))
            .map_err(|_| Error::invalid("the token has a control character: pass it as it was issued"))?;
        authorization.set_sensitive(true);

        // A system without authorities trusts none, until `with_authorities` names some.
        let http = http(&gateways, (!needs_tls(&gateways)).then(RootCertStore::empty))
            .or_else(|_| http(&gateways, Some(RootCertStore::empty())))?;
        Ok(Self {
            http,
            gateways,
            current_gateway: Arc::new(first.into()),
            authorization,
            timeout: MAX_TIMEOUT,
        })
    }

    /// Trusts only these authorities, given in PEM.
    ///
    /// # Errors
    /// When there is no valid certificate.
    pub fn with_authorities(self, pem: &[u8]) -> Result<Self, Error> {
        let unreadable = |cause: &dyn std::fmt::Display| {
            Error::invalid(format!("the authorities cannot be read ({cause}): give certificates in PEM"))
        };

        let mut authorities = RootCertStore::empty();
        for certificate in process_hub_tls::pem::certificates(pem).map_err(|cause| unreadable(&cause))? {
            authorities.add(certificate).map_err(|error| unreadable(&error))?;
        }
        Ok(Self { http: http(&self.gateways, Some(authorities))?, ..self })
    }

    /// Sets for how long a request is repeated. The default and the maximum are 30 s.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(MAX_TIMEOUT), ..self }
    }

    /// A handle of one durable child.
    #[must_use]
    pub fn child(&self, kind: &str, id: impl Into<String>) -> Child {
        Child { client: self.clone(), kind: kind.to_owned(), id: id.into() }
    }

    /// Finds children by their index, among those that the token covers.
    ///
    /// # Errors
    /// When the gateway refuses the search, or none answers in time.
    pub async fn search(&self, kind: &str, search: &Search) -> Result<SearchPage, Error> {
        self.post(&[kind, "search"], None, search, Expects::Body).await
    }
}

/// A durable child behind a gateway. Returned by [`Client::child`].
#[derive(Clone, Debug)]
pub struct Child {
    client: Client,
    kind: String,
    id: String,
}

impl Child {
    /// Sends the message that the gateway exposes as `name`. All attempts have the same random key, so it takes effect
    /// at most once.
    ///
    /// # Errors
    /// When the gateway refuses the call, or none answers in time. See [`Error::may_have_taken_effect`].
    pub async fn call<R: DeserializeOwned>(&self, name: &str, body: &impl Serialize) -> Result<R, Error> {
        self.call_once(&random_key()?, name, body).await
    }

    /// Like [`Child::call`], under your key: 1 to 256 characters of visible ASCII. A repeat gets the first reply for as
    /// long as the kind keeps its keys, also with another token of the same principal. Another message under that key
    /// fails.
    ///
    /// # Errors
    /// The same as for `call`, and `key_reused` if the key was used for another message.
    pub async fn call_once<R: DeserializeOwned>(
        &self,
        key: &str,
        name: &str,
        body: &impl Serialize,
    ) -> Result<R, Error> {
        self.client
            .post(&[&self.kind, &self.id, "call", name], Some(checked_key(key)?), body, Expects::Body)
            .await
    }

    /// Asks the query that the gateway exposes as `name`.
    ///
    /// # Errors
    /// When the gateway refuses the query, or none answers in time.
    pub async fn query<R: DeserializeOwned>(&self, name: &str, body: &impl Serialize) -> Result<R, Error> {
        self.client
            .post(&[&self.kind, &self.id, "query", name], None, body, Expects::Body)
            .await
    }
}
