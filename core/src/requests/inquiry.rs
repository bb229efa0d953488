//! Recovers the calls and replies that a link or a relay has lost.
//!
//! The caller's node asks the called node about its unanswered calls: whenever the route between them changes, and also
//! at intervals, since neither end sees every loss. It sends a call again only after the called node has promised never
//! to handle the original. It asks for a reply again only if a report shows that the reply was sent before it, yet the
//! reply has not arrived. So a slow link carries nothing twice.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use crate::config::limits;
use crate::hub::{Hub, Step};
use crate::id::Member;
use crate::protocol::{CallInquiry, CallReport, HubMessage};
use crate::request::CallError;
use crate::requests::Caller;
use crate::requests::callers::Fate;

/// The first protocol version in which a node can ask about its unanswered calls.
const SINCE: u16 = 4;

impl Hub {
    fn answers_inquiries(&self, host: &Member) -> bool {
        self.protocol_of(&host.node).min(self.max_protocol()) >= SINCE
    }

    /// Asks `host` about the unanswered calls to it when a new link opens, since the old link may have lost calls or
    /// replies. A node of an older protocol version cannot be asked, so the calls to it fail at once.
    pub(crate) fn recover_calls(&mut self, step: &mut Step<'_>, host: &Member) {
        if self.answers_inquiries(host) { self.inquire(step, host) } else { self.abandon_calls(step, host) }
    }

    /// Asks a host about all calls that it has not answered.
    pub(crate) fn inquire(&self, step: &mut Step<'_>, host: &Member) {
        let its = self.calls.in_doubt(u64::MAX).filter(|(_, to)| *to == host);
        self.send_inquiry(step, host, &its.map(|(number, _)| number).collect::<Vec<_>>(), false);
    }

    /// Asks each called node about the calls that have been unanswered for a whole inquiry interval.
    pub(crate) fn inquire_slow(&mut self, step: &mut Step<'_>) {
        let upto = self.calls.next_inquiry(step.now);
        let mut by_host: BTreeMap<&Member, Vec<u64>> = BTreeMap::new();
        for (number, host) in self.calls.in_doubt(upto) {
            by_host.entry(host).or_default().push(number);
        }
        for (host, numbers) in by_host {
            self.send_inquiry(step, host, &numbers, false);
        }
    }

    fn send_inquiry(&self, step: &mut Step<'_>, host: &Member, numbers: &[u64], repeat: bool) {
        if !self.answers_inquiries(host) || !self.can_call(host) {
            return;
        }
        for numbers in numbers.chunks(limits::BATCH) {
            let inquiry = CallInquiry { first_boot: self.part.pid_boot(), numbers: numbers.to_vec(), repeat };
            self.send(step, host, HubMessage::CallInquiry(inquiry));
        }
    }

    pub(crate) fn inquiry_arrived(&mut self, step: &mut Step<'_>, from: &Member, inquiry: &CallInquiry) {
        let mut report = CallReport::default();
        for (number, fate) in self.callers.fates(step.now, from, inquiry.first_boot, &inquiry.numbers) {
            match fate {
                Fate::Answered(reply) if inquiry.repeat => {
                    self.send(step, from, HubMessage::CallReply { number, reply });
                }
                Fate::Answered(_) => report.answered.push(number),
                Fate::Missed => report.missed.push(number),
                Fate::Unknown => report.unknown.push(number),
            }
        }
        if report != CallReport::default() {
            self.send(step, from, HubMessage::CallReport(report));
        }
    }

    pub(crate) fn report_arrived(&mut self, step: &mut Step<'_>, from: &Member, report: CallReport) {
        let CallReport { missed, mut answered, unknown } = report;
        let is_open = |hub: &Self, number: u64| hub.calls.get(number).is_some_and(|call| call.host() == Some(from));
        for number in missed {
            if is_open(self, number) {
                self.send_again(step, number);
            }
        }
        for number in unknown {
            if is_open(self, number) {
                self.fail_call(step, number, CallError::Gone);
            }
        }
        answered.retain(|number| is_open(self, *number));
        self.send_inquiry(step, from, &answered, true);
    }

    /// Resends a call that never reached the node that it was sent to. It goes to whichever copy serves now.
    fn send_again(&mut self, step: &mut Step<'_>, number: u64) {
        let Some(call) = self.calls.get_mut(number) else { return };
        if matches!(call.caller, Some(Caller::GetOrStart(_))) {
            // Fail a forwarded start instead of resending it. The get-or-start then checks its child again, and
            // forwards a new start if it still needs one.
            return self.fail_call(step, number, CallError::NotFound);
        }
        call.sent.pop();
        if let Some(number) = self.calls.renumber(number) {
            self.dispatch(step, number);
        }
    }

    /// Fails the calls to a member that will not answer them. It may or may not have handled them.
    pub(crate) fn abandon_calls(&mut self, step: &mut Step<'_>, member: &Member) {
        for number in self.calls.sent_to(member) {
            self.fail_call(step, number, CallError::Gone);
        }
    }
}
