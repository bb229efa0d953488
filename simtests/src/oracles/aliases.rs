//! The numbers by which older saved runs name some checks.

use serde::{Deserialize, Deserializer};

/// Each number, with the check's name.
const ALIASES: [(&str, &str); 23] = [
    ("S5", "OUTRANK"),
    ("S6", "LOCKED"),
    ("S9", "NEWEST"),
    ("S10", "OWNROWS"),
    ("S11", "INVIEW"),
    ("S16", "HANDOVER"),
    ("S17", "FROZEN"),
    ("S19", "GUIDED"),
    ("S20", "OWNERS"),
    ("S21", "ANSWERED"),
    ("S22", "HONEST"),
    ("S23", "HOOKORDER"),
    ("S24", "HOOKONCE"),
    ("S25", "SUPERVISED"),
    ("S26", "BOUNDED"),
    ("S27", "ROBUST"),
    ("S28", "REPLAY"),
    ("L1", "CONVERGED"),
    ("L2", "PLACED"),
    ("L6", "FINISHED"),
    ("L8", "QUIET"),
    ("L9", "USABLE"),
    ("L10", "MEMORY"),
];

/// Reads the name of a check, and replaces a number by its name.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let written = Option::<String>::deserialize(deserializer)?;
    let alias = ALIASES.iter().find(|(number, _)| written.as_deref() == Some(*number));
    Ok(alias.map(|(_, name)| (*name).to_owned()).or(written))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_number_is_read_as_the_name_of_one_check() {
        let checks = crate::run::sweep::oracles();
        for (number, name) in ALIASES {
            assert_eq!(checks.iter().filter(|check| **check == name).count(), 1, "{name}");
            assert_eq!(deserialize(json!(number)).unwrap().as_deref(), Some(name));
            assert_eq!(deserialize(json!(name)).unwrap().as_deref(), Some(name));
        }
        assert_eq!(deserialize(json!(null)).unwrap(), None);
    }

    #[test]
    fn the_viewer_explains_both_number_and_name() {
        let promises = include_str!("../../../viewer/page/promises.js");
        for (number, name) in ALIASES {
            assert!(promises.contains(&format!(" {number}: '{name}',")), "{number}");
            assert!(promises.contains(&format!(" {name}: '")), "{name}");
        }
    }
}
