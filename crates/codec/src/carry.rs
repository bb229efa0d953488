//! Carries the fields that a type does not know from a stored value into the value that replaces it.
//!
//! The type has dropped those fields, so only the bytes show where they belong. There are three values: the *stored*
//! one, the same as the type has *read* it, and the *changed* one. A struct is recognised by the names and keys that
//! lead to it. In a list it is recognised by its content, because its position means nothing after an insertion.
//!
//! A struct that is gone takes its fields along. But if it may live on in another place or with other content, the place
//! of its fields is *uncertain*, and nothing is carried.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::PACK_PREFIX;
use crate::fields::has_only_blanks;
use crate::pack::Splitter;
use crate::pack::parts::{self, Entry, Parts};

/// The names of the stored fields that a type does not know.
#[derive(Clone, Copy, Debug)]
pub struct Names<'a> {
    /// The fields to keep.
    pub carried: &'a [&'a str],
    /// The fields to drop.
    pub dropped: &'a [&'a str],
}

/// Why a value cannot keep its unknown fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// These fields have values, and their place is uncertain. A blank value in such a place is dropped instead.
    Uncertain(Vec<String>),
    /// One of the values is too large or too deep for plain MessagePack.
    NotPlain,
}

/// Returns `changed` with the carried fields of `stored`. `read` is the stored value as its type writes it.
///
/// # Errors
/// When a value would be lost, or could get into the wrong place.
pub fn carry(stored: &[u8], read: &[u8], changed: &[u8], names: Names<'_>) -> Result<Vec<u8>, Obstacle> {
    let stored = Node::of(stored).ok_or(Obstacle::NotPlain)?;
    let mut read = Node::of(read).ok_or(Obstacle::NotPlain)?;
    let changed = Node::of(changed).ok_or(Obstacle::NotPlain)?;

    let mut carrier = Carrier {
        names,
        out: PACK_PREFIX.to_vec(),
        uncertain: BTreeSet::new(),
        departed: Vec::new(),
        arrived: BTreeSet::new(),
        new_shapes: BTreeSet::new(),
    };
    carrier.attach(&stored, &mut read);
    carrier.write(&read, &changed);
    carrier.finish()
}

/// A part of a value. Recursion is safe here, because plain MessagePack has a limit on its depth.
struct Node<'a> {
    bytes: &'a [u8],
    content: Content<'a>,
    /// The fields to carry that the stored counterpart of this map has.
    unknown: Vec<Entry<'a>>,
}

enum Content<'a> {
    Scalar,
    List(Vec<Node<'a>>),
    Map(Vec<(Entry<'a>, Node<'a>)>),
}

/// The names in a map. Two maps with the same names may have the same type.
type Shape<'a> = BTreeSet<&'a str>;

impl<'a> Node<'a> {
    fn of(encoded: &'a [u8]) -> Option<Self> {
        let body = encoded.strip_prefix(&PACK_PREFIX)?;
        let (mut splitter, value) = Splitter::new(body)?;
        let is_dense = value.len() < body.len();
        if is_dense { None } else { Self::split(&mut splitter, value) }
    }

    fn split(splitter: &mut Splitter<'a>, bytes: &'a [u8]) -> Option<Self> {
        let content = match splitter.split(bytes)? {
            Parts::List(items) => {
                let items = items.into_iter().map(|item| Self::split(splitter, item));
                Content::List(items.collect::<Option<_>>()?)
            }
            Parts::Map(entries) => {
                let entries = entries
                    .into_iter()
                    .map(|entry| Some((entry, Self::split(splitter, entry.value)?)));
                Content::Map(entries.collect::<Option<_>>()?)
            }
            Parts::Text(_) | Parts::Other { .. } => Content::Scalar,
        };

        Some(Self { bytes, content, unknown: Vec::new() })
    }

    /// A hash of the content. It ignores all order, since a hash map or a hash set has another one each time.
    fn digest(&self) -> u64 {
        self.digest_without(&|_| false)
    }

    fn digest_without(&self, is_left_out: &dyn Fn(&str) -> bool) -> u64 {
        let (sort, sum) = match &self.content {
            Content::Scalar => return xxh3_64(self.bytes),
            Content::List(items) => {
                let digests = items.iter().map(|item| item.digest_without(is_left_out));
                (b"list", digests.fold(0, u64::wrapping_add))
            }
            Content::Map(entries) => {
                let digests = entries
                    .iter()
                    .filter(|(entry, _)| !entry.name.is_some_and(is_left_out))
                    .map(|(entry, value)| xxh3_64_with_seed(entry.key, value.digest_without(is_left_out)));
                (b"dict", digests.fold(0, u64::wrapping_add))
            }
        };

        xxh3_64_with_seed(sort, sum)
    }

