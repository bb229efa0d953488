//! Holds the pages to the checks, and shows on hand-made traces that checks fire.

mod calls;
mod conflicts;
mod exclusion;
mod streams;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::Partition;
use process_hub_core::driver::StateUse;
use process_hub_core::driver::{ChildEvent, Effect, Input, Lane, Packet, Request};
use process_hub_core::hook::HookEvent;
use process_hub_core::id::{Boot, Member, Pid, RequestId, Token};
use process_hub_core::internals::{
    Batch, HandoverStep, Hello, HubMessage, Known, Mark, Message, Standing, WireContext, WireDot, WireEntry, WireLife,
    WireMemory, WireSeen, WireTerms,
};
use process_hub_core::registry::Lookup;
use process_hub_core::spec::{ChildSpec, Role};
use process_hub_core::status::Phase;

use super::{Proofs, STEPS};
use crate::base::names::{child_id, counter_kind, hub_id, hub_without_handover, node_name};
use crate::base::{HostId, SECOND};
use crate::oracles::bounds::Bounds;
use crate::oracles::seen::{Seen, StepSize, Violation};
use crate::oracles::truth::Truth;

#[test]
fn pages_name_the_checks_that_exist() {
    let pages = [
        include_str!("../../../../docs/internals/ALGORITHM.md"),
        include_str!("../../../../docs/internals/placement.md"),
    ]
    .concat();
    let in_braces = pages.split("`{").skip(1).filter_map(|rest| Some(rest.split_once("}`")?.0));
    assert_eq!(in_braces.collect::<BTreeSet<_>>(), STEPS.into());
}

/// Three nodes under a majority that share a view. Their lease is 3 s, and their instances may outlast it by 6 s.
struct Trace {
    proofs: Proofs,
    truth: Truth,
    violations: Vec<Violation>,
}

fn member(host: HostId) -> Member {
    Member { node: node_name(host), boot: Boot(1) }
}

impl Trace {
    fn new() -> Self {
        let truth = Truth::new(3, Bounds { tokens: true, ..Bounds::default() });
        let mut trace = Self { proofs: Proofs::default(), truth, violations: Vec::new() };
        for host in 0..3 {
            trace.see(&Seen::Booted { host, member: &member(host) });
        }

        for host in 0..3 {
            trace.configure(host, true);
            trace.see(&Seen::Size { host, size: 3 });
            trace.view(host, &[0, 1, 2]);
        }

        trace
    }

    fn see(&mut self, seen: &Seen<'_>) {
        self.truth.see(seen);
        self.proofs.see(seen, &self.truth, &mut self.violations);
    }

    fn configure(&mut self, host: HostId, track_max_size: bool) {
        let mut config = hub_without_handover();
        config.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size };
        self.see(&Seen::Configured { host, config: &config, ppm: 0 });
    }

    /// Ends a step that installs this view.
    fn view(&mut self, host: HostId, hosts: &[HostId]) {
        let view: Vec<_> = hosts.iter().copied().map(member).collect();
        let hash = hosts.iter().map(|host| 1 << host).sum();
        self.see(&Seen::View { host, member: &member(host), view: &view, hash, phase: Phase::Ready });
        self.end_step(host);
    }

    fn end_step(&mut self, host: HostId) {
        self.see(&Seen::Step { host, size: StepSize::default() });
    }

    fn request(&mut self, host: HostId, request: Request) {
        self.see(&Seen::Input { host, input: &Input::Request { id: RequestId(1), request } });
    }

    /// Lets a host list this start of child 1.
    fn list(&mut self, host: HostId, spec: Option<Arc<ChildSpec>>) {
        let lookup = Lookup { spec, placements: Default::default() };
        self.see(&Seen::Row { host, id: &child_id(1), lookup: Some(&lookup), owners: &[] });
    }

    /// Lets a host begin an instance of child 1.
    fn start(&mut self, host: HostId) {
        let pid = Pid { node: node_name(host), boot: Boot(1), sequence: 1 };
        let effect = &Effect::Start {
            hub: hub_id(),
            spec: spec(1),
            pid,
            token: token(1),
            role: Role::Active,
            standby: false,
        };
        self.see(&Seen::Effect { host, effect });
    }

    fn send(&mut self, host: HostId, to: HostId, body: HubMessage) {
        let message = Packet(Message::Hub { hub: hub_id(), body });
        self.see(&Seen::Effect { host, effect: &Effect::Send { to: member(to), lane: Lane::Probe, message } });
    }

    fn receive(&mut self, host: HostId, from: HostId, body: HubMessage) {
        let message = Packet(Message::Hub { hub: hub_id(), body });
        self.see(&Seen::Input { host, input: &Input::Message { from: member(from), message } });
    }

    fn has_fired(&self, step: &str) -> bool {
        self.violations.iter().any(|violation| violation.oracle == step)
    }
}

