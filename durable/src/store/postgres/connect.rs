//! Connections to PostgreSQL: its URL, TLS, and the classes of its errors.

use std::error::Error;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{Host, SslMode};
use tokio_postgres_rustls::MakeRustlsConnect;
use tokio_rustls::rustls::pki_types::CertificateDer;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::{self, ClientConfig, RootCertStore};

use crate::store::url::{bad_url, decoded};
use crate::store::{StoreError, StoreTrouble};

/// After this long without an acknowledgement, a connection counts as broken.
const SILENCE: Duration = Duration::from_secs(5);

/// Parses a URL into the connection settings, the TLS connector, and the name by which error messages refer to the
/// server.
pub(super) fn parse(url: &str) -> Result<(Config, MakeRustlsConnect, String), StoreError> {
    // The driver lacks `sslrootcert` and two values of `sslmode`, so handle these options here. A password may contain
    // a `?`, so look for the options only after the `@`.
    let host_at = url.find('@').unwrap_or(0);
    let (base, query) =
        url[host_at..].find('?').map_or((url, ""), |at| (&url[..host_at + at], &url[host_at + at + 1..]));
    let (mut mode, mut roots, mut rest) = (None, None, Vec::new());
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        match pair.split_once('=') {
            Some(("sslmode", "disable")) => mode = Some(SslMode::Disable),
            Some(("sslmode", "prefer")) => mode = Some(SslMode::Prefer),
            Some(("sslmode", "require" | "verify-ca" | "verify-full")) => mode = Some(SslMode::Require),
            Some(("sslrootcert", path)) => roots = Some(decoded(path)).filter(|path| path != "system"),
            _ => rest.push(pair),
        }
    }
    let url = if rest.is_empty() { base.to_owned() } else { format!("{base}?{}", rest.join("&")) };
    // A password with an unescaped `@` or `/` would become a part of the host or the database, and be logged.
    let after_scheme = base.split_once("://").map_or(base, |(_, rest)| rest);
    if after_scheme.split_once('@').is_some_and(|(user, place)| place.contains('@') || user.contains('/')) {
        return Err(bad_url("write `@` and `/` in the password as `%40` and `%2F`"));
    }
    let mut config: Config = url.parse().map_err(|_| {
        bad_url(
            "write `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, percent-encode the password, and check the options",
        )
    })?;
    let is_local = |host: &Host| match host {
        Host::Tcp(host) => host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback()),
        #[cfg(unix)]
        Host::Unix(_) => true,
    };
    let host = match config.get_hosts().first().ok_or_else(|| bad_url("it names no host"))? {
        Host::Tcp(host) => format!("{host}:{}", config.get_ports().first().unwrap_or(&5_432)),
        #[cfg(unix)]
        Host::Unix(path) => path.display().to_string(),
    };
    let name = format!(
        "PostgreSQL at {host}, database {}",
        config.get_dbname().or(config.get_user()).unwrap_or("of the user")
    );
    let is_plain = roots.is_none() && config.get_hosts().iter().all(is_local);
    let mode = mode.unwrap_or(if is_plain { SslMode::Disable } else { SslMode::Require });
    config.ssl_mode(mode).keepalives_idle(SILENCE);
    if config.get_connect_timeout().is_none() {
        config.connect_timeout(SILENCE);
    }
    if config.get_tcp_user_timeout().is_none() {
        config.tcp_user_timeout(SILENCE);
    }
    if config.get_application_name().is_none() {
        config.application_name("process-hub");
    }
    Ok((config, tls(mode, roots)?, name))
}

/// TLS that always verifies the server: against the authorities in the file `roots`, or else those of the system.
fn tls(mode: SslMode, roots: Option<String>) -> Result<MakeRustlsConnect, StoreError> {
    let mut trusted = RootCertStore::empty();
    if let Some(path) = roots {
        let certificates = CertificateDer::pem_file_iter(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
        let certificates =
            certificates.map_err(|error| bad_url(format!("`sslrootcert` {path:?} cannot be read: {error}")))?;
        if trusted.add_parsable_certificates(certificates).0 == 0 {
            return Err(bad_url(format!("`sslrootcert` {path:?} has no certificate in PEM")));
        }
    } else if mode != SslMode::Disable {
        trusted.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    }
    #[allow(deprecated, reason = "the one that has post-quantum key exchange takes a minute of C to build")]
    let config = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().map_err(bad_url)?;
    Ok(MakeRustlsConnect::new(config.with_root_certificates(trusted).with_no_client_auth()))
}

/// Classifies an error of the server called `name`.
pub(super) fn classify(name: &str, error: &tokio_postgres::Error) -> StoreError {
    if let Some(error) = error.as_db_error() {
        let trouble = match error.code().code() {
            "53100" => StoreTrouble::Full,
            "25006" => StoreTrouble::ReadOnly,
            // A table or a column is missing, or the data are corrupt.
            "42P01" | "42703" | "XX001" | "XX002" => StoreTrouble::Damaged,
            // Authentication failed, the database or schema is unknown, or a privilege is missing.
            code if ["28", "3D", "3F", "42"].iter().any(|class| code.starts_with(class)) => StoreTrouble::Misconfigured,
            _ => StoreTrouble::Unreachable,
        };
        return StoreError::new(trouble, format!("{name}: {}", error.message()));
    }
    let text = error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"));
    // Match on the error text, because the driver does not expose the kind of an error that did not come from the
    // server.
    if ["does not support TLS", "certificate"].iter().any(|words| text.contains(words)) {
        let detail = format!(
            "{name}: {text}; add `sslrootcert=FILE` to the URL, or `sslmode=disable` on a network that you trust"
        );
        return StoreError::new(StoreTrouble::Misconfigured, detail);
    }
    let is_config = ["invalid configuration", "authentication error"].iter().any(|words| text.starts_with(words));
    StoreError::new(
        if is_config { StoreTrouble::Misconfigured } else { StoreTrouble::Unreachable },
        format!("{name}: {text}"),
    )
}
