//! Reports a node's metrics to the recorder of the `metrics` crate, once a second and on request.
//!
//! The help texts in `describe`, and its plain `Manual:` and `Section:` comments, generate rows of
//! `docs/reference/metrics.md`. After a change, run `UPDATE_GOLDEN=1 cargo test-all --test guide reference`.

use std::collections::HashMap;
use std::time::{Duration, SystemTime};

use metrics::{Key, Label, Level, Metadata, Unit, with_recorder};
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::status::MemberState;
use process_hub_core::{Hub, Time};

use crate::event_loop::Driver;
use crate::event_loop::disk::saving::SaveStats;
use crate::observe::stats::METRICS;
use crate::observe::timing::label;

const REPORT_PERIOD: Duration = Duration::from_secs(1);
const METADATA: Metadata<'_> = Metadata::new(module_path!(), Level::INFO, Some(module_path!()));

/// The metrics that were last reported. Needed to turn totals into increments, and to zero the gauges that disappear.
#[derive(Default)]
pub(crate) struct Meter {
    next_report_at: Time,
    reported_counters: HashMap<Key, u64>,
    /// The reported gauges, each with whether the current round has set it.
    reported_gauges: HashMap<Key, bool>,
}

/// Reports metrics under the labels of one node, or of one of its hubs.
struct MetricScope<'a> {
    meter: &'a mut Meter,
    labels: Vec<Label>,
}

impl MetricScope<'_> {
    fn key(&self, name: &'static str, more: Option<(&'static str, &str)>) -> Key {
        let more = more.map(|(key, value)| label(key, value));
        Key::from_parts(name, self.labels.iter().cloned().chain(more).collect::<Vec<_>>())
    }

    fn set_gauge(&mut self, name: &'static str, value: f64) {
        self.set_labelled_gauge(name, None, value);
    }

    #[expect(clippy::cast_precision_loss, reason = "nothing here has 53 bits")]
    fn set_count_gauge(&mut self, name: &'static str, more: Option<(&'static str, &str)>, value: usize) {
        self.set_labelled_gauge(name, more, value as f64);
    }

    fn set_labelled_gauge(&mut self, name: &'static str, more: Option<(&'static str, &str)>, value: f64) {
        let key = self.key(name, more);
        with_recorder(|recorder| recorder.register_gauge(&key, &METADATA).set(value));
        self.meter.reported_gauges.insert(key, true);
    }

    fn count(&mut self, name: &'static str, more: Option<(&'static str, &str)>, total: u64) {
        let key = self.key(name, more);
        let reported = self.meter.reported_counters.entry(key.clone()).or_default();
        let increase = total.saturating_sub(std::mem::replace(reported, total));
        with_recorder(|recorder| recorder.register_counter(&key, &METADATA).increment(increase));
    }
}

impl Meter {
    pub(crate) fn new() -> Self {
        describe();
        Self::default()
    }

    fn scope(&mut self, node: &NodeId, hub: Option<&HubId>) -> MetricScope<'_> {
        let node = label("node", node.as_str());
        let hub = hub.map(|hub| label("hub", hub.as_str()));
        MetricScope { meter: self, labels: [node].into_iter().chain(hub).collect() }
    }

    /// Zeroes the gauges that this round did not set, such as the instance count of a node that has left.
    fn end_round(&mut self) {
        self.reported_gauges.retain(|key, reported| {
            if !std::mem::take(reported) {
                with_recorder(|recorder| recorder.register_gauge(key, &METADATA).set(0.0));
                return false;
            }
            true
        });
    }
}

impl Driver {
    /// Reports all metrics, at most once per [`REPORT_PERIOD`].
    pub(crate) fn measure_if_due(&mut self, now: Time) {
        if now >= self.meter.next_report_at {
            self.meter.next_report_at = now + REPORT_PERIOD;
            self.measure();
        }
    }