    /// The maps in this part, including itself.
    fn maps(&self) -> Vec<&Self> {
        let mut maps = Vec::new();
        let mut pending = vec![self];
        while let Some(node) = pending.pop() {
            match &node.content {
                Content::Scalar => {}
                Content::List(items) => pending.extend(items),
                Content::Map(entries) => {
                    maps.push(node);
                    pending.extend(entries.iter().map(|(_, value)| value));
                }
            }
        }

        maps
    }

    fn entries(&self) -> impl Iterator<Item = &Entry<'a>> {
        let entries = if let Content::Map(entries) = &self.content {
            &entries[..]
        } else {
            &[]
        };
        entries.iter().map(|(entry, _)| entry)
    }

    fn shape(&self) -> Shape<'a> {
        self.entries().filter_map(|entry| entry.name).collect()
    }

    /// The fields to carry at any depth, as names and values.
    fn all_unknown(&self) -> Vec<(&'a [u8], &'a [u8])> {
        let entries = self.maps().into_iter().flat_map(|map| &map.unknown);
        entries.map(|entry| (entry.key, entry.value)).collect()
    }
}

/// The names of the entries that are not blank.
fn filled<'a, 'e>(entries: impl IntoIterator<Item = &'e Entry<'a>>) -> Vec<&'a str>
where
    'a: 'e,
{
    let is_blank = |value| Splitter::new(value).is_some_and(|(mut splitter, it)| has_only_blanks(&mut splitter, it));
    let entries = entries.into_iter().filter(|entry| !is_blank(entry.value));
    entries.filter_map(|entry| entry.name).collect()
}

/// A struct with values to carry, which is no longer in its place with its old content.
struct Departure<'a> {
    names: Vec<&'a str>,
    digest: u64,
    /// Only a struct that has no successor in its place has this.
    shape: Option<Shape<'a>>,
}

struct Carrier<'a> {
    names: Names<'a>,
    out: Vec<u8>,
    uncertain: BTreeSet<&'a str>,
    departed: Vec<Departure<'a>>,
    /// The digests of the maps that are new, or have changed.
    arrived: BTreeSet<u64>,
    /// The shapes of the maps that have no predecessor in their place.
    new_shapes: BTreeSet<Shape<'a>>,
}

impl<'a> Carrier<'a> {
    /// Gives each map in `read` the fields to carry that its counterpart in `stored` has.
    fn attach(&mut self, stored: &Node<'a>, read: &mut Node<'a>) {
        if stored.bytes == read.bytes {
            return;
        }

        let Names { carried, dropped } = self.names;
        match (&stored.content, &mut read.content) {
            (Content::Map(entries), Content::Map(known)) => {
                let mut known = BTreeMap::from_iter(known.iter_mut().map(|(entry, value)| (entry.key, value)));
                for (entry, value) in entries {
                    match (known.remove(entry.key), entry.name) {
                        (Some(counterpart), _) => self.attach(value, counterpart),
                        (None, Some(name)) if carried.contains(&name) => read.unknown.push(*entry),
                        (None, Some(name)) if dropped.contains(&name) => {}
                        (None, _) => self.lose_track(value),
                    }
                }
            }
            (Content::List(items), Content::List(known)) => {
                // A set is written in another order than it was stored in.
                let digest =
                    |item: &Node<'_>| item.digest_without(&|it| carried.contains(&it) || dropped.contains(&it));
                let mut counterparts = BTreeMap::<_, VecDeque<_>>::new();
                for item in known {
                    counterparts.entry(digest(item)).or_default().push_back(item);
                }

                for item in items {
                    match counterparts.get_mut(&digest(item)).and_then(VecDeque::pop_front) {
                        Some(counterpart) => self.attach(item, counterpart),
                        None => self.lose_track(item),
                    }
                }
            }
            _ => self.lose_track(stored),
        }
    }

    /// Notes a stored part that the type writes in another form, for example under an alias.
    fn lose_track(&mut self, stored: &Node<'a>) {
        let names = filled(stored.maps().into_iter().flat_map(Node::entries));
        let carried = names.into_iter().filter(|name| self.names.carried.contains(name));
        self.uncertain.extend(carried);
    }

