//! The watches of embedded children, as requests to the node.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;

use bytes::Bytes;
use process_hub_core::__private::WatchList;
use process_hub_core::Node;
use process_hub_core::driver::{Input, Request};
use process_hub_core::id::{ChildId, HubId, RequestId};
use process_hub_core::monitor::{EndReason, WatchFrom};

use crate::instances::Key;

type Name = (HubId, ChildId);

/// A child's changes to its watches: see [`Children::update_watches`](crate::Children::update_watches).
#[derive(Debug)]
pub struct WatchChanges(pub(crate) Vec<(ChildId, bool)>);

impl WatchChanges {
    /// Follows a child of the same hub by its name. Watching the name again discards an end that is yet to be reported
    /// if, and only if, a newer instance runs or is being started.
    pub fn watch(&mut self, id: ChildId) {
        self.0.push((id, true));
    }

    /// Ends a watch without a report.
    pub fn unwatch(&mut self, id: ChildId) {
        self.0.push((id, false));
    }
}

#[derive(Debug, Default)]
struct Watcher {
    list: WatchList<(HubId, RequestId, WatchFrom)>,
    /// The answers that wait until the instance serves.
    answers: VecDeque<(RequestId, EndReason)>,
    /// The open requests that have replaced an earlier watch of their name.
    repeats: BTreeSet<RequestId>,
}

#[derive(Debug, Default)]
pub(crate) struct Watches {
    watchers: BTreeMap<Key, Watcher>,
    requests: BTreeMap<RequestId, (Key, Name)>,
    /// The ids count down from the highest, and so never meet the driver's.
    issued: u64,
    pub(crate) inputs: VecDeque<Input>,
}

impl Watches {
    pub(crate) fn change(&mut self, key: &Key, changes: WatchChanges, is_starting: bool) {
        for (id, is_wanted) in changes.0 {
            let name = (key.0.clone(), id);
            let Watcher { list, answers, repeats } = self.watchers.entry(key.clone()).or_default();
            if is_starting {
                list.from_start.insert(name.clone());
            }

            // An end that the node has judged a second time stands. Otherwise a child that names its watches in every
            // update would discard each report.
            let open = list.open.get(&name).map(|(_, id, _)| *id);
            let is_confirmed = |id| repeats.contains(&id) && answers.iter().any(|(answered, _)| *answered == id);
            if is_wanted && open.is_some_and(is_confirmed) {
                continue;
            }

            let from = open.map_or(WatchFrom::Now, WatchFrom::Again);
            self.replace(key, name, is_wanted.then_some(from));
        }
    }

    fn replace(&mut self, key: &Key, name: Name, from: Option<WatchFrom>) {
        let Watcher { list, repeats, .. } = self.watchers.entry(key.clone()).or_default();
        let open = &mut list.open;
        let mut beginning = from;
        if let Some((hub, id, earlier)) = open.remove(&name) {
            self.requests.remove(&id);
            repeats.remove(&id);
            match from {
                // The node ends the earlier request itself. That request's id means nothing to a successor.
                Some(WatchFrom::Again(_)) => beginning = Some(earlier),
                _ => self.inputs.push_back(Input::Cancel { hub, id }),
            }
        }

        let Some((from, beginning)) = from.zip(beginning) else { return };
        let id = RequestId(u64::MAX - self.issued);
        self.issued += 1;
        open.insert(name.clone(), (name.0.clone(), id, beginning));
        self.requests.insert(id, (key.clone(), name.clone()));
        if matches!(from, WatchFrom::Again(_)) {
            repeats.insert(id);
        }

        let (hub, child) = name;
        self.inputs
            .push_back(Input::Request { id, request: Request::Watch { hub, id: child, from } });
    }

    pub(crate) fn has_issued(&self, id: RequestId) -> bool {
        id.0 > u64::MAX - self.issued
    }

    /// Keeps an answer, and returns its watcher.
    pub(crate) fn answered(&mut self, id: RequestId, reason: EndReason) -> Option<Key> {
        let (key, _) = self.requests.get(&id)?;
        self.watchers.get_mut(key)?.answers.push_back((id, reason));
        Some(key.clone())
    }

    /// Takes an instance's next answer, which ends that watch.
    pub(crate) fn next_report(&mut self, key: &Key) -> Option<(ChildId, EndReason)> {
        let watcher = self.watchers.get_mut(key)?;
        loop {
            let (id, reason) = watcher.answers.pop_front()?;
            if let Some((_, name)) = self.requests.remove(&id) {
                watcher.list.open.remove(&name);
                watcher.repeats.remove(&id);
                let (_, child) = name;
                return Some((child, reason));
            }
        }
    }

    pub(crate) fn pack(&self, node: &Node, key: &Key) -> Bytes {
        let Some(Watcher { list, .. }) = self.watchers.get(key) else { return Bytes::new() };
        list.pack(|(hub, id, from)| node.hub(hub).and_then(|hub| hub.watch_mark(*id)).map_or(*from, WatchFrom::Mark))
    }

    pub(crate) fn unpack(&mut self, key: &Key, bytes: &[u8], has_state: bool) -> Result<(), &'static str> {
        let own = self.watchers.get(key).map(|watcher| &watcher.list);
        for (name, from) in WatchList::inherited(own, WatchList::<()>::unpack(bytes)?, has_state) {
            self.replace(key, name, from);
        }
        Ok(())
    }

    /// How many of another copy's open watches an instance lacks. Unreadable watches count once.
    pub(crate) fn count_lacking(&self, key: &Key, bytes: &[u8]) -> usize {
        let Ok(others) = WatchList::<()>::unpack(bytes) else { return 1 };
        let has = |name: &Name| {
            self.watchers
                .get(key)
                .is_some_and(|watcher| watcher.list.open.contains_key(name))
        };
        others.iter().filter(|(name, from)| from.is_some() && !has(name)).count()
    }

    pub(crate) fn watcher_ended(&mut self, key: &Key) {
        for (hub, id, _) in self.watchers.remove(key).into_iter().flat_map(|it| it.list.open.into_values()) {
            self.requests.remove(&id);
            self.inputs.push_back(Input::Cancel { hub, id });
        }
    }
}
