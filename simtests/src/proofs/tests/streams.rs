//! Traces of batches, and of the starts, marks and grants in them.

use process_hub_core::driver::Reply;
use process_hub_core::internals::{Act, Mark, Prompt, Snapshot, WireFailure, WireGone, WireGrant};

use super::*;

/// The hash of the view of all three hosts.
const VIEW: u64 = 7;

fn numbered(number: u64, batch: Batch) -> HubMessage {
    HubMessage::Batch { epoch: 1, number, batch: Arc::new(batch) }
}

fn ack(number: u64) -> HubMessage {
    HubMessage::BatchAck { epoch: 1, number, told: (0, 0) }
}

fn mark(number: u64) -> Batch {
    Batch {
        installed: Some(Mark { view: VIEW, roster: 0, number, ballot: 0 }),
        ..Batch::default()
    }
}

fn grant(number: u64, to: HostId, act: Option<Act>) -> HubMessage {
    let id = child_id(1);
    let dot = WireDot { origin: 0, counter: 1 };
    let to = node_name(to);
    let grants = vec![WireGrant { id, dot, to, view: (VIEW, 1), number, token: 0, claim: None, act }];
    numbered(number, Batch { grants, ..Batch::default() })
}

fn same(round: u32) -> HubMessage {
    HubMessage::Same { round, context: WireContext::default() }
}

fn marked() -> Trace {
    let mut trace = Trace::new();
    for host in 0..3 {
        trace.send(host, (host + 1) % 3, numbered(0, mark(1)));
    }
    trace
}

#[test]
fn acknowledgement_skips_no_batch() {
    let mut trace = Trace::new();
    for (number, fires) in [(0, false), (2, true)] {
        trace.receive(0, 1, numbered(number, Batch::default()));
        trace.send(0, 1, ack(number));
        assert_eq!(trace.has_fired("ORDER"), fires);
    }
}

#[test]
fn marks_grow_and_are_acknowledged_at_once() {
    let mut trace = marked();
    for (number, epoch, prompt, fires) in [(1, 3, Prompt::All, false), (2, 2, Prompt::Nobody, true)] {
        trace.send(0, 1, numbered(number, Batch { prompt, ..mark(epoch) }));
        assert_eq!([trace.has_fired("EPOCH"), trace.has_fired("DEFER")], [fires; 2]);
    }
}

#[test]
fn only_a_comparison_after_the_gap_counts() {
    for (answered, fires) in [(1, true), (2, false)] {
        let mut trace = Trace::new();
        trace.send(0, 1, HubMessage::Pull { round: 1, root: 0, lives: 0 });
        trace.receive(0, 1, numbered(0, Batch::default()));
        trace.send(0, 1, HubMessage::Pull { round: 2, root: 0, lives: 0 });
        trace.receive(0, 1, same(answered));
        trace.start(0);
        trace.send(0, 1, ack(0));
        assert_eq!(trace.has_fired("GAP"), fires);
    }
}

#[test]
fn stale_home_grants_nothing() {
    // The grant is batch 1. An acknowledgement that names a later position shows that it was decided before the gap.
    for (position, answered, fires) in [(1, false, true), (1, true, false), (2, false, false)] {
        let mut trace = Trace::new();
        trace.receive(0, 1, numbered(0, Batch::default()));
        trace.send(0, 1, HubMessage::BatchAck { epoch: 1, number: 0, told: (1, position) });
        trace.send(0, 1, HubMessage::Pull { round: 1, root: 0, lives: 0 });
        if answered {
            trace.receive(0, 1, same(1));
        }

        for member in [1, 2] {
            trace.send(0, member, grant(1, 2, Some(Act::Run)));
        }
        assert_eq!(trace.has_fired("GAP"), fires);
    }
}

#[test]
fn node_starts_no_child_that_a_member_had_stopped_when_they_met() {
    for (met, fires) in [(1, true), (2, false)] {
        let mut trace = Trace::new();
        trace.list(1, Some(spec(1)));
        trace.list(1, None);
        trace.receive(0, met, numbered(0, Batch::default()));
        trace.send(0, met, ack(0));
        trace.start(0);
        assert_eq!(trace.has_fired("MET"), fires);
    }
}

#[test]
fn second_copy_has_neither_a_grant_nor_a_place() {
    let mut trace = marked();
    trace.send(0, 1, grant(1, 1, Some(Act::Run)));
    trace.receive(1, 0, grant(1, 1, Some(Act::Run)));

    for (host, fires) in [(1, false), (2, true)] {
        trace.start(host);
        assert_eq!([trace.has_fired("GRANTED"), trace.has_fired("COPIES")], [fires; 2]);
    }
}

#[test]
fn grant_waits_for_the_withdrawal() {
    for (receiver, fires) in [(1, false), (2, true)] {
        let mut trace = marked();
        trace.send(0, 1, grant(1, 1, None));
        trace.receive(receiver, 0, grant(1, 1, None));
        trace.send(0, 2, grant(2, 2, Some(Act::Run)));
        assert_eq!(trace.has_fired("WITHDRAWN"), fires);
    }
}

#[test]
fn comparison_removes_no_running_member() {
    let mut trace = Trace::new();
    trace.see(&Seen::Died { host: 2 });
    for (view, fires) in [(&[0, 1][..], false), (&[0], true)] {
        trace.receive(0, 1, same(1));
        trace.view(0, view);
        assert_eq!(trace.has_fired("STAYS"), fires);
    }
}

