//! Queries of a history about successors, and about the nodes on which they fail.

use std::time::Duration;

use super::history::*;
use super::pauses::Pause;

/// How long a node may back off after a failed move.
pub(super) const BACK_OFF: Duration = Duration::from_secs(30);
/// A node takes a successor that needs this long for a sign of trouble.
const SLOW_SUCCESSOR: Duration = Duration::from_millis(4_500);
/// A node may be a member of one hub for this long before its first probe.
pub(super) const BOOT: Duration = Duration::from_secs(3);
/// "About a minute."
const RECOVERY: Duration = Duration::from_secs(70);

impl Outage {
    /// When the outage must have left no trace.
    #[must_use]
    pub fn recovery_deadline(&self) -> Time {
        self.calm_since + RECOVERY
    }
}

impl Instance {
    /// Until the instance serves, or has given up.
    pub(super) fn starting(&self) -> Span {
        let to = self.serves_since.or(self.end.map(|(at, _)| at));
        Span { from: self.lifetime.from, to: to.unwrap_or(Time::MAX) }
    }
}

impl Node {
    pub(super) fn joined_at(&self) -> Time {
        self.probes.first().map_or(Time::ZERO, |it| it.at)
    }

    /// Whether the node is a member that neither leaves nor drains during `span`.
    pub(super) fn is_open(&self, span: Span) -> bool {
        let leaves = self.leave.as_ref().is_some_and(|it| it.span.from <= span.to);
        self.joined_at() <= span.from && !leaves && !self.drains.iter().any(|it| it.overlaps(span))
    }

    /// Whether the node is open for the whole of `span`, or away for the whole of it.
    pub(super) fn is_unchanged(&self, span: Span) -> bool {
        let has_left = self.leave.as_ref().is_some_and(|it| it.span.to < span.from);
        self.is_open(span) || has_left || span.to + BOOT < self.joined_at()
    }

    /// The times in which the node's probes of a hub have this result.
    pub(super) fn spans(&self, hub: usize, readiness: Readiness) -> Vec<Span> {
        let probes = Vec::from_iter(self.probes.iter().filter(|it| it.hub == hub));
        let ends = probes.iter().skip(1).map(|it| it.at).chain([Time::MAX]);
        let alike = probes.iter().zip(ends).filter(|(it, _)| it.readiness == readiness);
        alike.map(|(it, to)| Span { from: it.at, to }).collect()
    }
}

impl History {
    /// The instance that a new instance of the child continues at `at`. A start or a restart has none.
    #[must_use]
    pub fn predecessor(&self, child: usize, at: Time) -> Option<usize> {
        let served = self
            .instances_of(child)
            .filter(|(_, it)| it.serves_since.is_some_and(|since| since <= at));
        let (number, last) = served.max_by_key(|(_, it)| it.serves_since)?;

        let has_ended = last.end.is_some_and(|(then, end)| end.is_own() && then <= at);
        let since = Span { from: last.lifetime.from, to: at };
        let is_removed = self.removals.iter().any(|(it, span)| *it == child && span.overlaps(since));
        (!has_ended && !is_removed).then_some(number)
    }

    /// Whether the instance was a successor in a move that was aborted, while the child's state lived on.
    pub(super) fn is_abandoned(&self, instance: &Instance) -> bool {
        let is_move = self.children[instance.child].hands_over && !self.is_partitioned(instance.starting());
        if instance.serves_since.is_some() || !is_move {
            return false;
        }

        let predecessor = self.predecessor(instance.child, instance.starting().to);
        predecessor.map(|it| &self.instances[it]).is_some_and(|it| {
            let has_served_on = it.end.is_none_or(|(_, end)| end.is_own());
            has_served_on || !self.has_lost_state(it)
        })
    }

    /// Whether an outage, or the back-off after it, overlaps `span`.
    pub(super) fn is_in_outage(&self, span: Span) -> bool {
        let outage = self.outage.as_ref().map(|it| it.span);
        outage.is_some_and(|it| Span { to: it.to.saturating_add(BACK_OFF), ..it }.overlaps(span))
    }

    pub(super) fn is_same_kind(&self, one: usize, other: usize) -> bool {
        let kind = |child: usize| (self.children[child].hub, self.children[child].kind);
        kind(one) == kind(other)
    }

    /// The children whose successors from other nodes have failed on `node` before `until`, each with the time.
    pub(super) fn failures(&self, node: usize, until: Time) -> Vec<(usize, Time)> {
        let failed = self.callbacks.iter().filter(|it| self.is_failed_move(it, node, until));
        failed.map(|it| (self.instances[it.instance].child, it.span.to)).collect()
    }

