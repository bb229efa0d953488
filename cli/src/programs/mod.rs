//! External programs as children. A child's spec only names a program, and each node looks up the command in its own
//! allow-list, so a command never arrives over the network.
//!
//! | module | job |
//! |---|---|
//! | `allowed` | the allow-list, and which hubs can run programs |
//! | `run` | `process-hub run` |
//! | `finished` | its record that a program must not run again |
//! | `linux` | the kind `program`, in the node's process |
//! | `keeper` | the process between the node and a program, which ends the program if the node cannot |
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "other systems only read and refuse the settings"))]
pub(crate) mod allowed;
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "other systems run no program"))]
mod finished;
#[cfg(target_os = "linux")]
mod keeper;
#[cfg(target_os = "linux")]
mod linux;
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "other systems only read and refuse the flags"))]
pub(crate) mod run;
#[cfg(not(target_os = "linux"))]
mod unsupported;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::api::NewChild;
use crate::echo::AnyJson;
#[cfg(not(target_os = "linux"))]
pub(crate) use unsupported::{Programs, act_as_helper};
#[cfg(target_os = "linux")]
pub(crate) use {keeper::act_as_helper, linux::Programs};

pub(crate) const KIND: &str = "program";
// Finding `program_missing` (warning): while a new child waits for its program's file, interpreter or directory
/// The check under which a node reports that a child waits for its program's files.
pub(crate) const MISSING: &str = "program_missing";

/// The arguments in a program's spec.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = r#"a program's name, as in {"program":"billing"}"#)]
pub(crate) struct Args {
    /// The name of an entry in the allow-list.
    program: String,
    /// The JSON value that the program receives in the environment variable `PROCESS_HUB_ARGS`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    args: Option<AnyJson>,
}

/// The label of the nodes that allow a program.
fn label(program: &str) -> String {
    format!("{KIND}:{program}")
}

/// Checks the arguments of a manifest's entry.
pub(crate) fn check_args(args: &Value) -> Result<(), String> {
    let args = Args::deserialize(args).map_err(|error| format!("kind `{KIND}` does not take these args: {error}"))?;
    allowed::check_name(&args.program)
}

/// The program that a child of the kind `program` names.
pub(crate) fn name_of(child: &NewChild) -> Option<&str> {
    child.args["program"].as_str().filter(|_| child.kind == KIND)
}

/// If `child` is of the kind `program`, makes it require the label that marks the nodes allowed to run that program.
/// Other children are returned unchanged.
pub(crate) fn require_program_label(mut child: NewChild) -> NewChild {
    let label = name_of(&child).map(label);
    child.requires.extend(label.filter(|label| !child.requires.contains(label)));
    child
}

/// Fails on any system but Linux, because elsewhere the supervising keeper process cannot find all processes of a
/// program.
fn check_system(system: &str) -> Result<(), String> {
    if system == "linux" {
        return Ok(());
    }
    Err(format!(
        "programs run as children only on Linux, and this is {system}: use a Linux machine or container"
    ))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_programs_require_their_label() {
        for (kind, requires, expected) in [
            ("program", json!([]), &["program:a"][..]),
            ("program", json!(["ssd"]), &["ssd", "program:a"]),
            ("program", json!(["program:a"]), &["program:a"]),
            ("echo", json!([]), &[]),
        ] {
            let child = json!({"id": "c", "kind": kind, "args": {"program": "a"}, "requires": requires});
            assert_eq!(require_program_label(serde_json::from_value(child).unwrap()).requires, expected);
        }
    }

    #[test]
    fn specs_cannot_carry_commands() {
        assert_eq!(check_args(&json!({"program": "a", "args": [1]})), Ok(()));
        for (args, words) in [
            (json!({"program": "a", "command": ["true"]}), "unknown field `command`"),
            (json!({"program": "/bin/true"}), "is not a program's name"),
            (json!(null), r#"as in {"program":"billing"}"#),
        ] {
            let problem = check_args(&args).unwrap_err();
            assert!(problem.contains(words), "{problem}");
        }
    }

    #[test]
    fn other_systems_are_refused_by_name() {
        assert!(check_system("macos").unwrap_err().contains("this is macos"));
    }
}
