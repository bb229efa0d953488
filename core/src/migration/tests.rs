//! Unit tests of state transfers and of the budgets for concurrent moves.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::vec;

use bytes::Bytes;

use super::sources::Tally;
use super::*;
use crate::config::limits::CHUNK;
use crate::driver::StateUse;
use crate::hashing::stable_hash;
use crate::id::{Boot, ChildId, NodeId};
use crate::wire::protocol::HandoverStep;

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn key(id: &str) -> Key {
    Key::new(&ChildId::new(id).unwrap())
}

fn target(sequence: u64) -> InstanceRef {
    (Member { node: NodeId::new("there").unwrap(), boot: Boot(1) }, sequence)
}

fn freezing() -> Source {
    Source::new(key("a"), 1, at(0), Duration::from_secs(60))
}

/// A frozen source that is about to send a state of `len` bytes.
fn sending_source(len: usize) -> Source {
    let mut source = freezing();
    source.stage = Stage::Frozen;
    source.set_snapshot(Bytes::from(vec![7; len]));
    source.sending = Some(Sending::new(target(1), (0, 1), StateUse::Handover, at(0)));
    source
}

fn receiving(len: usize, checksum: u64) -> Transfer {
    Transfer::new(target(1), 1, StateUse::Handover, len, checksum, at(0))
}

/// Summarizes handover messages as (kind, offset, length).
fn summarize(steps: &[HandoverStep]) -> Vec<(&'static str, usize, usize)> {
    let short = |step: &HandoverStep| match step {
        HandoverStep::Offer(offer) => ("offer", 0, offer.len as usize),
        HandoverStep::Chunk { offset, bytes } => ("part", *offset as usize, bytes.len()),
        HandoverStep::Commit => ("commit", 0, 0),
        other => panic!("{other:?}"),
    };

    steps.iter().map(short).collect()
}

fn state(of: u64, checksum: u64) -> StateIdentity {
    StateIdentity::of(&target(of), checksum, Vec::new())
}

fn offer(of: u64, attempt: u32, checksum: u64) -> Offer {
    Offer {
        source_instance: target(of),
        attempt,
        len: 1,
        checksum,
        purpose: StateUse::Handover,
        state: state(of, checksum),
    }
}

#[test]
fn transfers_respect_the_window_and_resume() {
    let len = 2 * CHUNK + 10;
    let mut source = sending_source(len);
    assert_eq!(source.bytes_held(), len);
    assert_eq!(summarize(&source.next_messages(at(1), None)), [("offer", 0, len)]);
    assert_eq!(summarize(&source.next_messages(at(2), None)), [], "nothing was granted");
    assert_eq!(source.deadline(), Some(at(501)));

    source.acknowledged(at(3), 0, CHUNK as u64);
    assert_eq!(source.deadline(), Some(at(501)), "no bytes were acknowledged");
    assert_eq!(summarize(&source.next_messages(at(4), None)), [("part", 0, CHUNK)]);

    source.acknowledged(at(5), CHUNK as u64, u64::MAX);
    assert_eq!(source.deadline(), Some(at(505)));

    source.acknowledged(at(6), 9, 9);
    assert_eq!(source.deadline(), Some(at(505)), "a late acknowledgement changes nothing");
    assert_eq!(summarize(&source.next_messages(at(7), None)), [("part", CHUNK, CHUNK), ("part", 2 * CHUNK, 10)]);
    assert_eq!(
        summarize(&source.resend(at(507), RESEND_INTERVAL, None)),
        [("offer", 0, len)],
        "a retry begins with the offer"
    );

    source.acknowledged(at(508), CHUNK as u64, u64::MAX);
    assert_eq!(
        summarize(&source.next_messages(at(509), None)),
        [("part", CHUNK, CHUNK), ("part", 2 * CHUNK, 10)],
        "resumed"
    );

    source.acknowledged(at(510), u64::MAX, u64::MAX);
    assert_eq!(source.deadline(), Some(at(1_009)), "the last `Ack` does not delay the retry");
    assert_eq!(
        summarize(&source.resend(at(1_010), RESEND_INTERVAL, None)),
        [("offer", 0, len)],
        "no `Taken` has arrived"
    );

    source.sending.as_mut().unwrap().committed = true;
    assert!(source.is_committed());
    assert_eq!(summarize(&source.resend(at(1_508), RESEND_INTERVAL, None)), [("commit", 0, 0)]);
    assert_eq!(source.deadline(), Some(at(2_008)));
}

