//! A hub's two files: when to write them, and in which order a restarted node gets them back.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt::Debug;

use process_hub_core::__private::causes::{MAX_LEN, with_causes};
use process_hub_core::__private::files;
use process_hub_core::__private::files::BadFile;
use process_hub_core::__private::host::saves::{File, pause_after};
use process_hub_core::config::{HubConfig, HubOptions};
use process_hub_core::driver::{Effect, Input, Reply, Request};
use process_hub_core::id::{HubId, NodeId, RequestId};
use process_hub_core::saved::{SavedPart, SavedState, Saving};
use process_hub_core::wire::EncodeError;
use process_hub_core::{Hub, Node, Time};

use crate::files::Writer;
use crate::{EmbedError, Files};

/// Saves one hub, in the same files as the data directory of the program `process-hub`.
///
/// The hub's small state is written as soon as the node asks. Its declared children are written after a change, at most
/// once a second. The children's own states are not saved.
///
/// The driver opens the hub with the inputs of [`start_up`](Self::start_up). In each turn of its loop, it passes every
/// effect to [`apply`](Self::apply), calls [`poll`](Self::poll), and passes [`next_input`](Self::next_input) to the node.
#[derive(Debug)]
pub struct Disk {
    cluster: String,
    hub: HubId,
    /// The content of the files, until `start_up`.
    loaded: Option<(Option<SavedState>, Vec<SavedPart>)>,
    /// The unanswered or failed requests of `start_up`. A save would overwrite the children that they restore.
    restoring: BTreeSet<RequestId>,
    state: Writer,
    confirmed: Option<u64>,
    children: Writer,
    /// The digest of the children in the latest save, and whether they have changed since.
    saved_digest: Option<u64>,
    has_changed: bool,
    /// The save that is being encoded, one part in each turn.
    saving: Option<(Saving, Vec<u8>)>,
    saves: u64,
    save_began_at: Time,
    next_save_at: Time,
    has_left: bool,
}

/// Reads and decodes one of the hub's files. `remedy` is the advice for a damaged file.
fn read<T, V: Debug>(
    files: &mut dyn Files,
    (name, cluster): (&str, &str),
    decode: impl Fn(&[u8]) -> Result<(String, T), BadFile<V>>,
    is_of_hub: impl Fn(&T) -> bool,
    remedy: &str,
) -> Result<Option<T>, EmbedError> {
    let problem = match files.read(name).map(|bytes| bytes.as_deref().map(decode)) {
        Ok(None) => return Ok(None),
        Ok(Some(Ok((of, _)))) if of != cluster => {
            format!("it belongs to cluster {of:?}, and the node to {cluster:?}: name another directory")
        }
        Ok(Some(Ok((_, content)))) if is_of_hub(&content) => return Ok(Some(content)),
        Ok(Some(Ok(_))) => "it holds the data of another hub: move it away".into(),
        Ok(Some(Err(bad @ BadFile::Version(_)))) => format!("{bad}: start the release that wrote it"),
        Ok(Some(Err(bad))) => format!("{bad}: {remedy}"),
        Err(error) => format!("it cannot be read: {}", with_causes(&*error, MAX_LEN)),
    };

    Err(EmbedError::File { name: name.into(), problem })
}

impl Disk {
    /// Reads the files of `hub`, if there are any, for the node named `node`.
    ///
    /// # Errors
    /// When a file is unreadable or damaged, or belongs to another cluster or hub.
    pub fn open(files: &mut dyn Files, cluster: &str, node: &NodeId, hub: &HubId) -> Result<Self, EmbedError> {
        let state_name = files::name(hub, files::STATE);
        let children_name = files::name(hub, files::CHILDREN);
        // An older copy of the state is no remedy: the node would break the promises that it has made since.
        let remedy = "remove it, start the node while the others are up, and repeat any drain or cordon of this node";
        let state = read(files, (&state_name, cluster), files::read_state, |state| state.hub() == hub, remedy)?;
        let remedy = "put a copy of it in its place, or move it away once another node that knows these children is up";
        let is_of_hub = |parts: &Vec<SavedPart>| parts.iter().all(|part| part.hub() == hub);
        let parts = read(files, (&children_name, cluster), files::read_children, is_of_hub, remedy)?;
        if let Some(by) = state.as_ref().map(|state| &state.by().node).filter(|by| *by != node) {
            crate::log::warn!(%hub, %by, "ignoring the hub's saved state, because a node of another name wrote it");
        }

        Ok(Self {
            cluster: cluster.into(),
            hub: hub.clone(),
            loaded: Some((state, parts.unwrap_or_default())),
            restoring: BTreeSet::new(),
            state: Writer::new(state_name, File::State),
            confirmed: None,
            children: Writer::new(children_name, File::Children),
            saved_digest: None,
            has_changed: false,
            saving: None,
            saves: 0,
            save_began_at: Time::ZERO,
            next_save_at: Time::ZERO,
            has_left: false,
        })
    }