    /// Reports all metrics now.
    pub(crate) fn measure(&mut self) {
        let mut meter = std::mem::take(&mut self.meter);
        let me = &self.shared.member.node;
        let mut scope = meter.scope(me, None);

        let members = self.node.members();
        for (state, label) in [
            (MemberState::Up, "up"),
            (MemberState::Suspect, "suspect"),
            (MemberState::Down, "down"),
            (MemberState::Left, "left"),
        ] {
            let count = members.iter().filter(|info| info.state == state).count();
            scope.set_count_gauge("process_hub_members", Some(("state", label)), count);
        }

        scope.set_count_gauge("process_hub_links", None, self.links.count());
        scope.set_count_gauge("process_hub_link_queue_bytes", None, self.links.queued_bytes());
        let commands = &self.shared.commands;
        scope.set_count_gauge("process_hub_queued_requests", None, commands.max_capacity() - commands.capacity());

        let counted = self.shared.stats.snapshot();
        for ((name, total), (metric, _)) in counted.iter().zip(METRICS) {
            match name {
                // Skip this counter here: it is reported per hub.
                "children_started" => {}
                // These are gauges, not counters.
                "timeout_factor" => scope.set_gauge("process_hub_timeout_factor", to_f64(total)),
                "longest_turn_us" => scope.set_gauge("process_hub_longest_turn_seconds", to_f64(total) / 1e6),
                _ => scope.count(metric, None, total),
            }
        }

        self.measure_condition(&mut scope);
        for hub in self.node.hubs() {
            let id = &hub.config().id;
            let mut scope = meter.scope(me, Some(id));
            self.measure_hub(&mut scope, hub);
            if let Some(saves) = self.saver.as_ref().and_then(|saver| saver.stats(id, self.now())) {
                measure_saves(&mut scope, &saves);
            }
        }

        meter.end_round();
        self.meter = meter;
    }

    fn measure_condition(&self, scope: &mut MetricScope<'_>) {
        scope.set_labelled_gauge("process_hub_build_info", Some(("version", env!("CARGO_PKG_VERSION"))), 1.0);
        scope.count("process_hub_stalls_total", None, self.journal.stalls.count);
        scope.count("process_hub_stalled_seconds_total", None, self.journal.stalls.total.as_secs());

        // A node without a certificate reports NaN below. That raises no alert, because comparisons with NaN are false.
        let seconds = |at: SystemTime| at.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs_f64();
        let validity = self.dialler.certificate_validity();
        let [start, end] = validity.map_or([f64::NAN; 2], |valid| [valid.start, valid.end].map(seconds));
        scope.set_gauge("process_hub_certificate_expiry_timestamp_seconds", end);
        scope.set_gauge("process_hub_certificate_lifetime_seconds", end - start);
    }

    fn measure_hub(&self, scope: &mut MetricScope<'_>, hub: &Hub) {
        scope.set_gauge("process_hub_locked", f64::from(u8::from(hub.is_locked())));
        let shared = self.children.hub(&hub.config().id);
        let is_ready = shared.is_some_and(|shared| shared.readiness().is_ok());
        scope.set_gauge("process_hub_ready", f64::from(u8::from(is_ready)));

        let is_paused = shared.is_some_and(|shared| shared.operator().steering().paused);
        scope.set_gauge("process_hub_paused", f64::from(u8::from(is_paused)));
        scope.set_gauge("process_hub_protocol", f64::from(hub.protocol()));
        scope.set_count_gauge("process_hub_down_children", None, self.journal.down_children(&hub.config().id).0);

        let margin = hub.margin();
        // The margin is how many more nodes may fail before the quorum is lost. A hub that uses no quorum reports NaN,
        // because zero would raise an alert and NaN does not.
        let spare = margin.as_ref().and_then(|margin| i32::try_from(margin.spare()).ok());
        scope.set_gauge("process_hub_quorum_margin", spare.map_or(f64::NAN, f64::from));
        scope.set_count_gauge("process_hub_quorum_absent_nodes", None, margin.map_or(0, |margin| margin.absent.len()));
        scope.set_count_gauge("process_hub_nodes", None, hub.view().len());
        scope.set_count_gauge("process_hub_declared_children", None, hub.registry().len());

        let all = hub.local_len();
        let starting = hub.starting_len();
        for (state, count) in
            [("running", all.saturating_sub(starting)), ("starting", starting), ("waiting", hub.held_len())]
        {
            scope.set_count_gauge("process_hub_children", Some(("state", state)), count);
        }

        let mut instances = std::collections::BTreeMap::<&str, usize>::new();
        for (node, count) in hub.registry().instances() {
            *instances.entry(node.as_str()).or_default() += count;
        }

        for (node, count) in instances {
            scope.set_count_gauge("process_hub_instances", Some(("on", node)), count);
        }
        scope.set_count_gauge("process_hub_moving_children", None, hub.migrations());

        let open = hub.open_requests() + self.shortcuts.open_calls(&hub.config().id);
        scope.set_count_gauge("process_hub_open_requests", None, open);
        let (bytes, messages) = hub.waiting();
        scope.set_count_gauge("process_hub_unacknowledged_bytes", None, bytes);
        scope.set_count_gauge("process_hub_waiting_messages", None, messages);

        #[cfg(feature = "streams")]
        if let Some((subscribers, gaps)) = shared.map(|shared| shared.shared().streams.counts()) {
            scope.set_count_gauge("process_hub_subscribers", None, subscribers);
            scope.count("process_hub_subscription_gaps_total", None, gaps);
        }

        let counts = self.journal.counts(&hub.config().id);
        scope.count("process_hub_starts_total", None, counts.started);
        scope.count("process_hub_start_failures_total", None, counts.failed_starts);
        scope.count("process_hub_child_failures_total", None, counts.failed);
        scope.count("process_hub_restarts_total", None, counts.restarted);
        scope.count("process_hub_locks_total", None, counts.quorum_losses);
        scope.count("process_hub_lost_states_total", None, counts.lost_states);
        scope.count("process_hub_duplicates_total", None, counts.duplicates);

        let into = Some(("direction", "in"));
        let out = Some(("direction", "out"));
        scope.count("process_hub_moves_total", into, counts.moved_in);
        scope.count("process_hub_moves_total", out, counts.moved_out);
        scope.count("process_hub_handover_bytes_total", into, counts.bytes_in);
        scope.count("process_hub_handover_bytes_total", out, counts.bytes_out);
    }
}