#[test]
fn fence_lasts_from_the_last_lease_before_the_round_even_after_new_settings() {
    for (now, fires) in [(9 * SECOND - 1, true), (9 * SECOND, false)] {
        let mut trace = Trace::new();
        trace.see(&Seen::Leased { host: 0, until: 3 * SECOND });
        trace.configure(1, false);
        trace.view(1, &[1, 2]);
        trace.send(1, 2, HubMessage::LeaseAsk { round: 1, ballot: 2, known: Known::default() });
        trace.truth.now = now;
        trace.see(&Seen::Leased { host: 0, until: now + SECOND });
        trace.see(&Seen::Confirmed { host: 1, ballot: (0, 2) });
        assert_eq!(trace.has_fired("FENCE"), fires);
    }
}

#[test]
fn another_view_needs_a_higher_ballot() {
    for (ballot, fires) in [(1, true), (2, true), (3, false)] {
        let mut trace = Trace::new();
        for host in [0, 1] {
            trace.see(&Seen::Confirmed { host, ballot: (0, 2) });
        }

        trace.view(2, &[1, 2]);
        trace.see(&Seen::Confirmed { host: 2, ballot: (0, ballot) });
        assert_eq!(trace.has_fired("BALLOT"), fires);
    }
}

#[test]
fn vote_must_be_on_the_disk() {
    for (to, epoch, ballot, fires) in [(1, 0, 1, false), (2, 0, 1, true), (1, 1, 1, true), (1, 0, 2, true)] {
        let mut trace = Trace::new();
        trace.truth.saves_states = true;
        let saved = Known { ballot: 1, ..Known::default() };
        trace.see(&Seen::StatePersisted { host: 0, promises: Some((saved, &[member(1)])) });

        let known = Known { epoch, ballot, ..saved };
        trace.send(
            0,
            to,
            HubMessage::LeaseGrant { round: 1, granted: true, mark: 0, standing: Standing::Counted, known },
        );
        assert_eq!(trace.has_fired("VOTE"), fires);
    }
}

fn spec(child: usize) -> Arc<ChildSpec> {
    Arc::new(ChildSpec::new(child_id(child), counter_kind(), Bytes::from_static(&[0; 16])))
}

fn token(counter: u64) -> Token {
    Token { lineage: 0, counter, node: node_name(0), boot: Boot(1) }
}

#[test]
fn newcomer_votes_only_once_a_quorum_knows_it() {
    for granted in [false, true] {
        let mut trace = Trace::new();
        let known = Known { size: 3, ..Known::default() };
        trace.see(&Seen::Booted { host: 0, member: &member(0) });
        trace.configure(0, true);
        trace.see(&Seen::Size { host: 0, size: 3 });
        trace.see(&Seen::Step { host: 0, size: StepSize::default() });
        trace.truth.now = 10 * SECOND;
        trace.send(0, 1, HubMessage::LeaseAsk { round: 1, ballot: 0, known });

        let answer =
            |granted| HubMessage::LeaseGrant { round: 1, granted, mark: 0, standing: Standing::Counted, known };
        for from in [1, 2] {
            trace.receive(0, from, answer(granted));
        }
        trace.send(0, 1, answer(true));
        assert_eq!(trace.has_fired("GROW"), !granted);
    }
}

#[test]
fn leaver_counts_only_members_that_have_seen_its_ticket() {
    for (clock, fires) in [(0, true), (1, false)] {
        let mut trace = Trace::new();
        let request = Request::TryLeave { hub: None, deadline: Duration::from_secs(9), guards_last_copies: false };
        trace.see(&Seen::Input { host: 0, input: &Input::Request { id: RequestId(1), request } });
        trace.send(0, 1, HubMessage::Departure { ticket: Some(1), clock: 1, answer: true });
        trace.receive(0, 1, HubMessage::Departure { ticket: None, clock: 1, answer: false });
        trace.receive(0, 2, HubMessage::Departure { ticket: None, clock, answer: false });

        let view = [0, 1, 2].map(member);
        trace.see(&Seen::View { host: 0, member: &member(0), view: &view, hash: 8, phase: Phase::Leaving });
        assert_eq!(trace.has_fired("TICKET"), fires);
    }
}

