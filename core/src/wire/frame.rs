//! Frames on a stream of bytes: four bytes of length, the most significant first, then the payload.

use alloc::vec::Vec;

use bytes::{Buf, BufMut, Bytes, BytesMut};

use crate::config::limits;

/// The size of the length prefix in front of each payload, in bytes.
pub const PREFIX: usize = 4;

/// The stream's framing is invalid. Close the stream: there is no way to find the next frame.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FrameError {
    /// A frame has no payload.
    #[error("an empty frame")]
    Empty,
    /// A frame has, or claims, more bytes than allowed.
    #[error("a frame of {len} bytes, the limit here is {limit}")]
    TooLarge {
        /// The frame's size in bytes.
        len: usize,
        /// The limit in bytes.
        limit: usize,
    },
}

crate::debug_as_sentence!(FrameError);

/// Reassembles frames from a byte stream that arrives in arbitrary pieces. It buffers only bytes that have arrived: the
/// claimed length of a frame allocates nothing, except through [`FrameReader::rest_of_frame`].
#[derive(Debug)]
pub struct FrameReader {
    buffer: BytesMut,
    limit: usize,
    failed: Option<FrameError>,
}

impl Default for FrameReader {
    fn default() -> Self {
        Self::new()
    }
}

impl FrameReader {
    /// A reader that takes frames of up to [`limits::FRAME`] bytes.
    #[must_use]
    pub fn new() -> Self {
        Self::with_limit(limits::FRAME)
    }

    /// A reader that takes frames of up to `limit` bytes, and at most [`limits::FRAME`].
    #[must_use]
    pub fn with_limit(limit: usize) -> Self {
        Self { buffer: BytesMut::new(), limit: limit.min(limits::FRAME), failed: None }
    }

    /// Changes the size limit for frames that were not read yet. Unauthenticated peers get a lower limit than members.
    pub fn set_limit(&mut self, limit: usize) {
        self.limit = limit.min(limits::FRAME);
    }

    /// Appends the next piece of the stream, of any size. Drain the frames with [`FrameReader::next`] before the next
    /// push, so that less than one frame stays buffered.
    pub fn push(&mut self, piece: &[u8]) {
        if self.failed.is_none() {
            self.buffer.extend_from_slice(piece);
        }
    }

    /// Room for the next bytes of a frame that has begun, and that still lacks at least `least` bytes. A read into this
    /// room replaces [`FrameReader::push`] and its copy. The room ends with the frame at the latest. It grows by
    /// 16 times `least`, or by the bytes that have arrived, so only an authenticated peer should get a high `least`.
    pub fn rest_of_frame(&mut self, least: usize) -> Option<impl BufMut + '_> {
        let len = u32::from_be_bytes(*self.buffer.first_chunk()?) as usize;
        check(len, self.limit).ok()?;

        let missing = (PREFIX + len)
            .checked_sub(self.buffer.len())
            .filter(|missing| *missing >= least.max(1))?;
        // Growing copies the bytes that have arrived, so the buffer grows in long strides.
        let ahead = self.buffer.len().max(least.saturating_mul(16));
        self.buffer.reserve(missing.min(ahead));
        Some((&mut self.buffer).limit(missing))
    }

    /// The payload of the next frame, if it has arrived as a whole.
    ///
    /// # Errors
    /// When the framing is invalid. Every later call returns the same error, and further bytes are dropped.
    #[expect(clippy::should_implement_trait, reason = "a stream that may go on is no iterator")]
    pub fn next(&mut self) -> Result<Option<Bytes>, FrameError> {
        let frame = match self.failed {
            Some(error) => Err(error),
            None => self.take(),
        };
        if let Err(error) = frame {
            self.failed = Some(error);
            self.buffer = BytesMut::new();
        }

        frame
    }

    /// The payload of the next frame, if it has fully arrived, without consuming it.
    #[must_use]
    pub fn peek(&self) -> Option<&[u8]> {
        let (prefix, rest) = self.buffer.split_first_chunk::<PREFIX>()?;
        rest.get(..u32::from_be_bytes(*prefix) as usize)
    }

    /// The number of buffered bytes that [`FrameReader::next`] has not consumed.
    #[must_use]
    pub fn buffered(&self) -> usize {
        self.buffer.len()
    }

    fn take(&mut self) -> Result<Option<Bytes>, FrameError> {
        let Some(prefix) = self.buffer.first_chunk::<PREFIX>() else { return Ok(None) };
        let len = u32::from_be_bytes(*prefix) as usize;
        check(len, self.limit)?;
        if self.buffer.len() < PREFIX + len {
            return Ok(None);
        }

        self.buffer.advance(PREFIX);
        Ok(Some(self.buffer.split_to(len).freeze()))
    }
}

/// Appends a frame with this payload.
///
/// # Errors
/// When the payload is empty or larger than [`limits::FRAME`]. `out` is then unchanged.
pub fn write_frame(payload: &[u8], out: &mut Vec<u8>) -> Result<(), FrameError> {
    out.extend_from_slice(&prefix(payload.len())?);
    out.extend_from_slice(payload);
    Ok(())
}

/// The length prefix for a payload of `len` bytes, for callers that write the payload separately.
///
/// # Errors
/// When `len` is 0 or more than [`limits::FRAME`].
pub fn prefix(len: usize) -> Result<[u8; PREFIX], FrameError> {
    check(len, limits::FRAME)?;
    let len = u32::try_from(len).map_err(|_| FrameError::TooLarge { len, limit: limits::FRAME })?;
    Ok(len.to_be_bytes())
}

fn check(len: usize, limit: usize) -> Result<(), FrameError> {
    match len {
        0 => Err(FrameError::Empty),
        len if len > limit => Err(FrameError::TooLarge { len, limit }),
        _ => Ok(()),
    }
}
