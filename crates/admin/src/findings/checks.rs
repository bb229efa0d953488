//! The checks of the cluster and its nodes. They do no I/O.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use process_hub_core::status::MemberState;

use super::Level::{Error, Note, Warning};
use super::{Finding, Findings, ScopedFindings, Silence, hub_checks, list};
use crate::shared::api::checkup::{CertificateRow, CheckupRow, Report};
use crate::shared::is_loopback;

const HOUR_MS: u64 = 3_600_000;
/// How long before a certificate expires the doctor warns about it: two weeks, or a quarter of the certificate's
/// validity if that is shorter.
const EXPIRY_WARNING_MS: u64 = 14 * 24 * HOUR_MS;
/// The largest difference between two nodes' clocks that causes no warning. A larger difference means that the clocks
/// are not being synchronized at all.
const MAX_SKEW_MS: i128 = 5_000;
/// A busy node multiplies its timeouts by a factor; above this value, the doctor reports the node as overloaded. A
/// factor of 2 is normal, because even an occasional delay doubles the timeouts for a second.
const MAX_TIMEOUT_FACTOR: u64 = 2;

/// Checks the nodes that have answered. `without_admin` names the members that have no admin service.
#[must_use]
pub fn check(nodes: &[Report], silent: &[Silence], without_admin: &[String]) -> Vec<Finding> {
    let mut findings = Findings::default();
    let cluster = &mut findings.about(None, None);
    for Silence { name, problem, remedy } in silent {
        // Finding `no_answer` (error): if a node or an address was asked for its report in vain
        cluster.add(Error, "no_answer", format!("{name} was not checked: {problem}"), remedy);
    }

    check_coverage(nodes, silent, without_admin, cluster);
    check_identities(nodes, cluster);
    check_versions(nodes, cluster);
    check_clocks(nodes, cluster);
    check_options(nodes, &mut findings);

    for node in nodes {
        let name = Some(node.health.node.as_str());
        let about = &mut findings.about(None, name);
        check_members(node, about);
        check_security(&node.checkup, about);
        check_process(node, &node.checkup, about);

        if node.health.hubs.is_empty() {
            let remedy = "stop or restart a node that has left its hubs; in a program, start them before the admin API";
            // Finding `no_hub` (warning): while a node is in no hub
            about.add(Warning, "no_hub", "the node is in no hub, so it serves nothing", remedy);
        }

        for hub in &node.hubs {
            hub_checks::check(nodes, node, hub, &mut findings.about(Some(&hub.row.name), name));
        }
    }

    findings.sorted()
}

fn check_coverage(nodes: &[Report], silent: &[Silence], without_admin: &[String], about: &mut ScopedFindings<'_>) {
    let up = nodes
        .iter()
        .flat_map(|node| &node.members)
        .filter(|member| member.state == MemberState::Up);
    let up = up.filter(|member| silent.iter().all(|it| it.name != member.name));
    let unasked = up
        .map(|member| &member.name)
        .filter(|name| nodes.iter().all(|node| node.health.node != **name));
    let (embedded, unchecked): (BTreeSet<_>, BTreeSet<_>) = unasked.partition(|name| without_admin.contains(name));
    if !embedded.is_empty() {
        let (have, were) = if embedded.len() == 1 { ("has", "was") } else { ("have", "were") };
        // Finding `no_admin_service` (note): if a member has no admin service, and was not checked
        about.add(
            Note,
            "no_admin_service",
            format!("{} {have} no admin service, and {were} not checked", list(embedded)),
            "none is needed for a node inside another program: watch that program's log",
        );
    }

    if !unchecked.is_empty() {
        // Nodes can ask each other only through a hub that they share.
        let shares_hub = nodes
            .iter()
            .flat_map(|node| &node.hubs)
            .flat_map(|hub| &hub.row.nodes)
            .any(|name| unchecked.contains(&name));

        // Finding `unchecked` (warning or note): if a member that is up was not asked; a note if the member shares no
        //   hub with the checked nodes
        about.add(
            if shares_hub { Warning } else { Note },
            "unchecked",
            format!("the stores, certificates, disks and flags of {} were not checked", list(unchecked)),
            "name their admin APIs: process-hub doctor ADDRESS...; or add --all if they have the same port",
        );
    }
}

/// Groups the names of the nodes by the key that `by` returns. Nodes without a key are left out.
fn grouped<'a>(nodes: &'a [Report], by: impl Fn(&'a Report) -> Option<&'a str>) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for (key, node) in nodes.iter().filter_map(|node| Some((by(node)?, node))) {
        groups.entry(key).or_default().push(node.health.node.as_str());
    }
    groups
}

fn describe(groups: &BTreeMap<&str, Vec<&str>>) -> String {
    Vec::from_iter(groups.iter().map(|(key, names)| format!("{key} on {}", list(names)))).join("; ")
}

