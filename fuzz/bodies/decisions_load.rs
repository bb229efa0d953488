//! Parses arbitrary text as the decisions of a simulation run (its faults and requests), in the JSON format that the
//! shrinker writes. Parsing must not panic, and errors must have a message. Parsed decisions must survive a round trip,
//! also as a regression file, and have a prose description.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_simtests::decisions::Decisions;

/// Checks one fuzz input.
pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    match Decisions::from_json(text) {
        Ok(decisions) => {
            let again = Decisions::from_json(&decisions.to_json()).expect("serialized decisions can be parsed");
            assert_eq!(again, decisions);
            assert_eq!(Decisions::from_json(&decisions.to_regression()).as_ref(), Ok(&decisions));
            assert!(!decisions.prose().is_empty());
        }
        Err(words) => assert!(!words.is_empty(), "the error has a message"),
    }
}
