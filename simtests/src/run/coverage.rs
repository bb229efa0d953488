//! The coverage of a run, and the coverage that a sweep must reach.

use process_hub_core::wire::VERSIONS;

use super::sweep::{Summary, oracles};
use super::{DecisionSource, Run};
use crate::oracles::{ORACLES_DESPITE_INSIDER, ORACLES_WITHOUT_IMPERSONATION};
use crate::plan::drill::DRILLS;
use crate::plan::presets::Profile;
use crate::plan::space::{Feature, Group, ROWS, Row};
use crate::plan::{Options, strategies};
use crate::world::act::Act;
use crate::world::inputs::VARIANTS;

/// The events that every feature must meet, by the names of their counters.
const EVENTS: [&str; 3] = ["healed_partition", "crash", "left"];

/// From so many seeds on, a sweep must cover the common cases, the rare ones, and all.
const SEEDS_FOR_COMMON: u64 = 600;
const SEEDS_FOR_RARE: u64 = 5_000;
const SEEDS_FOR_ALL: u64 = 50_000;

/// The counters which show that the features have had their effects.
const COMMON_COUNTERS: &str = "\
    crash restart restart_with_lower_boot request_metadata disconnect leave left leave_killed_midway \
    leave_while_searching leave_while_founding leave_while_awaiting_quorum congestion frame_dropped_by_congestion \
    tail_lost dial_refused dial_timeout dial_unanswered link_replaced link_drained stall_reported datagram \
    relayed_frame relayed_frame_late frame_corrupted timer_twice relayed_frame_twice relayed_frame_astray \
    rests_steered child_start_fails child_slow_start child_ends_in_error child_ends_content child_hangs_on_stop \
    codec_round_trip other_settings other_encoding other_types spec_unreadable \
    dial_rejected frame_of_other_encoding misdelivered \
    acknowledged_late hook_asks monitor_stopped monitor_failed monitor_moved monitor_lost \
    monitor_cancelled roll_out rolled_out told_late getters_race getters_race_after_stop getter_forwards \
    getter_started getter_found getter_other_kind getter_timed_out getter_failed \
    getter_cancelled shortcut_called shortcut_delivered shortcut_replied shortcut_answered shortcut_recalled \
    name_server_lost timed_cut timed_stall outage outage_ends_link_by_link trial_getters trial_lost_target \
    trial_operators trial_paused trial_relayed trial_restart_of_all trial_roll_out trial_shutdown move_announced \
    child_altered corruption_that_decodes reset_size restored saved second_hub other_wish setting_ordered \
    setting_meets_cut settings_adopted settings_switched state_given state_merged state_taken trial_lost_leader \
    trace_delivered move_handler_hangs outage_meets_join outage_meets_leave outage_meets_drain outage_meets_roll \
    outage_meets_lock bad_release outage_strikes_start outage_strikes_accept outage_strikes_begin_serving \
    state_kept_in_outage node_lacks_proof serving_fails serving_slow";
const RARE_COUNTERS: &str = "\
    leave_while_comparing leave_while_looking_up relayed_call_after_return child_defers_move state_write_stalled \
    backup_restored backup_with_state request_forget alter_handler_hangs call_fails child_altered_badly \
    child_hangs_on_start clock_ahead disk_failed mailbox_full reconfigured restored_by_and_by save_cut_short \
    save_failed save_not_put_in_place state_big state_hangs state_refused state_slow state_stale stayed_for_quorum \
    monitor_idle take_hangs take_slow take_refused trial_refused_newcomer trial_setting trial_shards \
    release_lacks_kinds release_has_other_type release_writes_new_type release_has_other_arguments release_fails serving_hangs";

/// The counters that only a build with two protocol versions reaches.
const VERSION_COUNTERS: &str =
    "release_rolled_forward release_rolled_back frame_of_previous_version getter_forwards_across_versions";

/// The checks that judge few runs, beside the rare steps of the proofs.
const RARE_CHECKS: &str = "CUT KEPT";

/// The branches that only a few seeds in a thousand reach.
const RAREST: &str = "MergeOfferedAgain RestoreRejoins RowBehindRumor";

/// Whether the report lists a feature. The other rows only say how long a run is, or what it leaves out.
fn is_reported(row: &Row) -> bool {
    use Feature::{Aim, Chain, Chart, Defaults, ManyChildren, ManyNodes, Relapse, TwoNodes};
    row.group != Group::Shape
        || [Aim, Chain, Chart, Defaults, ManyChildren, ManyNodes, Relapse, TwoNodes].contains(&row.feature)
}

fn reported_features() -> impl Iterator<Item = &'static str> {
    ROWS.iter()
        .filter(|row| is_reported(row))
        .map(|row| row.name)
        .chain(strategies::all().map(|(_, name)| name))
}

impl Run {
    /// Counts the event that an act is about to cause. A partition counts only if it has split the views.
    pub(super) fn count_event(&mut self, act: &Act) {
        let world = &self.world;
        let truth = &self.world.observer.truth;
        let is_split = |from: usize, to: usize| {
            let is_lost = world.member(to).is_some_and(|member| !truth.hosts[from].view.contains(&member));
            truth.is_cut(from, to) && is_lost && !truth.is_down_or_joining(from)
        };
        let event = match act {
            Act::Uncut { from, to } if is_split(*from, *to) => EVENTS[0],
            Act::Heal { core, .. } if core.iter().any(|from| core.iter().any(|to| is_split(*from, *to))) => EVENTS[0],
            Act::Crash { host, .. } if world.is_up(*host) => EVENTS[1],
            _ => return,
        };

        self.world.count(event);
    }