#[test]
fn lost_offers_are_retransmitted() {
    let mut source = sending_source(3);
    source.next_messages(at(0), None);
    assert_eq!(summarize(&source.resend(at(500), RESEND_INTERVAL, None)), [("offer", 0, 3)]);
    assert!(!source.is_committed());

    source.stage_deadline = Some(at(600));
    assert_eq!(source.deadline(), Some(at(600)));
    assert_eq!(source.state().map(|state| state.len()), Some(3));

    source.stage = Stage::Frozen;
    source.sending.as_mut().unwrap().committed = true;
    assert_eq!((source.bytes_held(), summarize(&source.next_messages(at(501), None))), (0, vec![]));
}

#[test]
fn chunks_are_accepted_once_in_order() {
    let state = Bytes::from_static(b"0123456789");
    let mut transfer = receiving(10, stable_hash(&state));
    assert_eq!(transfer.progress(), (0, 10));

    for (offset, bytes, got) in [(4, 4..8, 0), (0, 0..4, 4), (0, 0..4, 4), (4, 0..7, 4), (4, 4..8, 8)] {
        transfer.append_chunk(offset, &state.slice(bytes), at(1));
        assert_eq!(transfer.progress(), (got, 10));
        assert_eq!(transfer.take_complete_state(at(9)), None);
    }

    transfer.append_chunk(8, &state.slice(8..), at(2));
    assert_eq!(transfer.take_complete_state(at(9)), Some(Ok(state)));
    assert_eq!(transfer.stage, TransferStage::Delivering(at(9)));
    assert_eq!((transfer.progress(), transfer.take_complete_state(at(10))), ((10, 10), None), "returned only once");
}

#[test]
fn corrupted_states_are_rejected() {
    let mut transfer = receiving(1, 0);
    transfer.append_chunk(0, &Bytes::from_static(b"x"), at(1));
    assert!(matches!(transfer.take_complete_state(at(9)), Some(Err(_))));
    assert!(matches!(transfer.stage, TransferStage::Finished(Err(_))));
    assert_eq!(
        receiving(RECEIVE_WINDOW_BYTES + 1, 0).progress(),
        (0, RECEIVE_WINDOW_BYTES as u64),
        "at most one window is granted"
    );
}

#[test]
fn only_merges_time_out_when_idle() {
    for (stands_by, idle) in [(false, [Some(at(2_000)), Some(at(2_100))]), (true, [None, None])] {
        let mut taker = Taker::new(key("a"), stands_by, 1);
        assert_eq!((taker.deadline(), taker.incoming_bytes()), (None, 0));

        taker.transfer = Some(receiving(5, 0));
        assert_eq!((taker.deadline(), taker.incoming_bytes()), (idle[0], 5));
        assert!(taker.transfer_of(&target(1), 2).is_none() && taker.transfer_of(&target(2), 1).is_none());

        let transfer = taker.transfer_of(&target(1), 1).unwrap();
        transfer.append_chunk(0, &Bytes::from_static(b"x"), at(100));
        assert_eq!(taker.deadline(), idle[1]);

        for (stage, deadline) in
            [(TransferStage::Delivering(at(7)), Some(at(7))), (TransferStage::Finished(Ok(())), None)]
        {
            taker.transfer.as_mut().unwrap().stage = stage;
            assert_eq!((taker.deadline(), taker.incoming_bytes()), (deadline, 0));
        }
    }
}

