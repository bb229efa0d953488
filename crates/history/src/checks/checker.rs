//! Passes each event of a history to the checks of its child.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::id::{ChildId, NodeId, Pid};
use process_hub_core::spec::Role;

use crate::checks::calls::Calls;
use crate::checks::check::{Check, Verdict, Violation};
use crate::checks::event::Event;
use crate::checks::instances::Instances;
use crate::checks::mail::Mail;
use crate::checks::metadata::Changes;
use crate::checks::monitors::Monitors;
use crate::checks::rest::Part;
use crate::checks::starts::Starts;
use crate::checks::states::States;

/// Judges the history of one hub while the history is recorded. Its memory grows with the starts and messages.
#[derive(Debug)]
pub struct Checker {
    verdict: Verdict,
    children: BTreeMap<ChildId, Child>,
    /// The nodes on which no instance may begin or end.
    nodes_at_rest: BTreeSet<NodeId>,
    /// Whether a node has crashed or a link has broken.
    may_lose_frames: bool,
}

#[derive(Debug, Default)]
struct Child {
    starts: Starts,
    instances: Instances,
    states: States,
    calls: Calls,
    mail: Mail,
    changes: Changes,
    monitors: Monitors,
    /// The last start that a node has listed or run.
    last_seen_start: Option<u64>,
}

impl Child {
    fn saw_start(&mut self, start: u64) {
        self.states.saw_start(start);
        if self.last_seen_start.replace(start) != Some(start) {
            self.calls.saw_start(start);
        }
    }

    fn record(&mut self, event: Event<'_>, verdict: &mut Verdict) {
        let Self { starts, instances, states, calls, monitors, .. } = self;
        match event {
            Event::Start { start } => starts.requested(start),
            Event::Started { node, start, outcome } => starts.answered(node, start, outcome, verdict),
            Event::Stop { node, request } => starts.stop_requested(node, Some(request)),
            Event::Finished { node } => starts.stop_requested(node, None),
            Event::Stopped { node, request, outcome } => {
                if let Some(start) = starts.stop_answered(node, request, outcome) {
                    instances.stopped(start, verdict);
                }
            }
            Event::Send { node, operation } => calls.sent(node, operation, verdict.span, starts),
            Event::Replied { operation, to } => calls.replied(operation, to, verdict),
            Event::Failed { operation, may_have_been_handled } => {
                calls.failed(operation, may_have_been_handled, starts, verdict);
            }
            Event::ListedMetadata { node, metadata } => self.changes.listed_metadata(node, metadata),
            Event::Change { node, request, change } => self.changes.requested(node, request, change),
            Event::Changed { node, request, outcome } => self.changes.answered(node, request, outcome),
            Event::Listed { node, start } => {
                self.changes.listed(node, start);
                starts.listed(node, start, verdict);
                monitors.listed(node, start);
                if let Some(start) = start {
                    self.saw_start(start);
                }
            }
            Event::Began { instance, start } => {
                starts.began(instance, start, verdict);
                instances.began(instance, start, starts, verdict);
                self.saw_start(start);
            }
            Event::Granted { token } => instances.granted(token, verdict),
            Event::Serves { instance, role, token } => {
                monitors.serves(instance);
                let Some(start) = instances.serves(instance, (role, token), starts, verdict) else { return };
                starts.served(start);
                if role == Role::Active {
                    states.serves(instance, start, starts.is_certainly_declared(start), verdict);
                }
            }
            // Only `mail` reads these.
            Event::Awaited { .. }
            | Event::Accepted { .. }
            | Event::Delivered { .. }
            | Event::Overflowed { .. }
            | Event::Dropped { .. }
            | Event::Packed { .. }
            | Event::Unpacked { .. } => {}
            Event::Frozen { instance } => instances.frozen(instance),
            Event::Monitor { node, request, instance } => monitors.opened(node, request, Some(instance)),
            Event::Watch { node, request } => monitors.opened(node, request, None),
            Event::Observed { instance, event, order } => monitors.observed(instance, event, order),
            Event::Reported { node, request, reason } => monitors.answered((node, request), reason, instances, verdict),
            Event::Handled { instance, operation } => {
                calls.handled(instance, operation, verdict);
                states.handled(instance, operation);
            }
            Event::Adopted { instance, state } => states.adopted_or_merged(instance, None, state, calls, verdict),
            Event::Merged { instance, from, state } => {
                states.adopted_or_merged(instance, Some(from), state, calls, verdict)
            }
            Event::Ended { instance, by_itself } => {
                instances.running.remove(instance);
                states.ended(instance, by_itself);
            }
        }
    }
}