    /// The pairs of a feature and an event that the run has had. A request or a fault counts only if it has occurred.
    pub(super) fn meetings(&self) -> Vec<String> {
        let DecisionSource::Drawn(generator) = &self.source else { return Vec::new() };
        let counts = |row: &&Row| match (row.group, row.feature) {
            (Group::Request | Group::Fault, _) | (_, Feature::Aim | Feature::Relapse) => {
                generator.occurred.contains(row.name)
            }
            _ => is_reported(row) && generator.plan.point.has(row.feature),
        };

        let features = ROWS.iter().filter(counts).map(|row| row.name).chain(generator.plan.strategies);
        let events = || EVENTS.iter().filter(|event| self.world.counts.contains_key(*event));
        features
            .flat_map(|feature| events().map(move |event| format!("{feature}+{event}")))
            .collect()
    }
}

impl Summary {
    /// Two lines: in how many runs each feature met each event, and the pairs and checks below one run in a hundred.
    #[must_use]
    pub fn coverage(&self) -> String {
        let runs = |pair: &String| self.meetings.get(pair).copied().unwrap_or(0);
        let row = |feature| format!("{feature} {}", pairs(feature).map(|pair| runs(&pair).to_string()).join("/"));
        let rows: Vec<_> = reported_features().map(row).collect();
        let checks = oracles()
            .into_iter()
            .map(|check| (self.judged.get(check).copied().unwrap_or(0), check.to_owned()));
        let all = reported_features()
            .flat_map(pairs)
            .map(|pair| (runs(&pair), pair))
            .chain(checks);
        let thin: Vec<_> = all
            .filter(|(runs, _)| runs * 100 < self.runs)
            .map(|(runs, name)| format!("{name} {runs}"))
            .collect();
        let rows = rows.join(", ");
        let thin = if thin.is_empty() { "nothing".to_owned() } else { thin.join(", ") };
        format!("runs with a healed partition/a crash/a leave: {rows}\nin fewer than one run of a hundred: {thin}")
    }

    /// The gaps in the coverage that a sweep of this size must reach.
    pub(super) fn gaps(&self, options: &Options) -> Vec<String> {
        let words = |text: &'static str| text.split_whitespace().collect::<Vec<_>>();
        let is_narrowed = options.focus.is_some() || options.drill.is_some() || options.fixed_strategies().count() > 0;
        let is_whole = options.profile == Profile::Swarm && !is_narrowed;
        let mut names = match options.profile {
            _ if self.seeds < if is_whole { SEEDS_FOR_COMMON } else { SEEDS_FOR_COMMON / 3 } => return Vec::new(),
            _ if is_whole => [oracles(), words(COMMON_COUNTERS), VARIANTS.to_vec()].concat(),
            Profile::Insider => [&ORACLES_DESPITE_INSIDER[..], &ORACLES_WITHOUT_IMPERSONATION, &["forged"]].concat(),
            _ if is_narrowed => words("CALLS LOCAL STARTED"),
            Profile::Planned => words("MOVED SERVED COUNTED MAILBOX ORDERED WHOLE left rolled_out"),
            Profile::Crashes => words("MOVED COUNTED STOPPED SINGLE crash"),
            Profile::Calm => words("CALLS AGREE REST TWICE QUIET MEMORY"),
            Profile::Production => words("CALLS AGREE REST QUIET MEMORY healed_partition crash left"),
            _ => words("CALLS SINGLE TOKENS LOCKED HANDOVER healed_partition crash left"),
        };

        if is_whole && VERSIONS.len() > 1 {
            names.extend(words(VERSION_COUNTERS));
        }

        let is_sized = options.nodes.or(options.children).is_some() || options.seconds.is_some();
        let mut pairs: Vec<_> = reported_features().flat_map(pairs).filter(|_| is_whole && !is_sized).collect();
        if self.seeds < SEEDS_FOR_RARE {
            let rare = [words(RARE_CHECKS), crate::proofs::RARE_STEPS.map(|(step, _)| step).to_vec()].concat();
            names.retain(|name| !rare.contains(name));
        } else if is_whole {
            names.extend(
                self.branches
                    .keys()
                    .copied()
                    .chain(words(RARE_COUNTERS))
                    .chain(DRILLS.map(|drill| drill.1)),
            );
            names.retain(|name| self.seeds >= SEEDS_FOR_ALL || !words(RAREST).contains(name));
            pairs.extend(strategies::all_pairs());
        }

        names.retain(|name| {
            [&self.checked, &self.faults, &self.branches]
                .iter()
                .all(|it| it.get(name) < Some(&1))
        });
        pairs.retain(|pair| !self.meetings.contains_key(pair) && !self.pairs.contains_key(pair));
        names.into_iter().map(str::to_owned).chain(pairs).collect()
    }
}

fn pairs(feature: &str) -> [String; 3] {
    EVENTS.map(|event| format!("{feature}+{event}"))
}
