//! The HTTP client for the admin API.

use std::ffi::OsString;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::Duration;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio_rustls::rustls;
use ureq::Agent;
use ureq::http::Response;
use ureq::http::request::Builder;
use ureq::tls::TlsConfig;

use super::access::{Access, Credential};
use super::{authority, hints};
use crate::address;
use crate::api::{ErrorBody, Health, KEEP_ALIVE};
use crate::args::ClientArgs;
use crate::failure::{Failure, Outcome};
use crate::output::warn;
use crate::secret::{self, Secret};

/// The default admin address, used if neither `--admin` nor `PROCESS_HUB_ADMIN` is set.
const DEFAULT_ADMIN: &str = "7501";
/// Bodies of more bytes than this are sent with `Expect: 100-continue`, so the node can reject them unread.
const EXPECT_CONTINUE_BYTES: usize = 1 << 20;
/// The maximum response size in bytes, enough for the registry of a million children.
const MAX_RESPONSE_BYTES: u64 = 1 << 30;
/// Extra time allowed for the node's response, on top of the request's own timeout.
const TIMEOUT_MARGIN: Duration = Duration::from_secs(10);
/// The read timeout of an event stream. A node that sends nothing for this long, not even a keep-alive, counts as lost.
const STREAM_READ_TIMEOUT: Duration = KEEP_ALIVE.saturating_mul(6);

const SEGMENT_ESCAPE_SET: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

/// Percent-encodes a name as one segment of a URL path.
pub(crate) fn encode_segment(name: &str) -> String {
    utf8_percent_encode(name, SEGMENT_ESCAPE_SET).to_string()
}

/// A client for the admin API of one node.
#[derive(Clone, Debug)]
pub(crate) struct Client {
    agent: Agent,
    base_url: String,
    access: Access,
    idempotency_key: Option<String>,
}

impl Client {
    pub(crate) fn from_args(args: &ClientArgs) -> Outcome<Client> {
        let env_value = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
        let from_outside = || env_value("PROCESS_HUB_ADMIN").map(OsString::into_string).transpose();
        let admin = match &args.admin {
            Some(admin) => Some(admin.clone()),
            None => from_outside().map_err(|_| Failure::usage("PROCESS_HUB_ADMIN is not UTF-8"))?,
        };
        let target = address::parse_target(admin.as_deref().unwrap_or(DEFAULT_ADMIN))?;

        let token_file = args
            .token_file
            .clone()
            .or_else(|| env_value("PROCESS_HUB_TOKEN_FILE").map(PathBuf::from));
        let token = token_file.as_deref().map(secret::token).transpose()?;

        if target.port_is_guessed {
            let text = format!("--admin {} names no port, which stands for port 80", admin.unwrap_or_default());
            let hint = format!("a node serves its admin API at port 7501: {}:7501; port 80 is {0}", target.url);
            if token.is_some() {
                return Err(Failure::usage(text).hint(hint));
            }
            warn(format_args!("{text}; {hint}"));
        }

        let tls = match (target.is_tls, &args.admin_ca) {
            (true, file) => Some(authority::client_tls_config(file.as_deref())?),
            (false, None) => None,
            (false, Some(_)) => {
                return Err(Failure::usage(format!("--admin-ca is for https://, and {} is not", target.url))
                    .hint("give --admin https://HOST:PORT where a proxy speaks TLS, or leave --admin-ca out"));
            }
        };

        Ok(Client::with(target.url, token, tls))
    }

    /// A client of the node at `url`. Nothing is sent yet.
    pub(crate) fn new(url: &str, token: Option<Secret>) -> Outcome<Client> {
        Ok(Client::with(address::parse_target(url)?.url, token, None))
    }

    fn with(base: String, token: Option<Secret>, tls: Option<TlsConfig>) -> Client {
        let config = Agent::config_builder()
            .http_status_as_error(false)
            .max_redirects(0)
            // Ignore web proxies set in the environment: admin traffic goes directly to the node.
            .proxy(None)
            .timeout_connect(Some(Duration::from_secs(3)));

        let config = match tls {
            Some(tls) => config.tls_config(tls),
            None => config,
        };
        Client {
            agent: config.build().into(),
            base_url: base,
            access: Access::new(token),
            idempotency_key: None,
        }
    }

