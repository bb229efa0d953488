//! The names and formats of a hub's two files, which `process-hub` and `process-hub-embed` share. **Unstable**: any
//! release may change this module.
//!
//! A file starts with magic bytes and versions, followed by blocks. The first block holds the cluster's name. The file
//! of the declared children then has one block for each [`SavedPart`], and the state file one for its [`SavedState`].
//! Changes may follow the last part. A crash can tear the last of them, so each has a prefix that vouches for its length.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

use xxhash_rust::xxh3::xxh3_64;

use super::changes::ends_save;
use super::{SavedPart, SavedState, apply_changes};
use crate::id::HubId;
use crate::util::hash::stable_hash;
use crate::util::log;
use crate::wire::{DecodeError, EncodeError};

/// The extension of the file with a hub's declared children.
pub const CHILDREN: &str = "phsaved";
/// The extension of the file with a hub's state.
pub const STATE: &str = "phstate";

const CHILDREN_MAGIC: &[u8; 8] = b"PHSAVED\0";
const STATE_MAGIC: &[u8; 8] = b"PHSTATE\0";
/// The versions of the file of children, and of the layout of a [`SavedPart`], which is independent of the wire
/// protocol's. A new layout gets a new number and a new test fixture, and this module must still read the old ones.
/// A part marks changed metadata itself, so such metadata needs no version of its own.
pub const CHILDREN_VERSION: [u8; 2] = [1, 4];
/// The version of the state file. It need not change when data is added to `SavedState` itself.
pub const STATE_VERSION: u8 = 1;

/// The prefix of a change has these bytes, and then the length of the block's body with all bits inverted.
const CHANGE_MAGIC: &[u8; 4] = b"PHCH";
const CHANGE_PREFIX_LEN: usize = 8;
/// The smallest unit that a disk writes whole or not at all.
const SECTOR_LEN: usize = 512;

/// The size of a block's header in bytes: the length and the checksum.
const HEADER_LEN: usize = 12;
/// The maximum length of a block's body, so that a damaged length is detected early. It is large because a block may
/// hold a recorded input of a node, and one input may start a whole batch of children.
const MAX_BODY_LEN: usize = 256 << 20;

/// Why a block cannot be read.
#[derive(Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum BadBlock {
    /// The file ends in the middle of the block.
    #[error("the file ends too early")]
    Torn,
    /// The block's length, checksum or place is wrong.
    #[error("{0}")]
    Damaged(&'static str),
}

crate::debug_as_sentence!(BadBlock);

/// Why a file cannot be read. `V` is the file's version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadFile<V> {
    /// The file does not begin with the magic bytes.
    #[error("it is not such a file of a hub")]
    Mark,
    /// This release cannot read that version.
    #[error("it has the format {0:?} of another release")]
    Version(V),
    /// The block at this offset is incomplete or damaged.
    #[error("it is damaged at byte {0}: {1}")]
    Block(usize, BadBlock),
    /// The block at this offset is intact, but cannot be decoded.
    #[error("the block at byte {0} cannot be read: {1}")]
    Unreadable(usize, DecodeError),
}

/// The name of one of a hub's files. The hash keeps names distinct when special characters are replaced.
#[must_use]
pub fn name(hub: &HubId, extension: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || "._".contains(c) { c } else { '_' };
    let text: String = hub.as_str().chars().map(plain).collect();
    format!("{text}-{:016x}.{extension}", stable_hash(hub.as_str().as_bytes()))
}

/// Appends a block: the length of `body`, its checksum, and `body`.
///
/// # Errors
/// When the length does not fit into the header. `out` is then unchanged.
pub fn write_block(body: &[u8], out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let length = u32::try_from(body.len()).map_err(|_| EncodeError::TooLarge)?;
    out.reserve(HEADER_LEN + body.len());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(&xxh3_64(body).to_le_bytes());
    out.extend_from_slice(body);
    Ok(())
}

