//! Turns the `Debug` output of a value into words: `BatchAck { up_to: Some(3) }` becomes `batch ack (up to 3)`.
//!
//! Ids are printed without quotes, and may look like any syntax. So this reads the form of `{:#?}`, in which the indent
//! and the end of a line show the structure. An id has no line break, and its line ends with a comma.

use std::fmt::{self, Debug, Write};

use crate::viewer::words::{MAX_DESCRIPTION_CHARS, truncate};

const INDENT: usize = 4;

/// The fallback description of a value.
pub(super) fn describe_debug(value: &dyn Debug) -> String {
    let mut words = Words::default();
    if write!(words, "{value:#?}").is_ok() {
        // Only here is a bare name certainly no id.
        if words.text.is_empty() && words.line.chars().all(char::is_alphanumeric) {
            return lowercase_name(&words.line);
        }
        words.end_line();
    }

    truncate(words.text)
}

/// The leading name of a `Debug` output in lowercase words: `BatchAck { .. }` becomes `batch ack`.
pub(super) fn lowercase_name(debugged: &str) -> String {
    let name = debugged.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
    let mut words = String::with_capacity(name.len() + 2);
    for c in name.chars() {
        if c.is_uppercase() && !words.is_empty() {
            words.push(' ');
        }
        words.extend(c.to_lowercase());
    }

    words
}

/// A struct, tuple, list or map whose items are being read.
struct Group {
    closer: &'static str,
    has_field_names: bool,
}

#[derive(Default)]
struct Words {
    text: String,
    /// The unfinished line.
    line: String,
    groups: Vec<Group>,
    /// Whether the innermost group has an item already.
    needs_comma: bool,
}

impl Write for Words {
    /// Fails once the text is long enough, which spares the rest of a large message.
    fn write_str(&mut self, piece: &str) -> fmt::Result {
        for (index, part) in piece.split('\n').enumerate() {
            if index > 0 {
                self.end_line();
            }
            self.line += part;
        }

        if self.text.len() > char::MAX_LEN_UTF8 * MAX_DESCRIPTION_CHARS {
            Err(fmt::Error)
        } else {
            Ok(())
        }
    }
}

impl Words {
    fn end_line(&mut self) {
        let line = std::mem::take(&mut self.line);
        let spaces = line.len() - line.trim_start_matches(' ').len();
        let indent = INDENT * self.groups.len();
        if spaces < indent {
            // After the bracket comes a comma, or the value if the group was a map's key.
            self.text.extend(self.groups.pop().map(|group| group.closer));
            return self.add_value(line.get(spaces + 1..).unwrap_or_default());
        }

        if self.needs_comma {
            self.text += ", ";
        }
        let item = &line[indent..];
        let has_name = self.groups.last().is_some_and(|group| group.has_field_names);
        match item.split_once(": ") {
            Some((name, value)) if has_name => {
                self.text += &name.replace('_', " ");
                self.text.push(' ');
                self.add_value(value);
            }
            _ => self.add_value(item),
        }
    }

    fn add_value(&mut self, value: &str) {
        let Some(head) = value.strip_suffix(['{', '(', '[']) else {
            let value = value.strip_suffix(',').unwrap_or(value);
            self.text += if value == "None" { "none" } else { value };
            self.needs_comma = true;
            return;
        };

        let bracket = &value[head.len()..];
        let named = head.strip_suffix(' ').filter(|head| !head.ends_with(':')).unwrap_or(head);
        let key = named.trim_end_matches(char::is_alphanumeric);
        let name = &named[key.len()..];
        let (opener, closer) = match (name, bracket) {
            ("Some" | "Ok", _) => (String::new(), ""),
            ("", "{") => (bracket.to_owned(), "}"),
            ("", "[") => (bracket.to_owned(), "]"),
            ("", _) => (bracket.to_owned(), ")"),
            _ => (lowercase_name(name) + " (", ")"),
        };

        self.text += key;
        self.text += &opener;
        self.groups
            .push(Group { closer, has_field_names: bracket == "{" && !name.is_empty() });
        self.needs_comma = false;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use process_hub_core::id::ChildId;

    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "only `Debug` reads the fields")]
    enum Sample {
        NotNeeded,
        BatchAck { up_to: Option<u8>, by: Option<u8> },
        Failed { id: ChildId, reason: &'static str },
        Moved(Vec<(ChildId, u8)>),
        Scores(BTreeMap<(u8, u8), BTreeMap<ChildId, Sample>>),
    }

    fn id(text: &str) -> ChildId {
        ChildId::new(text).unwrap()
    }

    #[test]
    fn descriptions_strip_only_debug_syntax() {
        let scores = BTreeMap::from([(id("a_b"), Sample::Moved(Vec::new()))]);
        for (value, words) in [
            (Sample::BatchAck { up_to: Some(3), by: None }, "batch ack (up to 3, by none)"),
            (Sample::NotNeeded, "not needed"),
            (Sample::Moved(vec![(id("Änne_B"), 1), (id("c"), 2)]), "moved ([(Änne_B, 1), (c, 2)])"),
            (
                Sample::Failed { id: id("c"), reason: "a \" Some(b) }" },
                r#"failed (id c, reason "a \" Some(b) }")"#,
            ),
            (Sample::Scores([((1, 2), scores)].into()), "scores ({(1, 2): {a_b: moved ([])}})"),
        ] {
            assert_eq!(describe_debug(&value), words);
        }
    }

    #[test]
    fn ids_stay_as_they_are() {
        for text in ["Order(7)", "Some(x)", "A { b_c: 1 }", "a_b: c", "\"open", "Open(", "x {", ")", " }", "a,"] {
            let words = describe_debug(&Sample::Failed { id: id(text), reason: "" });
            assert_eq!(words, format!("failed (id {text}, reason \"\")"));
            assert_eq!(describe_debug(&Sample::Moved(vec![(id(text), 1)])), format!("moved ([({text}, 1)])"));
        }
    }

    #[test]
    fn a_large_value_is_cut() {
        let words = describe_debug(&vec!["é"; 100_000]);
        assert!(words.ends_with('…') && words.chars().count() == MAX_DESCRIPTION_CHARS + 1, "{words}");
    }
}