#[test]
fn snapshot_concurrency_follows_recent_sizes() {
    // Each case lists recent snapshot sizes, and how many snapshots may then be requested at once.
    let mut small_again = vec![4 << 20];
    small_again.extend([0; 5]);

    let smaller = [small_again.clone(), vec![0]].concat();
    for (sizes, room) in
        [(vec![], 4), (vec![2 << 20], 2), (vec![9 << 20], 1), (vec![0], 9), (small_again, 1), (smaller, 2)]
    {
        let mut moves = Migrations::default();
        for size in &sizes {
            moves.record_snapshot_size(*size);
        }

        let asked = (0..9).take_while(|at| {
            let may = moves.may_take_snapshot(99, MAX_TOTAL_STATE_BYTES, false);
            moves.add_source(*at, freezing());
            may
        });
        assert_eq!(asked.count(), room, "{sizes:?}");
    }
}

/// Running totals replace scans of all sources, of which a partition can leave thousands. After any sequence of
/// changes, the totals must equal the results of a full scan.
#[test]
fn tallies_equal_the_sums_over_all_sources() {
    let mut moves = Migrations::default();
    let mut all: BTreeMap<u64, Source> = BTreeMap::new();
    for step in 0..5_000_u64 {
        let dice = stable_hash(&step.to_le_bytes());
        let sequence = dice % 9;
        let action = dice / 9 % 8;
        let change = |source: &mut Source| match action {
            0 => source.stage = Stage::Ending,
            1 => source.stage = Stage::Kept,
            2 => source.has_lost_conflict = !source.has_lost_conflict,
            3 => source.stage_deadline = Some(at(dice % 1_000)),
            4 => source.stage_deadline = None,
            _ => source.set_snapshot(Bytes::from(vec![0; (dice % 100) as usize])),
        };

        match action {
            6 => {
                moves.add_source(sequence, freezing());
                all.insert(sequence, freezing());
            }
            7 => assert_eq!(moves.end_source(sequence), all.remove(&sequence)),
            _ => {
                moves.source_mut(sequence).into_iter().for_each(change);
                all.get_mut(&sequence).into_iter().for_each(change);
            }
        }

        for ending in [true, false] {
            let ends = |source: &Source| matches!(source.stage, Stage::Freezing | Stage::Ending);
            let counted = || {
                all.values()
                    .filter(|source| ends(source) || !(ending || source.has_lost_conflict))
            };
            let asked = counted().filter(|source| source.stage == Stage::Freezing).count();
            let tally = Tally {
                len: counted().count(),
                pending_snapshots: asked,
                bytes_held: counted().map(Source::bytes_held).sum(),
            };
            assert_eq!(moves.sources.tally(ending), tally);
        }
        assert_eq!(moves.deadline(), all.values().filter_map(Source::deadline).min());

        let due = all
            .values()
            .filter(|source| source.deadline().is_some_and(|due| due <= at(500)))
            .count();
        assert_eq!((moves.due(at(500), 9).0.len(), moves.due(at(500), 2).0.len()), (due, due.min(2)));
    }
}

/// When a link breaks, an offer in flight is lost, and the regular retransmission would come too late. See the check
/// `DROP` in `simtests/README.md`.
#[test]
fn transfers_retransmit_at_once_after_reconnect() {
    let mut moves = Migrations::default();
    moves.add_source(1, sending_source(10));
    assert_eq!(moves.deadline(), Some(at(500)));

    moves.resend_to(&Member { boot: Boot(2), ..target(1).0 }, at(100));
    assert_eq!(moves.deadline(), Some(at(500)), "another incarnation");
    moves.resend_to(&target(1).0, at(100));
    assert_eq!(moves.due(at(100), 9).0, [1]);
}

#[test]
fn retransmission_interval_grows_with_sources() {
    let mut moves = Migrations::default();
    for (all, times) in [(0, 1), (511, 1), (512, 2), (1_023, 2), (1_024, 3)] {
        for sequence in moves.len() as u64..all {
            moves.add_source(sequence, freezing());
        }
        assert_eq!(moves.resend_interval(), RESEND_INTERVAL * times, "{all}");
    }
}

