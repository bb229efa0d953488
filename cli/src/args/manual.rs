//! Checks the commands in the manual, and the help texts, against the argument parser.

#[path = "../../tests/guide/shell.rs"]
mod shell;

use clap::CommandFactory;

use super::{Cli, command};

#[test]
fn every_command_in_the_manual_parses() {
    let uses = shell::uses("process-hub");
    assert!(uses.len() > 30, "{uses:?}");

    for (page, mut args) in uses {
        // Drop `$FLAGS`, which is not a real argument: the manual uses it as a placeholder for a node's usual flags.
        args.retain(|arg| arg != "$FLAGS");
        // `$PREVIOUS` stands for a protocol version, which must be a number.
        let args: Vec<_> = args.iter().map(|arg| arg.replace("$PREVIOUS", "4")).collect();
        if let Err(error) = command().no_binary_name(true).try_get_matches_from(&args) {
            assert!(!error.use_stderr(), "{}: {args:?}: {error}", page.display());
        }
    }
}

#[test]
fn the_manual_shows_every_subcommand() {
    let uses = shell::uses("process-hub");
    for name in Cli::command().get_subcommands().map(clap::Command::get_name) {
        let shown = uses.iter().any(|(_, args)| args.first().is_some_and(|first| first == name));
        assert!(shown, "no page shows `process-hub {name}`");
    }
}

#[test]
fn time_and_size_help_names_units() {
    for command in Cli::command().get_subcommands() {
        for arg in command.get_arguments() {
            let name = arg.get_id().as_str();
            let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
            if ["timeout", "delay", "days", "_mb"].iter().any(|end| name.ends_with(end)) {
                let has_unit = ["seconds", "days", "mebibytes"].iter().any(|unit| help.contains(unit));
                assert!(has_unit, "{} {name}: {help}", command.get_name());
            }
        }
    }
}
