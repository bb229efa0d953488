//! Step-by-step tests of the sending and receiving ends of a stream of changes.

use super::*;
use crate::config::limits;

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn numbers(batches: &[(u64, Arc<Batch>)]) -> Vec<u64> {
    batches.iter().map(|(number, _)| *number).collect()
}

/// A stream that has sent `count` batches of ten bytes at time zero, with operations numbered from 1.
fn sent(count: u64) -> Outbound {
    let mut out = Outbound::new(3, limits::WINDOW, at(0));
    for op in 1..=count {
        assert_eq!(out.push(&Arc::default(), 10, op, at(0)), Some(op - 1));
    }
    out
}

/// A peer's stream that has been applied up to this position.
fn inbound_at(epoch: u32, expected: u64) -> Inbound {
    Inbound { stream_epoch: Some(epoch), expected_number: expected, ..Inbound::default() }
}

#[test]
fn acks_wait_for_the_peers_stream() {
    let mut out = sent(3);
    assert_eq!((out.bytes(), out.in_flight(), out.position()), (30, 3, (3, 3)));
    assert!(!out.ack(2, 0, (0, 0), at(1)) && !out.ack(3, 3, (0, 0), at(1)), "wrong epoch, or an unsent batch");
    assert!(out.ack(3, 0, (1, 4), at(1)) && out.ack(3, 1, (1, 6), at(1)));
    assert!(!out.ack(3, 1, (1, 6), at(2)), "a duplicate acknowledgement");
    assert_eq!((out.bytes(), out.in_flight(), out.acked_op()), (10, 1, 0));
    assert!(!out.settle_acks(&inbound_at(1, 3)));
    assert!(!out.settle_acks(&Inbound { staged_host: Some(1), ..inbound_at(1, 4) }), "its listing is under way");
    assert!(out.settle_acks(&inbound_at(1, 4)) && !out.settle_acks(&inbound_at(1, 5)));
    assert_eq!(out.acked_op(), 1);
    assert!(out.settle_acks(&inbound_at(2, 0)), "a later epoch is past every earlier position");
    assert_eq!(out.acked_op(), 2);
}

#[test]
fn excess_pending_acks_are_coalesced() {
    let mut out = sent(MAX_PENDING_ACKS as u64 + 5);
    for number in 0..MAX_PENDING_ACKS as u64 + 5 {
        assert!(out.ack(3, number, (1, number), at(1)));
    }

    assert_eq!(out.pending_acks.len(), MAX_PENDING_ACKS);
    assert!(out.settle_acks(&inbound_at(1, MAX_PENDING_ACKS as u64)));
    assert_eq!(out.acked_op(), MAX_PENDING_ACKS as u64 - 1);
    assert!(out.settle_acks(&inbound_at(1, 999)));
    assert_eq!(out.acked_op(), MAX_PENDING_ACKS as u64 + 5);
}

#[test]
fn window_applies_backpressure_then_overflows() {
    let mut out = Outbound::new(1, limits::WINDOW, at(0));
    assert_eq!((out.listing_from(), out.is_listing_complete(), out.deadline()), (Some(0), false, None));
    out.push(&Arc::default(), limits::WINDOW / 2, 1, at(0));
    assert!(!out.is_full() && out.listing_from() == Some(0));

    out.push(&Arc::default(), 1, 2, at(0));
    assert!(out.is_full() && out.listing_from().is_none() && !out.is_stuck());
    assert!(out.push(&Arc::default(), limits::WINDOW * 3 / 2 - 1, 3, at(0)).is_some());
    assert_eq!((out.bytes(), out.in_flight()), (limits::WINDOW * 2, 3));
    assert_eq!(out.position(), (1, 3));
    assert_eq!(out.push(&Arc::default(), 1, 4, at(0)), None);
    assert_eq!(out.position(), (2, 0), "only the next epoch resends dropped batches");
    assert!(out.is_stuck() && !out.is_full() && out.listing_from().is_none());
    assert_eq!((out.bytes(), out.in_flight(), out.deadline()), (0, 0, Some(at(500))));
    assert_eq!(out.push(&Arc::default(), 1, 5, at(0)), None);
    assert!(!out.resume(1, 3, (0, 0), at(0)));

    let mut listed = Outbound::new(1, limits::WINDOW, at(0));
    listed.set_listing_cursor(None);
    assert!(listed.is_listing_complete() && listed.listing_from().is_none());
}