#[test]
fn full_memory_budget_blocks_new_states() {
    for (bytes_held, may) in [(MAX_TOTAL_STATE_BYTES - 1, true), (MAX_TOTAL_STATE_BYTES, false)] {
        let mut moves = Migrations::default();
        moves.add_source(1, sending_source(bytes_held));
        assert_eq!(
            (
                moves.may_take_snapshot(2, MAX_TOTAL_STATE_BYTES, false),
                moves.may_take_snapshot(1, MAX_TOTAL_STATE_BYTES, false)
            ),
            (may, false)
        );
    }

    let mut moves = Migrations::default();
    let config = crate::config::HubConfig::new(crate::id::HubId::new("h").unwrap());
    assert!(moves.may_receive(&config, MAX_TOTAL_STATE_BYTES + 1), "a single state may exceed the budget");

    let mut taker = Taker::new(key("a"), true, 1);
    taker.transfer = Some(receiving(MAX_TOTAL_STATE_BYTES - 9, 0));
    moves.add_taker(1, taker);
    assert!(moves.may_receive(&config, 9) && !moves.may_receive(&config, 10));
    assert!(moves.may_stand_by(2, false) && !moves.may_stand_by(1, false));
}

#[test]
fn idle_standbys_release_their_budget_slot() {
    let mut moves = Migrations::default();
    let mut taker = Taker::new(key("a"), true, 1);
    taker.holds_slot_until = Some(at(10));
    moves.add_taker(1, taker);
    assert!(moves.may_stand_by(2, false) && !moves.may_stand_by(1, false));
    assert_eq!(moves.deadline(), None, "no child waits for the slot");
    assert!(moves.may_stand_by(1, true), "kept states have a separate budget");

    moves.enqueue(MoveBudget::StandBy, &key("b"));
    assert_eq!(moves.deadline(), Some(at(10)));
    moves.expire_slots(at(9));
    assert!(!moves.may_stand_by(1, false));

    moves.expire_slots(at(10));
    assert!(moves.may_stand_by(1, false) && moves.is_standby(1));
    assert_eq!(moves.deadline(), None);
}

/// A yielding copy (one that has lost a conflict with a duplicate) must not wait for other moves. That could deadlock:
/// the child's owner may wait for the yielding copy, while local moves wait for that same owner.
#[test]
fn yielding_copies_never_wait_for_moves() {
    for stage in [Stage::Freezing, Stage::Frozen, Stage::Ending, Stage::Kept] {
        for yields in [false, true] {
            let mut moves = Migrations::default();
            let ends = matches!(stage, Stage::Freezing | Stage::Ending);
            let mut source = sending_source(MAX_TOTAL_STATE_BYTES);
            source.stage = stage;
            source.has_lost_conflict = yields;
            moves.add_source(1, source);
            assert_eq!(moves.may_take_snapshot(99, MAX_TOTAL_STATE_BYTES, false), yields && !ends, "{stage:?}");
            assert_eq!(moves.may_take_snapshot(99, MAX_TOTAL_STATE_BYTES, true), !ends, "{stage:?}");
        }
    }
}

#[test]
fn leave_slots_free_on_arrival_or_timeout() {
    let mut moves = Migrations::default();
    moves.take_leave_slot(&key("a"), at(10));
    moves.take_leave_slot(&key("b"), at(20));
    assert!(moves.may_end_for_move(3) && !moves.may_end_for_move(2));
    assert_eq!(moves.deadline(), None, "no child waits for a slot");

    moves.enqueue(MoveBudget::Leave, &key("c"));
    assert_eq!(moves.deadline(), Some(at(10)));
    moves.expire_slots(at(9));
    assert!(!moves.may_end_for_move(2));

    moves.expire_slots(at(10));
    assert!(moves.may_end_for_move(2) && !moves.may_end_for_move(1));
    moves.free_leave_slot(&key("b"));
    assert!(moves.may_end_for_move(1));
}

