//! Checks of the steps of the proofs in `docs/internals/ALGORITHM.md` and `docs/internals/placement.md`, one file for each section. A check
//! reads the messages that really crossed the wire, the disks and the true clock. It fails at the step that breaks its
//! rule, whether or not a child suffers from that. The pages name each check at its sentence.

mod calls;
mod conflicts;
mod continuity;
mod declared;
mod gaps;
mod grants;
mod handover;
mod joiners;
mod lapses;
mod locked;
mod members;
mod orders;
mod placement;
mod quorum;
mod record;
mod requests;
mod roster;
mod settings;
mod streams;
#[cfg(test)]
mod tests;
mod unfit;

use std::cell::RefCell;
use std::collections::BTreeMap;

use process_hub_core::driver::{Effect, Input, Packet};
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, Message};
use process_hub_core::spec::ChildSpec;
use record::{Node, Record};

use crate::base::{HostId, SECOND};
use crate::oracles::seen::{Seen, Violation};
use crate::oracles::truth::{Instance, Truth};

/// The names of the checks.
pub const STEPS: [&str; 59] = [
    "ACK",
    "BALLOT",
    "CLAIMS",
    "CLOSE",
    "COMMIT",
    "CONTINUITY",
    "COPIES",
    "CROSSED",
    "DEFER",
    "DOT",
    "EMPTY",
    "EPOCH",
    "FENCE",
    "FIRST",
    "GAP",
    "GENERATION",
    "GOODBYE",
    "GRANT",
    "GRANTED",
    "GROW",
    "HOME",
    "JOIN",
    "LAPSE",
    "LEASE",
    "LEAVE",
    "LEAVERS",
    "LONE",
    "MERGE",
    "MET",
    "MISSED",
    "NAMES",
    "OBEYED",
    "ORDER",
    "PIN",
    "PLACE",
    "PROVEN",
    "RECORDED",
    "RELEASE",
    "REMOVED",
    "REPEAT",
    "REPLY",
    "REPORT",
    "RESEND",
    "RESET",
    "RESTART",
    "RESUME",
    "RETURN",
    "ROUND",
    "SHRINK",
    "STAYS",
    "STREAM",
    "TICKET",
    "TOKEN",
    "UNFIT",
    "UNSEEN",
    "VOTE",
    "WINNER",
    "WISH",
    "WITHDRAWN",
];

/// The checks that seldom have a case to judge, each with the smallest sweep, in seeds, that must give it one.
pub(crate) const RARE_STEPS: [(&str, u64); 13] = [
    ("CLOSE", 1_000),
    ("GROW", 1_000),
    ("LEAVERS", 1_000),
    ("LONE", 1_000),
    ("OBEYED", 1_000),
    ("PROVEN", 1_000),
    ("REPEAT", 1_000),
    ("REPORT", 1_000),
    ("RESUME", 5_000),
    ("RETURN", 1_000),
    ("SHRINK", 1_000),
    ("UNFIT", 1_000),
    ("WISH", 1_000),
];

/// No failure detector gives a peer up this soon after its message.
const MIN_DETECTION_TIME: u64 = SECOND / 10;

/// An event at one node. A relayed message counts as sent by its origin, and as received by its last receiver.
#[derive(Clone, Copy, Debug)]
enum Event<'a> {
    Sent(&'a Member, &'a HubMessage),
    Received(&'a Member, &'a HubMessage),
    Input(&'a Input),
    Effect(&'a Effect),
    /// The step is over.
    StepEnded,
    Other(&'a Seen<'a>),
}

impl<'a> Event<'a> {
    fn of(seen: &'a Seen<'a>) -> Option<(HostId, Self)> {
        Some(match *seen {
            Seen::Effect { host, effect: Effect::Send { to, message: Packet(message), .. } } => match message {
                Message::Hub { body, .. } => (host, Self::Sent(to, body)),
                Message::Relay { to, body, .. } => (host, Self::Sent(to, body)),
                _ => return None,
            },
            Seen::Input { host, input: Input::Message { from, message: Packet(message) } } => match message {
                Message::Hub { body, .. } => (host, Self::Received(from, body)),
                Message::Relayed { origin, body, .. } => (host, Self::Received(origin, body)),
                _ => return None,
            },
            Seen::Effect { host, effect } => (host, Self::Effect(effect)),
            Seen::Input { input: Input::Tick, .. } => return None,
            Seen::Input { host, input } => (host, Self::Input(input)),
            Seen::Step { host, .. } => (host, Self::StepEnded),
            // Before its first lease a node may change its lineage without any round.
            Seen::Confirmed { ballot: (_, 0), .. } => return None,
            Seen::Booted { host, .. }
            | Seen::Died { host }
            | Seen::Saving { host }
            | Seen::Saved { host }
            | Seen::BackedUp { host }
            | Seen::BackupRestored { host }
            | Seen::StatePersisted { host, .. }
            | Seen::Configured { host, .. }
            | Seen::Leased { host, .. }
            | Seen::Confirmed { host, .. }
            | Seen::Row { host, .. }
            | Seen::View { host, .. }
            | Seen::Size { host, .. } => (host, Self::Other(seen)),
            _ => return None,
        })
    }
}

fn relay_of<'a>(seen: &'a Seen<'a>) -> Option<&'a Member> {
    match seen {
        Seen::Input { input: Input::Message { from, message: Packet(Message::Relayed { .. }) }, .. } => Some(from),
        _ => None,
    }
}

/// The number of cases that each check has judged, and the violations that are not yet passed on.
#[derive(Debug, Default)]
struct Findings {
    check_counts: BTreeMap<&'static str, u64>,
    violations: Vec<Violation>,
}

/// The node at which an event happens, and the facts that all checks share. The record already reflects the event.
struct CheckContext<'a> {
    node: &'a Node,
    /// The relay of a received message, if it has one.
    relay: Option<&'a Member>,
    record: &'a Record,
    truth: &'a Truth,
    findings: &'a RefCell<Findings>,
}

