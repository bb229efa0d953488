//! How far each model is explored, and its number of states. The counts are kept in a file, so that any change in the
//! reachable states shows up there.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

use stateright::{Checker, Expectation, Model};

/// A quick run explores a model completely if it has at most this many states. It stops a larger one
/// after this many transitions.
const QUICK: usize = 2_000;

/// Whether the larger spaces of the nightly run are to be explored.
pub(crate) fn large() -> bool {
    std::env::var_os("MODEL").is_some_and(|size| size == "large")
}

/// Whether every model is explored completely.
fn long() -> bool {
    std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") || large() || writes()
}

/// Chooses a value by the kind of run: the default, `SIM_LONG=1` or `MODEL=large`.
pub(crate) fn size<T>(in_quick: T, in_long: T, in_large: T) -> T {
    match (large(), long()) {
        (true, _) => in_large,
        (false, true) => in_long,
        (false, false) => in_quick,
    }
}

fn writes() -> bool {
    std::env::var_os("UPDATE_GOLDEN").is_some()
}

fn file(target: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests")
        .join(target)
        .join("counts.txt")
}

fn read(target: &str) -> BTreeMap<String, usize> {
    let text = std::fs::read_to_string(file(target)).unwrap_or_default();
    let parse = |line: &str| {
        line.rsplit_once(' ')
            .map(|(name, count)| (name.to_owned(), count.parse().unwrap()))
    };
    text.lines().filter_map(parse).collect()
}

/// The number of transitions after which the search of a model stops, or `None` for a complete search.
pub(crate) fn limit(target: &str, name: &str) -> Option<usize> {
    (!long() && read(target).get(name).is_some_and(|count| *count > QUICK)).then_some(QUICK)
}

/// Checks a search that stopped at its [`limit`]. Such a search may miss the examples of `sometimes` properties, but it
/// must not find a counterexample to any other property.
pub(crate) fn assert_no_counterexample<M>(checker: &impl Checker<M>)
where
    M: Model<State: Clone + PartialEq, Action: Clone + PartialEq + std::fmt::Debug>,
{
    assert!(checker.state_count() >= QUICK, "the search ended early");
    let mut found = checker.discoveries();
    for property in checker
        .model()
        .properties()
        .iter()
        .filter(|one| one.expectation != Expectation::Sometimes)
    {
        if let Some(path) = found.remove(property.name) {
            panic!("{} is violated by {:?}", property.name, path.into_actions());
        }
    }
}

/// Compares a model's number of states with the count in the test target's `counts.txt`, or records it there if
/// `UPDATE_GOLDEN=1` is set. Does nothing under `MODEL=large`, whose larger models have no recorded counts.
pub(crate) fn compare(target: &str, name: &str, count: usize) {
    if large() {
        return;
    }

    static FILE: Mutex<()> = Mutex::new(());

    let _one_at_a_time = FILE.lock().unwrap_or_else(PoisonError::into_inner);
    let mut counts = read(target);
    if writes() {
        counts.insert(name.to_owned(), count);
        let lines: Vec<String> = counts.iter().map(|(name, count)| format!("{name} {count}\n")).collect();
        return std::fs::write(file(target), lines.concat()).unwrap();
    }

    assert_eq!(
        counts.get(name),
        Some(&count),
        "{name}: another number of states. If what can happen was meant to change, look at the difference and run \
         .ci/run write_state_counts"
    );
}