#[test]
fn replacement_slots_free_on_start_or_timeout() {
    let mut moves = Migrations::default();
    moves.take_start_slot(1, at(10));
    moves.take_start_slot(2, at(20));
    assert!(moves.may_start_replacement(3) && !moves.may_start_replacement(2));

    moves.expire_slots(at(9));
    assert!(!moves.may_start_replacement(2));
    moves.expire_slots(at(10));
    assert!(moves.may_start_replacement(2) && !moves.may_start_replacement(1));

    moves.free_start_slot(2);
    assert!(moves.may_start_replacement(1));
}

#[test]
fn each_budget_has_a_fifo_queue() {
    let mut moves = Migrations::default();
    assert!(moves.is_empty());

    for id in &["c", "a", "c", "b"] {
        moves.enqueue(MoveBudget::Start, &key(id));
    }

    assert!(!moves.is_empty() && moves.is_queued(&key("a")) && !moves.is_queued(&key("d")));
    assert!(moves.has_waiting_for(MoveBudget::Start) && !moves.has_waiting_for(MoveBudget::Snapshot));
    assert_eq!((moves.len(), moves.next_waiting(MoveBudget::Snapshot)), (3, None));
    assert_eq!(
        [moves.next_waiting(MoveBudget::Start), moves.next_waiting(MoveBudget::Start)],
        [Some(key("c")), Some(key("a"))]
    );

    moves.add_source(1, freezing());
    moves.add_taker(2, Taker::new(key("a"), true, 1));
    assert_eq!(moves.len(), 3);
    assert_eq!(
        [moves.next_waiting(MoveBudget::Start), moves.next_waiting(MoveBudget::Start)],
        [Some(key("b")), None]
    );
    assert!(!moves.is_empty());

    moves.end_source(1);
    assert!(!moves.is_empty());
    assert_eq!((moves.is_standby(2), moves.is_standby(1)), (true, false));

    moves.end_taker(2);
    assert!(moves.is_empty());
}

#[test]
fn deadlines_expire_on_time() {
    let mut moves = Migrations::default();
    moves.add_source(1, Source::new(key("a"), 1, at(0), Duration::from_millis(10)));

    let mut taker = Taker::new(key("b"), false, 1);
    taker.transfer = Some(receiving(5, 0));
    moves.add_taker(2, taker);
    assert_eq!(moves.deadline(), Some(at(10)));

    for (now, due) in [(9, (vec![], vec![])), (10, (vec![1], vec![])), (2_000, (vec![1], vec![2]))] {
        assert_eq!(moves.due(at(now), 9), due);
    }
    assert_ne!(moves.next_attempt(), moves.next_attempt());
}

#[test]
fn handover_history_lasts_until_the_copy_ends() {
    let mut moves = Migrations::default();
    let token = |counter| crate::id::Token { lineage: 0, counter, node: target(0).0.node, boot: target(0).0.boot };
    let given = |of, result, merged| ReceivedState {
        id: state(of, 7).id,
        source_instance: target(of),
        checksum: 7,
        token: Some(token(of)),
        result,
        is_merge: merged,
        commit_token: 0,
    };

    for of in 0..=MAX_RECEIVED_STATES as u64 {
        moves.record_received(1, given(of, Ok(()), true));
    }

    let has = |copy, of, checksum, counter| {
        moves
            .earlier_offer_result(copy, &offer(of, 1, checksum), &token(counter))
            .is_some()
    };
    assert!(!has(1, 0, 7, 0) && has(1, 1, 7, 1) && has(1, MAX_RECEIVED_STATES as u64, 7, 0) && !has(2, 1, 7, 1));
    assert!(has(1, 200, 7, 1) && !has(1, 200, 7, 200) && !has(1, 1, 8, 1), "by instance or token, and checksum");

    moves.record_received(1, given(100, Err("no".into()), true));
    moves.record_received(1, given(101, Ok(()), false));
    let merged = |of| moves.has_merged(1, &target(of));
    assert_eq!([MAX_RECEIVED_STATES as u64, 100, 101, 102].map(merged), [true, false, false, false]);

    moves.abandon_standby(1, target(5));
    assert!(
        moves.is_abandoned(1, &target(5)) && !moves.is_abandoned(1, &target(6)) && !moves.is_abandoned(2, &target(5))
    );

    moves.abandon_standby(1, target(6));
    moves.forget_abandoned(1, &target(6));
    assert!(
        moves.is_abandoned(1, &target(5)) && !moves.is_abandoned(1, &target(6)),
        "a removed standby needs no further abort"
    );

    moves.forget_instance(1);
    assert!(moves.earlier_offer_result(1, &offer(1, 1, 7), &token(1)).is_none() && !moves.is_abandoned(1, &target(5)));
}