impl CheckContext<'_> {
    /// Counts one judged case of a step, and records a violation unless the step `holds`.
    fn check(&self, step: &'static str, holds: bool, text: impl FnOnce() -> String) {
        let mut findings = self.findings.borrow_mut();
        *findings.check_counts.entry(step).or_default() += 1;
        if !holds {
            let time = self.truth.now;
            let host = Some(self.node.host);
            findings
                .violations
                .push(Violation { oracle: step, time, host, child: None, text: text() });
        }
    }

    fn instance(&self, sequence: u64) -> Option<&Instance> {
        self.truth.instance(self.node.host, sequence)
    }

    /// Whether an instance that follows the node's instance `last` may be a restart, which needs no grant.
    fn may_restart(&self, last: u64) -> bool {
        self.instance(last)
            .is_none_or(|it| it.stop_reason.is_none() || it.standby && it.up_at.is_none())
    }

    /// The child of which the node decides to begin an instance. Alter handlers run after that decision.
    fn starting_child<'e>(&self, event: Event<'e>) -> Option<&'e ChildSpec> {
        let host = self.node.host;
        let is_altered = |sequence| {
            self.truth
                .altering
                .contains_key(&(host, self.truth.hosts[host].incarnation, sequence))
        };

        match event {
            Event::Effect(Effect::Alter { spec, .. }) => Some(spec),
            Event::Effect(Effect::Start { spec, pid, .. }) if !is_altered(pid.sequence) => Some(spec),
            _ => None,
        }
    }

    /// Whether this other member is in the view both before and after the step.
    fn has_member(&self, member: &Member) -> bool {
        self.node.stable_peers(self.record).any(|(other, _)| other == member)
    }

    /// This node's entry in a table that has one for each process.
    fn node_entry<'t, T: Default>(&self, table: &'t mut Vec<T>) -> &'t mut T {
        if table.len() <= self.node.id {
            table.resize_with(self.node.id + 1, T::default);
        }
        &mut table[self.node.id]
    }
}

/// All checks of proof steps.
#[derive(Debug, Default)]
pub(crate) struct Proofs {
    record: Record,
    findings: RefCell<Findings>,
    declared: declared::Checks,
    requests: requests::Checks,
    quorum: quorum::Checks,
    roster: roster::Checks,
    orders: orders::Checks,
    settings: settings::Checks,
    handover: handover::Checks,
    locked: locked::Checks,
    placement: placement::Checks,
    calls: calls::Checks,
    conflicts: conflicts::Checks,
    continuity: continuity::Checks,
    gaps: gaps::Checks,
    lapses: lapses::Checks,
    grants: grants::Checks,
    joiners: joiners::Checks,
    members: members::Checks,
    streams: streams::Checks,
    unfit: unfit::Checks,
}

impl Proofs {
    /// Handles an event, which `truth` already reflects. The proofs assume that all members are honest.
    pub(crate) fn see(&mut self, seen: &Seen<'_>, truth: &Truth, violations: &mut Vec<Violation>) {
        let Some((host, event)) = Event::of(seen).filter(|_| truth.insider.is_none()) else { return };
        let Some(id) = self.record.see(host, event, truth) else { return };

        let at = &CheckContext {
            node: &self.record.nodes[id],
            relay: relay_of(seen),
            record: &self.record,
            truth,
            findings: &self.findings,
        };

        self.conflicts.see(at, event);
        self.gaps.see(at, event);
        self.declared.see(at, event);
        self.streams.see(at, event);
        self.calls.see(at, event);
        self.joiners.see(at, event);
        self.members.see(at, event);
        self.grants.see(at, event);
        self.lapses.see(at, event);
        self.continuity.see(at, event);

        self.unfit.see(at, event);
        self.requests.see(at, event);
        self.quorum.see(at, event);
        self.roster.see(at, event);
        self.settings.see(at, event);
        self.orders.see(at, event);
        self.handover.see(at, event);
        self.locked.see(at, event);
        self.placement.see(at, event);

        if matches!(event, Event::StepEnded) {
            self.record.nodes[id].end_step();
        }
        violations.append(&mut self.findings.get_mut().violations);
    }

    /// The number of cases that each check has judged.
    pub(crate) fn check_counts(&self) -> BTreeMap<&'static str, u64> {
        let checked = &self.findings.borrow().check_counts;
        STEPS
            .into_iter()
            .map(|step| (step, checked.get(step).copied().unwrap_or(0)))
            .collect()
    }
}
