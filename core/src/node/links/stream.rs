//! One connection of [`Links`](super::Links): its stage, and the bytes that wait to be written.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::time::Duration;

use super::{Opening, SendQueue};
use crate::driver::SearchEvent;
use crate::id::Addr;
use crate::time::Time;
use crate::wire::{FrameReader, Peer};

/// How long connecting and the handshake may take together.
const OPEN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a handshake keeps its place when other connections wait for one.
const SLOW_HANDSHAKE: Duration = Duration::from_millis(500);
/// How long the socket may accept no bytes while output is pending.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);
/// How many bytes of a lane are encoded at a time, unless a single message is larger. This bounds how long a probe waits.
const CHUNK_BYTES: usize = 64 << 10;

#[derive(Debug)]
pub(super) struct Stream {
    pub(super) stage: Stage,
    /// The dialled address, until the dial's outcome is queued for the node.
    pub(super) dialled: Option<Addr>,
    pub(super) out: Vec<u8>,
    /// Whether to close the connection once all output is written.
    pub(super) is_closing: bool,
    pub(super) progress: Progress,
    began_at: Time,
    /// The time since which the socket has accepted no bytes from `out`; `None` if it is not stalled.
    stalled_since: Option<Time>,
}

/// How far the other side has responded to a dial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Progress {
    Connecting,
    /// The socket has taken bytes.
    Accepted,
    /// The node has learned that the answer is late.
    Silent,
    Answered,
}

#[derive(Debug)]
pub(super) enum Stage {
    Opening(Box<Opening>),
    Open { peer: Peer, frames: FrameReader, queue: SendQueue },
}

impl Stream {
    pub(super) fn new(now: Time, opening: Opening, dialled: Option<Addr>, out: Vec<u8>) -> Self {
        Self {
            stage: Stage::Opening(Box::new(opening)),
            dialled,
            out,
            is_closing: false,
            progress: Progress::Connecting,
            began_at: now,
            stalled_since: None,
        }
    }

    pub(super) fn is_slow(&self, now: Time) -> bool {
        self.began_at + SLOW_HANDSHAKE <= now
    }

    /// When to report that a dial was accepted, and has no answer.
    pub(super) fn silent_at(&self) -> Option<Time> {
        (self.dialled.is_some() && self.progress == Progress::Accepted).then(|| self.began_at + SearchEvent::SILENCE)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        match self.stage {
            Stage::Opening(_) => Some(self.began_at + OPEN_TIMEOUT),
            Stage::Open { .. } => self.stalled_since.map(|since| since + WRITE_TIMEOUT),
        }
    }

    /// Writes until the socket is full or nothing is left. Returns whether that has ended a congestion.
    pub(super) fn write(&mut self, now: Time, mut socket: impl FnMut(&[u8]) -> usize) -> bool {
        let mut drained = false;
        loop {
            if let (true, Stage::Open { peer, queue, .. }) = (self.out.is_empty(), &mut self.stage) {
                let mut messages = Vec::new();
                drained |= queue.dequeue(now, CHUNK_BYTES, &mut messages);
                for message in messages {
                    if let Err(error) = message.encode_frame(peer.version, &mut self.out) {
                        crate::util::log::error!(peer = %peer.member, %error, "a message could not be sent");
                    }
                }
            }

            if self.out.is_empty() {
                return drained;
            }

            let written = socket(&self.out).min(self.out.len());
            if written == 0 {
                self.stalled_since.get_or_insert(now);
                return drained;
            }

            self.out.drain(..written);
            self.stalled_since = None;
            self.progress = self.progress.max(Progress::Accepted);
        }
    }
}
