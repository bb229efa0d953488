//! Edits to a run: grouping, removing and merging decisions, and moving them to another node.

use std::collections::BTreeSet;

use process_hub_core::hashing::stable_hash;

use crate::base::HostId;
use crate::base::names::node_name;
use crate::plan::decisions::Decisions;
use crate::world::act::{Act, Decision, Declared};

/// How events are grouped for removal.
#[derive(Clone, Copy, Debug)]
pub(super) enum Grouping {
    /// By type: all cuts, all pauses, all starts.
    ByType,
    /// By time: all events in one sixteenth of the run.
    ByTime,
    /// By type and by the hosts involved.
    ByTypeAndHosts,
    /// By the fault that caused them.
    ByFault,
    /// No grouping: each event alone.
    Ungrouped,
}

impl Grouping {
    /// The group key of the decision at index `at`, or `None` if this grouping never removes it.
    pub(super) fn decision_key(self, run: &Decisions, at: usize) -> Option<(u8, u64, u64)> {
        let Decision { fault, act, .. } = &run.decisions[at];
        let there = || act.hosts().iter().fold(0, |place, host| place * 100 + *host as u64 + 1);
        match self {
            _ if is_heal(act) => None,
            Grouping::ByType => Some((type_key(run, at)?, 0, 0)),
            Grouping::ByTime => {
                let length = run.setup.faults_until.max(run.decisions.last().map_or(0, |last| last.at));
                type_key(run, at).map(|_| (0, run.decisions[at].at * 16 / (length + 1), 0))
            }
            Grouping::ByTypeAndHosts => Some((type_key(run, at)?, there(), 0)),
            Grouping::ByFault => Some((0, u64::from(*fault), 0)),
            Grouping::Ungrouped => Some((0, at as u64, 0)),
        }
    }

    /// The key of the group that the quirk at index `at` belongs to.
    pub(super) fn quirk_key(self, run: &Decisions, at: usize) -> (u8, u64, u64) {
        let quirk = &run.quirks[at];
        let kind = 100 + quirk.what as u8;
        let host = quirk.host as u64;
        match self {
            Grouping::ByType | Grouping::ByTime => (kind, 0, 0),
            Grouping::ByTypeAndHosts => (kind, host, 0),
            Grouping::ByFault => (kind, host, stable_hash(quirk.of.as_bytes())),
            Grouping::Ungrouped => (kind, at as u64, 0),
        }
    }
}

pub(super) fn is_heal(act: &Act) -> bool {
    matches!(act, Act::Heal { .. })
}

/// The children that a request names.
pub(super) fn children(act: &Act) -> Vec<usize> {
    match act {
        Act::Start { children, .. } => children.iter().map(|declared| declared.child).collect(),
        Act::GetOrStart { declared, .. } => vec![declared.child],
        Act::Cancel { child, .. } | Act::Burst { child, .. } | Act::Metadata { child, .. } => vec![*child],
        Act::Stop { children, .. } => children.clone(),
        Act::Call { child, .. } | Act::Cast { child, .. } | Act::Migrate { child, .. } | Act::Explain { child, .. } => {
            vec![*child]
        }
        _ => Vec::new(),
    }
}

/// Removes the children that `keep` rejects from a request. Returns false if the request is left with none.
pub(super) fn keep_children(act: &mut Act, keep: impl Fn(usize) -> bool) -> bool {
    match act {
        Act::Start { children, .. } => {
            children.retain(|declared| keep(declared.child));
            !children.is_empty()
        }
        Act::GetOrStart { declared, .. } => keep(declared.child),
        Act::Cancel { child, .. } | Act::Burst { child, .. } | Act::Metadata { child, .. } => keep(*child),
        Act::Stop { children, .. } => {
            children.retain(|child| keep(*child));
            !children.is_empty()
        }
        Act::Call { child, .. } | Act::Cast { child, .. } | Act::Migrate { child, .. } | Act::Explain { child, .. } => {
            keep(*child)
        }
        _ => true,
    }
}

/// Removes the children in `out` from all decisions and recorded random faults (quirks).
pub(super) fn without_children(run: &mut Decisions, out: &BTreeSet<usize>) {
    run.decisions
        .retain_mut(|decision| keep_children(&mut decision.act, |child| !out.contains(&child)));
    let names: BTreeSet<String> = out.iter().map(|child| format!("c{child}")).collect();
    run.quirks.retain(|quirk| !names.contains(quirk.of.as_str()));
}

/// Removes a host from all decisions and recorded random faults (quirks).
pub(super) fn without_host(run: &mut Decisions, host: HostId) {
    for decision in &mut run.decisions {
        match &mut decision.act {
            Act::Heal { core: survivors, crashed, silenced } => {
                for hosts in [survivors, crashed, silenced] {
                    hosts.retain(|other| *other != host);
                }
            }
            Act::RollOut { order, .. } => order.retain(|other| *other != host),
            _ => {}
        }
    }

    run.decisions
        .retain(|decision| is_heal(&decision.act) || !decision.act.hosts().contains(&host));
    run.quirks
        .retain(|quirk| quirk.host != host && quirk.of != node_name(host).as_str());
}

