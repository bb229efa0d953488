//! A minimal HTTP client for the admin API.

use std::sync::LazyLock;
use std::time::Duration;

use process_hub_codec::__private::user_secrets::UserSecret;
use serde_json::{Value, json};
use ureq::Agent;
use ureq::http::Request;

/// A response's status and JSON body. Status 0 means that no response arrived.
pub(crate) type Answer = (u16, Value);

/// The manual's page that must list every error code.
const MANUAL: &str = include_str!("../../../../docs/reference/errors.md");

const JSON: (&str, &str) = ("content-type", "application/json");

/// The `Authorization` header with the default token of the tests' nodes.
pub(crate) fn bearer() -> &'static str {
    static BEARER: LazyLock<String> = LazyLock::new(|| format!("Bearer {}", super::user_secret(UserSecret::Token)));
    &BEARER
}

/// Sends one request with a JSON body, or without a body if `body` is null.
pub(crate) fn ask(method: &str, url: &str, body: &Value) -> Answer {
    let text = if body.is_null() { None } else { Some(body.to_string()) };
    with_token(method, url, &[JSON], text.as_deref())
}

/// Sends one request with a JSON body and the given timeout.
pub(crate) fn ask_within(timeout: Duration, method: &str, url: &str, body: &Value) -> Answer {
    send(timeout, method, url, &[JSON, ("authorization", bearer())], Some(&body.to_string()))
}

/// Sends one request with the given headers and body, unchanged.
pub(crate) fn raw(method: &str, url: &str, headers: &[(&str, &str)], body: Option<&str>) -> Answer {
    send(super::WAIT_TIMEOUT, method, url, headers, body)
}

/// Like [`raw`], but adds the default token.
pub(crate) fn with_token(method: &str, url: &str, headers: &[(&str, &str)], body: Option<&str>) -> Answer {
    raw(method, url, &[headers, &[("authorization", bearer())]].concat(), body)
}

/// Fetches `url` as plain text.
///
/// # Panics
/// If the request fails or the response is not `text/plain`.
pub(crate) fn text(url: &str) -> String {
    let agent: Agent = Agent::config_builder().proxy(None).build().into();
    let mut answer = agent.get(url).header("authorization", bearer()).call().unwrap();
    let kind = answer.headers()["content-type"].to_str().unwrap().to_owned();
    assert!(kind.starts_with("text/plain"), "{kind}");
    answer.body_mut().read_to_string().unwrap()
}

pub(crate) fn send(timeout: Duration, method: &str, url: &str, headers: &[(&str, &str)], body: Option<&str>) -> Answer {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None)
        .allow_non_standard_methods(true);
    let agent: Agent = config.timeout_global(Some(timeout)).build().into();
    let mut request = Request::builder().method(method).uri(url);
    for (name, value) in headers {
        request = request.header(*name, *value);
    }

    let sent = match body {
        Some(body) => agent.run(request.body(body.to_owned()).unwrap()),
        None => agent.run(request.body(()).unwrap()),
    };
    let Ok(mut answer) = sent else { return (0, Value::Null) };
    let status = answer.status().as_u16();
    let bytes = answer.body_mut().with_config().limit(1 << 30).read_to_vec().unwrap_or_default();
    let body: Value = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
    if let Some(code) = body["error"]["code"].as_str() {
        assert!(is_in_the_manual(status, code), "{status} {code} is not in the manual's table of errors");
    }

    (status, body)
}

/// Asserts that the response is an error with the `wanted` status, the given `code` and a hint.
pub(crate) fn refused((status, body): &Answer, wanted: u16, code: &str) {
    assert_eq!((*status, &body["error"]["code"]), (wanted, &json!(code)), "{body}");
    assert!(body["error"]["hint"].as_str().is_some_and(|hint| !hint.is_empty()), "{body} has no hint");
}

fn is_in_the_manual(status: u16, code: &str) -> bool {
    let mut rows = MANUAL.lines().filter(|line| line.starts_with(&format!("| {status} |")));
    rows.any(|row| row.contains(&format!("`{code}`")))
}