    /// Whether this callback of a successor from another node has failed on `node` before `until`.
    pub(super) fn is_failed_move(&self, callback: &Callback, node: usize, until: Time) -> bool {
        let instance = &self.instances[callback.instance];
        let has_failed = callback.has_failed && callback.span.to <= until;
        if !has_failed || instance.node != node || instance.serves_since.is_some() {
            return false;
        }

        let predecessor = self.predecessor(instance.child, callback.span.to);
        predecessor.is_some_and(|it| self.instances[it].node != node)
    }

    /// Whether the instance continues one that served. A child without handover that has only been starting since is
    /// like a new one.
    pub(super) fn comes_from_service(&self, instance: &Instance) -> bool {
        self.predecessor(instance.child, instance.lifetime.from)
            .is_some_and(|predecessor| {
                let is_between =
                    |number: usize, it: &Instance| number > predecessor && it.lifetime.from < instance.lifetime.from;
                let mut others = self.instances_of(instance.child).filter(|(number, it)| is_between(*number, it));
                self.children[instance.child].hands_over || others.all(|(_, it)| it.node == instance.node)
            })
    }

    /// Whether a callback of the successor has failed by `at`, or has taken too long by then.
    pub(super) fn is_in_trouble(&self, instance: &Instance, at: Time) -> bool {
        let so_far = Span { from: Time::ZERO, to: at };
        self.callbacks_of(instance.child).any(|(_, it)| {
            let is_slow = it.occasion != Occasion::Stop && it.span.within(so_far) > SLOW_SUCCESSOR + NEWS;
            let is_its_own = std::ptr::eq(&self.instances[it.instance], instance);
            is_its_own && (is_slow || it.has_failed && it.span.to <= at)
        })
    }

    /// Whether the child's state waits at `at`, while a slow successor makes a node refuse the child's kind.
    pub(super) fn is_behind_slow_successor(&self, child: usize, at: Time) -> bool {
        let is_slow = |it: &Instance| {
            let starting = it.starting();
            starting.contains(at) && starting.from + SLOW_SUCCESSOR <= at && self.comes_from_service(it)
        };
        let mut others = self
            .instances
            .iter()
            .filter(|it| it.child != child && self.is_same_kind(it.child, child));
        let waits = |pause: Pause| pause.span.contains(at) && !self.has_way_back(pause);
        others.any(is_slow) && self.pauses(child).into_iter().any(waits)
    }

    /// Whether the instance has failed on the node that holds the child's state, so that the child had nowhere to go.
    pub(super) fn has_failed_at_home(&self, instance: &Instance) -> bool {
        let failed_at = instance.starting().to;
        self.predecessor(instance.child, failed_at).is_some_and(|predecessor| {
            // Once the old node has left, the successor's node holds the state.
            let old_node = self.instances[predecessor].node;
            let has_left = self.nodes[old_node].leave.as_ref().is_some_and(|it| it.span.to <= failed_at);
            old_node == instance.node || has_left
        })
    }

    /// Whether the instance was slow to start, or an earlier one of its child has never served on the same node.
    pub(super) fn has_had_trouble(&self, instance: &Instance) -> bool {
        let is_earlier = |it: &Instance| it.node == instance.node && it.lifetime.from < instance.lifetime.from;
        let has_failed = self
            .instances_of(instance.child)
            .any(|(_, it)| is_earlier(it) && it.serves_since.is_none());
        has_failed || instance.starting().length() >= SLOW_SUCCESSOR
    }

    /// Whether a child of the same kind as `like` has begun to serve on `node` during `span`.
    pub(super) fn has_proof(&self, node: usize, like: usize, span: Span) -> bool {
        let mut alike = self
            .instances
            .iter()
            .filter(|it| it.node == node && self.is_same_kind(it.child, like));
        alike.any(|it| it.serves_since.is_some_and(|at| span.contains(at)))
    }

    /// Whether consistent hashing gives the child to `node` for the whole of `span`.
    pub(super) fn is_due(&self, child: usize, node: usize, span: Span) -> bool {
        let node = &self.nodes[node];
        let is_open = node.is_open(Span { from: span.from.max(node.joined_at()), to: span.to + NEWS });
        self.children[child].home == node.name && is_open && !self.may_be_removed(child, span.widened(NEWS))
    }

    /// The result of the node's last probe of the child's hub.
    pub(super) fn readiness(&self, node: usize, child: usize, at: Time) -> Readiness {
        let mut probes = self.nodes[node].probes.iter();
        let last = probes.rfind(|it| it.hub == self.children[child].hub && it.at <= at);
        last.map_or(Readiness::Absent, |it| it.readiness)
    }
}
