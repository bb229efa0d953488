//! Table-driven tests of the checks. Each row changes some answers of a healthy cluster, and lists the
//! expected findings.

use serde_json::{Value, from_value, json};

use super::checks::check;
use super::{Finding, Silence, list};
use crate::shared::api::checkup::{HubReport, Report};

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
const DAY: u64 = 86_400_000;

fn healthy(name: &str) -> Value {
    let steered = json!({"weight": 1, "labels": [], "cordoned": false, "draining": false});
    json!({
        "health": {"status": "ok", "node": name, "boot": "1", "cluster": "c", "hubs": ["h"]},
        "members": NAMES.map(|name| json!({"name": name, "boot": "1", "state": "up", "protocol": 4})),
        "ahead": [-5, 5],
        "checkup": {
            "version": "1.0.0", "protocol": 4, "clock_ms": 1_000 * DAY, "listen": "10.0.0.1:7401", "joins": true,
            "certificate": {"from_ms": 900 * DAY, "until_ms": 1_265 * DAY}, "data_dir": true, "hubs": {"h": {}},
        },
        "hub": {
            "name": "h", "nodes": NAMES, "children": 0, "running": {},
            "quorum": {"needed": 2, "margin": 1, "counting": NAMES, "leaving": [], "waiting": [], "absent": []},
        },
        "settings": {
            "effective": {"partition": "majority:3", "migration": "hot:handover", "redundancy": "singularity"},
            "waiting": {}, "behind": [],
        },
        "steering": {"paused": false, "concurrent_moves": 1, "nodes": {"n1": steered, "n2": steered, "n3": steered}},
    })
}

/// Builds the answers of a healthy node called `name`, then applies `changes`, which maps dotted JSON paths to new
/// values.
fn node(name: &str, changes: &Value) -> Report {
    let mut all = healthy(name);
    for (path, value) in changes.as_object().unwrap() {
        let place = path.split('.').fold(&mut all, |at, key| match key.parse::<usize>() {
            Ok(index) => &mut at[index],
            Err(_) => &mut at[key],
        });
        *place = value.clone();
    }

    let part = |name: &str| all[name].clone();
    let settings = from_value(part("settings")).unwrap();
    let steering = from_value(part("steering")).unwrap();
    Report {
        health: from_value(part("health")).unwrap(),
        members: from_value(part("members")).unwrap(),
        hubs: vec![HubReport { row: from_value(part("hub")).unwrap(), settings, steering }],
        checkup: from_value(part("checkup")).unwrap(),
        ahead_ms: from_value(part("ahead")).unwrap(),
    }
}

fn names(findings: &[Finding]) -> String {
    assert!(findings.iter().all(|it| !it.message.is_empty() && !it.remedy.is_empty()), "{findings:#?}");
    Vec::from_iter(findings.iter().map(|it| format!("{:?} {}", it.level, it.check).to_lowercase())).join(", ")
}

/// Asserts the findings when only the answers of n1 differ from a healthy cluster's.
fn assert_rows(rows: &[(Value, &str)]) {
    for (changes, expected) in rows {
        let nodes = [node("n1", changes), node("n2", &json!({})), node("n3", &json!({}))];
        assert_eq!(names(&check(&nodes, &[], &[])), *expected, "{changes}");
    }
}

#[test]
fn a_node_is_drained_only_if_all_its_hubs_are_empty() {
    let staying = json!([{"id": "picky", "reason": "no other node may take it"}]);
    for (remaining, expected) in [
        (json!({"hubs": {"h": {}, "other": {}}}), "n1 is drained"),
        (json!({"hubs": {"h": {}, "other": {"children": 75}}}), "hub other still has 75 children there"),
        (json!({"hubs": {"h": {"shards": 2, "attempts": 1}}}), "2 shards and 1 running activity"),
        (json!({"hubs": {"h": {"children": 1, "staying": staying}}}), "picky stays, because no other node"),
        (json!({"hubs": {"h": {}}, "instances": 1}), "instances are still stopping"),
        (json!(null), "has not reported"),
    ] {
        let changes = json!({"steering.nodes.n1.draining": true, "checkup.remaining": remaining});
        let findings = check(&[node("n1", &changes), node("n2", &json!({})), node("n3", &json!({}))], &[], &[]);

        let check = if expected == "n1 is drained" {
            "warning drained"
        } else {
            "warning draining"
        };
        assert_eq!(names(&findings), check);
        assert!(findings[0].message.contains(expected), "{findings:?}");
    }
}

