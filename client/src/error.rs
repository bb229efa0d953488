//! The error of a request.

use std::fmt;
use std::time::Duration;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// A request has failed. The text names the cause and a remedy.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("{text}")]
pub struct Error {
    code: String,
    text: String,
    pub(crate) may_have_taken_effect: bool,
    /// Whether another attempt may succeed.
    pub(crate) is_transient: bool,
    /// The answer's `Retry-After`, or zero.
    pub(crate) retry_after: Duration,
    /// The child's own error, for the code `rejected`.
    detail: Option<Box<Value>>,
}

/// A `main` that returns an error prints `Debug`, and a derived one would bury the remedy.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

#[derive(Deserialize)]
struct Body {
    error: Refusal,
}

#[derive(Deserialize)]
struct Refusal {
    code: String,
    message: String,
    hint: String,
    #[serde(default)]
    may_have_been_handled: bool,
    #[serde(default)]
    detail: Value,
}

pub(crate) fn with_causes(error: &dyn std::error::Error) -> String {
    error
        .source()
        .map_or_else(|| error.to_string(), |cause| format!("{error}: {}", with_causes(cause)))
}

impl Error {
    fn new(code: &str, text: String) -> Self {
        Self {
            code: code.to_owned(),
            text,
            may_have_taken_effect: false,
            is_transient: false,
            retry_after: Duration::ZERO,
            detail: None,
        }
    }

    pub(crate) fn invalid(text: impl Into<String>) -> Self {
        Self::new("invalid", text.into())
    }

    pub(crate) fn unreachable(problem: &str) -> Self {
        let text = format!("no gateway has answered ({problem}): check their addresses, and that they run");
        Self {
            may_have_taken_effect: true,
            is_transient: true,
            ..Self::new("unreachable", text)
        }
    }

    pub(crate) fn from_http(error: reqwest::Error) -> Self {
        Self {
            may_have_taken_effect: !error.is_connect(),
            ..Self::unreachable(&with_causes(&error))
        }
    }

    pub(crate) fn bad_reply(error: serde_json::Error) -> Self {
        let text = format!("the answer does not fit ({error}): use the type that the kind sends");
        Self { may_have_taken_effect: true, ..Self::new("bad_reply", text) }
    }

    /// The error in an answer. One without the gateway's JSON comes from a proxy or from another server.
    pub(crate) fn from_response(status: u16, body: &[u8]) -> Self {
        let is_transient = matches!(status, 408 | 429 | 502..=504);
        match serde_json::from_slice(body) {
            // The child's own error is final whatever its status, since a repeat under the key would get it again.
            Ok(Body {
                error: Refusal { code, message, may_have_been_handled: may_have_taken_effect, detail, .. },
            }) if code == "rejected" => {
                let text = format!("{message}: {detail}");
                Self { may_have_taken_effect, detail: Some(Box::new(detail)), ..Self::new(&code, text) }
            }
            Ok(Body {
                error: Refusal { code, message, hint, may_have_been_handled: may_have_taken_effect, .. },
            }) => Self {
                may_have_taken_effect,
                is_transient,
                ..Self::new(&code, format!("{message}: {hint}"))
            },
            Err(_) => Self {
                may_have_taken_effect: status >= 500,
                is_transient,
                ..Self::unreachable(&format!("status {status}"))
            },
        }
    }

    /// The gateway's code, such as `forbidden`. The client's own codes are `invalid`, `unreachable` and `bad_reply`.
    #[must_use]
    pub fn code(&self) -> &str {
        &self.code
    }

    /// The child's own error, if the code is `rejected` and that error is an `E`.
    #[must_use]
    pub fn detail<E: DeserializeOwned>(&self) -> Option<E> {
        serde_json::from_value(self.detail.as_deref()?.clone()).ok()
    }

    /// Whether any attempt of the call may have taken effect, or may still do so. If so, it is safe to repeat only a
    /// [`Child::call_once`](crate::Child::call_once), under the same key.
    #[must_use]
    pub fn may_have_taken_effect(&self) -> bool {
        self.may_have_taken_effect
    }
}
