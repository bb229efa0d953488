//! Recovers the calls and replies that a link or a relay has lost.
//!
//! The caller's node asks the called node about its unanswered calls: whenever the route between them changes, and also
//! at intervals, since neither end sees every loss. It sends a call again only after the called node has promised never
//! to handle the original. It asks for a reply again only if a report shows that the reply was sent before it, yet the
//! reply has not arrived. So a slow link carries nothing twice.

use alloc::vec::Vec;

use super::Calls;
use super::callers::CallOutcome;
use crate::children::requests::Caller;
use crate::config::limits;
use crate::id::Member;
use crate::membership::peers::Topology;
use crate::request::CallError;
use crate::step::Step;
use crate::util::small_map::SmallMap;
use crate::wire::protocol::{CallInquiry, CallReport, HubMessage};

/// How an inquiry asks about a call that has a reply already.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Ask {
    /// For a report, since the reply may still be on its way.
    Report,
    /// For the reply itself, which is known to be lost.
    Reply,
}

impl Calls {
    /// The calls up to number `upto` that may have been lost, each with the member that it was sent to.
    fn possibly_lost(&self, upto: u64) -> impl Iterator<Item = (u64, &Member)> {
        let calls = self.open.range(..=upto);
        calls.filter_map(|(number, call)| Some((*number, call.host()?)))
    }

    /// Asks a host about all calls that it has not answered.
    pub(crate) fn inquire(&self, step: &mut Step<'_>, topology: &Topology, host: &Member) {
        let unanswered = self.possibly_lost(u64::MAX).filter(|(_, to)| *to == host);
        let numbers: Vec<u64> = unanswered.map(|(number, _)| number).collect();
        self.send_inquiry(step, topology, host, &numbers, Ask::Report);
    }

    /// Asks each called node about the calls that have been unanswered for a whole interval.
    pub(crate) fn inquire_about_slow_calls(&mut self, step: &mut Step<'_>, topology: &Topology) {
        let upto = self.next_inquiry.take().map_or(0, |inquiry| inquiry.upto);
        if self.possibly_lost(u64::MAX).next().is_some() {
            self.plan_inquiry(step.now);
        }

        let mut by_host: SmallMap<&Member, Vec<u64>> = SmallMap::new();
        for (number, host) in self.possibly_lost(upto) {
            by_host.entry(host).or_default().push(number);
        }

        for (host, numbers) in by_host {
            self.send_inquiry(step, topology, host, &numbers, Ask::Report);
        }
    }

    /// Asks `host` to repeat the replies that it has reported as sent, unless they have arrived.
    pub(super) fn ask_for_replies(
        &self,
        step: &mut Step<'_>,
        topology: &Topology,
        host: &Member,
        mut numbers: Vec<u64>,
    ) {
        numbers.retain(|number| self.is_with(host, *number));
        self.send_inquiry(step, topology, host, &numbers, Ask::Reply);
    }

    pub(super) fn send_inquiry(
        &self,
        step: &mut Step<'_>,
        topology: &Topology,
        host: &Member,
        numbers: &[u64],
        ask: Ask,
    ) {
        if !topology.can_call(host) {
            return;
        }

        for numbers in numbers.chunks(limits::BATCH) {
            let inquiry = CallInquiry {
                first_boot: self.first_boot,
                numbers: numbers.to_vec(),
                repeat: ask == Ask::Reply,
            };
            step.send(host, HubMessage::CallInquiry(inquiry));
        }
    }

    /// Answers a member's inquiry about its calls to this node.
    pub(super) fn inquiry_arrived(&mut self, step: &mut Step<'_>, from: &Member, inquiry: &CallInquiry) {
        let mut report = CallReport::default();
        for (number, outcome) in self.callers.outcomes(step.now, from, inquiry.first_boot, &inquiry.numbers) {
            match outcome {
                CallOutcome::Answered(reply) if inquiry.repeat => {
                    step.send(from, HubMessage::CallReply { number, reply })
                }
                CallOutcome::Answered(_) => report.answered.push(number),
                CallOutcome::Missed => report.missed.push(number),
                CallOutcome::Unknown => report.unknown.push(number),
            }
        }

        if report != CallReport::default() {
            step.send(from, HubMessage::CallReport(report));
        }
    }

    /// Handles a call that never reached the node that it was sent to. Returns the call's new number if the call must be
    /// sent again, to whichever copy serves now.
    #[must_use]
    pub(super) fn call_missed(&mut self, step: &mut Step<'_>, number: u64) -> Option<u64> {
        let call = self.open.get_mut(&number)?;
        if !matches!(call.caller, Some(Caller::Driver(_))) {
            // A get-or-start or a backlog decides by itself whether it still needs the request.
            self.fail(step, number, CallError::NotFound);
            return None;
        }

        call.record_missed();
        self.renumber(number)
    }
}
