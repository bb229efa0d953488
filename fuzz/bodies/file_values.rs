//! Reads arbitrary bytes as a value in a file, and as a whole file of unknown type.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_typed::__private::layer::{foreign, pem_certificates, pem_key};

use super::value::{LITERAL_PREFIX, Role, resolve};

/// Checks one fuzz input.
pub fn run(bytes: &[u8]) {
    let _ = foreign(bytes);
    for prepare in [pem_certificates, pem_key] {
        if let Ok(text) = prepare(bytes) {
            assert!(prepare(text.as_bytes()).is_ok(), "a prepared file keeps its section");
        }
    }

    let text = String::from_utf8_lossy(bytes);
    for role in [Role::Setting, Role::Prefix, Role::Path, Role::DataDir, Role::Store, Role::Secret, Role::Data] {
        let escaped = resolve(&format!("{LITERAL_PREFIX}{text}"), role, &|_| None).expect("the escape always works");
        let prefix = match role {
            Role::Path | Role::DataDir if text.starts_with('~') => "./",
            // A secret that needs no escape may itself begin with that word.
            Role::Secret if resolve(&text, role, &|_| None).is_ok() => LITERAL_PREFIX,
            _ => "",
        };
        assert_eq!((escaped.text, escaped.has_suspect_placeholder), (format!("{prefix}{text}"), false));

        if text.starts_with(LITERAL_PREFIX) {
            continue;
        }

        let unset = resolve(&text, role, &|_| None);
        let set = resolve(&text, role, &|_| Some("value".to_owned()));
        match &unset {
            Ok(meaning) => {
                let same = if role == Role::Store { text.trim() } else { &*text };
                assert_eq!(meaning.text, same, "only a variable changes a value");
                assert_eq!(unset, set, "an unset variable is never skipped");
            }
            Err(problem) => assert!(role != Role::Data && problem.contains(LITERAL_PREFIX), "{role:?}: {problem}"),
        }
    }
}
