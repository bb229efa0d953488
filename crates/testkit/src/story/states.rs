//! Finds the differences between a child's state before and after a handover. A snapshot cannot show them, because it
//! lacks the very fields that are lost. So this compares the child's `Debug` forms, and its answers.

use std::collections::BTreeMap;

/// How much of a value a difference shows, in characters.
const MAX_VALUE_CHARS: usize = 180;

/// Describes each field that differs between two forms of `{:#?}`.
pub(super) fn differences(before: &str, after: &str) -> Vec<String> {
    let old_fields = fields(before);
    let new_fields = fields(after);
    if old_fields.len() != new_fields.len() || before.lines().next() != after.lines().next() {
        let whole = |text: &str| value(&Vec::from_iter(text.lines()));
        return vec![format!("it was {}, and is {}", whole(before), whole(after))];
    }

    // The order of a `HashMap` is no part of its value.
    let sorted = |lines: &[&'_ str]| {
        let mut lines = Vec::from_iter(lines.iter().map(|line| (*line).to_owned()));
        lines.sort_unstable();
        lines
    };
    let changed = old_fields
        .iter()
        .zip(&new_fields)
        .filter(|(old, new)| sorted(old) != sorted(new));
    changed
        .map(|(old, new)| format!("`{}` has become `{}`", value(old), value(new)))
        .collect()
}

/// The lines of each outermost field.
fn fields(text: &str) -> Vec<Vec<&str>> {
    let mut fields: Vec<Vec<&str>> = Vec::new();
    for line in text.lines().filter_map(|line| line.strip_prefix("    ")) {
        match fields.last_mut() {
            Some(field) if line.starts_with([' ', '}', ']', ')']) => field.push(line),
            _ => fields.push(vec![line]),
        }
    }

    fields
}

fn value(lines: &[&str]) -> String {
    let mut text = String::new();
    for line in lines.iter().map(|line| line.trim()) {
        if text.ends_with(',') && line.starts_with(['}', ']', ')']) {
            text.pop();
        } else if text.ends_with(',') {
            text.push(' ');
        }
        text.push_str(line);
    }

    let text = text.trim_end_matches(',');
    match text.char_indices().nth(MAX_VALUE_CHARS) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// A child's latest answer to each message.
#[derive(Default)]
pub(super) struct Answers {
    known: BTreeMap<String, Answer>,
    /// Counts the inputs that may have changed the state.
    changes: u64,
    handovers: u64,
}

struct Answer {
    reply: String,
    /// Whether the message has had one reply twice in a row, and so only reads the state.
    is_query: bool,
    changes: u64,
    handovers: u64,
}

impl Answers {
    pub(super) fn may_change(&mut self) {
        self.changes += 1;
    }

    pub(super) fn handed_over(&mut self) {
        self.handovers += 1;
    }

    /// Returns the former reply to a query, if nothing but a handover explains the new one.
    pub(super) fn record(&mut self, message: &str, reply: String) -> Option<String> {
        let former = self.known.remove(message);
        let is_query = former.as_ref().is_some_and(|former| former.is_query || former.reply == reply);
        let unexplained = former.filter(|former| {
            former.is_query
                && former.reply != reply
                && former.changes == self.changes
                && former.handovers < self.handovers
        });

        if !is_query {
            self.may_change();
        }
        let answer = Answer { reply, is_query, changes: self.changes, handovers: self.handovers };
        self.known.insert(message.to_owned(), answer);

        unexplained.map(|former| former.reply)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug)]
    #[expect(dead_code, reason = "only printed")]
    struct Cab {
        name: &'static str,
        trips: Vec<u8>,
    }

    #[test]
    fn only_the_changed_field_is_named() {
        let cab = |trips: &[u8]| format!("{:#?}", Cab { name: "ann", trips: trips.to_vec() });
        assert_eq!(differences(&cab(&[1, 2]), &cab(&[])), ["`trips: [1, 2]` has become `trips: []`"]);
        assert!(differences(&cab(&[1, 2]), &cab(&[2, 1])).is_empty());
        assert_eq!(differences(&format!("{:#?}", Some(1)), "None"), ["it was Some(1), and is None"]);
    }

    #[test]
    fn a_changed_answer_counts_only_if_nothing_but_a_handover_explains_it() {
        let answer_after = |between: fn(&mut Answers)| {
            let mut answers = Answers::default();
            answers.record("Count", "3".to_owned());
            answers.record("Count", "3".to_owned());
            between(&mut answers);
            answers.record("Count", "0".to_owned())
        };

        assert_eq!(answer_after(Answers::handed_over).as_deref(), Some("3"));
        assert_eq!(answer_after(|_| {}), None);

        let reset_and_move = |answers: &mut Answers| {
            answers.record("Reset", "()".to_owned());
            answers.handed_over();
        };
        assert_eq!(answer_after(reset_and_move), None);
    }
}