#[test]
fn backlog_is_tracked_until_fully_acknowledged() {
    let mut out = Outbound::new(1, limits::WINDOW, at(0));
    out.push(&Arc::default(), limits::WINDOW / 2, 1, at(1));
    assert_eq!(out.full_since(), None);

    for op in [2, 3] {
        assert!(out.push(&Arc::default(), 1, op, at(op)).is_some());
    }
    assert_eq!(out.full_since(), Some(at(2)));

    out.ack(1, 0, (0, 0), at(4));
    assert_eq!(out.full_since(), None);
    out.set_listing_cursor(None);
    assert!(!out.has_caught_up(), "two batches are on their way");

    out.ack(1, 2, (0, 0), at(5));
    assert!(out.has_caught_up());
    out.set_listing_cursor(Some(7));
    assert!(!out.has_caught_up(), "the listing is incomplete");

    out.set_listing_cursor(None);
    out.push(&Arc::default(), limits::WINDOW * 2 + 1, 4, at(6));
    assert!(!out.has_caught_up(), "the window has overflowed");
}

#[test]
fn acks_during_the_opening_confirm_nothing() {
    let mut out = Outbound::new(1, limits::WINDOW, at(0));
    out.open_with([(Arc::default(), 10), (Arc::default(), 20)], Some((3, 4)));
    for (number, opening, acked) in [(0, (10, false), 0), (1, (20, false), 0), (2, (30, true), 7)] {
        assert!(out.is_opening());
        // The opening is refilled only after its queued batches are sent.
        assert_eq!(out.refill_opening_from(), (number == 2).then_some((3, 4)));

        if number == 2 {
            out.open_with([(Arc::default(), 30)], None);
        }
        assert_eq!(out.next_opening().map(|(_, bytes, last)| (bytes, last)), Some(opening));
        assert_eq!(out.push(&Arc::default(), 10, 7, at(0)), Some(number));

        out.ack(1, number, (0, 0), at(1));
        out.settle_acks(&inbound_at(1, 0));
        assert_eq!(out.acked_op(), acked);
    }
    assert!(!out.is_opening() && out.next_opening().is_none());
}

#[test]
fn streams_resume_if_missing_batches_remain() {
    for (epoch, expected, goes_on, left) in
        [(3, 0, true, 3), (3, 2, true, 1), (3, 3, true, 0), (3, 4, false, 3), (2, 0, false, 3)]
    {
        let mut out = sent(3);
        assert_eq!(out.resume(epoch, expected, (0, 0), at(1)), goes_on, "{epoch} {expected}");
        assert_eq!(out.in_flight(), left);
    }

    let mut out = sent(3);
    out.ack(3, 1, (0, 0), at(1));
    assert!(!out.resume(3, 1, (0, 0), at(1)), "the peer has lost acknowledged batches");
    assert_eq!(numbers(&out.resend_all_unacked(at(2))), [2]);
}

#[test]
fn retransmissions_are_small_and_back_off() {
    let mut out = Outbound::new(3, limits::WINDOW, at(0));
    out.push(&Arc::default(), 10, 1, at(1_000));
    assert_eq!(out.deadline(), Some(at(1_500)), "counted from the oldest unacknowledged batch");

    for op in 2..=30 {
        assert!(out.push(&Arc::default(), 10, op, at(1_200)).is_some());
    }
    out.push(&Arc::default(), limits::WINDOW, 31, at(1_200));
    assert_eq!(out.deadline(), Some(at(1_500)));

    for (wait, stuck) in [(1_000, false), (2_000, false), (4_000, false), (4_000, true)] {
        assert_eq!(numbers(&out.resend_oldest(at(2_000))), [0, 1, 2, 3]);
        assert_eq!((out.deadline(), out.is_stuck()), (Some(at(2_000 + wait)), stuck));
    }
    out.ack(3, 0, (0, 0), at(3_000));
    assert_eq!((out.deadline(), out.is_stuck()), (Some(at(3_500)), false));

    let mut little = sent(3);
    for _ in 0..9 {
        drop(little.resend_oldest(at(0)));
    }
    assert!(!little.is_stuck(), "a small backlog blocks no work");
}

