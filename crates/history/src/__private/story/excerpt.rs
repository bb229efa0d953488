//! Chooses the lines of a story that the report prints.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::folding::fold;
use super::subject::{Cast, Subject, casts, is_node, peers_of, words};
use super::{Line, LineKind};

/// With its headline and its closing lines, a report then has about forty lines.
const MAX_LINES: usize = 34;
const LAST_LINES: usize = 3;
/// The lines that are kept whichever child they concern.
const RESERVED_LINES: [(LineKind, usize); 3] =
    [(LineKind::Failure, 2), (LineKind::Scenario, 2), (LineKind::NodeNote, 2)];
/// The room for each group of lines in the first pass. Any group can take the room that remains, except timers.
const GROUP_LINES: usize = 6;
/// How many fields that differ after a handover the report names.
const MAX_FIELDS: usize = 2;

/// The part of a story that a report prints.
#[derive(Debug)]
pub struct Excerpt {
    /// The chosen lines, in the order of the story.
    pub lines: Vec<Line>,
    /// The events that most likely show the cause.
    pub cause: Vec<usize>,
    /// Says how much is left out.
    pub remark: Option<String>,
}

/// Chooses the lines that best explain the failure's `message`. `children` names all children of the story. The
/// events in `needed` are kept in any case.
#[must_use]
pub fn choose(lines: &[Line], message: &str, children: &BTreeSet<&str>, needed: &BTreeSet<usize>) -> Excerpt {
    let casts = casts(lines, children);
    let folds = fold(lines, &casts);
    let subject = Subject::find(message, lines, &casts, children, &folds.hidden);

    let kind = |at: usize| lines[at].kind;
    let acts = |at: usize, among: &BTreeSet<&str>| casts[at].actor.is_some_and(|actor| among.contains(actor));
    let concerns_subject = |at: usize| !casts[at].mentioned.is_disjoint(&subject.children);

    // Children that have nothing to do with the named ones, even through others, cannot be the cause.
    let mut related = &subject.children | &subject.peers;
    loop {
        let count = related.len();
        related.extend(peers_of(&related, &casts));
        if related.len() == count {
            break;
        }
    }
    let is_related = |at: usize| !subject.is_named || casts[at].actor.is_none() || acts(at, &related);

    // The nearer a line is to a turning point, the sooner it is kept.
    let is_turning_point = |at: &usize| {
        let is_own =
            concerns_subject(*at) && matches!(kind(*at), LineKind::Milestone | LineKind::FailedCall | LineKind::Fault);
        is_own || subject.value_lines.contains(at) || *at + 1 == lines.len()
    };
    let visible =
        Vec::from_iter((0..lines.len()).filter(|at| !folds.hidden.contains(at) || subject.value_lines.contains(at)));
    let turning_points = BTreeSet::from_iter((0..visible.len()).filter(|place| is_turning_point(&visible[*place])));
    let distance = |place: usize| {
        let before = turning_points.range(..place).next_back();
        let after = turning_points.range(place..).next();
        before
            .into_iter()
            .chain(after)
            .map(|point| point.abs_diff(place))
            .min()
            .unwrap_or(visible.len() - place)
    };
    let mut places = Vec::from_iter(0..visible.len());
    places.sort_by_cached_key(|place| (kind(visible[*place]) == LineKind::Echo, distance(*place), Reverse(*place)));

    let mut choice = Choice {
        rest: places.into_iter().map(|place| visible[place]).collect(),
        kept: BTreeSet::new(),
    };
    let last_of = |count, is_wanted: &dyn Fn(usize) -> bool| {
        let steps = visible.iter().copied().filter(|at| kind(*at) != LineKind::Remark);
        Vec::from_iter(steps.filter(|at| is_wanted(*at)).rev().take(count))
    };

    let last = last_of(LAST_LINES, &is_related);
    choice.keep(MAX_LINES, |at| needed.contains(&lines[at].event));
    choice.keep(MAX_LINES, |at| last.contains(&at));
    choice.keep(MAX_LINES, |at| subject.value_lines.contains(&at) && kind(at) != LineKind::Remark);

    // Such a difference is often harmless, and then occurs at each move. So each field is named once.
    let mut remarks = Vec::from_iter(choice.rest.extract_if(.., |at| kind(*at) == LineKind::Remark));
    remarks.retain(|at| is_related(*at));
    remarks.sort_by_key(|at| !concerns_subject(*at));
    let mut fields = BTreeSet::new();
    remarks.retain(|at| fields.insert(lines[*at].text.split('`').nth(1).and_then(|value| words(value).next())));
    choice.kept.extend(remarks.into_iter().take(MAX_FIELDS));

    for (reserved, count) in RESERVED_LINES {
        choice.keep(count, |at| kind(at) == reserved);
    }

    let touching = touching_faults(lines, &casts, &subject.children);
    let is_vital = |at| matches!(kind(at), LineKind::Milestone | LineKind::Failure | LineKind::FailedCall);
    let is_own = |at| acts(at, &subject.children);
    let last_acts = last_of(LAST_LINES, &is_own);
    choice.keep(LAST_LINES, |at| last_acts.contains(&at));
    choice.keep(GROUP_LINES, |at| touching.contains(&at));
    let writes = last_shared_writes(lines, &casts, &subject.children);
    choice.keep(GROUP_LINES, |at| writes.contains(&at));
    choice.keep(GROUP_LINES, |at| is_vital(at) && is_own(at));
    choice.keep(GROUP_LINES / 2, |at| kind(at) == LineKind::Belonging && is_own(at));
    choice.keep(GROUP_LINES / 2, |at| is_vital(at) && acts(at, &subject.peers));
    choice.keep(GROUP_LINES, |at| kind(at) != LineKind::Belonging && concerns_subject(at));
    choice.keep(GROUP_LINES, |at| kind(at) == LineKind::Fault);

    let is_short = choice.rest.iter().filter(|at| is_related(**at)).count() <= choice.room();
    let may_fill = |at| is_short || kind(at) != LineKind::Belonging;
    choice.keep(MAX_LINES, |at| may_fill(at) && concerns_subject(at));
    choice.keep(MAX_LINES, |at| may_fill(at) && acts(at, &subject.peers));
    choice.keep(MAX_LINES, |at| is_related(at) && (is_short || casts[at].actor.is_none()));

    // Shrinking has left the faults that the failure needs. The first has met the children in the middle of something.
    let fault = choice.kept.iter().copied().find(|at| touching.contains(at));
    let act = fault.and_then(|fault| choice.kept.range(..fault).copied().rfind(|at| is_own(*at)));

    // The line of an aimed fault follows the line that names its aim.
    let is_aimed =
        |next: &usize| choice.kept.contains(next) && touching.contains(next) && lines[*next].at == lines[*next - 1].at;
    let aimed = fault.map(|fault| fault + 1).filter(is_aimed);
    let cause = act.into_iter().chain(fault).chain(aimed).map(|at| lines[at].event).collect();

    let with_remark = |at: &usize| {
        let mut line = lines[*at].clone();
        line.text.extend(folds.remarks.get(at).map(String::as_str));
        line
    };
    Excerpt {
        lines: choice.kept.iter().map(with_remark).collect(),
        cause,
        remark: remark(&subject, visible.len() - choice.kept.len()),
    }
}