    /// The inputs that open the hub and restore it. Pass them to the node in this order, before any input from a link.
    /// `next_id` supplies unused request ids. A second call returns nothing.
    pub fn start_up(
        &mut self,
        config: HubConfig,
        options: HubOptions,
        mut next_id: impl FnMut() -> RequestId,
    ) -> Vec<Input> {
        let Some((state, parts)) = self.loaded.take() else { return Vec::new() };
        let mut inputs = Vec::from([Input::Disk { hub: self.hub.clone(), last: state.map(Box::new) }]);
        let restores = parts
            .into_iter()
            .map(|part| Request::Restore { hub: self.hub.clone(), part: part.into() });
        for request in [Request::OpenHub(config.into(), options)].into_iter().chain(restores) {
            let id = next_id();
            self.restoring.insert(id);
            inputs.push(Input::Request { id, request });
        }

        inputs
    }

    /// Takes the hub's [`Effect::Persist`], and the replies to `start_up` that report success. Hands all other effects
    /// back.
    pub fn apply(&mut self, effect: Effect) -> Option<Effect> {
        match &effect {
            Effect::Persist { number, state } if *state.hub() == self.hub => {
                match files::write_state(&self.cluster, state) {
                    Ok(content) => self.state.set(*number, content),
                    Err(error) => {
                        crate::log::error!(hub = %self.hub, error = format!("{error}"), "the state is not saved")
                    }
                }
                return None;
            }
            Effect::Reply { id, reply: Reply::Opened(Ok(())) | Reply::Restored(Ok(())) }
                if self.restoring.contains(id) =>
            {
                self.restoring.remove(id);
                return None;
            }
            Effect::Reply { id, reply } if self.restoring.contains(id) => {
                crate::log::error!(hub = %self.hub, ?reply, "the hub is not restored, so its children will not be saved");
            }
            Effect::Reply { reply: Reply::Left(_), .. } => self.has_left = true,
            _ => {}
        }

        Some(effect)
    }

    /// Begins the writes that are due, and takes the outcomes of earlier ones.
    pub fn poll(&mut self, now: Time, node: &Node, files: &mut dyn Files) {
        self.confirmed = self.state.poll(now, files).or(self.confirmed);
        let hub_to_save = node
            .hub(&self.hub)
            .filter(|_| self.loaded.is_none() && self.restoring.is_empty());
        match hub_to_save {
            None => {
                self.saving = None;
                self.has_changed = false;
            }
            Some(hub) => {
                if let Err(error) = self.save(now, hub) {
                    crate::log::error!(hub = %self.hub, error = format!("{error}"), "the children are not saved");
                }
            }
        }
        self.children.poll(now, files);
    }

    /// Encodes the next part of a save, if one is due.
    fn save(&mut self, now: Time, hub: &Hub) -> Result<(), EncodeError> {
        let print = Some(hub.saved_print());
        self.has_changed = self.saved_digest != print;

        let (mut saving, mut content) = match self.saving.take() {
            Some(unfinished) => unfinished,
            None if self.has_changed && self.save_at() <= now => {
                self.saved_digest = print;
                self.save_began_at = now;
                self.has_changed = false;
                (hub.begin_saving(), files::begin_children(&self.cluster)?)
            }
            None => return Ok(()),
        };
        let Some(part) = hub.save_part(&mut saving) else { return Ok(()) };
        files::write_part(&part, &mut content)?;

        if part.is_last() {
            self.saves += 1;
            self.next_save_at = now + pause_after(now.since(self.save_began_at));
            self.children.set(self.saves, content);
        } else {
            self.saving = Some((saving, content));
        }

        Ok(())
    }

    fn save_at(&self) -> Time {
        if self.has_left || self.saving.is_some() {
            Time::ZERO
        } else {
            self.next_save_at
        }
    }

    /// The next input for the node.
    pub fn next_input(&mut self) -> Option<Input> {
        self.confirmed
            .take()
            .map(|number| Input::Persisted { hub: self.hub.clone(), number })
    }

    /// When the driver must run its loop again; `None` if all changes up to the last `poll` are on the disk. A node
    /// that has left waits for `None` before its process ends.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        let save = (self.has_changed || self.saving.is_some()).then(|| self.save_at());
        [self.confirmed.map(|_| Time::ZERO), self.state.due(), self.children.due(), save]
            .into_iter()
            .flatten()
            .min()
    }
}
