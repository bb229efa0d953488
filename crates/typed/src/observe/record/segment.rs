//! The format of one file of a record.
//!
//! A file starts with magic bytes and versions, followed by blocks. A block has a length, a checksum, and a body whose
//! first byte is its type. The first block is the header; the others hold steps or gaps. A reader rejects incomplete
//! blocks.

use std::io::{self, Write};

use process_hub_core::id::Boot;
use process_hub_core::wire::record::{self, Beginning, RecordedStep};
use process_hub_core::wire::{DecodeError, EncodeError};

use crate::shared::blocks::{self, BadBlock};

const MAGIC: &[u8; 8] = b"PHRECORD";
const VERSION: u16 = 1;
/// The length in bytes of the file's preamble: the magic bytes, the file format's version and the step encoding's
/// version.
const PREAMBLE_LEN: usize = 12;

const HEAD_TAG: u8 = 0;
const STEPS_TAG: u8 = 1;
const GAP_TAG: u8 = 2;

/// The file's header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Head {
    /// The version of this crate in the program that wrote the file.
    pub program: String,
    /// The file's index in the record, from 0.
    pub segment: u32,
    /// The number of its first step.
    pub first: u64,
    /// The node's initial state.
    pub beginning: Beginning,
}

/// An item that follows the file's header.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Recorded {
    /// A step, with its number.
    Step(u64, RecordedStep),
    /// Steps are missing.
    Gap {
        /// The number of the first step.
        first: u64,
        /// The number of steps.
        count: u64,
    },
}

/// A file is not a record that this version can read, or is damaged. Items read before the error are valid.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum RecordError {
    /// The file is not a flight record: it does not begin with the magic bytes.
    #[error("this is no flight record: it does not begin with PHRECORD")]
    Mark,
    /// The file was written in a format version that this program cannot read.
    #[error("the record has format {file}.{entries}, this program reads {known}: replay it with the version that wrote it",
        known = SupportedVersion)]
    Version {
        /// The version of the file's format.
        file: u16,
        /// The version of the encoding of its steps.
        entries: u16,
    },
    /// The file ends in the middle of a block: its writer was killed, or the disk was full.
    #[error("the record ends in the middle of a block at byte {at}; the part before that is intact")]
    Torn {
        /// Where the block begins.
        at: usize,
    },
    /// A block is damaged.
    #[error("the record is damaged at byte {at}: {what}; the part before that is intact")]
    Damaged {
        /// Where the block begins.
        at: usize,
        /// A description of the damage.
        what: &'static str,
    },
    /// A block is intact, but cannot be decoded.
    #[error("the block at byte {at} cannot be read: {source}")]
    Unreadable {
        /// Where the block begins.
        at: usize,
        /// The decoder's error.
        source: DecodeError,
    },
}

process_hub_core::debug_as_sentence!(RecordError);

struct SupportedVersion;

impl std::fmt::Display for SupportedVersion {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{VERSION}.{} to {VERSION}.{}", record::VERSIONS.start(), record::VERSIONS.end())
    }
}

impl Head {
    fn encode(&self, out: &mut Vec<u8>) -> Result<(), EncodeError> {
        let program = &self.program.as_bytes()[..self.program.len().min(255)];
        out.push(u8::try_from(program.len()).unwrap_or(0));
        out.extend_from_slice(program);
        out.extend_from_slice(&self.segment.to_le_bytes());
        out.extend_from_slice(&self.first.to_le_bytes());
        self.beginning.encode(out)
    }

    fn decode(body: &[u8]) -> Result<Self, DecodeError> {
        let mut rest = body;
        let [length] = take(&mut rest)?;
        let (program, mut rest) = rest.split_at_checked(length.into()).ok_or(DecodeError::Truncated)?;
        let program = String::from_utf8_lossy(program).into_owned();
        let segment = u32::from_le_bytes(take(&mut rest)?);
        let first = u64::from_le_bytes(take(&mut rest)?);
        let (beginning, used) = Beginning::decode(rest)?;
        if used != rest.len() {
            return Err(DecodeError::Trailing(rest.len() - used));
        }

        Ok(Self { program, segment, first, beginning })
    }

    /// Identifies the run (incarnation) of the node that this file records.
    #[must_use]
    pub fn boot(&self) -> Boot {
        self.beginning.boot
    }
}

fn take<const N: usize>(rest: &mut &[u8]) -> Result<[u8; N], DecodeError> {
    let (taken, after) = rest.split_first_chunk().ok_or(DecodeError::Truncated)?;
    *rest = after;
    Ok(*taken)
}

/// Writes one file.
#[derive(Debug)]
pub struct SegmentWriter<W> {
    output: W,
    written: u64,
}

impl<W: Write> SegmentWriter<W> {
    /// Starts a file by writing its preamble and header.
    ///
    /// # Errors
    /// When the write fails. The file may then be partly written.
    pub fn begin(mut to: W, head: &Head) -> io::Result<Self> {
        to.write_all(MAGIC)?;
        to.write_all(&VERSION.to_le_bytes())?;
        to.write_all(&record::VERSION.to_le_bytes())?;

        let mut this = Self { output: to, written: PREAMBLE_LEN as u64 };
        let mut body = vec![HEAD_TAG];
        head.encode(&mut body).map_err(io::Error::other)?;
        this.block(&body)?;
        Ok(this)
    }

