//! The lookups of a part of the cluster that is at rest: `AGREE`, `TRUTH` and `REST`.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::registry::Placement;
use process_hub_core::spec::{Metadata, Role};

use crate::checks::check::{Check, Verdict};
use crate::checks::instances::Instances;

/// The lookups on nodes that serve and reach each other, after they have had time to come to rest.
#[derive(Clone, Debug, Default)]
pub struct Part {
    pub(crate) nodes: BTreeSet<NodeId>,
    pub(crate) children: BTreeMap<ChildId, Child>,
    pub(crate) knows_all: bool,
    has_one_active: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Child {
    lookups: BTreeMap<NodeId, Lookup>,
    metadata: BTreeMap<NodeId, Metadata>,
    copies: Option<RangeInclusive<usize>>,
    may_await_state: bool,
    has_waiting_messages: bool,
}

#[derive(Clone, Debug, Default, PartialEq)]
struct Lookup {
    start: Option<u64>,
    placements: Vec<Placement>,
}

impl Lookup {
    fn describe(&self) -> String {
        let on = self
            .placements
            .iter()
            .map(|copy| format!("{} ({:?}, token {})", copy.pid, copy.role, copy.token));
        let on = if self.placements.is_empty() {
            "no instance".to_owned()
        } else {
            Vec::from_iter(on).join(", ")
        };
        self.start
            .map_or_else(|| format!("no start and {on}"), |start| format!("start {start} and {on}"))
    }
}

impl Part {
    /// A part of these nodes, which list no child yet.
    #[must_use]
    pub fn new(nodes: impl IntoIterator<Item = NodeId>) -> Self {
        Self { nodes: nodes.into_iter().collect(), ..Self::default() }
    }

    /// Sets whether the part is the whole cluster or has its quorum, and so must know of every answered request.
    #[must_use]
    pub fn knows_all(self, knows_all: bool) -> Self {
        Self { knows_all, ..self }
    }

    /// Sets whether exactly one copy of each child is to be active.
    #[must_use]
    pub fn one_active(self, has_one_active: bool) -> Self {
        Self { has_one_active, ..self }
    }

    /// Adds the lookup of `child` on `node`: the declared start, if any, and the instances.
    pub fn lists(&mut self, node: &NodeId, child: &ChildId, start: Option<u64>, placements: &[Placement]) {
        let lookup = Lookup { start, placements: placements.to_vec() };
        self.children
            .entry(child.clone())
            .or_default()
            .lookups
            .insert(node.clone(), lookup);
    }

    /// Adds the metadata of `child` on `node`. A test that calls this does so for all nodes of the part.
    pub fn lists_metadata(&mut self, node: &NodeId, child: &ChildId, metadata: &Metadata) {
        self.children
            .entry(child.clone())
            .or_default()
            .metadata
            .insert(node.clone(), metadata.clone());
    }

    /// The metadata of a child on the first node.
    pub(crate) fn metadata(&self, child: &ChildId) -> Option<&Metadata> {
        self.children.get(child)?.metadata.get(self.nodes.first()?)
    }

    /// Reports that a node, also outside the part, still keeps messages for `child`. Those are not lost yet.
    pub(crate) fn keeps_messages_for(&mut self, child: &ChildId) {
        self.children.entry(child.clone()).or_default().has_waiting_messages = true;
    }

    pub(crate) fn has_waiting_messages(&self, child: &ChildId) -> bool {
        self.children.get(child).is_some_and(|child| child.has_waiting_messages)
    }

    /// Sets how many instances `child` must have if it is declared. The default is one.
    pub fn expects(&mut self, child: &ChildId, copies: RangeInclusive<usize>) {
        self.children.entry(child.clone()).or_default().copies = Some(copies);
    }

    /// Tells that a locked member may keep the state of `child`, which the member must not hand over before it has its
    /// quorum. While no instance serves, a successor may then stand by for that state.
    pub fn may_await_state(&mut self, child: &ChildId) {
        self.children.entry(child.clone()).or_default().may_await_state = true;
    }

    /// Judges one child, and returns the start that the part declares.
    pub(crate) fn judge(&self, id: &ChildId, instances: &Instances, verdict: &mut Verdict) -> Option<u64> {
        let child = self.children.get(id);
        let nothing = Lookup::default();
        let on = |node| child.and_then(|child| child.lookups.get(node)).unwrap_or(&nothing);
        let first = self.nodes.first()?;
        let lookup = on(first);
        for node in &self.nodes {
            let text = || format!("{first} lists {}, but {node} lists {}", lookup.describe(), on(node).describe());
            verdict.check(Check::Agree, on(node) == lookup, text);
            if let Some((one, other)) = self.metadata(id).zip(child.and_then(|child| child.metadata.get(node))) {
                verdict.check(Check::Agree, one == other, || format!("{first} has {one:?}, but {node} has {other:?}"));
            }
        }

        let awaits_state = child.is_some_and(|child| child.may_await_state) && lookup.placements.is_empty();
        for (pid, instance) in instances.running.iter().filter(|(pid, _)| self.nodes.contains(&pid.node)) {
            let listed = lookup.placements.iter().find(|copy| copy.pid == *pid);
            let listed = listed.map(|copy| (copy.role, copy.token.clone()));
            let is_true = (listed.is_some() || awaits_state)
                && listed == instance.serving_as
                && lookup.start == Some(instance.start);
            verdict.check(Check::Truth, is_true, || {
                let does = instance
                    .serving_as
                    .as_ref()
                    .map(|(role, token)| format!("serves ({role:?}, token {token})"));
                let start = instance.start;
                let does = does.unwrap_or_else(|| "handles no messages".to_owned());
                format!("{pid} of start {start} {does}, but {first} lists {}", lookup.describe())
            });
        }
        for Placement { pid, .. } in &lookup.placements {
            let runs = self.nodes.contains(&pid.node) && instances.running.contains_key(pid);
            verdict.check(Check::Truth, runs, || format!("{first} lists {pid}, which does not run within its reach"));
        }

        let copies = child.and_then(|child| child.copies.clone()).unwrap_or(1..=1);
        let copies = if lookup.start.is_some() { copies } else { 0..=0 };
        verdict.check(Check::Rest, copies.contains(&lookup.placements.len()), || {
            format!(
                "{first} lists {}, but {} to {} instances should run",
                lookup.describe(),
                copies.start(),
                copies.end()
            )
        });
        if self.has_one_active && !lookup.placements.is_empty() {
            let active = lookup.placements.iter().filter(|copy| copy.role == Role::Active).count();
            verdict.check(Check::Rest, active == 1, || format!("{active} copies are active: {}", lookup.describe()));
        }
        lookup.start
    }
}
