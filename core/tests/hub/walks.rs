//! Checks the call chains that `docs/internals/architecture.md` describes: each function is in the file named there, and calls
//! the next one. Also checks that the pages on the algorithm name exactly the assertions that the core has.

use std::collections::BTreeSet;
use std::path::Path;

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The body of the first function of that name in `file`, without comments. A trait's declarations are skipped.
fn body(file: &str, function: &str) -> String {
    let source = read(&format!("../../{file}"));
    let definition = source.match_indices(&format!("fn {function}")).find_map(|(at, name)| {
        let (signature, rest) = source[at + name.len()..].split_once("{\n")?;
        (signature.starts_with(['(', '<']) && !signature.contains(";\n")).then_some((&source[..at], rest))
    });
    let (before, rest) = definition.unwrap_or_else(|| panic!("{file} has no {function}"));
    let is_method = before.rsplit('\n').next().unwrap().starts_with(' ');
    let body = rest.split(if is_method { "\n    }" } else { "\n}" }).next().unwrap();
    body.lines().filter(|line| !line.trim_start().starts_with("//")).collect()
}

fn calls(body: &str, function: &str) -> bool {
    body.match_indices(function).any(|(at, _)| {
        let after = &body[at + function.len()..];
        body[..at].ends_with(['.', ' ', '(', ':']) && (after.starts_with('(') || after.starts_with("::<"))
    })
}

#[test]
fn documented_walks_match_the_code() {
    let page = read("../../docs/internals/architecture.md");
    let walks: Vec<&str> = page.split("\n### ").skip(1).collect();
    assert_eq!(walks.len(), 9);

    for walk in walks {
        let stations: Vec<&str> = walk
            .lines()
            .filter(|line| line.starts_with(|first: char| first.is_ascii_digit()))
            .collect();
        assert!(stations.len() >= 3, "{walk}");

        let mut caller = None;
        for station in &stations {
            let (names, words) = station.split_once(": ").unwrap();
            let mut names = names.split('`').skip(1).step_by(2);
            let file = names.next().unwrap();
            if words.starts_with("later") {
                caller = None;
            }

            for function in names {
                let previous = caller.replace(body(file, function));
                assert!(previous.is_none_or(|body| calls(&body, function)), "{function} is not called: {station}");
            }
        }

        // A walk's last name is its result: an effect, a queue or a callback.
        let result = stations.last().unwrap().rsplit('`').nth(1).unwrap();
        assert!(caller.is_some_and(|body| body.contains(result)), "the walk does not end in {result}");
    }
}

/// The names in square brackets that follow `quote`.
fn names(text: &str, quote: char) -> BTreeSet<String> {
    let after = text
        .split(quote)
        .filter_map(|text| Some(text.strip_prefix('[')?.split_once(']')?.0));
    let is_name = |name: &&str| !name.is_empty() && name.chars().all(|it| it.is_ascii_lowercase() || it == '-');
    after.filter(is_name).map(str::to_owned).collect()
}

fn asserted(path: &Path) -> BTreeSet<String> {
    if path.is_dir() {
        return path
            .read_dir()
            .unwrap()
            .flat_map(|entry| asserted(&entry.unwrap().path()))
            .collect();
    }

    let source = std::fs::read_to_string(path).unwrap();
    source
        .split("invariant!(")
        .skip(1)
        .flat_map(|rest| names(rest.split(");").next().unwrap(), '"'))
        .collect()
}

#[test]
fn proofs_name_the_assertions_of_the_core() {
    let named = names(&(read("../../docs/internals/ALGORITHM.md") + &read("../../docs/internals/placement.md")), '`');
    assert!(named.contains("fence"));
    assert_eq!(named, asserted(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../src")));
}