/// Returns the body of the block at `at`, and the offset of the next block; `None` at the end of the file.
///
/// # Errors
/// When the block is incomplete or damaged.
pub fn read_block(bytes: &[u8], at: usize) -> Result<Option<(&[u8], usize)>, BadBlock> {
    let Some(rest) = bytes.get(at..).filter(|rest| !rest.is_empty()) else { return Ok(None) };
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

    Ok(Some((body, at + HEADER_LEN + length)))
}

fn block<V>(bytes: &[u8], at: usize) -> Result<(&[u8], usize), BadFile<V>> {
    read_block(bytes, at)
        .and_then(|block| block.ok_or(BadBlock::Torn))
        .map_err(|bad| BadFile::Block(at, bad))
}

/// The beginning of a file of children. [`write_part`] appends the rest.
///
/// # Errors
/// As [`write_block`].
pub fn begin_children(cluster: &str) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = [&CHILDREN_MAGIC[..], &CHILDREN_VERSION].concat();
    write_block(cluster.as_bytes(), &mut bytes).map(|()| bytes)
}

/// Appends the next part to a file of children. After the last part, the file is whole.
///
/// # Errors
/// When the part cannot be encoded. `out` is then unchanged.
pub fn write_part(part: &SavedPart, out: &mut Vec<u8>) -> Result<(), EncodeError> {
    let mut body = Vec::new();
    part.encode(&mut body)?;
    if part.is_change() {
        let length = u32::try_from(body.len()).map_err(|_| EncodeError::TooLarge)?;
        out.extend_from_slice(CHANGE_MAGIC);
        out.extend_from_slice(&(!length).to_le_bytes());
    }
    write_block(&body, out)
}

/// Returns the body of the change at `at`, and the offset of the next one. Returns `None` at the end of the file, and
/// for a last change that a crash has torn. No caller has been told that such a change is saved.
fn read_change(bytes: &[u8], at: usize) -> Result<Option<(&[u8], usize)>, BadBlock> {
    // A file system may extend the file before it writes the data.
    let written = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    let length = match change_length(bytes.get(at..written).unwrap_or_default()) {
        Ok(length) => length,
        Err(BadBlock::Torn) => return Ok(None),
        // Each change is synced before the next one is written, so only the last can lack a sector.
        Err(_) if has_lost_its_prefix(bytes, at) && !has_intact_change(&bytes[at..]) => return Ok(None),
        Err(bad) => return Err(bad),
    };

    let end = (at + CHANGE_PREFIX_LEN + HEADER_LEN).saturating_add(length);
    match read_block(bytes, at + CHANGE_PREFIX_LEN) {
        Err(_) if end >= written => Ok(None),
        block => block,
    }
}

/// The length of the body of the change with which `bytes` begin.
fn change_length(bytes: &[u8]) -> Result<usize, BadBlock> {
    if !bytes.starts_with(CHANGE_MAGIC) && !CHANGE_MAGIC.starts_with(bytes) {
        return Err(BadBlock::Damaged("something comes after the last part"));
    }

    let [_, inverted, length, ..] = bytes.as_chunks().0 else { return Err(BadBlock::Torn) };
    let length = u32::from_le_bytes(*length);
    if length != !u32::from_le_bytes(*inverted) {
        return Err(BadBlock::Damaged("its length is impossible"));
    }

    Ok(length as usize)
}

/// Whether a sector with the prefix or the length of the change at `at` was never written. Until a sync, sectors reach
/// the disk in any order, so later ones may be there.
fn has_lost_its_prefix(bytes: &[u8], at: usize) -> bool {
    let last_of_length = at + CHANGE_PREFIX_LEN + size_of::<u32>() - 1;
    [at, last_of_length].into_iter().any(|inside| {
        let sector = inside - inside % SECTOR_LEN;
        let appended = bytes.get(sector.max(at)..sector + SECTOR_LEN);
        appended.is_some_and(|appended| appended.iter().all(|byte| *byte == 0))
    })
}

