//! Protocol steps at which a fault or a request is most likely to expose a bug.

use process_hub_core::Hub;
use process_hub_core::internals::HubMessage;
use process_hub_core::status::{NotReady, Phase};

/// A protocol step that a fault can be timed to hit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Moment {
    Batch,
    Hello,
    Stop,
    Start,
    View,
    Listing,
    Move,
    Answer,
    Boot,
    Leave,
    /// A node sends a newly declared start to a member. Only faults that target starts are timed to hit this step.
    Declaration,
    /// A node is midway through an operation with several parts, such as a save or a state transfer.
    Part,
    /// A step of a handover: a node has reported that it took a state, has committed the move, or has let the new copy
    /// serve.
    Receipt,
    /// The `Commit` message of a handover is on its way to this node, whose standby copy is about to take over.
    Commit,
    /// The node offers or takes a state that is to be merged.
    Merge,
    /// The node has lost its quorum, and ends its instances.
    Lock,
    /// The node has dialled another.
    Handshake,
    /// A call is on its way from or to this node.
    Call,
    /// A message of a recovery is on its way from or to this node.
    Recovery(Recovery),
    /// The node is in this phase of joining.
    Joining(Joining),
    /// The node is the first in the run to take one of the core's rare branches.
    RareBranch,
}

/// A phase of joining.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Joining {
    LookingUp,
    Searching,
    /// The node has met only other joiners, and waits out the search with them.
    Founding,
    Comparing,
    AwaitingQuorum,
}

impl Joining {
    pub(crate) const ALL: [Self; 5] =
        [Self::LookingUp, Self::Searching, Self::Founding, Self::Comparing, Self::AwaitingQuorum];

    /// The phase of a hub that joins. `has_met` is whether its node has a link.
    pub(super) fn of(hub: &Hub, has_met: bool) -> Option<Self> {
        Some(match hub.readiness().err().filter(|_| hub.phase() == Phase::Joining)? {
            NotReady::LookingUp | NotReady::LookUpFailed => Self::LookingUp,
            NotReady::Joining if has_met => Self::Founding,
            NotReady::Joining | NotReady::Rejected => Self::Searching,
            NotReady::Locked | NotReady::BackingOff => Self::AwaitingQuorum,
            _ => Self::Comparing,
        })
    }

    /// The name under which a leave in this phase is counted.
    pub(super) fn leave_counter_name(self) -> &'static str {
        match self {
            Self::LookingUp => "leave_while_looking_up",
            Self::Searching => "leave_while_searching",
            Self::Founding => "leave_while_founding",
            Self::Comparing => "leave_while_comparing",
            Self::AwaitingQuorum => "leave_while_awaiting_quorum",
        }
    }
}

/// An exchange that follows a fault, and is over within a round trip.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Recovery {
    Stream,
    Comparison,
    Mark,
    Grant,
    History,
    Inquiry,
    Roster,
}

impl Recovery {
    pub(crate) const ALL: [Self; 7] =
        [Self::Stream, Self::Comparison, Self::Mark, Self::Grant, Self::History, Self::Inquiry, Self::Roster];
}

impl Moment {
    pub(crate) const ALL: [Moment; 15] = [
        Moment::Batch,
        Moment::Hello,
        Moment::Stop,
        Moment::Start,
        Moment::View,
        Moment::Listing,
        Moment::Move,
        Moment::Answer,
        Moment::Boot,
        Moment::Leave,
        Moment::Part,
        Moment::Call,
        Moment::Merge,
        Moment::Lock,
        Moment::Handshake,
    ];

    /// The step at which a fault of either end interrupts this message.
    pub(super) fn of_exchange(body: &HubMessage) -> Option<Self> {
        Some(Self::Recovery(match body {
            HubMessage::Call(_) | HubMessage::Mail { .. } => {
                return Some(Self::Call);
            }
            HubMessage::Batch { number: 0, .. } | HubMessage::Resync { .. } => Recovery::Stream,
            HubMessage::Batch { batch, .. } if !batch.grants.is_empty() => Recovery::Grant,
            HubMessage::Batch { batch, .. } if batch.installed.is_some() => Recovery::Mark,
            HubMessage::Digests { .. } | HubMessage::PullRange { .. } => Recovery::Comparison,
            HubMessage::HistoryAsk { .. } | HubMessage::History { .. } => Recovery::History,
            HubMessage::CallInquiry(_) | HubMessage::CallReport(_) => Recovery::Inquiry,
            HubMessage::Memory(_) | HubMessage::Reset(_) | HubMessage::Retire { .. } => Recovery::Roster,
            _ => return None,
        }))
    }

    /// How long after this step a fault may strike, in microseconds.
    pub(crate) fn fault_window(self) -> u64 {
        match self {
            Moment::Boot | Moment::Leave => 2_000_000,
            Moment::Joining(Joining::Comparing) => 1_000,
            // The search for a cluster lasts this long.
            Moment::Joining(_) => 3_000_000,
            Moment::Part => 200,
            Moment::Receipt | Moment::Commit => 50,
            _ => 5_000,
        }
    }
}

/// How often a run has taken one of the core's rare branches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize)]
#[non_exhaustive]
pub struct Reached {
    /// How many steps took it.
    pub steps: u64,
    /// The time of the last such step before the faults ended, in microseconds.
    pub last: Option<u64>,
}

impl Reached {
    pub(super) fn add(&mut self, time: Option<u64>) {
        self.steps += 1;
        self.last = time.or(self.last);
    }
}
