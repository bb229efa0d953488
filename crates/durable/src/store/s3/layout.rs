//! The names and the contents of objects.
//!
//! | object | name | content |
//! |---|---|---|
//! | description | `store` | three lines: format, identity, cluster |
//! | record | `children/SPACE/ID.r` | a [`Header`], then the body |
//! | marker | `due/SPACE/TIME/ID.EXPECTED.VERSION` | empty |
//!
//! Ids are in hexadecimal, and times have 20 digits, so that names sort as scans and listings need.

use bytes::{Buf, BufMut, Bytes};
use data_encoding::HEXLOWER;
use process_hub_typed::ChildId;
use process_hub_typed::core::hashing::stable_hash;

use crate::store::identity::Description;
use crate::store::{Due, Key, Version};

/// The maximum number of an id's hex digits in one path segment of an object name. Some servers limit a segment to 255
/// bytes, and the last segment of a marker's name must also hold two versions.
const PART: usize = 160;
const NONE: Version = Version([0; 16]);

pub(super) const HEADER: usize = 57;
pub(super) const RECORDS: &str = "children";

/// The beginning of a record's object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Header {
    pub(super) version: Version,
    pub(super) standing: Standing,
    /// The record's current marker (its entry in the index of due records), if the record has a due time.
    pub(super) marker: Option<Marker>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Standing {
    Live,
    Deleted,
    /// The record was removed. Its object remains as a placeholder, because not every server can delete an
    /// object conditionally.
    Removed,
}

/// An entry in the index of due records, stored as an empty object. Its name is unique to the write that created it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Marker {
    pub(super) due_ms: u64,
    /// The version that the record's object had before the write that created this marker.
    pub(super) expected: Option<Version>,
    pub(super) version: Version,
}

impl Header {
    pub(super) fn encode(&self, body: &[u8]) -> Bytes {
        let marker = self
            .marker
            .unwrap_or(Marker { due_ms: u64::MAX, expected: None, version: NONE });
        let mut bytes = Vec::with_capacity(HEADER + body.len());
        bytes.put_u8(self.standing as u8);
        bytes.put_u64(marker.due_ms);

        for version in &[self.version, marker.expected.unwrap_or(NONE), marker.version] {
            bytes.extend(version.0);
        }
        bytes.extend(body);
        bytes.into()
    }

    /// Splits a record's object into its header and its body. Returns `None` if the object is malformed.
    pub(super) fn decode(mut bytes: Bytes) -> Option<(Self, Bytes)> {
        let standing =
            *[Standing::Live, Standing::Deleted, Standing::Removed].get(usize::from(bytes.try_get_u8().ok()?))?;
        let due_ms = bytes.try_get_u64().ok()?;
        let mut next = || bytes.try_get_u128().ok().map(|number| Version(number.to_be_bytes()));
        let version = next()?;
        let expected = next()?;
        let marked = next()?;
        let marker = (due_ms != u64::MAX).then_some(Marker {
            due_ms,
            expected: Some(expected).filter(|it| *it != NONE),
            version: marked,
        });
        Some((Self { version, standing, marker }, bytes))
    }
}

/// The folder under `top` for a space (a hub and a kind). Its name is a sanitized form of `space` plus a hash, which
/// separates spaces whose sanitized forms are equal.
fn folder(top: &str, space: &str) -> String {
    let readable: String = space
        .chars()
        .take(48)
        .map(|char| if char.is_ascii_alphanumeric() { char } else { '-' })
        .collect();
    format!("{top}/{readable}-{:016x}", stable_hash(space.as_bytes()))
}

pub(super) fn records(space: &str) -> String {
    folder(RECORDS, space)
}

/// The space that begins with `prefix` and has the folder `name`. The folder has `-` for each `-`, `_` and `.` of a
/// kind, and its hash shows which it was. A name that was cut, or has over eight of those, stays unknown.
pub(super) fn space_of(name: &str, prefix: &str) -> Option<String> {
    let kind = name.rsplit_once('-')?.0.get(prefix.chars().count()..)?;
    let mut words = kind.split('-');
    let wanted = format!("{RECORDS}/{name}");
    let mut spaces = vec![format!("{prefix}{}", words.next()?)];
    for word in words.take(8) {
        spaces = spaces
            .iter()
            .flat_map(|begun| ['-', '_', '.'].map(|sign| format!("{begun}{sign}{word}")))
            .collect();
    }

    spaces.into_iter().find(|space| records(space) == wanted)
}

pub(super) fn markers(space: &str) -> String {
    folder("due", space)
}

