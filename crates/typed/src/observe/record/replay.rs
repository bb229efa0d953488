//! Replays a flight record on a new node.

use process_hub_core::config::ConfigError;
use process_hub_core::driver::{Effects, Fingerprint};
use process_hub_core::wire::record::{Beginning, RecordedStep};
use process_hub_core::{Node, Time};

use crate::record::{Head, Recorded};

/// A replay cannot start, or differs from the record.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The files lack the beginning of the node's run.
    #[error(
        "the record's first file is missing: this one is number {segment}, from step {first} on, and a replay \
        needs the beginning; give the file that ends in 000000"
    )]
    NoBeginning {
        /// The number of the file.
        segment: u32,
        /// Its first step.
        first: u64,
    },
    /// The files belong to different nodes or incarnations.
    #[error("the files belong to different nodes or incarnations: give those of one run")]
    Mixed,
    /// The node could not be created.
    #[error("the recorded node cannot be created: {0}")]
    Config(#[from] ConfigError),
    /// A step's effects differ from the recorded ones.
    #[error(
        "step {number}, at {now:?}: its effects are not those that were recorded ({replayed:016x}, not {recorded:016x}): \
        the record was written by another version, or the node does not depend on its inputs alone, which is a bug"
    )]
    Diverged {
        /// The step's number.
        number: u64,
        /// The step's time.
        now: Time,
        /// The recorded hash.
        recorded: u64,
        /// The hash in the replay.
        replayed: u64,
    },
}

process_hub_core::debug_as_sentence!(ReplayError);

/// The progress of a replay.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Steps that were replayed with the same effects.
    pub steps: u64,
    /// Steps after a gap, which cannot be replayed.
    pub beyond: u64,
    /// Steps that are missing.
    pub missing: u64,
    /// The time of the first step.
    pub from: Time,
    /// The time of the last replayed step.
    pub to: Time,
}

/// A callback for each recorded step. It receives the step's number and the step. If the step was replayed, it also
/// receives the step's effects and the node in its resulting state.
pub type Observer<'a> = dyn FnMut(u64, RecordedStep, Option<(&Effects, &Node)>) + 'a;

/// A node that replays a record.
#[derive(Debug)]
pub struct Replay {
    node: Node,
    beginning: Beginning,
    effects: Effects,
    fingerprint: Fingerprint,
    next_step: u64,
    next_segment: u32,
    progress: Replayed,
}

impl Replay {
    /// Starts from the initial state in the record's first file.
    ///
    /// # Errors
    /// When the file is not the first, or the node cannot be created.
    pub fn begin(head: &Head) -> Result<Self, ReplayError> {
        if head.segment != 0 || head.first != 0 {
            return Err(ReplayError::NoBeginning { segment: head.segment, first: head.first });
        }

        let Beginning { config, boot, seed } = head.beginning.clone();
        Ok(Self {
            node: Node::new(config, boot, seed)?,
            beginning: head.beginning.clone(),
            effects: Effects::new(),
            fingerprint: Fingerprint::default(),
            next_step: 0,
            next_segment: 1,
            progress: Replayed::default(),
        })
    }

    /// Continues with the next file. Any steps missing between the previous file and this file count as a gap.
    ///
    /// # Errors
    /// When the file belongs to another node or incarnation.
    pub fn go_on(&mut self, head: &Head) -> Result<(), ReplayError> {
        if head.beginning != self.beginning || head.segment < self.next_segment {
            return Err(ReplayError::Mixed);
        }
        self.next_segment = head.segment.saturating_add(1);
        self.skip_to(head.first);
        Ok(())
    }

    /// Counts the steps from the next expected one up to `first` as missing.
    fn skip_to(&mut self, first: u64) {
        self.progress.missing += first.saturating_sub(self.next_step);
        self.next_step = self.next_step.max(first);
    }

    /// Whether the replay is still exact: no step is missing so far.
    #[must_use]
    pub fn is_exact(&self) -> bool {
        self.progress.missing == 0
    }

    /// Replays one item, unless it follows a gap, and passes each step to `observe`.
    ///
    /// # Errors
    /// When the effects are not those that were recorded.
    pub fn play(&mut self, item: Recorded, observe: &mut Observer<'_>) -> Result<(), ReplayError> {
        match item {
            Recorded::Gap { first, count } => {
                self.skip_to(first.saturating_add(count));
                Ok(())
            }
            Recorded::Step(number, entry) => {
                self.skip_to(number);
                self.next_step = self.next_step.saturating_add(1);
                if !self.is_exact() {
                    self.progress.beyond += 1;
                    observe(number, entry, None);
                    return Ok(());
                }

                self.step(number, entry, observe)
            }
        }
    }

    fn step(&mut self, number: u64, entry: RecordedStep, observe: &mut Observer<'_>) -> Result<(), ReplayError> {
        drop(self.effects.drain());
        self.node.step(entry.now, entry.input.clone(), &mut self.effects);
        self.fingerprint.add(&self.effects);

        let now = entry.now;
        let recorded = entry.effects;
        let replayed = self.fingerprint.value();

        if self.progress.steps == 0 {
            self.progress.from = now;
        }

        observe(number, entry, Some((&self.effects, &self.node)));
        if recorded != replayed {
            return Err(ReplayError::Diverged { number, now, recorded, replayed });
        }

        self.progress.steps += 1;
        self.progress.to = now;
        Ok(())
    }

    /// The progress so far.
    #[must_use]
    pub fn progress(&self) -> Replayed {
        self.progress
    }

    /// The node in its current state.
    #[must_use]
    pub fn node(&self) -> &Node {
        &self.node
    }
}
