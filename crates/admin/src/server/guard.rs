//! Access control: checks `Host` and `Origin` to reject cross-site requests, and checks the bearer token.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use std::net::IpAddr;
use std::sync::Arc;

use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::header::{AUTHORIZATION, CONTENT_TYPE, HOST, ORIGIN};
use axum::http::{HeaderMap, HeaderValue, StatusCode, Version};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use subtle::ConstantTimeEq;
use tokio::sync::watch;

use crate::http::error::ApiError;
use crate::server::{page, probe_requests};
use crate::shared::pass::{PROOF_HEADER, Pass};

/// The minimum length of the token, in bytes, if other machines can reach the API. `openssl rand -hex 16` prints a
/// token of this length.
pub const MIN_SECRET_BYTES: usize = 32;

/// Returns the current token.
pub(crate) type TokenSource = Arc<dyn Fn() -> String + Send + Sync>;

/// The requirements that a request must meet.
pub(crate) struct Guard {
    /// Accepted host names, in lower case. `localhost` and IP addresses are always accepted.
    hosts: Vec<String>,
    token: Option<String>,
    /// Stands in for the user's token. The flag is set when the server stops.
    pass: Option<(Pass, watch::Receiver<bool>)>,
    /// Replaces `token`, if the token can change. The number is the length of the shortest token that is accepted.
    token_source: Option<(TokenSource, usize)>,
}

impl Guard {
    pub(crate) fn new(hosts: &[String], token: Option<String>) -> Self {
        Self {
            hosts: hosts.iter().map(|host| host.to_ascii_lowercase()).collect(),
            token,
            token_source: None,
            pass: None,
        }
    }

    pub(crate) fn with_token_source(self, source: Option<TokenSource>, shortest: usize) -> Self {
        Self { token_source: source.map(|source| (source, shortest)), ..self }
    }

    pub(crate) fn with_pass(self, pass: Pass, has_stopped: watch::Receiver<bool>) -> Self {
        Self { pass: Some((pass, has_stopped)), ..self }
    }

    /// Once the server stops, another user can take over its address and receive its pass.
    fn is_pass(&self, shown: &str) -> bool {
        let Some((pass, has_stopped)) = &self.pass else { return false };
        bool::from(shown.as_bytes().ct_eq(pass.secret.as_bytes())) && !*has_stopped.borrow()
    }

    fn with_proof(&self, mut response: Response) -> Response {
        if let Some((pass, _)) = &self.pass
            && let Ok(proof) = HeaderValue::from_str(&pass.proof)
        {
            response.headers_mut().insert(PROOF_HEADER, proof);
        }
        response
    }

    fn check(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        self.check_site(headers)?;
        self.check_token(single_header(headers, AUTHORIZATION.as_str())?)
    }

    fn check_site(&self, headers: &HeaderMap) -> Result<(), ApiError> {
        let host = single_header(headers, HOST.as_str())?.ok_or_else(|| {
            // Error `missing_host` (400): the `Host` header is missing
            ApiError::bad_request("missing_host", "the request has no Host header", "send HTTP/1.1 with a Host header")
        })?;

        // Prevents DNS rebinding: a site that points its own name at this machine sends that name as `Host`. IP
        // addresses cannot be rebound, so they are accepted.
        if !self.accepts_host(host) {
            let hint =
                "use localhost or an IP address, or start the node with --admin-host NAME (in a program: Admin::hosts)";
            // Error `foreign_host` (403): the `Host` is [not allowed](admin-api.md#who-may-ask)
            return Err(forbidden(
                "foreign_host",
                &format!("this node does not accept the host name in `{host}`"),
                hint,
            ));
        }

        if let Some(origin) = single_header(headers, ORIGIN.as_str())? {
            let site = origin.split_once("://").map_or("", |(_, authority)| authority);
            // A plain proxy replaces `Host`. Another port of its name may be another site, but that lacks the token.
            let has_token = self.token.is_some() || self.token_source.is_some();
            let is_proxy = has_token && self.hosts.contains(&host_of(site).to_ascii_lowercase());
            if !site.eq_ignore_ascii_case(host) && !is_proxy {
                let hint = "pages of other sites may not use the admin API; behind a proxy, set a token and name the \
                            proxy with --admin-host";
                let message = format!("the header `Origin: {origin}` names another site than `Host: {host}`");
                // Error `foreign_origin` (403): the `Origin` is [not allowed](admin-api.md#who-may-ask)
                return Err(forbidden("foreign_origin", &message, hint));
            }
        }

        Ok(())
    }

