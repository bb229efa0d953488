//! Any text is the decisions of a run, as the shrinker writes them, or is refused with words: nothing panics, and what is read is the
//! same when it is written and read again, also as a regression file, and has a prose.

use process_hub_simtests::decisions::Decisions;

/// One run.
pub(crate) fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match Decisions::from_json(text) {
        Ok(decisions) => {
            let again = Decisions::from_json(&decisions.to_json()).expect("what was written can be read");
            assert_eq!(again, decisions);
            assert_eq!(Decisions::from_json(&decisions.to_regression()).as_ref(), Ok(&decisions));
            assert!(!decisions.prose().is_empty());
        }
        Err(words) => assert!(!words.is_empty(), "it says what is wrong"),
    }
}
