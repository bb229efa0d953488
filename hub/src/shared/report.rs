//! Reports from instances to the driver.

use process_hub_core::driver::ChildEvent;
use process_hub_core::id::HubId;
use tokio::sync::mpsc;

use crate::instance::deferral::PendingLimit;

/// What an instance's task tells the driver.
#[derive(Debug)]
pub(crate) struct ChildReport {
    pub(crate) hub: HubId,
    pub(crate) sequence: u64,
    pub(crate) report: Report,
}

#[derive(Debug)]
pub(crate) enum Report {
    Event(ChildEvent),
    Deferral(PendingLimit),
}

impl From<ChildEvent> for Report {
    fn from(event: ChildEvent) -> Self {
        Self::Event(event)
    }
}

impl From<PendingLimit> for Report {
    fn from(unread: PendingLimit) -> Self {
        Self::Deferral(unread)
    }
}

/// To the driver from the children. Not bounded by itself: an instance reports its start, its end, one deferral at a
/// time, and one reply a message it was given, and all of these are bounded.
pub(crate) type ChildReports = mpsc::UnboundedSender<ChildReport>;
