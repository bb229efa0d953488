//! `process-hub doctor`: collects the reports of a cluster's nodes, and prints the findings. It changes nothing.

use std::collections::BTreeMap;
use std::net::ToSocketAddrs;
use std::thread;
use std::time::SystemTime;

use process_hub_admin::__private::{Finding, Level, Silence, check, list};
use serde_json::json;
use ureq::http::Uri;

use super::http::{Client, encode_segment};
use super::print_json;
use crate::api::HubRow;
use crate::api::checkup::{CheckupRow, HubReport, Report, Reports};
use crate::args::DoctorArgs;
use crate::failure::{Failure, Outcome};
use crate::output::line;

/// How many nodes are asked at once.
const MAX_CONCURRENT_REQUESTS: usize = 32;

/// The addresses that have not answered.
type Failures = Vec<(String, Failure)>;

pub(crate) fn doctor(args: &DoctorArgs) -> Outcome {
    let first = Client::from_args(&args.client)?;
    let others = args.others.iter().map(|address| first.for_peer(address));
    let named = std::iter::once(Ok(first.clone())).chain(others).collect::<Outcome<Vec<_>>>()?;
    let mut nodes = Vec::new();
    let mut failures = Vec::new();
    fetch_all_reports(&named, &mut nodes, &mut failures);

    if nodes.is_empty() {
        return Err(failures.swap_remove(0).1);
    }

    let alive = named
        .iter()
        .find(|client| failures.iter().all(|(address, _)| address != client.base_url()));
    let (mut silent, without_admin) = add_peer_reports(alive.unwrap_or(&first), &mut nodes)?;
    if args.all {
        fetch_all_reports(
            &unanswered_member_clients(&first, &nodes, &without_admin, &mut failures),
            &mut nodes,
            &mut failures,
        );
    }

    nodes.sort_by(|a, b| (&a.health.node, &a.health.boot).cmp(&(&b.health.node, &b.health.boot)));
    nodes.dedup_by(|a, b| (&a.health.node, &a.health.boot) == (&b.health.node, &b.health.boot));
    let asked: Vec<&str> = nodes.iter().map(|node| node.health.node.as_str()).collect();
    silent.retain(|name| !asked.contains(&name.as_str()));

    let unanswered = failures.into_iter().map(|(name, failure)| {
        let remedy = failure
            .remedy()
            .unwrap_or("name the node's admin API: process-hub doctor HOST:PORT")
            .to_owned();
        Silence { name, problem: failure.message().to_owned(), remedy }
    });
    let silent = Vec::from_iter(unanswered.chain(silent.into_iter().map(Silence::of_member)));
    report(&asked, &check(&nodes, &silent, &without_admin), args.client.json)
}

/// Adds the reports that one node collects over its links. Returns the members that have not answered it, and
/// those without an admin service.
fn add_peer_reports(client: &Client, nodes: &mut Vec<Report>) -> Outcome<(Vec<String>, Vec<String>)> {
    let asked = SystemTime::now();
    let Reports { reports, silent, without_admin } = client.get("/v1/checkup/all")?;
    // Behind a load balancer, another node may have answered, whose clock only this request bounds.
    let collector = reports
        .first()
        .and_then(|first| nodes.iter().find(|node| node.health.node == first.health.node));
    let offset = collector.and_then(|node| node.ahead_ms);
    let offset = offset.or_else(|| Some(reports.first()?.checkup.ahead_ms(asked)));
    nodes.extend(reports.into_iter().map(|report| {
        let ahead_ms = report
            .ahead_ms
            .zip(offset)
            .map(|(own, by)| [0, 1].map(|at| own[at].saturating_add(by[at])));
        Report { ahead_ms, ..report }
    }));

    Ok((silent, without_admin))
}

