//! Chooses which lines of a long story (the list of a failed run's events) the failure report prints.

use std::collections::{BTreeMap, BTreeSet};

/// How many lines a report prints. `Failure::story` and the HTML page have all of them.
const MAX_LINES: usize = 60;
// How many of the `MAX_LINES` are reserved for the failure's subject (the names in its message), for the end of the
// run, and for each sort of line. The remaining space goes to the lines nearest to the subject's lines.
const SUBJECT_LINES: usize = 16;
const LAST_LINES: usize = 4;
const RESERVED_LINES: [(LineKind, usize); 4] =
    [(LineKind::Fault, 24), (LineKind::Scenario, 8), (LineKind::NodeNote, 4), (LineKind::Failure, 4)];
/// When at least this many `LineKind::Routine` lines follow each other, they are printed only if there is room to
/// spare.
const MIN_FLOOD_LINES: usize = 3;
/// The maximum length of a line, in characters.
const MAX_LINE_CHARS: usize = 500;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineKind {
    /// An injected fault.
    Fault,
    /// A child fails, fails to start, or loses its state.
    Failure,
    /// A note that the test scenario added, or a remark by the harness, such as that some steps are not shown.
    Scenario,
    /// A note that code on a node added, such as a child or a fake service.
    NodeNote,
    /// A message, a reply, a write or a handover.
    Step,
    /// A child starts or stops.
    Routine,
    /// A cast, a timer, a watch or a fragment. The report leaves repeats out.
    Traffic,
}

/// Returns the indexes of the lines that the report leaves out. The report keeps the lines that mention a name from the
/// failure's `message`, the faults, the test's own notes and the last lines. It fills the remaining space with the
/// lines nearest to those mentions.
pub(crate) fn omitted_lines(lines: &[(LineKind, &str)], message: &str, children: &BTreeSet<&str>) -> BTreeSet<usize> {
    let repeats = repeats(lines);
    let subject = subject_lines(lines, message, children, &repeats);
    let distance = |at: usize| subject.iter().map(|line| line.abs_diff(at)).min().unwrap_or(lines.len() - at);
    let mut rest: Vec<usize> = (0..lines.len().saturating_sub(LAST_LINES))
        .filter(|at| !subject.contains(at))
        .collect();
    let mut omitted: BTreeSet<usize> = rest.extract_if(.., |at| repeats.contains(at)).collect();

    let runs = lines.chunk_by(|one, next| one.0 == next.0);
    let in_flood: Vec<bool> = runs
        .flat_map(|run| {
            run.iter()
                .map(|line| line.0 == LineKind::Routine && run.len() >= MIN_FLOOD_LINES)
        })
        .collect();
    rest.sort_by_key(|&at| (in_flood[at], distance(at)));

    for (sort, count) in RESERVED_LINES {
        let kept: Vec<usize> = rest.iter().copied().filter(|&at| lines[at].0 == sort).take(count).collect();
        rest.retain(|at| !kept.contains(at));
    }

    let room = MAX_LINES.saturating_sub(lines.len() - rest.len() - omitted.len());
    omitted.extend(rest.into_iter().skip(room));
    omitted
}

/// Finds the lines of traffic that differ only in their numbers from both an earlier and a later line, with no fault
/// between them. So the report shows when a series begins and ends.
fn repeats(lines: &[(LineKind, &str)]) -> BTreeSet<usize> {
    let mut series = BTreeMap::<_, Vec<usize>>::new();
    let mut faults = 0;
    for (at, (kind, text)) in lines.iter().enumerate() {
        faults += usize::from(*kind == LineKind::Fault);
        if *kind == LineKind::Traffic {
            let words = text
                .split(|c| !is_in_word(c))
                .filter(|word| word.starts_with(char::is_alphabetic));
            series.entry((faults, Vec::from_iter(words))).or_default().push(at);
        }
    }

    series.values().flat_map(|all| all.windows(3).map(|three| three[1])).collect()
}

