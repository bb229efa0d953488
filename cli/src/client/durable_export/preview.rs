//! Finds the effects of a restore while its backup is checked: the work that resumes, and the children that come back.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};

use process_hub_durable::__private::PendingWork;

use crate::api::durable::{IdsRow, RecordRow};
use crate::client::HubClient;
use crate::client::http::encode_segment;
use crate::failure::Outcome;
use crate::output::warn;

const EXAMPLES: usize = 8;

#[derive(Default)]
pub(super) struct Preview {
    pub(super) work: PendingWork,
    /// The children that have a state in the backup and none in the store, and the first of them.
    absent: usize,
    examples: Vec<String>,
    /// The sorted hashes of each kind's ids in the store. `None` if the node cannot list the kind.
    present: BTreeMap<String, Option<Vec<u64>>>,
    hasher: RandomState,
}

impl Preview {
    pub(super) fn add(&mut self, hub: &HubClient, kind: &str, row: &RecordRow) {
        if !row.bytes().is_some_and(|record| self.work.add(kind, &row.id, &record)) {
            return;
        }

        let present = self
            .present
            .entry(kind.to_owned())
            .or_insert_with(|| hashed_ids(hub, kind, &self.hasher).ok());
        if present
            .as_ref()
            .is_some_and(|ids| ids.binary_search(&self.hasher.hash_one(&row.id)).is_err())
        {
            self.absent += 1;
            if self.examples.len() < EXAMPLES {
                self.examples.push(format!("{kind} `{}`", row.id));
            }
        }
    }

    pub(super) fn work_in_words(&self) -> String {
        let PendingWork { alarms, requests, messages, .. } = self.work;
        format!("{alarms} alarms, {requests} activities or asks, and {messages} messages")
    }

    pub(super) fn warn_of_work(&self) {
        if self.work != PendingWork::default() {
            warn(format_args!(
                "the backup may be of another cluster, and its {} will run here too; to prevent that, press ctrl-c now \
                 and add --hold",
                self.work_in_words()
            ));
        }
    }

    pub(super) fn warn_of_revivals(&self) {
        if self.absent > 0 {
            warn(format_args!(
                "{} children that were deleted or erased since the backup come back, such as {}: repeat any erasure \
                 after the restore",
                self.absent,
                self.examples.join(", ")
            ));
        }
    }
}

fn hashed_ids(hub: &HubClient, kind: &str, hasher: &RandomState) -> Outcome<Vec<u64>> {
    let mut hashes = Vec::new();
    let mut query = Some(String::new());
    while let Some(after) = query {
        let page: IdsRow = hub.get(&format!("/durable/{}?limit=1000{after}", encode_segment(kind)))?;
        hashes.extend(page.ids.iter().map(|id| hasher.hash_one(id)));
        query = page.next.map(|next| format!("&after={}", encode_segment(&next)));
    }

    hashes.sort_unstable();
    Ok(hashes)
}
