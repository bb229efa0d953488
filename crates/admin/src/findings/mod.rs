//! Decides the health of a cluster from the reports of its nodes. `process-hub doctor`, the live page and the metric
//! `process_hub_finding` all show the result of [`check`].

mod checks;
mod hub_checks;
pub(crate) mod metric;
#[cfg(test)]
mod tests;
mod work_checks;

use std::collections::{BTreeMap, BTreeSet};

pub use checks::check;
use process_hub_typed::__private::layer::Symptom;
use serde::Serialize;

/// How grave a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Level {
    /// Something is broken now.
    Error,
    /// The next fault or restart may do harm.
    Warning,
    /// Information only, such as a setting that has a drawback, or a past event. A note does not make the command fail.
    Note,
}

/// A problem, and its remedy.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Finding {
    /// How grave it is.
    pub level: Level,
    /// The name of the check, for programs.
    pub check: String,
    /// The hub, unless it concerns a whole node.
    pub hub: Option<String>,
    /// The nodes that report this finding.
    pub nodes: BTreeSet<String>,
    /// The nodes that the finding concerns, if those are not simply its reporters.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub about: BTreeSet<String>,
    /// The problem.
    pub message: String,
    /// The operator's next step.
    pub remedy: String,
    /// For a failure of real work: the store's trouble in a few words, or the kind.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub cause: String,
}

/// A node or an address that was asked for its report in vain.
#[derive(Debug)]
pub struct Silence {
    /// The node's name, or the address.
    pub name: String,
    /// Why there is no report.
    pub problem: String,
    /// The operator's next step.
    pub remedy: String,
}

impl Silence {
    /// A member that is up, but has not answered another.
    #[must_use]
    pub fn of_member(name: String) -> Self {
        let remedy = "look for a stall in its log, or ask its own admin API".to_owned();
        Self { name, problem: "it has not answered in time".to_owned(), remedy }
    }
}

/// Collects findings, and merges those that several nodes report alike.
#[derive(Default)]
struct Findings(BTreeMap<Finding, BTreeSet<String>>);

/// Adds findings about one hub or node.
struct ScopedFindings<'a> {
    findings: &'a mut Findings,
    hub: Option<&'a str>,
    node: Option<&'a str>,
    /// The nodes that the findings concern, if not `node`.
    others: BTreeSet<String>,
}

impl Findings {
    fn about<'a>(&'a mut self, hub: Option<&'a str>, node: Option<&'a str>) -> ScopedFindings<'a> {
        ScopedFindings { findings: self, hub, node, others: BTreeSet::new() }
    }

    /// The findings, the gravest first. Within a level, those that are often mere consequences come last.
    fn sorted(self) -> Vec<Finding> {
        let mut findings = Vec::from_iter(self.0.into_iter().map(|(finding, nodes)| Finding { nodes, ..finding }));
        let consequences = ["alarms_overdue", "calls_failing", "children_down", "messages_unsent"];
        findings.sort_by_key(|finding| (finding.level, consequences.contains(&finding.check.as_str())));
        findings
    }
}

impl ScopedFindings<'_> {
    /// The same scope, for findings that its node reports about other nodes.
    fn concerning(&mut self, others: impl IntoIterator<Item = impl AsRef<str>>) -> ScopedFindings<'_> {
        let others = others.into_iter().map(|name| name.as_ref().to_owned()).collect();
        ScopedFindings { findings: self.findings, hub: self.hub, node: self.node, others }
    }

    fn add(&mut self, level: Level, check: &'static str, message: impl Into<String>, remedy: impl Into<String>) {
        let mut symptom = Symptom::new(check, "", "", "");
        symptom.message = message.into();
        symptom.remedy = remedy.into();
        self.add_symptom(level, symptom);
    }

    fn add_symptom(&mut self, level: Level, Symptom { check, cause, message, remedy, .. }: Symptom) {
        let hub = self.hub.map(str::to_owned);
        let nodes = BTreeSet::new();
        let finding = Finding { level, check, hub, nodes, about: self.others.clone(), message, remedy, cause };
        // If several nodes have the same cause and remedy, the first one's message stands for all.
        let is_alike = |it: &Finding| {
            (&it.check, &it.hub, &it.cause, &it.remedy)
                == (&finding.check, &finding.hub, &finding.cause, &finding.remedy)
        };
        let nodes = match self.findings.0.iter_mut().find(|(it, _)| !it.cause.is_empty() && is_alike(it)) {
            Some((_, nodes)) => nodes,
            None => self.findings.0.entry(finding).or_default(),
        };
        nodes.extend(self.node.map(str::to_owned));
    }
}

/// Joins the first few names with commas, for use in a message. Any further names are only counted ("and 3 more").
pub fn list(names: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    const MAX_LISTED: usize = 8;

    let mut names = names.into_iter();
    let first = Vec::from_iter(names.by_ref().take(MAX_LISTED).map(|name| name.as_ref().to_owned())).join(", ");
    match names.count() {
        0 => first,
        more => format!("{first} and {more} more"),
    }
}
