//! The events of a history.

use process_hub_core::driver::{Belongings, ChildEvent, StopReason};
use process_hub_core::id::{ChildId, NodeId, Pid, Token};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::monitor::EndReason;
use process_hub_core::request::{ChildFailure, StartError, StartOutcome, StopError, StopOutcome};
use process_hub_core::spec::{Metadata, Role};

/// Something that a caller, a reader of lookups or a child has seen. Each event concerns one child.
///
/// The test chooses the numbers. `start` identifies a start of the child, so put that number into the child's
/// arguments. `operation` identifies a message, and a *state* is the list of the operations that went into it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are explained above and with their variants")]
pub enum Event<'a> {
    /// A caller requests a start.
    Start { start: u64 },
    /// The caller of a start has its answer.
    Started { node: &'a NodeId, start: u64, outcome: Outcome },
    /// A caller requests a stop at `node`.
    Stop { node: &'a NodeId, request: u64 },
    /// The caller of a stop has its answer.
    Stopped { node: &'a NodeId, request: u64, outcome: Outcome },
    /// A caller sends a call or a cast through `node`.
    Send { node: &'a NodeId, operation: u64 },
    /// A call has returned the child's reply to the operation `to`.
    Replied { operation: u64, to: u64 },
    /// A call has returned an error.
    Failed { operation: u64, may_have_been_handled: bool },
    /// A lookup on `node` shows this start as declared, or none.
    Listed { node: &'a NodeId, start: Option<u64> },
    /// An instance begins to start.
    Began { instance: &'a Pid, start: u64 },
    /// An instance gets a token with which it is to be active.
    Granted { token: &'a Token },
    /// An instance begins to handle messages, goes on after a failed move, or gets another role.
    Serves { instance: &'a Pid, role: Role, token: &'a Token },
    /// An instance has given its state away, and handles no messages until it serves again.
    Frozen { instance: &'a Pid },
    /// An instance has handled a message.
    Handled { instance: &'a Pid, operation: u64 },
    /// An instance has replaced its state with a predecessor's.
    Adopted { instance: &'a Pid, state: &'a [u64] },
    /// An instance has merged the state of the instance `from` into its own.
    Merged { instance: &'a Pid, from: &'a Pid, state: &'a [u64] },
    /// An instance has ended. `by_itself` is false if its node had asked it to.
    Ended { instance: &'a Pid, by_itself: bool },
    /// The child has ended on `node` in such a way that its restart rule removes it from the hub, or is idle there.
    Finished { node: &'a NodeId },
    /// A caller on `node` begins to watch an instance that has begun.
    Monitor { node: &'a NodeId, request: u64, instance: &'a Pid },
    /// A monitor or a watch has its answer. `reason` is `None` if the request was refused or cancelled.
    Reported { node: &'a NodeId, request: u64, reason: Option<&'a EndReason> },
    /// The start that `node` has just listed has this metadata.
    ListedMetadata { node: &'a NodeId, metadata: &'a Metadata },
    /// A caller requests a change of metadata. The test sets no value twice, and stays within the limits.
    Change { node: &'a NodeId, request: u64, change: &'a MetadataChange },
    /// The caller of a change of metadata has its answer.
    Changed { node: &'a NodeId, request: u64, outcome: Outcome },
    /// The message that was just sent through `node` is a call, or a cast that waits for room.
    Awaited { node: &'a NodeId, operation: u64 },
    /// A cast has returned without an error.
    Accepted { operation: u64 },
    /// A message has entered a mailbox.
    Delivered { operation: u64 },
    /// A message has found the mailbox of an instance full.
    Overflowed { instance: &'a Pid, operation: u64 },
    /// A node has counted this many messages as dropped.
    Dropped { count: u64 },
    /// An instance has given its state away with these belongings. `snapshot` is a hash of the state's bytes.
    Packed { snapshot: u64, belongings: &'a Belongings },
    /// An instance has been given a state with these belongings, which may be empty.
    Unpacked { snapshot: u64, belongings: &'a Belongings },
    /// A caller on `node` begins to follow the child by its name. A history with watches needs [`Event::Observed`].
    Watch { node: &'a NodeId, request: u64 },
    /// An instance's node learns of an event, such as the exit. `order` says why the node has asked for a stop, if it has.
    Observed { instance: &'a Pid, event: &'a ChildEvent, order: Option<StopReason> },
}

/// The answer to a start or a stop, for one child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outcome {
    /// The child runs, or has ended.
    Succeeded,
    /// The request has changed nothing.
    Refused,
    /// The node has carried the request out, but other nodes may never learn of it.
    Initiated,
    /// The node has undone the start.
    RolledBack,
    /// The request may take effect, also later, or never.
    Unknown,
}

impl Outcome {
    /// Reads the reply to a start.
    #[must_use]
    pub fn of_start(reply: &Result<StartOutcome, StartError>, child: &ChildId) -> Self {
        match reply {
            Err(StartError::TimedOut) => Outcome::Unknown,
            Err(_) => Outcome::Refused,
            Ok(StartOutcome::Initiated) => Outcome::Initiated,
            Ok(StartOutcome::Done(result)) => match result.errors.iter().find(|error| error.id == *child) {
                Some(error) if error.reason == ChildFailure::AlreadyStarted => Outcome::Refused,
                _ if result.rollback => Outcome::RolledBack,
                Some(_) => Outcome::Unknown,
                None => Outcome::Succeeded,
            },
        }
    }

    /// Reads the reply to a stop.
    #[must_use]
    pub fn of_stop(reply: &Result<StopOutcome, StopError>, child: &ChildId) -> Self {
        match reply {
            Err(StopError::TimedOut) => Outcome::Unknown,
            Err(_) => Outcome::Refused,
            Ok(StopOutcome::Initiated) => Outcome::Initiated,
            Ok(StopOutcome::Done(result)) => match result.errors.iter().find(|error| error.id == *child) {
                Some(error) if error.reason == ChildFailure::NotFound => Outcome::Refused,
                Some(error) if error.reason == ChildFailure::NodeDown => Outcome::Initiated,
                Some(_) => Outcome::Unknown,
                None => Outcome::Succeeded,
            },
        }
    }
}
