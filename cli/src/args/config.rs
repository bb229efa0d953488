//! Reads the `--config` file. The keys above its first table are flags: they are added to the command line, so that one
//! parser checks both. [`crate::settings`] applies the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches, Command};
use process_hub_core::config::{HubConfig, MembershipConfig};
use serde::Deserialize;
use toml::de::{DeTable, Deserializer};
use toml::{Spanned, Table, Value};

use super::NodeArgs;
use crate::failure::{Failure, Outcome};
use crate::input::{self, Scalar};
use crate::programs::allowed::AllowList;
use crate::written::{self, Role, ValueResolver};
use crate::{secret, store};

/// The hint for any mistake in the file.
pub(crate) const LAYOUT_HINT: &str = "the file has flags first, such as listen = \"127.0.0.1:7401\", and then the tables \
                                 [hub], [hubs.NAME], [membership] and [programs.NAME]";

/// The keys that stored files may have, although they are no flags, each with its remedy.
const RETIRED_KEYS: [(&str, &str); 2] = [
    ("forget-leavers", "remove it"),
    ("handover", "remove it. To turn handover off, write migration = \"cold:handover=false\""),
];

/// The contents of a configuration file.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct File {
    /// The key `hub` is this table or the flag `--hub`, so [`File::parse`] fills it in.
    #[serde(skip)]
    pub(crate) hub: Table,
    pub(crate) hubs: BTreeMap<String, Table>,
    pub(crate) membership: Table,
    pub(crate) programs: AllowList,
    /// The flags that the file sets.
    #[serde(skip)]
    flags: BTreeSet<String>,
    /// For the log, which starts only after the file has been read.
    #[serde(skip)]
    warnings: Vec<String>,
}

/// Reads the file that `line` names, if any, and adds its flags to `line`.
pub(super) fn expand(line: &mut Vec<OsString>) -> Outcome<File> {
    let Some(name) = ["node", "run"]
        .into_iter()
        .find(|name| line.get(1).is_some_and(|word| word == name))
    else {
        return Ok(File::default());
    };

    // A required flag may be in the file. The caller's own parse reports mistakes on the command line.
    let command = super::command().find_subcommand(name).cloned().unwrap_or_default();
    let command = command.mut_args(|arg| arg.required(false));
    let Ok(given) = command.clone().try_get_matches_from(&line[1..]) else { return Ok(File::default()) };
    let Some(path) = given.get_one::<PathBuf>("config") else { return Ok(File::default()) };

    let refused = |problem: String| Failure::usage(format!("--config: {problem}")).hint(LAYOUT_HINT);
    let name = input::display_name(path);
    let text = input::read(path).map_err(|problem| refused(format!("cannot read {name}: {problem}")))?;
    let source = Source { path, text: &text, command: &command, given_args: &given };
    source.add_to(line).map_err(refused)
}

/// Logs the warnings about the file, and about its flags that can have no effect. Those are no errors, since several
/// nodes may share one file.
pub(crate) fn log_warnings(args: &NodeArgs) {
    for warning in &args.file.warnings {
        tracing::warn!("{warning}");
    }

    let has_store =
        args.store.is_some() || args.store_file.is_some() || std::env::var_os(store::URL_VARIABLE).is_some();
    for (flags, is_used, lack) in [
        (&["record-mb"][..], args.record.is_some(), "without `record`"),
        (
            &["join-timeout"][..],
            args.children.is_some() && !args.join.is_empty(),
            "without both `children` and `join`",
        ),
        (&["awake-children", "awake-mb"][..], has_store, "without a store"),
        (&["admin-host", "admin-token-file"][..], args.admin != "off", "while `admin` is off"),
    ] {
        for flag in flags.iter().filter(|flag| !is_used && args.file.flags.contains(**flag)) {
            tracing::warn!("--config sets `{flag}`, which has no effect {lack}");
        }
    }
}

/// A file, and the command line that names it.
struct Source<'a> {
    path: &'a Path,
    text: &'a str,
    command: &'a Command,
    given_args: &'a ArgMatches,
}

