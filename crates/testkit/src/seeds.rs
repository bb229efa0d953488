//! The environment variables that choose which runs to simulate.

use std::env::var;
use std::fmt;
use std::ops::Range;
use std::str::FromStr;
use std::sync::Once;

use crate::faults::{DrawnEvent, Plan};
use crate::log::Log;
use crate::progress::print;

/// The seed in `MADSIM_TEST_SEED`, or 1.
///
/// # Panics
/// When the variable is set but is not a number.
#[must_use]
pub fn seed() -> u64 {
    env_number("MADSIM_TEST_SEED").unwrap_or(1)
}

/// The variables that a simulation reads.
const VARIABLES: [&str; 4] = ["SIM_SEEDS", "SIM_CASE", "SIM_THREADS", "SIM_SECONDS"];

/// Warns once of mistyped variables. The usual seeds would run and pass, which looks like a mended failure.
fn warn_of_typos() {
    static ONCE: Once = Once::new();

    ONCE.call_once(|| {
        for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
            if let Some(meant) = intended_variable(&name) {
                print(format_args!("the variable {name} has no effect on simulations: did you mean {meant}?"));
            }
        }
    });
}

/// The variable from which `name` differs only in case or by a final `S`.
fn intended_variable(name: &str) -> Option<&'static str> {
    let stem = |name: &str| name.to_ascii_uppercase().trim_end_matches('S').to_owned();
    VARIABLES.into_iter().find(|known| *known != name && stem(known) == stem(name))
}

/// The number in an environment variable. Panics if the variable is set to anything else.
pub(crate) fn env_number<T: FromStr>(name: &str) -> Option<T> {
    var(name)
        .ok()
        .map(|text| text.parse().unwrap_or_else(|_| panic!("{name} = {text}: it must be a number")))
}

/// The seeds to simulate with: the one in `MADSIM_TEST_SEED`, or else `SIM_SEEDS=A..B`, or else `usual`. `A..` has no
/// end, and suits a time budget.
///
/// # Panics
/// When a variable is set and invalid.
#[must_use]
pub fn seeds(usual: Range<u64>) -> Range<u64> {
    warn_of_typos();
    if std::env::var_os("MADSIM_TEST_SEED").is_some() {
        return seed()..seed().saturating_add(1);
    }

    let Ok(text) = var("SIM_SEEDS") else { return usual };
    let end = |to: &str| if to.is_empty() { Some(u64::MAX) } else { to.parse().ok() };
    let range = text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..end(to)?));
    range
        .filter(|range: &Range<u64>| !range.is_empty())
        .unwrap_or_else(|| panic!("SIM_SEEDS = {text}: it must be a range that is not empty, such as 0..100"))
}

/// Raise this when a seed draws other faults, so that an older case is refused instead of passing as another run.
const CASE_VERSION: &str = "v4";

/// The parameters that determine a run. Written as `SEED:VERSION`, or as `SEED:VERSION:TIMING:EVENTS` once shrunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Case {
    pub(crate) seed: u64,
    /// A second seed that varies the delays and the order of tasks, but not which faults and operations occur.
    pub(crate) timing: u64,
    /// The faults and operations that take place, sorted, or `None` for all of them.
    pub(crate) kept_events: Option<Vec<DrawnEvent>>,
}

impl Case {
    pub(crate) fn with_all_events(seed: u64) -> Self {
        Self { seed, timing: 0, kept_events: None }
    }

    /// Whether nodes write flight records. Recording changes a node's code paths, so one seed in four runs without
    /// recording, as production does.
    pub(crate) fn is_recorded(&self) -> bool {
        self.timing > 0 || self.seed % 4 != 3
    }

    /// Panics if the text is no case of this version.
    pub(crate) fn read(text: &str) -> Self {
        Self::parse(text).unwrap_or_else(|| match text.split(':').next().and_then(|seed| seed.parse::<u64>().ok()) {
            Some(seed) if !text.contains(CASE_VERSION) => panic!(
                "SIM_CASE={text} is from another version of ProcessHub, whose seeds draw other faults: repeat it with \
                 that version, or search again. SIM_CASE={seed}:{CASE_VERSION} runs today's seed {seed}"
            ),
            _ => {
                panic!("\"{text}\" is no case: copy SIM_CASE from a failure report, such as 7:{CASE_VERSION}:0:f1,o12")
            }
        })
    }

