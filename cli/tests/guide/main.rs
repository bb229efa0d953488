//! Checks the README and the guide against the code.

#![expect(clippy::unwrap_used, reason = "a test ends where what it needs is not there")]

mod commands;
mod history;
mod links;
mod reference;
mod shell;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use process_hub_core::config::{HubConfig, MembershipConfig, limits};
use process_hub_core::hook::HookKind;
use process_hub_core::id::HubId;

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn read(path: &str) -> String {
    let path = repository().join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// The paths of the manual's pages below `docs/`.
fn manual() -> Vec<String> {
    let docs = repository().join("docs");
    let below = |page: &PathBuf| Some(page.strip_prefix(&docs).ok()?.to_str()?.replace('\\', "/"));
    let pages: Vec<_> = shell::pages().iter().filter_map(below).collect();
    assert!(pages.iter().any(|page| page.contains('/')), "the folders of the manual are missing");
    pages
}

#[test]
fn the_other_tutorials_show_tested_code() {
    let bare = |text: &str| text.split_whitespace().collect::<String>();
    let blocks = |page| -> Vec<String> {
        read(page)
            .split("```rust,ignore")
            .skip(1)
            .map(|rest| bare(rest.split("```").next().unwrap()))
            .collect()
    };

    let example = bare(&read("core/examples/embed.rs"));
    let excerpts: [String; 3] = blocks("docs/core/embedding.md").try_into().unwrap();
    for excerpt in excerpts {
        assert!(example.contains(&excerpt), "core/examples/embed.rs lacks {excerpt}");
    }

    let file = |package, name| bare(&read(&format!("{package}/tests/tickets/{name}.rs")));
    let [mail, flawed, main, unit, simulation, lib] = blocks("docs/durable/tutorial.md").try_into().unwrap();
    for (block, name) in [(mail, "mail"), (flawed, "flawed"), (main, "main"), (unit, "unit"), (lib, "lib")] {
        assert_eq!(block, file("hub/tests/manual", name), "the tutorial differs from {name}.rs");
    }
    let (scenario, test) = simulation.split_once("#[test]").unwrap();
    assert_eq!(scenario, file("crates/testkit", "scenario"));
    assert!(file("crates/testkit", "mod").contains(test), "{test}");
}

/// A node exits if its listen address does not exist yet, and by default systemd gives up after five quick starts. So
/// the unit must wait for the network and keep retrying.
#[test]
fn the_systemd_unit_waits_for_the_network() {
    let unit = read("deploy/systemd/process-hub@.service");
    for line in
        ["Wants=network-online.target", "After=network-online.target", "StartLimitIntervalSec=0", "RestartSec=2"]
    {
        assert!(unit.lines().any(|written| written == line), "the unit lacks {line}");
    }
}

#[test]
fn guide_lists_every_hub_default() {
    let page = read("docs/reference/configuration.md");
    for (name, value) in HubConfig::new(HubId::new("h").unwrap()).fields() {
        let row = format!("| `{name}` | `{value}` |");
        assert!(page.contains(&row), "docs/reference/configuration.md has no row that begins with {row}");
    }

    for name in MembershipConfig::SETTINGS {
        let (_, row) = page
            .split_once(&format!("| `{name}` | `"))
            .unwrap_or_else(|| panic!("no row for {name}"));
        let mut config = MembershipConfig::default();
        config.set(name, row.split('`').next().unwrap()).unwrap();
        assert_eq!(config, MembershipConfig::default(), "docs/reference/configuration.md: {name}");
    }
}

#[test]
fn the_limits_are_those_of_the_guide() {
    let documented = [1 << 20, 64 << 10, 16 << 10, 512 << 10, 4_096, 4_096, 1_024, 256, 65_536, 1_024, 4 << 20];
    let real = [
        limits::FRAME,
        limits::SPEC,
        limits::METADATA,
        limits::PAYLOAD,
        limits::BATCH,
        limits::SLICE,
        limits::MEMBERS,
        limits::HUBS,
        limits::OPEN_REQUESTS,
        limits::WAITING_MESSAGES,
        limits::WINDOW,
    ];
    assert_eq!(documented, real, "docs/reference/limits.md states the limits");
}

#[test]
fn the_parity_table_names_tests_that_exist() {
    let mut all = String::new();
    sources(&repository(), &mut all);

    let tests = tests(&all);
    let page = read("simtests/CONFORMANCE.md");
    let mut named = 0;
    for row in page.lines().filter(|line| line.starts_with("| ")) {
        let Some(last) = row.trim_end_matches('|').rsplit('|').next() else { continue };
        for name in last.split('`').skip(1).step_by(2) {
            assert!(tests.contains(name), "simtests/CONFORMANCE.md: there is no test {name}");
            named += 1;
        }
    }
    assert!(named > 200, "{named} tests are named");
}

/// The names of the functions in `sources` that have a test attribute.
fn tests(sources: &str) -> BTreeSet<&str> {
    let mut names = BTreeSet::new();
    let mut is_test = false;
    for line in sources.lines().map(str::trim_start) {
        if ["#[test]", "#[tokio::test", "#[madsim::test"]
            .iter()
            .any(|attribute| line.starts_with(attribute))
        {
            is_test = true;
        } else if !line.starts_with("//")
            && let Some((_, rest)) = line.split_once("fn ")
            && let Some((name, _)) = rest.split_once('(')
            && std::mem::take(&mut is_test)
        {
            names.insert(name);
        }
    }

    names
}

#[test]
fn tests_are_recognized_by_their_attribute() {
    let source = "fn helper() {}\n#[test]\n#[cfg(unix)]\n/// Calls fn other().\nfn one() {\n    fn inner() {}\n}\n\
                  proptest! {\n    #[test]\n    fn two(\n        n: u8,\n    ) {}\n}\n\
                  #[tokio::test(start_paused = true)]\nasync fn three() {}\npub fn four() {}\n\
                  #[expect(\n    dead_code,\n)]\nfn five() {}\n#[madsim::test]\nasync fn six() {}\n";
    assert_eq!(tests(source).into_iter().collect::<Vec<_>>(), ["one", "six", "three", "two"]);
}

/// Appends the contents of every Rust file under `dir` to `all`.
fn sources(dir: &Path, all: &mut String) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        let name = path.file_name().unwrap().to_string_lossy().into_owned();
        if path.is_dir() && name != "target" && !name.starts_with('.') {
            sources(&path, all);
        } else if name.ends_with(".rs") {
            *all += &fs::read_to_string(&path).unwrap();
        }
    }
}

/// Examples must not use hidden lines (those that begin with `#`). Only rustdoc and mdBook hide them, so a reader of
/// the plain Markdown would see them.
#[test]
fn examples_have_no_hidden_lines() {
    for page in shell::pages() {
        let text = fs::read_to_string(&page).unwrap();
        let examples = text.split("```").skip(1).step_by(2).filter(|block| block.starts_with("rust"));
        let hidden = examples
            .flat_map(str::lines)
            .find(|line| line.split_whitespace().next() == Some("#"));
        assert_eq!(hidden, None, "{}: show a whole function instead", page.display());
    }
}

#[test]
fn the_guide_lists_every_hook() {
    let page = read("docs/reference/events.md");
    for key in HookKind::ALL.iter().map(|kind| kind.key()) {
        assert!(page.contains(&format!("`{key}`")), "docs/reference/events.md lacks {key}");
    }
}
