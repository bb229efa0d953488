//! The checks on custom strategies: a strategy is a pure function, and does not panic.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

use process_hub_typed::__private::layer::Question;

use crate::failure::{Promise, Violation};
use crate::invariants::Verdict;
use crate::panics;
use crate::platform::name;

/// The first answer that any node has got to each question, by the question's hash, with that node's machine.
#[derive(Default)]
pub(crate) struct FirstAnswers(BTreeMap<u64, (String, usize)>);

impl FirstAnswers {
    pub(crate) fn check(&mut self, machine: usize, question: &Question<'_>, answer: &dyn Debug) -> Verdict {
        let key = BuildHasherDefault::<DefaultHasher>::default().hash_one(question);
        let answer = format!("{answer:?}");
        let (first, there) = self.0.entry(key).or_insert_with(|| (answer.clone(), machine));
        if *first == answer {
            return Ok(());
        }

        let method = method(question);
        let there = name(*there);
        let here = name(machine);
        let text = format!(
            "{method} is impure: for the same arguments it returns {first} on {there}, and then {answer} on {here}; \
             compute the result from the arguments alone, and raise `version` when the rule changes"
        );
        Err((Promise::PureStrategies, text))
    }
}

/// The violation for the panic that the node has just caught.
pub(crate) fn panicked(machine: usize, question: &Question<'_>) -> Violation {
    let (message, place) = panics::last();
    let text = format!("{} panics on {} with \"{message}\"", method(question), name(machine));
    Violation { promise: Promise::PureStrategies, text, source_location: place }
}

fn method(Question { strategy, version, method, child, .. }: &Question<'_>) -> String {
    let child = child.map(|child| format!(" for {child}")).unwrap_or_default();
    format!("`{method}` of the strategy \"{strategy}\" v{version}{child}")
}
