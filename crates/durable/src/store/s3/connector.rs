//! The HTTP client of a program that has installed no provider for rustls. The default client would panic there, and to
//! install a provider would take the program's choice.

use std::error::Error;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Setting};
use object_store::client::{HttpClient, HttpConnector};
use object_store::{ClientConfigKey as Key, ClientOptions};
use process_hub_core::__private::duration;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::{NoProxy, Proxy};
use rustls_platform_verifier::BuilderVerifierExt;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::crypto::CryptoProvider;

use crate::store::{StoreError, StoreTrouble};

/// The options that only the default client has.
const UNSUPPORTED: [Key; 4] =
    [Key::AllowInvalidCertificates, Key::NoSystemCertificates, Key::ProxyCaCertificate, Key::Http2Only];

pub(super) fn with_provider(builder: AmazonS3Builder) -> Result<AmazonS3Builder, StoreError> {
    if CryptoProvider::get_default().is_some() {
        return Ok(builder);
    }

    let get = |setting| builder.get_config_value(&setting);
    let endpoint = get(Setting::S3Endpoint).or_else(|| get(Setting::Endpoint));
    let is_plain = endpoint.is_some_and(|endpoint| endpoint.starts_with("http://"));

    let provider = process_hub_tls::client_provider(!is_plain)
        .map_err(|text| StoreError::new(StoreTrouble::Misconfigured, text))?;
    Ok(builder.with_http_connector(Connector(provider)))
}

#[derive(Debug)]
struct Connector(Arc<CryptoProvider>);

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let client = self.client(options);
        client
            .map(HttpClient::new)
            .map_err(|source| object_store::Error::Generic { store: "S3", source })
    }
}

impl Connector {
    fn client(&self, options: &ClientOptions) -> Result<reqwest::Client, Box<dyn Error + Send + Sync>> {
        let get = |key: Key| options.get_config_value(&key);
        let is_on = |key: Key| get(key).is_some_and(|value| !is_false(&value));
        if let Some(key) = UNSUPPORTED.into_iter().find(|key| is_on(*key)) {
            let remedy = "install one at the start of the program, with `CryptoProvider::install_default`";
            return Err(format!("`{}` needs a provider of rustls: {remedy}", key.as_ref()).into());
        }

        let tls = ClientConfig::builder_with_provider(self.0.clone()).with_safe_default_protocol_versions()?;
        let tls = tls.with_platform_verifier()?.with_no_client_auth();
        let builder = reqwest::Client::builder().tls_backend_preconfigured(tls);
        let builder = builder.https_only(!is_on(Key::AllowHttp)).http1_only();

        // Compression would hide the sizes of objects.
        let mut builder = builder.no_gzip().no_brotli().no_zstd().no_deflate();
        builder = builder.user_agent(get(Key::UserAgent).unwrap_or_else(|| "process-hub".to_owned()));

        let span = |key: Key| get(key).map(|text| duration::parse(&text)).transpose();
        if let Some(span) = span(Key::Timeout)? {
            builder = builder.timeout(span);
        }
        if let Some(span) = span(Key::ConnectTimeout)? {
            builder = builder.connect_timeout(span);
        }
        if let Some(span) = span(Key::ReadTimeout)? {
            builder = builder.read_timeout(span);
        }
        if let Some(span) = span(Key::PoolIdleTimeout)? {
            builder = builder.pool_idle_timeout(span);
        }
        if let Some(count) = get(Key::PoolMaxIdlePerHost) {
            builder = builder.pool_max_idle_per_host(count.parse()?);
        }
        if is_on(Key::RandomizeAddresses) {
            builder = builder.dns_resolver(Arc::new(Shuffled));
        }
        if let Some(url) = get(Key::ProxyUrl) {
            let excluded = get(Key::ProxyExcludes).and_then(|hosts| NoProxy::from_string(&hosts));
            builder = builder.proxy(Proxy::all(url)?.no_proxy(excluded));
        }

        Ok(builder.build()?)
    }
}

/// Spreads the connections over all addresses of the service, as the default client does.
struct Shuffled;

impl Resolve for Shuffled {
    fn resolve(&self, name: Name) -> Resolving {
        Box::pin(async move {
            let mut addresses = Vec::from_iter(tokio::net::lookup_host((name.as_str(), 0)).await?);
            let order = RandomState::new();
            addresses.sort_by_key(|address| order.hash_one(address));
            Ok(Box::new(addresses.into_iter()) as Addrs)
        })
    }
}

/// Whether `object_store` reads this as false.
fn is_false(value: &str) -> bool {
    ["0", "false", "off", "no", "n"]
        .iter()
        .any(|word| value.eq_ignore_ascii_case(word))
}
