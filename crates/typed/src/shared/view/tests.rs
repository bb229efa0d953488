//! Tests of the read view.

mod queries;

use super::*;
use crate::testing::{member, token};

fn id(name: &str) -> ChildId {
    ChildId::new(name).unwrap()
}

fn lookup(name: &str, on: &[(&Member, u64)]) -> Option<Lookup> {
    let kind = process_hub_core::id::Kind::new("k").unwrap();
    let place = |(member, sequence): &(&Member, u64)| Placement {
        pid: Pid { node: member.node.clone(), boot: member.boot, sequence: *sequence },
        role: Role::Active,
        token: token(*sequence),
    };
    let spec = Some(Arc::new(ChildSpec::new(id(name), kind, Vec::new())));
    Some(Lookup { spec, placements: on.iter().map(place).collect() })
}

#[test]
fn lookups_return_the_applied_rows() {
    let n1 = member("n1", 1);
    let n2 = member("n2", 5);
    let view = ReadView::new(3, n1.clone());
    view.install_members(vec![n1.clone(), n2.clone()], &[n1.clone(), n2.clone()]);

    for (name, on) in [("a", &n1), ("b", &n2)] {
        view.apply(&id(name), lookup(name, &[(on, 7)]), true);
    }

    let put_in = lookup("b", &[(&n2, 7)]).map(|lookup| with_stale_flag(lookup, false));
    assert_eq!(view.lookup(&id("b")), put_in, "token and issuer survive");
    assert_eq!(view.pid(&id("a")).unwrap().to_string(), "n1/1/7");
    assert_eq!(view.list(&[Term::Local]).len(), 1);
    assert_eq!(view.list(&[]).len(), 2);
    assert_eq!(view.copy_counts(), BTreeMap::from([(n1.clone(), 1), (n2.clone(), 1)]));

    view.apply(&id("a"), None, true);
    assert_eq!((view.pid(&id("a")), view.lookup(&id("a")), view.len()), (None, None, 1));
}

#[test]
fn departed_members_are_hidden_at_once() {
    let n1 = member("n1", 1);
    let n2 = member("n2", 5);
    let view = ReadView::new(3, n1.clone());
    view.install_members(vec![n1.clone(), n2.clone()], &[n1.clone(), n2.clone()]);
    view.apply(&id("a"), lookup("a", &[(&n2, 7), (&n1, 8)]), true);
    view.apply(&id("b"), lookup("b", &[(&n2, 9)]), true);
    view.install_members(vec![n1.clone()], std::slice::from_ref(&n1));
    assert_eq!(view.pids(&id("a")).len(), 1);
    assert_eq!(view.pid(&id("b")), None);
    assert_eq!(view.lookup(&id("b")).unwrap().placements, [], "it is still declared");

    // The member returns, and its old rows stay hidden until they are applied again.
    view.install_members(vec![n1.clone(), n2.clone()], &[n1, n2.clone()]);
    assert_eq!(view.pid(&id("b")), None);

    view.apply(&id("b"), lookup("b", &[(&n2, 9)]), true);
    assert_eq!(view.pid(&id("b")).unwrap().sequence, 9);

    view.apply(&id("b"), lookup("b", &[(&n2, 10)]), true);
    view.apply(&id("a"), lookup("a", &[(&n2, 7)]), true);
    assert_eq!(view.copy_counts(), BTreeMap::from([(n2.clone(), 2)]), "counts follow returns, restarts and moves");

    view.apply(&id("a"), None, true);
    assert_eq!(view.copy_counts(), BTreeMap::from([(n2, 1)]));
}

#[test]
fn reads_of_a_locked_hub_are_stale() {
    let n1 = member("n1", 1);
    let view = ReadView::new(3, n1.clone());
    view.apply(&id("a"), lookup("a", &[(&n1, 7)]), true);
    let marks = || (view.lookup(&id("a")).unwrap().stale, view.list(&[]).stale, view.lookups(&[])[&id("a")].stale);
    assert_eq!(marks(), (false, false, false));

    view.set_locked(true);
    view.set_locked(true);
    assert!(view.is_locked());
    assert_eq!(marks(), (true, true, true));
    assert!(view.list(&[Term::Shard]).stale, "an empty result can be stale, too");

    view.set_locked(false);
    assert!(!view.is_locked());
    assert_eq!(marks(), (false, false, false));
    // A result is also stale if the hub locks during the read, even briefly.
    assert!(view.read_with_staleness(|| view.set_locked(true)).1);

    view.set_locked(false);
    let briefly = || {
        view.set_locked(true);
        view.set_locked(false);
    };
    assert!(view.read_with_staleness(briefly).1);
}

