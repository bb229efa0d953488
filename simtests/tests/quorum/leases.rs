//! Quorums with leases: nodes that are rejected or that leave neither block others nor count towards a quorum.

use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::driver::Request;
use process_hub_core::id::HubId;
use process_hub_core::request::Status;
use process_hub_simtests::decisions::{Act, Script};
use process_hub_simtests::replay;
use process_hub_simtests::scenario::Cluster;

fn fixed(quorum_size: u32) -> impl Fn(&mut HubConfig) {
    move |hub| hub.partition = Partition::StaticQuorum { quorum_size, startup_confirm: true }
}

fn names(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("c{number}")).collect()
}

/// With a quorum of two, four nodes could form two quorums. So the fourth node is rejected, and it must not delay the
/// stopping of children.
#[test]
fn rejected_node_does_not_delay_stops() {
    let mut c = Cluster::unbooted(4, fixed(2));
    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }

    c.settle();
    c.start("n1", &names(12));
    c.boot("n4");
    c.run_for_secs(30);
    assert_eq!(c.view("n1").len(), 3, "n4 is not admitted");

    for (node, child) in [("n1", "c1"), ("n2", "c2"), ("n3", "c3")] {
        let began = c.now();
        assert_eq!(c.stop(node, &[child]).status, Status::Ok);
        assert!(c.now() - began < Duration::from_secs(1), "{node}: {:?}", c.now() - began);
    }
}

/// One of three nodes is cut off and locked, and two new nodes join it. It must not form a second quorum with them.
#[test]
fn newcomers_form_no_second_quorum() {
    for wait in [0, 2, 60] {
        let mut c = Cluster::unbooted(5, |hub| {
            hub.partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
        });

        // The simulator sets `first_start`, which lets a node count in a quorum at once, only on a node's first boot.
        // Boot and crash n4 and n5 in isolation, so that they later join without it.
        c.partition(&[&["n1", "n2", "n3"], &["n4"], &["n5"]]);
        for node in ["n4", "n5"] {
            c.boot(node);
            c.crash(node);
        }

        c.heal();
        for node in &["n1", "n2", "n3"] {
            c.boot(node);
        }

        c.settle();
        c.start("n1", &names(12));
        c.partition(&[&["n1", "n2"], &["n3", "n4", "n5"]]);
        c.run_for_secs(wait);

        for node in &["n4", "n5"] {
            c.boot(node);
        }
        c.run_for_secs(60);

        let instances: usize = c.placed().values().map(Vec::len).sum();
        assert_eq!(instances, 12, "newcomers after {wait} s");

        c.heal();
        c.settle();
        c.assert_converged();
    }
}

/// When all nodes shut down, a node that has given up its lease must leave without waiting for the others to confirm.
#[test]
fn staggered_shutdown_finishes_quickly() {
    let all = ["n1", "n2", "n3", "n4", "n5"];
    for nodes in [3, 5] {
        for apart in [0, 500, 1_000, 3_000, 10_000].map(Duration::from_micros) {
            let mut c = Cluster::with(nodes, fixed(u32::try_from(nodes).unwrap_or(0) / 2 + 1));
            c.start("n1", &names(30));
            c.settle();
            let took = c.leave_together(&all[..nodes], apart);
            assert!(took < Duration::from_secs(3), "{nodes} nodes, {apart:?} apart: {took:?}");
        }
    }
}

/// A node stalls far beyond `pause_bound`, and others take over its children. When it wakes, its instances have older
/// tokens, so a resource that checks tokens rejects them.
#[test]
fn stalled_node_has_older_tokens() {
    let mut script = Script::new(1, 3);
    script.set("partition", "static:quorum_size=2:startup_confirm=true");
    script.set("lease", "3s").set("pause_bound", "100ms").set("stop_timeout", "1s");
    script.setup(|setup| setup.overlong = true);
    script.at(0).boot("n1").boot("n2").boot("n3");

    let children = names(20);
    let children: Vec<&str> = children.iter().map(String::as_str).collect();
    script.at(10_000_000).start("n1", &children);
    script.at(20_000_000).pause("n2", 20_000_000);

    for at in 0..20 {
        for child in &children {
            let child: usize = child[1..].parse().unwrap();
            let operation: u64 = 1_000 * at + 1;
            let act = Act::Call { host: 0, child, operation: operation + child as u64, timeout: 5_000_000 };
            script.at(35_000_000 + at * 500_000).act(act);
        }
    }

    script.until(60_000_000);
    let report = replay(script.decisions(), false).unwrap_or_else(|error| panic!("{error}"));
    assert_eq!(report.violations, []);
    assert!(report.checked["TOKENS"] > 3 && report.checked["CALLS"] >= 400, "{:?}", report.checked);
}

