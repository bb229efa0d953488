//! The meaning of a connection string's options, and of the variables and files that complete them.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;
use std::{env, fs};

use process_hub_typed::__private::layer::text;
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, SslMode, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::conninfo::{self, Options};
use super::tls::{Check, Tls};
use crate::store::StoreError;
use crate::store::url::{bad_url, unsupported};

/// After this long without an acknowledgement, a connection counts as broken.
const SILENCE: Duration = Duration::from_secs(5);
/// How long one of several hosts may take to connect, so that a request has time for the next ones.
const ONE_OF_SEVERAL: Duration = Duration::from_secs(3);
/// Two for writes and two for reads, as in the default profile, and some for rows, scans, backups and other hubs.
const CONNECTIONS: usize = 8;

/// The variables that give an option its default. Some are here only to be refused, since they restrict connections.
const VARIABLES: [(&str, &str); 27] = [
    ("host", "PGHOST"),
    ("hostaddr", "PGHOSTADDR"),
    ("port", "PGPORT"),
    ("dbname", "PGDATABASE"),
    ("user", "PGUSER"),
    ("password", "PGPASSWORD"),
    ("passfile", "PGPASSFILE"),
    ("options", "PGOPTIONS"),
    ("application_name", "PGAPPNAME"),
    ("connect_timeout", "PGCONNECT_TIMEOUT"),
    ("target_session_attrs", "PGTARGETSESSIONATTRS"),
    ("channel_binding", "PGCHANNELBINDING"),
    ("gssencmode", "PGGSSENCMODE"),
    ("sslmode", "PGSSLMODE"),
    ("sslnegotiation", "PGSSLNEGOTIATION"),
    ("sslrootcert", "PGSSLROOTCERT"),
    ("sslcert", "PGSSLCERT"),
    ("sslkey", "PGSSLKEY"),
    ("sslcertmode", "PGSSLCERTMODE"),
    ("sslsni", "PGSSLSNI"),
    ("ssl_min_protocol_version", "PGSSLMINPROTOCOLVERSION"),
    ("sslcrl", "PGSSLCRL"),
    ("sslcrldir", "PGSSLCRLDIR"),
    ("service", "PGSERVICE"),
    ("require_auth", "PGREQUIREAUTH"),
    ("requirepeer", "PGREQUIREPEER"),
    ("pool_max_conns", "PROCESS_HUB_POOL_MAX_CONNS"),
];

/// Everything needed to connect, with the contents that its files had when it was made.
pub(super) struct Settings {
    /// The store's name in messages. It contains no password.
    pub(super) name: String,
    pub(super) hosts: Vec<Host>,
    /// The driver's options that all hosts share.
    pub(super) config: Config,
    pub(super) tls: MakeRustlsConnect,
    /// The first way to connect, and the way to try if the server rejects that one.
    pub(super) modes: (SslMode, Option<SslMode>),
    /// How long one address may take, up to the end of authentication.
    pub(super) timeout: Duration,
    /// Whether to pass over a primary that is read-only.
    pub(super) needs_writes: bool,
    /// The most connections of the pool.
    pub(super) connections: usize,
}

pub(super) struct Host {
    /// A name, an address, or the directory of a Unix socket.
    pub(super) name: String,
    pub(super) address: Option<IpAddr>,
    pub(super) port: u16,
    pub(super) password: Option<String>,
    /// The host and the database, for messages.
    pub(super) title: String,
}

impl Host {
    pub(super) fn is_socket(&self) -> bool {
        self.address.is_none() && self.name.starts_with('/')
    }

    fn is_local(&self) -> bool {
        let is_loopback = self.name == "localhost" || self.name.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
        self.is_socket() || is_loopback && self.address.is_none_or(|address| address.is_loopback())
    }

    fn place(&self) -> String {
        match self.name.contains(':') {
            true => format!("[{}]:{}", self.name, self.port),
            false => format!("{}:{}", self.name, self.port),
        }
    }
}

/// The options that have not been interpreted yet.
struct Unused(Options);

impl Unused {
    fn text(&mut self, name: &str) -> Option<String> {
        self.0.remove(name).filter(|value| !value.is_empty())
    }

    fn list(&mut self, name: &str) -> Vec<String> {
        self.text(name)
            .iter()
            .flat_map(|list| list.split(','))
            .map(str::to_owned)
            .collect()
    }

    /// A number that is not positive stands for the system's default.
    fn positive(&mut self, name: &str) -> Result<Option<u32>, StoreError> {
        let number = self.text(name).map(|text| parsed::<i32>(name, &text)).transpose()?;
        Ok(number.map(|number| number.max(0).unsigned_abs()))
    }

