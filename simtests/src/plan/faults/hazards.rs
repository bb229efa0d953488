//! Hazards: events that endanger whatever is under way, such as a change of a node's identity, a lagging link, a stalled
//! disk or an operator's step. Independent draws seldom put a hazard beside a request, so one fault draws both.

use std::collections::BTreeSet;

use super::{Chaos, around_a_timeout};
use crate::base::random::{Random, Stream};
use crate::base::{HostId, SECOND};
use crate::plan::requests::Requests;
use crate::plan::{Family, Focus, Plan};
use crate::world::World;
use crate::world::act::{Act, Decision, Operation};

/// A name, and the acts that it stands for.
type Kind = (&'static str, fn(&Act) -> bool);

const HAZARDS: [Kind; 10] = [
    ("lower-boot", |act| matches!(act, Act::Boot { lower: true, .. })),
    ("return", |act| matches!(act, Act::Uncut { .. })),
    ("backup", |act| matches!(act, Act::RestoreBackup { .. })),
    ("forget", |act| matches!(act, Act::Forget { .. })),
    ("reset", |act| matches!(act, Act::ResetSize { .. })),
    ("stalled-disk", |act| matches!(act, Act::StallDisk { .. })),
    ("leave", |act| matches!(act, Act::Leave { .. } | Act::TryLeave { .. })),
    ("drain", |act| matches!(act, Act::Drain { .. })),
    ("steering", |act| matches!(act, Act::Operate { what: Operation::Cordon | Operation::Pause, .. })),
    ("deferral", |act| matches!(act, Act::DeferMoves { limit: 1.., .. })),
];

/// The target of a hazard. A cut and a crash make the nodes give new promises, and rely on old ones.
const ENDANGERED_WORK: [Kind; 7] = [
    ("start", |act| matches!(act, Act::Start { .. })),
    ("stop", |act| matches!(act, Act::Stop { .. })),
    ("get-or-start", |act| matches!(act, Act::GetOrStart { .. })),
    ("call", |act| matches!(act, Act::Call { .. })),
    ("move", |act| matches!(act, Act::Migrate { .. })),
    ("cut", |act| matches!(act, Act::Cut { .. })),
    ("crash", |act| matches!(act, Act::Crash { .. })),
];

/// A hazard meets the work that begins at most this many microseconds before or after it.
const OVERLAP_WINDOW: u64 = 20_000;

/// The children that accompanying requests name. Small runs have the same ones.
const CHILDREN: usize = 6;

/// Every pair of a hazard and some work, as `hazard+work`.
pub(crate) fn all_overlaps() -> impl Iterator<Item = String> {
    HAZARDS.iter().flat_map(|(hazard, _)| ENDANGERED_WORK.iter().map(move |(work, _)| format!("{hazard}+{work}")))
}

/// The pairs that met in a run. The decisions are in the order of their times.
pub(crate) fn overlaps(decisions: &[Decision]) -> Vec<String> {
    let kind = |kinds: &[Kind], act| kinds.iter().find(|(_, is)| is(act)).map(|(name, _)| *name);
    let mut met = BTreeSet::new();
    for Decision { at, act, .. } in decisions {
        let Some(hazard) = kind(&HAZARDS, act) else { continue };
        let first = decisions.partition_point(|other| other.at + OVERLAP_WINDOW < *at);
        let near = decisions[first..].iter().take_while(|other| other.at <= at + OVERLAP_WINDOW);
        met.extend(near.filter_map(|other| Some((hazard, kind(&ENDANGERED_WORK, &other.act)?))));
    }
    met.into_iter().map(|(hazard, work)| format!("{hazard}+{work}")).collect()
}

impl Plan {
    /// In some seeds links lag before a cut, or hazards strike amid requests.
    pub(in crate::plan) fn draw_hazards(&mut self) {
        let mut random = Random::new(self.world.seed, Stream::Hazards);
        let keeps_to_few = self.is_fault_free
            || self.conditions.has_overlong_stalls
            || self.focus.is_some_and(Focus::excludes_other_faults);
        for family in [Family::Lag, Family::Hazard] {
            let (on, every) = (random.chance(300_000), random.log_between(SECOND, 15 * SECOND));
            if on && !keeps_to_few && self.insider.is_none() {
                self.families.insert(family, every);
            }
        }
    }
}

impl Chaos {
    /// Slows a host's links down until a frame takes about as long as a timeout, or a part of one, and then cuts them.
    /// The delay grows in steps, so that no link falls silent for long enough to close.
    pub(super) fn lag_then_cut(&mut self, world: &mut World, now: u64, [host, peer]: [HostId; 2], until: u64) {
        world.count("lag");
        let longest = (around_a_timeout(world, &mut self.random) >> self.random.below(3)).min(4 * SECOND);
        let step = longest.min(self.random.between(SECOND / 10, SECOND));
        let steps = longest.div_ceil(step);
        let cut = now + longest + self.random.between(0, 2 * longest);
        let (all, ways) = (self.random.chance(700_000), self.random.below(3));
        let back = cut + (until - now).max(self.random.between(0, 2 * world.config.bounds.fence));
        for other in (0..world.hosts.len()).filter(|other| *other != host && (all || *other == peer)) {
            for (from, to) in [(other, host), (host, other)].into_iter().skip(ways / 2).take(1 + ways % 2) {
                let usual = world.net.delay(from, to).max(1);
                for nth in 1..=steps {
                    self.at(now + (nth - 1) * step, Act::SlowLink { from, to, factor: longest * nth / steps / usual });
                }
                self.at(cut, Act::SlowLink { from, to, factor: 1 });
            }
            self.cut_both(cut, host, other, back);
        }
    }

    /// Strikes `host` with one hazard, and puts one or two kinds of work around that moment.
    pub(super) fn hazard(&mut self, world: &World, now: u64, [host, peer]: [HostId; 2], until: u64) {
        let at = self.schedule_hazard(world, now + OVERLAP_WINDOW, [host, peer], until + OVERLAP_WINDOW);
        for _ in 0..self.random.between(1, 2) {
            let (kind, child) = (self.random.below(ENDANGERED_WORK.len()), self.random.below(CHILDREN));
            let off = self.random.log_between(10, OVERLAP_WINDOW);
            let mut at = if self.random.coin() { at - off } else { at + off };
            // Requests go on for a while, since the nodes may notice the hazard only later.
            for _ in 0..self.random.between(1, 6) {
                let asked = if self.random.coin() { host } else { self.random.below(world.hosts.len()) };
                let act = match ENDANGERED_WORK[kind].0 {
                    "start" => self.requests.start(asked, child..CHILDREN),
                    "stop" => Requests::stop(asked, child..CHILDREN),
                    "get-or-start" => self.requests.get_or_start(asked, child),
                    "call" => self.requests.call(asked, child),
                    "move" => self.move_under_load(at, asked, child),
                    "cut" => {
                        self.isolate(world, at, asked, until.max(at));
                        break;
                    }
                    _ => {
                        self.at(at, Act::Crash { host: asked, silent: false });
                        self.restart(until.max(at), asked);
                        break;
                    }
                };
                self.at(at, act);
                at += self.random.log_between(100, SECOND);
            }
        }
    }

    /// Returns a request to move a child, and schedules enough calls to fill a small buffer while the child is frozen.
    fn move_under_load(&mut self, at: u64, to: HostId, child: usize) -> Act {
        for _ in 0..self.random.log_between(1, 24) {
            let (after, call) = (self.random.log_between(100, 10 * self.delay), self.requests.call(to, child));
            self.at(at + after, call);
        }
        Requests::migrate(to, child)
    }

    /// Schedules a hazard that the run allows, and returns the time at which it strikes.
    fn schedule_hazard(&mut self, world: &World, now: u64, [host, peer]: [HostId; 2], until: u64) -> u64 {
        let taken_over = now + world.config.bounds.fence.max(4 * SECOND) + self.random.between(0, SECOND);
        let span = self.random.log_between(SECOND / 10, 10 * SECOND);
        match HAZARDS[self.random.below(HAZARDS.len())].0 {
            "lower-boot" if self.restarts_during_faults => {
                self.at(now, Act::Crash { host, silent: false });
                self.at(now, Act::Boot { host, lower: true });
            }
            "return" => {
                // The others declare the host down, so it returns under a higher boot number.
                self.isolate(world, now, host, taken_over);
                return taken_over;
            }
            "backup" if world.has_disks => {
                self.restore_backup(now, host, until);
                return until;
            }
            "forget" if self.seed_nodes == 0 && !world.has_second_hub => {
                self.at(now, Act::Crash { host, silent: false });
                self.at(taken_over, Act::Forget { host: peer, gone: host });
                self.restart(taken_over + span / 10, host);
                return taken_over;
            }
            "reset" if world.config.bounds.lease > 0 => {
                self.at(now, Act::ResetSize { host, size: u32::try_from(world.hosts.len()).unwrap_or(1) });
            }
            "stalled-disk" if world.has_disks => self.at(now, Act::StallDisk { host, span }),
            "leave" => {
                self.at(now, Act::Leave { host, deadline: span, hub_only: false });
                self.restart(now + span + SECOND / 2, host);
            }
            "steering" => {
                let pairs = [[Operation::Cordon, Operation::Uncordon], [Operation::Pause, Operation::Resume]];
                let [operation, undo] = pairs[self.random.below(2)];
                self.at(now, Act::Operate { host, what: operation });
                self.at(until, Act::Operate { host, what: undo });
            }
            hazard => {
                if hazard != "drain" {
                    self.at(now, Act::DeferMoves { host, limit: span });
                    self.at(until, Act::DeferMoves { host, limit: 0 });
                }
                // A deferral matters only if something moves.
                if hazard == "drain" || self.random.coin() {
                    let deadline = self.random.log_between(SECOND / 10, 10 * SECOND);
                    self.at(now, Act::Drain { host, deadline });
                    self.at(until, Act::Operate { host, what: Operation::Undrain });
                }
            }
        }
        now
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_work_near_a_hazard_meets_it() {
        let acts = [
            (0, Requests::stop(0, 0..1)),
            (OVERLAP_WINDOW + 1, Act::StallDisk { host: 0, span: 1 }),
            (2 * OVERLAP_WINDOW, Requests::migrate(1, 0)),
            (3 * OVERLAP_WINDOW, Act::Cut { from: 0, to: 1 }),
        ];
        assert_eq!(overlaps(&acts.map(|(at, act)| Decision { at, fault: 0, act })), ["stalled-disk+move"]);
    }
}
