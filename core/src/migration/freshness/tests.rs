//! Tests of which views enter the history, and of which reports prove that a state is the newest.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::driver::{Effect, Effects, Packet, StopReason};
use crate::id::RequestId;
use crate::membership::Membership;
use crate::step::outbox::Outbox;
use crate::wire::protocol::Message;

const SEQUENCE: u64 = 1;

fn site() -> Site {
    Site::settled(&[("partition", "majority:3"), ("migration", "cold:handover")])
}

fn node(name: &str) -> NodeId {
    NodeId::new(name).unwrap()
}

/// Whether the node would report that it has witnessed all views after the ballot `since`.
fn reaches_back(migrations: &Migrations, site: &Site, since: u64) -> bool {
    migrations.history_for(site, &node("b"), since).reaches_back
}

#[test]
fn history_has_only_views_that_this_node_helps_to_confirm() {
    let is_recorded = |site: &Site, asker: &Member, ballot| {
        let mut migrations = Migrations::default();
        migrations.note_confirming_view(Site::NOW, site, asker, ballot);
        reaches_back(&migrations, site, u64::MAX)
    };

    let mut site = site();
    let b = site.member("b");
    assert!(is_recorded(&site, &b, 1));
    assert!(!is_recorded(&site, &b, 0), "the round only renews a lease");
    assert!(!is_recorded(&site, &site.member("d"), 1), "the asker has another view");

    let mut alone = site.clone();
    site.renew_view();
    assert!(!is_recorded(&site, &b, 1), "this node has not marked the view");

    let c = alone.member("c");
    alone.change(|membership, update| {
        membership.reset_cluster_size(update, RequestId(1), 5);
        membership.member_down(update, &c);
    });
    let mut outbox = Outbox::of(alone.config());
    alone.membership.claims_published(Time::from_millis(60_000), &mut outbox, None);
    assert!(alone.quorum().own_mark().is_some() && !is_recorded(&alone, &b, 1), "the view has no quorum");
}

#[test]
fn late_request_does_not_make_this_node_a_witness_of_earlier_views() {
    let mut site = site();
    let b = site.member("b");
    site.change(|membership, update| membership.receive_lease_request(update, &b, 99, 9, membership.quorum().known()));

    let mut migrations = Migrations::default();
    migrations.note_confirming_view(Site::NOW, &site, &b, 1);
    assert_eq!([8, 9].map(|since| reaches_back(&migrations, &site, since)), [false, true]);
}

#[test]
fn view_that_a_leaver_completes_without_a_quorum_is_not_recorded() {
    let mut site = site();
    site.change(Membership::leave);
    site.with_step(|site, step| site.membership.release_lease(step));

    let mut migrations = Migrations::default();
    migrations.note_complete_view(&site, &mut Work::default());
    assert!(!reaches_back(&migrations, &site, u64::MAX));
}

#[test]
fn settings_without_handover_leave_a_gap_in_the_history() {
    let site = site();
    let mut migrations = Migrations::default();
    migrations.note_complete_view(&site, &mut Work::default());

    let without_handover = Site::settled(&[("partition", "majority:3"), ("migration", "cold:handover=false")]);
    migrations.note_complete_view(&without_handover, &mut Work::default());
    assert!(migrations.proof.last_complete_view().is_none() && !reaches_back(&migrations, &site, u64::MAX));

    migrations.note_complete_view(&site, &mut Work::default());
    assert!(reaches_back(&migrations, &site, site.quorum().ballot()), "the history begins again with this view");
}

#[test]
fn ballot_from_the_disk_does_not_cover_a_later_gap() {
    let restarted = site().restarted();
    let restored = restarted.quorum().restored_ballot().unwrap();
    let mut migrations = Migrations::default();
    migrations.record_view(&restarted, restored + 1);
    assert!(reaches_back(&migrations, &restarted, restored));

    migrations.record_view(&Site::settled(&[]), restored + 2);
    migrations.record_view(&restarted, restored + 3);
    assert!(!reaches_back(&migrations, &restarted, restored));
}

#[test]
fn history_is_reported_only_in_the_complete_view_of_the_question() {
    let mut site = site();
    let mut migrations = Migrations::default();
    migrations.history_asked(&node("b"), site.view.id(), 1);
    site.renew_view();
    migrations.history_asked(&node("c"), site.view.id(), 1);
    assert_eq!(migrations.take_history_requests(&site), []);

    site.complete_view();
    assert_eq!(migrations.take_history_requests(&site), [(site.member("c"), 1)]);
}

/// A node that has kept the state of its instance [`SEQUENCE`] through a lock.
struct Keeper {
    site: Site,
    migrations: Migrations,
    key: Key,
    now: Time,
}

impl Keeper {
    fn new() -> Self {
        let mut site = site();
        let key = site.declare_at("a");
        assert_eq!(site.supervisor.add(key.clone()), SEQUENCE);

        let mut migrations = Migrations::default();
        migrations.note_complete_view(&site, &mut Work::default());
        migrations.proof.quorum_lost();
        migrations.proof.add_unproven(SEQUENCE, None);
        Self { site, migrations, key, now: Site::NOW }
    }

