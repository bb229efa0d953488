//! Reports from instances to the driver.

use std::sync::Arc;

use process_hub_core::driver::{ChildEvent, DropCause, ExitReason};
use process_hub_core::id::{ChildId, HubId, RequestId};
use tokio::sync::mpsc;

use crate::instance::deferral::PendingLimit;
use crate::instance::direct::Ticket;

/// A report from an instance's task to the driver.
#[derive(Debug)]
pub(crate) struct ChildReport {
    pub(crate) hub: HubId,
    pub(crate) sequence: u64,
    pub(crate) report: Report,
}

#[derive(Debug)]
pub(crate) enum Report {
    Event(ChildEvent),
    /// The reply of a service, which has no instance.
    ServiceReply(ChildEvent),
    /// The ticket keeps the instance's next reply behind this report.
    Deferral(PendingLimit, Ticket),
    /// A shortcut has taken a message. This report is about no instance.
    ShortcutUsed,
    /// A monitor was dropped before its answer. This report is about no instance either.
    MonitorDropped(RequestId),
    /// The instance is about to exit by itself. The `Arc` is a clone of `HubShared::unapplied_endings`; the driver
    /// drops it once the read view reflects the exit.
    Ending(ExitReason, Arc<()>),
    /// The instance has taken a message from a mailbox whose room the driver awaits.
    Room,
    /// This many messages to the child are lost.
    Dropped(ChildId, DropCause, u64),
    /// This leaving node still owes the child this many casts. This report is about no instance.
    CastsOwed(ChildId, u64),
}

impl From<ChildEvent> for Report {
    fn from(event: ChildEvent) -> Self {
        Self::Event(event)
    }
}

/// The channel from children to the driver. It needs no bound: an instance reports only its start, that it is ending,
/// its end, one deferral at a time, two reports per delivered message, and two per task. One `ShortcutUsed` is under way at a time.
/// Each monitor reports once at most, and an idle instance once for each period of its timer.
pub(crate) type ChildReports = mpsc::UnboundedSender<ChildReport>;