#[test]
fn concurrent_reads_never_miss_the_stale_flag() {
    let n1 = member("n1", 1);
    let view = ReadView::new(3, n1.clone());
    let rows = [lookup("a", &[(&n1, 7)]), lookup("a", &[(&n1, 8)])];
    view.apply(&id("a"), rows[0].clone(), true);

    let done = AtomicBool::new(false);
    std::thread::scope(|threads| {
        threads.spawn(|| {
            for _ in 0..50_000 {
                view.set_locked(true);
                view.apply(&id("a"), rows[1].clone(), true);
                view.apply(&id("a"), rows[0].clone(), true);
                view.set_locked(false);
            }
            done.store(true, Ordering::Release);
        });

        while !done.load(Ordering::Acquire) {
            // A listing takes long enough for the hub to lock and unlock meanwhile.
            let seen = view.list(&[]);
            assert!(seen.stale || seen[0].1[0].sequence == 7, "a row of the locked hub, unmarked");
        }
    });
}

/// Runs a child on each set of nodes in `steps` in turn, and returns the source of each move to `n1`.
fn comes_from(wanted: usize, steps: &[&[&str]]) -> Vec<String> {
    let members = ["n1", "n2", "n3"].map(|name| member(name, 1));
    let view = ReadView::new(3, members[0].clone());
    view.install_members(members.to_vec(), &members);
    view.set_wanted_copies(wanted);

    let apply = |on: &&[&str]| {
        let on: Vec<_> = members
            .iter()
            .filter(|member| on.contains(&member.node.as_str()))
            .map(|on| (on, 7))
            .collect();
        let from = view.apply(&id("a"), lookup("a", &on), true).came_from;
        assert_eq!(view.pids(&id("a")).len(), on.len(), "ended copies must be hidden");

        from.map(|node| node.to_string())
    };

    steps.iter().filter_map(apply).collect()
}

#[test]
fn apply_returns_the_source_of_a_move() {
    assert_eq!(comes_from(1, &[&[], &["n1"], &[], &["n1"]]), [""; 0], "a restart is not a move");
    assert_eq!(comes_from(1, &[&["n2"], &[], &["n1"]]), ["n2"]);
    assert_eq!(
        comes_from(1, &[&["n2"], &["n1", "n2"], &["n1"]]),
        ["n2"],
        "the new copy was up before the old one ended"
    );
    assert_eq!(comes_from(1, &[&["n1"], &[], &["n3"], &["n2"], &["n1"]]), ["n2"], "it went, and came back");
    assert_eq!(comes_from(2, &[&["n2"], &["n1", "n2"]]), [""; 0], "the second copy of two");
    assert_eq!(comes_from(2, &[&["n2", "n3"], &["n2"], &["n1", "n2"]]), ["n3"]);
}

/// A copy was added to the registry and removed again within one step, so the read view never listed it. Its node must
/// still be reported as the child's previous node.
#[test]
fn unseen_copy_still_counts_as_predecessor() {
    let n1 = member("n1", 1);
    let n2 = member("n2", 1);
    let view = ReadView::new(3, n1.clone());
    view.apply(&id("a"), lookup("a", &[]), true);
    view.record_predecessor(&id("a"), &Pid { node: n2.node.clone(), boot: n2.boot, sequence: 4 });
    assert_eq!((view.pid(&id("a")), view.copy_counts().len()), (None, 0));
    assert_eq!(view.apply(&id("a"), lookup("a", &[(&n1, 1)]), true).came_from, Some(n2.node));
}

#[test]
fn pages_of_any_size_list_the_matching_rows_in_order() {
    let n1 = member("n1", 1);
    let n2 = member("n2", 1);
    let view = ReadView::new(3, n1.clone());
    for n in 0..300 {
        let name = format!("c{n}");
        view.apply(&id(&name), lookup(&name, &[(if n % 3 == 0 { &n2 } else { &n1 }, 7)]), true);
    }

    let wanted = Vec::from_iter(
        view.lookups(&[])
            .into_iter()
            .filter(|(_, child)| child.placements[0].pid.node == n1.node),
    );

    for limit in [1, 7, 200, usize::MAX] {
        let mut listed: Vec<(ChildId, ChildLookup)> = Vec::new();
        while listed.len() < wanted.len() {
            let page = view.page(&[], listed.last().map(|(id, _)| id), limit, |row| row.nodes().eq([&n1.node]));
            assert_eq!((page.before, page.total), (listed.len(), 200));
            assert_eq!(page.children.len(), limit.min(200 - listed.len()));
            listed.extend(page.children);
        }
        assert_eq!(listed, wanted);
    }

    view.set_locked(true);
    assert!(view.page(&[], None, 1, |_| true).children[0].1.stale);
    assert_eq!(view.page(&[], None, 0, |_| true).children, []);
}

#[test]
fn a_page_never_holds_more_than_twice_its_rows() {
    let view = ReadView::new(3, member("n1", 1));
    // All rows share one spec, so its reference count shows how many were copied.
    let row = lookup("any", &[]).unwrap();
    for n in 0..5_000 {
        view.apply(&id(&format!("c{n}")), Some(row.clone()), true);
    }

    let references = || Arc::strong_count(row.spec.as_ref().unwrap());
    let at_rest = references();
    let mut most = 0;
    let page = view.page(&[], None, 10, |_| {
        most = most.max(references() - at_rest);
        true
    });
    assert_eq!((page.children.len(), page.total, most), (10, 5_000, 20));
}