    /// Returns a client for the node at `address`, with the same token and trusted certificate authorities as this
    /// client.
    pub(crate) fn for_peer(&self, address: &str) -> Outcome<Client> {
        let target = address::parse_target(address)?;
        if target.port_is_guessed || target.is_tls != self.base_url.starts_with("https:") {
            return Err(Failure::usage(format!("{address} names no port, or another scheme than {}", self.base_url))
                .hint("give all nodes as HOST:PORT, or all as https://HOST:PORT"));
        }
        Ok(Client { base_url: target.url, access: self.access.for_peer(), ..self.clone() })
    }

    /// A client that sends this key with its requests.
    pub(crate) fn with_idempotency_key(&self, key: Option<&str>) -> Client {
        Client { idempotency_key: key.map(str::to_owned), ..self.clone() }
    }

    /// The base URL of all requests.
    pub(crate) fn base_url(&self) -> &str {
        &self.base_url
    }

    /// The node's pass, once an answer has shown that the node is this user's.
    pub(super) fn pass(&self) -> Option<Credential> {
        self.access.pass()
    }

    pub(crate) fn get<T: DeserializeOwned>(&self, path: &str) -> Outcome<T> {
        self.send("GET", path, None::<&()>, TIMEOUT_MARGIN)
    }

    pub(crate) fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize, wait: Duration) -> Outcome<T> {
        self.send("POST", path, Some(body), wait + TIMEOUT_MARGIN)
    }

    pub(crate) fn delete<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize, wait: Duration) -> Outcome<T> {
        self.send("DELETE", path, Some(body), wait + TIMEOUT_MARGIN)
    }

    /// Returns `named`, or by default the node's only hub or `demo`.
    pub(crate) fn hub(&self, named: Option<&str>) -> Outcome<String> {
        if let Some(name) = named {
            return Ok(name.to_owned());
        }
        default_hub(&self.health()?)
    }

    pub(crate) fn health(&self) -> Outcome<Health> {
        let health: Value = self.get("/v1/health")?;
        if health.get("node").is_none() {
            // The answer names no node, because an unauthorized client learns only that the node is alive. Call another
            // route to get an error that explains the problem.
            self.get::<Value>("/v1/members")?;
        }

        serde_json::from_value(health).map_err(|error| self.not_an_admin_api(&error))
    }

    /// Opens an event stream and returns its body. The stream has no overall deadline.
    pub(crate) fn stream(&self, path: &str) -> Outcome<ureq::BodyReader<'static>> {
        let answer = self.exchange("GET", path, "text/event-stream", |request| {
            let request = self.agent.configure_request(request.body(())?);
            self.agent.run(request.timeout_per_read(Some(STREAM_READ_TIMEOUT)).build())
        });

        let answer = answer.map_err(|error| self.transport_failure(&error, 0))?;
        if answer.status().is_success() && answer.body().mime_type() == Some("text/event-stream") {
            return Ok(answer.into_body().into_reader());
        }

        self.read::<Value>(answer)?;
        Err(self.not_an_admin_api(&"it sends no event stream"))
    }

    /// Lets `run` complete and send a request. Repeats that once if the answer has revealed the node's pass.
    fn exchange(
        &self,
        method: &str,
        path: &str,
        accept: &str,
        run: impl Fn(Builder) -> Result<Response<ureq::Body>, ureq::Error>,
    ) -> Result<Response<ureq::Body>, ureq::Error> {
        let shown = self.access.credential(&self.base_url);
        let answer = run(self.request(method, path, accept, shown.as_ref()))?;
        if !self.access.learn(&self.base_url, shown.as_ref(), answer.headers()) {
            return Ok(answer);
        }

        run(self.request(method, path, accept, self.access.credential(&self.base_url).as_ref()))
    }

    fn request(&self, method: &str, path: &str, accept: &str, credential: Option<&Credential>) -> Builder {
        let base_url = credential.map_or(&self.base_url, |credential| &credential.base_url);
        let url = format!("{base_url}{path}");
        let mut request = ureq::http::Request::builder().method(method).uri(url).header("accept", accept);
        if let Some(key) = &self.idempotency_key {
            request = request.header("idempotency-key", key);
        }

        match credential {
            Some(credential) => request.header("authorization", format!("Bearer {}", credential.secret.expose())),
            None => request,
        }
    }

    fn send<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: Option<&impl Serialize>,
        wait: Duration,
    ) -> Outcome<T> {
        let body = body.map(serde_json::to_vec).transpose().map_err(Failure::failed)?;
        let size = body.as_ref().map_or(0, Vec::len);
        if body.is_some() && self.access.is_untried() {
            // Get the pass first: a node closes the connection of a refused request, perhaps while its body is sent.
            let probe = |request: Builder| self.run(request.body(())?, TIMEOUT_MARGIN);
            self.exchange("GET", "/v1/health", "application/json", probe)
                .map_err(|error| self.transport_failure(&error, 0))?;
        }

        let sent = self.exchange(method, path, "application/json", |mut request| {
            let Some(body) = &body else { return self.run(request.body(())?, wait) };
            request = request.header("content-type", "application/json");
            if size > EXPECT_CONTINUE_BYTES {
                request = request.header("expect", "100-continue");
            }

            self.run(request.body(body.as_slice())?, wait)
        });

        let answer = sent.map_err(|error| self.transport_failure(&error, size))?;
        self.read(answer)
    }

    fn run<S: ureq::AsSendBody>(
        &self,
        request: ureq::http::Request<S>,
        wait: Duration,
    ) -> Result<Response<ureq::Body>, ureq::Error> {
        let request = self
            .agent
            .configure_request(request)
            .timeout_global(Some(wait))
            .allow_non_standard_methods(true);
        self.agent.run(request.build())
    }

    fn read<T: DeserializeOwned>(&self, mut answer: Response<ureq::Body>) -> Outcome<T> {
        let status = answer.status();
        let bytes = answer
            .body_mut()
            .with_config()
            .limit(MAX_RESPONSE_BYTES)
            .read_to_vec()
            .map_err(|error| self.transport_failure(&error, 0))?;

        if status.is_success() {
            return serde_json::from_slice(&bytes).map_err(|error| self.not_an_admin_api(&error));
        }

        match serde_json::from_slice::<ErrorBody>(&bytes) {
            Ok(ErrorBody { error }) => Err(Failure::from_node(hints::for_command_line(error))),
            Err(_) => Err(self.not_an_admin_api(&status)),
        }
    }

    /// Converts a transport error into a failure with a hint. `size` is the length of the request body, in bytes.
    fn transport_failure(&self, error: &ureq::Error, size: usize) -> Failure {
        if let ureq::Error::BadUri(_) | ureq::Error::Http(_) = error {
            return Failure::usage(format!("--admin {}: {error}", self.base_url)).hint("give http://HOST:PORT");
        }

        let failure =
            Failure::unreachable(format!("no answer from the node's admin API at {}: {error}", self.base_url));
        if let Some(problem) = tls_problem(error) {
            return failure.hint(match problem {
                rustls::Error::InvalidCertificate(_) => {
                    "name the authority that signed the certificate there with --admin-ca FILE"
                }
                _ => "nodes speak http://, and a proxy before them may speak https://",
            });
        }

        match error {
            ureq::Error::Io(error)
                if size > EXPECT_CONTINUE_BYTES
                    && [ErrorKind::BrokenPipe, ErrorKind::ConnectionReset].contains(&error.kind()) =>
            {
                failure.hint(format!(
                    "the request has {size} bytes, which may be more than a node reads: send less at a time"
                ))
            }
            _ => failure
                .hint("check that the node runs there (process-hub node --admin HOST:PORT), and name it with --admin"),
        }
    }

    fn not_an_admin_api(&self, problem: &dyn std::fmt::Display) -> Failure {
        Failure::unreachable(format!("the server at {} is not a node's admin API ({problem})", self.base_url))
            .hint("name the node's --admin address with --admin")
    }
}

/// The default hub when none is named: the node's only hub, or `demo`.
pub(crate) fn default_hub(health: &Health) -> Outcome<String> {
    match health.hubs.as_slice() {
        [only] => Ok(only.clone()),
        several if several.iter().any(|hub| hub == "demo") => Ok("demo".to_owned()),
        several => Err(Failure::usage(format!("the node is in {} hubs", several.len()))
            .hint(format!("name one with --hub: {}", several.join(", ")))),
    }
}

/// Returns the underlying TLS error, if there is one.
fn tls_problem(error: &ureq::Error) -> Option<&rustls::Error> {
    match error {
        ureq::Error::Rustls(error) => Some(error),
        ureq::Error::Io(error) => error.get_ref()?.downcast_ref(),
        _ => None,
    }
}
