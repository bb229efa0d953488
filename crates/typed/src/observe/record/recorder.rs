//! The driver's side of recording: encodes steps as they happen, and passes them to the sink in blocks.

use std::fmt;
use std::sync::Arc;

use process_hub_core::Time;
use process_hub_core::driver::{Effect, Effects, Fingerprint, Input};
use process_hub_core::wire::record::{Beginning, RecordedStep};

/// A block is passed to the sink as soon as it reaches this many bytes.
const BLOCK_BYTES: usize = 256 << 10;

/// A piece of a record. The driver emits the beginning once, then steps and gaps.
#[derive(Clone, Debug, PartialEq)]
pub enum Piece {
    /// The node's initial state.
    Beginning(Box<Beginning>),
    /// Consecutive encoded steps.
    Steps {
        /// The number of the first step.
        first: u64,
        /// The number of steps.
        count: u32,
        /// The encoded steps, concatenated.
        bytes: Vec<u8>,
    },
    /// Steps that were lost.
    Gap {
        /// The number of the first step.
        first: u64,
        /// The number of steps.
        count: u64,
    },
}

/// The destination of a flight record.
pub trait RecordSink: Send + Sync + 'static {
    /// Accepts a piece, or returns it if there is no room. The steps of a returned piece are lost, and the sink later
    /// receives a `Piece::Gap` for them. The driver calls this method between two steps of the node, so it must not
    /// block.
    ///
    /// # Errors
    /// Returns the piece if there is no room.
    fn put(&self, piece: Piece) -> Result<(), Piece>;
}

/// A type-erased [`RecordSink`].
#[derive(Clone)]
pub struct Sink(Arc<dyn RecordSink>);

impl Sink {
    /// Wraps a sink for [`crate::NodeOptions::record`].
    pub fn new(sink: impl RecordSink) -> Self {
        Self(Arc::new(sink))
    }
}

impl fmt::Debug for Sink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink")
    }
}

/// Encodes one node's steps, and buffers them until they are passed to the sink.
#[derive(Debug)]
pub(crate) struct Recorder {
    sink: Sink,
    fingerprint: Fingerprint,
    next_step: u64,
    first_step: u64,
    count: u32,
    bytes: Vec<u8>,
    /// The offset of the current step in `bytes`; `None` if that step is not recorded.
    step_offset: Option<usize>,
    /// Lost steps that the sink has not been notified of: the number of the first, and the count.
    pending_gap: Option<(u64, u64)>,
}

impl Recorder {
    /// Starts a record. Returns `None` if the sink rejects the initial state, without which the steps are useless.
    pub(crate) fn begin(sink: Sink, beginning: Beginning) -> Option<Self> {
        if sink.0.put(Piece::Beginning(Box::new(beginning))).is_err() {
            crate::log::warn!("nothing is recorded: there is no room for the beginning");
            return None;
        }

        let fingerprint = Fingerprint::default();
        Some(Self {
            sink,
            fingerprint,
            next_step: 0,
            first_step: 0,
            count: 0,
            bytes: Vec::new(),
            step_offset: None,
            pending_gap: None,
        })
    }

    /// Records the input of a step. Call it before the node handles the input.
    pub(crate) fn input(&mut self, now: Time, input: &Input) {
        let start = self.bytes.len();
        self.step_offset = (RecordedStep::open(now, input, &mut self.bytes).is_ok()).then_some(start);

        // Leave out a request that exceeds the decoder's limits, because a replay could not read it. If the core
        // rejects the request, nothing changes and the omission is harmless. Otherwise the record gets a gap.
        if let (Input::Request { .. }, Some(start)) = (input, self.step_offset)
            && !RecordedStep::reads_back(&self.bytes[start..])
        {
            self.bytes.truncate(start);
            self.step_offset = None;
        }
    }

    /// Completes the current step with the hash of its effects.
    pub(crate) fn effects(&mut self, effects: &Effects) {
        if self.step_offset.take().is_none() {
            let refused = effects.len() == 1 && effects.iter().all(|effect| matches!(effect, Effect::Reply { .. }));
            if !refused {
                crate::log::warn!(
                    step = self.next_step,
                    "a request cannot be recorded, such as a hub with a custom strategy: later steps cannot be replayed"
                );
                self.fingerprint.add(effects);
                self.record_gap(1);
            }
            return;
        }

        self.fingerprint.add(effects);
        RecordedStep::close(self.fingerprint.value(), &mut self.bytes);
        self.next_step += 1;
        self.count += 1;

        if self.bytes.len() >= BLOCK_BYTES {
            self.flush();
        }
    }

    /// Marks the next `count` steps as lost.
    fn record_gap(&mut self, count: u64) {
        self.flush();
        let (_, lost) = self.pending_gap.get_or_insert((self.next_step, 0));
        *lost += count;
        self.next_step += count;
        self.first_step = self.next_step;
    }

    /// Passes any pending gap and the buffered steps to the sink.
    pub(crate) fn flush(&mut self) {
        if let Some((first, count)) = self.pending_gap
            && self.sink.0.put(Piece::Gap { first, count }).is_ok()
        {
            self.pending_gap = None;
        }

        if self.count == 0 {
            return;
        }

        let room = self.bytes.len();
        let bytes = std::mem::replace(&mut self.bytes, Vec::with_capacity(room.min(BLOCK_BYTES)));
        let first = self.first_step;
        let count = self.count;
        self.first_step = self.next_step;
        self.count = 0;

        let kept = self.pending_gap.is_none() && self.sink.0.put(Piece::Steps { first, count, bytes }).is_ok();
        if !kept {
            let (_, lost) = self.pending_gap.get_or_insert((first, 0));
            *lost += u64::from(count);
        }
    }
}
