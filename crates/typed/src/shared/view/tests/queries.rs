//! Tests that the indexes give the results of a scan, and spare its reads.

use process_hub_core::spec::{MetaValue, Metadata};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;

const TAGS: [&str; 3] = ["red", "green", "blue"];

fn tagged(name: &str, tag: &str, on: &[(&Member, u64)]) -> Option<Lookup> {
    let mut row = lookup(name, on)?;
    let spec = Arc::make_mut(row.spec.as_mut()?);
    spec.metadata = Metadata::new().with("tag", tag).with("zone", "west");
    Some(row)
}

/// How many rows `query` reads.
fn reads<T>(view: &ReadView, query: impl FnOnce() -> T) -> usize {
    let so_far = || view.tables().map(|table| table.reads.load(Ordering::Relaxed)).sum::<usize>();
    let before = so_far();
    query();
    so_far() - before
}

/// Ten children have each tag, and the first twenty run on this node.
fn view_of(children: usize) -> ReadView {
    let n1 = member("n1", 1);
    let n2 = member("n2", 1);
    let view = ReadView::new(3, n1.clone());
    for n in 0..children {
        let name = format!("c{n}");
        let host = if n < 20 { &n1 } else { &n2 };
        view.apply(&id(&name), tagged(&name, &format!("t{}", n / 10), &[(host, 7)]), true);
    }
    view
}

#[test]
fn queries_read_only_the_rows_that_they_return() {
    for children in [1_000, 20_000] {
        let view = view_of(children);
        let tag = [Term::Text("tag", "t7")];
        assert_eq!(reads(&view, || assert_eq!(view.list(&tag).len(), 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.select(&tag).0.len(), 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.lookups(&tag).len(), 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.count(&tag), 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.copies_by_node(&tag).len(), 1)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.page(&tag, None, 5, |_| true).total, 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.first(&tag, None, 5, |_| true).len(), 5)), 10);

        let common_first = [Term::Text("zone", "west"), tag[0]];
        assert_eq!(reads(&view, || assert_eq!(view.count(&common_first), 10)), 10);
        assert_eq!(reads(&view, || assert_eq!(view.list(&[Term::Local]).len(), 20)), 20);
        assert_eq!(reads(&view, || assert_eq!(view.count(&[Term::Local]), 20)), 0);
        assert_eq!(reads(&view, || assert_eq!(view.count(&[Term::Shard]), 0)), 0);
    }
}

#[test]
fn only_the_first_page_and_the_first_tally_read_all_rows() {
    for children in [1_000, 20_000] {
        let view = view_of(children);
        assert_eq!(reads(&view, || view.tallies()), children);
        assert!(reads(&view, || view.first(&[], None, 5, |_| true)) > children);

        view.apply(&id("a"), lookup("a", &[]), true);
        view.apply(&id("c0"), None, true);
        assert_eq!(reads(&view, || assert_eq!(view.tallies().children.running, children - 1)), 0);
        for after in [None, Some(&id("c5"))] {
            let reads = reads(&view, || assert_eq!(view.first(&[], after, 5, |_| true).len(), 5));
            assert!(reads < 3 * SHARDS, "{reads} reads among {children}");
        }
    }
}

#[derive(Clone, Debug)]
enum Change {
    /// `hosts` has a bit for each member that runs a copy. A child without a tag has no spec.
    Apply {
        child: usize,
        tag: Option<usize>,
        hosts: u8,
    },
    /// Keeps the spec.
    Move {
        child: usize,
        hosts: u8,
    },
    Retag {
        child: usize,
        tag: usize,
    },
    Remove {
        child: usize,
    },
    Lose {
        member: usize,
    },
    Check,
}

fn change() -> impl Strategy<Value = Change> {
    // Several children share each table, so that a removal moves a row.
    let child = || 0..3 * SHARDS;
    let tag = || 0..TAGS.len();
    prop_oneof![
        20 => (child(), proptest::option::weighted(0.9, tag()), 0..8_u8)
            .prop_map(|(child, tag, hosts)| Change::Apply { child, tag, hosts }),
        8 => (child(), 0..8_u8).prop_map(|(child, hosts)| Change::Move { child, hosts }),
        8 => (child(), tag()).prop_map(|(child, tag)| Change::Retag { child, tag }),
        10 => child().prop_map(|child| Change::Remove { child }),
        1 => (0..3_usize).prop_map(|member| Change::Lose { member }),
        1 => Just(Change::Check),
    ]
}