fn measure_saves(scope: &mut MetricScope<'_>, saves: &SaveStats) {
    scope.set_gauge("process_hub_last_save_timestamp_seconds", to_f64(saves.last_ms) / 1e3);
    scope.set_gauge("process_hub_last_save_duration_seconds", saves.last_duration.as_secs_f64());
    scope.set_gauge("process_hub_unsaved_seconds", saves.unsaved_for.as_secs_f64());
    scope.count("process_hub_save_failures_total", None, saves.failures);
}

#[expect(clippy::cast_precision_loss, reason = "nothing here has 53 bits")]
fn to_f64(value: u64) -> f64 {
    value as f64
}

/// Registers the unit and help text of each metric. The manual shows the help text, and then the `Manual:` comment.
fn describe() {
    let gauges = [
        // Section: Links
        // Manual: `state` is `up`, `suspect`, `down` or `left`
        ("process_hub_members", Unit::Count, "Nodes of the cluster that this node knows of, by state"),
        ("process_hub_links", Unit::Count, "Open links to other nodes"),
        ("process_hub_link_queue_bytes", Unit::Bytes, "Bytes queued on all links, estimated"),
        // Section: The node itself
        // Manual: Beyond 1,024, callers wait
        (
            "process_hub_queued_requests",
            Unit::Count,
            "Requests of callers on this node that it has yet to look at",
        ),
        // Manual: 1 when calm, up to 8 when [busy](../strategies/membership.md#busy-machines)
        (
            "process_hub_timeout_factor",
            Unit::Count,
            "How many times longer than usual this node waits for others, being busy",
        ),
        (
            "process_hub_longest_turn_seconds",
            Unit::Seconds,
            "The longest time in which the node did not get to its timers",
        ),
        // Manual: The label is `version`
        ("process_hub_build_info", Unit::Count, "Always 1; the label has the version of ProcessHub"),
        // Manual: NaN without TLS
        (
            "process_hub_certificate_expiry_timestamp_seconds",
            Unit::Seconds,
            "When the certificate expires, since 1970",
        ),
        (
            "process_hub_certificate_lifetime_seconds",
            Unit::Seconds,
            "For how long the certificate is valid in all",
        ),
        // Section: Hubs
        // Manual: See [readiness](../operate/running.md#readiness-and-health-checks)
        ("process_hub_ready", Unit::Count, "1 while this node is ready in the hub, else 0"),
        ("process_hub_paused", Unit::Count, "1 while an operator has paused rebalancing, else 0"),
        ("process_hub_protocol", Unit::Count, "The protocol version that the hub uses"),
        (
            "process_hub_down_children",
            Unit::Count,
            "Declared children that have run nowhere for about ten seconds",
        ),
        ("process_hub_locked", Unit::Count, "1 while the hub has no quorum on this node, else 0"),
        // Manual: NaN if no quorum counts nodes
        (
            "process_hub_quorum_margin",
            Unit::Count,
            "How many more nodes may fail before the hub loses its quorum",
        ),
        (
            "process_hub_quorum_absent_nodes",
            Unit::Count,
            "Nodes that count in the quorum's size and are not connected",
        ),
        ("process_hub_nodes", Unit::Count, "Nodes of the hub, as this node sees it"),
        ("process_hub_declared_children", Unit::Count, "Children that should run somewhere in the hub"),
        // Manual: `state` is `running`, `starting`, or `waiting` to retry
        ("process_hub_children", Unit::Count, "Children of this node, by state"),
        // Manual: The label `on` names the node. Starting and stopping instances count too
        ("process_hub_instances", Unit::Count, "Instances on each node of the hub, as this node knows"),
        (
            "process_hub_moving_children",
            Unit::Count,
            "Moves of children that are under way here or wait to be",
        ),
        (
            "process_hub_open_requests",
            Unit::Count,
            "Requests and calls of callers on this node without an answer yet",
        ),
        (
            "process_hub_unacknowledged_bytes",
            Unit::Bytes,
            "Of all nodes, the most that one has yet to acknowledge",
        ),
        (
            "process_hub_waiting_messages",
            Unit::Count,
            "Of all children, the most messages that wait for one to come up",
        ),
        // Manual: See [subscriptions](../children/subscriptions.md)
        ("process_hub_subscribers", Unit::Count, "Open subscriptions of this node's tasks and children"),
        // Manual: Unchanged hubs are not saved
        ("process_hub_last_save_timestamp_seconds", Unit::Seconds, "When the hub was saved last, since 1970"),
        ("process_hub_last_save_duration_seconds", Unit::Seconds, "How long it took to save the hub"),
        (
            "process_hub_unsaved_seconds",
            Unit::Seconds,
            "For how long a change of the hub has waited to be saved",
        ),
    ];

    let counters = [
        ("process_hub_starts_total", "Instances that came up on this node"),
        ("process_hub_start_failures_total", "Instances that did not come up on this node"),
        ("process_hub_child_failures_total", "Instances that ended by an error or a panic"),
        ("process_hub_restarts_total", "Instances that came up after the one before them had ended by itself"),
        ("process_hub_locks_total", "Times that the hub has lost its quorum on this node"),
        // Manual: See [locked hubs](rare-children.md#while-a-hub-is-locked)
        ("process_hub_lost_states_total", "States of children with handover that this node has had to drop"),
        // Manual: Counted when the instances meet; replicas do not count
        (
            "process_hub_duplicates_total",
            "Instances that ended here because their child served on another node too",
        ),
        // Section: The node itself
        ("process_hub_stalls_total", "Times that this node has stood still for a second or more"),
        // Manual: `process_hub_stalls_total` counts the stalls
        ("process_hub_stalled_seconds_total", "The length of all these stalls"),
        // Section: Hubs
        // Manual: `direction` is `in` or `out`
        ("process_hub_moves_total", "Children that came to this node from others, and went to others"),
        // Manual: In bytes, by `direction`
        ("process_hub_handover_bytes_total", "States that children here were given, and gave"),
        ("process_hub_subscription_gaps_total", "Gaps that the subscriptions of this node have had"),
        ("process_hub_save_failures_total", "Attempts to save the hub that failed"),
        // Manual: `error` is `not_found`, `overloaded`, `too_large`, `timeout`, `gone`, `failed`, `locked`, `codec` or
        //   `closed`
        ("process_hub_call_failures_total", "Calls that had no reply, by kind and error"),
    ];

    let histograms = [
        // Manual: `kind` is empty if unknown. For a durable kind, each attempt counts
        ("process_hub_call_duration_seconds", "How long calls from this node took, by kind"),
        ("process_hub_handover_pause_seconds", "How long children here stood still to hand over their state"),
        ("process_hub_redistribution_duration_seconds", "How long children moved after a change of the nodes"),
    ];

    with_recorder(|recorder| {
        for (name, unit, help) in gauges {
            recorder.describe_gauge(name.into(), Some(unit), help.into());
        }
        for (name, help) in counters.iter().chain(METRICS) {
            recorder.describe_counter((*name).into(), None, (*help).into());
        }

        for (name, help) in histograms {
            recorder.describe_histogram(name.into(), Some(Unit::Seconds), help.into());
        }
    });
}
