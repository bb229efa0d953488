//! Lets this release read the values that the last one has recorded, and finds the parts that are lost.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::Problem;
use super::shape::Shape;
use crate::child::reflect::encode_value;
use crate::child::reflect::tree::{Branch, Tree};

/// Decodes a value with this release's type, and encodes the result.
pub type Rewrite<'a> = &'a dyn Fn(&[u8]) -> Result<Bytes, String>;

/// The recorded values of one type.
pub(super) struct Recorded<'a> {
    pub(super) place: &'a str,
    pub(super) shape: &'a Shape,
    pub(super) values: Vec<Vec<u8>>,
}

/// The value with each list's only item twice, which distinguishes a list from a set.
pub(super) fn with_repeats(value: &[u8]) -> Option<Bytes> {
    fn repeat(tree: Tree) -> Tree {
        match tree {
            Tree::List(mut items) if items.len() == 1 => Tree::List(vec![repeat(items.remove(0)); 2]),
            Tree::List(items) => Tree::List(items.into_iter().map(repeat).collect()),
            Tree::Map(entries) => Tree::Map(entries.into_iter().map(|(key, value)| (key, repeat(value))).collect()),
            scalar => scalar,
        }
    }

    Some(encode_value(&repeat(Tree::of(value)?)))
}

/// Visits the tree and its parts, but not the inside of a part for which `visit` returns false.
fn walk<'a>(tree: &'a Tree, path: &[Branch<'a>], visit: &mut dyn FnMut(&[Branch<'a>], &Tree) -> bool) {
    if !visit(path, tree) {
        return;
    }

    let mut enter = |branch, part| walk(part, &[path, &[branch]].concat(), visit);
    match tree {
        Tree::List(items) => {
            for (at, item) in items.iter().enumerate() {
                enter(Branch::Item(at), item);
            }
        }
        Tree::Map(entries) => {
            for (key, value) in entries {
                enter(Branch::Key(key), value);
            }
        }
        _ => {}
    }
}

