//! The dials of host names. Each becomes one dial for each of the name's new addresses, and has one outcome.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;

use super::choice::{NoLinkReason, look_up_period};
use crate::Time;
use crate::driver::{DialFailure, Input, LinkEvent, SearchEvent};
use crate::id::{Addr, Member};

#[derive(Debug, Default)]
pub(super) struct Names {
    /// The dials with addresses that have no outcome yet. Each handshake has a deadline, which ends its entry.
    dials: Vec<NameDial>,
    /// The addresses to join. One that a look-up has shown to be a name has the time of its next look-up.
    seeds: BTreeMap<Addr, Option<Time>>,
    /// The seeds with a dial that the node has not asked for, and whose failure it must not see.
    repeats: BTreeSet<Addr>,
    /// The member that has answered at each address. Only this node and members with a link are kept.
    listeners: BTreeMap<Addr, Member>,
}

#[derive(Debug)]
struct NameDial {
    name: Addr,
    open: Vec<Addr>,
    /// The outcome if no further address gives a link; `None` once an address has.
    failure: Option<NoLinkReason>,
}

impl Names {
    pub(super) fn set_seeds(&mut self, seeds: &[Addr]) {
        self.seeds = seeds.iter().map(|seed| (seed.clone(), None)).collect();
    }

    pub(super) fn is_seed(&self, name: &Addr) -> bool {
        self.seeds.contains_key(name)
    }

    /// Records that a look-up of `name` has led to dials of `chosen`.
    pub(super) fn begin(&mut self, now: Time, name: Addr, chosen: Vec<Addr>, failure: NoLinkReason) {
        if let Some(due) = self.seeds.get_mut(&name) {
            due.get_or_insert(now + look_up_period(true));
        }
        if !chosen.is_empty() {
            self.dials.push(NameDial { name, open: chosen, failure: Some(failure) });
        }
    }

    /// The name for which `at` is being dialled.
    pub(super) fn name_of(&self, at: &Addr) -> Option<&Addr> {
        self.dials.iter().find(|dial| dial.open.contains(at)).map(|dial| &dial.name)
    }

    pub(super) fn listener(&self, at: &Addr) -> Option<&Member> {
        self.listeners.get(at)
    }

    pub(super) fn record_listener(&mut self, at: Addr, member: Member) {
        self.listeners.insert(at, member);
    }

    /// Forgets the addresses of other members: another node may listen there next.
    pub(super) fn keep_listeners(&mut self, is_kept: impl Fn(&Member) -> bool) {
        self.listeners.retain(|_, member| is_kept(member));
    }

    /// When the next seed is looked up again.
    pub(super) fn next_timeout(&self) -> Option<Time> {
        self.seeds.values().flatten().copied().min()
    }

    /// The seeds to dial again, because nodes that share a name may have formed separate clusters.
    pub(super) fn take_due(&mut self, now: Time, is_searching: bool) -> Vec<Addr> {
        let mut names = Vec::new();
        for (name, due) in self.seeds.iter_mut().filter(|(_, due)| due.is_some_and(|at| at <= now)) {
            *due = Some(now + look_up_period(is_searching));
            if self.repeats.insert(name.clone()) {
                names.push(name.clone());
            }
        }

        names
    }

    /// Turns an event of a link into the inputs for the node, which knows only of the dials that it has asked for.
    pub(super) fn translate(&mut self, event: LinkEvent) -> [Option<Input>; 2] {
        let (at, failure) = match &event {
            // A rejection with a node's name ends no dial.
            LinkEvent::Failed { reason: DialFailure::Rejected, node: Some(_), .. } => (None, None),
            LinkEvent::Failed { addr, reason, .. } => (Some(addr), Some(NoLinkReason::of(*reason))),
            LinkEvent::Unanswered { addr } => (Some(addr), Some(NoLinkReason::Unanswered)),
            LinkEvent::Up { dialled, .. } => (dialled.as_ref(), None),
            _ => (None, None),
        };
        let Some(at) = at.cloned() else { return [Some(Input::Link(event)), None] };
        let Some(index) = self.dials.iter().position(|dial| dial.open.contains(&at)) else {
            return [self.end_dial(&at, event), None];
        };

        let dial = &mut self.dials[index];
        let name = dial.name.clone();
        let was_undecided = dial.failure.is_some();
        dial.open.retain(|open| *open != at);
        dial.failure = dial.failure.zip(failure).map(|(earlier, this)| earlier.max(this));
        let last_failure = if dial.open.is_empty() {
            self.dials.remove(index).failure
        } else {
            None
        };

        if let LinkEvent::Up { member, addr, known, .. } = event {
            if was_undecided {
                self.repeats.remove(&name);
            }
            return [Some(Input::Link(LinkEvent::Up { member, addr, dialled: Some(name), known })), None];
        }

        // The one outcome of the name would hide these facts about the address.
        let fact = match failure {
            Some(NoLinkReason::Refused) => Some(SearchEvent::Refused { at }),
            Some(NoLinkReason::Rejected) => Some(SearchEvent::Rejected { seed: name.clone(), at }),
            Some(NoLinkReason::Myself | NoLinkReason::Duplicate) => {
                Some(SearchEvent::Answered { at, is_direct: false })
            }
            _ => None,
        };
        let outcome = last_failure.and_then(|reason| self.end_dial(&name, reason.event(name.clone())));
        [fact.map(Input::Search), outcome]
    }

    fn end_dial(&mut self, addr: &Addr, outcome: LinkEvent) -> Option<Input> {
        let is_repeat = self.repeats.remove(addr);
        (!is_repeat || matches!(outcome, LinkEvent::Up { .. })).then_some(Input::Link(outcome))
    }
}
