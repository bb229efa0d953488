//! Takes an encoded value apart without its type, and joins the parts in another way.

use rmp::encode;

/// The outermost level of a value. Each part is an encoded value.
pub(crate) enum Parts<'a> {
    Text(&'a str),
    List(Vec<&'a [u8]>),
    Map(Vec<Entry<'a>>),
    /// Any other value. It is blank if it is nil, false, zero or an empty blob.
    Other {
        is_blank: bool,
    },
}

/// An entry of a map.
#[derive(Clone, Copy)]
pub(crate) struct Entry<'a> {
    /// The encoded key. It is empty if the key comes from the table of a dense value.
    pub(crate) key: &'a [u8],
    /// The key, if it is a text.
    pub(crate) name: Option<&'a str>,
    pub(crate) value: &'a [u8],
}

impl Entry<'_> {
    /// Whether the writer has marked the value as required.
    pub(crate) fn is_required(&self) -> bool {
        self.key.first() == Some(&REQUIRED)
    }
}

/// Begins a name whose value no reader may ignore. This is MessagePack's widest header of a text, which no name needs.
/// So a reader that does not know the mark reads the same name.
pub(crate) const REQUIRED: u8 = 0xdb;

/// `None` or a unit.
pub(crate) const NIL: &[u8] = &[0xc0];

// A write to a `Vec` cannot fail, and all lengths here come from a signature or an encoded value.

/// Appends a name, with the mark if its value is required.
pub(crate) fn push_name(out: &mut Vec<u8>, name: &str, is_required: bool) {
    if is_required {
        out.push(REQUIRED);
        out.extend(length(name.len()).to_be_bytes());
        out.extend(name.as_bytes());
    } else {
        let _ = encode::write_str(out, name);
    }
}

pub(crate) fn push_map_header(out: &mut Vec<u8>, len: usize) {
    let _ = encode::write_map_len(out, length(len));
}

pub(crate) fn push_list_header(out: &mut Vec<u8>, len: usize) {
    let _ = encode::write_array_len(out, length(len));
}

fn length(len: usize) -> u32 {
    u32::try_from(len).unwrap_or(u32::MAX)
}

pub(crate) fn list(items: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    push_list_header(&mut out, items.len());
    out.extend(items.concat());
    out
}

pub(crate) fn empty_map() -> Vec<u8> {
    vec![0x80]
}

/// A map of one entry.
pub(crate) fn entry(key: &str, value: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    push_map_header(&mut out, 1);
    push_name(&mut out, key, false);
    out.extend(value);
    out
}