impl Source<'_> {
    fn add_to(&self, line: &mut Vec<OsString>) -> Result<File, String> {
        let name = input::display_name(self.path);
        let mut values = ValueResolver::default();
        let (mut file, flags) = self.parse(&mut values)?;
        for (key, value) in flags {
            let flag = key.replace('_', "-");
            if let Some((_, remedy)) = RETIRED_KEYS.iter().find(|(retired, _)| *retired == flag) {
                file.warnings
                    .push(format!("{name} sets `{key}`, which has no effect: {remedy}"));
                continue;
            }

            let wrong = |problem: &str| format!("{name}: {key}: {problem}");
            let Some(arg) = self.flag(&key) else {
                let command = self.command.get_name();
                return Err(wrong(&format!("unknown field `{key}`: `process-hub {command} --help` lists the flags")));
            };
            if !file.flags.insert(flag) {
                return Err(wrong("it is set twice: remove one"));
            }

            let path = match self.role_of(arg) {
                Some(Role::Path) => value.as_str(),
                Some(Role::Store) => value.as_str().and_then(written::sqlite_file),
                _ => None,
            };

            match path.map(|path| values.check_relative_path(&key, path, self.path)) {
                // A node reads nothing from this directory, so a second one loses nothing.
                Some(Err(problem)) if arg.get_long() == Some("record") => values.warn(problem),
                Some(Err(problem)) => return Err(format!("{name}: {problem}")),
                _ => {}
            }

            line.splice(
                2..2,
                file.flag_arguments(arg, value, self.given_args)
                    .map_err(|problem| wrong(&problem))?,
            );

            self.command
                .clone()
                .try_get_matches_from(&line[1..])
                .map_err(|error| wrong(&super::split_message_and_hint(&error).0))?;
        }

        file.warnings.extend(values.warnings(&name));
        Ok(file)
    }

    fn parse(&self, values: &mut ValueResolver) -> Result<(File, Table), String> {
        let name = input::display_name(self.path);
        let text = self.text;
        let invalid = |error: toml::de::Error| {
            let line = error
                .span()
                .map_or(1, |span| input::LineIndex::of(text).line_number_at(span.start));

            // The usual description quotes the line.
            if text.lines().nth(line - 1).is_some_and(secret::may_have_password) {
                return format!("{name} is invalid: line {line}: {}", error.message());
            }

            format!("{name} is invalid: {}", input::toml_problem(text, &error))
        };

        let as_written: Table = toml::from_str(text).map_err(invalid)?;
        let mut document = DeTable::parse(text).map_err(invalid)?;
        let resolved = values.resolve_document(text, document.get_mut(), &|keys| self.role(keys, &as_written));
        resolved.map_err(|problem| format!("{name}: {problem}"))?;

        let (mut file, flags) = File::parse(document).map_err(invalid)?;
        let File { hub, hubs, membership, programs, warnings, .. } = &mut file;
        if flags.is_empty() && hub.is_empty() && hubs.is_empty() && membership.is_empty() && programs.is_empty() {
            // It may be a mistake, such as a template that had no values to fill in.
            warnings.push(format!("the configuration file {name} sets no option: all keep their defaults"));
        } else if as_written
            .get("store")
            .and_then(Value::as_str)
            .is_some_and(secret::may_have_password)
        {
            warnings.extend(secret::exposed(self.path));
        }

        Ok((file, flags))
    }

    fn flag(&self, key: &str) -> Option<&Arg> {
        let flag = key.replace('_', "-");
        self.command.get_arguments().find(|arg| arg.get_long() == Some(flag.as_str()))
    }

    fn role(&self, keys: &[&str], as_written: &Table) -> Option<Role> {
        match *keys {
            ["programs", _, "command", "0"] | ["programs", _, "directory"] => Some(Role::Path),
            ["programs", name, "command", at] if is_shell_script(as_written, name, at) => None,
            ["programs", _, "command" | "env", _] => Some(Role::Data),
            ["hub" | "hubs" | "membership" | "programs", ..] => Some(Role::Setting),
            _ => self.role_of(self.flag(keys.first()?)?),
        }
    }

    /// `None` for a flag that the command line replaces, so that its variables need not be set.
    fn role_of(&self, arg: &Arg) -> Option<Role> {
        let is_path = arg
            .get_value_names()
            .unwrap_or_default()
            .iter()
            .any(|name| name == "FILE" || name == "DIR");

        match arg.get_long().unwrap_or_default() {
            "env" => Some(Role::Data),
            flag if ["set", "sync"].contains(&flag) || HubConfig::SETTINGS.contains(&flag) => Some(Role::Setting),
            _ if is_given(arg, self.given_args) => None,
            "store" => Some(Role::Store),
            _ => Some(if is_path { Role::Path } else { Role::Setting }),
        }
    }
}

