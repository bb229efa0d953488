//! Turns the bytes of a file or a request into text.

/// Some bytes are not text in UTF-8.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("line {line} holds bytes that are not UTF-8 text: save it as UTF-8")]
pub struct NotText {
    line: usize,
}

process_hub_core::debug_as_sentence!(NotText);

/// Decodes `bytes` as UTF-8, without a leading byte order mark.
///
/// # Errors
/// When a byte is not UTF-8, or is zero. No text has zeros, and UTF-16 would otherwise pass as a secret or an id.
pub fn decode(bytes: &[u8]) -> Result<&str, NotText> {
    let bytes = bytes.strip_prefix(b"\xef\xbb\xbf").unwrap_or(bytes);
    let error_at = |at: usize| NotText { line: bytes[..at].split(|byte| *byte == b'\n').count() };

    let text = str::from_utf8(bytes).map_err(|error| error_at(error.valid_up_to()))?;
    text.find('\0').map_or(Ok(text), |at| Err(error_at(at)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_order_mark_is_stripped() {
        assert_eq!(decode(b"\xef\xbb\xbfid = 1\r\n"), Ok("id = 1\r\n"));
        assert_eq!(decode("é\n".as_bytes()), Ok("é\n"));
        assert_eq!(decode(b""), Ok(""));
    }

    #[test]
    fn other_encodings_are_refused_with_their_line() {
        for bytes in [&b"\xff\xfei\0d\0"[..], b"i\0d\0", b"\0i\0d", b"\x1f\x8b\x08"] {
            assert_eq!(decode(bytes), Err(NotText { line: 1 }), "{bytes:?}");
        }
        assert_eq!(decode(b"a\nb\ncaf\xe9\n"), Err(NotText { line: 3 }));
    }
}
