//! "Handover": `Commit`, resuming after it, and merging a state once.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::config::Partition;
use process_hub_core::driver::StateUse;
use process_hub_core::driver::{ChildEvent, Effect, Input};
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::{ChildId, Member, Token};
use process_hub_core::internals::{HandoverStep, HubMessage};

use super::{CheckContext, Event};
use crate::base::micros;
use crate::oracles::truth::Instance;

/// How many of the states that went into a state it remembers.
const MAX_ANCESTORS: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<BTreeMap<u64, Copy>>,
    /// For each snapshot, by its hash, the states that went into it under `divergence`.
    ancestors: BTreeMap<u64, BTreeSet<u64>>,
}

#[derive(Debug, Default)]
struct Copy {
    /// The standbys that have reported that they have this copy's state, each with the attempt.
    adopted_by: BTreeSet<(Member, u64, u32)>,
    /// The standby that was sent `Commit`, and this copy's token at that time.
    committed_standby: Option<(Member, u64, Token)>,
    /// The state that the copy is being given, and those that went into the copy.
    incoming_state: Option<u64>,
    ancestors: BTreeSet<u64>,
    was_handed: bool,
    /// When the node stops waiting for the copy to take `incoming_state`.
    deadline: u64,
}

impl Copy {
    /// MERGE: while a copy takes a state, it gets no other state and gives no snapshot.
    fn check_not_adopting(&self, at: &CheckContext<'_>, id: &ChildId) {
        let is_idle = self.incoming_state.is_none() || self.deadline <= at.truth.now;
        at.check("MERGE", is_idle, || format!("the node interrupts {id}, which is taking a state"));
    }
}

/// A member's instance.
pub(super) fn instance_of<'a>(at: &CheckContext<'a>, member: &Member, sequence: u64) -> Option<&'a Instance> {
    let (host, incarnation) = at.truth.members.get(member)?;
    at.truth.instances.get(&(*host, *incarnation, sequence))
}

impl Checks {
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let copies = at.node_entry(&mut self.nodes);
        match event {
            Event::Received(
                from,
                HubMessage::Handover { source, to, attempt, step: HandoverStep::Taken(Ok(())), .. },
            ) => {
                copies
                    .entry(*source)
                    .or_default()
                    .adopted_by
                    .insert((from.clone(), *to, *attempt));
            }
            // COMMIT: a node sends `Commit` only for a copy that handles no messages, to a standby that has its state.
            Event::Sent(target, HubMessage::Handover { id, source, to, attempt, step: HandoverStep::Commit }) => {
                let Some(instance) = at.instance(*source) else { return };
                let copy = copies.entry(*source).or_default();
                let is_taken = copy.adopted_by.contains(&(target.clone(), *to, *attempt));
                at.check("COMMIT", is_taken && !instance.serves(), || format!("it commits {id}; taken: {is_taken}"));
                copy.committed_standby = Some((target.clone(), *to, instance.token.clone()));
            }
            Event::Effect(Effect::BeginServing { sequence, token, .. } | Effect::Serve { sequence, token, .. }) => {
                if let Some(committed) = copies.get_mut(sequence).and_then(|copy| copy.committed_standby.take()) {
                    check_resume(at, &committed, token);
                }
            }
            Event::Input(Input::Child { sequence, event: ChildEvent::State { state: Ok(state), .. }, .. }) => {
                let includes = copies.get(sequence).map(|copy| copy.ancestors.clone()).unwrap_or_default();
                self.ancestors.entry(stable_hash(state)).or_insert(includes);
            }
            // MERGE: a standby is given one state, and no copy merges a state that went into it.
            Event::Effect(Effect::GiveState { id, sequence, state, why, deadline, .. }) => {
                let copy = copies.entry(*sequence).or_default();
                let state = stable_hash(state);
                let is_new = match why {
                    StateUse::Handover => !std::mem::replace(&mut copy.was_handed, true),
                    StateUse::Merge { .. } => !copy.ancestors.contains(&state) || copy.ancestors.len() > MAX_ANCESTORS,
                };
                at.check("MERGE", is_new, || format!("{id} is given a state too many: {why:?}"));
                copy.check_not_adopting(at, id);
                copy.incoming_state = Some(state);
                copy.deadline = at.truth.now + at.node.true_duration(micros(*deadline)).saturating_sub(3);
            }
            Event::Effect(Effect::TakeState { id, sequence, .. }) => {
                if let Some(copy) = copies.get(sequence) {
                    copy.check_not_adopting(at, id);
                }
            }
            Event::Input(Input::Child { sequence, event: ChildEvent::StateTaken { result }, .. }) => {
                let copy = copies.entry(*sequence).or_default();
                let merges = at
                    .node
                    .config
                    .as_ref()
                    .is_some_and(|config| config.partition == Partition::Divergence);
                if let Some(state) = copy.incoming_state.take().filter(|_| result.is_ok() && merges) {
                    copy.ancestors
                        .extend(self.ancestors.get(&state).into_iter().flatten().chain([&state]));
                }
            }
            _ => {}
        }
    }
}

/// RESUME: after `Commit` a copy resumes only with a new token, and once the standby has ended or its node has left the
/// view. If only one side may serve, the standby does not serve in the second case either.
fn check_resume(at: &CheckContext<'_>, (member, sequence, former): &(Member, u64, Token), token: &Token) {
    let Some(standby) = instance_of(at, member, *sequence) else { return };
    let is_member = at.has_member(member);
    let is_gone = if is_member {
        standby.gone_at.is_some()
    } else {
        !(at.truth.bounds.mutex && standby.serves())
    };
    at.check("RESUME", is_gone && token > former, || format!("it resumes with {token} beside {standby:?}"));
}