fn is_given(arg: &Arg, given: &ArgMatches) -> bool {
    given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine)
}

/// Whether the argument at this position follows a flag such as the `-c` of a shell, which expands it itself.
fn is_shell_script(file: &Table, program: &str, at: &str) -> bool {
    let before = || {
        file.get("programs")?
            .get(program)?
            .get("command")?
            .get(at.parse::<usize>().ok()?.checked_sub(1)?)
    };
    let flag = before().and_then(Value::as_str).and_then(|word| word.strip_prefix('-'));
    flag.is_some_and(|letters| letters.ends_with('c') && letters.bytes().all(|byte| byte.is_ascii_lowercase()))
}

impl File {
    /// Returns the tables, and the flags.
    pub(crate) fn parse(document: Spanned<DeTable<'_>>) -> Result<(Self, Table), toml::de::Error> {
        let mut file = Self::deserialize(Deserializer::from(document.clone()))?;
        let mut flags = Table::new();
        for (key, value) in Table::deserialize(Deserializer::from(document))? {
            match (key.as_str(), value) {
                ("hub", Value::Table(hub)) => file.hub = hub,
                ("hubs" | "membership" | "programs", _) => {}
                (_, value) => _ = flags.insert(key, value),
            }
        }

        Ok((file, flags))
    }

    /// Returns the arguments for one flag of the file. A flag that stands for an entry of a table goes there instead, so
    /// that `[hubs.NAME]` and the command line override it.
    fn flag_arguments(&mut self, arg: &Arg, value: Value, given: &ArgMatches) -> Result<Vec<OsString>, String> {
        let is_given = is_given(arg, given);
        match arg.get_long().unwrap_or_default() {
            "config" => return Err("a file cannot name another: merge them".to_owned()),
            "sync" => self.set("synchronization", value)?,
            flag if HubConfig::SETTINGS.contains(&flag) => self.set(flag, value)?,
            "set" => {
                for pair in values(arg, value)? {
                    let (field, value) = pair.split_once('=').ok_or("write each as \"lease=2s\"")?;
                    self.set(field, value.into())?;
                }
            }
            _ if is_given && !takes_pairs(arg) => {}
            flag if arg.get_action().takes_values() => {
                let mut values = values(arg, value)?;
                if let Some(pairs) = given.get_raw(arg.get_id().as_str())
                    && is_given
                {
                    for pair in pairs {
                        values.retain(|value| value.split('=').next() != pair.to_string_lossy().split('=').next());
                    }
                }
                return Ok(values.iter().map(|value| format!("--{flag}={value}").into()).collect());
            }
            flag => {
                let is_on: bool = Scalar::try_from(value)?.0.parse().map_err(|_| "give true or false")?;
                return Ok(Vec::from_iter(is_on.then(|| format!("--{flag}").into())));
            }
        }

        Ok(Vec::new())
    }

    fn set(&mut self, field: &str, value: Value) -> Result<(), String> {
        let table = if MembershipConfig::SETTINGS.contains(&field) {
            &mut self.membership
        } else {
            &mut self.hub
        };
        table
            .insert(field.to_owned(), value)
            .map_or(Ok(()), |_| Err(format!("{field} is set twice: remove one")))
    }
}

/// Whether the flag takes `NAME=VALUE`. The command line overrides such a flag name by name.
fn takes_pairs(arg: &Arg) -> bool {
    arg.get_value_names().unwrap_or_default().iter().any(|name| name.contains('='))
}

fn values(arg: &Arg, value: Value) -> Result<Vec<String>, String> {
    let text = |value: Value| Scalar::try_from(value).map(|Scalar(text)| text);
    match value {
        Value::Array(list) if matches!(arg.get_action(), ArgAction::Append) => list.into_iter().map(text).collect(),
        Value::Table(pairs) if takes_pairs(arg) => pairs
            .into_iter()
            .map(|(name, value)| Ok(format!("{name}={}", text(value)?)))
            .collect(),
        // Otherwise `record = false` would name a directory.
        Value::Boolean(_) => {
            Err(format!("it is not a switch: give a value, as for --{}", arg.get_long().unwrap_or_default()))
        }
        value => Ok(vec![text(value)?]),
    }
}