#[test]
fn nodes_are_checked() {
    let certificate =
        |from: u64, until: u64| json!({"checkup.certificate": {"from_ms": from * DAY, "until_ms": until * DAY}});
    assert_rows(&[
        (json!({}), ""),
        (json!({"members.1.state": "down"}), "error node_down"),
        (json!({"members.1.state": "suspect"}), "warning node_suspect"),
        (json!({"members.1.state": "left"}), ""),
        (json!({"members.1.protocol": 3}), "note old_protocol"),
        (json!({"health.cluster": "other"}), "error other_cluster"),
        (json!({"health.node": "n2"}), "error same_name, warning unchecked"),
        (json!({"checkup.version": "1.1.0"}), "warning mixed_versions"),
        (json!({"ahead": [6_000, 6_010]}), "warning clocks_differ"),
        (json!({"ahead": [-6_010, -6_000]}), "warning clocks_differ"),
        (json!({"ahead": [0, 9_000]}), ""),
        (certificate(600, 999), "error certificate_expired"),
        (certificate(600, 1_013), "warning certificate_expiring"),
        (certificate(600, 1_015), ""),
        (certificate(998, 1_001), ""),
        (certificate(990, 1_001), "warning certificate_expiring"),
        (json!({"checkup.certificate": null}), "note plaintext"),
        (json!({"checkup.certificate": null, "checkup.weak_cookie": true}), "warning weak_cookie"),
        (json!({"checkup.weak_cookie": true}), ""),
        (json!({"checkup.certificate": null, "checkup.listen": "127.0.0.1:7401"}), ""),
        (json!({"checkup.previous_cookie": true}), "warning previous_cookie"),
        (json!({"checkup.joins": false}), "warning no_join"),
        (json!({"checkup.silent_address": "10.0.0.4:7401"}), ""),
        (json!({"checkup.timeout_factor": 2}), ""),
        (json!({"checkup.timeout_factor": 3}), "warning overloaded"),
        (json!({"checkup.hubs.h.many_forgotten": 1_025}), "note many_forgotten"),
        (json!({"checkup.stalls": 1}), "note stalls"),
        (json!({"checkup.blocked_children": 1}), "warning blocked_children"),
    ]);
}

#[test]
fn an_unchecked_member_of_other_hubs_is_only_a_note() {
    let found = names(&check(&[node("n1", &json!({"hub.nodes": ["n1"]}))], &[], &[]));
    assert!(found.contains("note unchecked"), "{found}");
}

