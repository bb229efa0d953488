//! Finds the JSON integers that a parser would round, or take for fractions.

/// The first integer in a JSON text that does not fit 64 bits, and that a parser would round.
pub fn beyond_64_bits(json: &str) -> Option<&str> {
    let is_beyond =
        |it: &&str| !it.contains(['.', 'e', 'E']) && it.parse::<i64>().is_err() && it.parse::<u64>().is_err();
    numbers(json).map(|(_, number)| number).find(is_beyond)
}

/// The JSON text with `7` in place of each `7.0`, which is an integer to JSON Schema.
pub fn without_zero_fractions(json: &str) -> String {
    let mut plain = String::new();
    let mut copied = 0;
    for (at, number) in numbers(json) {
        if let Some(whole) = number.trim_end_matches('0').strip_suffix('.').filter(|_| number.ends_with('0')) {
            plain.extend(json.get(copied..at + whole.len()));
            copied = at + number.len();
        }
    }

    plain + json.get(copied..).unwrap_or_default()
}

/// The numbers in a JSON text, with their positions.
fn numbers(json: &str) -> impl Iterator<Item = (usize, &str)> {
    let mut rest = json;
    std::iter::from_fn(move || {
        loop {
            rest = rest.get(rest.find(['"', '-', '0', '1', '2', '3', '4', '5', '6', '7', '8', '9'])?..)?;
            let Some(text) = rest.strip_prefix('"') else { break };
            rest = skip_string(text)?;
        }

        let end = rest
            .find(|c: char| !c.is_ascii_digit() && !"+-.eE".contains(c))
            .unwrap_or(rest.len());
        let at = json.len() - rest.len();
        let (number, after) = rest.split_at_checked(end)?;
        rest = after;
        Some((at, number))
    })
}

/// Skips the rest of a JSON string. `text` starts just after the opening quote.
pub(super) fn skip_string(text: &str) -> Option<&str> {
    let mut rest = text;
    loop {
        let at = memchr::memchr2(b'"', b'\\', rest.as_bytes())?;
        let is_end = rest.as_bytes().get(at) == Some(&b'"');
        // Skip the closing quote, or a backslash and the next byte. In malformed JSON that may split a character, and
        // `get` returns `None`.
        rest = if is_end { return rest.get(at + 1..) } else { rest.get(at + 2..)? };
    }
}

/// The error message for a number found by [`beyond_64_bits`].
pub fn problem(number: &str) -> String {
    let number = super::text::shortened(number, 60);
    format!("the number {number} has more than 64 bits, and would be rounded")
}

#[cfg(test)]
mod tests {
    use super::beyond_64_bits;

    #[test]
    fn whole_numbers_beyond_64_bits_are_found() {
        for (text, found) in [
            ("18446744073709551616", Some("18446744073709551616")),
            ("{\"a\": [1, -9223372036854775809]}", Some("-9223372036854775809")),
            (
                "{\"a\\\"7\": \"12345678901234567890123\", \"b\": 12345678901234567890123}",
                Some("12345678901234567890123"),
            ),
            ("[18446744073709551615, -9223372036854775808, 0, -0]", None),
            ("[1.2345678901234567890123, 12345678901234567890123e0, 1E+400]", None),
            ("\"12345678901234567890123\\\\\"", None),
            ("\"12345678901234567890123", None),
            ("[\"é€\\n𝄞\", 18446744073709551616]", Some("18446744073709551616")),
            ("\"\\é\" 18446744073709551616", None),
            ("", None),
        ] {
            assert_eq!(beyond_64_bits(text), found, "{text}");
        }
    }
}