/// After a reset of the cluster size, every node must issue fencing tokens with the new lineage (the token's most
/// significant part). Otherwise a node whose view has not changed would keep issuing lower tokens than the other nodes.
#[test]
fn reset_starts_new_token_lineage_everywhere() {
    let growing = Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true };
    let mut c = Cluster::with(3, |hub| hub.partition = growing);
    c.start("n1", &names(6));
    c.reset_size("n1", 3);
    c.run_for_secs(2);

    let later: Vec<String> = (0..12).map(|at| format!("later{at}")).collect();
    c.start("n2", &later);
    for child in &later {
        let lineages = c
            .lookup("n3", child)
            .unwrap()
            .placements
            .into_iter()
            .map(|copy| copy.token.lineage);
        assert_eq!(lineages.collect::<Vec<_>>(), [1], "{child}");
    }
}

/// Boots and crashes these nodes, so that they later join without `first_start`. That setting lets a node count in a
/// quorum at once, and the simulator sets it only on the first boot.
fn use_up_first_start(c: &mut Cluster, nodes: &[&str]) {
    for node in nodes {
        c.boot(node);
        c.crash(node);
    }
}

/// Two newcomers compete for the last free place: a quorum of three allows at most five members. If both were admitted,
/// the members would never agree on a view, and a partition could leave two quorums.
#[test]
#[ignore = "long"]
fn last_place_admits_only_one_newcomer() {
    let spans = [1, 10, 100, 3_000, 10_000, 20_000];
    for (millis, alone) in spans.into_iter().flat_map(|millis| [(millis, false), (millis, true)]) {
        let mut c = Cluster::unbooted(6, fixed(3));
        use_up_first_start(&mut c, &["n5", "n6"]);
        for node in &["n1", "n2", "n3", "n4"] {
            c.boot(node);
        }
        c.settle();

        // Two members meet n5 first and two meet n6. They reach the other newcomer through relays, or not at all.
        if alone {
            c.partition(&[&["n1", "n2", "n5"], &["n3", "n4", "n6"]]);
        } else {
            let cuts = [("n1", "n5"), ("n2", "n5"), ("n3", "n6"), ("n4", "n6"), ("n5", "n6")];
            for (one, other) in &cuts {
                c.cut(one, other);
            }
        }

        for node in &["n5", "n6"] {
            c.boot(node);
        }
        c.run_for(Duration::from_millis(millis));
        c.heal();
        c.run_for_secs(60);

        for node in ["n1", "n2", "n3", "n4", "n5"] {
            assert_eq!(c.view(node), ["n1", "n2", "n3", "n4", "n5"], "{millis} ms, {alone}");
        }
        assert!(c.is_locked("n6"), "{millis} ms, {alone}");
        assert_eq!(c.start("n1", &names(30)).status, Status::Ok);
    }
}

/// Two newcomers compete for the last free place: a quorum of three allows at most five members. Even without
/// `startup_confirm`, the members must admit the same newcomer, or they never agree on a view.
#[test]
#[ignore = "long"]
fn members_agree_on_the_last_newcomer() {
    for millis in [1, 100, 3_000, 20_000] {
        let mut c = Cluster::unbooted(6, |hub| {
            hub.partition = Partition::StaticQuorum { quorum_size: 3, startup_confirm: false };
        });
        for node in &["n1", "n2", "n3", "n4"] {
            c.boot(node);
        }
        c.settle();

        let cuts = [("n1", "n5"), ("n2", "n5"), ("n3", "n6"), ("n4", "n6"), ("n5", "n6")];
        for (one, other) in &cuts {
            c.cut(one, other);
        }
        for node in &["n5", "n6"] {
            c.boot(node);
        }

        c.run_for(Duration::from_millis(millis));
        c.heal();
        c.run_for_secs(60);

        for node in ["n1", "n2", "n3", "n4", "n5"] {
            assert_eq!(c.view(node), ["n1", "n2", "n3", "n4", "n5"], "{millis} ms");
        }
        assert_eq!(c.start("n1", &names(30)).status, Status::Ok);
    }
}

