//! Finds the fields of older values that a conversion never reads.
//!
//! Each field in turn gets a value that fits no type. A conversion that still succeeds has skipped the field.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use driver::layer;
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
    ignored: BTreeSet<String>,
}

/// The places of the outermost ignored fields. `values` have the `shape`.
pub(super) fn fields(
    place: &str,
    shape: &Shape,
    values: &[Vec<u8>],
    converts: &dyn Fn(&[u8]) -> bool,
) -> BTreeSet<String> {
    let mut search = Search { converts, ignored: BTreeSet::new() };
    for tree in values.iter().filter(|value| converts(value)).filter_map(|value| layer::decode::<Tree>(value).ok()) {
        search.walk(place, shape, &tree, &|whole| whole);
    }
    search.ignored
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
                    let Some(inner) = inner else { continue };
                    if (self.converts)(&encode_value(&whole(misfit()))) {
                        self.ignored.insert(place);
                    } else {
                        self.walk(&place, inner, value, &whole);
                    }
                }
            }
            _ => {}
        }
    }
}

/// No struct has such keys, and no map has values of both types.
fn misfit() -> Tree {
    Tree::Map(BTreeMap::from([(Key::Nil, Tree::List(Vec::new())), (Key::Flag(false), Tree::Scalar(true.into()))]))
}