    fn check_token(&self, shown: Option<&str>) -> Result<(), ApiError> {
        let current = self.token_source.as_ref().map(|(source, _)| source());
        let Some(token) = current.as_deref().map(str::trim).or(self.token.as_deref()) else { return Ok(()) };
        let is_usable = self.token_source.as_ref().is_none_or(|(_, shortest)| token.len() >= *shortest);
        let hint = if self.pass.is_some() {
            "send `authorization: Bearer TOKEN`, with the token of the node's user: by default in ~/.process-hub/token"
        } else {
            "send `authorization: Bearer TOKEN` (process-hub: --token-file FILE)"
        };
        // Error `unauthorized` (401): the token is missing or wrong
        let unauthorized = |message| ApiError::new(StatusCode::UNAUTHORIZED, "unauthorized", message, hint);
        let shown = shown.ok_or_else(|| unauthorized("this node asks for a token"))?;
        let (scheme, shown) = shown.split_once(' ').unwrap_or_default();
        let equal = bool::from(shown.trim().as_bytes().ct_eq(token.as_bytes())) || self.is_pass(shown.trim());
        if scheme.eq_ignore_ascii_case("bearer") && equal && is_usable {
            return Ok(());
        }

        Err(unauthorized("the token is not this node's"))
    }

    fn accepts_host(&self, authority: &str) -> bool {
        let host = host_of(authority).to_ascii_lowercase();
        host == "localhost" || host.parse::<IpAddr>().is_ok() || self.hosts.contains(&host)
    }
}

/// The host of `host`, `host:port`, `[v6]` or `[v6]:port`.
fn host_of(authority: &str) -> &str {
    if let Some(rest) = authority.strip_prefix('[') {
        return rest.split_once(']').map_or(rest, |(host, _)| host);
    }
    authority.rsplit_once(':').map_or(authority, |(host, _)| host)
}

pub(crate) fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, ApiError> {
    let mut values = headers.get_all(name).iter();
    let first = values.next().map(|value| value.to_str());
    match (first, values.next()) {
        (None, _) => Ok(None),
        (Some(Ok(value)), None) => Ok(Some(value)),
        // Error `malformed_header` (400): a header is invalid or repeated
        _ => Err(ApiError::bad_request(
            "malformed_header",
            format!("the header `{name}` is not one line of ASCII"),
            "send it once",
        )),
    }
}

fn forbidden(code: &'static str, message: &str, hint: &str) -> ApiError {
    ApiError::new(StatusCode::FORBIDDEN, code, message, hint)
}