#[test]
fn acknowledged_retransmission_triggers_a_burst() {
    let mut out = sent(30);
    assert_eq!(numbers(&out.continue_resend(9)), [0; 0], "nothing was repeated");

    out.resend_oldest(at(500));
    out.push(&Arc::default(), 10, 31, at(500));
    out.ack(3, 2, (0, 0), at(501));
    assert_eq!(numbers(&out.continue_resend(2)), [0; 0], "more retransmitted batches are in flight");

    out.ack(3, 3, (0, 0), at(502));
    assert_eq!(numbers(&out.continue_resend(3)), (4..20).collect::<Vec<_>>());

    out.ack(3, 19, (0, 0), at(503));
    assert_eq!(
        numbers(&out.continue_resend(19)),
        (20..30).collect::<Vec<_>>(),
        "batches sent after the retry are not resent"
    );

    out.ack(3, 29, (0, 0), at(504));
    assert_eq!(numbers(&out.continue_resend(29)), [0; 0]);
}

#[test]
fn the_repair_of_a_certain_gap_includes_the_batches_sent_meanwhile() {
    let mut out = sent(30);
    out.resend_oldest(at(500));
    out.confirm_gap();
    out.push(&Arc::default(), 10, 31, at(500));

    for (acknowledged, resent) in [(3, 4..20), (19, 20..31), (30, 0..0)] {
        out.ack(3, acknowledged, (0, 0), at(501));
        assert_eq!(numbers(&out.continue_resend(acknowledged)), Vec::from_iter(resent));
    }
}

#[test]
fn slow_gossip_falls_back_to_direct_sends() {
    let mut out = Outbound::new(3, limits::WINDOW, at(0));
    for op in 1..=20 {
        assert!(out.push_unsent(&Arc::default(), 10, op, at(0)).is_some());
    }

    assert_eq!(out.deadline(), Some(at(100)));
    assert_eq!(out.resend_oldest(at(100)).len(), 20);
    assert_eq!(out.deadline(), Some(at(600)), "the first direct send causes no back-off");
    assert_eq!(out.resend_oldest(at(600)).len(), MAX_RETRY_BATCHES);
    assert_eq!(out.deadline(), Some(at(1_600)));
}

#[test]
fn a_batch_behind_a_direct_send_waits_only_for_gossip() {
    let mut out = Outbound::new(3, limits::WINDOW, at(0));
    out.push_unsent(&Arc::default(), 10, 1, at(0));
    assert_eq!(numbers(&out.resend_oldest(at(100))), [0]);

    out.push_unsent(&Arc::default(), 10, 2, at(101));
    out.ack(3, 0, (0, 0), at(102));
    assert_eq!(numbers(&out.continue_resend(0)), [0; 0]);
    assert_eq!(out.deadline(), Some(at(202)));
}

#[test]
fn arrivals_are_classified_by_epoch_and_number() {
    for (number, arrival) in [(0, Arrival::Begin), (1, Arrival::MissedBeginning)] {
        assert_eq!(Inbound::default().classify_arrival(1, number), arrival);
    }

    let cases = [
        (2, 0, Arrival::Old),
        (3, 4, Arrival::Duplicate(4)),
        (3, 5, Arrival::Next),
        (3, 6, Arrival::Gap),
        (4, 0, Arrival::Begin),
        (4, 1, Arrival::Gap),
    ];

    for (epoch, number, arrival) in cases {
        assert_eq!(inbound_at(3, 5).classify_arrival(epoch, number), arrival, "{epoch} {number}");
    }
}

#[test]
fn an_early_batch_is_buffered_until_its_turn() {
    let mut inbound = inbound_at(3, 5);
    for (epoch, number) in [(3, 4), (3, 6), (3, 7), (2, 5)] {
        inbound.buffer(epoch, number, &Arc::default());
    }
    assert_eq!(inbound.next_buffered(), None);

    inbound.note_batch_applied(&Batch::default());
    assert_eq!(inbound.next_buffered().map(|(number, _)| number), Some(6));
    assert_eq!(inbound.position(), Some((3, 6)));

    inbound.begin(4, 1, |_| true);
    assert_eq!((inbound.position(), inbound.stream_epoch(), inbound.next_buffered()), (Some((4, 0)), 4, None));
}

