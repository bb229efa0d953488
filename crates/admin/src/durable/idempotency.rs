//! Reads the `Idempotency-Key` header.
//!
//! Each `Error` comment generates a row of `docs/reference/errors.md`: see `cli/tests/guide/reference.rs`.

use axum::http::HeaderMap;
use process_hub_durable::__private;
use process_hub_durable::{DurableError, Durables};
use sfv::visitor::Ignored;
use sfv::{BareItemFromInput, Parser};

use crate::http::error::ApiError;

/// The key of a call.
pub(crate) struct Key {
    name: String,
    /// The header's text with its escapes and parameters, if that differs. A stored key may have this name.
    literal: Option<String>,
}

impl Key {
    #[cfg(feature = "gateway")]
    pub(crate) fn scoped(self, scope: impl Fn(&str) -> String) -> Self {
        Self { name: scope(&self.name), literal: self.literal.as_deref().map(scope) }
    }

    /// The name under which this child has the key, or will get it.
    pub(crate) async fn name_at(self, durables: &Durables, kind: &str, id: &str) -> Result<String, DurableError> {
        let Some(literal) = self.literal else { return Ok(self.name) };
        let is_stored = __private::has_literal_key(durables, kind, id, &literal).await?;
        Ok(if is_stored { literal } else { self.name })
    }
}

/// Returns the key of a call. The header is a structured string (RFC 9651), whose parameters mean nothing. Any other
/// text is itself the key, apart from surrounding quotes.
pub(crate) fn idempotency_key(headers: &HeaderMap) -> Result<Option<Key>, ApiError> {
    let bad = || {
        // Error `bad_key` (400): the `Idempotency-Key` is invalid
        ApiError::bad_request(
            "bad_key",
            "the Idempotency-Key header is invalid",
            "send one, of 1 to 256 bytes of UTF-8",
        )
        .with_handled(false)
    };

    let mut values = headers.get_all("idempotency-key").iter();
    let Some(value) = values.next() else { return Ok(None) };
    if values.next().is_some() {
        return Err(bad());
    }

    let text = str::from_utf8(value.as_bytes()).map_err(|_| bad())?;
    let literal = text.strip_prefix('"').and_then(|text| text.strip_suffix('"')).unwrap_or(text);
    let name = structured_string(text)
        .filter(|key| !key.is_empty())
        .unwrap_or_else(|| literal.to_owned());
    let fits = |key: &str| (1..=256).contains(&key.len());
    let literal = (name != literal && fits(literal)).then(|| literal.to_owned());
    if fits(&name) { Ok(Some(Key { name, literal })) } else { Err(bad()) }
}

fn structured_string(text: &str) -> Option<String> {
    let mut string = None;
    let parsed = Parser::new(text).parse_item_with_visitor(|item: BareItemFromInput<'_>| {
        string = item.as_string().map(|string| string.as_str().to_owned());
        Ignored
    });
    parsed.ok().and(string)
}