/// Middleware that rejects requests that fail the [`Guard`]'s checks, except health and readiness probes. The files
/// of the live page are exempt from the token only.
pub(crate) async fn guard(
    State(guard): State<Arc<Guard>>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    // A user's server may speak HTTP/2, which carries the host in the URI.
    if request.version() >= Version::HTTP_2
        && let Some(host) = request.uri().authority().and_then(|host| host.as_str().parse().ok())
    {
        request.headers_mut().insert(HOST, host);
    }

    let headers = request.headers();
    let checked = if page::is_requested(&request) {
        guard.check_site(headers)
    } else {
        guard.check(headers)
    };
    if let Err(refused) = checked {
        let response = match probe_requests::admit(&mut request, refused) {
            Ok(()) => next.run(request).await,
            Err(refused) => refused.into_response(),
        };
        return Ok(guard.with_proof(response));
    }

    let shown = single_header(request.headers(), AUTHORIZATION.as_str())
        .ok()
        .flatten()
        .map(str::to_owned);
    let response = next.run(request).await;
    if guard.token_source.is_none() || response.headers().get(CONTENT_TYPE).is_none_or(|it| it != "text/event-stream") {
        return Ok(response);
    }

    // A stream ends with the token that has opened it, before its next event or keep-alive.
    let is_allowed = move |_: &_| std::future::ready(guard.check_token(shown.as_deref()).is_ok());
    Ok(response.map(|body| Body::from_stream(body.into_data_stream().take_while(is_allowed))))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn verdict(guard: &Guard, headers: &[(&'static str, &str)]) -> &'static str {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(*name, HeaderValue::from_str(value).unwrap());
        }
        guard.check(&map).map_or_else(|error| error.code(), |()| "ok")
    }

    #[test]
    fn unknown_host_names_are_rejected() {
        let guard = Guard::new(&["Hub.Example".to_owned()], None);
        for (host, answer) in [
            ("127.0.0.1:7501", "ok"),
            ("localhost", "ok"),
            ("LOCALHOST:1", "ok"),
            ("[::1]:7501", "ok"),
            ("10.0.0.7:80", "ok"),
            ("hub.example:7501", "ok"),
            ("evil.example:7501", "foreign_host"),
            ("127.0.0.1.evil.example", "foreign_host"),
            ("", "foreign_host"),
        ] {
            assert_eq!(verdict(&guard, &[("host", host)]), answer, "{host}");
        }
        assert_eq!(verdict(&guard, &[]), "missing_host");
        assert_eq!(verdict(&guard, &[("host", "localhost"), ("host", "localhost")]), "malformed_header");
    }

    #[test]
    fn pages_of_other_sites_are_refused() {
        let guard = Guard::new(&[], None);
        let host = ("host", "127.0.0.1:7501");
        assert_eq!(verdict(&guard, &[host, ("origin", "http://127.0.0.1:7501")]), "ok");
        for origin in ["http://evil.example", "http://127.0.0.1:7502", "null", "http://127.0.0.1:7501.evil.example"] {
            assert_eq!(verdict(&guard, &[host, ("origin", origin)]), "foreign_origin", "{origin}");
        }
    }

    #[test]
    fn a_named_proxy_may_replace_the_host_if_there_is_a_token() {
        let from = |origin, token: Option<&str>| {
            let guard = Guard::new(&["ops".to_owned()], token.map(str::to_owned));
            verdict(&guard, &[("host", "127.0.0.1:7501"), ("origin", origin), ("authorization", "Bearer t")])
        };
        assert_eq!(from("http://ops:8080", Some("t")), "ok");
        assert_eq!([from("http://ops:8080", None), from("http://ops.example", Some("t"))], ["foreign_origin"; 2]);
    }

    #[test]
    fn an_unusable_replacement_token_admits_no_request() {
        for (current, shortest, answer) in [("new", 1, "ok"), ("new", 32, "unauthorized"), ("", 1, "unauthorized")] {
            let source: TokenSource = Arc::new(move || current.to_owned());
            let guard = Guard::new(&[], Some("old".to_owned())).with_token_source(Some(source), shortest);
            let with = |token| verdict(&guard, &[("host", "localhost"), ("authorization", &format!("Bearer {token}"))]);
            assert_eq!((with(current), with("old")), (answer, "unauthorized"));
        }
    }

    #[test]
    fn the_pass_ends_when_the_server_stops() {
        let pass = Pass::new("token", "127.0.0.1:7501".parse().unwrap(), "1");
        let secret = pass.secret.clone();
        let stop = watch::Sender::new(false);
        let guard = Guard::new(&[], Some("token".to_owned())).with_pass(pass, stop.subscribe());
        let with = |shown| verdict(&guard, &[("host", "localhost"), ("authorization", &format!("Bearer {shown}"))]);
        assert_eq!((with(secret.as_str()), with("token"), with("")), ("ok", "ok", "unauthorized"));

        stop.send_replace(true);
        assert_eq!((with(secret.as_str()), with("token")), ("unauthorized", "ok"));
    }

    #[test]
    fn the_token_is_needed_when_there_is_one() {
        let guard = Guard::new(&[], Some("a-token-of-thirty-two-characters".to_owned()));
        let host = ("host", "localhost");
        assert_eq!(verdict(&guard, &[host]), "unauthorized");
        assert_eq!(
            verdict(&guard, &[host, ("authorization", "Bearer a-token-of-thirty-two-characterz")]),
            "unauthorized"
        );
        assert_eq!(
            verdict(&guard, &[host, ("authorization", "Basic a-token-of-thirty-two-characters")]),
            "unauthorized"
        );
        assert_eq!(verdict(&guard, &[host, ("authorization", "bearer a-token-of-thirty-two-characters")]), "ok");
    }
}