/// A quorum of three allows at most five members. A sixth node must not advertise itself as a member, or the other
/// nodes would drop a real member.
#[test]
fn surplus_node_displaces_no_member() {
    let mut c = Cluster::unbooted(6, |hub| {
        hub.partition = Partition::StaticQuorum { quorum_size: 3, startup_confirm: false };
    });
    let all = ["n2", "n3", "n4", "n5", "n6"];
    for node in &all {
        c.boot(node);
    }

    c.settle();
    c.partition(&[&all, &["n1"]]);
    c.boot("n1");
    c.run_for_secs(10);
    c.heal();

    for _ in 0..20 {
        c.run_for_secs(1);
        assert_eq!(c.view("n2"), all);
    }
}

/// A node that leaves before it is counted as a member must not raise the recorded cluster size. Otherwise a few such
/// nodes would leave the remaining members without a majority.
#[test]
fn early_leaver_does_not_enlarge_quorum() {
    let mut c = Cluster::unbooted(6, |hub| {
        hub.partition = Partition::MajorityQuorum { initial_cluster_size: 1, track_max_size: true };
    });
    use_up_first_start(&mut c, &["n4", "n5", "n6"]);

    for node in &["n1", "n2", "n3"] {
        c.boot(node);
    }
    c.settle();
    c.run_for_secs(30);

    for node in ["n4", "n5", "n6"] {
        c.boot(node);
        c.run_for_secs(2);
        let leave = Request::LeaveHub { hub: HubId::new("hub").unwrap(), deadline: Duration::from_secs(5) };
        c.ask(node, leave);
        c.run_for_secs(10);
    }
    assert!(["n1", "n2", "n3"].iter().all(|node| !c.is_locked(node)));
    assert_eq!(c.start("n1", &names(5)).status, Status::Ok);
}

/// A newcomer that was promised the last free place in the cluster must release it when it leaves. Otherwise the
/// members would reject the next newcomer.
#[test]
fn a_newcomer_that_leaves_returns_its_promised_place() {
    let mut c = Cluster::unbooted(6, fixed(3));
    use_up_first_start(&mut c, &["n5", "n6"]);
    for node in &["n1", "n2", "n3", "n4"] {
        c.boot(node);
    }

    c.settle();
    for node in &["n3", "n4"] {
        c.crash(node);
    }

    c.boot("n6");
    c.run_for_secs(20);
    c.leave("n6");

    for node in &["n3", "n4", "n5"] {
        c.boot(node);
    }
    c.run_for_secs(60);
    assert_eq!(c.view("n1"), ["n1", "n2", "n3", "n4", "n5"]);
}

/// A restart of all nodes must not admit a node beyond the number of members that the quorum allows. Also, after an
/// operator has reset the cluster size to too small a value, a restarted node must need the same quorum as the other
/// nodes.
#[test]
fn restarts_preserve_members_and_quorum_size() {
    let mut c = Cluster::unbooted(4, |hub| {
        fixed(2)(hub);
        hub.recovery_grace = Duration::from_secs(30);
    });
    let all = ["n1", "n2", "n3", "n4"];
    for node in &all[..3] {
        c.boot(node);
    }
    c.settle();
    c.start("n1", &names(12));
    c.boot("n4");
    c.run_for_secs(30);
    for node in &all {
        c.save(node);
    }
    for node in &all {
        c.crash(node);
    }
    c.run_for_secs(1);
    for node in &all {
        c.boot(node);
    }
    c.run_for_secs(90);
    for node in &all[..3] {
        assert_eq!(c.view(node), all[..3]);
    }
    assert!(c.is_locked("n4"));

    let mut c = Cluster::unbooted(5, |hub| {
        hub.partition = Partition::MajorityQuorum { initial_cluster_size: 5, track_max_size: false };
    });
    let all = ["n1", "n2", "n3", "n4", "n5"];
    for node in &all {
        c.boot(node);
    }
    c.settle();
    c.reset_size("n1", 3);
    c.settle();
    c.crash("n1");
    c.run_for_secs(5);
    c.boot("n1");
    c.run_for_secs(40);
    for node in all {
        assert_eq!(c.view(node), all);
    }
}