#[test]
fn leave_abandons_an_instance_only_at_its_deadline_and_reports_that() {
    for (now, has_served, reported, fires) in
        [(SECOND, true, 1, false), (SECOND, true, 0, true), (SECOND, false, 0, false), (0, true, 1, true)]
    {
        let mut trace = Trace::new();
        trace.start(0);
        if has_served {
            trace.see(&Seen::Serving { host: 0, sequence: 1 });
        }

        trace.request(0, Request::Leave { deadline: Duration::from_secs(1) });
        trace.truth.now = now;
        trace.see(&Seen::Effect {
            host: 0,
            effect: &Effect::Reply { id: RequestId(1), reply: Reply::Left(reported) },
        });
        assert_eq!(trace.has_fired("LEAVE"), fires);
    }
}

#[test]
fn new_stream_repeats_a_report() {
    let mut trace = Trace::new();
    trace.list(0, Some(spec(1)));
    trace.see(&Seen::Input {
        host: 0,
        input: &Input::Unreadable { hub: hub_id(), id: child_id(1), reason: "".into() },
    });

    for (epoch, child, fires) in [(1, 1, false), (2, 1, false), (3, 2, true)] {
        let report = WireFailure { id: child_id(child), dot: WireDot { origin: 0, counter: 1 }, reason: "".into() };
        let batch = Arc::new(Batch { unreadable: vec![report], snapshot: Snapshot::Last, ..Batch::default() });
        trace.send(0, 1, HubMessage::Batch { epoch, number: 0, batch });
        assert_eq!(trace.has_fired("UNFIT"), fires);
    }
}

fn listing(epoch: u32) -> HubMessage {
    HubMessage::Batch {
        epoch,
        number: 0,
        batch: Arc::new(Batch { snapshot: Snapshot::Last, ..Batch::default() }),
    }
}

#[test]
fn hello_without_a_position_ends_only_an_acknowledged_stream() {
    for (is_acknowledged, epoch, fires) in
        [(false, 1, [false; 2]), (true, 2, [false; 2]), (true, 1, [true, false]), (false, 2, [false, true])]
    {
        let mut trace = Trace::new();
        trace.send(0, 1, listing(1));
        if is_acknowledged {
            trace.receive(0, 1, ack(0));
        }
        trace.receive(0, 1, hello(WireTerms::default()));

        for _ in 0..2 {
            trace.send(0, 1, listing(epoch));
            trace.end_step(0);
        }
        assert_eq!([trace.has_fired("STREAM"), trace.has_fired("CROSSED")], fires);
    }
}

#[test]
fn restart_needs_a_grant_once_its_claim_has_lapsed() {
    for (gone, fires) in [(vec![], false), (vec![WireGone { id: child_id(1), sequence: 1 }], true)] {
        let mut trace = marked();
        trace.send(0, 1, grant(1, 1, Some(Act::Run)));
        trace.receive(1, 0, grant(1, 1, Some(Act::Run)));
        trace.start(1);
        trace.send(1, 0, numbered(1, Batch { gone, ..Batch::default() }));
        trace.start(1);
        assert_eq!(trace.has_fired("GRANTED"), fires);
    }
}

#[test]
fn empty_joiner_does_not_wait_for_its_deadline() {
    for (took, fires) in [(SECOND, false), (15 * SECOND, true)] {
        let mut trace = Trace::new();
        trace.see(&Seen::Booted { host: 0, member: &member(0) });
        trace.request(0, Request::Leave { deadline: Duration::from_secs(15) });
        trace.truth.now = took;
        trace.see(&Seen::Effect { host: 0, effect: &Effect::Reply { id: RequestId(1), reply: Reply::Left(0) } });
        assert_eq!(trace.has_fired("EMPTY"), fires);
    }
}

#[test]
fn a_grant_lapses_with_its_withdrawal_and_with_its_epoch() {
    for (is_withdrawn, epoch, fires) in [(false, 1, false), (true, 1, true), (false, 2, true)] {
        let mut trace = marked();
        trace.receive(0, 1, grant(1, 0, Some(Act::Run)));
        trace.receive(0, 1, grant(2, 0, (!is_withdrawn).then_some(Act::Run)));
        trace.send(0, 1, ack(2));
        trace.send(0, 1, numbered(1, mark(epoch)));

        trace.start(0);
        assert_eq!(trace.has_fired("LAPSE"), fires);
    }
}

#[test]
fn continuity_ends_when_a_member_comes_that_has_acted() {
    for (has_acted, has_marked, fires) in [(false, false, false), (true, false, true), (true, true, false)] {
        let mut trace = marked();
        trace.view(0, &[0, 1]);
        if has_acted {
            trace.start(2);
        }

        trace.view(0, &[0, 1, 2]);
        trace.receive(0, 2, numbered(0, mark(1 + u64::from(has_marked))));
        trace.start(0);
        assert_eq!(trace.has_fired("CONTINUITY"), fires);
    }
}

#[test]
fn a_home_starts_no_copy_while_a_grant_of_an_earlier_view_may_be_obeyed() {
    for (has_marked, fires) in [(false, true), (true, false)] {
        let mut trace = marked();
        trace.send(0, 1, grant(1, 1, Some(Act::Run)));
        trace.view(0, &[0, 1]);
        trace.receive(0, 1, numbered(0, mark(1 + u64::from(has_marked))));

        trace.start(0);
        assert_eq!(trace.has_fired("UNSEEN"), fires);
    }
}
