//! Decodes UTF-8 text, and reports other encodings with a helpful error.

use process_hub_typed::__private::layer::foreign;

/// The reason why some bytes are not valid UTF-8 text.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum NotText {
    #[error("it is saved as UTF-16 or UTF-32, as some Windows programs do: save it as UTF-8")]
    Wide,
    #[error("line {line} holds bytes that are not UTF-8: save it as UTF-8")]
    Other { line: usize },
    #[error("{0}")]
    Foreign(&'static str),
}

process_hub_core::debug_as_sentence!(NotText);

/// Decodes `bytes` as UTF-8 and strips a leading byte order mark.
pub fn decode(bytes: &[u8]) -> Result<&str, NotText> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    // Detect UTF-16 and UTF-32 by their byte order mark, or by the zero bytes in their ASCII characters.
    let is_wide =
        matches!(bytes, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, (1..), ..] | [(1..), 0, ..] | [0, 0, 0, (1..), ..]);
    if is_wide && !bytes.starts_with(b"\0GITCRYPT") {
        return Err(NotText::Wide);
    }

    std::str::from_utf8(bytes).map_err(|error| {
        if let Some(words) = foreign(bytes) {
            return NotText::Foreign(words);
        }
        let before = bytes.get(..error.valid_up_to()).unwrap_or_default();
        NotText::Other { line: before.iter().filter(|byte| **byte == b'\n').count() + 1 }
    })
}

/// Cuts the middle out of a text of more than `most` bytes, so that an error does not repeat a large input.
#[must_use]
pub fn shortened(text: &str, most: usize) -> String {
    if text.len() <= most {
        return text.to_owned();
    }
    let head = text.floor_char_boundary(most / 2);
    let tail = text.ceil_char_boundary(text.len() - most / 2);
    format!("{}[{} more bytes]{}", &text[..head], tail - head, &text[tail..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn byte_order_mark_is_stripped() {
        assert_eq!(decode(b"\xef\xbb\xbfid = 1\r\n"), Ok("id = 1\r\n"));
        assert_eq!(decode("é\n".as_bytes()), Ok("é\n"));
        assert_eq!(decode(b""), Ok(""));
    }

    #[test]
    fn long_texts_lose_their_middle() {
        assert_eq!(shortened("abcd", 4), "abcd");
        assert_eq!(shortened("aéxxéb", 4), "a[6 more bytes]b");
    }

    #[test]
    fn other_encodings_are_named() {
        let utf_16: Vec<u8> = "id".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [&[&[0xff, 0xfe][..], &utf_16].concat()[..], &utf_16, b"\0i\0d", b"\0\0\0i"] {
            assert_eq!(decode(bytes), Err(NotText::Wide), "{bytes:?}");
        }
        assert_eq!(decode(b"a\nb\ncaf\xe9\n"), Err(NotText::Other { line: 3 }));
        assert!(decode(b"\x1f\x8b\x08").unwrap_err().to_string().contains("gzip"));
    }
}
