//! The order in which a busy node handles the messages that its links have received.

use alloc::collections::VecDeque;

/// After this many items have overtaken the mail, one item of the mail has its turn.
const MAX_OVERTAKES_IN_A_ROW: u8 = 7;

/// The place of an item in an [`Inbox`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Turn {
    /// The item overtakes the mail: see [`Packet::goes_ahead`](crate::driver::Packet::goes_ahead).
    Ahead,
    /// The item overtakes nothing.
    Mail,
    /// The item overtakes nothing, and nothing overtakes it.
    Fence,
}

/// The received items that wait for a node. The hub's own go ahead of the mail, but cannot starve it.
#[derive(Debug)]
pub struct Inbox<T> {
    /// Each item has its position among all.
    ahead: VecDeque<(u64, T)>,
    mail: VecDeque<(u64, T)>,
    /// The positions of the fences in `mail`.
    fences: VecDeque<u64>,
    pushed: u64,
    overtakes_in_a_row: u8,
}

impl<T> Default for Inbox<T> {
    fn default() -> Self {
        Self {
            ahead: VecDeque::new(),
            mail: VecDeque::new(),
            fences: VecDeque::new(),
            pushed: 0,
            overtakes_in_a_row: 0,
        }
    }
}

impl<T> Inbox<T> {
    /// The number of items.
    #[must_use]
    pub fn len(&self) -> usize {
        self.ahead.len() + self.mail.len()
    }

    /// Whether no item waits.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Adds an item.
    pub fn push(&mut self, turn: Turn, item: T) {
        self.pushed += 1;
        if turn == Turn::Fence {
            self.fences.push_back(self.pushed);
        }

        let queue = if turn == Turn::Ahead { &mut self.ahead } else { &mut self.mail };
        queue.push_back((self.pushed, item));
    }

    /// Takes the item whose turn has come.
    pub fn pop(&mut self) -> Option<T> {
        let ahead = self.ahead.front().map_or(u64::MAX, |(position, _)| *position);
        let would_overtake = self.mail.front().is_some_and(|(position, _)| *position < ahead);
        let may_overtake = self.overtakes_in_a_row < MAX_OVERTAKES_IN_A_ROW
            && ahead < self.fences.front().copied().unwrap_or(u64::MAX);

        if !would_overtake || may_overtake {
            self.overtakes_in_a_row += u8::from(would_overtake);
            return self.ahead.pop_front().map(|(_, item)| item);
        }

        self.overtakes_in_a_row = 0;
        let (position, item) = self.mail.pop_front()?;
        self.fences.pop_front_if(|fence| *fence == position);
        Some(item)
    }

    /// Takes the first fence, ahead of its turn.
    pub(super) fn pop_fence(&mut self) -> Option<T> {
        let fence = self.fences.pop_front()?;
        let at = self.mail.partition_point(|(position, _)| *position < fence);
        self.mail.remove(at).map(|(_, item)| item)
    }

    /// The items that do not go ahead.
    pub(super) fn mail(&self) -> impl Iterator<Item = &T> {
        self.mail.iter().map(|(_, item)| item)
    }
}

#[cfg(test)]
mod tests {
    use alloc::string::String;

    use super::*;

    /// Capitals go ahead, and `|` is a fence.
    fn order(items: &str) -> String {
        let mut inbox = Inbox::default();
        for item in items.chars() {
            let turn = match item {
                '|' => Turn::Fence,
                'A'..='Z' => Turn::Ahead,
                _ => Turn::Mail,
            };
            inbox.push(turn, item);
        }
        core::iter::from_fn(|| inbox.pop()).collect()
    }

    #[test]
    fn the_hub_goes_ahead_of_the_mail() {
        assert_eq!(order("abAcB"), "ABabc");
    }

    #[test]
    fn earlier_mail_gets_a_share_and_later_mail_overtakes_nothing() {
        assert_eq!(order("abABCDEFGHIJKLMNOP"), "ABCDEFGaHIJKLMNbOP");
        assert_eq!(order("ABCDEFGHIJa"), "ABCDEFGHIJa");
    }

    #[test]
    fn nothing_overtakes_a_fence() {
        assert_eq!(order("aA|bB"), "Aa|Bb");
    }
}
