//! Tests of when a grant ends, and of when a node has no right to decide or to restart.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::vec::Vec;

use super::Placement;
use super::decide::Grant;
use crate::driver::{Effects, StopReason};
use crate::id::{ChildId, NodeId};
use crate::registry::{Dot, Key};
use crate::site::Site;
use crate::spec::Role;
use crate::step::Step;
use crate::step::outbox::Outbox;
use crate::wire::protocol::{Act, RowState, Stamp, WireDot, WireGrant};

const MAJORITY: (&str, &str) = ("partition", "majority:3");
const HOT: (&str, &str) = ("migration", "hot:handover=false");

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

fn child() -> Key {
    Key::new(&ChildId::new("c").unwrap())
}

fn start() -> Dot {
    Dot::new(0, 1)
}

fn running(sequence: u64) -> Stamp {
    Stamp { sequence, state: RowState::Running, role: Role::Active }
}

/// An order to end the instance 1.
fn end_on(name: &str) -> Grant {
    Grant { to: node(name), claim: Some(running(1)), act: Act::End(StopReason::Moved) }
}

/// A home with pending grants to `b` and `c`.
fn granting() -> Placement {
    let mut home = Placement::default();
    for name in ["b", "c"] {
        assert!(home.grants.issue(&child(), start(), &end_on(name)));
    }
    home
}

/// The members whose pending grants keep the home from issuing `decision`.
fn awaited(home: &Placement, decision: &[Grant]) -> Vec<NodeId> {
    let contradicted = home.grants.contradicted_by(&child(), Some(start()), decision);
    contradicted.into_iter().map(|grant| grant.to).collect()
}

#[test]
fn grant_ends_only_when_its_own_instance_changes() {
    let mut home = granting();
    home.claim_reported(&child(), &node("c"), running(1));
    home.claim_reported(&child(), &node("d"), running(2));
    home.claim_removed(&child(), &node("c"), 0);
    home.claim_removed(&child(), &node("d"), 1);
    assert_eq!(awaited(&home, &[]), [node("b"), node("c")]);

    home.claim_removed(&child(), &node("c"), 1);
    home.claim_reported(&child(), &node("b"), running(2));
    assert_eq!(awaited(&home, &[]), []);
}

#[test]
fn withdrawn_grant_stays_pending_until_its_withdrawal_is_acknowledged() {
    let decision = [end_on("b"), end_on("c")];
    let mut home = granting();
    home.grants.withdraw(&child(), &node("c"), 5);
    assert_eq!(awaited(&home, &decision), [node("c")], "the home wants it again, but c will drop it");

    assert_eq!(home.drop_acked_withdrawals(&node("c"), 4), []);
    assert_eq!(home.drop_acked_withdrawals(&node("c"), 5), [child()]);
    assert_eq!(awaited(&home, &[]), [node("b")]);
}

#[test]
fn late_acknowledgement_of_a_withdrawal_spares_the_next_grant() {
    let mut home = granting();
    home.grants.withdraw(&child(), &node("b"), 5);
    home.claim_removed(&child(), &node("b"), 1);
    assert!(
        home.grants
            .issue(&child(), start(), &Grant { to: node("b"), claim: None, act: Act::Run })
    );

    assert_eq!(home.drop_acked_withdrawals(&node("b"), 5), []);
    assert_eq!(awaited(&home, &[]), [node("c"), node("b")]);
}

#[test]
fn grant_is_withdrawn_under_the_id_that_its_member_knows() {
    let [other, former] = [Dot::new(1, 1), Dot::new(2, 1)];
    let mut home = Placement::default();
    home.grants.issue(&child(), start(), &end_on("b"));
    home.grants.issue(&child(), other, &end_on("c"));
    home.rename_start(&child(), start(), former);

    let contradicted = home.grants.contradicted_by(&child(), Some(start()), &[end_on("b")]);
    assert_eq!(contradicted.iter().map(|grant| grant.start).collect::<Vec<_>>(), [former, other]);
}

/// Node `a` as the receiver of grants for a child whose home is `b`.
struct Receiver {
    site: Site,
    placement: Placement,
    key: Key,
}

impl Receiver {
    fn new() -> Self {
        let mut site = Site::settled(&[]);
        let key = site.declare_at("b");
        Self { site, placement: Placement::default(), key }
    }

    fn receive(&mut self, from: &str, view: (u64, u64), number: u64, act: Option<Act>) {
        let dot = WireDot { origin: 0, counter: 1 };
        let grant = WireGrant {
            id: self.key.id.clone(),
            dot,
            to: node("a"),
            view,
            number,
            token: 0,
            claim: None,
            act,
        };
        let mut effects = Effects::new();
        let mut step = Step::new(self.site.config().id.clone(), Site::NOW, &mut effects);
        self.placement
            .store_grant(&mut step, &self.site.view, &self.key, &node(from), start(), &grant);
    }

    fn act(&mut self, winner: Dot) -> Option<Act> {
        self.placement.granted_act(&self.site.view, &self.key, Some(winner), None)
    }
}

