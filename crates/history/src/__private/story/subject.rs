//! Finds the children and the values that a failure is about.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::{Line, LineKind};

/// The most lines that are kept because they mention a value from the failure's message.
const MAX_VALUE_LINES: usize = 10;
/// Up to this many lines of faults are probably all needed for the failure, so the story follows their children too.
const FEW_FAULTS: usize = 8;
/// A reader cannot follow more children at once.
const MAX_FOLLOWED: usize = 3;

/// The children in one line.
pub(super) struct Cast<'a> {
    /// The child with which the line begins, or else the first of `parties`.
    pub(super) actor: Option<&'a str>,
    /// The children that take part. The others among `mentioned` only stand in a quoted value.
    pub(super) parties: BTreeSet<&'a str>,
    pub(super) mentioned: BTreeSet<&'a str>,
}

pub(super) fn casts<'a>(lines: &[Line], children: &BTreeSet<&'a str>) -> Vec<Cast<'a>> {
    // Many names share a word, as `device-1` and `device-2` do. So each child is listed under its rarest word.
    let mut counts = BTreeMap::<&str, usize>::new();
    for word in children.iter().flat_map(|child| words(child)) {
        *counts.entry(word).or_default() += 1;
    }

    let mut by_word = BTreeMap::<&str, Vec<&'a str>>::new();
    for child in children {
        let rarest = words(child).min_by_key(|word| counts[word]);
        by_word.entry(rarest.unwrap_or(child)).or_default().push(child);
    }

    let cast = |Line { text, .. }: &Line| {
        let candidates = words(text).filter_map(|word| by_word.get(word)).flatten();
        let mentioned = Vec::from_iter(candidates.copied().filter(|child| mentions(text, child)));
        let unquoted = Vec::from_iter(text.split('"').step_by(2)).join("\"");
        let parties = Vec::from_iter(mentioned.iter().copied().filter(|child| mentions(&unquoted, child)));
        let actor = text
            .split_once(" on ")
            .and_then(|(name, _)| children.get(name))
            .or(parties.first())
            .copied();
        Cast {
            actor,
            parties: parties.into_iter().collect(),
            mentioned: mentioned.into_iter().collect(),
        }
    };
    lines.iter().map(cast).collect()
}

pub(super) struct Subject<'a> {
    /// The children that the message names. Failing that, those that have dealt with its values, or have answered last.
    pub(super) children: BTreeSet<&'a str>,
    /// Whether the message itself names those children.
    pub(super) is_named: bool,
    /// The children that those have dealt with.
    pub(super) peers: BTreeSet<&'a str>,
    /// The lines that mention a rare value from the message.
    pub(super) value_lines: BTreeSet<usize>,
}

impl<'a> Subject<'a> {
    pub(super) fn find(
        message: &str,
        lines: &[Line],
        casts: &[Cast<'a>],
        all: &BTreeSet<&'a str>,
        folded: &BTreeSet<usize>,
    ) -> Self {
        let mut children: BTreeSet<_> = all.iter().copied().filter(|child| mentions(message, child)).collect();
        let is_named = !children.is_empty();

        // A bare number may mean anything in the lines of other children.
        let fits = |value: &str, at: usize| {
            let is_number = value.bytes().all(|byte| byte.is_ascii_digit());
            mentions(&lines[at].text, value) && !(is_named && is_number && casts[at].mentioned.is_disjoint(&children))
        };
        // The node of a named child would bring in the lines of all its neighbours.
        let is_name = |value: &str| all.contains(value) || is_named && is_node(value);
        let values = values(message).filter(|value| !is_name(value));
        let found = values.map(|value| (0..lines.len()).filter(|at| fits(value, *at)).collect());
        let value_lines = rarest(found.collect(), folded);

        if children.is_empty() {
            children.extend(value_lines.iter().filter_map(|at| casts[*at].actor));
        }
        if children.is_empty() {
            let last_answer = lines.iter().rposition(|line| line.kind == LineKind::Answer);
            children.extend(last_answer.and_then(|at| casts[at].actor));
        }

        let mut peers = peers_of(&children, casts);
        let faults =
            Vec::from_iter((0..lines.len()).filter(|at| lines[*at].kind == LineKind::Fault && !folded.contains(at)));
        if faults.len() <= FEW_FAULTS {
            peers.extend(faults.iter().flat_map(|at| &casts[*at].parties));
        }

        let children = most_involved(&children, MAX_FOLLOWED, &children, lines, casts);
        let peers = most_involved(&(&peers - &children), MAX_FOLLOWED - children.len(), &children, lines, casts);
        Self { children, is_named, peers, value_lines }
    }
}

/// Up to `most` of the candidates: first the parties to a fault, then those with the most lines about `subject`.
fn most_involved<'a>(
    candidates: &BTreeSet<&'a str>,
    most: usize,
    subject: &BTreeSet<&str>,
    lines: &[Line],
    casts: &[Cast<'a>],
) -> BTreeSet<&'a str> {
    let mut involvement = BTreeMap::<&str, (bool, usize)>::new();
    for (line, cast) in lines.iter().zip(casts).filter(|(_, cast)| !cast.mentioned.is_disjoint(subject)) {
        for party in &cast.parties {
            let (is_struck, count) = involvement.entry(party).or_default();
            *is_struck |= line.kind == LineKind::Fault;
            *count += 1;
        }
    }

