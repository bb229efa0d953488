//! Finds the manual's pages and the shell commands in them. Each program's tests include this file.

#![allow(dead_code, reason = "each test program uses a part")]
#![allow(clippy::unwrap_used, reason = "a missing page fails the test")]

use std::fs;
use std::path::{Path, PathBuf};

/// The Markdown files of the repository's root, of the directories directly below the root, and of the manual.
pub(crate) fn pages() -> Vec<PathBuf> {
    let list = |dir: &Path| {
        fs::read_dir(dir)
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .collect::<Vec<_>>()
    };

    // `.ci/previous-manual` names the pages of the previous release.
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let root = std::env::var_os("MANUAL_ROOT").map_or(repository, PathBuf::from);
    let folders = list(&root.join("docs"))
        .into_iter()
        .filter(|path| path.is_dir() && !path.ends_with("book"));
    let nested = ["crates", "hub/benches", "hub/tests"].map(|folder| root.join(folder));
    let packages = nested.iter().filter(|folder| folder.is_dir()).flat_map(|folder| list(folder));
    let top = [list(&root), packages.collect(), folders.collect()].concat();
    let files = top
        .into_iter()
        .flat_map(|path| if path.is_dir() { list(&path) } else { vec![path] });
    files.filter(|path| path.extension().is_some_and(|end| end == "md")).collect()
}

/// Finds each use of `program` in the pages, whether direct or through `cargo run`. Returns the page and the arguments
/// of each use.
pub(crate) fn uses(program: &str) -> Vec<(PathBuf, Vec<String>)> {
    let mut found = Vec::new();
    let package = format!("{program}-cli");
    for page in pages() {
        for words in commands(&fs::read_to_string(&page).unwrap()) {
            let runs_it = |three: &[String]| three == ["--bin", program, "--"] || three == ["-p", &package, "--"];
            let by_cargo = words.windows(3).position(runs_it).map(|at| at + 3);
            let direct = (words[0].rsplit('/').next() == Some(program)).then_some(1);
            found.extend(direct.or(by_cargo).map(|from| (page.clone(), words[from..].to_vec())));
        }
    }

    found
}

/// Returns the commands in a page's `sh` blocks, systemd units, and inline code spans of three or more words.
pub(crate) fn commands(page: &str) -> Vec<Vec<String>> {
    let mut found = Vec::new();
    for (at, part) in page.replace("\\\n", " ").split("```").enumerate() {
        if at % 2 == 0 {
            found.extend(
                part.split('`')
                    .skip(1)
                    .step_by(2)
                    .flat_map(split)
                    .filter(|words| words.len() > 2),
            );
        } else if let Some(script) = part.strip_prefix("sh\n") {
            found.extend(script.lines().flat_map(split));
        } else {
            found.extend(part.lines().filter_map(|line| line.strip_prefix("ExecStart=")).flat_map(split));
        }
    }

    found
}

/// The commands of one line, without variable assignments, redirections and the comment.
fn split(line: &str) -> Vec<Vec<String>> {
    let mut words = Vec::new();
    let mut word = String::new();
    let mut quote = None;
    for c in line.chars().chain([' ']) {
        match (quote, c) {
            (None, '\'' | '"') => quote = Some(c),
            (Some(open), _) if open == c => quote = None,
            (None, '#') if word.is_empty() => break,
            (None, ' ' | '\n') => words.push(std::mem::take(&mut word)),
            _ => word.push(c),
        }
    }

    words.retain(|word| !word.is_empty());
    let bare = |words: &[String]| -> Vec<String> {
        words
            .iter()
            .skip_while(|word| word.contains('='))
            .take_while(|word| !word.starts_with(['>', '<']))
            .cloned()
            .collect()
    };

    words
        .split(|word| ["&&", "|", "&"].contains(&word.as_str()))
        .map(bare)
        .filter(|words| !words.is_empty())
        .collect()
}