#[test]
fn back_off_doubles_after_costly_aborts() {
    let mut moves = Migrations::default();
    assert!(!moves.has_grown_backoff(1));
    assert_eq!([1, 2, 4, 8, 16, 32, 32].map(Duration::from_secs), [(); 7].map(|()| moves.count_costly_abort(1)));
    assert!(moves.has_grown_backoff(1) && !moves.has_grown_backoff(2));

    moves.forget_instance(1);
    assert!(!moves.has_grown_backoff(1));
    assert_eq!(moves.count_costly_abort(1), RETRY_BACKOFF);
}

#[test]
fn newest_offer_of_each_source_wins() {
    let offer = |of, attempt| offer(of, attempt, 0);
    let mut moves = Migrations::default();
    for of in 0..=MAX_QUEUED_OFFERS as u64 {
        moves.queue_offer(1, offer(of, 1));
    }

    moves.queue_offer(1, offer(1, 2));
    assert_eq!(
        (moves.next_offer(1), moves.next_offer(1)),
        (Some(offer(1, 2)), Some(offer(MAX_QUEUED_OFFERS as u64 - 1, 1)))
    );
    assert_eq!((2..99).map_while(|_| moves.next_offer(1)).count(), MAX_QUEUED_OFFERS - 2);
    assert_eq!((moves.next_offer(1), moves.next_offer(2)), (None, None));
}

#[test]
fn withdrawn_offers_are_not_merged() {
    let offer = |of| offer(of, 1, 0);
    let mut moves = Migrations::default();
    for of in [5, 6, 7] {
        moves.queue_offer(1, offer(of));
    }

    moves.withdraw_offer(1, &target(6));
    moves.withdraw_offer(2, &target(5));
    assert_eq!([(); 3].map(|()| moves.next_offer(1)), [Some(offer(7)), Some(offer(5)), None]);
}

#[test]
fn waiting_states_hold_no_place_until_they_fill_the_memory_of_a_lock() {
    let mut config = crate::config::HubConfig::new(crate::id::HubId::new("hub").unwrap());
    config.concurrent_moves = 1;
    let mut kept = freezing();
    kept.stage = Stage::Kept;
    kept.set_snapshot(Bytes::from(vec![0; MAX_KEPT_BYTES / 128]));

    let mut moves = Migrations::default();
    for sequence in 0..128 {
        assert!(moves.has_room_in(&config, MoveBudget::Snapshot));
        moves.add_source(sequence, kept.clone());
        moves.record_failed_try(at(0), sequence, "no connection".into());
    }
    assert!(!moves.has_room_in(&config, MoveBudget::Snapshot));
}

#[test]
fn a_standby_frees_its_place_when_it_begins_to_serve() {
    let mut moves = Migrations::default();
    moves.add_taker(1, Taker::standby(key("a"), false, 0, at(10_000)));
    assert!(!moves.may_stand_by(1, false));

    moves.standby_begins(&key("a"), 1);
    assert!(moves.may_stand_by(1, false));
}
