//! Tests of a view's owners, homes and epochs, and of which children a node may start before the view is complete.

#![allow(clippy::unwrap_used, reason = "tests")]

use super::*;
use crate::config::{Factor, Model, Signal};
use crate::id::HubId;
use crate::site::Site;
use crate::step::outbox::Outbox;
use crate::wire::PROTOCOL;
use crate::wire::protocol::Assignment;

fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

fn config() -> HubConfig {
    HubConfig::new(HubId::new("h").unwrap())
}

fn copies(factor: Factor) -> HubConfig {
    let redundancy = Redundancy::Replication { factor, model: Model::ActiveActive, signal: Signal::None };
    HubConfig { redundancy, ..config() }
}

/// A ready member with default attributes, modified by `special`.
fn member_with(special: impl FnOnce(&mut ViewMember)) -> ViewMember {
    let mut seat = ViewMember { boot: Boot(1), phase: Phase::Ready, attributes: Attributes::default() };
    special(&mut seat);
    seat
}

fn plain(names: &[&str]) -> Members {
    names.iter().map(|node| (name(node), member_with(|_| {}))).collect()
}

/// The view of node `a`, with `members` installed.
fn view(config: &HubConfig, members: Members) -> View {
    let mut view = View::new(name("a"), config);
    view.install(members, Time::from_millis(5));
    view
}

fn child(hash: u64) -> Subject<'static> {
    Subject::undeclared(hash)
}

/// A child that the ring assigns to `node`.
fn child_of(view: &View, node: &str) -> Subject<'static> {
    let mut hashes = (0..u64::MAX).map(|at| stable_hash(&at.to_le_bytes()));
    child(hashes.find(|hash| view.ring().owner(*hash) == Some(&name(node))).unwrap())
}

fn names(owners: &[&NodeId]) -> Vec<String> {
    owners.iter().map(|node| String::from(node.as_str())).collect()
}

fn given(by: &str, nodes: &[&str], is_preference: bool) -> Assignment {
    Assignment {
        version: 0,
        by: name(by),
        nodes: nodes.iter().map(|node| name(node)).collect(),
        is_preference,
    }
}

#[test]
fn continuity_requires_an_unchanged_home() {
    let mut view = view(&config(), plain(&["a"]));
    assert!(view.is_owner(&child(1)) && !view.was_home_all_along(1), "no view is complete yet");
    assert_eq!(view.deadline(), Some(Time::from_millis(5)));
    assert_eq!(view.set_complete(&ChildSummary::Many), [(0, u64::MAX)]);
    assert!(view.was_home_all_along(1) && view.deadline().is_none());

    view.install(plain(&["a", "b"]), Time::from_millis(6));
    let mine = child_of(&view, "a");
    let theirs = child_of(&view, "b");
    assert!(view.was_home_all_along(mine.hash) && view.is_home(mine.hash));
    assert!(!view.was_home_all_along(theirs.hash) && !view.is_home(theirs.hash));
    assert!(view.is_or_was_home(theirs.hash));
    let few = view
        .clone()
        .set_complete(&ChildSummary::Few(alloc::vec![mine.hash, theirs.hash]));
    assert_eq!(few, [(theirs.hash, theirs.hash)]);
    let moved = view.set_complete(&ChildSummary::Many);
    assert!(moved != [(0, u64::MAX)] && moved == view.ring().arcs(&name("b")), "only b's arcs have moved");

    // A child that briefly belonged to b may have been started there.
    view.install(plain(&["a"]), Time::from_millis(7));
    assert!(!view.was_home_all_along(theirs.hash) && view.was_home_all_along(mine.hash));
    view.break_continuity(Time::from_millis(8));
    assert!(!view.was_home_all_along(mine.hash) && view.is_continuity_broken());
    view.set_complete(&ChildSummary::Many);
    assert!(view.was_home_all_along(theirs.hash) && !view.is_continuity_broken());
    view.clear_history();
    assert!(!view.was_home_all_along(mine.hash));
    assert_eq!(view.set_complete(&ChildSummary::Many), [(0, u64::MAX)], "every child is looked at");
}