#[test]
fn a_node_without_a_report_exports_a_finding() {
    let metric = super::metric::as_metric("n1", None);
    assert!(metric.contains(r#"node="n1",hub="",level="error",check="no_answer""#), "{metric}");
}

#[test]
fn durable_children_limit_the_way_back_to_an_older_protocol() {
    for (protocol, shards, is_limited) in [(5, 256, true), (5, 0, false), (4, 256, false)] {
        let newer = json!({"checkup.version": "1.1.0", "checkup.protocol": protocol, "checkup.hubs.h.shards": shards});
        let findings = check(&[node("n1", &newer), node("n2", &json!({}))], &[], &[]);
        let mixed = findings.iter().find(|it| it.check == "mixed_versions").unwrap();
        assert_eq!(mixed.remedy.contains("Go back only if"), is_limited, "{findings:#?}");
    }
}

#[test]
fn the_advised_majority_counts_missing_nodes() {
    let changes = json!({
        "settings.effective.partition": "dynamic:50", "hub.nodes": ["n1", "n2", "n4"], "members.2.state": "down",
        "hub.quorum.absent": ["n3", "n5"],
    });
    let findings = check(&[node("n1", &changes)], &[], &[]);
    let weak = findings.iter().find(|it| it.check == "weak_quorum").unwrap();
    assert!(weak.remedy.contains("majority:5,"), "{weak:?}");
}

#[test]
fn strategies_are_checked() {
    let partition = |text| json!({ "settings.effective.partition": text });
    let grown = |size, has_disk| json!({"hub.nodes": Vec::from_iter((1..=size).map(|n| format!("n{n}"))), "checkup.data_dir": has_disk});
    assert_rows(&[
        (partition("divergence"), "note no_quorum"),
        (partition("majority:initial_cluster_size=1"), "warning weak_quorum"),
        (partition("majority:2"), ""),
        (grown(5, true), "note founding_size"),
        (grown(5, false), "warning no_data_dir, note founding_size"),
        (grown(9, true), "note founding_size"),
        (grown(6, false), "warning no_data_dir, warning weak_quorum"),
        (partition("static:2:startup_confirm=false"), "warning weak_quorum"),
        (partition("static:1:startup-confirm"), "warning weak_quorum"),
        (partition("static:2:startup-confirm"), ""),
        (partition("dynamic:50"), "warning weak_quorum"),
        (partition("dynamic:51"), "note weak_quorum"),
        (partition("custom Zones"), "note unchecked_strategy"),
        (json!({"checkup.data_dir": false}), "warning no_data_dir"),
        (
            json!({"checkup.data_dir": false, "settings.effective.partition": "divergence"}),
            "note no_data_dir, note no_quorum",
        ),
        (json!({"checkup.hubs.h.first_start": true}), "warning first_start"),
        (json!({"settings.waiting.n2": {"migration": "cold"}}), "warning settings_wait"),
        (json!({"settings.overridden.n2": {"migration": "cold"}}), "warning settings_overridden"),
    ]);
}

#[test]
fn hubs_are_checked() {
    let not_ready = |code| json!({"checkup.hubs.h.not_ready": {"code": code, "message": "m", "hint": "h"}});
    let mut backing_off = not_ready("backing_off");
    backing_off["hub.locked"] = json!(true);
    backing_off["hub.nodes"] = json!(["n1"]);

    let differs = json!([{"setting": "distribution", "here": "guided", "there": "custom"}]);
    assert_rows(&[
        (json!({"hub.nodes": ["n1", "n2"]}), "error split"),
        (json!({"hub.nodes": ["n1", "n2"], "hub.quorum.waiting": ["n3"]}), ""),
        (json!({"hub.nodes": ["n1", "n2"], "hub.other_settings.n3": differs}), "error other_settings"),
        (json!({"hub.locked": true, "hub.quorum.margin": -1}), "error locked"),
        (json!({"hub.quorum.margin": 0}), "warning no_margin"),
        (json!({"hub.quorum.absent": ["n4"]}), "warning absent_nodes"),
        (json!({"steering.paused": true}), "warning paused"),
        (json!({"steering.nodes.n2.cordoned": true}), "warning cordoned"),
        (json!({"steering.nodes.n2.draining": true}), "warning draining"),
        (not_ready("rejected"), "error not_ready"),
        (not_ready("cannot_start"), "error not_ready"),
        (not_ready("joining"), "warning not_ready"),
        (not_ready("locked"), ""),
        (backing_off, "error not_ready"),
        (json!({"checkup.hubs.h.down_children": 1}), "error children_down"),
        (json!({"checkup.hubs.h.unsaved_ms": 2_000}), ""),
        (json!({"checkup.hubs.h.unsaved_ms": 11_000}), "error not_saved"),
        (json!({"checkup.hubs.h.overdue_ms": 60_000}), ""),
        (json!({"checkup.hubs.h.overdue_ms": 121_000}), "error alarms_overdue"),
        (
            json!({"checkup.hubs.h": {"overdue_ms": 121_000, "oldest_unsent_ms": 121_000}}),
            "error messages_unsent",
        ),
        (json!({"checkup.hubs.h.lost_writes": "it has gone back"}), "error store_rewound"),
        (json!({"checkup.hubs.h.parked_messages": 2}), "warning messages_parked"),
        (json!({"checkup.hubs.h.maintenance": "backup"}), "note maintenance"),
        (json!({"checkup.hubs.h.maintenance": "restore"}), "error maintenance"),
        (json!({"checkup.hubs.h.crowded": "many: forget them"}), "warning many_names"),
        (
            json!({"checkup.hubs.h": {"locks": 1, "lost_states": 1, "duplicates": 1}}),
            "note duplicates, note lost_states, note past_locks",
        ),
    ]);
}

#[test]
fn linked_nodes_that_wait_for_more_report_only_the_lock() {
    let waiting = |state: &str| {
        [("n1", "n2"), ("n2", "n1")].map(|(name, other)| {
            let changes = json!({
                "members": [{"name": name, "boot": "1", "state": "up"}, {"name": other, "boot": "1", "state": state}],
                "hub.nodes": [name], "hub.locked": true, "hub.quorum": null,
                "checkup.hubs.h.not_ready": {"code": "locked", "message": "m", "hint": "h"},
            });

            node(name, &changes)
        })
    };
    assert_eq!(names(&check(&waiting("up"), &[], &[])), "error locked");
    assert!(names(&check(&waiting("down"), &[], &[])).contains("error split"));
}

#[test]
fn real_work_is_checked() {
    let symptoms = |all: &[(&str, &str)]| {
        let one = |&(check, cause)| json!({"check": check, "cause": cause, "message": "m", "remedy": "r"});
        json!({"checkup.hubs.h.symptoms": Vec::from_iter(all.iter().map(one))})
    };
    let unreported = json!({"weight": 1, "labels": ["store-failing"], "cordoned": false, "draining": false});
    let calls = |errors, calls| json!({"checkup.hubs.h.calls.cart": {"calls": calls, "errors": errors}});
    let down = |all, shards| json!({"checkup.hubs.h": {"down_children": all, "down_shards": shards}});
    assert_rows(&[
        (symptoms(&[("store_failing", "locked")]), "error store_failing"),
        (symptoms(&[("store_failing", "locked"), ("store_down", "locked")]), "error store_down"),
        (
            symptoms(&[("store_failing", "locked"), ("store_down", "full")]),
            "error store_down, error store_failing",
        ),
        (symptoms(&[("alarms_failing", "cart")]), "warning alarms_failing"),
        (symptoms(&[("of_a_later_release", "")]), "warning of_a_later_release"),
        (json!({"steering.nodes.n4": unreported}), "error store_failing"),
        (calls(2, 2), ""),
        (calls(10, 100), ""),
        (calls(11, 100), "error calls_failing"),
        (down(256, 256), "error shards_down"),
        (down(257, 256), "error shards_down, error children_down"),
    ]);
}

#[test]
fn background_work_is_checked() {
    let work =
        |sort: &str, errors: u64| json!([{"kind": "cart", "sort": sort, "recent": {"calls": 100, "errors": errors}}]);
    let queue = |waiting_ms: u64, paused: bool| {
        let work =
            json!({"kind": "cart", "sort": "attempts", "activity": "pay", "waiting_ms": waiting_ms, "paused": paused});
        json!({"checkup.hubs.h.work": [work]})
    };

    let calls = json!({"cart": {"calls": 100, "errors": 11}});
    let symptoms = json!([{"check": "alarms_failing", "cause": "cart", "message": "m", "remedy": "r"}]);
    assert_rows(&[
        (json!({"checkup.hubs.h.work": work("attempts", 10)}), ""),
        (json!({"checkup.hubs.h.work": work("attempts", 11)}), "warning attempts_failing"),
        (json!({"checkup.hubs.h.work": work("turns", 11)}), "warning turns_failing"),
        (json!({"checkup.hubs.h": {"work": work("turns", 11), "calls": calls}}), "error calls_failing"),
        (json!({"checkup.hubs.h.work": work("alarms", 11)}), "warning alarms_failing"),
        (
            json!({"checkup.hubs.h": {"work": work("alarms", 11), "symptoms": symptoms}}),
            "warning alarms_failing",
        ),
        (queue(600_000, false), ""),
        (queue(600_001, false), "warning activities_waiting"),
        (queue(600_001, true), "warning activity_paused"),
    ]);
}

#[test]
fn a_hub_without_ordinary_children_gets_no_notes_on_them() {
    let hub = |children: u64, partition: &str| {
        json!({
            "hub.children": children, "checkup.hubs.h.shards": 256, "checkup.data_dir": false,
            "settings.effective.partition": partition,
        })
    };

    assert_rows(&[
        (hub(256, "divergence"), ""),
        (hub(257, "divergence"), "note no_data_dir, note no_quorum"),
        (hub(256, "majority:3"), "warning no_data_dir"),
    ]);
}

#[test]
fn a_lone_node_needs_no_join_or_quorum() {
    let changes = json!({
        "members": [{"name": "n1", "boot": "1", "state": "up"}], "hub.nodes": ["n1"], "hub.quorum": null,
        "checkup.joins": false, "checkup.hubs.h.first_start": true,
        "settings.effective.partition": "divergence",
    });
    assert_eq!(check(&[node("n1", &changes)], &[], &[]), []);
}

#[test]
fn a_lone_node_beside_a_silent_address_gets_a_warning() {
    let changes = json!({
        "members": [{"name": "n1", "boot": "1", "state": "up"}], "hub.nodes": ["n1"], "hub.quorum": null,
        "checkup.silent_address": "10.0.0.2:7401", "settings.effective.partition": "divergence",
    });
    assert_eq!(names(&check(&[node("n1", &changes)], &[], &[])), "warning silent_address");
}

#[test]
fn a_node_that_has_met_no_other_names_its_addresses_to_join() {
    let changes = json!({
        "members": [{"name": "n1", "boot": "1", "state": "up"}], "hub.nodes": ["n1"], "hub.quorum": null,
        "checkup.join_addresses": ["10.0.0.2:7410"], "settings.effective.partition": "divergence",
    });
    let findings = check(&[node("n1", &changes)], &[], &[]);
    assert_eq!(names(&findings), "note alone");
    assert!(findings[0].message.ends_with("10.0.0.2:7410"), "{findings:#?}");
    assert_rows(&[(json!({"checkup.join_addresses": ["10.0.0.2:7410"]}), "")]);
}

#[test]
fn equal_findings_merge_and_errors_come_first() {
    let nodes = ["n1", "n2"].map(|name| node(name, &json!({"steering.paused": true})));
    let findings = check(&nodes, &[Silence::of_member("n4".to_owned())], &[]);
    assert_eq!(names(&findings), "error no_answer, warning paused, warning unchecked");
    assert_eq!((list(&findings[1].nodes).as_str(), findings[1].hub.as_deref()), ("n1, n2", Some("h")));
    assert!(findings[2].message.contains("of n3 were"), "{findings:#?}");
    assert_eq!(list((0..10).map(|n| n.to_string())), "0, 1, 2, 3, 4, 5, 6, 7 and 2 more");
}
