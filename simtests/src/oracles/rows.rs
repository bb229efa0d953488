//! Checks on the contents of registries and views (each node's list of members): invariants NEWEST, OWNROWS, INVIEW,
//! MIR and CFG of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Packet, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{ChildId, Member, NodeId, Pid};
use process_hub_core::internals::{Batch, HubMessage, Message, RowState};
use process_hub_core::registry::Lookup;
use process_hub_core::steering::Steer;

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// NEWEST: while a node's view is unchanged, its registry never replaces a child's instance on a member with an older
/// instance. Until the node restarts, the cluster size that its hub assumes shrinks only on an operator's request, or
/// after a node has left.
#[derive(Debug, Default)]
pub(super) struct Monotonic {
    newest: BTreeMap<HostId, BTreeMap<(ChildId, NodeId), Pid>>,
    sizes: BTreeMap<HostId, u32>,
    /// Whether an operator has reset the cluster size, made the hub forget a node, or made a node leave.
    may_shrink: bool,
    views: BTreeMap<HostId, u64>,
}

impl Oracle for Monotonic {
    fn id(&self) -> &'static str {
        "NEWEST"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::VIEW | kind::ROW | kind::REQUEST
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } => {
                self.newest.remove(&host);
                self.sizes.remove(&host);
            }
            Seen::Input { input: Input::Request { request, .. }, .. } => {
                self.may_shrink |= matches!(
                    request,
                    Request::ResetClusterSize { .. }
                        | Request::Steer { act: Steer::Forget { .. }, .. }
                        | Request::Leave { .. }
                        | Request::TryLeave { .. }
                        | Request::LeaveHub { .. }
                );
            }
            Seen::Size { host, size } => {
                let before = self.sizes.insert(host, size).unwrap_or_default();
                verdict.count_check();

                // The size may also shrink if a malicious member (`insider`) can forge a reset, or if the settings have
                // changed (`has_switched_settings`), because a new partition strategy starts with its own size.
                if size < before && !self.may_shrink && !truth.has_switched_settings && truth.insider.is_none() {
                    let text = format!("it took the cluster to be of {before} nodes, now of {size}");
                    verdict.fails(Some(host), None, text);
                }
            }
            Seen::View { host, hash, .. } => {
                let before = self.views.insert(host, hash);
                if before != Some(hash) {
                    self.newest.remove(&host);
                }
            }
            Seen::Row { host, id, lookup: Some(row), .. } => {
                let newest = self.newest.entry(host).or_default();
                for placement in row.placements.iter().filter(|place| truth.is_honest(&place.pid)) {
                    let pid = &placement.pid;
                    let entry = newest.entry((id.clone(), pid.node.clone())).or_insert_with(|| pid.clone());
                    let older = (pid.boot, pid.sequence) < (entry.boot, entry.sequence);
                    let known = entry.clone();
                    verdict.check(!older, host, id, || format!("row {pid} after {known} in the same view"));
                    *entry = pid.clone();
                }
            }
            _ => {}
        }
    }
}

/// OWNROWS: only a node itself reports that it runs a child, and only for instances that it really started.
#[derive(Debug, Default)]
pub(super) struct OwnRows {
    relayed: BTreeMap<HostId, BTreeSet<Member>>,
    /// The children whose start a host has refused. Such a start has a row, but no instance.
    refused_starts: BTreeSet<(HostId, ChildId)>,
}

impl OwnRows {
    fn sent(&self, host: HostId, batch: &Batch, truth: &Truth, verdict: &mut Verdict<'_>) {
        for row in &batch.rows {
            let key = (host, truth.hosts[host].incarnation, row.sequence);
            let instance = truth
                .instances
                .get(&key)
                .map(|instance| &instance.id)
                .or_else(|| truth.altering.get(&key));

            // A row without a fencing token means that the child waits to be restarted. Such a row is valid only if the
            // child's last instance on this node exited without being ordered to stop.
            let restarts = || {
                let mut earlier = truth.instances.range((key.0, key.1, 0)..key).map(|(_, instance)| instance);
                earlier
                    .rfind(|one| one.id == row.id)
                    .is_some_and(|last| last.gone_at.is_some() && last.stop_reason.is_none())
            };

            let real = if (row.state, row.token) == (RowState::Starting, 0) {
                restarts()
            } else if row.is_deposit {
                // A deposit needs no instance, and its row must not claim one that works.
                matches!(row.state, RowState::Standby | RowState::Kept) || instance == Some(&row.id)
            } else {
                instance == Some(&row.id)
            };
            let is_refused = row.state == RowState::Starting && self.refused_starts.contains(&(host, row.id.clone()));
            verdict.check(real || is_refused, host, &row.id, || {
                format!("it tells of its instance {}, which never was", row.sequence)
            });
        }
    }
}

