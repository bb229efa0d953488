//! Checks that the `cargo` commands and scripts in the manual refer to things that exist. Commands of this project's
//! programs are checked elsewhere, by each program's tests.

use std::fs;
use std::process::Command;

use serde_json::Value;

use crate::{read, repository, shell};

#[test]
fn commands_are_found_in_blocks_units_and_prose() {
    let page =
        "Run `a b\nc`, not `d`.\n```sh\nX=1 e '{\"f\": 1}' \\\n g > h && i # j\n```\n```ini\nExecStart=/k l\nm\n```";
    assert_eq!(shell::commands(page), [&["a", "b", "c"][..], &["e", "{\"f\": 1}", "g"], &["i"], &["/k", "l"]]);
}

fn packages(manifest: &str) -> Vec<Value> {
    let args = ["metadata", "--no-deps", "--offline", "--format-version=1", "--manifest-path", manifest];
    let output = Command::new(env!("CARGO"))
        .args(args)
        .current_dir(repository())
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    serde_json::from_slice::<Value>(&output.stdout).unwrap()["packages"]
        .as_array()
        .unwrap()
        .clone()
}

/// Returns the first option of a cargo command that names a package, target, feature, profile or path that does not
/// exist.
fn unknown(args: &[String], workspace: &[Value]) -> Option<String> {
    let args = args.split(|arg| arg == "--").next().unwrap();
    let value = |flag: &str| args.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1].as_str());
    let mut chosen = value("--manifest-path").map_or_else(|| workspace.to_vec(), packages);
    chosen.retain(|package| value("-p").is_none_or(|name| package["name"] == name));

    let targets = || chosen.iter().flat_map(|package| package["targets"].as_array().unwrap());
    let exists = |flag: &str, name: &str| match flag {
        "-p" => !chosen.is_empty(),
        "--bin" | "--example" | "--bench" | "--test" => {
            targets().any(|target| target["name"] == name && target["kind"][0] == flag[2..])
        }
        "--features" => name
            .split(',')
            .all(|name| chosen.iter().any(|package| package["features"][name].is_array())),
        "--profile" => read("Cargo.toml").contains(&format!("[profile.{name}]")),
        "--path" => repository().join(name).join("Cargo.toml").exists(),
        _ => true,
    };

    args.windows(2)
        .find(|pair| !exists(&pair[0], &pair[1]))
        .map(|pair| pair.join(" "))
}

#[test]
fn cargo_commands_name_existing_targets() {
    let workspace = packages("Cargo.toml");
    let wrong = ["run", "-p", "process-hub-core", "--example", "scores"].map(String::from);
    assert_eq!(unknown(&wrong, &workspace).as_deref(), Some("--example scores"));
    let uses = shell::uses("cargo");
    assert!(uses.len() > 10, "{uses:?}");

    for (page, args) in uses {
        assert_eq!(unknown(&args, &workspace), None, "{}: cargo {args:?}", page.display());
    }
}

/// Returns the tiers and the steps of `.ci/run`.
fn tiers_and_steps() -> Vec<String> {
    let mut names = Vec::new();
    for row in read(".ci/table").lines().filter(|line| !line.starts_with('#')) {
        let cells: Vec<&str> = row.split('|').map(str::trim).collect();
        if let [tier, _, step, ..] = cells[..] {
            names.extend([tier.to_owned(), step.to_owned()]);
        }
    }
    names
}

#[test]
fn scripts_and_their_steps_exist() {
    let in_table = tiers_and_steps();
    for page in shell::pages() {
        let text = fs::read_to_string(&page).unwrap();
        for command in text
            .split(['`', '\n'])
            .filter(|part| part.starts_with(".ci/") && *part != ".ci/")
        {
            let mut words = command.split(' ');
            let path = words.next().unwrap();
            if repository().join(path).is_dir() {
                continue;
            }

            let script = read(path);
            // Stop at `cargo`: in `.ci/servers cargo ...`, the remaining words are a command for the script to run, not
            // names of its steps.
            let words = words.take_while(|word| *word != "cargo");
            for step in words.take_while(|word| word.starts_with(|c: char| c.is_ascii_lowercase())) {
                let defined = [format!("\n{step}() "), format!("\n{step}=(")]
                    .iter()
                    .any(|text| script.contains(text));
                let has_row = path == ".ci/run" && in_table.iter().any(|name| name == step);
                // `quick` takes a crate's folder.
                let is_crate = command.starts_with(".ci/run quick ") && repository().join(step).is_dir();
                assert!(defined || has_row || is_crate, "{}: {command}", page.display());
            }
        }
    }
}