/// The type of a decision, for grouping. `None` for a node's first boot.
fn type_key(run: &Decisions, at: usize) -> Option<u8> {
    let act = &run.decisions[at].act;
    let boots = |other: &Decision, of| matches!(other.act, Act::Boot { host, .. } if host == of);
    Some(match *act {
        Act::Boot { host, .. } if !run.decisions[..at].iter().any(|other| boots(other, host)) => return None,
        Act::Reconfigure
        | Act::RollOut { .. }
        | Act::Boot { .. }
        | Act::Crash { .. }
        | Act::Skew { .. }
        | Act::Retype { .. }
        | Act::Wish { .. }
        | Act::Set { .. }
        | Act::Upgrade { .. }
        | Act::Leave { .. }
        | Act::TryLeave { .. }
        | Act::KillLeaver { .. } => 0,
        Act::Pause { .. } => 1,
        Act::Cut { .. } | Act::Uncut { .. } => 2,
        Act::SlowLink { .. } => 3,
        Act::SlowNode { .. } => 4,
        Act::Disconnect { .. } => 5,
        Act::Congest { .. } => 6,
        Act::Save { .. } => 7,
        Act::Start { .. } | Act::GetOrStart { .. } | Act::Cancel { .. } => 8,
        Act::Stop { .. } => 9,
        Act::Call { .. } | Act::Cast { .. } | Act::Burst { .. } => 10,
        Act::Explain { .. } | Act::Plan { .. } | Act::Metadata { .. } => 11,
        Act::Migrate { .. } => 12,
        _ => 13,
    })
}

/// Whether two decisions may undo each other: they are about the same hosts, or the same child.
pub(super) fn may_cancel_out(one: &Act, other: &Act) -> bool {
    let named = children(one);
    let hosts = one.hosts();
    !is_heal(one)
        && !is_heal(other)
        && (children(other).iter().any(|child| named.contains(child))
            || other.hosts().iter().any(|host| hosts.contains(host)))
}

/// Merges decision `other` into the earlier decision `one`, if both are pauses, starts or stops on the same host.
pub(super) fn join(run: &mut Decisions, one: usize, other: usize) {
    let later = run.decisions[other].clone();
    let first = &mut run.decisions[one];
    let at = first.at;
    let joined = match (&mut first.act, later.act) {
        (Act::Pause { host, span }, Act::Pause { host: there, span: more }) if *host == there => {
            *span = (*span).max(later.at - at + more);
            true
        }
        (Act::Start { host, children, .. }, Act::Start { host: there, children: more, .. }) if *host == there => {
            let new = |declared: &Declared| more.iter().all(|other| other.child != declared.child);
            children.retain(new);
            children.extend(more);
            true
        }
        (Act::Stop { host, children, .. }, Act::Stop { host: there, children: more, .. }) if *host == there => {
            children.retain(|child| !more.contains(child));
            children.extend(more);
            true
        }
        _ => false,
    };

    if joined {
        run.decisions.remove(other);
    }
}

/// Redirects the requests about children from host `from` to host `to`.
pub(super) fn redirect_requests(run: &mut Decisions, from: HostId, to: HostId) {
    for decision in &mut run.decisions {
        if !children(&decision.act).is_empty()
            && let Some(host) = decision.act.hosts_mut().into_iter().next()
            && *host == from
        {
            *host = to;
        }
    }
}

/// Removes the hosts that no decision mentions, and renumbers the others.
pub(super) fn remove_unused_hosts(run: &mut Decisions) {
    let named: BTreeSet<HostId> = run.decisions.iter().flat_map(|decision| decision.act.hosts()).collect();
    let place = |host: HostId| named.iter().position(|other| *other == host);
    for decision in &mut run.decisions {
        for host in decision.act.hosts_mut() {
            *host = place(*host).unwrap_or(0);
        }
    }

    run.quirks.retain(|quirk| named.contains(&quirk.host));
    for quirk in &mut run.quirks {
        quirk.host = place(quirk.host).unwrap_or(0);
        let of = named.iter().find(|host| node_name(**host).as_str() == quirk.of);
        if let Some(now) = of.and_then(|host| place(*host)) {
            quirk.of = node_name(now).as_str().into();
        }
    }

    let setup = &mut run.setup;
    setup.clocks = named.iter().filter_map(|host| setup.clocks.get(*host).copied()).collect();
    setup.nodes = named.len();
    setup.seeds = setup.seeds.min(setup.nodes);

    let pairs = setup.aliases.iter();
    setup.aliases = pairs.filter_map(|(one, other)| Some((place(*one)?, place(*other)?))).collect();
    setup.insider = setup.insider.and_then(place);
}
