//! The outside world, on which activities work. Each attempt draws whether it takes effect, and which result it reports.

use std::time::Duration;

use super::callbacks::{Script, stamped};
use super::world::{Boot, World};
use super::{DAY, HOUR, MINUTE, SECOND};
use crate::error::DurableError;
use crate::machine::repeat::may_pass;
use crate::machine::{Address, Input, Launch, Policy};
use crate::record::{AttemptId, Order, Pending, Target, millis};
use crate::requests::ActivityError;
use crate::wire::Attempted;

pub(super) const POLICIES: [Policy; 2] = [Policy::for_test("pay", 5, u32::MAX, 4), Policy::for_test("mail", 40, 2, 1)];

pub(super) fn policy(name: &str) -> Policy {
    POLICIES.into_iter().find(|policy| policy.name == name).unwrap()
}

/// The result of an attempt, on its way to the child.
pub(super) struct Offer {
    pub(super) attempted: Attempted,
    launch: Launch,
    until: u64,
}

impl World {
    /// The order that starts an activity. `script` handles its result.
    pub(super) fn activity(&mut self, script: Script, wall_ms: u64) -> Order {
        let name = self.pick(&POLICIES).name;
        let id = self.unique();
        // Some activities share a key, so that one cancellation meets several.
        let key = Target::Outside(self.pick(&[0, id, id]).to_string().into());
        let until_ms = wall_ms + self.pick(&[20 * SECOND, 100 * DAY]);
        Order::Request(id.into(), Pending::new(name, self.message(script), key, wall_ms, until_ms).into())
    }

    /// The order that makes a message to this child an ask.
    pub(super) fn ask(&mut self, to: &Address, wall_ms: u64, waits_long: bool) -> Order {
        let span = if waits_long { 2 * MINUTE } else { self.pick(&[SECOND, 2 * MINUTE]) };
        let name = self.setting.config.kinds[to.kind].name;
        let until_ms = wall_ms + span;
        let mut script = self.draw_script(to, 0);
        let target = Target::Child(to.id.clone(), 0);
        // Replies pile up behind one whose handler fails.
        script.panics += u32::from(self.chance(30));
        Order::Request(self.unique().into(), Pending::new(name, self.message(script), target, wall_ms, until_ms).into())
    }

    pub(super) fn run_attempt(&mut self, boot: Boot, address: Address, launch: Launch) {
        let Policy { name, timeout, at_once, .. } = policy(launch.permit.name());
        check!("leave", !self.nodes[&boot].is_stopping, "node {boot} begins {launch:?} while it leaves");
        let running = self.nodes.get_mut(&boot).unwrap().running.entry(name).or_default();
        *running += 1;
        check!("permits", *running <= at_once, "node {boot} runs {running} attempts of {name}");
        let others = self
            .running
            .values()
            .filter(|(node, _, it)| *node == boot && it.launch.permit.name() == name);
        let others = others.count() as u64;
        self.check_pace(boot, name, others + 1);
        self.ledger.attempt_began(&launch, self.clock(boot).wall_ms + millis(timeout));

        let record = self.setting.config.sizes.record;
        let least = self.scripts[super::callbacks::stamp(&launch.activity) as usize].reply_bytes;
        let output = stamped(launch.number, self.pick(&[0, 0, 0, record / 6, record / 6, record / 3 * 2]).max(least));
        let (has_effect, result) = match if self.setting.is_mended { 0 } else { self.draw(0..=9) } {
            0..=3 => (true, Ok(output)),
            4..=6 => (self.chance(70), Err(ActivityError::unknown(launch.attempt))),
            7 => (false, Err(ActivityError::unavailable(launch.attempt))),
            8 => {
                let pause = Duration::from_millis(self.pick(&[1, 3 * SECOND, 20 * MINUTE]));
                (false, Err(ActivityError::unavailable(launch.attempt).retry_after(pause)))
            }
            _ => (false, Err(ActivityError::rejected(launch.attempt))),
        };
        if has_effect {
            self.ledger.took_effect(launch.request, result.as_ref().ok());
        }
        // A node that stalls reports after the attempt's deadline.
        let stall = if self.chance(self.weather.network_faults * 2) {
            self.draw(0..=40 * SECOND)
        } else {
            0
        };
        let takes = self.pick(&[1, 300, millis(timeout)]) + stall;
        let Launch { request, attempt, .. } = launch;
        let attempted = Attempted { request, attempt, result, skips_pause: false, is_interrupted: false };
        self.running
            .insert(attempt, (boot, address, Offer { attempted, launch, until: self.now + HOUR }));
        self.after(takes, move |world| world.end_attempt(attempt));
    }

    pub(super) fn end_attempt(&mut self, attempt: AttemptId) {
        let Some((boot, address, mut offer)) = self.running.remove(&attempt) else { return };
        let Some(node) = self.nodes.get(&boot) else { return };
        offer.attempted.skips_pause = node.is_stopping;

        if !offer.attempted.is_interrupted {
            self.ledger.attempt_ended(&offer.launch);
        }
        self.offer(boot, address, offer);
    }

    /// Repeats an offer as `tasks::activities` does, but with pauses that grow, which saves events.
    pub(super) fn offer_answered(&mut self, boot: Boot, address: Address, offer: Offer, error: Option<DurableError>) {
        if error.as_ref().is_some_and(may_pass) && self.now < offer.until {
            let pause = (self.now + HOUR - offer.until) / 2;
            return self.after(pause, move |world| world.offer(boot, address, offer));
        }

        let Launch { attempt, permit, .. } = offer.launch;
        self.nodes
            .entry(boot)
            .and_modify(|node| *node.running.get_mut(permit.name()).unwrap() -= 1);
        self.input(boot, Input::Attempted(attempt, permit));
    }
}
