//! Checks the call chains that `docs/internals/architecture.md` describes: each function is in the file named there, and calls
//! the next one. Also checks that the pages on the algorithm name exactly the assertions that the core has.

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
    let page = read("../../docs/internals/architecture.md");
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

/// The names in square brackets that follow `quote`.
fn names(text: &str, quote: char) -> BTreeSet<String> {
    let after = text.split(quote).filter_map(|text| Some(text.strip_prefix('[')?.split_once(']')?.0));
    let is_name = |name: &&str| !name.is_empty() && name.chars().all(|it| it.is_ascii_lowercase() || it == '-');
    after.filter(is_name).map(str::to_owned).collect()
}

fn asserted(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        return path.read_dir().unwrap().flat_map(|entry| asserted(&entry.unwrap().path())).collect();
    }
    let source = std::fs::read_to_string(path).unwrap();
    source.split("invariant!(").skip(1).flat_map(|rest| names(rest.split(");").next().unwrap(), '"')).collect()
}

#[test]
fn proofs_name_the_assertions_of_the_core() {
    let named = names(&(read("../../docs/internals/ALGORITHM.md") + &read("../../docs/internals/placement.md")), '`');
    assert!(named.contains("fence"));
    assert_eq!(named, asserted(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../src")));
}
