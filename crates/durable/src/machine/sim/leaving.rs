//! Nodes that leave in order, and nodes that only seem dead.

use super::callbacks::Script;
use super::world::{Boot, GROUPS, World};
use super::{MINUTE, SECOND};
use crate::machine::{Input, Runners};
use crate::requests::ActivityError;

impl World {
    /// Shows a node the members, as `tasks::leaving` does.
    pub(super) fn show_runners(&mut self, boot: Boot) {
        if !self.setting.has_requests {
            return;
        }

        let Some(node) = self.nodes.get(&boot) else { return };
        let cut_off = self
            .weather
            .cut_off
            .filter(|(_, until)| self.now < *until)
            .map(|(node, _)| node);

        let is_seen = |other: &Boot| *other == boot || cut_off.is_none_or(|node| node != boot && node != *other);
        let stopping = (0..self.setting.config.kinds.len()).filter(|_| node.is_stopping).collect();
        let alive = self.nodes.keys().copied().filter(is_seen).collect();
        let runners = Runners { me: Some(boot), alive, stopping, is_ending: node.is_ending };
        if !node.host.has_runners(&runners) {
            self.input(boot, Input::Runners(runners));
        }
    }

    /// A node stops beginning attempts, interrupts the remaining ones, writes its queued children as due, and is
    /// replaced. Its shards move at any of these stages, or stay until its end.
    pub(super) fn leave(&mut self, boot: Boot) {
        self.nodes.entry(boot).and_modify(|node| node.is_stopping = true);
        self.show_runners(boot);

        let moves_after = self.pick(&[1, 300, 2 * SECOND, 6 * SECOND, MINUTE]);
        let timeout = self.pick(&[3 * SECOND, 10 * SECOND]);
        self.scatter(4, timeout, |world| {
            let child = world.any_child();
            let runs = vec![Script::default(); 2];
            world.run_script(&child, None, Script { runs, ..Script::default() });
        });

        self.after(moves_after, move |world| {
            let Some((&taker, _)) = world.nodes.iter().find(|(_, node)| !node.is_stopping) else { return };
            for group in 0..GROUPS.len() {
                if world.holders[group].contains(&boot) {
                    world.place(group, vec![taker]);
                }
            }
        });

        self.after(timeout, move |world| {
            let interrupted: Vec<_> = world.running.iter().filter(|(_, it)| it.0 == boot).map(|(id, _)| *id).collect();
            for attempt in interrupted {
                let unknown = Err(ActivityError::unknown(attempt));
                world.running.entry(attempt).and_modify(|(.., offer)| {
                    offer.attempted.result = unknown;
                    offer.attempted.is_interrupted = true;
                });
                world.end_attempt(attempt);
            }
        });

        self.after(timeout + SECOND / 2, move |world| {
            world.nodes.entry(boot).and_modify(|node| node.is_ending = true);
            world.show_runners(boot);
        });

        let ends_after = self.pick(&[timeout + SECOND, 13 * SECOND]);
        self.after(ends_after, move |world| {
            if world.nodes.contains_key(&boot) {
                world.replace(boot, 0);
            }
        });
    }
}
