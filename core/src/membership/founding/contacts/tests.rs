use super::*;
use crate::driver::Packet;
use crate::id::{Addr, Boot, NodeId};

const ADDR: Addr = Addr::new_static("there");

#[derive(Clone, Copy)]
enum Event {
    Up,
    Down,
    Frame,
    InView,
    HubJoined,
    Failed(DialFailure),
    Left,
    Restarted,
}

use Event::{Down, Failed, Frame, InView, Left, Restarted, Up};

/// The reason to search on at `now`, after these events of one peer. All times are milliseconds since the hub was
/// opened.
fn search_reason(events: &[(u64, Event)], now: u64) -> Option<SearchReason> {
    let peer = Member { node: NodeId::new("peer").unwrap(), boot: Boot(1) };
    let mut members = [MemberInfo { member: peer.clone(), addr: ADDR, state: MemberState::Up }];
    let mut contacts = Contacts::new(Time::ZERO + SEARCH_PERIOD);
    for (at, event) in events {
        let at = Time::from_millis(*at);
        let member = peer.clone();
        let mut observe = |input: Input| contacts.observe(at, &input, || members.to_vec());
        match *event {
            Up => observe(Input::Link(LinkEvent::Up { member, addr: ADDR, dialled: None, known: None })),
            Down => observe(Input::Link(LinkEvent::Down { member })),
            Frame => observe(Input::Message { from: member, message: Packet::KEEPALIVE }),
            Failed(reason) => observe(Input::Link(LinkEvent::Failed { addr: ADDR, reason, node: None })),
            InView => contacts.record_registry(at, member, &HubId::new("hub").unwrap()),
            Event::HubJoined => contacts.keep_hubs(|_| false),
            Left => members[0].state = MemberState::Left,
            Restarted => members[0].member.boot = Boot(2),
        }
    }

    contacts.search_reason(Time::from_millis(now), &members)
}

#[test]
fn a_new_link_counts_until_it_has_carried_a_later_frame() {
    assert_eq!(search_reason(&[(2_900, Up), (2_901, Frame)], 3_000), Some(SearchReason::Meeting));
    assert_eq!(search_reason(&[(0, Up), (500, Frame)], 3_000), None);
    assert_eq!(search_reason(&[(4_000, Up)], 4_000), None, "the search was over");
    assert_eq!(search_reason(&[(0, Up), (1_500, Down), (3_001, Up)], 3_001), Some(SearchReason::Meeting));
}

#[test]
fn a_link_that_keeps_closing_must_work_for_longer() {
    assert_eq!(search_reason(&[(0, Up), (1, Down), (2, Up), (502, Frame)], 3_000), None);
    let events = [(0, Up), (1, Down), (2, Up), (3, Down), (4, Up), (2_900, Frame)];
    assert_eq!(search_reason(&events, 3_000), Some(SearchReason::Meeting));
}

#[test]
fn a_lost_link_counts_for_a_while() {
    let events = [(0, Up), (1_000, Down)];
    assert_eq!(
        [20_999, 21_000].map(|now| search_reason(&events, now)),
        [Some(SearchReason::BrokenLink(ADDR)), None]
    );
}

#[test]
fn a_lost_member_counts_until_it_is_known_to_be_gone() {
    let after = |event| search_reason(&[(0, Up), (10, InView), (1_000, Down), (2_000, event)], 600_000);
    assert_eq!(after(Failed(DialFailure::Unreachable)), Some(SearchReason::LostMember(ADDR)));
    assert_eq!([Failed(DialFailure::Refused), Left, Restarted].map(after), [None, None, None]);
}

#[test]
fn a_lost_member_of_a_joined_hub_counts_like_a_lost_link() {
    let events = [(0, Up), (10, InView), (20, Event::HubJoined), (1_000, Down)];
    assert_eq!(
        [20_999, 21_000].map(|now| search_reason(&events, now)),
        [Some(SearchReason::BrokenLink(ADDR)), None]
    );
}

#[test]
fn a_refusal_leaves_time_to_dial_the_seed_again() {
    let events = [(0, Up), (1_000, Down), (1_001, Failed(DialFailure::Refused))];
    assert_eq!([3_999, 4_000].map(|now| search_reason(&events, now)), [Some(SearchReason::Meeting), None]);
}

#[test]
fn a_member_that_leaves_only_the_hub_stops_counting() {
    let after = |frame| search_reason(&[(0, Up), (10, InView), (frame, Frame)], 6_000);
    assert_eq!([5_009, 5_010].map(after), [Some(SearchReason::Meeting), None]);
}

#[test]
fn stalls_extend_the_search_only_a_few_times() {
    let mut contacts = Contacts::new(Time::ZERO);
    assert_eq!(contacts.search_reason(Time::ZERO, &[]), None);

    let extends = |_: &u64| {
        contacts.observe(Time::ZERO, &Input::Search(SearchEvent::Stalled), Vec::new);
        let reason = contacts.search_reason(Time::ZERO, &[]);
        contacts.record_extension(Time::ZERO);
        reason == Some(SearchReason::Stall)
    };
    assert_eq!(Vec::from_iter((1..10).filter(extends)), [1, 2, 3]);
}
