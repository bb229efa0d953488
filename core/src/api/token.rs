//! Order-preserving encodings of a fencing token (the value by which an external resource rejects a child's former
//! owner), for resources that can compare only bytes or text.

use alloc::string::String;
use alloc::vec::Vec;

use crate::id::{Boot, NodeId, Token};

const DIGITS: &[u8; 16] = b"0123456789abcdef";

/// The bytes or the text are not the sortable form of a token.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("this is not a sortable token: {0}; pass the unchanged result of `to_sortable_bytes` or `to_sortable_text`")]
pub struct TokenError(&'static str);

crate::debug_as_sentence!(TokenError);

impl Token {
    /// Encodes the token in at most 149 bytes. Comparing encodings byte by byte, as PostgreSQL's `bytea` does, gives
    /// the same order as comparing tokens. The format never changes: the fields `lineage`, `counter` and `node`, a zero
    /// byte, then `boot`, with the numbers in big-endian order.
    #[must_use]
    pub fn to_sortable_bytes(&self) -> Vec<u8> {
        // A name has no control characters, so the zero byte sorts a name before all longer names that begin with it.
        let lineage = self.lineage.to_be_bytes();
        let counter = self.counter.to_be_bytes();
        let boot = self.boot.0.to_be_bytes();
        [&lineage[..], &counter, self.node.as_str().as_bytes(), &[0], &boot].concat()
    }

    /// The inverse of [`Token::to_sortable_bytes`].
    ///
    /// # Errors
    /// When `bytes` is not a valid encoding of a token.
    pub fn from_sortable_bytes(bytes: &[u8]) -> Result<Token, TokenError> {
        let short = TokenError("it is too short");
        let (lineage, rest) = bytes.split_first_chunk().ok_or(short)?;
        let (counter, rest) = rest.split_first_chunk().ok_or(short)?;
        let (name, boot) = rest.split_last_chunk().ok_or(short)?;
        let name = name.strip_suffix(&[0]).and_then(|name| str::from_utf8(name).ok());
        let node = name
            .and_then(|name| NodeId::new(name).ok())
            .ok_or(TokenError("it holds no valid node name"))?;
        let lineage = u32::from_be_bytes(*lineage);
        let counter = u64::from_be_bytes(*counter);
        Ok(Token { lineage, counter, node, boot: Boot(u64::from_be_bytes(*boot)) })
    }

    /// Returns [`Token::to_sortable_bytes`] in lowercase hexadecimal. Unlike the output of `Display`, this text sorts
    /// in the same order as the tokens.
    ///
    /// ```
    /// # use process_hub_core::id::{Boot, NodeId, Token};
    /// let ninth = Token { lineage: 0, counter: 9, node: NodeId::new("n1")?, boot: Boot(1) };
    /// let tenth = Token { counter: 10, ..ninth.clone() };
    /// assert!(ninth.to_sortable_text() < tenth.to_sortable_text());
    /// assert_eq!(Token::from_sortable_text(&ninth.to_sortable_text()), Ok(ninth));
    /// # Ok::<(), process_hub_core::id::IdError>(())
    /// ```
    #[must_use]
    pub fn to_sortable_text(&self) -> String {
        let halves = self.to_sortable_bytes().into_iter().flat_map(|byte| [byte >> 4, byte & 15]);
        halves.map(|half| char::from(DIGITS[usize::from(half)])).collect()
    }

    /// The inverse of [`Token::to_sortable_text`].
    ///
    /// # Errors
    /// When `text` is not a valid encoding of a token.
    pub fn from_sortable_text(text: &str) -> Result<Token, TokenError> {
        let half = |digit: &u8| (0u8..).zip(DIGITS).find(|(_, known)| *known == digit).map(|(value, _)| value);
        let byte = |pair: &[u8]| Some(half(pair.first()?)? << 4 | half(pair.get(1)?)?);
        let bytes: Option<Vec<u8>> = text.as_bytes().chunks(2).map(byte).collect();
        Self::from_sortable_bytes(&bytes.ok_or(TokenError("it is not made of pairs of lowercase hexadecimal digits"))?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(lineage: u32, counter: u64, node: &str, boot: u64) -> Token {
        Token { lineage, counter, node: NodeId::new(node).unwrap(), boot: Boot(boot) }
    }

    #[test]
    fn sortable_forms_keep_the_order_and_read_back() {
        let mut tokens = Vec::new();
        for (lineage, counter) in [(0, 9), (0, 10), (0, 256), (0, u64::MAX), (1, 0), (256, 0), (u32::MAX, 1)] {
            for node in ["N", "n", "n ", "n.1", "n1", "n10", "n2", "ñ"] {
                tokens.extend([0, 255, 256, u64::MAX].map(|boot| token(lineage, counter, node, boot)));
            }
        }
        assert!(tokens.is_sorted());

        for pair in tokens.windows(2) {
            assert!(pair[0].to_sortable_bytes() < pair[1].to_sortable_bytes(), "{pair:?}");
            assert!(pair[0].to_sortable_text() < pair[1].to_sortable_text(), "{pair:?}");
        }
        for token in tokens {
            assert_eq!(Token::from_sortable_text(&token.to_sortable_text()), Ok(token));
        }
    }

    #[test]
    fn the_stored_form_never_changes() {
        assert_eq!(token(1, 258, "n1", 3).to_sortable_text(), "0000000100000000000001026e31000000000000000003");
    }

    #[test]
    fn other_texts_are_rejected() {
        let good = token(1, 258, "n1", 3).to_sortable_text();
        let nameless = good.replace("6e31", "");
        for bad in ["", "1.258.n1.3", &good[1..], &good[..good.len() - 2], &good.to_uppercase(), &nameless] {
            assert!(Token::from_sortable_text(bad).is_err(), "{bad}");
        }
    }
}
