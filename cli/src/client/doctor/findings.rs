//! The findings of `process-hub doctor`: the problems that its checks detect, each with a level and a remedy.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Level {
    /// Something is broken now.
    Error,
    /// The next fault or restart may do harm.
    Warning,
    /// Information only, such as a setting that has a drawback, or a past event. A note does not make the command fail.
    Note,
}

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(super) struct Finding {
    pub(super) level: Level,
    /// The name of the check, for programs.
    pub(super) check: &'static str,
    pub(super) hub: Option<String>,
    /// The nodes that report this finding.
    pub(super) nodes: BTreeSet<String>,
    pub(super) message: String,
    pub(super) remedy: String,
}

/// The parts that identify a finding: its level, check, hub, message and remedy. Findings with the same key are merged.
type Key = (Level, &'static str, Option<String>, String, String);

/// Collects findings, and merges those that several nodes report alike.
#[derive(Default)]
pub(super) struct Findings(BTreeMap<Key, BTreeSet<String>>);

/// Adds findings about one hub or node.
pub(super) struct About<'a> {
    findings: &'a mut Findings,
    hub: Option<&'a str>,
    node: Option<&'a str>,
}

impl Findings {
    pub(super) fn about<'a>(&'a mut self, hub: Option<&'a str>, node: Option<&'a str>) -> About<'a> {
        About { findings: self, hub, node }
    }

    /// The findings, the gravest first.
    pub(super) fn sorted(self) -> Vec<Finding> {
        let finding =
            |((level, check, hub, message, remedy), nodes)| Finding { level, check, hub, nodes, message, remedy };
        self.0.into_iter().map(finding).collect()
    }
}

impl About<'_> {
    pub(super) fn add(
        &mut self,
        level: Level,
        check: &'static str,
        message: impl Into<String>,
        remedy: impl Into<String>,
    ) {
        let key = (level, check, self.hub.map(str::to_owned), message.into(), remedy.into());
        self.findings.0.entry(key).or_default().extend(self.node.map(str::to_owned));
    }
}

/// Joins the first few names with commas, for use in a message. Any further names are only counted ("and 3 more").
pub(super) fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    const MOST: usize = 8;
    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(MOST).map(|name| name.as_ref().to_owned())).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
