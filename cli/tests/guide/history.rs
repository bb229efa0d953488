//! Checks that the manual describes only the present: it contains no dates, seeds or commit ids.

use crate::{manual, read};

#[test]
fn the_guide_contains_no_history() {
    for page in manual() {
        let found = history(&read(&format!("docs/{page}")));
        assert!(found.is_empty(), "{page}: dates, seeds and commits belong in commit messages: {found:?}");
    }
    assert_eq!(history(&read("README.md")), Vec::<String>::new(), "README.md");
}

/// The dates, seed numbers and commit ids in `page`, outside code blocks.
fn history(page: &str) -> Vec<String> {
    let prose = page.split("```").step_by(2).collect::<Vec<_>>().join(" ");
    let words: Vec<&str> = prose
        .split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
        .filter(|word| !word.is_empty())
        .collect();
    let number = |word: &str| word.bytes().all(|byte| byte.is_ascii_digit());
    let is_day = |word: &str| {
        let parts: Vec<&str> = word.split('-').collect();
        parts.iter().all(|part| number(part)) && parts.iter().map(|part| part.len()).eq([4, 2, 2])
    };
    let is_commit = |word: &str| {
        let hex = word.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
        hex && (7..=40).contains(&word.len()) && !number(word) && word.bytes().any(|byte| byte.is_ascii_digit())
    };
    let is_year = |word: &str| number(word) && word.len() == 4 && word.starts_with("20");
    let alone = words
        .iter()
        .filter(|word| is_day(word) || is_commit(word))
        .map(|word| (*word).to_owned());
    let pairs = words.windows(2).filter(|pair| match pair[0] {
        "seed" | "seeds" | "Seed" | "Seeds" => number(pair[1]),
        month => MONTHS.contains(&month) && is_year(pair[1]),
    });
    alone.chain(pairs.map(|pair| pair.join(" "))).collect()
}

const MONTHS: [&str; 12] = [
    "January",
    "February",
    "March",
    "April",
    "May",
    "June",
    "July",
    "August",
    "September",
    "October",
    "November",
    "December",
];

#[test]
fn history_is_dates_seeds_and_commits() {
    let page = "On 2026-11-28 (`38dce10`) seed 4593 failed, as in December 2026.\n```sh\nrun at 2026-11-28\n```\n\
                `run --seed 7` takes 2000 ms, a 64-bit number and 1882597942887516030; see RUSTSEC-2025-0141, decade, March.";
    assert_eq!(history(page), ["2026-11-28", "38dce10", "seed 4593", "December 2026"]);
}
