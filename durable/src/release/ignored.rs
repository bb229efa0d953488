//! Finds the fields of older values that a conversion never reads.
//!
//! Each field in turn gets a value that fits no type. A conversion that still succeeds has skipped the field.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use process_hub::layer;
use serde::{Deserialize, Serialize};

use super::shape::Shape;
use crate::record::encode_value;

/// An encoded value without its type. JSON alone has neither blobs nor numbers as keys.
#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum Tree {
    Map(BTreeMap<Key, Tree>),
    List(Vec<Tree>),
    Scalar(serde_json::Value),
    Blob(Bytes),
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(untagged)]
enum Key {
    Nil,
    Flag(bool),
    Number(u64),
    Text(String),
    List(Vec<Key>),
    Map(BTreeMap<Key, Key>),
}

struct Search<'a> {
    converts: &'a dyn Fn(&[u8]) -> bool,
    /// By place.
    is_ignored: BTreeMap<String, bool>,
}

/// The places of the outermost ignored fields. `values` have the `shape`, and `converts` accepts each of them.
pub(super) fn fields(place: &str, shape: &Shape, values: &[Vec<u8>], converts: &dyn Fn(&[u8]) -> bool) -> Vec<String> {
    let mut search = Search { converts, is_ignored: BTreeMap::new() };
    for tree in values.iter().filter_map(|value| layer::decode::<Tree>(value).ok()) {
        search.walk(place, shape, &tree, &|whole| whole);
    }
    search.is_ignored.into_iter().filter_map(|(place, is_ignored)| is_ignored.then_some(place)).collect()
}

impl Search<'_> {
    /// `whole` returns the whole value, with its argument in the place of `tree`.
    fn walk(&mut self, place: &str, shape: &Shape, tree: &Tree, whole: &dyn Fn(Tree) -> Tree) {
        match (shape, tree) {
            (Shape::Option(inner), _) => self.walk(place, inner, tree, whole),
            (_, Tree::List(items)) => {
                for (at, item) in items.iter().enumerate() {
                    let (place, inner) = match shape {
                        Shape::List(inner) => (format!("{place}[]"), &**inner),
                        Shape::Tuple(elements) if at < elements.len() => (format!("{place}.{at}"), &elements[at]),
                        Shape::Samples(_) => (format!("{place}[]"), shape),
                        _ => continue,
                    };
                    self.walk(&place, inner, item, &|new| {
                        let mut items = items.clone();
                        items[at] = new;
                        whole(Tree::List(items))
                    });
                }
            }
            (_, Tree::Map(entries)) => {
                for (key, value) in entries {
                    let whole = |new: Tree| {
                        let mut entries = entries.clone();
                        entries.insert(key.clone(), new);
                        whole(Tree::Map(entries))
                    };
                    let (place, inner) = match (shape, key) {
                        (Shape::Map(_, inner), _) => (format!("{place}[]"), Some(&**inner)),
                        (Shape::Enum(of), Key::Text(name)) => {
                            (format!("{place}::{name}"), of.reading(name).map(|it| &it.shape))
                        }
                        (Shape::Struct(of), Key::Text(name)) => {
                            (format!("{place}.{name}"), of.reading(name).map(|it| &it.shape))
                        }
                        (Shape::Samples(_), Key::Text(name)) => (format!("{place}.{name}"), Some(shape)),
                        _ => continue,
                    };
                    if let Some(inner) = inner
                        && !self.ignores(&place, &whole)
                    {
                        self.walk(&place, inner, value, &whole);
                    }
                }
            }
            _ => {}
        }
    }

    fn ignores(&mut self, place: &str, whole: &dyn Fn(Tree) -> Tree) -> bool {
        let converts = self.converts;
        *self.is_ignored.entry(place.to_owned()).or_insert_with(|| {
            let misfit = Tree::Map(BTreeMap::from([(Key::Nil, Tree::List(Vec::new()))]));
            let bytes = encode_value(&whole(misfit));
            // A conversion may unwrap the result of its read.
            catch_unwind(AssertUnwindSafe(|| converts(&bytes))).unwrap_or(false)
        })
    }
}
