//! Checks `docs/internals/architecture.md` against the tree: its paths exist, and its tables list the real packages and
//! rooms. Also checks that the pages on the algorithm name exactly the assertions that the core has.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

fn read(path: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(path)).expect(path)
}

/// The section of the architecture page under `heading`, up to the next heading of any level.
fn section(heading: &str) -> String {
    let page = read("../../docs/internals/architecture.md");
    let (_, rest) = page.split_once(&format!("# {heading}\n")).expect(heading);
    rest.split("\n#").next().unwrap().to_owned()
}

fn code_spans(text: &str) -> impl Iterator<Item = &str> {
    text.split('`').skip(1).step_by(2)
}

/// The names in the first cell of each row of the tables in `text`, whose lines begin with `prefix`.
fn first_cells<'a>(text: &'a str, prefix: &str) -> Vec<Vec<&'a str>> {
    text.lines()
        .filter_map(|line| line.strip_prefix(prefix)?.strip_prefix("| "))
        .map(|row| code_spans(row.split('|').next().unwrap()).collect::<Vec<_>>())
        .filter(|names| !names.is_empty())
        .collect()
}

fn in_repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(path)
}

#[test]
fn the_paths_of_the_architecture_exist() {
    let page = read("../../docs/internals/architecture.md");
    for path in code_spans(&page).filter(|code| code.contains('/')) {
        assert!(in_repository(path).exists(), "there is no {path}");
    }
}

#[test]
fn each_step_of_a_walk_names_its_place() {
    for walk in ["A start", "A call", "A move"] {
        let text = section(walk);
        let steps: Vec<&str> = text
            .lines()
            .filter(|line| line.starts_with(|first: char| first.is_ascii_digit()))
            .collect();
        assert!(steps.len() >= 3, "{walk} has no steps");

        for step in steps {
            assert!(code_spans(step).any(|code| code.contains('/')), "{walk}: no path in {step}");
        }
    }
}

#[test]
fn the_tables_of_rooms_match_the_crates() {
    for (heading, package) in [("The rooms of the core", "core"), ("The rooms of the typed crate", "crates/typed")] {
        let root = read(&format!("../../{package}/src/lib.rs"));
        let mut rooms = first_cells(&root, "// ");
        // The page leaves out the top row, which only offers items to other crates.
        rooms.retain(|row| !row.contains(&"__private"));
        assert!(!rooms.is_empty(), "{package} has no table of rooms");

        assert_eq!(first_cells(&section(heading), ""), rooms, "{package}");
    }
}

#[test]
fn the_table_of_packages_has_every_inner_crate() {
    let text = section("Packages");
    let listed = first_cells(&text, "").concat();
    for package in &listed {
        assert!(in_repository(package).join("Cargo.toml").exists(), "{package} is no package");
    }

    for entry in in_repository("crates").read_dir().unwrap() {
        let package = format!("crates/{}", entry.unwrap().file_name().to_str().unwrap());
        assert!(listed.contains(&package.as_str()), "the table lacks {package}");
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
