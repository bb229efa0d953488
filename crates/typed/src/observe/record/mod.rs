//! The flight recorder: records a node's inputs, so that its run can be replayed exactly.
//!
//! A node's core is deterministic: it depends only on its initial state and on each step, a `(now, Input)` pair. The
//! driver (the node's event loop) encodes the steps in blocks and passes them to a [`RecordSink`], which must accept or
//! reject them at once: the driver never waits for a disk. Each step carries a rolling hash of the core's effects
//! (outputs) so far, which a replay compares with its own hash.
//!
//! # What can be replayed
//! A record has no snapshots of the node's state, so it can be replayed only from its beginning up to the first gap. A
//! gap arises when the sink is full, or an older part was deleted. Later steps can still be read, with their inputs and
//! times.
//!
//! Opening a hub with a custom strategy leaves a gap, because the strategy's results are not recorded. An exact replay
//! needs the release that wrote the record, and a machine of the same word size.

mod recorder;
mod replay;
mod segment;

pub(crate) use recorder::Recorder;
pub use recorder::{Piece, RecordSink, Sink};
pub use replay::{Observer, Replay, ReplayError, Replayed};
pub use segment::{Head, RecordError, Recorded, Segment, SegmentWriter};
