//! Decoding allocates at most a small multiple of the input size, regardless of the lengths that the input claims. This
//! test has its own binary, because concurrent tests would distort the measurement. For the same reason, run the
//! measurement of metadata with `--ignored`, not with `--include-ignored`.

#![allow(clippy::unwrap_used, clippy::expect_used, reason = "a test fails by panicking")]

mod world;

use std::sync::Arc;
use std::time::{Duration, Instant};

use peak_alloc::PeakAlloc;
use process_hub_core::config::limits;
use process_hub_core::driver::{Reply, Request};
use process_hub_core::id::{Boot, ChildId, HubId, Member, NodeId};
use process_hub_core::internals::{
    Batch, Hello, HubMessage, Message, WireContext, WireDot, WireMemory, WireSeen, WireStop, decode, encode,
};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::wire::{ENCODING, FrameReader};

#[global_allocator]
static ALLOCATOR: PeakAlloc = PeakAlloc;

/// The peak number of bytes that `work` allocates.
fn peak_bytes<T>(work: impl FnOnce() -> T) -> usize {
    ALLOCATOR.reset_peak_usage();
    let before = ALLOCATOR.current_usage();
    let result = work();
    let room = ALLOCATOR.peak_usage().saturating_sub(before);
    drop(result);
    room
}

fn encoded(body: HubMessage) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(&Message::Hub { hub: HubId::new("h").unwrap(), body }, &mut bytes).unwrap();
    bytes
}

fn origin() -> Member {
    Member { node: NodeId::new("n").unwrap(), boot: Boot(1) }
}

/// The messages that need the most memory per encoded byte.
fn costliest_messages() -> Vec<(&'static str, Vec<u8>)> {
    let fields = vec![("".into(), "".into()); limits::BATCH / 2 + 1];
    let attributes = Attributes::default();
    let memory = WireMemory::default();
    let hello = Hello {
        config: 0,
        terms: process_hub_core::internals::WireTerms { shared: fields, ..Default::default() },
        phase: Phase::Ready,
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes,
        memory,
        known: None,
    };

    let dots = vec![WireDot { origin: 0, counter: 1 }; limits::BATCH / 2 + 1];
    let stops = vec![WireStop { id: ChildId::new("c").unwrap(), dots }; 200];
    let empty = vec![WireStop { id: ChildId::new("c").unwrap(), dots: vec![] }; limits::BATCH / 2 + 1];
    let seen = vec![WireSeen { origin: origin(), upto: 1, beyond: vec![1; limits::BATCH / 2 + 1] }; 400];
    let batch = |stops| HubMessage::Batch { epoch: 0, number: 0, batch: Arc::new(Batch { stops, ..Batch::default() }) };
    vec![
        ("pairs of empty texts", encoded(HubMessage::Hello(Box::new(hello)))),
        ("stops of nothing", encoded(batch(empty))),
        ("stops of many starts", encoded(batch(stops))),
        (
            "gaps",
            encoded(HubMessage::Same { round: 0, context: WireContext { seen, ..WireContext::default() } }),
        ),
    ]
}

#[test]
fn decoding_allocates_only_for_received_bytes() {
    // For every message tag, a length prefix of 2^31 or 2^62 with no data behind it.
    for tag in 0..=u8::MAX {
        for claim in [&[252, 0, 0, 0, 128][..], &[253, 0, 0, 0, 0, 0, 0, 0, 64]] {
            let mut bytes = vec![ENCODING, tag];
            bytes.extend_from_slice(claim);
            assert!(peak_bytes(|| decode(&bytes)) < 4_096, "sort {tag}");
            let mut bytes = vec![ENCODING, 3, 1, b'h', tag];
            bytes.extend_from_slice(claim);
            assert!(peak_bytes(|| decode(&bytes)) < 4_096, "sort {tag} of a hub's");
        }
    }

    for (label, bytes) in costliest_messages() {
        assert!(decode(&bytes).is_ok());
        let room = peak_bytes(|| decode(&bytes));
        println!("{label}: {room} bytes of room for {}, {:.1} each", bytes.len(), room as f64 / bytes.len() as f64);
        assert!(room < bytes.len() * 96, "{label}");
        // While a `Vec` doubles, its old and new buffers both count, so the peak exceeds its final size.
        assert!(room < limits::FRAME * 20, "{label}");
    }

    let mut reader = FrameReader::new();
    assert!(peak_bytes(|| reader.push(&[0, 16, 0, 0, 7])) < 4_096, "a frame's length is a claim too");
    assert_eq!(reader.next(), Ok(None));
}

/// Changes each of `count` children once, on two hubs, and returns the peak of memory.
fn change_metadata(count: usize) -> usize {
    let mut world = world::World::new(&["n1", "n2"]);
    world.start_ok("n1", count);

    let began = Instant::now();
    let room = peak_bytes(|| {
        for at in 0..count {
            let id = world::id(format!("c{at}"));
            let change = MetadataChange::new().set("tag", "blue");
            let hub = world::hub_id();
            let request =
                world.request("n1", Request::ChangeMetadata { hub, id, change, timeout: Duration::from_secs(5) });
            assert_eq!(world.replies.remove(&request), Some(Reply::MetadataChanged(Ok(()))));
        }
    });
    println!("{count} changes of metadata on two hubs: {:?}, {room} bytes", began.elapsed());
    room
}

#[test]
#[ignore = "long"]
fn memory_grows_linearly_with_changes_of_metadata() {
    let [few, many] = [10_000, 100_000].map(change_metadata);
    assert!(many <= 12 * few);
}
