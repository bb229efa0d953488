//! Tests the generated shell completions and man pages.

use std::fs;
use std::process::Command;

use crate::support::process::{PROGRAM, run};

fn printed(args: &[&str]) -> String {
    let output = run(args);
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn shells_complete_commands_and_flags() {
    for shell in ["zsh", "fish", "powershell", "elvish"] {
        assert!(printed(&["completions", shell]).contains("data-dir"), "{shell}");
    }

    let script = r#"eval "$("$0" completions bash)"
        function=$(complete -p process-hub | sed -E 's/.*-F ([^ ]+).*/\1/')
        COMP_WORDS=(process-hub "$@") COMP_CWORD=$#
        $function process-hub "${COMP_WORDS[$#]}" "${COMP_WORDS[$# - 1]}"
        echo "${COMPREPLY[@]}""#;

    for (typed, offered) in [("expo", "export"), ("node --data", "--data-dir"), ("leave-hub --for", "--force")] {
        let output = Command::new("bash")
            .args(["-c", script, PROGRAM])
            .args(typed.split(' '))
            .output()
            .unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), offered, "{output:?}");
    }
}

#[test]
fn commands_have_man_pages() {
    assert!(printed(&["man"]).contains(".TH process-hub 1"));
    let dir = tempfile::tempdir().unwrap();
    let out = dir.path().join("man1");
    printed(&["man", "--out", out.to_str().unwrap()]);

    let page = out.join("process-hub-node.1");
    assert!(fs::read_to_string(&page).unwrap().contains(r"\-\-data\-dir"));
    assert!(out.join("process-hub-plan-join.1").exists());
    assert_eq!(run(&["man", "--out", page.to_str().unwrap()]).status.code(), Some(1));
}

#[test]
fn help_has_groups() {
    for (args, groups) in [
        (&["--help"][..], ["\nRun nodes:\n  node ", "\nTools:\n  certificate "]),
        (&["durable", "--help"], ["\nOne child:\n  call ", "\nThe store:\n  backup "]),
        (&["run", "--help"], ["\nProgram:\n      --nodes ", "\nSecurity:\n      --cookie-file "]),
    ] {
        let help = printed(args);
        assert!(groups.iter().all(|group| help.contains(group)) && !help.contains('\u{1b}'), "{help}");
    }
}
