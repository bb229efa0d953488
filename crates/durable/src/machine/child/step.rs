//! The context of one step of a child: the time, the settings, and where its effects go.

use std::sync::Mutex;

use rand::RngExt;
use rand_chacha::ChaCha12Rng;

use super::Call;
use crate::locks::{Guard, lock};
use crate::machine::batcher::Batcher;
use crate::machine::permits::Permits;
use crate::machine::{Address, Config, Effect, KindConfig, Note, Now, Runners, Settings};
use crate::record::millis;
use crate::simulation::{Applied, Sizes};
use crate::store::{Read, RowRead, RowWrite};
use crate::wire::{Answer, Refusal};

/// The state that all children of a stripe share.
#[derive(Debug)]
pub(in crate::machine) struct Shared {
    pub(in crate::machine) config: Config,
    pub(in crate::machine) settings: Settings,
    pub(in crate::machine) runners: Runners,
    pub(in crate::machine) random: ChaCha12Rng,
    pub(in crate::machine) reads: Batcher<Read>,
    pub(in crate::machine) fetches: Batcher<RowRead>,
    pub(in crate::machine) writes: Batcher<RowWrite>,
    /// Whether a step may have freed a permit, or let a child wait for one.
    pub(in crate::machine) needs_scheduler: bool,
}

pub(in crate::machine) struct Step<'a> {
    pub(in crate::machine) now: Now,
    pub(in crate::machine) address: &'a Address,
    /// Whether the child's shard is on this node. If not, the child only finishes the work that it has begun.
    pub(in crate::machine) is_hosted: bool,
    /// Whether this node stands in for the shard, which may run elsewhere too.
    pub(in crate::machine) stands_in: bool,
    /// Whether the node's children take more memory than its budget.
    pub(in crate::machine) is_over_budget: bool,
    pub(in crate::machine) shared: &'a mut Shared,
    pub(in crate::machine) permits: &'a Mutex<Permits>,
    pub(in crate::machine) effects: &'a mut Vec<Effect>,
    /// The size of the calls that were answered in this step.
    pub(in crate::machine) answered_bytes: usize,
    /// The turns of this step, if the child is audited.
    pub(in crate::machine) turns: Vec<Applied>,
}

impl<'a> Step<'a> {
    /// The node's permits. Only children with activities may take this lock, since all stripes share it.
    pub(super) fn permits(&self) -> Guard<'a, Permits> {
        lock(self.permits)
    }

    pub(super) fn permits_mut(&mut self) -> Guard<'a, Permits> {
        self.shared.needs_scheduler = true;
        Permits::at(self.permits, self.now.time)
    }

    pub(super) fn kind(&self) -> &KindConfig {
        &self.shared.config.kinds[self.address.kind]
    }

    /// Whether the store has rows.
    pub(super) fn has_rows(&self) -> bool {
        self.shared.settings.has_rows
    }

    pub(super) fn sizes(&self) -> Sizes {
        self.shared.config.sizes
    }

    /// See [`Settings::expiry_ms`].
    pub(super) fn expiry_ms(&self) -> u64 {
        self.shared.settings.expiry_ms(self.now)
    }

    /// How far expiry is behind the wall clock.
    pub(super) fn lag_ms(&self) -> u64 {
        self.now.wall_ms - self.expiry_ms()
    }

    /// When something expires that is stored now, and kept for this long.
    pub(super) fn kept_until_ms(&self, keep_ms: u64) -> u64 {
        self.shared.settings.kept_from_ms(self.now).saturating_add(keep_ms)
    }

    /// When a key expires that is stored now.
    pub(super) fn key_expiry_ms(&self) -> u64 {
        self.kept_until_ms(millis(self.kind().keep_keys))
    }

    /// By how much an operator has lowered the retention of named keys.
    pub(super) fn keys_early_ms(&self) -> u64 {
        millis(self.kind().keep_keys - self.shared.settings.keep_keys(&self.shared.config, self.address.kind))
    }

    pub(super) fn random(&mut self) -> u128 {
        self.shared.random.random()
    }

    pub(super) fn note(&mut self, note: Note) {
        self.effects.push(Effect::Note(self.address.clone(), note));
    }

    pub(super) fn answer(&mut self, call: &Call, answer: Answer) {
        self.answered_bytes += call.size;
        self.effects.push(Effect::Answer(call.id, answer));
    }

    pub(super) fn refuse(&mut self, call: &Call, refusal: Refusal) {
        self.answer(call, call.refused(refusal));
    }
}