    /// Advances the proof. Returns the ballot in each question that it sends.
    fn advance(&mut self) -> Vec<u64> {
        let mut effects = Effects::new();
        let mut step = Step::new(self.site.config().id.clone(), self.now, &mut effects);
        self.migrations.advance_recovery(&mut step, &self.site, &mut Work::default());

        let question = |effect| match effect {
            Effect::Send {
                message: Packet(Message::Hub { body: HubMessage::HistoryAsk { since, .. }, .. }), ..
            } => Some(since),
            _ => None,
        };
        effects.into_iter().filter_map(question).collect()
    }

    /// Hands over reports that nothing has started.
    fn reported_by(&mut self, names: &[&str], view: (u64, u64), reaches_back: bool) {
        for name in names {
            let history = WireHistory { reaches_back, is_whole: true, started: Vec::new(), unserved: Vec::new() };
            self.migrations.history_reported(&self.site, &node(name), view, history);
        }
        self.advance();
    }

    /// The verdict on the state; `None` while the node waits for reports.
    fn freshness(&self) -> Option<Freshness> {
        let evidence = self.migrations.proof.inquiry.as_ref()?.evidence.as_ref()?;
        Some(evidence.judge(self.key.hash, self.migrations.proof.unproven[&SEQUENCE].as_ref()))
    }

    fn proven() -> Self {
        let mut keeper = Self::new();
        keeper.advance();
        keeper.reported_by(&["b", "c"], keeper.site.view.id(), true);
        assert_eq!(keeper.freshness(), Some(Freshness::Newest));
        keeper
    }
}

#[test]
fn members_are_asked_only_in_a_complete_view_with_a_lease() {
    let mut keeper = Keeper::new();
    keeper.site.renew_view();
    assert_eq!(keeper.advance(), []);

    keeper.site.lock();
    keeper.site.complete_view();
    assert_eq!(keeper.advance(), []);
}

#[test]
fn report_from_an_earlier_view_proves_nothing() {
    let mut keeper = Keeper::new();
    let (hash, epoch) = keeper.site.view.id();
    keeper.advance();
    keeper.reported_by(&["b", "c"], (hash, epoch - 1), true);
    assert_eq!(keeper.freshness(), None);
}

#[test]
fn node_outside_the_view_is_no_witness() {
    let mut keeper = Keeper::new();
    keeper.advance();
    keeper.reported_by(&["d"], keeper.site.view.id(), true);
    keeper.reported_by(&["b", "c"], keeper.site.view.id(), false);
    assert_eq!(keeper.freshness(), Some(Freshness::Unknown));
}

#[test]
fn evidence_outlasts_neither_its_view_nor_a_lock() {
    let mut keeper = Keeper::proven();
    keeper.site.renew_view();
    keeper.site.complete_view();
    assert_eq!((keeper.advance().len(), keeper.freshness()), (2, None));

    let mut keeper = Keeper::proven();
    keeper.migrations.proof.quorum_lost();
    assert_eq!(keeper.freshness(), None);
}

#[test]
fn silent_member_ends_the_proof_without_a_result() {
    let mut keeper = Keeper::new();
    keeper.advance();
    keeper.now += keeper.site.config().stop_timeout + REPORT_TIMEOUT;
    keeper.advance();
    assert_eq!(keeper.freshness(), Some(Freshness::Unknown));
}

#[test]
fn second_lock_keeps_the_first_ballot_and_the_commit() {
    let mut keeper = Keeper::new();
    let ballot = keeper.site.quorum().ballot();
    let proof = &mut keeper.migrations.proof;
    proof.add_unproven(SEQUENCE, Some((keeper.site.member("b"), 5)));

    proof.last_complete_view.as_mut().unwrap().ballot += 1;
    proof.quorum_lost();
    proof.add_unproven(SEQUENCE, None);
    assert_eq!(keeper.advance(), [ballot; 2]);

    keeper.reported_by(&["b", "c"], keeper.site.view.id(), true);
    assert_eq!(keeper.freshness(), Some(Freshness::Delivered));
}

#[test]
fn last_view_enters_a_new_epoch_only_after_a_round_in_it() {
    let mut keeper = Keeper::new();
    keeper
        .site
        .change(|membership, update| membership.reset_cluster_size(update, RequestId(1), 3));
    keeper.advance();
    assert_eq!(keeper.migrations.proof.last_complete_view().unwrap().rule.quorum_epoch, 0);
}

#[test]
fn state_is_not_judged_while_its_instance_ends() {
    let Keeper { mut site, mut migrations, key, now } = Keeper::proven();
    site.supervisor.note_stopping(SEQUENCE, StopReason::Locked);

    let mut effects = Effects::new();
    let mut step = Step::new(site.config().id.clone(), now, &mut effects);
    assert!(matches!(migrations.check_freshness(&mut step, &site, &key, SEQUENCE), Some(HandoverAction::Wait)));
}
