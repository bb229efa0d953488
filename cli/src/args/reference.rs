//! Generates `docs/reference/commands.md`, below its introduction, from the definition of the command line.

use clap::{Arg, Command};

use super::groups;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/reference/commands.md");
const GENERATED_MARKER: &str =
    "<!-- The rest is generated: UPDATE_GOLDEN=1 cargo test-all --bin process-hub reference -->\n";

fn row(arg: &Arg) -> String {
    let help = arg.get_help().unwrap_or_else(|| panic!("{arg} has no help")).to_string();
    let (help, described) = help.split_once(" [default: ").unwrap_or((&help, ""));
    let takes_value = arg.get_action().takes_values();
    let default = match arg.get_default_values() {
        _ if arg.is_required_set() => "required".to_owned(),
        [value] if takes_value && !value.is_empty() => format!("`{}`", value.display()),
        _ => described.trim_end_matches(']').to_owned(),
    };

    let choices: Vec<_> = arg
        .get_possible_values()
        .iter()
        .map(|value| format!("`{}`", value.get_name()))
        .collect();
    let choices = if choices.is_empty() {
        String::new()
    } else {
        format!(". Values: {}", choices.join(", "))
    };
    let cells = [format!("`{arg}`"), default, format!("{help}{choices}")];
    format!("| {} |\n", cells.map(|cell| cell.replace('|', "\\|")).join(" | "))
}

/// A table for each heading of the command's help, without the rows that are in `shown`.
fn tables(command: &Command, shown: &str) -> String {
    let mut tables: Vec<(&str, String)> = Vec::new();
    for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
        let heading = arg.get_help_heading().unwrap_or("Argument");
        let row = row(arg);
        if matches!(arg.get_long(), Some("help" | "version")) || shown.contains(&row) {
            continue;
        }

        match tables.iter_mut().find(|(title, _)| *title == heading) {
            Some((_, rows)) => *rows += &row,
            None => tables.push((heading, row)),
        }
    }

    tables
        .iter()
        .map(|(heading, rows)| format!("\n| {heading} | Default | Meaning |\n|---|---|---|\n{rows}"))
        .collect()
}

/// A row for the command, or for each of its subcommands.
fn summaries(name: &str, command: &Command) -> String {
    if !command.has_subcommands() {
        return format!("| `{name}` | {} |\n", command.get_about().unwrap());
    }

    command
        .get_subcommands()
        .map(|inner| summaries(&format!("{name} {}", inner.get_name()), inner))
        .collect()
}

#[test]
fn the_reference_is_current() {
    let mut program = super::command().disable_help_subcommand(true);
    program.build();

    let find = |name: &str| program.find_subcommand(name).unwrap();
    let common = tables(find("pause"), "");
    let of_node = tables(find("node"), "");
    let old = std::fs::read_to_string(PAGE).unwrap();
    let mut page = format!("{}{GENERATED_MARKER}{common}", old.split_once(GENERATED_MARKER).unwrap().0);
    for (heading, names) in groups::COMMANDS {
        page += &format!("\n## {heading}\n\n| Command | Does |\n|---|---|\n");
        page.extend(names.iter().map(|name| summaries(name, find(name))));
    }

    page += &format!("\n## node\n{of_node}");
    page += &format!("\n## run\n{}", tables(find("run"), &of_node));

    if std::env::var_os("UPDATE_GOLDEN").is_some() {
        std::fs::write(PAGE, page).unwrap();
    } else {
        assert!(page == old, "docs/reference/commands.md is out of date. {GENERATED_MARKER}");
    }
}

/// The page leaves most flags to `--help`.
#[test]
fn every_argument_has_help() {
    let mut commands = vec![super::command()];
    while let Some(command) = commands.pop() {
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            assert!(arg.get_help().is_some(), "{} {} has no help", command.get_name(), arg.get_id());
        }
        commands.extend(command.get_subcommands().cloned());
    }
}

#[test]
fn every_command_is_in_one_group() {
    let program = super::command();
    let durable = program.find_subcommand("durable").unwrap();
    for (command, groups) in [(&program, groups::COMMANDS), (durable, groups::DURABLE)] {
        let mut grouped: Vec<_> = groups.iter().flat_map(|(_, names)| *names).copied().collect();
        let mut all: Vec<_> = command.get_subcommands().map(Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);
    }
}