    /// Writes `changed`, which has taken the place of `read`.
    fn write(&mut self, read: &Node<'a>, changed: &Node<'a>) {
        if read.bytes == changed.bytes && read.all_unknown().is_empty() {
            return self.out.extend(changed.bytes);
        }

        match (&read.content, &changed.content) {
            (Content::Map(before), Content::Map(after)) => {
                self.note_change(read, changed);
                self.write_map(before, after, &read.unknown);
            }
            (Content::List(before), Content::List(after)) => self.write_list(before, after),
            _ => {
                self.note_removal(read);
                self.write_new(changed);
            }
        }
    }

    fn write_map(&mut self, before: &[(Entry<'a>, Node<'a>)], after: &[(Entry<'a>, Node<'a>)], unknown: &[Entry<'a>]) {
        let is_written = |field: &Entry<'_>| after.iter().any(|(entry, _)| entry.key == field.key);
        let unknown = Vec::from_iter(unknown.iter().filter(|field| !is_written(field)));
        parts::push_map_header(&mut self.out, after.len() + unknown.len());

        let mut before = BTreeMap::from_iter(before.iter().map(|(entry, value)| (entry.key, value)));
        for (entry, value) in after {
            self.out.extend(entry.key);
            match before.remove(entry.key) {
                Some(predecessor) => self.write(predecessor, value),
                None => self.write_new(value),
            }
        }
        for field in unknown {
            self.out.extend(field.key);
            self.out.extend(field.value);
        }

        for removed in before.into_values() {
            self.note_removal(removed);
        }
    }

    fn write_list(&mut self, before: &[Node<'a>], after: &[Node<'a>]) {
        let old_digests = Vec::from_iter(before.iter().map(Node::digest));
        let new_digests = Vec::from_iter(after.iter().map(Node::digest));
        let mut twins = BTreeMap::<_, VecDeque<_>>::new();
        for (digest, item) in old_digests.iter().zip(before) {
            twins.entry(*digest).or_default().push_back(item);
        }

        // Items that the type sees as equal keep their order only in a list that has at most grown at its end.
        if !new_digests.starts_with(&old_digests) {
            for items in twins.values() {
                self.check_twins(items);
            }
        }

        parts::push_list_header(&mut self.out, after.len());
        for (digest, item) in new_digests.iter().zip(after) {
            match twins.get_mut(digest).and_then(VecDeque::pop_front) {
                Some(predecessor) => self.write(predecessor, item),
                None => self.write_new(item),
            }
        }

        for removed in twins.into_values().flatten() {
            self.note_removal(removed);
        }
    }

    /// Items that differ only in their unknown fields cannot be told apart.
    fn check_twins(&mut self, items: &VecDeque<&Node<'a>>) {
        let variants = BTreeSet::from_iter(items.iter().map(|item| item.all_unknown()));
        if variants.len() > 1 {
            let maps = items.iter().flat_map(|item| item.maps());
            self.uncertain.extend(filled(maps.flat_map(|map| &map.unknown)));
        }
    }

    /// Writes a part that has no predecessor.
    fn write_new(&mut self, node: &Node<'a>) {
        self.out.extend(node.bytes);
        for map in node.maps() {
            self.arrived.insert(map.digest());
            self.new_shapes.insert(map.shape());
        }
    }

    fn note_change(&mut self, read: &Node<'a>, changed: &Node<'a>) {
        let old_digest = read.digest();
        let new_digest = changed.digest();
        if old_digest != new_digest {
            self.arrived.insert(new_digest);
            self.note_departure(read, None);
        }
    }

    fn note_removal(&mut self, read: &Node<'a>) {
        for map in read.maps() {
            self.note_departure(map, Some(map.shape()));
        }
    }

    fn note_departure(&mut self, map: &Node<'a>, shape: Option<Shape<'a>>) {
        let names = filled(&map.unknown);
        if !names.is_empty() {
            self.departed.push(Departure { names, digest: map.digest(), shape });
        }
    }

    fn finish(mut self) -> Result<Vec<u8>, Obstacle> {
        // A type may skip some fields when it writes.
        let is_similar =
            |old: &Shape<'a>, new: &Shape<'a>| !old.is_disjoint(new) && (old.is_subset(new) || new.is_subset(old));

        for Departure { names, digest, shape } in self.departed {
            let may_have_moved = self.arrived.contains(&digest);
            let may_have_changed = shape.is_some_and(|old| self.new_shapes.iter().any(|new| is_similar(&old, new)));
            if may_have_moved || may_have_changed {
                self.uncertain.extend(names);
            }
        }

        if self.uncertain.is_empty() {
            Ok(self.out)
        } else {
            Err(Obstacle::Uncertain(self.uncertain.into_iter().map(str::to_owned).collect()))
        }
    }
}
