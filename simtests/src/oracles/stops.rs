//! Checks that a successful stop has really ended the child: a part of invariant HONEST of `simtests/README.md`.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{ChildId, RequestId};
use process_hub_core::request::{StopOutcome, StopResult};

use super::ledger::{IncarnationKey, version};
use super::seen::{Seen, Verdict};
use super::truth::Truth;
use crate::base::HostId;

/// Once a stop has succeeded, no member serves or starts an instance of the stopped start. This applies to the members
/// of the view in which the stop was carried out.
#[derive(Debug, Default)]
pub(super) struct ConfirmedStops {
    open: BTreeMap<(HostId, RequestId), OpenStop>,
    /// The versions of stopped starts, with the nodes that must not run them.
    stopped_starts: BTreeSet<(u64, IncarnationKey)>,
}

#[derive(Debug)]
struct OpenStop {
    asked: u64,
    /// The members of the view when the stop was requested.
    members: Vec<IncarnationKey>,
    /// For each child, the version of the start in the node's registry, and whether the node removed that start at
    /// once. If the node queued the request instead, the start and the view may have changed before the stop was
    /// carried out.
    starts: BTreeMap<ChildId, (u64, bool)>,
}

impl ConfirmedStops {
    fn answered(
        &mut self,
        host: HostId,
        open: &OpenStop,
        result: &StopResult,
        truth: &Truth,
        verdict: &mut Verdict<'_>,
    ) {
        for (id, _) in result
            .stopped
            .iter()
            .filter(|(id, _)| result.errors.iter().all(|error| error.id != *id))
        {
            let Some((version, true)) = open.starts.get(id).copied() else { continue };
            let serves = truth.live(id).iter().find(|key| {
                let instance = &truth.instances[*key];
                open.members.contains(&(key.0, key.1)) && instance.version == version && instance.serves()
            });
            verdict.check(serves.is_none(), host, id, || format!("its stop has succeeded, and {serves:?} serves"));
            self.stopped_starts.extend(open.members.iter().map(|member| (version, *member)));
        }
    }

    pub(super) fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Input { host, input: Input::Request { id, request: Request::Stop { ids, .. } } } => {
                let members = truth.hosts[host]
                    .view
                    .iter()
                    .filter_map(|member| truth.members.get(member).copied());
                let shown = |id: &ChildId| Some((id.clone(), (truth.ledger.listed_version(host, id)?, false)));

                // A start that an earlier stop of this node names is removed by that stop. This one may stay queued.
                let is_first = |(id, (version, _)): &(ChildId, (u64, bool))| {
                    let mut here = self.open.iter().filter(|((at, _), _)| *at == host);
                    !here.any(|(_, open)| open.starts.get(id).is_some_and(|start| start.0 == *version))
                };
                let starts = ids.iter().filter_map(shown).filter(is_first).collect();
                self.open
                    .insert((host, *id), OpenStop { asked: truth.now, members: members.collect(), starts });
            }
            Seen::Died { host } => self.open.retain(|(at, _), _| *at != host),
            Seen::Row { host, id, lookup, .. } if lookup.is_none_or(|row| row.spec.is_none()) => {
                let here = self.open.iter_mut().filter(|((at, _), _)| *at == host);
                for (_, open) in here.filter(|(_, open)| open.asked == truth.now) {
                    let Some(start) = open.starts.get_mut(id) else { continue };
                    start.1 = true;

                    // Keep only the members that are still in the view: a timer that fired at the same instant may have
                    // removed one before the stop was carried out.
                    let view = &truth.hosts[host].view;
                    open.members
                        .retain(|incarnation| view.iter().any(|member| truth.members.get(member) == Some(incarnation)));
                }
            }
            Seen::Effect { host, effect: Effect::Reply { id, reply: Reply::Stop(outcome) } } => {
                if let (Some(open), Ok(StopOutcome::Done(result))) = (self.open.remove(&(host, *id)), outcome) {
                    self.answered(host, &open, result, truth, verdict);
                }
            }
            Seen::Effect { host, effect: Effect::Start { spec, pid, .. } }
                if self
                    .stopped_starts
                    .contains(&(version(spec), (host, truth.hosts[host].incarnation))) =>
            {
                verdict.fails(Some(host), Some(&spec.id), format!("{pid} is started after its stop has succeeded"));
            }
            _ => {}
        }
    }
}
