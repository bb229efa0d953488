//! Fills the gaps of one subscriber from a child's stored events, as a state machine.
//!
//! An event is stored before it is published. So whenever the live events do not continue from the subscriber's
//! position, the subscriber can ignore them and read the store until it has caught up.

use std::fmt;
use std::str::FromStr;

use super::wire::Position;

/// Identifies an event of a durable child, so that a subscription can resume after it.
///
/// Its text is `EPOCH-NUMBER`. The epoch changes when the child is restored from a backup, or begins its numbers again
/// after a deletion. A plain number stands for that event in the current epoch, whichever it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EventId {
    stream_epoch: Option<u64>,
    number: u64,
}

/// A text is no [`EventId`].
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("this is no event's id: give the id of the last event that has arrived, or its number")]
#[non_exhaustive]
pub struct EventIdError;

process_hub_core::debug_as_sentence!(EventIdError);

impl EventId {
    /// The event's number.
    #[must_use]
    pub fn number(self) -> u64 {
        self.number
    }

    pub(super) fn at(position: Position) -> Self {
        Self { stream_epoch: Some(position.epoch), number: position.number }
    }

    /// The position after this event, for a child whose events have reached `head`.
    pub(super) fn position(self, head: Position) -> Position {
        Position { epoch: self.stream_epoch.unwrap_or(head.epoch), number: self.number }
    }
}

impl From<u64> for EventId {
    fn from(number: u64) -> Self {
        Self { stream_epoch: None, number }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.stream_epoch.map_or(Ok(()), |epoch| write!(f, "{epoch:x}-"))?;
        write!(f, "{}", self.number)
    }
}

impl FromStr for EventId {
    type Err = EventIdError;

    fn from_str(text: &str) -> Result<Self, EventIdError> {
        let (epoch, number) = text
            .split_once('-')
            .map_or((None, text), |(epoch, number)| (Some(epoch), number));
        let epoch = epoch.map(|epoch| u64::from_str_radix(epoch, 16)).transpose();
        Ok(Self {
            stream_epoch: epoch.map_err(|_| EventIdError)?,
            number: number.parse().map_err(|_| EventIdError)?,
        })
    }
}

/// What a subscriber does with some events.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Verdict {
    /// Whether it first gets a gap.
    pub(super) has_gap: bool,
    /// How many of the events it skips.
    pub(super) skip: usize,
}

#[derive(Debug)]
pub(super) struct Replay {
    /// The position after the last event that has been passed on.
    position: Position,
    /// Whether the next events must come from the store.
    is_behind: bool,
}

impl Replay {
    pub(super) fn new(position: Position, head: Position) -> Self {
        Self { position, is_behind: position != head }
    }

    /// The position after which the store must be read now, if at all.
    pub(super) fn read_position(&self) -> Option<Position> {
        self.is_behind.then_some(self.position)
    }

    /// Judges `len` live events that follow `before`. Without events, the feed has reported a gap.
    pub(super) fn check_live(&mut self, before: Position, len: usize) -> Verdict {
        if len == 0 || before.epoch != self.position.epoch || before.number > self.position.number {
            self.is_behind = true;
            // A child that had no events may have had a whole epoch since, of which the store keeps no trace.
            return Verdict { has_gap: len == 0 && self.position.epoch == 0, skip: len };
        }

        let skip = usize::try_from(self.position.number - before.number).unwrap_or(len).min(len);
        self.position = self.position.plus(len - skip);
        Verdict { has_gap: false, skip }
    }

    /// Judges `len` stored events that follow `before`. Without events, `before` is the child's latest position.
    pub(super) fn check_stored(&mut self, before: Position, len: usize) -> Verdict {
        let are_first = self.position == Position::default() && before.number == 0;
        let has_gap = before != self.position && !are_first;
        self.position = before.plus(len);
        self.is_behind = len > 0;
        Verdict { has_gap, skip: 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(epoch: u64, number: u64) -> Position {
        Position { epoch, number }
    }

    #[test]
    fn missed_events_come_from_the_store_and_none_comes_twice() {
        let mut replay = Replay::new(at(7, 2), at(7, 2));
        assert_eq!((replay.check_live(at(7, 5), 3).skip, replay.read_position()), (3, Some(at(7, 2))));
        assert_eq!((replay.check_stored(at(7, 2), 7), replay.read_position()), (Verdict::default(), Some(at(7, 9))));
        assert_eq!((replay.check_stored(at(7, 9), 0), replay.read_position()), (Verdict::default(), None));
        assert_eq!([replay.check_live(at(7, 8), 1).skip, replay.check_live(at(7, 8), 3).skip], [1, 1]);
        assert_eq!((replay.check_live(at(7, 11), 1).skip, replay.read_position()), (0, None));
    }

    #[test]
    fn only_expired_events_and_other_epochs_are_gaps() {
        let has_gap = |position, before| Replay::new(position, at(7, 9)).check_stored(before, 1).has_gap;
        assert!(has_gap(at(7, 2), at(7, 4)) && has_gap(at(6, 2), at(7, 2)) && has_gap(at(0, 0), at(7, 1)));
        assert!(!has_gap(at(7, 2), at(7, 2)) && !has_gap(at(0, 0), at(7, 0)));
    }

    #[test]
    fn ids_are_read_as_they_are_written() {
        for id in [EventId::at(at(u64::MAX, 3)), 17.into()] {
            assert_eq!(id.to_string().parse(), Ok(id));
        }
        for text in ["", "-", "1-", "-1", "x-1", "1-2-3", "99999999999999999999"] {
            assert_eq!(text.parse::<EventId>(), Err(EventIdError), "{text}");
        }
    }
}
