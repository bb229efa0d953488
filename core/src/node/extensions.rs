//! The methods of [`Node`] and [`Hub`] that only the other crates of this workspace call. Each forwards to the private
//! method of the same name, which has the documentation.

use alloc::vec::Vec;

use super::Node;
use super::leave::Situation;
use crate::children::calls::shortcut::{RemoteCopy, Shortcut};
use crate::config::HubOptions;
use crate::coordinator::Hub;
use crate::driver::CallKey;
use crate::driver::Reply;
use crate::id::{ChildId, HubId, Member, RequestId};
use crate::migration::WaitingState;
use crate::migration::trials::RefusedState;
use crate::registry::Lookup;
use crate::time::Time;
use crate::wire::protocol::Phase;

/// The unstable methods of [`Node`].
#[allow(missing_docs, reason = "the private methods have them")]
pub trait NodeExt {
    #[must_use]
    fn leave_deadline(&self, hub: &HubId) -> Option<Time>;
    #[must_use]
    fn remote_copy(&self, hub: &HubId, id: &ChildId) -> Option<(&Member, RemoteCopy)>;
    #[must_use]
    fn lend<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool;
    fn recall<T>(
        &mut self,
        now: Time,
        shortcut: &mut Shortcut<T>,
        request: impl FnMut(T) -> RequestId,
    ) -> Vec<(T, Reply)>;
    #[must_use]
    fn leave_situation(&self, hub: Option<&HubId>) -> Situation;
}

impl NodeExt for Node {
    #[inline]
    fn leave_deadline(&self, hub: &HubId) -> Option<Time> {
        Node::leave_deadline(self, hub)
    }

    #[inline]
    fn remote_copy(&self, hub: &HubId, id: &ChildId) -> Option<(&Member, RemoteCopy)> {
        Node::remote_copy(self, hub, id)
    }

    #[inline]
    fn lend<T>(&mut self, shortcut: &mut Shortcut<T>) -> bool {
        Node::lend(self, shortcut)
    }

    #[inline]
    fn recall<T>(
        &mut self,
        now: Time,
        shortcut: &mut Shortcut<T>,
        request: impl FnMut(T) -> RequestId,
    ) -> Vec<(T, Reply)> {
        Node::recall(self, now, shortcut, request)
    }

    #[inline]
    fn leave_situation(&self, hub: Option<&HubId>) -> Situation {
        Node::leave_situation(self, hub)
    }
}

/// The unstable methods of [`Hub`].
#[allow(missing_docs, reason = "the private methods have them")]
pub trait HubExt {
    #[must_use]
    fn has_unsent_restart(&self) -> bool;
    #[must_use]
    fn may_be_taken_over(&self) -> bool;
    #[must_use]
    fn is_waking(&self) -> bool;
    #[must_use]
    fn holds_any_instance(&self) -> bool;
    #[must_use]
    fn holds_instance(&self, sequence: u64) -> bool;
    #[must_use]
    fn keeps_messages_for(&self, id: &ChildId) -> bool;
    #[must_use]
    fn local_instance(&self, id: &ChildId) -> Option<u64>;
    #[must_use]
    fn move_awaits_callback(&self, id: &ChildId) -> bool;
    #[must_use]
    fn work_deadline(&self, sequence: u64) -> Time;
    #[must_use]
    fn call_deadline(&self, sequence: u64, call: &CallKey) -> Option<Time>;
    #[must_use]
    fn local_child(&self, sequence: u64) -> Option<&ChildId>;
    #[must_use]
    fn lookup_running(&self, id: &ChildId) -> Option<(Lookup, bool)>;
    fn phases(&self) -> impl Iterator<Item = (Member, Phase)>;
    fn set_options(&mut self, options: HubOptions);
    fn refused_states(&self) -> impl Iterator<Item = RefusedState<'_>>;
    #[must_use]
    fn slow_successors(&self) -> Option<(&ChildId, usize)>;
    #[must_use]
    fn waiting_state(&self, now: Time) -> Option<WaitingState<'_>>;
    #[must_use]
    fn many_forgotten(&self) -> Option<usize>;
    #[must_use]
    fn worst_suspect(&self) -> Option<(&ChildId, u8)>;
}

impl HubExt for Hub {
    #[inline]
    fn may_be_taken_over(&self) -> bool {
        Hub::may_be_taken_over(self)
    }

    #[inline]
    fn is_waking(&self) -> bool {
        Hub::is_waking(self)
    }

    #[inline]
    fn holds_any_instance(&self) -> bool {
        Hub::holds_any_instance(self)
    }

    #[inline]
    fn holds_instance(&self, sequence: u64) -> bool {
        Hub::holds_instance(self, sequence)
    }

    #[inline]
    fn has_unsent_restart(&self) -> bool {
        Hub::has_unsent_restart(self)
    }

    #[inline]
    fn keeps_messages_for(&self, id: &ChildId) -> bool {
        Hub::keeps_messages_for(self, id)
    }

    #[inline]
    fn local_instance(&self, id: &ChildId) -> Option<u64> {
        Hub::local_instance(self, id)
    }

    #[inline]
    fn move_awaits_callback(&self, id: &ChildId) -> bool {
        Hub::move_awaits_callback(self, id)
    }

    #[inline]
    fn work_deadline(&self, sequence: u64) -> Time {
        Hub::work_deadline(self, sequence)
    }

    #[inline]
    fn call_deadline(&self, sequence: u64, call: &CallKey) -> Option<Time> {
        Hub::call_deadline(self, sequence, call)
    }

    #[inline]
    fn local_child(&self, sequence: u64) -> Option<&ChildId> {
        Hub::local_child(self, sequence)
    }

    #[inline]
    fn lookup_running(&self, id: &ChildId) -> Option<(Lookup, bool)> {
        Hub::lookup_running(self, id)
    }

    #[inline]
    fn phases(&self) -> impl Iterator<Item = (Member, Phase)> {
        Hub::phases(self)
    }

    #[inline]
    fn set_options(&mut self, options: HubOptions) {
        Hub::set_options(self, options);
    }

    #[inline]
    fn refused_states(&self) -> impl Iterator<Item = RefusedState<'_>> {
        Hub::refused_states(self)
    }

    #[inline]
    fn slow_successors(&self) -> Option<(&ChildId, usize)> {
        Hub::slow_successors(self)
    }

    #[inline]
    fn waiting_state(&self, now: Time) -> Option<WaitingState<'_>> {
        Hub::waiting_state(self, now)
    }

    #[inline]
    fn worst_suspect(&self) -> Option<(&ChildId, u8)> {
        Hub::worst_suspect(self)
    }

    #[inline]
    fn many_forgotten(&self) -> Option<usize> {
        Hub::many_forgotten(self)
    }
}