/// Each fifth child is a shard.
fn name(child: usize) -> String {
    if child.is_multiple_of(5) {
        format!("k.shard.{child}")
    } else {
        format!("c{child}")
    }
}

fn spec(child: usize, tag: usize) -> Option<Arc<ChildSpec>> {
    let spec = Arc::unwrap_or_clone(tagged(&name(child), TAGS[tag], &[])?.spec?);
    Some(Arc::new(spec.requires(["store:1:k"])))
}

fn carry_out(view: &ReadView, members: &[Member], change: &Change) {
    let put = |child: usize, spec: Option<Arc<ChildSpec>>, hosts: u8| {
        let hosts = members.iter().enumerate().filter(|(bit, _)| hosts & (1_u8 << *bit) != 0);
        let on = Vec::from_iter(hosts.map(|(_, member)| (member, 7)));
        let row = lookup(&name(child), &on).map(|row| Lookup { spec, ..row });
        view.apply(&id(&name(child)), row, true);
    };

    match *change {
        Change::Apply { child, tag, hosts } => put(child, tag.and_then(|tag| spec(child, tag)), hosts),
        Change::Move { child, hosts } => put(child, view.declared(&id(&name(child))).map(|(spec, _)| spec), hosts),
        Change::Retag { child, tag } => view.replace_spec(&spec(child, tag).unwrap()),
        Change::Remove { child } => drop(view.apply(&id(&name(child)), None, true)),
        Change::Lose { member } => {
            let mut others = members.to_vec();
            others.remove(member);
            view.install_members(others.clone(), &others);
        }
        Change::Check => check(view, &members[0]),
    }
}

/// Compares each query with the lookups of all names.
fn check(view: &ReadView, local: &Member) {
    let names = (0..3 * SHARDS).map(|child| id(&name(child)));
    let all = BTreeMap::from_iter(names.filter_map(|id| Some((id.clone(), view.lookup(&id)?))));
    let is_shard = |child: &ChildLookup| child.spec.as_deref().is_some_and(is_shard);

    let red = Term::Text("tag", "red");
    let west = Term::Text("zone", "west");
    let some_kind = all
        .values()
        .find_map(|child| child.spec.as_ref())
        .map(|spec| spec.kind.as_str());
    let kind = Term::Kind(some_kind.unwrap_or("none"));
    for terms in [&[red][..], &[Term::Local], &[Term::Shard], &[west, red, Term::Local], &[kind], &[kind, red]] {
        let mut wanted = all.clone();
        for term in terms {
            wanted.retain(|_, child| match *term {
                Term::Text(key, text) => {
                    child.spec.as_ref().and_then(|spec| spec.metadata.get(key)) == Some(&MetaValue::Text(text.into()))
                }
                Term::Shard => is_shard(child),
                Term::Kind(kind) => child.spec.as_ref().is_some_and(|spec| spec.kind.as_str() == kind),
                Term::Local => {
                    child.placements.retain(|copy| copy.pid.member() == *local);
                    !child.placements.is_empty()
                }
            });
        }

        assert_eq!(view.lookups(terms), wanted, "{terms:?}");
        assert_eq!(view.count(terms), wanted.len(), "{terms:?}");
        let copies: usize = wanted.values().map(|child| child.placements.len()).sum();
        assert_eq!(view.copies_by_node(terms).values().sum::<usize>(), copies, "{terms:?}");
    }

    let tallies = view.tallies();
    for (tally, wants_shards) in [(tallies.children, false), (tallies.shards, true)] {
        let sort = all.values().filter(|child| is_shard(child) == wants_shards);
        assert_eq!(tally.total, sort.clone().count());
        assert_eq!(tally.running, sort.filter(|child| !child.placements.is_empty()).count());
    }

    let after = id("c3");
    let running = all
        .into_iter()
        .filter(|(id, child)| *id > after && !child.placements.is_empty());
    let page = view.first(&[], Some(&after), 7, |row| row.nodes().next().is_some());
    assert_eq!(page, Vec::from_iter(running.take(7)));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 12, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..Default::default() })]

    #[test]
    fn queries_agree_with_a_scan_after_any_changes(changes in proptest::collection::vec(change(), 300..600)) {
        let members = ["n1", "n2", "n3"].map(|name| member(name, 1));
        let view = ReadView::new(3, members[0].clone());
        for change in changes.iter().chain([&Change::Check]) {
            carry_out(&view, &members, change);
        }
    }
}
