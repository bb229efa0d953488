//! Checks that the manual's links and repository paths resolve.

use std::fs;
use std::path::Path;

use crate::{read, repository, shell};

#[test]
fn the_contents_list_every_page() {
    let summary = read("docs/SUMMARY.md");
    for page in shell::pages().iter().filter(|page| page.parent().unwrap().ends_with("docs")) {
        let name = page.file_name().unwrap().to_string_lossy();
        assert!(name == "SUMMARY.md" || summary.contains(&format!("({name})")), "docs/SUMMARY.md lacks {name}");
    }
}

#[test]
fn links_lead_somewhere() {
    for page in shell::pages() {
        let text = fs::read_to_string(&page).unwrap();
        for link in text.split("](").skip(1).filter_map(|rest| rest.split(')').next()) {
            check_link(&page, link);
        }
    }
}

#[test]
fn paths_into_packages_exist() {
    for page in shell::pages() {
        for path in fs::read_to_string(&page).unwrap().split('`').filter(|code| !code.contains([' ', '\n', '*', '{'])) {
            let is_ours = |part: &str| ["src", "tests", "examples", "benches"].contains(&part) || part.ends_with(".md");
            if path.split('/').nth(1).is_some_and(is_ours) {
                assert!(repository().join(path).exists(), "{}: there is no {path}", page.display());
            }
        }
    }
}

fn check_link(page: &Path, link: &str) {
    if link.contains("://") || link.contains(' ') {
        return;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() { page.to_owned() } else { page.parent().unwrap().join(file) };
    assert!(target.exists(), "{}: nothing lies at {link}", page.display());
    if !anchor.is_empty() {
        let text = fs::read_to_string(&target).unwrap();
        let headings = text.lines().filter(|line| line.starts_with('#')).map(slug);
        assert!(headings.into_iter().any(|slug| slug == anchor), "{}: no heading for {link}", page.display());
    }
}

/// The anchor of a heading.
fn slug(heading: &str) -> String {
    let text = heading.trim_start_matches('#').trim().to_lowercase();
    text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c)).map(|c| if c == ' ' { '-' } else { c }).collect()
}