/// Whether an intact change begins anywhere in `bytes`.
fn has_intact_change(bytes: &[u8]) -> bool {
    (0..bytes.len()).any(|at| change_length(&bytes[at..]).is_ok() && read_block(bytes, at + CHANGE_PREFIX_LEN).is_ok())
}

/// Reads a file of children: the cluster's name, and at least one part. The parts include the appended changes.
/// A save that a crash has cut short is dropped, with a warning in the log.
///
/// # Errors
/// When the file is damaged, incomplete or in an unknown format.
pub fn read_children(bytes: &[u8]) -> Result<(String, Vec<SavedPart>), BadFile<[u8; 2]>> {
    let version = *bytes
        .strip_prefix(CHILDREN_MAGIC)
        .and_then(<[u8]>::first_chunk)
        .ok_or(BadFile::Mark)?;
    if version != CHILDREN_VERSION {
        return Err(BadFile::Version(version));
    }

    let (cluster, mut at) = block(bytes, CHILDREN_MAGIC.len() + version.len())?;
    let mut parts: Vec<SavedPart> = Vec::new();
    while !parts.last().is_some_and(SavedPart::is_last) {
        let (body, next) = block(bytes, at)?;
        let part = SavedPart::decode(body).map_err(|error| BadFile::Unreadable(at, error))?;
        if !parts.last().map_or(part.is_first(), |before| part.follows(before)) {
            return Err(BadFile::Block(at, BadBlock::Damaged("the part does not follow the one before it")));
        }

        parts.push(part);
        at = next;
    }

    let mut saved_until = at;
    while let Some((body, next)) = read_change(bytes, at).map_err(|bad| BadFile::Block(at, bad))? {
        let change = SavedPart::decode(body).map_err(|error| BadFile::Unreadable(at, error))?;
        if !change.is_change() || change.hub != parts[0].hub {
            return Err(BadFile::Block(at, BadBlock::Damaged("it is no change of this list")));
        }

        if ends_save(&change) {
            saved_until = next;
        }
        parts.push(change);
        at = next;
    }

    if saved_until < bytes.len() {
        log::warn!(
            hub = %parts[0].hub,
            at = saved_until,
            bytes = bytes.len() - saved_until,
            "dropping the end of the hub's file: a crash or a failed write has cut its last save short"
        );
    }

    Ok((String::from_utf8_lossy(cluster).into_owned(), apply_changes(parts)))
}

/// The bytes of a state file.
///
/// # Errors
/// When the state cannot be encoded.
pub fn write_state(cluster: &str, state: &SavedState) -> Result<Vec<u8>, EncodeError> {
    let mut bytes = [&STATE_MAGIC[..], &[STATE_VERSION]].concat();
    let mut body = Vec::new();
    state.encode(&mut body)?;
    write_block(cluster.as_bytes(), &mut bytes)?;
    write_block(&body, &mut bytes).map(|()| bytes)
}

/// Reads a state file: the cluster's name, and the state.
///
/// # Errors
/// When the file is damaged, incomplete or in an unknown format.
pub fn read_state(bytes: &[u8]) -> Result<(String, SavedState), BadFile<u8>> {
    let version = *bytes.strip_prefix(STATE_MAGIC).and_then(<[u8]>::first).ok_or(BadFile::Mark)?;
    if version != STATE_VERSION {
        return Err(BadFile::Version(version));
    }

    let (cluster, at) = block(bytes, STATE_MAGIC.len() + 1)?;
    let (state, end) = block(bytes, at)?;
    if end != bytes.len() {
        return Err(BadFile::Block(end, BadBlock::Damaged("something comes after the state")));
    }

    let state = SavedState::decode(state).map_err(|error| BadFile::Unreadable(at, error))?;
    Ok((String::from_utf8_lossy(cluster).into_owned(), state))
}
