//! Late and repeated answers to comparisons, and the ends of streams.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::sync::Arc;

use super::compare::{AppliedListing, Listing, repeat_removals};
use super::stream::Outbound;
use super::*;
use crate::config::limits;
use crate::driver::Effects;
use crate::id::{Boot, HubId, Member};
use crate::registry::{Context, ME};
use crate::site::Site;
use crate::step::Step;
use crate::step::outbox::{OriginTable, Outbox};
use crate::wire::protocol::{Batch, Hello, Phase, Snapshot, WireContext};

const NOW: Time = Site::NOW;
const WHOLE: (u64, u64) = (0, u64::MAX);

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// Begins a comparison that closes a gap with `peer`, and returns its number.
fn begin(sync: &mut Synchronizer, peer: &str) -> u32 {
    sync.pulls.note_gap(NOW, &node(peer));
    sync.pulls.begin(NOW, true);
    sync.pulls.comparison_with(&node(peer)).unwrap().number
}

fn answer(sync: &mut Synchronizer, peer: &str, round: u32, ranges: &[(u64, u64)]) -> bool {
    sync.pulls
        .record_first_answer(NOW, &node(peer), round, Context::default(), ranges.into())
}

fn empty_listing(range: (u64, u64)) -> Listing {
    Listing {
        range,
        context: WireContext::default(),
        origins: Vec::new(),
        dots: Vec::new(),
        entries: Vec::new(),
        assigns: Default::default(),
    }
}

#[test]
fn listing_counts_only_if_it_answers_the_last_request() {
    let mut sync = Synchronizer::default();
    let round = begin(&mut sync, "b");
    answer(&mut sync, "b", round, &[(10, 19), (30, 39)]);

    assert!(sync.awaits_listing(&node("b"), round, (10, 35)));
    for (round, range) in [(round - 1, (10, 19)), (round, (30, 39)), (round, (10, 9)), (round, (10, 40))] {
        assert!(!sync.awaits_listing(&node("b"), round, range), "{round} {range:?}");
    }
}

#[test]
fn parked_comparison_awaits_no_listing() {
    let mut sync = Synchronizer::default();
    for (peer, is_awaited) in [("b", true), ("c", false)] {
        let round = begin(&mut sync, peer);
        answer(&mut sync, peer, round, &[WHOLE]);
        assert_eq!(sync.awaits_listing(&node(peer), round, WHOLE), is_awaited);
    }
}

#[test]
fn repeated_first_answer_neither_ends_nor_defers_a_comparison() {
    let mut sync = Synchronizer::default();
    let round = begin(&mut sync, "b");
    answer(&mut sync, "b", round, &[WHOLE]);

    assert!(!answer(&mut sync, "b", round, &[]) && !sync.pulls.defer(&node("b"), round, &[WHOLE]));
    assert!(sync.awaits_listing(&node("b"), round, WHOLE));
}

#[test]
fn range_is_asked_for_again_if_specs_were_left_out() {
    let mut sync = Synchronizer::default();
    let round = begin(&mut sync, "b");
    answer(&mut sync, "b", round, &[WHOLE]);

    let applied = AppliedListing { to: u64::MAX, unseen_before: 2, still_unseen: 1 };
    assert!(sync.listing_applied(&node("b"), round, &empty_listing(WHOLE), applied));
    assert_eq!(sync.end_comparison(NOW, &node("b")), None, "the context would count the missing start as removed");
}

#[test]
fn answer_from_before_a_second_gap_leaves_the_node_stale() {
    let Site { mut sync, membership, .. } = Site::settled(&[]);
    let round = begin(&mut sync, "b");
    answer(&mut sync, "b", round, &[(u64::MAX, u64::MAX)]);
    assert!(!sync.pulls.may_lack_changes_at(&membership.view, 0));

    sync.pulls.note_gap(NOW, &node("b"));
    assert!(sync.pulls.may_lack_changes_at(&membership.view, 0));
}

#[test]
fn newly_met_member_is_compared_again_after_the_marks() {
    let Site { mut sync, membership, .. } = Site::settled(&[]);
    let view = &membership.view;

    // The second meeting is in the same view.
    for _ in 0..2 {
        let round = begin(&mut sync, "b");
        sync.pulls.clear_newly_met(view);
        answer(&mut sync, "b", round, &[]);
        sync.end_comparison(NOW, &node("b"));
        assert!(!sync.pulls.has_gap(view));

        sync.pulls.recheck_newly_met(view);
        assert!(sync.pulls.has_gap(view));
    }
}

