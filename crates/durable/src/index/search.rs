//! Turns a search into one range of the index, and the store's answer into a page.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::collections::BTreeMap;
use std::ops::{Bound, RangeBounds};

use process_hub_typed::ChildId;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::IndexValue::{self, Integer, Text};
use super::{LONGEST_TEXT, check_name};
use crate::error::{DurableError, ErrorKind};
use crate::machine::Config;
use crate::selector::Selector;
use crate::store::{IndexPage, IndexRead};

const DEFAULT_PAGE: usize = 100;
const LONGEST_PAGE: usize = 1_000;

/// A value and an id. The entries of one name are sorted by these.
type Place = (IndexValue, String);

/// A request for the children whose indexed value meets a condition: see [`Durables::search`](crate::Durables::search).
/// Its JSON form is the body of a search over HTTP.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[must_use]
pub struct Search {
    name: String,
    equal: Option<IndexValue>,
    prefix: Option<String>,
    from: Option<IndexValue>,
    above: Option<IndexValue>,
    to: Option<IndexValue>,
    below: Option<IndexValue>,
    id_prefix: String,
    descending: bool,
    limit: Option<usize>,
    after: Option<String>,
    partial: bool,
}

/// A child that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Hit {
    /// The child.
    pub id: ChildId,
    /// All of its indexed values.
    pub values: BTreeMap<String, IndexValue>,
}

/// One page of the results of a [`Search`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct SearchPage {
    /// The children, ordered by the value and then by id.
    pub hits: Vec<Hit>,
    /// The cursor for [`Search::after`]. `None` after the last page.
    pub next: Option<String>,
    /// Whether some children of the kind have another version of the searched name, or no index. See [`Search::partial`].
    #[serde(rename = "partial")]
    pub is_partial: bool,
}

impl Search {
    /// The children that have this value.
    pub fn equal(name: &str, value: impl Into<IndexValue>) -> Self {
        Self { name: name.to_owned(), equal: Some(value.into()), ..Self::default() }
    }

    /// The children whose text begins with `prefix`.
    pub fn prefix(name: &str, prefix: impl Into<String>) -> Self {
        Self { name: name.to_owned(), prefix: Some(prefix.into()), ..Self::default() }
    }

    /// The children whose value lies in a range. One without bounds means all integers.
    pub fn range<V: Into<IndexValue> + Clone>(name: &str, range: impl RangeBounds<V>) -> Self {
        let split = |bound: Bound<&V>| match bound.cloned().map(Into::into) {
            Bound::Included(value) => (Some(value), None),
            Bound::Excluded(value) => (None, Some(value)),
            Bound::Unbounded => (None, None),
        };
        let (from, above) = split(range.start_bound());
        let (to, below) = split(range.end_bound());
        Self { name: name.to_owned(), from, above, to, below, ..Self::default() }
    }

    /// Only the children whose id begins with `prefix`. Unless the search is for one value, each page reads the entries
    /// of all such children.
    pub fn id_prefix(self, prefix: impl Into<String>) -> Self {
        Self { id_prefix: prefix.into(), ..self }
    }

    /// The highest values first.
    pub fn descending(self) -> Self {
        Self { descending: true, ..self }
    }

    /// The size of a page: 1 to 1,000. Default 100.
    pub fn limit(self, limit: usize) -> Self {
        Self { limit: Some(limit), ..self }
    }

    /// Continues at a [`SearchPage::next`] of the same search.
    pub fn after(self, cursor: impl Into<Option<String>>) -> Self {
        Self { after: cursor.into(), ..self }
    }

    /// Returns the entries that the index has, even if some children still need a reindex.
    pub fn partial(self) -> Self {
        Self { partial: true, ..self }
    }

    /// The name that is searched and the prefix of the ids, for a check of the caller's permissions.
    #[must_use]
    pub fn scope(&self) -> (&str, &str) {
        (&self.name, &self.id_prefix)
    }

