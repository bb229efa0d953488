//! Takes an encoded value apart without its type, and joins the parts in another way.

use rmp::encode;

/// The outermost level of a value. Each part is an encoded value.
pub(crate) enum Parts<'a> {
    Text(&'a str),
    List(Vec<&'a [u8]>),
    /// A key that is no text is `None`.
    Map(Vec<(Option<&'a str>, &'a [u8])>),
    Other,
}

/// `None` or a unit.
pub(crate) const NIL: &[u8] = &[0xc0];

// A write to a `Vec` cannot fail, and all lengths here come from a signature.

fn text(text: &str) -> Vec<u8> {
    let mut out = Vec::new();
    let _ = encode::write_str(&mut out, text);
    out
}

pub(crate) fn list(items: &[&[u8]]) -> Vec<u8> {
    let mut out = Vec::new();
    let _ = encode::write_array_len(&mut out, u32::try_from(items.len()).unwrap_or(u32::MAX));
    out.extend(items.concat());
    out
}

pub(crate) fn empty_map() -> Vec<u8> {
    vec![0x80]
}

/// A map of one entry.
pub(crate) fn entry(key: &str, value: &[u8]) -> Vec<u8> {
    [&[0x81][..], &text(key), value].concat()
}
