//! Chooses the lines of a long story that a report prints.

use std::collections::BTreeSet;

/// How many lines a report prints. `Failure::story` and the HTML page have all of them.
const LINES: usize = 60;
// How many of those lines are reserved for each purpose. Lines near the subject fill the rest.
const SUBJECT_LINES: usize = 16;
const LAST_LINES: usize = 4;
const RESERVED: [(Sort, usize); 4] = [(Sort::Fault, 24), (Sort::Scenario, 8), (Sort::Fake, 4), (Sort::Failure, 4)];
/// A run of at least this many routine lines is printed only if there is room to spare.
const FLOOD: usize = 3;
/// The maximum length of a line, in characters.
const WIDTH: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sort {
    /// An injected fault.
    Fault,
    /// A child fails, or fails to start.
    Failure,
    /// A note of the scenario, or of the harness about the story.
    Scenario,
    /// A note from a node's task.
    Fake,
    /// A message, a reply, a write or a handover.
    Step,
    /// A child starts or stops.
    Routine,
}

/// The numbers of the lines to leave out. The report keeps the lines about the subject of the failure's `message`, the
/// faults, the test's own lines and the end, and then the lines nearest to the subject.
pub(crate) fn omitted(lines: &[(Sort, &str)], message: &str, children: &BTreeSet<&str>) -> BTreeSet<usize> {
    let subject = subject(lines, message, children);
    let distance = |at: usize| subject.iter().map(|line| line.abs_diff(at)).min().unwrap_or(lines.len() - at);
    let mut rest: Vec<usize> = (0..lines.len().saturating_sub(LAST_LINES)).filter(|at| !subject.contains(at)).collect();
    let runs = lines.chunk_by(|one, next| one.0 == next.0);
    let in_flood: Vec<bool> =
        runs.flat_map(|run| run.iter().map(|line| line.0 == Sort::Routine && run.len() >= FLOOD)).collect();
    rest.sort_by_key(|&at| (in_flood[at], distance(at)));
    for (sort, count) in RESERVED {
        let kept: Vec<usize> = rest.iter().copied().filter(|&at| lines[at].0 == sort).take(count).collect();
        rest.retain(|at| !kept.contains(at));
    }
    let room = LINES.saturating_sub(lines.len() - rest.len());
    rest.into_iter().skip(room).collect()
}

/// The lines that mention a name from `message`: a word with a digit, a quoted word, or a child. The rarest name counts
/// first, and further names count while all their lines fit.
fn subject(lines: &[(Sort, &str)], message: &str, children: &BTreeSet<&str>) -> BTreeSet<usize> {
    let quoted: BTreeSet<&str> = message.split(['"', '`']).skip(1).step_by(2).collect();
    let numbered = message.split(|c| !is_in_word(c)).filter(|word| word.contains(|c: char| c.is_ascii_digit()));
    let named = children.iter().copied().filter(|child| mentions(message, child));
    let names: BTreeSet<&str> = numbered.chain(quoted).chain(named).filter(|name| !name.is_empty()).collect();
    let lines_of = |name| (0..lines.len()).filter(|&at| mentions(lines[at].1, name)).collect::<Vec<_>>();
    let mut found: Vec<_> = names.into_iter().map(lines_of).filter(|lines| !lines.is_empty()).collect();
    found.sort_by_key(Vec::len);
    let mut subject = BTreeSet::new();
    for lines in found {
        if subject.len() + lines.len() <= SUBJECT_LINES {
            subject.extend(lines);
        } else if subject.is_empty() {
            // The first mentions show where a value came from, and the last ones where it went.
            subject.extend(lines.iter().take(SUBJECT_LINES / 2).chain(lines.iter().rev().take(SUBJECT_LINES / 2)));
        }
    }
    subject
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Whether `text` has `name`, and not only as part of a longer word.
fn mentions(text: &str, name: &str) -> bool {
    text.match_indices(name)
        .any(|(at, _)| !text[..at].ends_with(is_in_word) && !text[at + name.len()..].starts_with(is_in_word))
}

/// Makes one line of bounded length from a user's text, with control characters escaped.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for (count, c) in text.chars().enumerate() {
        match c {
            _ if count == WIDTH => return line + "…",
            c if c.is_control() => line.extend(c.escape_default()),
            c => line.push(c),
        }
    }
    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(lines: &[(Sort, &str)], message: &str) -> Vec<usize> {
        let omitted = omitted(lines, message, &["rent"].into());
        (0..lines.len()).filter(|at| !omitted.contains(at)).collect()
    }

    #[test]
    fn a_short_story_is_printed_whole() {
        for len in [0, 1, LINES] {
            assert_eq!(kept(&vec![(Sort::Routine, "c starts"); len], "it fails").len(), len);
        }
    }

    #[test]
    fn the_middle_of_a_long_story_keeps_its_decisive_lines() {
        let mut lines = vec![(Sort::Step, "n1 stores m450"); 1_000];
        lines[200] = (Sort::Fault, "All nodes lose power.");
        lines[300] = (Sort::Scenario, "the shop closes");
        lines[400] = (Sort::Step, "n1 stores m45");
        lines[401..404].fill((Sort::Routine, "c starts"));
        lines[500] = (Sort::Step, "rent answers");
        lines[600] = (Sort::Step, "cart \"a b\" has nothing");
        let kept = kept(&lines, "m45 of rent is not in \"a b\" on n1");
        assert_eq!(kept.len(), LINES);
        assert!([200, 300, 399, 400, 404, 500, 600, 999].iter().all(|at| kept.contains(at)), "{kept:?}");
        assert!(!kept.contains(&401) && !kept.contains(&0));
    }

    #[test]
    fn no_sort_of_line_crowds_out_the_others() {
        let others = RESERVED.iter().flat_map(|(sort, _)| [(*sort, "a line"); 100]);
        let lines: Vec<_> = others.chain([(Sort::Step, "call 7"); 100]).collect();
        let kept = kept(&lines, "call 7 is lost");
        assert!(kept.len() == LINES && kept.contains(&400) && kept.contains(&499));
        for (sort, count) in RESERVED {
            assert_eq!(kept.iter().filter(|at| lines[**at].0 == sort).count(), count);
        }
    }

    #[test]
    fn text_stays_on_one_line() {
        assert_eq!(printable("a\n\u{1b}[2J"), "a\\n\\u{1b}[2J");
        assert_eq!(printable(&"é".repeat(9_999)).chars().count(), WIDTH + 1);
    }
}
