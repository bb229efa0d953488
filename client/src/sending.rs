//! Repeats a request across the gateways until it has an answer.

use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};

use reqwest::header::{AUTHORIZATION, CONTENT_TYPE, DATE, HeaderMap, RETRY_AFTER};
use reqwest::{RequestBuilder, Response, Url};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until, timeout_at};

use crate::{Client, Error, random};

/// After this long the first attempt gives way to another gateway. Each attempt that times out doubles it.
const FIRST_ATTEMPT_TIMEOUT: Duration = Duration::from_secs(4);
const FIRST_BACKOFF: Duration = Duration::from_millis(20);
const MAX_BACKOFF: Duration = Duration::from_secs(2);

/// Between half of the span and all of it, so that clients do not return together.
pub(crate) fn jittered(span: Duration) -> Duration {
    span / 512 * (256 + u32::from(random().unwrap_or(0) as u8))
}

/// The pause that an answer asks for, in seconds or as a date. A date counts from the server's clock.
fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = |name| headers.get(name)?.to_str().ok();
    let date = |name| httpdate::parse_http_date(text(name)?).ok();
    let until_date = || {
        date(RETRY_AFTER)?
            .duration_since(date(DATE).unwrap_or_else(SystemTime::now))
            .ok()
    };
    text(RETRY_AFTER)?.parse().ok().map(Duration::from_secs).or_else(until_date)
}

/// Spells a key without escapes, so that gateways of all releases read the same key, also in the middle of an upgrade.
fn key_header(key: &str) -> String {
    if key.contains(['"', '\\']) && !key.starts_with('"') {
        key.to_owned()
    } else {
        format!("\"{key}\"")
    }
}

/// The type that a caller expects from a route whose errors have statuses. Other routes send the whole reply anyway.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Expects {
    /// The body of an answer of status 200.
    Body,
    /// The child's whole reply, which is a `Result`.
    Reply,
}

impl Client {
    pub(crate) async fn post<R: DeserializeOwned>(
        &self,
        path: &[&str],
        key: Option<&str>,
        body: &impl Serialize,
        expects: Expects,
    ) -> Result<R, Error> {
        let body =
            serde_json::to_vec(body).map_err(|error| Error::invalid(format!("the body has no JSON form: {error}")))?;
        self.with_retries(path, key.is_some(), |url| {
            let mut request = self.http.post(url).header(CONTENT_TYPE, "application/json").body(body.clone());
            if let Some(key) = key {
                request = request.header("idempotency-key", key_header(key));
            }

            async {
                let response = match self.send(request).await {
                    Ok(response) => response,
                    Err(error) => {
                        let Some(detail) = error.detail::<Value>().filter(|_| expects == Expects::Reply) else {
                            return Err(error);
                        };
                        return serde_json::from_value(json!({"Err": detail})).map_err(Error::bad_reply);
                    }
                };

                let is_part = expects == Expects::Reply && response.headers().contains_key("process-hub-reply");
                let mut reply = response.bytes().await.map_err(Error::from_http)?;
                if is_part {
                    reply = [&b"{\"Ok\":"[..], &reply[..], &b"}"[..]].concat().into();
                }

                serde_json::from_slice(&reply).map_err(Error::bad_reply)
            }
        })
        .await
    }

    pub(crate) async fn send(&self, request: RequestBuilder) -> Result<Response, Error> {
        let response = request
            .header(AUTHORIZATION, self.authorization.clone())
            .send()
            .await
            .map_err(Error::from_http)?;

        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let retry_after = retry_after(response.headers()).unwrap_or_default();
        let mut error = Error::from_response(status.as_u16(), &response.bytes().await.map_err(Error::from_http)?);
        error.retry_after = retry_after;
        Err(error)
    }

    pub(crate) async fn with_retries<T, F>(
        &self,
        path: &[&str],
        is_call: bool,
        attempt: impl Fn(Url) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        // A URL drops these, and would name another child.
        let unfit = path
            .iter()
            .find(|part| ["", ".", ".."].contains(part) || part.contains(char::is_control));
        if let Some(part) = unfit {
            return Err(Error::invalid(format!("{part:?} cannot be part of a URL: use another id or name")));
        }

        let deadline = Instant::now() + self.timeout;
        let mut at = self.current_gateway.load(Ordering::Relaxed);
        let mut limit = FIRST_ATTEMPT_TIMEOUT;
        let mut pause = FIRST_BACKOFF;
        let mut may_have_taken_effect = false;
        let mut not_before = vec![Instant::now(); self.gateways.len()];
        loop {
            let mut url = self.gateways[at].clone();
            if let Ok(mut segments) = url.path_segments_mut() {
                segments.pop_if_empty().push("v1").extend(path);
            }

            let mut error = match timeout_at(deadline.min(Instant::now() + limit), attempt(url)).await {
                Ok(Ok(answer)) => return Ok(answer),
                Ok(Err(error)) => error,
                Err(_) => {
                    limit *= 2;
                    Error::unreachable(&format!("{} is silent", self.gateways[at]))
                }
            };

            may_have_taken_effect |= error.may_have_taken_effect && is_call;
            error.may_have_taken_effect = may_have_taken_effect;
            if !error.is_transient {
                return Err(error);
            }

            let now = Instant::now();
            let count = self.gateways.len();
            not_before[at] = now + error.retry_after.min(self.timeout);

            let next = (1..=count)
                .map(|step| (at + step) % count)
                .min_by_key(|&next| not_before[next].max(now));
            let next = next.unwrap_or(at);
            let _ = self
                .current_gateway
                .compare_exchange(at, next, Ordering::Relaxed, Ordering::Relaxed);
            at = next;

            let earliest = not_before[at].max(now);
            if earliest + pause >= deadline {
                return Err(error);
            }

            sleep_until(earliest + jittered(pause)).await;
            pause = (pause * 2).min(MAX_BACKOFF);
        }
    }
}
