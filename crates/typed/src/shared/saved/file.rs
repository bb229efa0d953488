//! The file in which a node saves one hub's declared children (the children that should run). The core has its format.

use std::io::{self, Write};

use process_hub_core::__private::files;
use process_hub_core::__private::files::{BadBlock, BadFile};
use process_hub_core::saved::SavedPart;
use process_hub_core::wire::DecodeError;

const VERSION: u8 = files::CHILDREN_VERSION[0];
const PARTS_VERSION: u8 = files::CHILDREN_VERSION[1];

/// The content of a hub's file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedFile {
    /// The hub's cluster.
    pub cluster: String,
    /// All parts, in their order; at least one. They include the changes that were appended to the file.
    pub parts: Vec<SavedPart>,
}

/// A hub's file cannot be read.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SavedFileError {
    /// The file is not a hub's data file: it does not begin with the magic bytes.
    #[error("it is not a hub's data file: it does not begin with PHSAVED")]
    Mark,
    /// The file was written in a format version that this program cannot read.
    #[error("it has format {file}.{encoding}, and this program reads {VERSION}.{PARTS_VERSION}")]
    Version {
        /// The version of the file's format.
        file: u8,
        /// The version of the encoding of its parts.
        encoding: u8,
    },
    /// The file is truncated: it ends in the middle of a block, or before the last part.
    #[error("it ends at byte {at}, before all of it is there")]
    Torn {
        /// The offset at which data is missing.
        at: usize,
    },
    /// A block is damaged.
    #[error("it is damaged at byte {at}: {what}")]
    Damaged {
        /// Where the block begins.
        at: usize,
        /// A description of the damage.
        what: &'static str,
    },
    /// A block is intact, but cannot be decoded.
    #[error("the part at byte {at} cannot be read: {source}")]
    Unreadable {
        /// Where the block begins.
        at: usize,
        /// The decoder's error.
        source: DecodeError,
    },
}

process_hub_core::debug_as_sentence!(SavedFileError);

impl SavedFile {
    /// Reads a file with this content.
    ///
    /// # Errors
    /// When the file is damaged, incomplete or in an unknown format.
    pub fn read(bytes: &[u8]) -> Result<Self, SavedFileError> {
        let (cluster, parts) = files::read_children(bytes).map_err(|bad| match bad {
            BadFile::Mark => SavedFileError::Mark,
            BadFile::Version([file, encoding]) => SavedFileError::Version { file, encoding },
            BadFile::Block(at, BadBlock::Torn) => SavedFileError::Torn { at },
            BadFile::Block(at, BadBlock::Damaged(what)) => SavedFileError::Damaged { at, what },
            BadFile::Unreadable(at, source) => SavedFileError::Unreadable { at, source },
        })?;

        Ok(Self { cluster, parts })
    }
}

/// Writes one file.
#[derive(Debug)]
pub struct SavedWriter<W> {
    output: W,
}

impl<W: Write> SavedWriter<W> {
    /// Starts a file for a hub of this cluster.
    ///
    /// # Errors
    /// When the write fails. The file may then be partly written.
    pub fn begin(mut to: W, cluster: &str) -> io::Result<Self> {
        to.write_all(&files::begin_children(cluster).map_err(io::Error::other)?)?;
        Ok(Self { output: to })
    }

    /// Writes the next part. After the last one, the file is whole, and changes may follow.
    ///
    /// # Errors
    /// When the write fails. A partial block may remain, which a reader rejects.
    pub fn part(&mut self, part: &SavedPart) -> io::Result<()> {
        let mut block = Vec::new();
        files::write_part(part, &mut block).map_err(io::Error::other)?;
        self.output.write_all(&block)
    }

    /// The underlying writer.
    pub fn get_ref(&self) -> &W {
        &self.output
    }

    /// Returns the underlying writer.
    pub fn into_inner(self) -> W {
        self.output
    }
}

#[cfg(test)]
mod tests {
    use process_hub_core::config::HubConfig;
    use process_hub_core::driver::{Effects, Request};
    use process_hub_core::id::{Boot, ChildId, HubId, Kind, Member, NodeId, RequestId};
    use process_hub_core::internals::HubInput;
    use process_hub_core::request::StartOptions;
    use process_hub_core::spec::ChildSpec;
    use process_hub_core::{Hub, Time};

    use super::*;

    /// The parts and the bytes of a file with eight children. It has several parts if `large`.
    fn file(large: bool) -> (Vec<SavedPart>, Vec<u8>) {
        let id = HubId::new("demo").unwrap();
        let me = Member { node: NodeId::new("n1").unwrap(), boot: Boot(7) };
        let mut hub = Hub::new(HubConfig::new(id.clone()), me, true, Time::ZERO).unwrap();

        let args = if large { 60 << 10 } else { 3 };
        let child = |name| ChildSpec::new(ChildId::new(name).unwrap(), Kind::new("k").unwrap(), vec![1; args]);
        let children = ["a", "b", "c", "d", "e", "f", "g", "h"].map(child).to_vec();
        let request = Request::Start {
            hub: id,
            children,
            options: StartOptions { wait: false, ..StartOptions::default() },
        };
        hub.step(Time::from_millis(1), HubInput::Request { id: RequestId(1), request }, &mut Effects::new());

        let mut saving = hub.begin_saving();
        let parts: Vec<SavedPart> = std::iter::from_fn(|| hub.save_part(&mut saving)).collect();
        (parts.clone(), write(&parts))
    }

    fn write(parts: &[SavedPart]) -> Vec<u8> {
        let mut writer = SavedWriter::begin(Vec::new(), "a cluster").unwrap();
        for part in parts {
            writer.part(part).unwrap();
        }
        writer.into_inner()
    }

    #[test]
    fn saved_files_round_trip() {
        for large in [false, true] {
            let (parts, bytes) = file(large);
            assert_eq!(parts.len() > 1, large);
            assert_eq!(SavedFile::read(&bytes), Ok(SavedFile { cluster: "a cluster".to_owned(), parts }));
        }
    }

    #[test]
    fn truncation_and_bit_flips_are_detected() {
        let (_, bytes) = file(false);
        for cut in 0..bytes.len() {
            let error = SavedFile::read(&bytes[..cut]).unwrap_err();
            let expected = matches!(error, SavedFileError::Mark | SavedFileError::Torn { .. });
            assert!(expected, "cut at {cut}: {error}");
        }

        for at in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[at / 8] ^= 1 << (at % 8);
            assert!(SavedFile::read(&damaged).is_err(), "bit {at}");
        }
        assert!(SavedFile::read(&[&bytes[..], b"x"].concat()).is_err());
    }

    #[test]
    fn missing_or_foreign_parts_are_detected() {
        let (parts, _) = file(true);
        let (others, _) = file(false);
        let misplaced =
            |parts: &[SavedPart]| matches!(SavedFile::read(&write(parts)), Err(SavedFileError::Damaged { .. }));
        assert!(misplaced(&parts[1..]), "the first is missing");
        assert!(misplaced(&[parts[1].clone(), parts[0].clone()]));
        assert!(misplaced(&[parts.clone(), others].concat()), "another comes after the last");
        assert!(
            matches!(SavedFile::read(&write(&parts[..1])), Err(SavedFileError::Torn { .. })),
            "the last is missing"
        );

        let error = SavedFile::read(b"PHSAVED\0\x01\xff").unwrap_err();
        assert!(error.to_string().starts_with("it has format 1.255, and this program reads 1."), "{error}");
    }
}
