//! Recording a history does not change a run, and the history is consistent.

use process_hub_history::viewer::{Fate, What};
use process_hub_simtests::{History, Options, run, run_with_history};

fn history(seed: u64) -> History {
    let options = Options { seed, ..Options::default() };
    let (report, history) = run_with_history(&options, 1_000_000);
    assert_eq!(run(&options, false), report, "seed {seed}: recording does not change the run");
    History::read(&history.json().unwrap()).unwrap()
}

#[test]
fn history_tracks_messages_without_changing_runs() {
    let mut fates = std::collections::BTreeSet::new();
    let mut whats = std::collections::BTreeSet::new();
    for seed in if crate::long() { 0..6 } else { 1..2 } {
        let history = history(seed);
        assert!(history.steps.is_sorted_by_key(|step| step.t), "seed {seed}");

        for message in &history.messages {
            fates.insert(message.fate);
            let handled = message.handled.map(|step| &history.steps[usize::try_from(step).unwrap()]);
            let arrived = matches!(message.fate, Fate::Arrived | Fate::Late | Fate::Copy);
            assert_eq!(handled.is_some(), arrived, "seed {seed}: {message:?}");

            if let Some(step) = handled {
                assert_eq!((step.lane, step.what), (message.to, What::Message), "seed {seed}: {message:?}");
                assert!(step.t >= message.t, "seed {seed}: {message:?}");
            }
        }
        whats.extend(history.steps.iter().map(|step| step.what));
    }

    // A single seed does not produce every kind of event, so only the long run checks for them.
    if !crate::long() {
        return;
    }

    for fate in [Fate::Arrived, Fate::Late, Fate::Lost] {
        assert!(fates.contains(&fate), "{fate:?} never happened in {fates:?}");
    }
    for expected in [What::Boot, What::Crash, What::Pause, What::Resume, What::Cut, What::Heal, What::Up, What::Down] {
        assert!(whats.contains(&expected), "{expected:?} never happened in {whats:?}");
    }
}

#[test]
#[ignore = "long"]
fn truncated_history_matches_the_full_one() {
    let options = Options { seed: 3, ..Options::default() };
    let (_, all) = run_with_history(&options, 1_000_000);
    let (_, last) = run_with_history(&options, 500);
    assert_eq!(last.steps[..], all.steps[all.steps.len() - 500..]);
    assert_eq!(last.first_step, all.first_step + all.steps.len() as u64 - 500);

    let at = usize::try_from(last.first_message).unwrap();
    assert_eq!(last.messages.len(), all.messages.len() - at);
    History::read(&last.json().unwrap()).unwrap();
}