#[test]
fn complete_listing_replaces_older_rows() {
    let mark = Mark { view: 9, roster: 0, number: 1, ballot: 0 };
    let last = Batch { snapshot: Snapshot::Last, ..Batch::default() };
    let mut inbound = Inbound::default();
    assert_eq!((inbound.host(), inbound.stream_epoch(), inbound.stream_position_of(1)), (None, 0, None));
    let none = || Vec::new();
    assert_eq!(inbound.begin(1, 1, |_| false), none());

    inbound.last_mark = Some(mark);
    assert_eq!((inbound.host(), inbound.mark()), (Some(1), None));

    inbound.note_batch_applied(&last);
    assert_eq!((inbound.finish_listing(&last), inbound.finish_listing(&last)), (none(), none()));
    assert_eq!((inbound.host(), inbound.mark()), (Some(1), Some(mark)));
    assert_eq!((inbound.begin(2, 2, |_| false), inbound.begin(3, 3, |_| false)), (none(), none()));

    inbound.last_mark = Some(mark);
    assert!(inbound.mark().is_none(), "rows of the new listing are missing");
    assert_eq!((inbound.host(), inbound.finish_listing(&last)), (Some(3), none()), "listing incomplete");

    inbound.note_batch_applied(&last);
    assert_eq!(
        (inbound.host(), inbound.finish_listing(&last), inbound.host()),
        (Some(3), Vec::from([2, 1]), Some(3))
    );
}

#[test]
fn interrupted_listings_are_bounded() {
    let mut inbound = Inbound::default();
    let mut gone = Vec::new();
    for at in 1..=MAX_INTERRUPTED_LISTINGS as u32 + 4 {
        gone.extend(inbound.begin(at, at, |host| host == 2));
    }
    assert_eq!(gone, [2, 1, 3]);
    assert_eq!(inbound.all_hosts().count(), MAX_INTERRUPTED_LISTINGS + 1);
}

#[test]
fn log_positions_map_to_batch_numbers() {
    let mut inbound = inbound_at(3, 2);
    inbound.note_batch_applied(&Batch { log: 7, ..Batch::default() });
    assert_eq!(inbound.stream_position_of(8), None, "not before the listing is complete");
    inbound.note_batch_applied(&Batch { log: 7, snapshot: Snapshot::Last, ..Batch::default() });
    assert_eq!(inbound.stream_position_of(8), Some((3, 4)));
}

#[test]
fn epoch_requests_are_rate_limited() {
    let mut inbound = Inbound::default();
    let asked: Vec<u64> = (0..600).filter(|now| inbound.may_ask_restart(at(*now))).collect();
    assert_eq!(asked, [0, 250, 500]);
}

/// A gossiped batch that is forwarded but not buffered would be forwarded again each time it returns. Among members
/// with different views it would circulate for ever.
#[test]
fn batches_beyond_the_buffer_are_not_new() {
    let mut inbound = Inbound { stream_epoch: Some(1), expected_number: 5, ..Inbound::default() };
    let batch = Arc::new(Batch::default());
    let kept = 5 + MAX_BUFFERED as u64;
    let too_early = 6 + MAX_BUFFERED as u64;
    for (number, news) in [(kept, true), (too_early, false)] {
        assert_eq!(inbound.would_buffer(number), news);
        inbound.buffer(1, number, &batch);
        assert!(!inbound.would_buffer(number));
    }
}

#[test]
fn stream_does_not_resume_beyond_its_end() {
    assert!(!sent(0).resume(3, 1, (0, 0), at(1)));
}

#[test]
fn new_epoch_keeps_neither_the_mark_nor_the_early_batches() {
    let mut inbound = Inbound { last_mark: Some(Mark::HELD), ..inbound_at(1, 0) };
    inbound.buffer(1, 1, &Arc::default());

    inbound.begin(2, 1, |_| true);
    inbound.note_batch_applied(&Batch::default());
    assert_eq!((inbound.last_mark, inbound.next_buffered()), (None, None));
}

#[test]
fn repeated_rows_count_again_once_a_listing_is_discarded() {
    let repeat = Batch { log: 3, ..Batch::default() };
    let mut inbound = Inbound { rows_log_position: 5, ..inbound_at(0, 0) };
    for host in 1.. {
        assert!(inbound.is_stale_batch(&repeat));
        if !inbound.begin(host, host, |_| false).is_empty() {
            break;
        }
    }
    assert!(!inbound.is_stale_batch(&repeat));
}
