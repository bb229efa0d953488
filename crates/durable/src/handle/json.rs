//! Calls, queries and states in JSON, for interfaces that people and scripts use.

use std::time::Duration;

use process_hub_typed::__private::layer::Position;
use serde_json::Value;

use super::Durables;
use super::calling::{Ask, TIMEOUT};
use super::subscribing::stored_events;
use crate::any_json;
use crate::error::{DurableError, ErrorKind};
use crate::record::{RecordInfo, encode_value, request_digest};
use crate::tasks::JsonRequest;

impl Durables {
    /// [`DurableRef::call`](crate::DurableRef::call) in JSON, or `call_once` if there is a key.
    ///
    /// # Errors
    /// The same as for `DurableRef::call` and `call_once`. A message that does not match the kind's message type is
    /// rejected without being sent.
    pub async fn call_json(
        &self,
        kind: &str,
        id: &str,
        key: Option<&str>,
        message: &Value,
        timeout: Option<Duration>,
    ) -> Result<Value, DurableError> {
        self.request_json(kind, id, message, Some(key), timeout).await
    }

    /// [`DurableRef::query`](crate::DurableRef::query) in JSON.
    ///
    /// # Errors
    /// The same as for `DurableRef::query`. A query that does not match the kind's query type is rejected without being
    /// sent.
    pub async fn query_json(
        &self,
        kind: &str,
        id: &str,
        query: &Value,
        timeout: Option<Duration>,
    ) -> Result<Value, DurableError> {
        self.request_json(kind, id, query, None, timeout).await
    }

    /// Like [`Durables::info`], but also returns the stored state as JSON. The state is `None` if the child was deleted
    /// or the state has no JSON form.
    ///
    /// # Errors
    /// The same as for `Durables::info`.
    pub async fn show(&self, kind: &str, id: &str) -> Result<Option<(RecordInfo, Option<Value>)>, DurableError> {
        let record = self.listed_record(kind, id).await?;
        Ok(record.map(|record| (record.info(), record.state.and_then(|state| any_json::decode(&state.bytes).ok()))))
    }

    /// The last `limit` stored events of a child with their numbers, the oldest first. Only a kind with
    /// [`KEEP_EVENTS`](crate::Durable::KEEP_EVENTS) has any. An event without a JSON form is null.
    ///
    /// # Errors
    /// The same as for `Durables::info`.
    pub async fn recent_events(&self, kind: &str, id: &str, limit: u8) -> Result<Vec<(u64, Value)>, DurableError> {
        let (node, address) = self.address(kind, id)?;
        let mut found = Vec::new();
        if node.state.config.kinds[address.kind].keep_events.is_zero() {
            return Ok(found);
        }

        let head = self.record(kind, id).await?.unwrap_or_default().position();
        let mut after = Position { number: head.number.saturating_sub(limit.into()), ..head };
        while after.number < head.number {
            let (before, events) = stored_events(&node, &address, after).await?;
            if events.is_empty() {
                break;
            }

            let values = events.iter().map(|event| any_json::decode(event).unwrap_or_default());
            found.extend((before.number + 1..=head.number).zip(values));
            after = before.plus(events.len());
        }

        Ok(found)
    }

    /// Sends a call or a query. `call` is `Some` for a call, and holds its key if it has one.
    async fn request_json(
        &self,
        kind: &str,
        id: &str,
        json: &Value,
        call: Option<Option<&str>>,
        timeout: Option<Duration>,
    ) -> Result<Value, DurableError> {
        let (node, address) = self.address(kind, id)?;
        let typed = &node.state.kinds[address.kind];
        let invalid = |text| DurableError::new(ErrorKind::Invalid, text).about(kind, id);
        let (what, sort) = if call.is_some() {
            ("message", JsonRequest::Call)
        } else {
            ("query", JsonRequest::Query)
        };
        let bytes = typed
            .encode_json(json, sort)
            .map_err(|problem| invalid(format!("the {what} does not fit: {problem}")))?;
        let ask = match call {
            Some(name) => {
                let request = name.map(|_| request_digest("", &encode_value(json)));
                Ask::Call { name, message: bytes, request }
            }
            None => Ask::Query { query: bytes, is_cached: false },
        };

        let reply = node.request(&address, ask, timeout.unwrap_or(TIMEOUT)).await?;
        typed.reply_as_json(&reply).map_err(|problem| {
            let problem = format!("its reply has no JSON form: {problem}");
            node.unreadable_reply(&address, &reply, &problem).perhaps(call.is_some())
        })
    }
}
