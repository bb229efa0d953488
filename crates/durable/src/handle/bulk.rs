//! The work behind the admin API's routes for many states, rows or calls. Each result is one line of JSON for an operator.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use futures_util::future::join_all;
use process_hub_typed::ChildId;
use serde_json::{Map, Value};

use super::Durables;
use super::calling::{Ask, Extras, TIMEOUT};
use super::catalog::{BATCH, read_head, require_own_store};
use super::prefixes::{bodies, ids_under};
use crate::any_json;
use crate::error::{DurableError, ErrorKind};
use crate::machine::Address;
use crate::record::rows::{Area, PREFIX, RowIndex};
use crate::record::{encode_value, request_digest};
use crate::store::{Entry, ListPage, Select};
use crate::tasks::JsonRequest;
use crate::wire::MAX_KEY;

/// A page of states ends once their records have this many bytes.
const PAGE_BYTES: usize = 1 << 20;
const PAGE_ROWS: usize = 1_000;

type Field = (&'static str, Value);
/// A page, and where the next one begins.
type Lines<Next> = (Vec<Value>, Option<Next>);

fn line(fields: impl IntoIterator<Item = Field>) -> Value {
    Value::Object(
        fields
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect::<Map<_, _>>(),
    )
}

fn failure(error: &impl ToString) -> Field {
    ("error", error.to_string().into())
}

fn skipped() -> Field {
    ("skipped", "it is deleted".into())
}

fn decoded(name: &'static str, bytes: &[u8]) -> Field {
    match any_json::decode(bytes) {
        Ok(value) => (name, value),
        Err(error) => failure(&format!("its {name} has no JSON form: {error}")),
    }
}

/// The line for a record. `None` for a deleted child.
fn state_line(id: &ChildId, body: &[u8]) -> Option<Value> {
    let id = ("id", Value::from(id.as_str()));
    Some(match read_head(body) {
        Ok(head) => {
            let state = head.state?;
            line([id, decoded("state", &state.bytes), ("version", state.version.into())])
        }
        Err(error) => line([id, failure(&error)]),
    })
}

/// A map's key, given the stored name of its type. Bytes that are not text become a list.
fn map_key(bytes: &[u8], of_type: &str) -> Value {
    let number = match of_type {
        "u32" => bytes.try_into().ok().map(|it| Value::from(u32::from_be_bytes(it))),
        "u64" => bytes.try_into().ok().map(|it| Value::from(u64::from_be_bytes(it))),
        "i64" => bytes.try_into().ok().map(|it| Value::from(i64::from_be_bytes(it) ^ i64::MIN)),
        "u128" => bytes.try_into().ok().map(|it| Value::from(u128::from_be_bytes(it).to_string())),
        _ => None,
    };

    number
        .or_else(|| str::from_utf8(bytes).ok().map(Value::from))
        .unwrap_or_else(|| Value::from(bytes.to_vec()))
}

/// The line for a row of a map or log. `None` for an entry that was trimmed.
fn row_line(index: &RowIndex, row: &Entry) -> Option<Value> {
    let (sort, rest) = row.key.get(PREFIX..)?.split_first()?;
    let (name, key) = rest.split_at(rest.iter().position(|byte| *byte == 0)?);
    let name = str::from_utf8(name).ok()?;
    let key = &key[1..];
    let place: [Field; 2] = if *sort == b'l' {
        let number = u64::from_be_bytes(key.try_into().ok()?);
        let bounds = index.logs.get(name)?;
        if number < bounds.first {
            return None;
        }
        [("log", name.into()), ("number", number.into())]
    } else {
        let layout = index.layouts.get(format!("map/{name}").as_str());
        [("map", name.into()), ("key", map_key(key, layout.map_or("", |layout| layout.key.as_str())))]
    };

    let content = match row.value.split_first_chunk::<4>() {
        Some((version, value)) => vec![decoded("value", value), ("version", u32::from_be_bytes(*version).into())],
        None => vec![failure(&"its value is damaged")],
    };
    Some(line(place.into_iter().chain(content)))
}

/// The next stored states of the children whose ids begin with `prefix`, and the `after` of the next page.
///
/// # Errors
/// When the kind is unknown, the prefix is invalid, or the store fails.
pub async fn states(
    durables: &Durables,
    kind: &str,
    prefix: &str,
    after: Option<&ChildId>,
    limit: usize,
) -> Result<Lines<ChildId>, DurableError> {
    let (node, _) = durables.with_store(kind)?;
    require_own_store(node)?;

    let ListPage { ids, next } = ids_under(node, kind, prefix, after, false).await?;
    let mut lines = Vec::new();
    let mut bytes = 0;
    for ids in ids.chunks(BATCH) {
        let bodies = bodies(node, kind, ids).await?;
        for (id, body) in ids.iter().zip(bodies) {
            let Some(body) = body else { continue };
            lines.extend(state_line(id, &body));
            bytes += body.len();
            if lines.len() >= limit || bytes >= PAGE_BYTES {
                return Ok((lines, Some(id.clone())));
            }
        }
    }

    Ok((lines, next))
}

/// The next entries of a child's logs and maps, or of those with this name, and the `from` of the next page. Begin
/// with an empty `from`. `None` if the child has no record.
///
/// # Errors
/// The same as for [`Durables::info`].
pub async fn rows(
    durables: &Durables,
    kind: &str,
    id: &str,
    name: Option<&str>,
    from: &[u8],
) -> Result<Option<Lines<Vec<u8>>>, DurableError> {
    let Some(head) = durables.record(kind, id).await? else { return Ok(None) };
    let (node, address) = durables.address(kind, id)?;
    for sort in ["l", "m"] {
        let (start, end) = match name {
            Some(name) => (format!("{sort}{name}\0"), format!("{sort}{name}\x01")),
            None => (sort.to_owned(), format!("{sort}\x7f")),
        };
        let keys = [start.as_bytes().max(from), end.as_bytes()].map(|name| head.rows.key_in(Area::Data, name));
        let [Some(start), Some(end)] = keys else { break };
        if start >= end {
            continue;
        }

        let rows = node
            .read_rows(&address, Select::Ascending(start, end), PAGE_ROWS)
            .await?
            .entries;
        if let Some(last) = rows.last() {
            let lines = rows.iter().filter_map(|row| row_line(&head.rows, row)).collect();
            return Ok(Some((lines, Some([&last.key[PREFIX..], &[0][..]].concat()))));
        }
    }

    Ok(Some((Vec::new(), None)))
}

/// Sends a message to all these children at once, or deletes them if there is no message. Each child remembers `key`,
/// so a repeat has no further effect. An id without a record is an error, and so is a call that is rolled back. A
/// deleted child is skipped.
///
/// # Errors
/// When the kind is unknown, the key or message is invalid, or the store fails. No child has then got the request.
pub async fn change_each(
    durables: &Durables,
    kind: &str,
    ids: &[ChildId],
    key: &str,
    message: Option<&Value>,
    timeout: Option<Duration>,
) -> Result<Vec<Value>, DurableError> {
    let (node, number) = durables.with_store(kind)?;
    require_own_store(node)?;
    let invalid = |text: String| DurableError::new(ErrorKind::Invalid, text);
    if !(1..=MAX_KEY).contains(&key.len()) {
        return Err(invalid(format!("the key has {} bytes: give one of 1 to {MAX_KEY}", key.len())));
    }
    let typed = &node.state.kinds[number];
    let timeout = timeout.unwrap_or(TIMEOUT);
    let encoded = message.map(|json| typed.encode_json(json, JsonRequest::Call)).transpose();
    let encoded = encoded.map_err(|problem| invalid(format!("the message does not fit: {problem}")))?;
    let request = message.map(|json| request_digest("", &encode_value(json)));

    // Each child's line so far, and whether the child gets a request.
    let mut lines = Vec::<(Vec<Field>, bool)>::new();
    let mut requests = Vec::new();
    for ids in ids.chunks(BATCH) {
        let bodies = bodies(node, kind, ids).await?;
        for (id, body) in ids.iter().zip(bodies) {
            let (field, is_asked) = match body.map(|body| read_head(&body)) {
                None => (Some(failure(&format!("{kind} `{id}` has no record: correct the id"))), false),
                Some(Ok(head)) if head.state.is_none() => (Some(skipped()), false),
                Some(Ok(head)) if message.is_none() => {
                    let pending = head.pending.len() as u64 + head.spilled.map_or(0, |spilled| spilled.requests);
                    ((pending > 0).then(|| ("pending", pending.into())), true)
                }
                Some(_) => (None, true),
            };

            if is_asked {
                let ask = match encoded.clone() {
                    Some(message) => Ask::Call { name: Some(key), message, request },
                    None => Ask::DeleteOnce(key),
                };
                let address = Address::new(number, id.clone());
                // Rule 114: the child may be deleted or erased between the read and the call.
                let extras = Extras { must_exist: message.is_some(), ..Extras::BRIEF };
                requests.push(async move { node.request_with(&address, ask, timeout, extras).await });
            }
            lines.push(([("id", id.as_str().into())].into_iter().chain(field).collect(), is_asked));
        }
    }
    let results = join_all(requests).await;
    for ((fields, _), result) in lines.iter_mut().filter(|(_, is_asked)| *is_asked).zip(results) {
        match result {
            Ok(_) if message.is_none() => fields.push(("deleted", true.into())),
            Ok(reply) => {
                // A reply without a JSON form does not undo its call.
                let json = typed
                    .reply_as_json(&reply)
                    .or_else(|_| any_json::decode(&reply))
                    .unwrap_or_default();
                if typed.is_rolled_back(&reply) {
                    fields.push(failure(&format!("the call was rolled back, with the reply {json}")));
                }
                fields.push(("reply", json));
            }
            Err(error) if error.kind() == ErrorKind::NotFound => fields.push(skipped()),
            Err(error) => fields.push(failure(&error)),
        }
    }
    Ok(lines.into_iter().map(|(fields, _)| line(fields)).collect())
}