impl Oracle for OwnRows {
    fn id(&self) -> &'static str {
        "OWNROWS"
    }

    fn wants(&self) -> u32 {
        kind::MESSAGE | kind::SENT | kind::ROW | kind::HOOK | kind::BOOTED
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Input { host, input: Input::Message { from, message: Packet(Message::Relay { .. }) } } => {
                self.relayed.entry(host).or_default().insert(from.clone());
            }
            Seen::Effect {
                host,
                effect: Effect::Hook { event: HookEvent::ChildStartFailed { id, reason }, .. },
            } if reason.to_string().contains("takes no child of the kind") => {
                self.refused_starts.insert((host, id.clone()));
            }
            Seen::Booted { host, .. } => self.refused_starts.retain(|(at, _)| *at != host),
            Seen::Effect { host, effect: Effect::Send { message: Packet(message), .. } } => match message {
                Message::Hub { body, .. } | Message::Relay { body, .. } => {
                    if let HubMessage::Batch { batch, .. } = body {
                        self.sent(host, batch, truth, verdict);
                    }
                }
                Message::Relayed { origin, .. } => {
                    verdict.count_check();
                    if !self.relayed.get(&host).is_some_and(|asked| asked.contains(origin)) {
                        verdict.fails(Some(host), None, format!("it relays for {origin}, who never asked"));
                    }
                }
                _ => {}
            },
            Seen::Row { host, id, lookup: Some(row), .. } if !truth.insider_impersonates || truth.insider.is_none() => {
                for placement in row.placements.iter().filter(|place| truth.is_honest(&place.pid)) {
                    let pid = &placement.pid;
                    let instance = truth.pids.get(pid).and_then(|key| truth.instances.get(key));
                    let real = instance.is_some_and(|instance| instance.id == *id);
                    verdict.check(real, host, id, || format!("it places the child at {pid}, which never was"));
                }
            }
            _ => {}
        }
    }
}

/// INVIEW: a lookup never answers with an instance on a member that is not in the local view.
#[derive(Debug)]
pub(super) struct NoPhantom;

impl Oracle for NoPhantom {
    fn id(&self) -> &'static str {
        "INVIEW"
    }

    fn wants(&self) -> u32 {
        kind::ROW
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Row { host, id, lookup: Some(row), .. } = *seen else { return };
        let view = &truth.hosts[host].view;
        for placement in row.placements.iter().filter(|place| truth.is_honest(&place.pid)) {
            let pid = &placement.pid;
            let inside = view.contains(&pid.member()) || is_process_in_view(truth, host, pid);
            verdict.check(inside, host, id, || format!("{pid} is shown, and its member is not in the view {view:?}"));
        }
    }
}

/// Whether the process that runs `pid` is in the view of `host`, under any boot number. A running node raises its boot
/// number if its peers know a higher one for its name, so the number in `pid` may be outdated.
fn is_process_in_view(truth: &Truth, host: HostId, pid: &Pid) -> bool {
    let Some((there, incarnation, _)) = truth.pids.get(pid) else { return false };
    truth.hosts[host]
        .view
        .iter()
        .any(|member| truth.members.get(member) == Some(&(*there, *incarnation)))
}

/// MIR: a copy of the registry that is updated only from the changes that the node reports equals the real registry.
#[derive(Debug, Default)]
pub(super) struct Mirror {
    hosts: BTreeMap<HostId, BTreeMap<ChildId, Lookup>>,
}

impl Oracle for Mirror {
    fn id(&self) -> &'static str {
        "MIR"
    }

    fn wants(&self) -> u32 {
        kind::BOOTED | kind::VIEW | kind::ROW | kind::CENSUS
    }

    fn see(&mut self, seen: &Seen<'_>, _: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Booted { host, .. } | Seen::View { host, .. } => {
                // After a boot or a change of the view, the mirror is rebuilt from all rows.
                self.hosts.remove(&host);
            }
            Seen::Row { host, id, lookup, .. } => {
                let mirror = self.hosts.entry(host).or_default();
                match lookup {
                    Some(row) => mirror.insert(id.clone(), row.clone()),
                    None => mirror.remove(id),
                };
            }
            Seen::Census { host, census } => {
                let mirror = self.hosts.entry(host).or_default();
                let rows: BTreeMap<_, _> = census.rows.iter().map(|(id, row, _)| (id, row)).collect();
                for (id, row) in &rows {
                    let same = mirror.get(*id) == Some(*row);
                    verdict.check(same, host, id, || "the registry changed and no effect said so".to_owned());
                }

                for id in mirror.keys().filter(|id| !rows.contains_key(id)) {
                    verdict.fails(Some(host), Some(id), "a row went and no effect said so");
                }
            }
            _ => {}
        }
    }
}

/// CFG: once a node is settled (has no work left), every member of its view uses, or has used, the same shared settings
/// as the node. All members of a view use the same wire encoding.
#[derive(Debug)]
pub(super) struct SameSettings;

impl Oracle for SameSettings {
    fn id(&self) -> &'static str {
        "CFG"
    }

    fn wants(&self) -> u32 {
        kind::VIEW | kind::PROBE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        for (host, here) in truth.hosts.iter().enumerate().filter(|(_, here)| here.is_settled) {
            let (Seen::Probe, Some(settings)) = (seen, here.settings_digests.last()) else { continue };
            let problem = |there: HostId| {
                let had = &truth.hosts[there].settings_digests;
                !had.is_empty() && !had.contains(settings)
            };
            if let Some(member) = here.view.iter().find(|member| truth.host_of(member).is_some_and(problem)) {
                verdict.fails(Some(host), None, format!("its view is complete, and {member} has other settings"));
            }
        }

        let Seen::View { host, view, .. } = *seen else { return };
        verdict.count_check();

        let kind = |host: HostId| truth.hosts[host].encoding;
        let other = |member: &&Member| truth.host_of(member).is_some_and(|there| kind(there) != kind(host));
        if let Some(member) = view.iter().find(other) {
            verdict.fails(Some(host), None, format!("{member} is in its view and has another encoding"));
        }
    }
}