impl Checker {
    /// A checker with an empty history, which makes these checks.
    #[must_use]
    pub fn new(checks: impl IntoIterator<Item = Check>) -> Self {
        let mut verdict = Verdict::default();
        verdict.enabled.extend(checks);
        Self {
            verdict,
            children: BTreeMap::new(),
            nodes_at_rest: BTreeSet::new(),
            may_lose_frames: false,
        }
    }

    /// Turns all other checks off. A script calls this before it breaks their premises.
    pub fn keep_only(&mut self, checks: &[Check]) {
        self.verdict.enabled.retain(|check| checks.contains(check));
    }

    /// The cluster has recovered from all faults, and keeps the premises of `checks` again. Those among them that judge
    /// messages are on for each message that is sent from now on, until [`Checker::keep_only`] turns them off.
    pub fn begin_calm_span(&mut self, checks: &[Check]) {
        let of_messages = Check::OF_MESSAGES.into_iter().filter(|check| checks.contains(check));
        self.verdict.begin_span(of_messages);
        self.may_lose_frames = false;
    }

    /// Adds an event of `child` to the history.
    ///
    /// # Errors
    /// If the event breaks a promise. The event is recorded all the same.
    pub fn record(&mut self, child: &ChildId, event: Event<'_>) -> Result<(), Violation> {
        let known = self.children.entry(child.clone()).or_default();
        known.record(event, &mut self.verdict);

        let has_taker = |operation| known.calls.has_taker(operation, &known.starts);
        known.mail.record(event, self.may_lose_frames, has_taker, &mut self.verdict);
        if let Event::Began { instance, .. } | Event::Ended { instance, .. } = event {
            self.changed(instance);
        }

        self.verdict.take_failure(child)
    }

    fn changed(&mut self, instance: &Pid) {
        if self.nodes_at_rest.contains(&instance.node) {
            self.verdict
                .check(Check::Rest, false, || format!("{instance} begins or ends in a cluster at rest"));
        }
    }

    /// The process of a node has ended, and its instances with it. `has_crashed` is false after an orderly leave.
    pub fn process_ended(&mut self, node: &NodeId, has_crashed: bool) {
        for child in self.children.values_mut() {
            child.starts.process_ended(node);
            child.changes.listed(node, None);
            child.instances.process_ended(node);
            child.monitors.process_ended(node);
            child.states.process_ended(node, has_crashed);

            if has_crashed {
                child.mail.node_crashed();
            }
        }
        self.may_lose_frames |= has_crashed;
    }

    /// A link between two nodes has broken. From now on, [`Check::Counted`] judges only casts that reach a mailbox.
    pub fn link_broke(&mut self) {
        self.may_lose_frames = true;
        for child in self.children.values_mut() {
            child.mail.link_broke();
        }
    }

    /// Judges a part of the cluster that should be at rest. This adds nothing to the history, so a test can repeat the
    /// call until it succeeds or the time is up.
    ///
    /// # Errors
    /// The first promise that the part breaks.
    pub fn judge(&mut self, part: &Part) -> Result<(), Violation> {
        let ids = BTreeSet::from_iter(part.children.keys().chain(self.children.keys()));
        let unknown = Child::default();
        for id in ids {
            let child = self.children.get(id).unwrap_or(&unknown);
            let listed = part.judge(id, &child.instances, &mut self.verdict);
            for node in &part.nodes {
                child.starts.check_at_rest(node, listed, part.knows_all, &mut self.verdict);
            }

            if let Some((start, metadata)) = listed.zip(part.metadata(id))
                && part.knows_all
            {
                child.changes.check_at_rest(start, metadata, &mut self.verdict);
            }

            if !part.has_waiting_messages(id) {
                child.mail.check_at_rest(&child.calls, &child.starts, &mut self.verdict);
            }
            child.calls.check_at_rest(&child.starts, &mut self.verdict);
            child
                .monitors
                .check_at_rest(&part.nodes, listed.is_some(), &child.instances, &mut self.verdict);
            self.verdict.take_failure(id)?;
        }

        Ok(())
    }

    /// The part is at rest and has no request left. Until [`Checker::wake`], no instance may begin or end there.
    pub fn rest(&mut self, part: &Part) {
        for node in &part.nodes {
            for child in self.children.values_mut() {
                child.starts.requests_ended(node);
            }
            self.nodes_at_rest.insert(node.clone());
        }
    }

    /// The test goes on with requests or faults.
    pub fn wake(&mut self) {
        self.nodes_at_rest.clear();
    }

    /// How many cases this check has judged. Zero means that the history has not tested its promise.
    #[must_use]
    pub fn judged(&self, check: Check) -> u64 {
        self.verdict.judged.get(&check).copied().unwrap_or(0)
    }
}
