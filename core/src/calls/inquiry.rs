//! Recovers the calls and replies that a link or a relay has lost.
//!
//! The caller's node asks the called node about its unanswered calls: whenever the route between them changes, and also
//! at intervals, since neither end sees every loss. It sends a call again only after the called node has promised never
//! to handle the original. It asks for a reply again only if a report shows that the reply was sent before it, yet the
//! reply has not arrived. So a slow link carries nothing twice.

use alloc::vec::Vec;
use core::time::Duration;

use super::callers::CallOutcome;
use super::{Calls, Routes};
use crate::config::limits;
use crate::id::{Member, Pid};
use crate::peers::Topology;
use crate::protocol::{CallInquiry, CallReport, HubMessage};
use crate::request::CallError;
use crate::requests::Caller;
use crate::small_map::SmallMap;
use crate::step::Step;
use crate::time::Time;
use crate::wire::version::INQUIRIES_SINCE;

/// The interval at which a node asks about its calls that have no answer.
const INQUIRY_INTERVAL: Duration = Duration::from_millis(500);

impl Calls {
    pub(crate) fn inquiry_at(&self) -> Option<Time> {
        self.next_inquiry.map(|(at, _)| at)
    }

    /// Schedules an inquiry about unanswered calls, unless one is already scheduled.
    pub(super) fn plan_inquiry(&mut self, now: Time) {
        self.next_inquiry.get_or_insert((now + INQUIRY_INTERVAL, self.next_number));
    }

    /// The calls up to number `upto` that may have been lost, each with the member that it was sent to. Calls to a
    /// node's driver are left out: the core does not see them, so it cannot answer an inquiry about them.
    fn possibly_lost(&self, upto: u64) -> impl Iterator<Item = (u64, &Member)> {
        let calls = self.open.range(..=upto).filter(|(_, call)| call.pid.as_ref().and_then(Pid::driver).is_none());
        calls.filter_map(|(number, call)| Some((*number, call.host()?)))
    }

    /// Asks `host` about the unanswered calls to it when a new link opens, since the old link may have lost calls or
    /// replies. A node of an older protocol version cannot be asked, so the calls to it fail at once.
    pub(crate) fn inquire_after_reconnect(&mut self, step: &mut Step<'_>, topology: &Topology, host: &Member) {
        if topology.protocol_with(&host.node) >= INQUIRIES_SINCE {
            self.inquire(step, topology, host)
        } else {
            self.fail_calls_to(step, host)
        }
    }

    /// Asks a host about all calls that it has not answered.
    pub(crate) fn inquire(&self, step: &mut Step<'_>, topology: &Topology, host: &Member) {
        let its = self.possibly_lost(u64::MAX).filter(|(_, to)| *to == host);
        self.send_inquiry(step, topology, host, &its.map(|(number, _)| number).collect::<Vec<_>>(), false);
    }

    /// Asks each called node about the calls that have been unanswered for a whole interval.
    pub(crate) fn inquire_about_slow_calls(&mut self, step: &mut Step<'_>, topology: &Topology) {
        let upto = self.next_inquiry.take().map_or(0, |(_, upto)| upto);
        if self.possibly_lost(u64::MAX).next().is_some() {
            self.plan_inquiry(step.now);
        }
        let mut by_host: SmallMap<&Member, Vec<u64>> = SmallMap::new();
        for (number, host) in self.possibly_lost(upto) {
            by_host.entry(host).or_default().push(number);
        }
        for (host, numbers) in by_host {
            self.send_inquiry(step, topology, host, &numbers, false);
        }
    }

    fn send_inquiry(&self, step: &mut Step<'_>, topology: &Topology, host: &Member, numbers: &[u64], repeat: bool) {
        if topology.protocol_with(&host.node) < INQUIRIES_SINCE || !topology.can_call(host) {
            return;
        }
        for numbers in numbers.chunks(limits::BATCH) {
            let inquiry = CallInquiry { first_boot: self.first_boot, numbers: numbers.to_vec(), repeat };
            step.send(host, HubMessage::CallInquiry(inquiry));
        }
    }

    pub(super) fn inquiry_arrived(&mut self, step: &mut Step<'_>, from: &Member, inquiry: &CallInquiry) {
        let mut report = CallReport::default();
        for (number, fate) in self.callers.outcomes(step.now, from, inquiry.first_boot, &inquiry.numbers) {
            match fate {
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

    pub(super) fn inquiry_report_arrived(
        &mut self,
        step: &mut Step<'_>,
        routes: &Routes<'_>,
        from: &Member,
        report: CallReport,
    ) {
        let CallReport { missed, mut answered, unknown } = report;
        let is_open = |calls: &Self, number: u64| calls.open.get(&number).is_some_and(|call| call.host() == Some(from));
        for number in missed {
            if is_open(self, number) {
                self.resend_missed_call(step, routes, number);
            }
        }
        for number in unknown {
            if is_open(self, number) {
                self.fail(step, number, CallError::Gone);
            }
        }
        answered.retain(|number| is_open(self, *number));
        self.send_inquiry(step, routes.site, from, &answered, true);
    }

    /// Resends a call that never reached the node that it was sent to. It goes to whichever copy serves now.
    fn resend_missed_call(&mut self, step: &mut Step<'_>, routes: &Routes<'_>, number: u64) {
        let Some(call) = self.open.get_mut(&number) else { return };
        if !matches!(call.caller, Some(Caller::Driver(_))) {
            // A get-or-start or a backlog decides by itself whether it still needs the request.
            return self.fail(step, number, CallError::NotFound);
        }
        call.sent_to.pop();
        self.dispatch_again(step, routes, number);
    }

    /// Fails the calls to a member that will not answer them. It may or may not have handled them.
    pub(super) fn fail_calls_to(&mut self, step: &mut Step<'_>, member: &Member) {
        let its = self.open.iter().filter(|(_, call)| call.host() == Some(member));
        for number in its.map(|(number, _)| *number).collect::<Vec<_>>() {
            self.fail(step, number, CallError::Gone);
        }
    }
}