    /// The request to the store. It asks for one more child than the page holds, to learn whether another follows.
    pub(crate) fn read(&self, space: SmolStr, version: u32) -> Result<IndexRead, String> {
        check_name(&self.name)?;
        Selector::Prefix(&self.id_prefix)
            .first()
            .map_err(|problem| format!("in `id_prefix`, {problem}"))?;

        let limit = self.limit.unwrap_or(DEFAULT_PAGE);
        if !(1..=LONGEST_PAGE).contains(&limit) {
            return Err(format!("a page cannot have {limit} children: ask for 1 to {LONGEST_PAGE}"));
        }

        let (mut from, mut below) = self.bounds()?;
        let mut ids = (!self.id_prefix.is_empty()).then(|| self.id_prefix.clone()..beyond(&self.id_prefix));
        if let Some(ids) = ids.take_if(|_| from.0 == below.0) {
            from.1 = from.1.max(ids.start);
            below.1 = below.1.min(ids.end);
        }

        if let Some(cursor) = &self.after {
            let (value, id) =
                place(cursor, &from.0).ok_or("the cursor is invalid: pass the `next` of the same search unchanged")?;
            match self.descending {
                true => below = below.min((value, id)),
                false => from = from.max((value, successor(&id))),
            }
        }

        let name = self.name.clone();
        let is_descending = self.descending;
        Ok(IndexRead {
            space,
            version,
            versions: version..=version,
            name,
            from,
            below,
            ids,
            is_descending,
            limit: limit + 1,
        })
    }

    /// The places that meet all conditions: from the first to below the second.
    fn bounds(&self) -> Result<(Place, Place), String> {
        let prefix = self.prefix.clone().map(Text);
        let given = || {
            [&self.equal, &prefix, &self.from, &self.above, &self.to, &self.below]
                .into_iter()
                .flatten()
        };
        given().try_for_each(|value| value.check(&self.name))?;

        let (least, most) = match given().filter_map(IndexValue::as_text).count() {
            0 => (Integer(i64::MIN), Integer(i64::MAX)),
            texts if texts == given().count() => (Text(String::new()), Text(beyond(""))),
            _ => return Err("the conditions mix texts and integers: use the type that the kind indexes".to_owned()),
        };
        let first = |value: &IndexValue| (value.clone(), String::new());
        let last = |value: &IndexValue| (value.clone(), beyond(""));
        let above = self.above.as_ref().map(|value| match value {
            Text(text) => first(&Text(successor(text))),
            Integer(integer) => integer.checked_add(1).map_or_else(|| last(value), |next| first(&Integer(next))),
        });
        let end_of_prefix = self.prefix.as_deref().map(beyond).map(Text);
        let lower = [&self.equal, &prefix, &self.from].into_iter().flatten().map(first).chain(above);
        let upper = [&self.equal, &end_of_prefix, &self.to].into_iter().flatten().map(last);
        Ok((
            lower.fold(first(&least), Ord::max),
            upper.chain(self.below.iter().map(first)).fold(last(&most), Ord::min),
        ))
    }

    /// The page for the store's answer to [`Search::read`].
    pub(crate) fn page(&self, found: IndexPage, config: &Config, kind: usize) -> Result<SearchPage, DurableError> {
        // Rule 74: a child without the current index would be missed in silence.
        let mut hits = found.hits;
        let is_partial = found.is_partial;
        if is_partial && !self.partial {
            let kind = config.kinds[kind].name;
            let text = format!(
                "some children of kind `{kind}` have another version of the index, or none: once all nodes have this \
                 release, wait for the reindex or run `process-hub durable reindex {kind}`; or accept partial results"
            );
            return Err(DurableError::new(ErrorKind::IndexOutdated, text));
        }

        let limit = self.limit.unwrap_or(DEFAULT_PAGE);
        let has_more = hits.len() > limit;
        hits.truncate(limit);

        // Rule 75: the cursor has the id too, since the next page may begin with the same value.
        let next = hits.last().filter(|_| has_more).and_then(|last| {
            let id = last.id.as_str();
            Some(match last.values.get(&self.name)? {
                Integer(integer) => format!("{}:{id}{integer}", id.len()),
                Text(text) => format!("{}:{id}{text}", id.len()),
            })
        });

        Ok(SearchPage { hits, next, is_partial })
    }
}

/// Reads a cursor: the length of an id, a colon, the id, and a value of the same type as `like`.
fn place(cursor: &str, like: &IndexValue) -> Option<Place> {
    let (len, rest) = cursor.split_once(':')?;
    let (id, value) = rest.split_at_checked(len.parse().ok()?)?;
    let value = if like.as_text().is_some() {
        value.into()
    } else {
        Integer(value.parse().ok()?)
    };
    (value.check("").is_ok() && ChildId::new(id).is_ok()).then(|| (value, id.to_owned()))
}

/// The lowest text above this one.
fn successor(text: &str) -> String {
    format!("{text}\u{1}")
}

/// A text above all ids and values that begin with `prefix`, and below all higher ones.
fn beyond(prefix: &str) -> String {
    prefix.to_owned() + &"\u{10ffff}".repeat(LONGEST_TEXT.max(ChildId::MAX_LEN) / 4 + 1)
}