/// An id in hexadecimal, split into parts by `/`. `.` sorts before `/`, and both sort before the digits, so a name that
/// is followed by `.` sorts as its id does.
fn hex(id: &ChildId) -> String {
    id.as_str()
        .as_bytes()
        .chunks(PART / 2)
        .map(|part| HEXLOWER.encode(part))
        .collect::<Vec<_>>()
        .join("/")
}

fn child_id(hex: &str) -> Option<ChildId> {
    ChildId::new(String::from_utf8(HEXLOWER.decode(hex.replace('/', "").as_bytes()).ok()?).ok()?).ok()
}

pub(super) fn record(key: &Key) -> String {
    format!("{}/{}.r", records(&key.space), hex(&key.id))
}

/// Extracts the child's id from a record's object name, given relative to its folder.
pub(super) fn parse_record(name: &str) -> Option<ChildId> {
    child_id(name.strip_suffix(".r")?)
}

pub(super) fn marker(key: &Key, marker: &Marker) -> String {
    let expected = HEXLOWER.encode(&marker.expected.unwrap_or(NONE).0);
    let version = HEXLOWER.encode(&marker.version.0);
    format!("{}/{:020}/{}.{expected}.{version}", markers(&key.space), marker.due_ms, hex(&key.id))
}

/// A name that sorts after all markers of this time and id, and before the next ones.
pub(super) fn after_markers(space: &str, Due(due_ms, id): &Due) -> String {
    format!("{}/{due_ms:020}/{}.z", markers(space), hex(id))
}

/// Parses a marker's object name, given relative to its folder, into the child's id and the marker.
pub(super) fn parse_marker(name: &str) -> Option<(ChildId, Marker)> {
    let (due_ms, rest) = name.split_once('/')?;
    let mut parts = rest.split('.');
    let id = child_id(parts.next()?)?;

    let mut next = || {
        let bytes = HEXLOWER.decode(parts.next()?.as_bytes()).ok()?;
        Some(Version(bytes.try_into().ok()?))
    };
    let expected = Some(next()?).filter(|expected| *expected != NONE);
    let version = next()?;
    Some((id, Marker { due_ms: due_ms.parse().ok()?, expected, version }))
}

/// The version to give a record that is rewritten only to make the conditional write that created `marker` fail.
pub(super) fn version_against(marker: &Marker) -> Version {
    Version(marker.version.0.map(|byte| !byte))
}

pub(super) fn parse_description(bytes: &[u8]) -> Option<Description> {
    let mut lines = str::from_utf8(bytes).ok()?.splitn(3, '\n');
    Some(Description {
        format: lines.next()?.parse().ok()?,
        identity: lines.next()?.to_owned(),
        cluster: lines.next()?.to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(id: &str) -> Key {
        Key { space: "shop/cart".into(), id: ChildId::new(id).unwrap() }
    }

    /// These names and bytes must not change, because buckets written by earlier releases contain them.
    #[test]
    fn the_layout_is_fixed() {
        let mark = Marker { due_ms: 7, expected: None, version: Version([1; 16]) };
        assert_eq!(record(&key("ab")), "children/shop-cart-ccd4773f0d3f3974/6162.r");
        let name = format!("00000000000000000007/6162.{}.{}", "00".repeat(16), "01".repeat(16));
        assert_eq!(marker(&key("ab"), &mark), format!("due/shop-cart-ccd4773f0d3f3974/{name}"));
        assert_eq!(parse_marker(&name), Some((key("ab").id, mark)));

        let header = Header { version: Version([2; 16]), standing: Standing::Deleted, marker: Some(mark) };
        let bytes = [&[1, 0, 0, 0, 0, 0, 0, 0, 7][..], &[2; 16], &[0; 16], &[1; 16], b"body"].concat();
        assert_eq!(header.encode(b"body"), bytes);
        assert!((0..HEADER).all(|len| Header::decode(bytes[..len].to_vec().into()).is_none()));
        assert_eq!(Header::decode(bytes.into()), Some((header, "body".into())));
    }

    #[test]
    fn names_sort_as_their_ids() {
        let ids = ["a".repeat(79), "a".repeat(80), "a".repeat(81), "a".repeat(256), "b".to_owned(), "é".to_owned()];
        let names = ids.each_ref().map(|id| record(&key(id)));
        assert!(names.is_sorted());
        let below = |name: &str| parse_record(&name[records("shop/cart").len() + 1..]).unwrap().to_string();
        assert_eq!(names.map(|name| below(&name)), ids);
    }
}
