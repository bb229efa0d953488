//! Reads arbitrary bytes as a flight record (the log of a node's inputs) and replays it. Both steps may return an
//! error, but must not panic or allocate memory based on an unchecked length field.

#![allow(unreachable_pub, reason = "tests include this file as a private module")]

use process_hub_typed::core::config::NodeConfig;
use process_hub_typed::core::id::{Boot, NodeId};
use process_hub_typed::core::wire::record::{self, Beginning};
use process_hub_typed::record::{Head, Replay, Segment, SegmentWriter};

/// Checks one fuzz input. If the first byte is odd, the rest is wrapped in a block with a valid checksum. Otherwise the
/// input is a whole file.
pub fn run(bytes: &[u8]) {
    let Some((sort, rest)) = bytes.split_first() else { return };
    if sort % 2 == 0 {
        return read(bytes);
    }

    let config = NodeConfig::new(NodeId::new("n1").expect("a name"), "n1:1");
    let beginning = Beginning { config, boot: Boot(1), seed: 1 };
    let head = Head { program: String::new(), segment: 0, first: 0, beginning };
    let mut writer = SegmentWriter::begin(Vec::new(), &head).expect("room in memory");
    writer.steps(0, u32::from(*sort), rest).expect("room in memory");
    let mut file = writer.into_inner();
    for version in record::VERSIONS {
        // The preamble ends with the version of the steps, and has no checksum.
        file[10..12].copy_from_slice(&version.to_le_bytes());
        read(&file);
    }
}

fn read(bytes: &[u8]) {
    let Ok(segment) = Segment::open(bytes) else { return };
    let mut replay = Replay::begin(segment.head()).ok();
    let mut read = 0;
    for item in segment.items() {
        let Ok(item) = item else { break };
        read += 1;
        assert!(read <= bytes.len(), "an item takes a byte at least");

        if let Some(replaying) = &mut replay
            && replaying.play(item, &mut |_, _, _| {}).is_err()
        {
            replay = None;
        }
    }
}