fn fetch_all_reports(clients: &[Client], nodes: &mut Vec<Report>, failures: &mut Failures) {
    for clients in clients.chunks(MAX_CONCURRENT_REQUESTS) {
        thread::scope(|scope| {
            let asked: Vec<_> = clients
                .iter()
                .map(|client| (client, scope.spawn(|| fetch_report(client))))
                .collect();
            for (client, answer) in asked {
                match answer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)) {
                    Ok(node) => nodes.push(node),
                    Err(failure) => failures.push((client.base_url().to_owned(), failure)),
                }
            }
        });
    }
}

fn fetch_report(client: &Client) -> Outcome<Report> {
    let health = client.health()?;
    let asked = SystemTime::now();
    let checkup: CheckupRow = client.get("/v1/checkup")?;
    let ahead_ms = Some(checkup.ahead_ms(asked));
    let hub = |row: HubRow| {
        let path = format!("/v1/hubs/{}", encode_segment(&row.name));
        let settings = client.get(&format!("{path}/settings"))?;
        let steering = client.get(&format!("{path}/steering"))?;
        Ok(HubReport { row, settings, steering })
    };

    let hubs = client
        .get::<Vec<HubRow>>("/v1/hubs")?
        .into_iter()
        .map(hub)
        .collect::<Outcome<_>>()?;
    Ok(Report { health, members: client.get("/v1/members")?, hubs, checkup, ahead_ms })
}

/// Clients of the members that are up and have not answered yet. Members do not announce their admin addresses, so
/// this assumes that all use the scheme and port of `first`.
fn unanswered_member_clients(
    first: &Client,
    nodes: &[Report],
    without_admin: &[String],
    failures: &mut Failures,
) -> Vec<Client> {
    let known = nodes.iter().flat_map(|node| &node.checkup.addresses);
    let known = known.filter(|(name, _)| !without_admin.contains(name));
    let wanted: BTreeMap<_, _> = known
        .filter(|(name, _)| nodes.iter().all(|node| node.health.node != **name))
        .collect();
    let uri = first.base_url().parse::<Uri>().unwrap_or_default();
    let is_tls = uri.scheme_str() == Some("https");
    let port = uri.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
    let client = |address: &str| {
        let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
        if is_tls {
            return first.for_peer(&format!("https://{host}:{port}"));
        }

        // Resolve the host here: a node accepts any IP address, but a host name only with `--admin-host`.
        let found = format!("{host}:{port}")
            .to_socket_addrs()
            .ok()
            .and_then(|mut found| found.next());
        let found = found.ok_or_else(|| Failure::unreachable(format!("the host {host} cannot be looked up")))?;
        first.for_peer(&found.to_string())
    };

    let mut clients = Vec::new();
    for address in wanted.into_values() {
        match client(address) {
            Ok(client) => clients.push(client),
            Err(failure) => failures.push((address.clone(), failure)),
        }
    }

    clients
}

fn report(asked: &[&str], findings: &[Finding], is_json: bool) -> Outcome {
    let [errors, warnings, notes] = [Level::Error, Level::Warning, Level::Note]
        .map(|level| findings.iter().filter(|finding| finding.level == level).count());
    let is_well = errors + warnings == 0;
    if is_json {
        print_json(&json!({ "status": if is_well { "ok" } else { "error" }, "nodes": asked, "findings": findings }))?;
    } else {
        for Finding { level, check, hub, nodes, about, message, remedy, .. } in findings {
            let hub = hub.iter().map(|hub| format!("hub {hub}"));
            let mut place = Vec::from_iter(hub);
            if !about.is_empty() {
                place.push(format!("{}; reported by {}", list(about), list(nodes)));
            } else if !nodes.is_empty() {
                place.push(list(nodes));
            }

            let place = if place.is_empty() {
                String::new()
            } else {
                format!(" ({})", place.join("; "))
            };
            line(format_args!("{} {check}{place}: {message}", super::table::variant_name(level)));
            line(format_args!("  remedy: {remedy}"));
        }
        line(format_args!("checked {}; errors: {errors}, warnings: {warnings}, notes: {notes}", list(asked)));
    }

    if is_well {
        Ok(())
    } else {
        Err(Failure::failed("the cluster needs attention"))
    }
}
