//! The manual's tables of duties have one row for each effect and each input.

use std::collections::BTreeSet;

const PAGE: &str = include_str!("../../../docs/reference/driver.md");
const EFFECTS: &str = include_str!("../../../core/src/api/driver/effect.rs");
const INPUTS: &str = include_str!("../../../core/src/api/driver/input.rs");

/// The variants of an enum, read from its source: a test outside the core cannot match a non-exhaustive enum in full.
fn variants<'a>(source: &'a str, name: &str) -> BTreeSet<&'a str> {
    let (_, body) = source.split_once(&format!("pub enum {name} {{\n")).unwrap();
    let lines = body
        .lines()
        .take_while(|line| *line != "}")
        .filter_map(|line| line.strip_prefix("    "));
    let names = lines.filter_map(|line| line.split(|c: char| !c.is_alphanumeric()).next());
    names.filter(|name| !name.is_empty()).collect()
}

/// The names in the first column of the table under a heading.
fn rows(heading: &str) -> BTreeSet<&'static str> {
    let section = PAGE
        .split_once(&format!("\n### {heading}\n"))
        .unwrap()
        .1
        .split("\n#")
        .next()
        .unwrap();
    let cells = section.lines().filter_map(|row| row.strip_prefix("| ")?.split(" | ").next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2)).collect()
}

#[test]
fn each_effect_and_each_input_has_a_row() {
    assert_eq!(rows("Effects"), variants(EFFECTS, "Effect"));
    assert_eq!(rows("Inputs"), variants(INPUTS, "Input"));
    assert!(rows("Effects").contains("Trace") && rows("Inputs").contains("Tick"));
}

#[test]
fn each_event_of_a_child_or_a_link_is_named() {
    for event in variants(INPUTS, "ChildEvent").into_iter().chain(variants(INPUTS, "LinkEvent")) {
        assert!(PAGE.contains(&format!("`{event}`")), "docs/reference/driver.md lacks {event}");
    }
}
