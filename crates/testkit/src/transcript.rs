//! The messages and replies of a run, in order. Two runs of one seed must have the same transcript.

use std::fmt::{self, Display};
use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::State;
use process_hub_typed::core::hashing::stable_hash;
use serde::Serialize;
use serde_json::Value;

use crate::log::format_value;
use crate::story::printable;
use crate::world::{World, lock};

/// How many equal lines a report shows before the first difference.
const CONTEXT_LINES: usize = 10;

/// A message or a reply.
#[derive(Debug, PartialEq)]
pub(crate) struct Content {
    pub(crate) text: String,
    /// A hash of the whole value, since `text` may leave parts out.
    digest: u64,
}

impl Content {
    /// Only the default encoding can be decoded without knowing the type.
    pub(crate) fn of_bytes(bytes: &Bytes) -> Self {
        match State::from_bytes(bytes.clone()).and_then(|state| state.read::<Value>()) {
            Ok(value) => Self::of_value(&value),
            Err(_) => Self { text: format!("{} bytes", bytes.len()), digest: stable_hash(bytes) },
        }
    }

    pub(crate) fn of_value(value: &impl Serialize) -> Self {
        let mut value = serde_json::to_value(value).unwrap_or_default();
        // The order of a map's entries is no part of its value.
        value.sort_all_objects();
        Self { text: format_value(&value), digest: stable_hash(value.to_string().as_bytes()) }
    }
}

#[derive(Debug, PartialEq)]
struct Line {
    at: Duration,
    act: String,
    content: Content,
}

impl Line {
    fn exact_details(&self) -> String {
        format!(" (at {:?}, with the checksum {:016x})", self.at, self.content.digest)
    }
}

impl Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = printable(&format!("{} {}", self.act, self.content.text));
        write!(f, "{:7.3} s  {text}", self.at.as_secs_f64())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Transcript(Vec<Line>);

/// The first difference between two runs.
pub(crate) struct Difference {
    pub(crate) sentence: String,
    /// The last equal lines, followed by the line of each run.
    pub(crate) story: Vec<String>,
}

impl Transcript {
    pub(crate) fn difference(&self, second: &Self) -> Option<Difference> {
        let at = self.first_differing_index(second)?;
        let first_line = self.0.get(at);
        let second_line = second.0.get(at);

        let mut first_text = describe(first_line);
        let mut second_text = describe(second_line);
        // A text rounds the time and may leave parts of the value out, so different lines can read the same.
        if first_text == second_text
            && let Some(first_line) = first_line
            && let Some(second_line) = second_line
        {
            first_text += &first_line.exact_details();
            second_text += &second_line.exact_details();
        }

        let equal_lines = &self.0[at.saturating_sub(CONTEXT_LINES)..at];
        let mut story: Vec<String> = equal_lines.iter().map(|line| format!("{line}.")).collect();
        story.push(format!("{first_text} in the first run."));
        story.push(format!("{second_text} in the second run."));

        let sentence =
            format!("the first has `{}` where the second has `{}`", first_text.trim_start(), second_text.trim_start());
        Some(Difference { sentence, story })
    }

    /// If one transcript is a prefix of the other, they differ where the shorter one ends.
    fn first_differing_index(&self, second: &Self) -> Option<usize> {
        let longer_len = self.0.len().max(second.0.len());
        (0..longer_len).find(|&at| self.0.get(at) != second.0.get(at))
    }
}

fn describe(line: Option<&Line>) -> String {
    match line {
        Some(line) => line.to_string(),
        None => "no further message".to_owned(),
    }
}

impl World {
    /// Adds a line, if this run keeps a transcript.
    pub(crate) fn transcribe(&self, act: fmt::Arguments<'_>, content: impl FnOnce() -> Content) {
        if let Some(transcript) = &mut lock(&self.log).transcript {
            transcript
                .0
                .push(Line { at: self.now(), act: act.to_string(), content: content() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn replies(values: &[&[u8]]) -> Transcript {
        let line = |value| Line {
            at: Duration::ZERO,
            act: "c replies".to_owned(),
            content: Content::of_value(value),
        };
        Transcript(values.iter().map(line).collect())
    }

    #[test]
    fn the_first_difference_is_shown() {
        let sentence = |one, other| replies(one).difference(&replies(other)).map(|it| it.sentence);
        assert_eq!(sentence(&[&[1], &[2]], &[&[1], &[2]]), None);
        assert_eq!(
            sentence(&[&[1], &[2], &[3]], &[&[1], &[4], &[5]]).unwrap(),
            "the first has `0.000 s  c replies [2]` where the second has `0.000 s  c replies [4]`"
        );
        assert!(sentence(&[&[1]], &[]).unwrap().ends_with("the second has `no further message`"));
        assert!(
            sentence(&[&[0; 9]], &[&[0, 0, 0, 0, 0, 0, 0, 0, 1]])
                .unwrap()
                .contains("with the checksum")
        );
    }
}
