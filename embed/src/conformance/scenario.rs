//! The user's side of a simulation.

use core::fmt::Debug;
use std::vec::Vec;

use process_hub_core::Time;
use process_hub_core::id::{ChildId, Kind, NodeId};
use process_hub_core::request::CallError;
use process_hub_core::spec::ChildSpec;

use crate::{BoxError, Children, Instance};

pub(super) type ChildOf<S> = <<S as Scenario>::Children as Children>::Child;

/// Your children, their messages and your checks, for [`Conformance::simulate`](super::Conformance::simulate).
///
/// One value serves all nodes of a run and survives their crashes, so it can hold a model or a mock database. An error
/// from any method fails the run. The guide is `docs/core/simulate-embedded.md`, in the project's source.
pub trait Scenario: 'static {
    /// Your children, as they run in production.
    type Children: Children;
    /// The part of a child that a move must keep.
    type State: PartialEq + Debug;

    /// Creates the `Children` of a process. Called at each start of the nodes `n1`, `n2` and `n3`.
    fn children(&mut self, node: &NodeId) -> Self::Children;

    /// Builds a message to a child. The seed or the fuzzer picks `choice` and `bytes`, which may be empty.
    fn message(&mut self, child: &ChildId, choice: u8, bytes: &[u8]) -> Vec<u8>;

    /// Reads a child's state. The value before `save` must equal the value after `load`, and after an aborted move.
    /// Read the fields directly, because `save` is under test.
    fn state(&self, child: &ChildOf<Self>) -> Self::State;

    /// The spec that `Children::start` gets for `ann`, `bob`, `cyd` or `dot`. By default it has the kind `child` and no
    /// arguments. The spec does not affect placement.
    fn spec(&mut self, child: ChildId) -> Result<ChildSpec, BoxError> {
        Ok(ChildSpec::new(child, Kind::new("child")?, []))
    }

    /// Runs your loop's logic for a serving child, every 50 ms. `now` is the time since the child's process began.
    fn frame(
        &mut self,
        _now: Time,
        _children: &mut Self::Children,
        _child: &mut ChildOf<Self>,
    ) -> Result<(), BoxError> {
        Ok(())
    }

    /// Checks a serving child, after each pump of its node.
    fn check(&mut self, _instance: &Instance, _child: &ChildOf<Self>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Checks the outcome of a call, as its caller sees it. Faults cause most errors, so by default only
    /// two fail the run: an error from `Children::handle`, and a message or reply that is too large.
    fn replied(&mut self, _child: &ChildId, _message: &[u8], reply: Result<&[u8], &CallError>) -> Result<(), BoxError> {
        match reply {
            Err(error @ (CallError::Failed(..) | CallError::TooLarge { .. })) => {
                Err(std::format!("{error}. If that is intended, implement `Scenario::replied`").into())
            }
            _ => Ok(()),
        }
    }
}