#[test]
fn closing_waits_for_every_name() {
    let same = |upto| {
        let seen = vec![WireSeen { origin: member(2), upto, beyond: Vec::new() }];
        HubMessage::Same { round: 1, context: WireContext { seen, ..WireContext::default() } }
    };
    for (upto, fires) in [(4, true), (5, false)] {
        let mut trace = Trace::new();
        for to in [1, 2] {
            trace.send(0, to, same(5));
        }

        trace.receive(0, 1, same(5));
        trace.receive(0, 2, same(upto));
        trace.send(0, 1, same(u64::MAX));
        assert_eq!(trace.has_fired("CLOSE"), fires);
    }
}

#[test]
fn dot_names_one_child() {
    let mut trace = Trace::new();
    for (child, fires) in [(1, false), (1, false), (2, true)] {
        let starts = vec![WireEntry { dot: WireDot { origin: 0, counter: 1 }, spec: spec(child) }];
        let batch = Arc::new(Batch { origins: vec![member(0)], starts, ..Batch::default() });
        trace.send(0, 1, HubMessage::Batch { epoch: 1, number: 0, batch });
        assert_eq!(trace.has_fired("DOT"), fires);
    }
}

#[test]
fn copy_resumes_only_with_a_new_token_after_its_standby_has_ended() {
    for (has_ended, counter, fires) in [(false, 2, true), (true, 1, true), (true, 2, false)] {
        let mut trace = Trace::new();
        let id = child_id(1);

        for host in [0, 1] {
            let pid = Pid { node: node_name(host), boot: Boot(1), sequence: 1 };
            let effect = &Effect::Start {
                hub: hub_id(),
                spec: spec(1),
                pid,
                token: token(1),
                role: Role::Active,
                standby: host == 1,
            };
            trace.see(&Seen::Effect { host, effect });
        }

        trace.send(
            0,
            1,
            HubMessage::Handover { id: id.clone(), source: 1, to: 1, attempt: 1, step: HandoverStep::Commit },
        );

        if has_ended {
            trace.see(&Seen::Died { host: 1 });
        }

        let effect = &Effect::Serve { hub: hub_id(), id, sequence: 1, token: token(counter) };
        trace.see(&Seen::Effect { host: 0, effect });
        assert_eq!(trace.has_fired("RESUME"), fires);
    }
}

#[test]
fn state_is_given_once() {
    for why in [StateUse::Handover, StateUse::Merge { token: token(1) }] {
        let mut trace = Trace::new();
        trace.see(&Seen::Configured { host: 0, config: &hub_without_handover(), ppm: 0 });

        let id = child_id(1);
        let effect = &Effect::GiveState {
            hub: hub_id(),
            id,
            sequence: 1,
            state: Bytes::new(),
            why,
            deadline: Duration::ZERO,
        };

        let input = &Input::Child { hub: hub_id(), sequence: 1, event: ChildEvent::StateTaken { result: Ok(()) } };
        for fires in [false, true] {
            trace.see(&Seen::Effect { host: 0, effect });
            trace.see(&Seen::Input { host: 0, input });
            assert_eq!(trace.has_fired("MERGE"), fires);
        }
    }
}

/// A hello without a position.
fn hello(terms: WireTerms) -> HubMessage {
    HubMessage::Hello(Box::new(Hello {
        config: 0,
        terms,
        phase: Phase::Ready,
        minted: Boot(1),
        position: None,
        told: (0, 0),
        answer: false,
        attributes: Default::default(),
        memory: Default::default(),
        known: None,
    }))
}

#[test]
fn settings_yield_by_generation_then_reach_then_votes() {
    let ranked = |(generation, reach, votes)| hello(WireTerms { generation, reach, votes, ..WireTerms::default() });
    for (theirs, fires) in
        [((0, 9, 9), false), ((1, 1, 9), false), ((2, 0, 0), true), ((1, 3, 0), true), ((1, 2, 3), true)]
    {
        let mut trace = Trace::new();
        trace.send(0, 1, ranked((1, 2, 2)));
        trace.receive(0, 1, ranked(theirs));
        trace.end_step(0);
        trace.send(0, 1, ranked((1, 2, 2)));
        assert_eq!(trace.has_fired("GENERATION"), fires);
    }
}

#[test]
fn relayed_settings_count_only_if_the_relay_is_a_member() {
    let ranked = |generation| hello(WireTerms { generation, ..WireTerms::default() });
    for (view, fires) in [(&[0, 1, 2][..], true), (&[0, 1], false)] {
        let mut trace = Trace::new();
        trace.view(0, view);
        trace.send(0, 1, ranked(1));

        let message = Packet(Message::Relayed { origin: member(1), hub: hub_id(), body: ranked(2) });
        trace.see(&Seen::Input { host: 0, input: &Input::Message { from: member(2), message } });
        trace.end_step(0);
        trace.send(0, 1, ranked(1));
        assert_eq!(trace.has_fired("GENERATION"), fires);
    }
}