/// The faults that name one of `children`, or the node on which such a child has acted last, or no node at all.
fn touching_faults(lines: &[Line], casts: &[Cast<'_>], children: &BTreeSet<&str>) -> BTreeSet<usize> {
    let mut hosts = BTreeMap::new();
    let mut touching = BTreeSet::new();
    for (at, (line, cast)) in lines.iter().zip(casts).enumerate() {
        let nodes = Vec::from_iter(words(&line.text).filter(|word| is_node(word)));
        if line.kind == LineKind::Fault {
            let hits_a_host = nodes.is_empty() || hosts.values().any(|host| nodes.contains(host));
            if !cast.mentioned.is_disjoint(children) || cast.parties.is_empty() && hits_a_host {
                touching.insert(at);
            }
        } else if let Some(child) = cast
            .actor
            .filter(|child| children.contains(child) && line.text.starts_with(child))
        {
            hosts.extend(nodes.first().map(|node| (child, *node)));
        }
    }

    touching
}

/// The last writes of each key under which another child has stored one of `children`. A write that overwrites such a
/// value names none of them.
fn last_shared_writes(lines: &[Line], casts: &[Cast<'_>], children: &BTreeSet<&str>) -> BTreeSet<usize> {
    let mut by_key = BTreeMap::<_, Vec<usize>>::new();
    for (at, line) in lines.iter().enumerate().filter(|(_, line)| line.kind == LineKind::Write) {
        by_key.entry(line.text.split('"').nth(1)).or_default().push(at);
    }

    let is_shared = |at: &usize| {
        let Cast { actor, mentioned, .. } = &casts[*at];
        mentioned.intersection(children).any(|child| Some(*child) != *actor)
    };
    let shared = by_key.into_values().filter(|writes| writes.iter().any(is_shared));
    shared.flat_map(|writes| writes.into_iter().rev().take(LAST_LINES)).collect()
}

struct Choice {
    /// The lines that may yet be kept, the best first.
    rest: Vec<usize>,
    kept: BTreeSet<usize>,
}

impl Choice {
    fn keep(&mut self, count: usize, is_wanted: impl Fn(usize) -> bool) {
        let count = count.min(self.room());
        self.kept.extend(self.rest.extract_if(.., |at| is_wanted(*at)).take(count));
    }

    fn room(&self) -> usize {
        MAX_LINES.saturating_sub(self.kept.len())
    }
}

fn remark(subject: &Subject<'_>, omitted: usize) -> Option<String> {
    if omitted == 0 {
        return None;
    }

    let names = Vec::from_iter(subject.children.iter().chain(&subject.peers).copied());
    Some(match names[..] {
        [] => format!("(The story leaves out {omitted} lines.)"),
        _ => format!("(The story follows {}, and leaves out {omitted} lines.)", names.join(", ")),
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::LineKind::*;
    use super::*;

    /// A story whose lines all differ, with these lines at their places.
    fn story(len: usize, special: &[(usize, LineKind, &str)]) -> Vec<Line> {
        let line = |event: usize| {
            let (kind, text) = match special.iter().find(|(at, ..)| *at == event) {
                Some((_, kind, text)) => (*kind, (*text).to_owned()),
                None => (Step, format!("n1 stores x{event}")),
            };
            Line { event, at: Duration::from_secs(event as u64), kind, text }
        };
        (0..len).map(line).collect()
    }

    fn plain_choice(lines: &[Line], message: &str, children: &BTreeSet<&str>) -> Excerpt {
        choose(lines, message, children, &BTreeSet::new())
    }

    fn excerpt(lines: &[Line], message: &str) -> Vec<Line> {
        plain_choice(lines, message, &["rent", "desk", "jug"].into()).lines
    }

    fn kept(lines: &[Line], message: &str) -> Vec<usize> {
        excerpt(lines, message).iter().map(|line| line.event).collect()
    }

    #[test]
    fn the_story_follows_at_most_three_children_and_keeps_a_needed_fault() {
        let children = ["a", "b", "c", "d", "e", "rent"];
        let mut lines = story(500, &[(7, Fault, "n9 crashes."), (50, Fault, "Pay from e is lost on its way to rent.")]);
        for line in &mut lines[100..] {
            line.text = format!("{} on n1 answers x{} from rent.", children[line.event % 7 % 4], line.event);
        }

        let excerpt = choose(&lines, "rent fails", &children.into(), &[7].into());
        let remark = excerpt.remark.unwrap();
        assert!(remark.starts_with("(The story follows rent, c, e, and"), "{remark}");
        assert_eq!(excerpt.lines[0].event, 7);
    }

    #[test]
    fn a_short_story_is_printed_whole() {
        for len in [0, 1, MAX_LINES] {
            assert_eq!(kept(&story(len, &[]), "it fails").len(), len);
        }
    }

    #[test]
    fn the_middle_of_a_long_story_keeps_its_decisive_lines() {
        let special = [
            (200, Fault, "All nodes lose power."),
            (300, Scenario, "the shop closes"),
            (400, Step, "n1 stores m45"),
            (500, Answer, "rent on n1 answers Pay with 1."),
            (600, Step, "cart \"a b\" has nothing"),
        ];

        let kept = kept(&story(1_000, &special), "m45 of rent is not in \"a b\"");
        assert_eq!(kept.len(), MAX_LINES);
        assert!([200, 300, 399, 400, 401, 500, 600, 999].iter().all(|at| kept.contains(at)), "{kept:?}");
    }

    #[test]
    fn the_story_follows_the_named_child_and_its_peers_but_no_measurement() {
        let special = [
            (100, Belonging, "rent on n2 sets timer 1 for 2s."),
            (200, Answer, "desk on n1 answers Open from rent with true."),
            (300, Milestone, "desk on n1 gets a gap."),
            (400, Milestone, "jug on n1 gets a gap."),
            (500, Step, "n1 stores { position: 4 }"),
        ];

        let kept = kept(&story(1_000, &special), "the offer of rent is open for 4.264s");
        assert_eq!([100, 200, 300, 400, 500].map(|at| kept.contains(&at)), [true, true, true, false, false]);
    }

    #[test]
    fn the_node_of_a_named_child_brings_in_no_other_child() {
        let special = [(100, Routine, "jug on n2 starts."), (200, Routine, "rent on n2 starts.")];
        let kept = kept(&story(1_000, &special), "rent on n2 fails");
        assert_eq!([100, 200].map(|at| kept.contains(&at)), [false, true]);
    }

    #[test]
    fn a_write_that_overwrites_the_named_child_is_kept() {
        let mut lines = story(200, &[]);
        for (at, line) in lines.iter_mut().enumerate() {
            (line.kind, line.text) = match at {
                20 => (Write, "desk on n1 writes \"till\": [\"rent\"].".to_owned()),
                21 => (Write, "desk on n2 writes \"till\": [].".to_owned()),
                _ => (Step, format!("rent on n1 takes step {at}.")),
            };
        }

        let kept = kept(&lines, "the payment of rent is lost");
        assert!(kept.contains(&20) && kept.contains(&21), "{kept:?}");
    }

    #[test]
    fn no_sort_of_line_crowds_out_the_others() {
        let mut lines = story(500, &[]);
        for (chunk, (kind, _)) in lines.chunks_mut(100).zip(RESERVED_LINES) {
            chunk.iter_mut().for_each(|line| line.kind = kind);
        }

        let excerpt = excerpt(&lines, "it fails");
        for (kind, count) in RESERVED_LINES {
            assert_eq!(excerpt.iter().filter(|line| line.kind == kind).count(), count);
        }
    }

    #[test]
    fn a_busy_child_keeps_its_last_acts_and_its_own_fault_within_the_limit() {
        let mut lines = story(900, &[]);
        for (at, line) in lines.iter_mut().enumerate().take(800) {
            (line.kind, line.text) = match at % 4 {
                _ if at == 301 => (Fault, "n2 is paused.".to_owned()),
                0 => (Milestone, format!("rent on n2 gets gap {at}.")),
                1 => (Fault, format!("n3 has fault {at}.")),
                _ => (Belonging, format!("rent on n2 sets timer t{at}.")),
            };
        }

        let excerpt = plain_choice(&lines, "rent is stuck", &["rent"].into());
        let kept = Vec::from_iter(excerpt.lines.iter().map(|line| line.event));
        assert!(kept.len() == MAX_LINES && kept.contains(&799), "{kept:?}");
        assert!(excerpt.lines.iter().filter(|line| line.kind == Belonging).count() <= GROUP_LINES);
        assert_eq!(excerpt.cause.last(), Some(&301));
    }

    #[test]
    fn the_cause_includes_the_fault_that_follows_its_aim() {
        let special = [(0, Step, "rent on n2 pays."), (1, Fault, "n2 begins a write."), (2, Fault, "n2 crashes.")];
        let mut lines = story(4, &special);
        assert_eq!(plain_choice(&lines, "rent fails", &["rent"].into()).cause, [0, 1]);

        lines[2].at = lines[1].at;
        assert_eq!(plain_choice(&lines, "rent fails", &["rent"].into()).cause, [0, 1, 2]);
    }

    #[test]
    fn a_field_that_differs_at_each_move_is_named_once() {
        let special = [
            (1, Remark, "rent on n1 differs: `cache: 1` has become `cache: 0`."),
            (2, Remark, "rent on n2 differs: `cache: 2` has become `cache: 0`."),
            (3, Remark, "rent on n2 differs: `sum: 2` has become `sum: 0`."),
        ];
        assert_eq!(kept(&story(5, &special), "rent fails"), [0, 2, 3, 4]);
    }

    #[test]
    fn polls_are_folded_until_the_reply_changes() {
        let reply = |at| {
            if (10..20).contains(&at) {
                "rent on n1 answers Get with 2."
            } else {
                "rent on n1 answers Get with 1."
            }
        };
        let special = Vec::from_iter((0..21).map(|at| (at, Answer, reply(at))));
        let texts = Vec::from_iter(excerpt(&story(21, &special), "rent fails").into_iter().map(|line| line.text));
        assert_eq!(
            texts,
            [
                "rent on n1 answers Get with 1. (10 times, until 9.000 s)",
                "rent on n1 answers Get with 2. (10 times, until 19.000 s)",
                "rent on n1 answers Get with 1.",
            ]
        );
    }

    #[test]
    fn the_lines_of_different_children_are_not_folded_together() {
        let children = Vec::from_iter((0..6).map(|number| format!("ride-{number}")));
        let texts = Vec::from_iter(children.iter().map(|child| format!("{child} on n1 sets timer 0 for 2s.")));
        let special = Vec::from_iter(texts.iter().enumerate().map(|(at, text)| (at, Belonging, text.as_str())));

        let chosen = plain_choice(&story(6, &special), "ride-3 fails", &children.iter().map(String::as_str).collect());
        assert!(chosen.lines.iter().any(|line| line.text == texts[3]));
    }

    #[test]
    fn a_series_of_casts_keeps_its_ends_and_the_one_that_the_failure_names() {
        let casts = Vec::from_iter((0..40).map(|price| format!("rent on n1 receives Price({price}).")));
        let mut special = Vec::from_iter(casts.iter().enumerate().map(|(at, text)| (at, Traffic, text.as_str())));
        special[20] = (20, Milestone, "rent on n1 gets a gap.");
        assert_eq!(kept(&story(40, &special), "rent has missed 7"), [0, 7, 19, 20, 21, 39]);
    }
}
