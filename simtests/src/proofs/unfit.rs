//! `docs/internals/placement.md`, "Unfit members": a new stream repeats the reports.

use std::collections::BTreeMap;

use process_hub_core::driver::{Input, Request};
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HubMessage, Snapshot};
use process_hub_core::steering::Steer;

use super::{CheckContext, Event};
use crate::oracles::seen::Seen;

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<Reporter>,
}

#[derive(Debug, Default)]
struct Reporter {
    /// Each listed start that the node cannot read, and the last stream to each member that has had the report.
    reports: BTreeMap<ChildId, (u64, BTreeMap<Member, u32>)>,
    /// The epoch of the stream to each member, and how many batches were sent without a gap.
    streams: BTreeMap<Member, (u32, u64)>,
}

impl Checks {
    /// UNFIT: a stream's listing repeats the reports of the stream before, unless the start or the labels have changed.
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let Reporter { reports, streams } = at.node_entry(&mut self.nodes);
        let listed = |id| at.truth.ledger.listed_version(at.node.host, id);
        match event {
            Event::Input(Input::Unreadable { id, .. }) => {
                reports.extend(listed(id).map(|start| (id.clone(), (start, BTreeMap::new()))));
            }
            _ if reports.is_empty() => {}
            Event::Input(Input::Request { request: Request::Steer { act: Steer::Labels(_), .. }, .. }) => {
                reports.clear()
            }
            Event::Other(&Seen::Row { id, .. }) if reports.get(id).is_some_and(|it| Some(it.0) != listed(id)) => {
                reports.remove(id);
            }
            Event::Sent(to, HubMessage::Batch { epoch, number, batch }) => {
                for report in &batch.unreadable {
                    if let Some((_, sent)) = reports.get_mut(&report.id) {
                        sent.insert(to.clone(), *epoch);
                    }
                }

                let next = streams.entry(to.clone()).or_default();
                if (*epoch, *number) != (*epoch, 0).max(*next) {
                    return;
                }

                *next = (*epoch, number + 1);
                if batch.snapshot == Snapshot::Last {
                    let omitted = reports
                        .iter()
                        .find(|(_, (_, sent))| sent.get(to).is_some_and(|last| last < epoch));
                    at.check("UNFIT", omitted.is_none(), || format!("the listing for {to} omits {omitted:?}"));
                }
            }
            _ => {}
        }
    }
}
