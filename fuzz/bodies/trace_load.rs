//! Fuzzes `History::read`. It never panics, and an accepted history survives writing and reading, and renders as a
//! page.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_history::viewer::History;

/// Runs one fuzz input.
pub fn run(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let Ok(history) = History::read(text) else { return };
    let json = history.json().expect("a parsed history serializes");
    assert_eq!(History::read(&json).expect("a serialized history parses"), history);
    let page = history.page().expect("a parsed history renders");
    assert_eq!(page.matches("</script>").count(), 2, "no text ends a script");
}
