//! A file format made of blocks. Each block holds the length of its body, the body's checksum, and the body. A partial
//! block is rejected.

use std::io::{self, Write};

use xxhash_rust::xxh3::xxh3_64;

/// The size of a block's header in bytes: the length and the checksum.
const FRAME: usize = 12;
/// The maximum length of a block's body, so that a damaged length is detected early. It is large because a block may
/// hold a recorded input of a node, and one input may start a whole batch of children.
const MAX_BODY_LEN: usize = 256 << 20;

/// Why a block cannot be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BadBlock {
    /// The file ends in the middle of the block.
    Torn,
    /// The block's length or checksum is wrong.
    Damaged(&'static str),
}

/// Writes a block. Returns its size in bytes, header included.
pub(crate) fn write(to: &mut impl Write, body: &[u8]) -> io::Result<u64> {
    let length = u32::try_from(body.len()).map_err(io::Error::other)?;
    let mut frame = Vec::with_capacity(FRAME + body.len());
    frame.extend_from_slice(&length.to_le_bytes());
    frame.extend_from_slice(&xxh3_64(body).to_le_bytes());
    frame.extend_from_slice(body);
    to.write_all(&frame)?;
    Ok(frame.len() as u64)
}

/// Returns the body of the block at `at`, and the offset of the next block; `None` at the end of the file.
pub(crate) fn read(bytes: &[u8], at: usize) -> Result<Option<(&[u8], usize)>, BadBlock> {
    let rest = &bytes[at..];
    if rest.is_empty() {
        return Ok(None);
    }
    let (length, rest) = rest.split_first_chunk().ok_or(BadBlock::Torn)?;
    let (sum, rest) = rest.split_first_chunk().ok_or(BadBlock::Torn)?;
    let length = u32::from_le_bytes(*length) as usize;
    if length > MAX_BODY_LEN {
        return Err(BadBlock::Damaged("its length is impossible"));
    }
    let body = rest.get(..length).ok_or(BadBlock::Torn)?;
    if xxh3_64(body) != u64::from_le_bytes(*sum) {
        return Err(BadBlock::Damaged("its checksum does not match"));
    }
    Ok(Some((body, at + FRAME + length)))
}
