//! Text in requests and errors.

pub use process_hub_typed::__private::layer::text::decode;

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
    fn long_texts_lose_their_middle() {
        assert_eq!(shortened("abcd", 4), "abcd");
        assert_eq!(shortened("aéxxéb", 4), "a[6 more bytes]b");
    }
}
