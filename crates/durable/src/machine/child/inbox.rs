//! Takes messages from the inbox. Each arrives as a call, and leaves the inbox in the write that has its effects.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use super::queue::Needs;
use super::{Call, Child, Step};
use crate::machine::CallId;
use crate::record::Outcome;
use crate::wire::{Answer, Post, Refusal, Why};

/// The messages that a draft has taken.
#[derive(Debug, Default)]
pub(super) struct Taken {
    /// Those for the next write, and those of the last one.
    open: Vec<u64>,
    written: Vec<u64>,
    last_call: Option<CallId>,
}

impl Taken {
    /// Rule 102: the write removes these messages, and loses if one of them is gone.
    pub(super) fn begin_write(&mut self) -> Vec<u64> {
        self.written = std::mem::take(&mut self.open);
        self.written.clone()
    }
}

impl Child {
    /// Whether a call must not run until its node has read the inbox again.
    pub(super) fn is_out_of_turn(&self, call: &Call) -> bool {
        let (Some(Post { number, after }), Some(draft)) = (call.post, &self.draft) else { return false };
        let Taken { open, written, last_call } = &draft.taken;
        let is_unwritten = !draft.is_stored() && (open.contains(&number) || written.contains(&number));
        // Rule 103: the message before this one has not taken effect.
        let would_pass = after.is_some() && after != *last_call;
        // A message that has run may be the cause of the conflict which has discarded its draft.
        call.has_run || is_unwritten || would_pass
    }

    /// Goes on with a message whose key has an outcome in the draft.
    pub(super) fn take_post(&mut self, call: Call, post: Post, outcome: Outcome, step: &mut Step<'_>) {
        if let Outcome::Failed(text) = outcome {
            let text = format!("a call under its key has failed: {text}");
            let answer = call.refused(Refusal::new(Why::KeyReused, text));
            return self.hold(call, answer, Needs::Write, step);
        }
        let Some(draft) = &mut self.draft else { return self.run_again(call) };
        invariant!(!draft.taken.open.contains(&post.number), "rule 102: message {} is taken twice", post.number);

        draft.taken.open.push(post.number);
        draft.taken.last_call = Some(call.id);
        draft.record.touch();
        self.hold(call, Answer::Done(outcome), Needs::Write, step);
    }
}
