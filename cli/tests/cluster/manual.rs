//! Runs the client sessions of the manual against two real nodes.

#[path = "../guide/shell.rs"]
mod shell;

use crate::support::cluster::cluster;
use crate::support::process::run_with;

/// Runs the first block of commands after `intro` and returns their output.
fn session(page: &str, intro: &str) -> String {
    let block = page.split_once(intro).unwrap().1.split("```").nth(1).unwrap();
    let nodes = cluster(["n1", "n2"]);
    let mut printed = String::new();
    for words in shell::commands(&format!("```{block}```")) {
        let args: Vec<&str> = words[1..]
            .iter()
            .map(|word| if word == "7502" { &nodes[1].admin } else { word }.as_str())
            .collect();
        let output = run_with(&args, |command| {
            command
                .env("PROCESS_HUB_ADMIN", &nodes[0].admin)
                .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/.."));
        });
        assert!(output.status.success(), "{words:?}: {}", String::from_utf8_lossy(&output.stderr));
        printed += &String::from_utf8_lossy(&output.stdout);
    }

    printed
}

#[test]
fn the_commands_for_children_work() {
    let printed = session(include_str!("../../../docs/operate/program.md"), "## Commands");
    assert!(printed.contains("order-1") && printed.contains(r#"{"value":13}"#), "{printed}");
}

#[test]
fn the_commands_for_one_node_work() {
    let printed = session(include_str!("../../../docs/operate/steering.md"), "act on the node");
    assert!(printed.contains("ssd"), "{printed}");
}