/// If another node was briefly a child's home, the child may be running there. So this node must not start it before
/// the view is complete.
#[test]
fn brief_change_of_home_ends_continuity() {
    let mut view = view(&config(), plain(&["a"]));
    view.set_complete(&ChildSummary::Many);
    view.install(plain(&["a", "b"]), Time::ZERO);

    let mine = child_of(&view, "a");
    let theirs = child_of(&view, "b");
    view.install(plain(&["a"]), Time::ZERO);
    assert!(view.was_home_all_along(mine.hash) && view.is_owner(&theirs) && !view.was_home_all_along(theirs.hash));
}

#[test]
fn each_of_several_copies_has_its_owner() {
    let mut view = view(&copies(Factor::Copies(2)), plain(&["a", "b", "c"]));
    view.set_complete(&ChildSummary::Many);
    for hash in (0..20).map(|at: u64| stable_hash(&at.to_le_bytes())) {
        let owners = view.owners(&child(hash));
        assert_eq!(view.home(hash), Some(owners[0]));
        assert_eq!(view.eligible_owners(&child(hash))[..2], owners[..], "those that the ring prefers first");
    }
}

#[test]
fn unowned_child_still_has_a_home() {
    let guided = view(&HubConfig { distribution: Distribution::Guided, ..config() }, plain(&["a", "b"]));
    assert_eq!([0, 1].map(|hash| guided.is_home(hash)), [true, false]);
    let leaving = ["a", "b"].map(|node| (name(node), member_with(|seat| seat.phase = Phase::Leaving)));
    assert_eq!(view(&config(), leaving.into_iter().collect()).home(1), Some(&name("a")));
}

#[test]
fn pins_make_views_reconcile_all_children() {
    let mut view = view(&config(), plain(&["a"]));
    view.set_complete(&ChildSummary::Many);
    view.install(plain(&["a", "b"]), Time::ZERO);
    assert_eq!(view.set_complete(&ChildSummary::PinnedOrLabelled), [(0, u64::MAX)]);
}

#[test]
fn guided_views_reconcile_all_children() {
    let mut view = view(&HubConfig { distribution: Distribution::Guided, ..config() }, plain(&["a"]));
    view.set_complete(&ChildSummary::Many);
    view.install(plain(&["a", "b"]), Time::ZERO);
    assert_eq!(view.set_complete(&ChildSummary::Few(alloc::vec![1])), [(0, u64::MAX)]);
}

#[test]
fn many_incomplete_views_end_continuity() {
    let idle = |weight| member_with(|seat| seat.attributes.weight = weight);
    let mut view = view(&config(), plain(&["a"]));
    view.set_complete(&ChildSummary::Many);

    for changes in 1..=MAX_RING_HISTORY {
        assert!(view.was_home_all_along(1), "after {} changes", changes - 1);
        let mut members = plain(&["a"]);
        members.extend((changes % 2 == 1).then(|| (name("b"), idle(0))));
        view.install(members.clone(), Time::ZERO);
        view.install(members, Time::ZERO);
    }
    assert!(!view.was_home_all_along(1));
    assert_eq!(view.epoch(), 1 + 2 * MAX_RING_HISTORY as u64);
}

#[test]
fn complete_view_clears_possibly_running() {
    let key = |id: &str| Key::new(&crate::id::ChildId::new(id).unwrap());
    let mut view = view(&config(), plain(&["a"]));
    view.note_possibly_running(&key("x"));
    assert!(view.is_possibly_running(&key("x")) && !view.is_possibly_running(&key("y")));

    view.set_complete(&ChildSummary::Many);
    view.note_possibly_running(&key("y"));
    view.reopen(Time::from_millis(90_000));
    view.reopen(Time::from_millis(99_000));
    assert_eq!(view.deadline(), Some(Time::from_millis(90_000)));
    assert!(!view.is_possibly_running(&key("x")) && !view.is_possibly_running(&key("y")) && !view.is_complete());
}

