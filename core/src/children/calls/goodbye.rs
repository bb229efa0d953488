//! Lets a leave wait until all messages to and from this node have arrived.
//!
//! The acknowledgements of the stream cannot show that, since they overtake the mail. An inquiry and its report each
//! stay behind all earlier messages. So a leaver inquires about a number that it has never sent. The reports follow the
//! members' last messages to its instances, and show that the leaver's own earlier messages have arrived. If mail has
//! come or gone during that round, a second round shows that the resulting replies and casts have arrived too.

use alloc::collections::BTreeSet;

use super::Calls;
use super::inquiry::Ask;
use super::open::INQUIRY_INTERVAL;
use crate::id::Member;
use crate::membership::peers::Topology;
use crate::step::Step;
use crate::time::Time;
use crate::wire::protocol::HubMessage;

/// One round of a goodbye.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Goodbye {
    is_second_round: bool,
    number: u64,
    /// Whether a message that this node may have answered has arrived during the round.
    has_had_mail: bool,
    answered: BTreeSet<Member>,
    /// When to ask the other members again; `None` while no answer is awaited.
    pub(super) repeat_at: Option<Time>,
}

impl Goodbye {
    fn awaited<'a>(&'a self, topology: &'a Topology) -> impl Iterator<Item = &'a Member> {
        let members = topology.peers.accepted().map(|peer| &peer.member);
        members.filter(|member| !self.answered.contains(member))
    }

    fn is_answered(&self, topology: &Topology) -> bool {
        self.awaited(topology).next().is_none()
    }

    /// `last_number` is that of this node's last message.
    fn is_last_round(&self, last_number: u64) -> bool {
        self.is_second_round || (!self.has_had_mail && self.number == last_number)
    }

    pub(super) fn message_arrived(&mut self, from: &Member, body: &HubMessage) {
        match body {
            HubMessage::CallReport(report) => {
                // A member that has forgotten its first answer no longer knows the number.
                if report.missed.contains(&self.number) || report.unknown.contains(&self.number) {
                    self.answered.insert(from.clone());
                }
            }
            // An inquiry that asks for a reply again causes one.
            HubMessage::CallInquiry(inquiry) if !inquiry.repeat => {}
            _ => self.has_had_mail = true,
        }
    }
}

impl Calls {
    pub(crate) fn has_begun_goodbye(&self) -> bool {
        self.goodbye.is_some()
    }

    pub(crate) fn has_finished_goodbye(&self, topology: &Topology) -> bool {
        self.goodbye
            .as_ref()
            .is_some_and(|round| round.is_last_round(self.next_number) && round.is_answered(topology))
    }

    /// Begins the next round if it is due. This leaving node must have nothing else left to send.
    pub(crate) fn advance_goodbye(&mut self, step: &mut Step<'_>, topology: &Topology) {
        if self.goodbye.is_none() {
            self.begin_round(false);
        }
        if self
            .goodbye
            .as_ref()
            .is_some_and(|round| !round.is_last_round(self.next_number) && round.is_answered(topology))
        {
            self.begin_round(true);
        }

        if self.goodbye.as_ref().is_some_and(|round| round.repeat_at.is_none()) {
            self.send_goodbye(step, topology);
        }
    }

    /// Asks the members again that have not answered in time.
    pub(crate) fn repeat_goodbye(&mut self, step: &mut Step<'_>, topology: &Topology) {
        let repeat_at = self.goodbye.as_ref().and_then(|round| round.repeat_at);
        if repeat_at.is_some_and(|at| at <= step.now) {
            self.send_goodbye(step, topology);
        }
    }

    fn begin_round(&mut self, is_second_round: bool) {
        let number = self.fresh_number();
        self.goodbye = Some(Goodbye {
            is_second_round,
            number,
            has_had_mail: false,
            answered: BTreeSet::new(),
            repeat_at: None,
        });
    }

    fn send_goodbye(&mut self, step: &mut Step<'_>, topology: &Topology) {
        let Some(mut round) = self.goodbye.take() else { return };
        for member in round.awaited(topology) {
            self.send_inquiry(step, topology, member, &[round.number], Ask::Report);
        }

        round.repeat_at = (!round.is_answered(topology)).then_some(step.now + INQUIRY_INTERVAL);
        self.goodbye = Some(round);
    }
}