#[test]
fn member_obeys_only_the_home_of_its_view_and_only_for_the_winning_start() {
    let mut a = Receiver::new();
    let (hash, epoch) = a.site.view.id();
    a.receive("b", (hash, epoch - 1), 1, Some(Act::Run));
    a.receive("c", (hash, epoch), 2, Some(Act::Run));
    assert_eq!(a.act(start()), None);

    a.receive("b", (hash, epoch), 3, Some(Act::Run));
    assert_eq!([a.act(Dot::new(0, 2)), a.act(start())], [None, Some(Act::Run)]);
}

#[test]
fn repeated_grant_does_not_undo_its_withdrawal() {
    let mut a = Receiver::new();
    for (number, act) in [(1, Some(Act::Run)), (2, None), (1, Some(Act::Run))] {
        a.receive("b", a.site.view.id(), number, act);
    }
    assert_eq!(a.act(start()), None);
}

#[test]
fn node_gives_its_claim_up_if_a_restart_could_be_a_second_copy() {
    let events: [fn(&mut Site, &Key); 3] = [
        |site, _| site.lock(),
        |site, key| _ = site.run_on("b", key),
        |site, _| _ = site.with_step(|site, step| site.membership.break_continuity(step, &node("b"))),
    ];
    for (event, migration) in
        events
            .into_iter()
            .zip(["cold:handover=false", "cold:handover=false", "hot:handover=false"])
    {
        let mut site = Site::settled(&[MAJORITY, ("migration", migration)]);
        let [own, foreign] = ["a", "b"].map(|home| site.declare_at(home));
        let placement = Placement::default();
        assert!(placement.may_keep_claim(&site, &own) && !placement.may_keep_claim(&site, &foreign));

        event(&mut site, &own);
        assert!(!placement.may_keep_claim(&site, &own));
    }
}

/// Decides for a child, and returns the action of the home itself.
fn decide(home: &mut Placement, site: &Site, outbox: &mut Outbox, key: &Key) -> Option<Act> {
    home.issue(site, outbox, key, home.decision(site, key))
}

#[test]
fn continuity_allows_only_a_plain_start_of_a_child_that_cannot_be_running() {
    let mut site = Site::settled(&[HOT]);
    let key = site.declare_at("a");
    let own_act = |site: &Site| decide(&mut Placement::default(), site, &mut Outbox::of(site.config()), &key);
    site.renew_view();
    assert_eq!(own_act(&site), Some(Act::Run));

    let mut unseen = site.clone();
    unseen.membership.note_possibly_running(&key);
    assert_eq!(own_act(&unseen), None);

    site.run_on("b", &key);
    assert_eq!(own_act(&site), None);
    site.complete_view();
    assert_eq!(own_act(&site), Some(Act::Replace));
}

#[test]
fn home_withdraws_a_grant_once() {
    let mut site = Site::settled(&[]);
    let key = site.declare_at("a");
    let row = site.run_on("b", &key);
    let mut home = Placement::default();
    let mut outbox = Outbox::of(site.config());
    decide(&mut home, &site, &mut outbox, &key);

    // Each repeat would move the acknowledgement that the home waits for further away.
    site.registry.remove(&key, row.dot());
    for _ in 0..3 {
        decide(&mut home, &site, &mut outbox, &key);
    }
    let acts: Vec<bool> = outbox.take()[0].0.grants.iter().map(|grant| grant.act.is_some()).collect();
    assert_eq!(acts, [true, false]);
}

#[test]
fn copy_of_a_lost_member_or_of_a_removed_start_does_not_count() {
    let mut site = Site::settled(&[]);
    let key = site.declare_at("b");
    let row = site.run_on("b", &key);
    let placement = Placement::default();
    assert!(placement.has_enough_copies(&site, &key));

    let mut lost = site.clone();
    lost.registry.retire_host(row.host);
    assert!(!placement.has_enough_copies(&lost, &key));

    site.registry.remove(&key, row.dot());
    site.declare_at("b");
    assert!(!placement.has_enough_copies(&site, &key));
}

#[test]
fn home_promotes_its_own_copy_only_if_no_other_can_become_active() {
    let events: [fn(&mut Site, &mut Placement, &Key); 4] = [
        |site, _, _| site.renew_view(),
        |site, _, _| {
            site.lock();
            site.complete_view();
        },
        |site, _, _| site.sync.pulls_mut().note_gap(Site::NOW, &node("b")),
        |site, home, key| {
            let grant = Grant { act: Act::Promote, ..end_on("b") };
            home.grants.issue(key, site.registry.winner(key).unwrap().dot, &grant);
        },
    ];
    for (case, event) in events.into_iter().enumerate() {
        let mut site = Site::settled(&[MAJORITY, ("redundancy", "replication:2:active-passive")]);
        let key = site.declare_at("a");
        site.run_on("a", &key);
        let mut home = Placement::default();
        assert!(home.promotes_itself(&site, &key));

        event(&mut site, &mut home, &key);
        assert!(!home.promotes_itself(&site, &key), "case {case}");
    }
}