#[test]
fn ring_fills_in_for_missing_pinned_nodes() {
    let mut members = plain(&["a", "b", "c"]);
    members.insert(name("d"), member_with(|seat| seat.attributes.draining = true));
    members.insert(name("e"), member_with(|seat| seat.phase = Phase::Leaving));

    // Each case: the pinned nodes, the owners with one copy, and the owners with two copies.
    type Nodes = &'static [&'static str];

    let cases: [(Nodes, Nodes, Nodes); 4] = [
        (&["c", "b"], &["c"], &["c", "b"]),
        (&["c", "c", "a"], &["c"], &["c", "a"]),
        (&["d", "e", "f", "b"], &["b"], &["b", "*"]),
        (&["f"], &["*"], &["*", "*"]),
    ];

    for (nodes, one, two) in cases {
        let assigned = given("a", nodes, false);
        for (config, owners) in [(config(), one), (copies(Factor::Copies(2)), two)] {
            let view = view(&config, members.clone());
            let subject = Subject { assigned: Some(&assigned), ..child(1) };
            // Each `*` stands for the next node on the ring that is not pinned.
            let by_ring = view
                .ring()
                .owners(1, 9)
                .map(NodeId::as_str)
                .filter(|node| !owners.contains(node));
            let mut by_ring = by_ring.collect::<Vec<_>>().into_iter();
            let wanted = owners
                .iter()
                .map(|node| if *node == "*" { by_ring.next().unwrap() } else { *node });
            assert_eq!(names(&view.owners(&subject)), wanted.collect::<Vec<_>>(), "{nodes:?}");
            assert_eq!(view.owner(&subject), view.owners(&subject).first().copied());
        }
    }

    let everywhere = view(&copies(Factor::ClusterSize), members);
    assert_eq!((everywhere.wanted_copy_count(), everywhere.owners(&child(1)).len()), (3, 3));
    assert!(everywhere.is_owner(&child(1)));
}

#[test]
fn placement_respects_labels_and_cordons() {
    let spec = crate::spec::ChildSpec::new(
        crate::id::ChildId::new("x").unwrap(),
        crate::id::Kind::new("k").unwrap(),
        Vec::new(),
    );
    let spec = alloc::sync::Arc::new(spec.requires(["gpu"]));
    let picky = Subject { spec: Some(&spec), ..child(1) };

    let gpu = |cordoned| {
        member_with(|seat| {
            seat.attributes.labels = ["gpu"].into_iter().collect();
            seat.attributes.cordoned = cordoned;
        })
    };

    let mut members = plain(&["a", "b"]);
    members.extend([
        (name("c"), gpu(false)),
        (name("d"), gpu(true)),
        (name("e"), member_with(|seat| seat.phase = Phase::Joining)),
    ]);

    let assigned = given("a", &["a", "d"], false);
    for distribution in [Distribution::ConsistentHashing, Distribution::Guided] {
        let view = view(&HubConfig { distribution, ..config() }, members.clone());
        assert_eq!(names(&view.eligible_owners(&picky)), ["c"]);
        let mut takers = names(&view.eligible_owners(&child(1)));
        takers.sort();
        assert_eq!(takers, ["a", "b", "c"]);
        assert_eq!(names(&view.owners(&Subject { assigned: Some(&assigned), ..picky })), ["d"]);
    }

    let by_ring = view(&config(), members.clone());
    assert!(["c", "d"].contains(&by_ring.owner(&picky).unwrap().as_str()));
    assert!(by_ring.is_owner(&child_of(&by_ring, "a")) && !by_ring.is_owner(&picky));
    let guided = view(&HubConfig { distribution: Distribution::Guided, ..config() }, members);
    assert!(guided.owners(&child(1)).is_empty(), "the child has no pin yet");
}

#[test]
fn leader_is_the_most_senior_owner() {
    let old = |seniority, draining| {
        member_with(|seat| {
            seat.attributes.seniority = seniority;
            seat.attributes.draining = draining;
        })
    };

    let members = [("a", old(3, false)), ("b", old(2, false)), ("c", old(2, false)), ("d", old(1, true))];
    let view = view(&config(), members.into_iter().map(|(node, seat)| (name(node), seat)).collect());
    assert_eq!(view.leader(), Some(&name("b")));
    assert!(
        view.has_member(&Member { node: name("b"), boot: Boot(1) })
            && !view.has_member(&Member { node: name("b"), boot: Boot(2) })
    );
}