    let mut ranked = Vec::from_iter(candidates.iter().copied());
    ranked.sort_by_key(|child| Reverse(involvement.get(child)));
    ranked.into_iter().take(most).collect()
}

/// The parties to the acts of `children`, and the children whose acts mention one of them.
pub(super) fn peers_of<'a>(children: &BTreeSet<&'a str>, casts: &[Cast<'a>]) -> BTreeSet<&'a str> {
    let mut peers = BTreeSet::new();
    for Cast { actor, parties, mentioned } in casts {
        if actor.is_some_and(|actor| children.contains(actor)) {
            peers.extend(parties);
        } else if !mentioned.is_disjoint(children) {
            peers.extend(*actor);
        }
    }

    peers
}

/// The quoted words of a message, and those with a digit. A measurement such as `4.264s` or `30ms` names nothing, and
/// neither does the limit of a wait.
fn values(message: &str) -> impl Iterator<Item = &str> {
    let message = message
        .strip_prefix("still not true after")
        .and_then(|rest| rest.split_once(": "))
        .map_or(message, |(_, rest)| rest);
    let quoted = message.split(['"', '`']).skip(1).step_by(2);
    let numbered = message
        .split(|c| !is_in_word(c) && c != '.')
        .map(|word| word.trim_matches('.'))
        .filter(|word| {
            let is_number = word.bytes().all(|byte| byte.is_ascii_digit());
            is_number || word.starts_with(char::is_alphabetic) && word.contains(|c: char| c.is_ascii_digit())
        });

    BTreeSet::from_iter(quoted.chain(numbered).filter(|value| !value.is_empty())).into_iter()
}

/// Takes the lines of each value, rarest first, for as long as they all fit.
fn rarest(mut found: Vec<Vec<usize>>, folded: &BTreeSet<usize>) -> BTreeSet<usize> {
    for lines in found.iter_mut().filter(|lines| lines.len() > 3) {
        lines.retain(|at| !folded.contains(at));
    }
    found.sort_by_key(Vec::len);

    let mut kept = BTreeSet::new();
    for lines in found {
        if kept.len() + lines.len() <= MAX_VALUE_LINES {
            kept.extend(lines);
        } else if kept.is_empty() {
            // Even the rarest value has too many lines. Its first mentions show where it came from, and its last
            // mentions where it went.
            kept.extend(lines.iter().take(MAX_VALUE_LINES / 2));
            kept.extend(lines.iter().rev().take(MAX_VALUE_LINES / 2));
        }
    }

    kept
}

pub(super) fn is_node(word: &str) -> bool {
    word.strip_prefix('n').is_some_and(|number| number.parse::<u8>().is_ok())
}

fn is_in_word(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

pub(super) fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c| !is_in_word(c)).filter(|word| !word.is_empty())
}

/// Whether `text` has `name`, and not only as part of a longer word.
fn mentions(text: &str, name: &str) -> bool {
    text.match_indices(name)
        .any(|(at, _)| !text[..at].ends_with(is_in_word) && !text[at + name.len()..].starts_with(is_in_word))
}
