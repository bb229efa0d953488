//! Checks the call chains that `docs/architecture.md` describes: each function is in the file named there, and calls
//! the next one.

use std::collections::BTreeSet;
use std::path::Path;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

fn body(file: &str, method: &str) -> String {
    let source = read(&format!("../src/{file}"));
    let (before, rest) =
        source.split_once(&format!("fn {method}(")).unwrap_or_else(|| panic!("{file} has no {method}"));
    let is_method = before.rsplit('\n').next().unwrap().starts_with(' ');
    rest.split(if is_method { "\n    }" } else { "\n}" }).next().unwrap().to_owned()
}

#[test]
fn documented_walks_match_the_code() {
    let page = read("../../docs/architecture.md");
    let walks: Vec<&str> = page.split("\n### ").skip(1).collect();
    assert_eq!(walks.len(), 4);
    for walk in walks {
        let (mut files, mut caller) = (BTreeSet::new(), None);
        for station in walk.lines().filter(|line| line.starts_with(|first: char| first.is_ascii_digit())) {
            let (names, words) = station.split_once(": ").unwrap();
            let mut names = names.split('`').skip(1).step_by(2);
            let file = names.next().unwrap();
            assert!(files.insert(file), "back in {file}");
            if words.starts_with("later") {
                caller = None;
            }
            for method in names {
                let calls =
                    |caller: String| ['.', ' '].iter().any(|before| caller.contains(&format!("{before}{method}(")));
                assert!(caller.replace(body(file, method)).is_none_or(calls), "{method} is not called there");
            }
        }
        assert!((3..=5).contains(&files.len()), "{files:?}");
        let emits = |last: String| last.contains("Effect::") || last.contains("step.reply(");
        assert!(caller.is_some_and(emits), "no effect at the end of {files:?}");
    }
}
