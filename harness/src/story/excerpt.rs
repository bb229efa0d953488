//! Chooses the lines of a story that the report prints.

use std::collections::BTreeSet;

use super::folding::fold;
use super::subject::{Subject, casts, peers_of};
use super::{Line, LineKind};

/// A report has this many lines if the story has them, and more only for the lines that are always kept.
const USUAL_LINES: usize = 60;
const LAST_LINES: usize = 4;
/// The lines that are kept whichever child they concern.
const RESERVED_LINES: [(LineKind, usize); 4] =
    [(LineKind::Fault, 24), (LineKind::Scenario, 8), (LineKind::NodeNote, 4), (LineKind::Failure, 4)];
/// The least room for the messages of the subject's children.
const MESSAGE_LINES: usize = 32;
/// The limit on each group of vital lines, for the subject's children and again for their peers. A shrunk run seldom
/// reaches it.
const MAX_VITAL_LINES: usize = 50;
/// How many children the closing remark names.
const MAX_NAMES: usize = 6;

pub(super) struct Excerpt {
    pub(super) lines: Vec<Line>,
    /// Says how much is left out.
    pub(super) remark: Option<String>,
}

/// The lines that the story always keeps of the children that it follows. Each group has a limit of its own, so that
/// timers cannot crowd a handover out.
const VITAL: [&[LineKind]; 2] = [
    &[LineKind::Milestone, LineKind::Failure, LineKind::FailedCall, LineKind::Fault],
    &[LineKind::Belonging, LineKind::Routine],
];

pub(super) fn choose(lines: &[Line], message: &str, children: &BTreeSet<&str>) -> Excerpt {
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
    places.sort_by_cached_key(|place| (kind(visible[*place]) == LineKind::Echo, distance(*place)));

    let mut choice = Choice {
        rest: places.into_iter().map(|place| visible[place]).collect(),
        kept: BTreeSet::new(),
    };
    let last = Vec::from_iter(visible.iter().copied().filter(|at| is_related(*at)).rev().take(LAST_LINES));
    choice.keep(usize::MAX, |at| subject.value_lines.contains(&at) || last.contains(&at));
    for (reserved, count) in RESERVED_LINES {
        // A fault that names a child counts among that child's lines.
        choice.keep(count, |at| kind(at) == reserved && (reserved != LineKind::Fault || casts[at].actor.is_none()));
    }

    for kinds in VITAL {
        choice.keep(MAX_VITAL_LINES, |at| kinds.contains(&kind(at)) && acts(at, &subject.children));
    }
    choice.keep(choice.room().max(MESSAGE_LINES), concerns_subject);
    for kinds in VITAL {
        choice.keep(MAX_VITAL_LINES, |at| kinds.contains(&kind(at)) && acts(at, &subject.peers));
    }
    choice.keep(choice.room(), |at| acts(at, &subject.peers));
    choice.keep(choice.room(), is_related);

    let with_remark = |at: &usize| {
        let mut line = lines[*at].clone();
        line.text.extend(folds.remarks.get(at).map(String::as_str));
        line
    };
    Excerpt {
        lines: choice.kept.iter().map(with_remark).collect(),
        remark: remark(&subject, choice.rest.len()),
    }
}

struct Choice {
    /// The lines that may yet be kept, the best first.
    rest: Vec<usize>,
    kept: BTreeSet<usize>,
}

impl Choice {
    fn keep(&mut self, count: usize, is_wanted: impl Fn(usize) -> bool) {
        self.kept.extend(self.rest.extract_if(.., |at| is_wanted(*at)).take(count));
    }

    fn room(&self) -> usize {
        USUAL_LINES.saturating_sub(self.kept.len())
    }
}

fn remark(subject: &Subject<'_>, omitted: usize) -> Option<String> {
    if omitted == 0 {
        return None;
    }

    let mut names = Vec::from_iter(subject.children.iter().chain(&subject.peers).copied());
    if names.len() > MAX_NAMES {
        names.splice(MAX_NAMES.., ["others"]);
    }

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

    fn excerpt(lines: &[Line], message: &str) -> Vec<Line> {
        choose(lines, message, &["rent", "desk", "jug"].into()).lines
    }

    fn kept(lines: &[Line], message: &str) -> Vec<usize> {
        excerpt(lines, message).iter().map(|line| line.event).collect()
    }

    #[test]
    fn a_short_story_is_printed_whole() {
        for len in [0, 1, USUAL_LINES] {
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
        assert_eq!(kept.len(), USUAL_LINES);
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

        let chosen = choose(&story(6, &special), "ride-3 fails", &children.iter().map(String::as_str).collect());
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