fn check_identities(nodes: &[Report], about: &mut ScopedFindings<'_>) {
    let clusters = grouped(nodes, |node| Some(&node.health.cluster));
    if clusters.len() > 1 {
        let message = format!("the nodes have different cluster names: {}", describe(&clusters));
        // Finding `other_cluster` (error): if the nodes have different cluster names
        about.add(Error, "other_cluster", message, "give all the same --cluster, or check each cluster by itself");
    }

    for (name, all) in grouped(nodes, |node| Some(&node.health.node))
        .into_iter()
        .filter(|(_, all)| all.len() > 1)
    {
        // Finding `same_name` (error): if several processes have one node name
        about.add(
            Error,
            "same_name",
            format!("{} processes have the name {name}", all.len()),
            "give each its own --name",
        );
    }
}

fn check_versions(nodes: &[Report], about: &mut ScopedFindings<'_>) {
    let versions = grouped(nodes, |node| Some(&node.checkup.version));
    if versions.len() > 1 {
        let message = format!("the nodes run different versions: {}", describe(&versions));
        let checkups = || nodes.iter().map(|node| &node.checkup);
        let protocols: BTreeSet<u16> = checkups().map(|it| it.protocol).collect();
        let has_durables = checkups().flat_map(|it| it.hubs.values()).any(|hub| hub.shards > 0);

        // The reports do not show whether the store already holds records of the newer protocol.
        let remedy = if protocols.len() > 1 && has_durables {
            "finish the upgrade node by node. Go back only if there was no time when all nodes spoke the newer \
             protocol: after such a time, older nodes cannot load some durable children"
        } else {
            "finish the upgrade, or go back, node by node"
        };

        // Finding `mixed_versions` (warning): while the nodes run different versions
        about.add(Warning, "mixed_versions", message, remedy);
    }

    let Some(highest) = nodes.iter().map(|node| node.checkup.protocol).max() else { return };
    let members = nodes.iter().flat_map(|node| &node.members);
    let older: BTreeSet<&String> = members
        .filter(|member| member.protocol.is_some_and(|it| it < highest))
        .map(|member| &member.name)
        .collect();
    if !older.is_empty() {
        // Finding `old_protocol` (note): while a member's older protocol keeps newer features off
        about.add(
            Note,
            "old_protocol",
            format!("the features of protocol {highest} are off, for the sake of {}", list(older)),
            "once you rule out going back, upgrade them and drop --max-protocol",
        );
    }
}

/// Compares each option among the nodes that report it. A node reports no options for a kind that it lacks.
fn check_options(nodes: &[Report], findings: &mut Findings) {
    let hubs = nodes.iter().flat_map(|node| &node.checkup.hubs);
    for (hub, name) in BTreeSet::from_iter(hubs.flat_map(|(hub, own)| own.options.keys().map(move |it| (hub, it)))) {
        let values = grouped(nodes, |node| node.checkup.hubs.get(hub)?.options.get(name).map(String::as_str));
        if values.len() > 1 {
            let (level, check, remedy) = match name.as_str() {
                // Finding `kinds_differ` (note): if the nodes of a hub have different kinds
                "kinds" => (Note, "kinds_differ", "let ordinary children require a label of the nodes with their kind"),
                // Finding `options_differ` (warning): if the nodes of a hub differ in a builder option or in
                //   `barrier_timeout`
                _ => (Warning, "options_differ", "give all nodes the same value"),
            };
            let message = format!("the nodes differ in {name}: {}", describe(&values));
            findings.about(Some(hub), None).add(level, check, message, remedy);
        }
    }
}

fn check_clocks(nodes: &[Report], about: &mut ScopedFindings<'_>) {
    let bounds = || {
        nodes
            .iter()
            .filter_map(|node| Some((node.ahead_ms?.map(i128::from), &node.health.node)))
    };
    let ahead = bounds().map(|([least, _], name)| (least, name)).max();
    let behind = bounds().map(|([_, most], name)| (most, name)).min();
    if let Some(((least, ahead), (most, behind))) = ahead.zip(behind)
        && least - most > MAX_SKEW_MS
    {
        // Finding `clocks_differ` (warning): while two nodes' clocks are over 5 s apart
        about.add(
            Warning,
            "clocks_differ",
            format!("the clock of {ahead} is {} s ahead of that of {behind}", (least - most) / 1_000),
            "synchronize the clocks: alarms and certificates depend on them",
        );
    }
}

fn check_members(node: &Report, about: &mut ScopedFindings<'_>) {
    let with = |state| {
        let members = node.members.iter().filter(|member| member.state == state);
        Vec::from_iter(members.map(|member| &member.name))
    };

    let down = with(MemberState::Down);
    let suspect = with(MemberState::Suspect);
    if !down.is_empty() {
        let message = format!("nodes are down: {}", list(&down));
        let remedy = "restart or reconnect them; remove one that is gone for good with `process-hub forget NAME`";
        // Finding `node_down` (error): while a member is down
        about.concerning(&down).add(Error, "node_down", message, remedy);
    }

    if !suspect.is_empty() {
        let message = format!("nodes do not answer probes: {}", list(&suspect));
        let remedy = "look for stalls in their logs; if nodes must stall, raise `suspicion`";
        // Finding `node_suspect` (warning): while a member does not answer probes
        about.concerning(&suspect).add(Warning, "node_suspect", message, remedy);
    }
}