#[test]
fn minority_imposes_no_settings() {
    let mut trace = Trace::new();
    for view in [&[0][..], &[0, 1, 2], &[0]] {
        trace.view(0, view);
    }

    trace.configure(0, false);
    trace.end_step(0);
    assert!(trace.has_fired("WISH"));
}

#[test]
fn new_partition_strategy_forgets_the_lost_members() {
    for (adopts_strategy, fires) in [(false, true), (true, false)] {
        let mut trace = Trace::new();
        for view in [&[0][..], &[0, 1, 2], &[0]] {
            trace.view(0, view);
        }

        trace.receive(0, 1, hello(WireTerms::default()));
        trace.configure(0, !adopts_strategy);
        trace.end_step(0);

        trace.configure(0, adopts_strategy);
        trace.end_step(0);
        assert_eq!(trace.has_fired("WISH"), fires);
    }
}

#[test]
fn restarted_node_asks_first_in_a_confirming_round() {
    for (ballot, fires) in [(1, false), (0, true)] {
        let mut trace = Trace::new();
        trace.proofs.roster.inherit(0);
        trace.send(0, 1, HubMessage::LeaseAsk { round: 1, ballot, known: Known::default() });
        assert_eq!(trace.has_fired("FIRST"), fires);
    }
}

#[test]
fn voter_adopts_a_larger_size_of_its_epoch() {
    for (epoch, size, fires) in [(0, 3, true), (0, 5, false), (1, 3, false)] {
        let mut trace = Trace::new();
        let theirs = Known { size: 5, ..Known::default() };
        trace.receive(0, 1, HubMessage::LeaseAsk { round: 1, ballot: 0, known: theirs });

        let known = Known { epoch, size, ..theirs };
        trace.send(
            0,
            1,
            HubMessage::LeaseGrant { round: 1, granted: true, mark: 0, standing: Standing::Counted, known },
        );
        assert_eq!(trace.has_fired("GRANT"), fires);
    }
}

#[test]
fn reset_names_the_ready_members() {
    for (named, fires) in [(2, true), (3, false)] {
        let mut trace = Trace::new();
        trace.request(0, Request::ResetClusterSize { hub: hub_id(), size: 3 });

        let memory = WireMemory { names: (0..named).map(node_name).collect(), ..WireMemory::default() };
        for to in [1, 2] {
            trace.send(0, to, HubMessage::Reset(memory.clone()));
        }
        assert_eq!(trace.has_fired("RESET"), fires);
    }
}

#[test]
fn promotion_waits_for_all_marks_of_the_epoch() {
    let marking = |view, number| {
        let batch = Batch { installed: Some(Mark { view, roster: 0, number, ballot: 0 }), ..Batch::default() };
        HubMessage::Batch { epoch: 1, number: 0, batch: Arc::new(batch) }
    };
    for (view, epoch, fires) in [(7, 2, false), (7, 1, true), (6, 2, true)] {
        let mut trace = Trace::new();
        trace.start(0);
        trace.send(0, 1, marking(7, 2));
        trace.receive(0, 1, marking(7, 2));
        trace.receive(0, 2, marking(view, epoch));

        for role in [Role::Passive, Role::Active] {
            let effect = &Effect::SetRole { hub: hub_id(), id: child_id(1), sequence: 1, role, token: token(2) };
            trace.see(&Seen::Effect { host: 0, effect });
        }
        assert_eq!(trace.has_fired("HOME"), fires);
    }
}

#[test]
fn answer_lists_names_if_the_digests_differ() {
    for (incarnations, lists, fires) in [(1, false, false), (2, true, false), (2, false, true)] {
        let mut trace = Trace::new();
        trace.receive(0, 1, HubMessage::Pull { round: 1, root: 0, lives: 1 });

        let names = Vec::from_iter(lists.then(|| WireLife { member: member(0), mints: Boot(1), forgotten: false }));
        trace.send(
            0,
            1,
            HubMessage::Same { round: 1, context: WireContext { lives: incarnations, names, seen: Vec::new() } },
        );
        assert_eq!(trace.has_fired("NAMES"), fires);
    }
}

#[test]
fn rejected_member_leaves_the_view() {
    for (view, fires) in [(&[0, 1, 2][..], true), (&[0, 1], false)] {
        let mut trace = Trace::new();
        trace.view(0, view);
        let event = HookEvent::ConfigMismatch { node: member(2), fields: Vec::new() };
        trace.see(&Seen::Effect { host: 0, effect: &Effect::Hook { hub: hub_id(), event } });
        assert_eq!(trace.has_fired("GENERATION"), fires);
    }
}
