//! Folds the series of repeated lines, such as a client's polls or the ticks of a timer.

use std::collections::{BTreeMap, BTreeSet};

use super::subject::{Cast, words};
use super::{Line, LineKind};

/// A shorter series stays whole, since its order among other lines may matter. Answers are folded from three on.
const MIN_SERIES: usize = 4;

#[derive(Default)]
pub(super) struct Folds {
    pub(super) hidden: BTreeSet<usize>,
    /// The words to add to the first line of each series.
    pub(super) remarks: BTreeMap<usize, String>,
}

/// A series ends at its child's next milestone, and a series of answers also when the reply changes.
pub(super) fn fold(lines: &[Line], casts: &[Cast<'_>]) -> Folds {
    let mut folds = Folds::default();
    let mut milestones = BTreeMap::<Option<&str>, usize>::new();
    let mut open = BTreeMap::<_, Vec<usize>>::new();
    for (at, (line, cast)) in lines.iter().zip(casts).enumerate() {
        let Some(topic) = topic(line) else {
            *milestones.entry(cast.actor).or_default() += 1;
            continue;
        };

        let series = open
            .entry((milestones.get(&cast.actor).copied(), &cast.parties, topic))
            .or_default();
        if line.kind == LineKind::Answer && series.first().is_some_and(|first| lines[*first].text != line.text) {
            folds.add(lines, &std::mem::take(series));
        }
        series.push(at);
    }

    for series in open.values() {
        folds.add(lines, series);
    }
    folds
}

/// The part that the lines of a series share. `None` for a line that is never folded.
fn topic(Line { kind, text, .. }: &Line) -> Option<String> {
    let before = |separator| text.split_once(separator).map_or(text.as_str(), |(head, _)| head).to_owned();
    Some(match kind {
        LineKind::Milestone => return None,
        LineKind::Answer => before(" with "),
        LineKind::Echo => before(" through "),
        LineKind::Belonging | LineKind::Traffic => {
            Vec::from_iter(words(text).filter(|word| word.starts_with(char::is_alphabetic))).join(" ")
        }
        _ => text.clone(),
    })
}

impl Folds {
    fn add(&mut self, lines: &[Line], series: &[usize]) {
        let [first, middle @ .., last] = series else { return };
        let count = series.len();
        let until = lines[*last].at.as_secs_f64();
        match lines[*first].kind {
            LineKind::Echo => self.hidden.extend(series),
            LineKind::Answer if !middle.is_empty() => {
                self.hidden.extend(&series[1..]);
                self.remarks.insert(*first, format!(" ({count} times, until {until:.3} s)"));
            }
            _ if count >= MIN_SERIES => {
                self.hidden.extend(middle);
                self.remarks
                    .insert(*first, format!(" ({count} such lines, until {until:.3} s)"));
            }
            _ => {}
        }
    }
}