fn check_security(checkup: &CheckupRow, about: &mut ScopedFindings<'_>) {
    const RENEW_REMEDY: &str =
        "write a new one into the node's --tls directory (`process-hub certificate`); no restart is needed";

    let is_reachable = checkup.listen.parse::<SocketAddr>().is_ok_and(|listen| !is_loopback(&listen));
    match checkup.certificate {
        Some(CertificateRow { from_ms, until_ms }) => match until_ms.checked_sub(checkup.clock_ms) {
            None => {
                let message = "the certificate has expired, so a link that breaks stays down";
                // Finding `certificate_expired` (error): once a node's certificate has expired
                about.add(Error, "certificate_expired", message, RENEW_REMEDY);
            }
            Some(left) if left < EXPIRY_WARNING_MS.min(until_ms.saturating_sub(from_ms) / 4) => {
                let message = format!("the certificate expires in {} hours", left / HOUR_MS);
                // Finding `certificate_expiring` (warning): in a certificate's last two weeks, or in the last quarter
                //   of its validity if that is shorter
                about.add(Warning, "certificate_expiring", message, RENEW_REMEDY);
            }
            Some(_) => {}
        },
        // Finding `weak_cookie` (warning): if a node listens beyond loopback without TLS, and the cookie is short
        None if is_reachable && checkup.weak_cookie => about.add(
            Warning,
            "weak_cookie",
            "links have no TLS and the cookie is short, so others on the network can guess the cookie and join",
            "change to a cookie of 32 random bytes",
        ),
        // Finding `plaintext` (note): if a node listens beyond loopback without TLS, and the cookie is not short
        None if is_reachable => about.add(
            Note,
            "plaintext",
            "links have no TLS, so others on the network can read and change them",
            "give all nodes --tls, unless the network itself is encrypted",
        ),
        None => {}
    }

    if checkup.previous_cookie {
        // Finding `previous_cookie` (warning): while the previous cookie still admits nodes
        about.add(
            Warning,
            "previous_cookie",
            "the previous cookie still admits nodes",
            "once all nodes have the new one, remove the second line of the cookie file, and restart node by node",
        );
    }
}

fn check_process(node: &Report, checkup: &CheckupRow, about: &mut ScopedFindings<'_>) {
    if !checkup.joins && node.members.iter().any(|member| member.name != node.health.node) {
        // Finding `no_join` (warning): if a node knows other members, but has no address to join
        about.add(
            Warning,
            "no_join",
            "the node has no address to join: after a restart it may begin a cluster of its own",
            "give it --join with the addresses of other nodes",
        );
    }

    // A member that is down has a finding of its own.
    let is_alone = node
        .members
        .iter()
        .all(|it| it.name == node.health.node || it.state == MemberState::Left);
    if let Some(addr) = checkup.silent_address.as_ref()
        && is_alone
    {
        // Finding `silent_address` (warning): while a node is alone, and an address accepts its connections but sends
        //   nothing
        about.add(
            Warning,
            "silent_address",
            format!("the node is alone, but {addr} accepts connections and sends nothing: a cluster may run there"),
            "check the node or proxy at that address, and that all nodes or none have --tls",
        );
    } else if node.members.len() == 1 && !checkup.join_addresses.is_empty() {
        // Finding `alone` (note): if a node has an address to join, and has met no other node
        about.add(
            Note,
            "alone",
            format!("the node has found no other node at {}", list(&checkup.join_addresses)),
            "if a cluster runs, this node is outside it: make --join name the --listen address of a member",
        );
    }

    if checkup.timeout_factor > MAX_TIMEOUT_FACTOR {
        let message = format!("the node is so busy that it notices failures {} times later", checkup.timeout_factor);
        // Finding `overloaded` (warning): while a busy node stretches its timeouts by a factor above 2
        about.add(Warning, "overloaded", message, "give it more processor time, or fewer children");
    }

    if checkup.stalls > 0 {
        // Finding `stalls` (note): if a node has stalled since its start
        about.add(
            Note,
            "stalls",
            format!(
                "stalls since the node started: {}, the longest of {} ms",
                checkup.stalls, checkup.longest_stall_ms
            ),
            "look for CPU limits, swapping and paused machines; under a quorum, keep `pause_bound` above the longest",
        );
    }

    if checkup.blocked_children > 0 {
        // Finding `blocked_children` (warning): if an instance has blocked its thread beyond `stop_timeout`
        about.add(
            Warning,
            "blocked_children",
            format!("instances that blocked their thread beyond `stop_timeout`: {}", checkup.blocked_children),
            "the log names them: unless the machine was overloaded, move their blocking work to a thread of its own",
        );
    }
}