#[test]
fn comparison_from_before_the_marks_closes_no_gap() {
    let Site { mut sync, membership, .. } = Site::settled(&[]);
    let round = begin(&mut sync, "b");
    sync.pulls.recheck_newly_met(&membership.view);
    assert!(!answer(&mut sync, "b", round, &[]));
}

#[test]
fn unseen_start_in_a_listing_is_not_stopped() {
    let mut theirs = Site::settled(&[]);
    let key = theirs.declare_at("a");
    let start = theirs.registry.winner(&key).unwrap();
    let mut table = OriginTable::default();
    let entries = [table.entry(&theirs.registry, (start.dot, start.spec.clone()))].into();
    let listing = Listing { entries, origins: table.into_members(), ..empty_listing(WHOLE) };

    let mut outbox = Outbox::of(theirs.config());
    repeat_removals(&mut Registry::new(theirs.member("b"), Boot(1)), &mut outbox, &listing);
    assert!(outbox.is_empty());
}

#[test]
fn counters_of_forgotten_own_starts_are_not_used_again() {
    let Site { mut sync, membership, mut registry, .. } = Site::settled(&[]);
    let seen = WireSeen { origin: membership.me.clone(), upto: 3, beyond: [7].into() };
    sync.read_seen(&membership.me, membership.presence(), &mut registry, &mut Context::default(), &seen);
    assert_eq!(sync.next_start_counter(), 8);
}

#[test]
fn only_removed_starts_are_stopped_again_and_each_for_its_own_time() {
    let mut site = Site::settled(&[]);
    let key = site.declare_at("a");
    let mut tombstones = tombstones::Tombstones::default();
    let mut dots = Vec::new();
    for millis in [0, 30_000] {
        let dot = site.registry.winner(&key).unwrap().dot;
        site.registry.remove(&key, dot);
        tombstones.add(&key, dot, Time::from_millis(millis));
        dots.push(dot);
        site.declare_at("a");
    }

    site.run_on("b", &key);
    tombstones.expire(Time::from_millis(60_000));
    assert_eq!(tombstones.recently_removed(&site.registry, &key)[..], dots[1..]);
}

/// A channel that has sent one batch, and owes an acknowledgement for one of the epoch 5.
fn channel() -> Channel {
    let mut channel = Channel::new(Member { node: node("b"), boot: Boot(1) });
    let out = channel.outbound.insert(Outbound::new(1, limits::WINDOW, NOW));
    out.push(&Arc::default(), 10, 1, NOW);
    channel.inbound.begin(5, ME, |_| true);
    channel.position_to_ack = Some((5, 0));
    channel
}

#[test]
fn reset_channel_neither_sends_nor_acknowledges() {
    let mut channel = channel();
    channel.reset();

    let mut effects = Effects::new();
    let mut step = Step::new(HubId::new("h").unwrap(), NOW, &mut effects);
    channel.resend_all_unacked(&mut step);
    channel.send_ack(&mut step);
    assert!(effects.is_empty());
}

#[test]
fn hello_of_a_peer_that_has_ended_its_stream_is_no_race() {
    let hello = |epoch| Hello {
        config: HubConfig::new(HubId::new("h").unwrap()).digest(),
        terms: Default::default(),
        phase: Phase::Ready,
        minted: Boot(1),
        position: None,
        told: (epoch, 0),
        answer: false,
        attributes: Default::default(),
        memory: Default::default(),
        known: None,
    };
    assert_eq!([5, 0].map(|epoch| channel().raced_with_hello(&hello(epoch))), [true, false]);
}

#[test]
fn acknowledgement_rides_only_on_a_stream_that_flows() {
    assert_eq!(channel().take_piggyback_ack(), None, "the listing is under way");

    for (bytes, carried) in [(1, Some((5, 0))), (limits::WINDOW * 2, None)] {
        let mut channel = channel();
        let out = channel.outbound.as_mut().unwrap();
        out.set_listing_cursor(None);
        out.push(&Arc::default(), bytes, 2, NOW);
        assert_eq!(channel.take_piggyback_ack(), carried);
    }
}

#[test]
fn stream_from_before_gossip_takes_no_rumor() {
    let mut sync = Synchronizer::default();
    let mut inbound = channel().inbound;
    inbound.note_batch_applied(&Batch { snapshot: Snapshot::Last, log: sync.log_position, ..Batch::default() });

    sync.jump_log_position();
    let (_, number) = inbound.stream_position_of(sync.log_position + 1).unwrap();
    assert!(!inbound.would_buffer(number));
}