    /// Writes a block of `count` encoded steps, numbered from `first`.
    ///
    /// # Errors
    /// When the write fails. A partial block may remain, which a reader rejects.
    pub fn steps(&mut self, first: u64, count: u32, steps: &[u8]) -> io::Result<()> {
        let mut body = Vec::with_capacity(steps.len() + 13);
        body.push(STEPS_TAG);
        body.extend_from_slice(&first.to_le_bytes());
        body.extend_from_slice(&count.to_le_bytes());
        body.extend_from_slice(steps);
        self.block(&body)
    }

    /// Writes a gap: `count` steps are missing, starting at `first`.
    ///
    /// # Errors
    /// When the write fails.
    pub fn gap(&mut self, first: u64, count: u64) -> io::Result<()> {
        let mut body = vec![GAP_TAG];
        body.extend_from_slice(&first.to_le_bytes());
        body.extend_from_slice(&count.to_le_bytes());
        self.block(&body)
    }

    fn block(&mut self, body: &[u8]) -> io::Result<()> {
        self.written += blocks::write(&mut self.output, body)?;
        Ok(())
    }

    /// The number of bytes written so far.
    #[must_use]
    pub fn written(&self) -> u64 {
        self.written
    }

    /// Returns the underlying writer.
    pub fn into_inner(self) -> W {
        self.output
    }
}

/// Reads one file: its [head](Segment::head), then its [items](Segment::items).
#[derive(Clone, Debug)]
pub struct Segment<'a> {
    bytes: &'a [u8],
    offset: usize,
    /// The version of the encoding of the steps.
    version: u16,
    head: Head,
    /// The rest of the current block: the block's offset, the next step's number, the count of steps left, and their
    /// bytes.
    block: Option<(usize, u64, u32, &'a [u8])>,
    is_finished: bool,
}

impl<'a> Segment<'a> {
    /// Opens the file with this content.
    ///
    /// # Errors
    /// When the file is not a record in a readable version, or its header is damaged.
    pub fn open(bytes: &'a [u8]) -> Result<Self, RecordError> {
        // Accept a prefix of the magic bytes here: a writer that was killed early may have written no more than that.
        // Such a file is reported as `Torn` below.
        if !bytes.starts_with(&MAGIC[..MAGIC.len().min(bytes.len())]) {
            return Err(RecordError::Mark);
        }

        let preamble = bytes.get(..PREAMBLE_LEN).ok_or(RecordError::Torn { at: 0 })?;
        let number = |at: usize| u16::from_le_bytes([preamble[at], preamble[at + 1]]);
        let file = number(8);
        let entries = number(10);
        if file != VERSION || !record::VERSIONS.contains(&entries) {
            return Err(RecordError::Version { file, entries });
        }

        let (body, at) = block(bytes, PREAMBLE_LEN)?.ok_or(RecordError::Torn { at: PREAMBLE_LEN })?;
        let Some((&HEAD_TAG, body)) = body.split_first() else {
            return Err(RecordError::Damaged { at: PREAMBLE_LEN, what: "the head is missing" });
        };
        let head = Head::decode(body).map_err(|source| RecordError::Unreadable { at: PREAMBLE_LEN, source })?;
        Ok(Self { bytes, offset: at, version: entries, head, block: None, is_finished: false })
    }

    /// The file's header.
    #[must_use]
    pub fn head(&self) -> &Head {
        &self.head
    }

    /// Iterates over the steps and gaps in order. The iterator ends after it has returned an error.
    pub fn items(mut self) -> impl Iterator<Item = Result<Recorded, RecordError>> {
        std::iter::from_fn(move || self.next_item())
    }

    fn next_item(&mut self) -> Option<Result<Recorded, RecordError>> {
        if self.is_finished {
            return None;
        }
        let item = self.read().transpose();
        self.is_finished = !matches!(item, Some(Ok(_)));
        item
    }

    fn read(&mut self) -> Result<Option<Recorded>, RecordError> {
        loop {
            if let Some((at, number, left, bytes)) = self.block.take() {
                if left > 0 {
                    let (entry, used) = RecordedStep::decode_in(self.version, bytes)
                        .map_err(|source| RecordError::Unreadable { at, source })?;
                    self.block = Some((at, number.wrapping_add(1), left - 1, &bytes[used..]));
                    return Ok(Some(Recorded::Step(number, entry)));
                }

                if !bytes.is_empty() {
                    let source = DecodeError::Trailing(bytes.len());
                    return Err(RecordError::Unreadable { at, source });
                }
            }

            let at = self.offset;
            let Some((body, next)) = block(self.bytes, at)? else { return Ok(None) };
            self.offset = next;

            let unreadable = |source| RecordError::Unreadable { at, source };
            let (mut rest, sort) = body.split_first().map_or((body, u8::MAX), |(sort, rest)| (rest, *sort));
            let first = u64::from_le_bytes(take(&mut rest).map_err(unreadable)?);
            match sort {
                STEPS_TAG => {
                    let count = u32::from_le_bytes(take(&mut rest).map_err(unreadable)?);
                    self.block = Some((at, first, count, rest));
                }
                GAP_TAG => {
                    let count = u64::from_le_bytes(take(&mut rest).map_err(unreadable)?);
                    return Ok(Some(Recorded::Gap { first, count }));
                }
                _ => return Err(RecordError::Damaged { at, what: "the block has an unknown type" }),
            }
        }
    }
}

/// The body of the block at `at`, and the offset of the next block. `None` at the end of the file.
fn block(bytes: &[u8], at: usize) -> Result<Option<(&[u8], usize)>, RecordError> {
    blocks::read(bytes, at).map_err(|bad| match bad {
        BadBlock::Torn => RecordError::Torn { at },
        BadBlock::Damaged(what) => RecordError::Damaged { at, what },
    })
}
