//! Checks that the manual's links and repository paths resolve.

use std::fs;
use std::path::Path;

use crate::{manual, read, repository, shell, sources};

/// The book is for users. The internals stay out of it, and have a list of their own.
#[test]
fn the_contents_list_every_page() {
    let book = read("docs/SUMMARY.md");
    assert!(!book.contains("(internals/"), "docs/SUMMARY.md lists a page of the internals");

    let internals = read("docs/internals/README.md");
    for name in manual() {
        match name.strip_prefix("internals/") {
            Some("README.md") => {}
            Some(name) => assert!(internals.contains(&format!("({name})")), "docs/internals/README.md lacks {name}"),
            None => {
                assert!(name == "SUMMARY.md" || book.contains(&format!("({name})")), "docs/SUMMARY.md lacks {name}")
            }
        }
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
        for path in fs::read_to_string(&page)
            .unwrap()
            .split('`')
            .filter(|code| !code.contains([' ', '\n', '*', '{']))
        {
            let is_code = path
                .split('/')
                .nth(1)
                .is_some_and(|dir| ["src", "tests", "examples", "benches"].contains(&dir));
            if is_code || is_page(path) {
                assert!(repository().join(path).exists(), "{}: there is no {path}", page.display());
            }
        }
    }
}

#[test]
fn pages_named_in_code_exist() {
    let mut code = String::new();
    sources(&repository(), &mut code);

    let words = code.split(|c: char| !c.is_ascii_alphanumeric() && !"/._-".contains(c));
    for path in words
        .map(|word| word.trim_end_matches('.'))
        .filter(|word| is_page(word) && !word.starts_with(['.', '/']))
    {
        assert!(repository().join(path).exists(), "a comment or message names {path}, which does not exist");
    }
}

/// Whether `path` ends in `.md` and includes a directory.
fn is_page(path: &str) -> bool {
    path.contains('/') && Path::new(path).extension().is_some_and(|end| end == "md")
}

fn check_link(page: &Path, link: &str) {
    if link.contains("://") || link.contains(' ') {
        return;
    }

    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let target = if file.is_empty() {
        page.to_owned()
    } else {
        page.parent().unwrap().join(file)
    };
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
    text.chars()
        .filter(|c| c.is_alphanumeric() || " -_".contains(*c))
        .map(|c| if c == ' ' { '-' } else { c })
        .collect()
}
