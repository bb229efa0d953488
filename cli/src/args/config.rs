//! Reads the `--config` file. The keys above its first table are flags: they are added to the command line, so that one
//! parser checks both. [`crate::settings`] applies the tables.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use clap::parser::ValueSource;
use clap::{Arg, ArgAction, ArgMatches};
use process_hub_core::config::{HubConfig, MembershipConfig};
use serde::Deserialize;
use toml::{Table, Value};

use crate::failure::{Failure, Outcome};
use crate::input::{self, Scalar};
use crate::programs::allowed::AllowList;
use crate::secret;

/// The hint for any mistake in the file.
pub(crate) const LAYOUT: &str = "the file has flags first, such as listen = \"127.0.0.1:7401\", and then the tables \
                                 [hub], [hubs.NAME], [membership] and [programs.NAME]";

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
    /// For the log, which starts only after the file has been read.
    #[serde(skip)]
    pub(crate) warning: Option<String>,
}

/// Reads the file that `line` names, if any, and adds its flags to `line`.
pub(super) fn expand(line: &mut Vec<OsString>) -> Outcome<File> {
    let Some(name) = ["node", "run"].into_iter().find(|name| line.get(1).is_some_and(|word| word == name)) else {
        return Ok(File::default());
    };
    // A required flag may be in the file. The caller's own parse reports mistakes on the command line.
    let command = super::command().find_subcommand(name).cloned().unwrap_or_default();
    let command = command.mut_args(|arg| arg.required(false));
    let Ok(given) = command.clone().try_get_matches_from(&line[1..]) else { return Ok(File::default()) };
    let Some(path) = given.get_one::<PathBuf>("config") else { return Ok(File::default()) };
    let refused = |problem| Failure::usage(format!("--config: {problem}")).hint(LAYOUT);
    let (mut file, flags) = read(path).map_err(refused)?;
    let mut seen = BTreeSet::new();
    for (key, value) in flags {
        let wrong = |problem: &str| refused(format!("{}: {key}: {problem}", input::name(path)));
        let flag = key.replace('_', "-");
        let Some(arg) = command.get_arguments().find(|arg| arg.get_long() == Some(&flag)) else {
            return Err(wrong(&format!("unknown field `{key}`: `process-hub {name} --help` lists the flags")));
        };
        if !seen.insert(flag) {
            return Err(wrong("it is set twice: remove one"));
        }
        line.splice(2..2, file.take(arg, value, &given).map_err(|problem| wrong(&problem))?);
        command.clone().try_get_matches_from(&line[1..]).map_err(|error| wrong(&super::words(&error).0))?;
    }
    Ok(file)
}

fn read(path: &Path) -> Result<(File, Table), String> {
    let name = input::name(path);
    let text = input::read(path).map_err(|problem| format!("cannot read {name}: {problem}"))?;
    let (mut file, flags) = File::parse(&text).map_err(|error| {
        let line = error.span().map_or(1, |span| input::Lines::of(&text).at(span.start));
        // The usual description quotes the line.
        if text.lines().nth(line - 1).is_some_and(secret::may_have_password) {
            return format!("{name} is invalid: line {line}: {}", error.message());
        }
        format!("{name} is invalid: {}", input::toml_problem(&text, &error))
    })?;
    let File { hub, hubs, membership, programs, warning } = &mut file;
    if flags.is_empty() && hub.is_empty() && hubs.is_empty() && membership.is_empty() && programs.is_empty() {
        // It may be a mistake, such as a template that had no values to fill in.
        *warning = Some(format!("the configuration file {name} sets no option: all keep their defaults"));
    } else if flags.get("store").and_then(Value::as_str).is_some_and(secret::may_have_password) {
        *warning = secret::exposed(path);
    }
    Ok((file, flags))
}

impl File {
    /// Returns the tables, and the flags.
    pub(crate) fn parse(text: &str) -> Result<(Self, Table), toml::de::Error> {
        let (mut file, mut flags) = (toml::from_str::<Self>(text)?, Table::new());
        for (key, value) in toml::from_str::<Table>(text)? {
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
    fn take(&mut self, arg: &Arg, value: Value, given: &ArgMatches) -> Result<Vec<OsString>, String> {
        let is_given = given.value_source(arg.get_id().as_str()) == Some(ValueSource::CommandLine);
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
                for pair in given.get_raw(arg.get_id().as_str()).filter(|_| is_given).into_iter().flatten() {
                    values.retain(|value| value.split('=').next() != pair.to_string_lossy().split('=').next());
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
        let table = if MembershipConfig::SETTINGS.contains(&field) { &mut self.membership } else { &mut self.hub };
        table.insert(field.to_owned(), value).map_or(Ok(()), |_| Err(format!("{field} is set twice: remove one")))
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
        Value::Table(pairs) if takes_pairs(arg) => {
            pairs.into_iter().map(|(name, value)| Ok(format!("{name}={}", text(value)?))).collect()
        }
        // Otherwise `record = false` would name a directory.
        Value::Boolean(_) => {
            Err(format!("it is not a switch: give a value, as for --{}", arg.get_long().unwrap_or_default()))
        }
        value => Ok(vec![text(value)?]),
    }
}
