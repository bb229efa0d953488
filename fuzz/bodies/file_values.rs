//! Reads arbitrary bytes as a value in a file, and as a file in PEM.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_tls::pem;

use super::value::{LITERAL_PREFIX, Role, resolve};

/// Checks one fuzz input.
pub fn run(bytes: &[u8]) {
    if let Ok(found) = pem::certificates(bytes) {
        let text = pem::mended(bytes);
        let again = pem::certificates(text.as_bytes());
        assert!(again.is_ok_and(|again| again.len() >= found.len()), "a mended file keeps its certificates");
    }
    let _ = pem::private_key(bytes);

    let text = String::from_utf8_lossy(bytes);
    for role in [Role::Setting, Role::Prefix, Role::Path, Role::Store, Role::Secret, Role::Data] {
        let escaped = resolve(&format!("{LITERAL_PREFIX}{text}"), role, &|_| None).expect("the escape always works");
        let prefix = match role {
            Role::Path if text.starts_with('~') => "./",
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