    fn choice(&mut self, name: &str, allowed: &[&'static str]) -> Result<Option<&'static str>, StoreError> {
        let Some(value) = self.text(name) else { return Ok(None) };
        let found = allowed.iter().copied().find(|allowed| allowed.eq_ignore_ascii_case(&value));
        found
            .map(Some)
            .ok_or_else(|| bad_url(format!("`{name}` must be one of: {}", allowed.join(", "))))
    }
}

fn parsed<T: FromStr>(name: &str, text: &str) -> Result<T, StoreError> {
    text.trim().parse().map_err(|_| bad_url(format!("its `{name}` is malformed")))
}

/// A file in the home directory, if it exists.
fn at_home(path: &str) -> Option<PathBuf> {
    env::home_dir().map(|home| home.join(path)).filter(|path| path.exists())
}

/// The text of a password file. As for psql, an unusable file is no error, since the server may need no password.
fn passwords(path: &Path) -> String {
    let bytes = fs::read(path).unwrap_or_else(|error| {
        crate::log::warn!(?path, problem = error.to_string(), "the store ignores its password file");
        Vec::new()
    });

    match text::decode(&bytes) {
        Ok(text) => text.to_owned(),
        // As for psql, the other lines still count.
        Err(problem) => {
            crate::log::warn!(?path, problem = problem.to_string(), "the store cannot read all of its password file");
            String::from_utf8_lossy(&bytes).into_owned()
        }
    }
}

impl Settings {
    /// Reads the connection string, the environment, and the files that they name.
    pub(super) fn new(text: &str) -> Result<Self, StoreError> {
        let mut options = conninfo::parse(text)?;
        let mut inherited = Vec::new();
        for (name, variable) in VARIABLES {
            if let (false, Ok(value)) = (options.contains_key(name), env::var(variable)) {
                options.insert(name.to_owned(), value);
                inherited.push((name, variable));
            }
        }

        Self::from_options(Unused(options)).map_err(|mut error| {
            if let Some((name, variable)) =
                inherited.iter().find(|(name, _)| error.detail.contains(&format!("`{name}`")))
            {
                error.detail += &format!("; `{name}` comes from {variable}");
            }
            error
        })
    }

    fn from_options(mut options: Unused) -> Result<Self, StoreError> {
        let config = driver_config(&mut options)?;
        let mut hosts = hosts(&mut options)?;
        let user = config
            .get_user()
            .map(str::to_owned)
            .or_else(|| env::var("USER").ok())
            .unwrap_or_default();
        let database = config.get_dbname().unwrap_or(&user);

        let password = options.text("password");
        let file = options.text("passfile");
        let file = file
            .map(PathBuf::from)
            .or_else(|| at_home(".pgpass"))
            .filter(|_| password.is_none());
        let passwords = file.as_deref().map(passwords).unwrap_or_default();
        for host in &mut hosts {
            let name = if host.is_socket() { "localhost" } else { &host.name };
            let port = host.port.to_string();
            let filed = |name| conninfo::password(&passwords, [name, &port, database, &user]);
            host.password = password.clone().or_else(|| filed(&host.name)).or_else(|| filed(name));
            host.title = format!("PostgreSQL at {}, database {database}", host.place());
        }

        let places: Vec<_> = hosts.iter().map(Host::place).collect();
        let name = format!("PostgreSQL at {}, database {database}", places.join(","));
        let timeout = match options.positive("connect_timeout")? {
            Some(0) => Duration::MAX,
            Some(seconds) => Duration::from_secs(seconds.into()),
            None if hosts.len() > 1 => ONE_OF_SEVERAL,
            None => SILENCE,
        };

        let target = options.choice("target_session_attrs", &["any", "primary", "read-write"])?;
        let needs_writes = target.map_or(hosts.len() > 1, |target| target == "read-write");
        let connections = options
            .text("pool_max_conns")
            .map_or(Ok(CONNECTIONS), |it| parsed("pool_max_conns", &it))?;
        if !(2..=1_000).contains(&connections) {
            return Err(bad_url("`pool_max_conns` must be 2 to 1000: a backup takes one, and calls need another"));
        }

        let (modes, tls) = encryption(&mut options, &config, hosts.iter().all(Host::is_local))?;
        // These values change nothing: only the primary is used, and the driver sends UTF-8 without GSSAPI.
        options.choice("load_balance_hosts", &["disable", "random"])?;
        options.choice("gssencmode", &["disable", "prefer"])?;
        options.choice("client_encoding", &["UTF8", "UTF-8", "auto"])?;
        options.choice("sslcompression", &["0"])?;

        if let Some((name, _)) = options.0.iter().find(|(_, value)| !value.is_empty()) {
            return Err(unsupported(name));
        }

        let needs_tls = modes.0 == SslMode::Require && !hosts.iter().all(Host::is_socket);
        Ok(Self {
            name,
            hosts,
            config,
            tls: tls.connector(needs_tls)?,
            modes,
            timeout,
            needs_writes,
            connections,
        })
    }
}

fn hosts(options: &mut Unused) -> Result<Vec<Host>, StoreError> {
    let names = options.list("host");
    let addresses = options.list("hostaddr");
    let ports = options.list("port");

    let len = names.len().max(addresses.len()).max(1);
    if [names.len(), addresses.len()].iter().any(|given| ![0, len].contains(given))
        || ![0, 1, len].contains(&ports.len())
    {
        return Err(bad_url("`host`, `hostaddr` and `port` must list equally many values"));
    }

    let sockets = if Path::new("/var/run/postgresql").is_dir() {
        "/var/run/postgresql"
    } else {
        "/tmp"
    };
    let host = |at: usize| {
        let given = |list: &[String], at: usize| list.get(at).filter(|value| !value.is_empty()).cloned();
        let port = given(&ports, if ports.len() == 1 { 0 } else { at });
        Ok(Host {
            name: given(&names, at)
                .or_else(|| given(&addresses, at))
                .unwrap_or_else(|| sockets.to_owned()),
            address: given(&addresses, at).map(|text| parsed("hostaddr", &text)).transpose()?,
            port: port.map_or(Ok(5_432), |text| parsed("port", &text))?,
            password: None,
            title: String::new(),
        })
    };

    (0..len).map(host).collect()
}

fn driver_config(options: &mut Unused) -> Result<Config, StoreError> {
    let mut config = Config::new();
    if let Some(user) = options.text("user") {
        config.user(user);
    }
    if let Some(database) = options.text("dbname") {
        config.dbname(database);
    }
    if let Some(options) = options.text("options") {
        config.options(options);
    }

    let fallback = options.text("fallback_application_name");
    config.application_name(
        options
            .text("application_name")
            .or(fallback)
            .unwrap_or_else(|| "process-hub".to_owned()),
    );

    config.channel_binding(match options.choice("channel_binding", &["disable", "prefer", "require"])? {
        Some("disable") => ChannelBinding::Disable,
        Some("require") => ChannelBinding::Require,
        _ => ChannelBinding::Prefer,
    });

    if options.choice("sslnegotiation", &["postgres", "direct"])? == Some("direct") {
        config.ssl_negotiation(SslNegotiation::Direct);
    }
    config.keepalives(options.positive("keepalives")? != Some(0));

    let mut positive = |name| options.positive(name).map(|number| number.filter(|number| *number > 0));
    let seconds = |number: u32| Duration::from_secs(number.into());
    config.keepalives_idle(positive("keepalives_idle")?.map_or(SILENCE, seconds));
    if let Some(interval) = positive("keepalives_interval")? {
        config.keepalives_interval(seconds(interval));
    }

    // `keepalives_retries` is the driver's name for it.
    let count = positive("keepalives_count")?.or(positive("keepalives_retries")?);
    if let Some(count) = count {
        config.keepalives_retries(count);
    }

    config.tcp_user_timeout(
        options
            .positive("tcp_user_timeout")?
            .map_or(SILENCE, |ms| Duration::from_millis(ms.into())),
    );

    Ok(config)
}

fn encryption(
    options: &mut Unused,
    config: &Config,
    is_local: bool,
) -> Result<((SslMode, Option<SslMode>), Tls), StoreError> {
    let modes = ["disable", "allow", "prefer", "require", "verify-ca", "verify-full", "no-verify"];
    let mode = options.choice("sslmode", &modes)?;
    let roots = options.text("sslrootcert");
    let certificate = options.text("sslcert");

    let is_direct = config.get_ssl_negotiation() == SslNegotiation::Direct;
    let wants_tls = roots.is_some()
        || certificate.is_some()
        || is_direct
        || config.get_channel_binding() == ChannelBinding::Require;
    let mode = mode.unwrap_or(if is_local && !wants_tls { "allow" } else { "require" });

    let modes = match mode {
        "disable" => (SslMode::Disable, None),
        "allow" => (SslMode::Disable, Some(SslMode::Require)),
        "prefer" => (SslMode::Prefer, Some(SslMode::Disable)),
        _ => (SslMode::Require, None),
    };

    if is_direct && modes.0 != SslMode::Require {
        return Err(bad_url("`sslnegotiation` can be direct only if `sslmode` demands TLS"));
    }

    let roots = match roots {
        Some(path) => (path != "system").then(|| path.into()),
        None => at_home(".postgresql/root.crt"),
    };
    let check = match (mode, &roots) {
        ("disable" | "no-verify", _) | ("allow", None) => Check::Nothing,
        ("allow" | "verify-ca", Some(_)) => Check::Authority,
        // The system's authorities sign for the whole internet, so their signature proves nothing without the name.
        _ => Check::Name,
    };

    let is_anonymous = options.choice("sslcertmode", &["disable", "allow"])? == Some("disable") || mode == "disable";
    let certificate = certificate.map(PathBuf::from).or_else(|| at_home(".postgresql/postgresql.crt"));
    let key = options
        .text("sslkey")
        .map(PathBuf::from)
        .or_else(|| at_home(".postgresql/postgresql.key"));
    let identity = match (certificate.filter(|_| !is_anonymous), key) {
        (Some(_), None) => return Err(bad_url("`sslcert` needs `sslkey`")),
        (certificate, key) => certificate.zip(key),
    };
    let oldest = options.choice("ssl_min_protocol_version", &["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"])?;
    let sends_name = options.choice("sslsni", &["0", "1"])? != Some("0");
    Ok((modes, Tls { check, roots, identity, sends_name, allows_tls12: oldest != Some("TLSv1.3") }))
}
