//! An encoded value without its type.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use bytes::Bytes;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize};

use super::encode_value;

/// An encoded value without its type.
#[allow(missing_docs, reason = "the variants are those of MessagePack")]
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(untagged)]
pub enum Tree {
    /// `None` or a unit, within any number of `Some`.
    Nil(Option<Box<Self>>),
    Flag(bool),
    Unsigned(u128),
    Negative(i128),
    Float(#[serde(serialize_with = "from_bits")] u64),
    Text(String),
    Blob(Bytes),
    List(Vec<Self>),
    Map(BTreeMap<Self, Self>),
}

fn from_bits<S: serde::Serializer>(bits: &u64, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64(f64::from_bits(*bits))
}

/// Leads from a list or a map to one of its parts.
#[derive(Clone, Copy, Debug)]
pub enum Branch<'a> {
    /// The item at this position.
    Item(usize),
    /// The value of this key.
    Key(&'a Tree),
}

/// Takes the path of a part, the part, and its counterpart in another tree.
type OnChange<'a, 'f> = &'f mut dyn FnMut(&[Branch<'a>], &'a Tree, Option<&Tree>);

impl Tree {
    /// `None` unless the bytes are MessagePack.
    pub fn of(bytes: &[u8]) -> Option<Self> {
        crate::child::codec::decode_state(bytes).ok()
    }

    /// A value that fits no type: no struct has such keys, and no map has values of both types.
    pub fn misfit() -> Self {
        Self::Map([(Self::Nil(None), Self::List(Vec::new())), (Self::Flag(false), Self::Flag(true))].into())
    }

    /// The encoded value, with `new` at the end of the path.
    pub fn with(&self, path: &[Branch<'_>], new: Self) -> Bytes {
        let mut whole = self.clone();
        let part = path.iter().try_fold(&mut whole, |tree, branch| match (tree, branch) {
            (Self::List(items), Branch::Item(at)) => items.get_mut(*at),
            (Self::Map(entries), Branch::Key(key)) => entries.get_mut(key),
            _ => None,
        });
        if let Some(part) = part {
            *part = new;
        }

        encode_value(&whole)
    }

    /// Visits the innermost parts that `other` lacks or has changed. A list may be a hash set, so order does not count.
    pub fn changes<'a>(&'a self, other: Option<&Self>, path: &mut Vec<Branch<'a>>, visit: OnChange<'a, '_>) {
        let parts: Vec<_> = match (self, other) {
            _ if Some(self) == other => return,
            (Self::Map(entries), Some(Self::Map(others))) => entries
                .iter()
                .map(|(key, value)| (Branch::Key(key), value, others.get(key)))
                .collect(),
            (Self::List(items), Some(Self::List(others))) if items.len() == others.len() => {
                let before = BTreeSet::from_iter(items);
                let after = BTreeSet::from_iter(others);
                let mut new = others.iter().filter(|item| !before.contains(item));
                let is_in_order = items
                    .iter()
                    .zip(others)
                    .all(|(item, other)| item == other || !after.contains(item));
                let gone = items.iter().enumerate().filter(|(_, item)| !after.contains(item));
                gone.map(|(at, item)| (Branch::Item(at), item, if is_in_order { others.get(at) } else { new.next() }))
                    .collect()
            }
            _ => return visit(path, self, other),
        };

        for (branch, part, other) in parts {
            path.push(branch);
            part.changes(other, path, visit);
            path.pop();
        }
    }
}

impl<'de> Deserialize<'de> for Tree {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AnyValue)
    }
}

struct AnyValue;

macro_rules! scalars {
    ($($method:ident($($value:ident: $ty:ty)?) => $tree:expr,)*) => {$(
        fn $method<E: Error>(self, $($value: $ty)?) -> Result<Tree, E> {
            Ok($tree)
        }
    )*};
}

impl<'de> Visitor<'de> for AnyValue {
    type Value = Tree;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    scalars! {
        visit_unit() => Tree::Nil(None),
        visit_none() => Tree::Nil(None),
        visit_bool(value: bool) => Tree::Flag(value),
        visit_u64(value: u64) => Tree::Unsigned(value.into()),
        visit_u128(value: u128) => Tree::Unsigned(value),
        visit_i64(value: i64) => value.try_into().map_or(Tree::Negative(value.into()), Tree::Unsigned),
        visit_i128(value: i128) => value.try_into().map_or(Tree::Negative(value), Tree::Unsigned),
        visit_f64(value: f64) => Tree::Float(value.to_bits()),
        visit_str(value: &str) => Tree::Text(value.to_owned()),
        visit_bytes(value: &[u8]) => Tree::Blob(Bytes::copy_from_slice(value)),
    }

    fn visit_some<D: Deserializer<'de>>(self, inner: D) -> Result<Tree, D::Error> {
        Box::deserialize(inner).map(Some).map(Tree::Nil)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Tree, A::Error> {
        std::iter::from_fn(|| list.next_element().transpose())
            .collect::<Result<_, _>>()
            .map(Tree::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Tree, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose())
            .collect::<Result<_, _>>()
            .map(Tree::Map)
    }
}
