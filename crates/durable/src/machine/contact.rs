//! Decides whether this node has lost contact with its store, so that other nodes should stand in for it (rule 47).
//!
//! A slow store is no reason: a second node would add conflicts to an overload. So any answer counts as contact.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::time::Duration;

use process_hub_typed::core::Time;

/// How long the store may fail, or answer nothing.
pub(crate) const SILENCE: Duration = Duration::from_secs(2);
/// How long contact must be back before it counts, so that children do not keep changing nodes.
const RECOVERY: Duration = Duration::from_secs(5);

#[derive(Debug, Default)]
pub(crate) struct Contact {
    /// Whether a request has succeeded in the current round.
    has_answer: bool,
    troubled_since: Option<Time>,
    lost_until: Time,
}

impl Contact {
    pub(crate) fn answered(&mut self) {
        self.has_answer = true;
    }

    /// Whether to test the store with a small read. The calls may only be waiting for a callback or a locked row.
    pub(crate) fn is_in_doubt(&self, calls_wait: bool) -> bool {
        !self.has_answer && (calls_wait || self.troubled_since.is_some())
    }

    /// Ends a round, and returns whether contact is lost. `tested` is when the round's test began, if it had one.
    pub(crate) fn is_lost(&mut self, now: Time, tested: Option<Time>, probe_fails: bool) -> bool {
        let has_answer = std::mem::take(&mut self.has_answer);
        let trouble = tested.filter(|_| !has_answer).or(probe_fails.then_some(now));
        self.troubled_since = trouble.map(|since| self.troubled_since.unwrap_or(since));

        if self
            .troubled_since
            .is_some_and(|since| now.since(since) >= SILENCE || now < self.lost_until)
        {
            self.lost_until = now + RECOVERY;
        }

        now < self.lost_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each letter is a second: silence while idle or while calls wait, an answer, or an answer but a failed probe.
    #[test]
    fn only_lasting_trouble_loses_contact() {
        for (seconds, expected) in [
            ("iiii", "...."),
            ("wawawa", "......"),
            ("wwaiiii", ".xxxxx."),
            ("wwaawaaaaa", ".xxxxxxxx."),
            ("wi", ".x"),
            ("ffafff", ".....x"),
        ] {
            let mut contact = Contact::default();
            let round = |(second, at): (char, u64)| {
                let tested = contact.is_in_doubt(second != 'i').then_some(Time::from_millis(at * 1_000));
                if "af".contains(second) {
                    contact.answered();
                }

                if contact.is_lost(Time::from_millis((at + 1) * 1_000), tested, second == 'f') {
                    'x'
                } else {
                    '.'
                }
            };
            assert_eq!(seconds.chars().zip(0..).map(round).collect::<String>(), expected, "{seconds}");
        }
    }
}
