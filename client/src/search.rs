//! The JSON of a search, and of its results.

use std::ops::{Bound, RangeBounds};

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// A request for the children whose indexed value meets a condition. Values are texts or integers.
#[derive(Clone, Debug, Serialize)]
#[must_use]
pub struct Search(Map<String, Value>);

/// A child that a search has found.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct Hit {
    /// The child's id.
    pub id: String,
    /// Its indexed values, as far as they are exposed.
    pub values: Map<String, Value>,
}

/// One page of the results of a [`Search`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[non_exhaustive]
pub struct SearchPage {
    /// The children, ordered by the value and then by id.
    pub hits: Vec<Hit>,
    /// The cursor for [`Search::after`]. `None` after the last page.
    pub next: Option<String>,
    /// Whether children may be missing: see [`Search::partial`].
    #[serde(rename = "partial")]
    pub is_partial: bool,
}

impl Search {
    fn by(name: &str) -> Self {
        Self(Map::new()).with("name", name)
    }

    fn with(mut self, field: &str, value: impl Into<Value>) -> Self {
        self.0.insert(field.to_owned(), value.into());
        self
    }

    /// The children that have this value.
    pub fn equal(name: &str, value: impl Into<Value>) -> Self {
        Self::by(name).with("equal", value)
    }

    /// The children whose text begins with `prefix`.
    pub fn prefix(name: &str, prefix: &str) -> Self {
        Self::by(name).with("prefix", prefix)
    }

    /// The children whose value lies in a range. One without bounds means all integers.
    pub fn range<V: Into<Value> + Clone>(name: &str, range: impl RangeBounds<V>) -> Self {
        let bounds = [(range.start_bound(), "from", "above"), (range.end_bound(), "to", "below")];
        bounds
            .into_iter()
            .fold(Self::by(name), |search, (bound, inclusive, exclusive)| match bound.cloned() {
                Bound::Included(value) => search.with(inclusive, value),
                Bound::Excluded(value) => search.with(exclusive, value),
                Bound::Unbounded => search,
            })
    }

    /// Only the children whose id begins with `prefix`. A token that covers several prefixes must choose one.
    pub fn id_prefix(self, prefix: &str) -> Self {
        self.with("id_prefix", prefix)
    }

    /// The highest values first.
    pub fn descending(self) -> Self {
        self.with("descending", true)
    }

    /// The size of a page: 1 to 1,000. Default 100.
    pub fn limit(self, limit: usize) -> Self {
        self.with("limit", limit)
    }

    /// Continues at a [`SearchPage::next`] of the same search.
    pub fn after(self, cursor: impl Into<Option<String>>) -> Self {
        self.with("after", cursor.into())
    }

    /// Returns the entries that the index has, even while it is being rebuilt.
    pub fn partial(self) -> Self {
        self.with("partial", true)
    }
}
