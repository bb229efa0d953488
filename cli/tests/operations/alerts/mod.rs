//! Tests the alert rules in `deploy/`, unchanged, with a Prometheus server that scrapes real nodes. Each fault gets a
//! separate cluster, and all run in parallel. The tests take over ten minutes, so only `.ci/run alerts` runs them.

mod churn;
mod faults;
mod prometheus;

use std::collections::BTreeSet;
use std::thread;

use serde_json::Value;

use prometheus::{Job, Prometheus};

const RULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/prometheus/rules.yml");
const DASHBOARD: &str = include_str!("../../../../deploy/grafana/dashboard.json");

type Scenario = fn(&Job<'_>);

/// Runs the scenarios in parallel, with one Prometheus server for all. Each scenario gets a cluster, and the clusters
/// are numbered from `first`.
fn run(first: usize, scenarios: &[(&'static str, Scenario)]) -> Option<Prometheus> {
    let Some(program) = std::env::var_os("TEST_PROMETHEUS") else {
        eprintln!("skipped: TEST_PROMETHEUS does not name the program; run `.ci/run alerts`");
        return None;
    };
    let prometheus = Prometheus::start(&program, RULES, first);
    let failed: Vec<&str> = thread::scope(|scope| {
        let run = |(&(name, scenario), number): (&(&'static str, Scenario), usize)| {
            let job = prometheus.job(name, number);
            (name, scope.spawn(move || scenario(&job)))
        };
        let running: Vec<_> = scenarios.iter().zip(first..).map(run).collect();
        running
            .into_iter()
            .filter_map(|(name, scenario)| scenario.join().is_err().then_some(name))
            .collect()
    });
    assert_eq!(failed, [""; 0]);

    Some(prometheus)
}

#[test]
fn churn_raises_no_alert() {
    let scenarios: [(&str, Scenario); 2] = [("quorum", churn::under_a_quorum), ("defaults", churn::with_defaults)];
    let Some(prometheus) = run(50, &scenarios) else { return };
    dashboard_has_data(&prometheus, "quorum", |query| !query.contains("ALERTS"));
}

#[test]
fn each_alert_fires_in_its_fault_and_clears() {
    let scenarios: [(&str, Scenario); 14] = [
        ("outage", faults::all_nodes_die),
        ("process-hub-token", faults::the_scraper_lacks_the_token),
        ("death", faults::one_node_dies),
        ("cookie", faults::a_node_has_another_cookie),
        ("minority", faults::a_minority_is_cut_off),
        ("split", faults::both_sides_serve),
        ("label", faults::no_node_has_a_label),
        ("bugs", faults::a_program_has_bugs),
        ("store-gone", faults::the_store_is_gone),
        ("store-locked", faults::the_store_refuses_writes),
        ("record", faults::a_record_is_damaged),
        ("certificate", faults::a_certificate_runs_out),
        ("resources", faults::disk_and_descriptors_run_out),
        ("throttle", faults::a_node_is_throttled),
    ];
    let Some(prometheus) = run(1, &scenarios) else { return };
    dashboard_has_data(&prometheus, "death", |query| query.contains("ALERTS"));

    let groups = prometheus.get("rules", &[]);
    let rules = items(&groups["groups"]).iter().flat_map(|group| items(&group["rules"]));
    let names: BTreeSet<String> = rules
        .inspect(|rule| assert_eq!(rule["health"], "ok", "{rule}"))
        .map(|rule| rule["name"].as_str().unwrap().to_owned())
        .collect();
    assert_eq!(prometheus.provoked(), names, "each alert needs a fault");
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// Asserts that every dashboard query selected by `wanted` has returned a number at some time during the test.
fn dashboard_has_data(prometheus: &Prometheus, job: &str, wanted: fn(&String) -> bool) {
    let dashboard: Value = serde_json::from_str(DASHBOARD).unwrap();
    let targets = items(&dashboard["panels"]).iter().flat_map(|panel| items(&panel["targets"]));
    let panels = targets.map(|target| target["expr"].as_str().unwrap().to_owned());
    let variables = items(&dashboard["templating"]["list"]).iter().filter_map(|variable| {
        let call = variable["query"].as_str()?.strip_prefix("label_values(")?.strip_suffix(')')?;
        Some(call.rsplit_once(", ")?.0.to_owned())
    });
    let queries: Vec<String> = panels.chain(variables).filter(wanted).collect();

    let is_empty = |query: &&String| {
        let values = [("$job", job), ("$namespace", ""), ("$hub", ".*"), ("$node", ".*"), ("$__rate_interval", "1m")];
        let query = values
            .iter()
            .fold((*query).clone(), |query, (name, value)| query.replace(name, value));
        let series = prometheus.history(&query);
        let mut samples = series.iter().flat_map(|series| items(&series["values"]));
        !samples.any(|sample| sample[1].as_str().unwrap().parse().is_ok_and(f64::is_finite))
    };

    assert_eq!(Vec::from_iter(queries.iter().filter(is_empty)), [""; 0]);
    assert!(!queries.is_empty());
    eprintln!("{job}: {} queries of the dashboard return data", queries.len());
}