/// Returns the indexes of the lines that mention a name from `message`: a word with a digit, a quoted word, or a
/// child's id. Names are taken rarest first. After the first, a name is included only if all its lines fit in
/// `SUBJECT_LINES`. The last acts of the named children fill the remaining room.
fn subject_lines(
    lines: &[(LineKind, &str)],
    message: &str,
    children: &BTreeSet<&str>,
    repeats: &BTreeSet<usize>,
) -> BTreeSet<usize> {
    let quoted: BTreeSet<&str> = message.split(['"', '`']).skip(1).step_by(2).collect();
    let numbered = message
        .split(|c| !is_in_word(c))
        .filter(|word| word.contains(|c: char| c.is_ascii_digit()));
    let named = children.iter().copied().filter(|child| mentions(message, child));
    let names: BTreeSet<&str> = numbered
        .chain(quoted)
        .chain(named.clone())
        .filter(|name| !name.is_empty())
        .collect();
    let lines_of = |name| (0..lines.len()).filter(|&at| mentions(lines[at].1, name)).collect::<Vec<_>>();
    let mut found: Vec<_> = names.into_iter().map(lines_of).filter(|lines| !lines.is_empty()).collect();
    found.sort_by_key(Vec::len);

    let mut subject = BTreeSet::new();
    for mut lines in found {
        if lines.len() >= MIN_FLOOD_LINES {
            lines.retain(|at| !repeats.contains(at));
        }

        if subject.len() + lines.len() <= SUBJECT_LINES {
            subject.extend(lines);
        } else if subject.is_empty() {
            // Even the rarest name has too many lines. Keep its first mentions, which show where a value came from, and
            // its last mentions, which show where the value went.
            subject.extend(
                lines
                    .iter()
                    .take(SUBJECT_LINES / 2)
                    .chain(lines.iter().rev().take(SUBJECT_LINES / 2)),
            );
        }
    }

    let acts = |text: &str| {
        named
            .clone()
            .any(|child| text.strip_prefix(child).is_some_and(|it| it.starts_with(" on ")))
    };

    for at in (0..lines.len()).rev().filter(|at| acts(lines[*at].1) && !repeats.contains(at)) {
        if subject.len() < SUBJECT_LINES {
            subject.insert(at);
        }
    }

    subject
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

/// Whether `text` has `name`, and not only as part of a longer word.
pub(crate) fn mentions(text: &str, name: &str) -> bool {
    text.match_indices(name)
        .any(|(at, _)| !text[..at].ends_with(is_in_word) && !text[at + name.len()..].starts_with(is_in_word))
}

/// Makes one line of bounded length from a user's text, with control characters escaped.
pub(crate) fn printable(text: &str) -> String {
    let mut line = String::new();
    for (count, c) in text.chars().enumerate() {
        match c {
            _ if count == MAX_LINE_CHARS => return line + "…",
            c if c.is_control() => line.extend(c.escape_default()),
            c => line.push(c),
        }
    }

    line
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kept(lines: &[(LineKind, &str)], message: &str) -> Vec<usize> {
        let omitted = omitted_lines(lines, message, &["rent"].into());
        (0..lines.len()).filter(|at| !omitted.contains(at)).collect()
    }

    #[test]
    fn a_short_story_is_printed_whole() {
        for len in [0, 1, MAX_LINES] {
            assert_eq!(kept(&vec![(LineKind::Routine, "c starts"); len], "it fails").len(), len);
        }
    }

    #[test]
    fn the_middle_of_a_long_story_keeps_its_decisive_lines() {
        let mut lines = vec![(LineKind::Step, "n1 stores m450"); 1_000];
        lines[200] = (LineKind::Fault, "All nodes lose power.");
        lines[300] = (LineKind::Scenario, "the shop closes");
        lines[400] = (LineKind::Step, "n1 stores m45");
        lines[401..404].fill((LineKind::Routine, "c starts"));
        lines[500] = (LineKind::Step, "rent answers");
        lines[600] = (LineKind::Step, "cart \"a b\" has nothing");

        let kept = kept(&lines, "m45 of rent is not in \"a b\" on n1");
        assert_eq!(kept.len(), MAX_LINES);
        assert!([200, 300, 399, 400, 404, 500, 600, 999].iter().all(|at| kept.contains(at)), "{kept:?}");
        assert!(!kept.contains(&401) && !kept.contains(&0));
    }

    #[test]
    fn a_rare_number_does_not_crowd_out_the_acts_of_the_named_child() {
        let mut lines = vec![(LineKind::Step, "desk on n1 asks rent"); 300];
        lines[100] = (LineKind::Step, "rent on n2 sets a timer");
        lines[250] = (LineKind::Step, "desk on n1 stores 3152");
        let kept = kept(&lines, "rent is 3152 ms late");
        assert!(kept.contains(&100) && kept.contains(&250), "{kept:?}");
    }

    #[test]
    fn no_sort_of_line_crowds_out_the_others() {
        let others = RESERVED_LINES.iter().flat_map(|(sort, _)| [(*sort, "a line"); 100]);
        let lines: Vec<_> = others.chain([(LineKind::Step, "call 7"); 100]).collect();
        let kept = kept(&lines, "call 7 is lost");
        assert!(kept.len() == MAX_LINES && kept.contains(&400) && kept.contains(&499));

        for (sort, count) in RESERVED_LINES {
            assert_eq!(kept.iter().filter(|at| lines[**at].0 == sort).count(), count);
        }
    }

    #[test]
    fn a_series_of_casts_keeps_its_ends_and_the_one_that_the_failure_names() {
        let casts = Vec::from_iter((0..40).map(|price| format!("rent receives Price({price})")));
        let mut lines = Vec::from_iter(casts.iter().map(|text| (LineKind::Traffic, text.as_str())));
        lines[20] = (LineKind::Fault, "n1 crashes");
        assert_eq!(kept(&lines, "rent has missed 7"), [0, 7, 19, 20, 21, 36, 37, 38, 39]);
    }

    #[test]
    fn text_stays_on_one_line() {
        assert_eq!(printable("a\n\u{1b}[2J"), "a\\n\\u{1b}[2J");
        assert_eq!(printable(&"é".repeat(9_999)).chars().count(), MAX_LINE_CHARS + 1);
    }
}