#[test]
fn view_hash_covers_member_attributes() {
    let specials: [fn(&mut ViewMember); 9] = [
        |_| {},
        |seat| seat.boot = Boot(2),
        |seat| seat.phase = Phase::Leaving,
        |seat| seat.attributes.version = 1,
        |seat| seat.attributes.weight = 2,
        |seat| seat.attributes.seniority = 1,
        |seat| seat.attributes.cordoned = true,
        |seat| seat.attributes.term = 1,
        |seat| seat.attributes.labels = ["x"].into_iter().collect(),
    ];

    let hash =
        |special: fn(&mut ViewMember)| view(&config(), Members::from_iter([(name("a"), member_with(special))])).hash();
    let hashes: BTreeSet<u64> = specials.iter().map(|special| hash(*special)).collect();
    assert_eq!(hashes.len(), specials.len());
    assert_eq!(hash(specials[0]), view(&config(), plain(&["a"])).hash());
}

#[test]
fn leaving_member_counts_if_once_ready() {
    let counts = |phase, seniority| {
        let attributes = Attributes { seniority, ..Attributes::default() };
        ViewMember { boot: Boot(1), phase, attributes }.counts_for_quorum()
    };
    assert_eq!([0, 1, 2].map(|seniority| counts(Phase::Leaving, seniority)), [false, true, true]);
    assert!(counts(Phase::Ready, 0) && !counts(Phase::Joining, 1));
}

/// Members that reach the same set of members in different orders agree on an epoch, and an announcement of an earlier
/// view of that set no longer counts.
#[test]
fn members_converge_on_a_fresh_epoch() {
    let mut view = view(&config(), plain(&["a"]));
    view.install(plain(&["a", "b"]), Time::ZERO);
    view.choose_epoch(HighestMarkedEpochs { same_members: 0, any_members: 7 });
    assert_eq!(view.epoch(), 8);

    let hash = view.hash();
    let mark = |number| Mark { view: hash, roster: 0, number, ballot: 0 };
    assert!(view.is_marked_by(mark(8)) && !view.is_marked_by(mark(7)));
    assert!(!view.is_marked_by(Mark { view: 1, ..mark(8) }));

    view.set_complete(&ChildSummary::Many);
    view.install(plain(&["a"]), Time::ZERO);
    view.install(plain(&["a", "b"]), Time::ZERO);
    view.choose_epoch(HighestMarkedEpochs { same_members: 8, any_members: 9 });
    assert_eq!(view.epoch(), 10, "an earlier mark of this set is not reused");

    view.set_complete(&ChildSummary::Many);
    view.follow_epoch(12, Time::ZERO);
    assert_eq!((view.epoch(), view.is_complete()), (12, false));

    view.install(plain(&["a"]), Time::ZERO);
    view.choose_epoch(HighestMarkedEpochs { same_members: 15, any_members: u64::MAX });
    assert_eq!(view.epoch(), 15);

    view.install(plain(&["a", "b"]), Time::ZERO);
    view.choose_epoch(HighestMarkedEpochs { same_members: 0, any_members: u64::MAX });
    assert_eq!(view.epoch(), MAX_EPOCH);
}

#[test]
fn view_is_incomplete_again_once_its_history_ends() {
    let mut view = view(&config(), plain(&["a"]));
    view.set_complete(&ChildSummary::Many);
    view.clear_history();
    assert!(!view.is_complete());
}

/// `b` is late, and `c` marks the view in time and then goes on to the next one.
#[test]
fn only_a_member_that_had_not_marked_at_the_timeout_is_dropped() {
    let mut site = Site::settled(&[]);
    let mut view = site.view.clone();
    let mut outbox = Outbox::of(site.config());
    for _ in 0..100 {
        outbox.advance_op();
    }

    let now = Site::NOW;
    site.membership.peers_mut().channel_mut(&name("b")).unwrap().replace_mark(None);
    view.reopen(now);
    let (_, overdue) = view.split_late_members(now, site.config(), &site.peers, site.settings(), PROTOCOL, now);
    view.await_overdue_marks(now, Phase::Ready, &mut outbox, overdue.unwrap());
    view.check_probe(&name("b"), outbox.op() - 1);
    assert!(view.deadline() > Some(now), "b has yet to acknowledge the probe");

    site.membership.peers_mut().channel_mut(&name("c")).unwrap().replace_mark(None);
    let later = now + site.config().barrier_timeout;
    let (late, _) = view.split_late_members(later, site.config(), &site.peers, site.settings(), PROTOCOL, later);
    assert_eq!(late, [name("b")]);
}