impl Recorded<'_> {
    /// The place and the shape at the end of a path. `None` for a part that the last release did not read.
    fn follow(&self, path: &[Branch<'_>]) -> Option<(String, &Shape)> {
        path.iter()
            .try_fold((self.place.to_owned(), self.shape.without_options()), |(place, shape), branch| {
                let (place, inner) = match (shape, branch) {
                    (Shape::List(inner) | Shape::Map(_, inner), _) => (format!("{place}[]"), &**inner),
                    (Shape::Tuple(elements), Branch::Item(at)) => (format!("{place}.{at}"), elements.get(*at)?),
                    (Shape::Enum(of), Branch::Key(Tree::Text(name))) => {
                        (format!("{place}::{name}"), &of.reading(name)?.shape)
                    }
                    (Shape::Struct(of), Branch::Key(Tree::Text(name))) => {
                        (format!("{place}.{name}"), &of.reading(name)?.shape)
                    }
                    (Shape::Samples(_), Branch::Item(_)) => (format!("{place}[]"), shape),
                    (Shape::Samples(_), Branch::Key(Tree::Text(name))) => (format!("{place}.{name}"), shape),
                    _ => return None,
                };

                Some((place, inner.without_options()))
            })
    }

    /// The place of a part, which for a variant without content includes its name.
    fn place_of(&self, path: &[Branch<'_>], part: &Tree) -> Option<String> {
        Some(match (self.follow(path)?, part) {
            ((place, Shape::Enum(_)), Tree::Text(name)) => format!("{place}::{name}"),
            ((place, _), _) => place,
        })
    }

    /// The places that have content in a value, the outer ones first.
    fn places_in(&self, value: &[u8]) -> Vec<String> {
        let mut places = Vec::new();
        walk(&Tree::of(value).unwrap_or(Tree::Nil(None)), &[], &mut |path, part| {
            places.extend(self.place_of(path, part).filter(|_| *part != Tree::Nil(None)));
            true
        });
        places
    }

    /// Leaves out the values that have one of these places, even with nil.
    pub(super) fn without(self, places: &[String]) -> Self {
        let has_none = |value: &&Vec<u8>| {
            let mut has_one = false;
            walk(&Tree::of(value).unwrap_or(Tree::Nil(None)), &[], &mut |path, part| {
                has_one |= self.place_of(path, part).is_some_and(|place| places.contains(&place));
                !has_one
            });
            !has_one
        };
        Self { values: self.values.iter().filter(has_none).cloned().collect(), ..self }
    }

    /// The outermost fields that a conversion never reads: it succeeds although their values fit no type.
    pub(super) fn ignored(&self, rewrite: Rewrite<'_>) -> BTreeSet<String> {
        let mut ignored = BTreeSet::new();
        let readable_trees = self
            .values
            .iter()
            .filter(|value| rewrite(value).is_ok())
            .filter_map(|value| Tree::of(value));
        for tree in readable_trees {
            walk(&tree, &[], &mut |path, _| {
                let Some((place, _)) = self.follow(path) else { return false };
                let is_field = matches!(path.last(), Some(Branch::Key(_)));
                let is_ignored = is_field && rewrite(&tree.with(path, Tree::misfit())).is_ok();
                ignored.extend(is_ignored.then_some(place));
                !is_ignored
            });
        }

        ignored
    }

    /// The [ignored](Recorded::ignored) fields that this release does not write either.
    pub(super) fn removed(&self, rewrite: Rewrite<'_>) -> BTreeSet<String> {
        let mut unwritten = BTreeSet::new();
        for (old, new) in self.rewritten(rewrite) {
            old.changes(Some(&new), &mut Vec::new(), &mut |path, _, counterpart| {
                if counterpart.is_none() {
                    unwritten.extend(self.follow(path).map(|(place, _)| place));
                }
            });
        }

        if unwritten.is_empty() {
            unwritten
        } else {
            &unwritten & &self.ignored(rewrite)
        }
    }

    /// Each readable value, before and after this release has written it again.
    fn rewritten(&self, rewrite: Rewrite<'_>) -> Vec<(Tree, Tree)> {
        let pair = |value: &Vec<u8>| Tree::of(value).zip(Tree::of(&rewrite(value).ok()?));
        self.values.iter().filter_map(pair).collect()
    }

    /// The fields that this release adds to a value, and that the last release does not read. `counts` gets each
    /// field's encoded value.
    pub(super) fn added(&self, rewrite: Rewrite<'_>, counts: fn(&[u8]) -> bool) -> BTreeSet<String> {
        let mut added = BTreeSet::new();
        for (old, new) in self.rewritten(rewrite) {
            new.changes(Some(&old), &mut Vec::new(), &mut |path, part, counterpart| {
                if let (Some((Branch::Key(Tree::Text(name)), outer)), None) = (path.split_last(), counterpart)
                    && let Some((place, shape)) = self.follow(outer)
                    && !matches!(shape, Shape::Struct(of) | Shape::Enum(of) if of.reading(name).is_some())
                    && counts(&encode_value(part))
                {
                    added.insert(format!("{place}.{name}"));
                }
            });
        }

        added
    }

    /// The values that this release refuses, each at its outermost place that no readable value has.
    pub(super) fn unreadable(&self, rewrite: Rewrite<'_>) -> Vec<Problem> {
        let readable = self.values.iter().filter(|value| rewrite(value).is_ok());
        let sound = BTreeSet::from_iter(readable.flat_map(|value| self.places_in(value)));
        let problem = |value: &Vec<u8>| {
            let error = rewrite(value).err()?;
            let place = self.places_in(value).into_iter().find(|place| !sound.contains(place));
            let place = place.as_deref().unwrap_or(self.place);
            let remedy = format!("keep the type, or add `.retired({place:?})` once the store has no such value");
            Some(Problem::new(place, format!("this release cannot read a value of the last one ({error}): {remedy}")))
        };

        self.values.iter().filter_map(problem).collect()
    }

    /// The parts that this release reads as other values. An alias or a new default also changes the bytes, so a change
    /// is a loss only in a number, or if two different values become one. A message may drop a field.
    pub(super) fn lost(&self, rewrite: Rewrite<'_>, is_stored: bool) -> Vec<Problem> {
        let mut sources = BTreeMap::<_, Vec<_>>::new();
        let mut lost = BTreeSet::new();
        for (old, new) in self.rewritten(rewrite) {
            sources.entry(new).or_default().push(old);
        }

        for (new, olds) in &sources {
            let mut merged = BTreeSet::new();
            for (one, other) in olds.iter().flat_map(|old| [(old, &olds[0]), (&olds[0], old)]) {
                one.changes(Some(other), &mut Vec::new(), &mut |path, _, _| {
                    merged.extend((0..=path.len()).filter_map(|end| Some(self.follow(&path[..end])?.0)));
                });
            }

            for old in olds {
                old.changes(Some(new), &mut Vec::new(), &mut |path, part, counterpart| {
                    let Some((place, _)) = self.follow(path) else { return };
                    match (part, counterpart) {
                        (Tree::Unsigned(_) | Tree::Negative(_) | Tree::Float(_), Some(_)) => lost.extend([place]),
                        _ if !merged.contains(&place) => {}
                        (_, None) => lost.extend(is_stored.then_some(place)),
                        (_, Some(_)) => lost.extend(self.place_of(path, part)),
                    }
                });
            }
        }

        let problem = |place: &String| {
            let remedy = format!("keep the type and its attributes, or accept the loss with `.retired({place:?})`");
            Problem::new(place, format!("this release would lose or change the last one's values: {remedy}"))
        };
        lost.iter().map(problem).collect()
    }
}