    /// Panics if the case names events that the simulation lacks. Only the log of a `passed` run shows all operations,
    /// and whether there is a store.
    pub(crate) fn assert_fits(&self, plan: &Plan, passed: Option<&Log>) {
        let uses_store = passed.is_none_or(|log| log.uses_store);
        let exists = |event: DrawnEvent| match event {
            DrawnEvent::Operation(number) => passed.is_none_or(|log| number < log.operation_count),
            DrawnEvent::Outage => uses_store && plan.outage.is_some(),
            fault => plan.events(uses_store).any(|(planned, _)| planned == fault),
        };
        let missing = format_events(self.kept_events.iter().flatten().copied().filter(|event| !exists(*event)));
        assert!(
            missing.is_empty(),
            "SIM_CASE={self} names {missing}, which this simulation lacks: run only the test that reported the case, \
             with the same faults and workload, or search again. SIM_CASE={} runs the whole seed",
            Self::with_all_events(self.seed)
        );
    }

    fn parse(text: &str) -> Option<Self> {
        let (seed, rest) = text.split_once(':')?;
        if rest == CASE_VERSION {
            return seed.parse().ok().map(Self::with_all_events);
        }

        let (timing, events) = rest.strip_prefix(CASE_VERSION)?.strip_prefix(':')?.split_once(':')?;
        let event = |text: &str| match text.split_at_checked(1)? {
            ("f", number) => number.parse().ok().map(DrawnEvent::Fault),
            ("s", number) => number.parse().ok().map(DrawnEvent::StoreFault),
            ("h", number) => number.parse().ok().map(DrawnEvent::HostFault),
            ("c", number) => number.parse().ok().map(DrawnEvent::CallFault),
            ("w", number) => number.parse().ok().map(DrawnEvent::Delay),
            ("d", "") => Some(DrawnEvent::Outage),
            ("o", number) => number.parse().ok().map(DrawnEvent::Operation),
            _ => None,
        };
        let mut kept = events.split_terminator(',').map(event).collect::<Option<Vec<_>>>()?;
        kept.sort();
        Some(Self { seed: seed.parse().ok()?, timing: timing.parse().ok()?, kept_events: Some(kept) })
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(kept) = &self.kept_events else { return write!(f, "{}:{CASE_VERSION}", self.seed) };
        write!(f, "{}:{CASE_VERSION}:{}:{}", self.seed, self.timing, format_events(kept.iter().copied()))
    }
}

fn format_events(events: impl Iterator<Item = DrawnEvent>) -> String {
    let names = events.map(|event| match event {
        DrawnEvent::Fault(number) => format!("f{number}"),
        DrawnEvent::StoreFault(number) => format!("s{number}"),
        DrawnEvent::HostFault(number) => format!("h{number}"),
        DrawnEvent::CallFault(number) => format!("c{number}"),
        DrawnEvent::Delay(number) => format!("w{number}"),
        DrawnEvent::Outage => "d".to_owned(),
        DrawnEvent::Operation(number) => format!("o{number}"),
    });

    names.collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::{Case, intended_variable};

    #[test]
    fn near_misses_of_variables_are_noticed() {
        let meant = ["SIM_SEED", "SIM_CASES", "sim_threads", "SIM_SEEDS", "SIM_LONG"].map(intended_variable);
        assert_eq!(meant, [Some("SIM_SEEDS"), Some("SIM_CASE"), Some("SIM_THREADS"), None, None]);
    }

    #[test]
    fn cases_round_trip_through_text() {
        for text in ["7:v4", "7:v4:0:", "7:v4:2:f1,f10,s0,h2,c4,w5,d,o3"] {
            assert_eq!(Case::parse(text).unwrap().to_string(), text);
        }
        for text in ["", "x", "7", "7:0:f1", "7:v4:0", "7:v4:0:g1", "7:v4:0:f", "7:v4:0:é", "7:v4:0:,"] {
            assert_eq!(Case::parse(text), None, "{text}");
        }
    }
}
