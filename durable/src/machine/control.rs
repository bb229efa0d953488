//! The hub's control record: the facts on which all nodes of a store must agree, also in a partition. It is an ordinary
//! record outside every kind, so any store can hold it. Each probe of the store reads it.

use std::collections::BTreeMap;
use std::time::Duration;

use process_hub::ChildId;
use process_hub::core::Time;
use serde::{Deserialize, Serialize};

use super::{Config, Now, Settings, space};
use crate::record::{decode_value, encode_value, millis};
use crate::store::{Key, Loaded, Read, Row, Version, Write};

/// How often one of the nodes stores the time.
const BEAT_EVERY: Duration = Duration::from_secs(60);
/// How far the stored time may be behind without delaying expiry. It covers the time until a node reads it.
const SLACK: Duration = Duration::from_secs(10);
/// A clock that differs from the stored time by more than this is reported.
const SUSPECT: Duration = Duration::from_secs(600);
/// After this long, the nodes believe a clock that is ahead of the stored time.
const DOUBTED_FOR: Duration = Duration::from_secs(24 * 3_600);
/// How many writes by one stranger show that it is no member that has just left.
const STRANGE_WRITES: u32 = 3;

/// The body of the control record, encoded like format 3 of a child's record. Unknown fields are dropped.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Control {
    /// The highest format of records that all nodes read, if it is 3 or more. It is never lowered.
    pub(crate) format: u8,
    /// The store's clock: see [`Settings::expiry_ms`].
    clock_ms: u64,
    /// For how long the store's clock has been far behind the clocks of its writers.
    doubted_ms: u64,
    /// The member that has written the record last.
    writer: String,
    /// The retention of named keys that an operator has set, by kind, in milliseconds.
    pub(crate) keep_keys: BTreeMap<String, u64>,
}

/// A problem that the control record shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Warning {
    ClockAhead(Duration),
    ClockBehind(Duration),
    /// A node that is no member of this hub keeps writing the record.
    Stranger(String),
}

/// One node's view of the control record.
#[derive(Debug)]
pub(crate) struct Controller {
    key: Key,
    /// This node's name as a writer.
    me: String,
    /// The record's version and content, and when this node first saw that version. `None` before the first read.
    seen: Option<(Option<Version>, Control, Time)>,
    /// The last writer that was no member, how often it has written, and whether this node has answered that.
    stranger: (String, u32, bool),
}

impl Controller {
    pub(crate) fn new(hub: &str, me: String) -> Result<Self, process_hub::IdError> {
        let key = Key { space: space(hub, "$hub"), id: ChildId::new("control")? };
        Ok(Self { key, me, seen: None, stranger: (String::new(), 0, true) })
    }

    pub(crate) fn control(&self) -> Option<&Control> {
        self.seen.as_ref().map(|(_, control, _)| control)
    }

    pub(crate) fn read(&self) -> Read {
        Read { key: self.key.clone(), known: self.seen.as_ref().and_then(|(version, ..)| *version) }
    }

    /// A record that is absent or damaged counts as new, with this node's clock.
    pub(crate) fn loaded(&mut self, now: Now, loaded: Loaded, is_member: impl FnOnce(&str) -> bool) {
        let new = || Control { clock_ms: now.wall_ms, ..Control::default() };
        let (version, control) = match loaded {
            Loaded::Unchanged => return,
            Loaded::Absent => (None, new()),
            Loaded::Found(version, body) => (Some(version), decode_value(&body).unwrap_or_else(|_| new())),
        };
        if !control.writer.is_empty() && control.writer != self.me && !is_member(&control.writer) {
            let earlier = if self.stranger.0 == control.writer { self.stranger.1 } else { 0 };
            self.stranger = (control.writer.clone(), earlier.saturating_add(1), earlier >= STRANGE_WRITES);
        } else if control.writer == self.stranger.0 {
            self.stranger = (String::new(), 0, true);
        }
        self.seen = Some((version, control, now.time));
    }

    /// Whether the record should be written even without a change: to store the time, to take back a time that is
    /// ahead of this node's, or to show a stranger that this hub uses the store.
    pub(crate) fn is_due(&self, now: Now) -> bool {
        self.seen.as_ref().is_some_and(|(version, control, at)| {
            let is_ahead = control.clock_ms > now.wall_ms.saturating_add(millis(SLACK));
            version.is_none() || now.time.since(*at) >= BEAT_EVERY || is_ahead || !self.stranger.2
        })
    }

    /// The write that stores the time and `change`, and the record after it. `None` before the first read.
    pub(crate) fn write(
        &self,
        now: Now,
        version: Version,
        change: impl FnOnce(&mut Control),
    ) -> Option<(Write, Control)> {
        let (expected, before, at) = self.seen.as_ref()?;
        let clock_ms = Settings { clock: Some((before.clock_ms, *at)), ..Settings::default() }.expiry_ms(now);
        let doubted_ms = before.doubted_ms.saturating_add(millis(now.time.since(*at)));
        let is_doubted = now.wall_ms - clock_ms > millis(SUSPECT);
        let (clock_ms, doubted_ms) = match is_doubted {
            true if doubted_ms < millis(DOUBTED_FOR) => (clock_ms, doubted_ms),
            true => (now.wall_ms, 0),
            false => (clock_ms, 0),
        };
        let mut control = Control { clock_ms, doubted_ms, writer: self.me.clone(), ..before.clone() };
        change(&mut control);
        // The record is marked as deleted, so that it does not count as a child.
        let row = Row { body: encode_value(&control), due_ms: None, is_deleted: true };
        Some((Write { key: self.key.clone(), expected: *expected, version, row: Some(row) }, control))
    }

    pub(crate) fn written(&mut self, now: Now, version: Version, control: Control) {
        (self.seen, self.stranger.2) = (Some((Some(version), control, now.time)), true);
    }

    /// `None` before the first read.
    pub(crate) fn settings(&self, config: &Config, has_rows: bool) -> Option<Settings> {
        let (_, control, at) = self.seen.as_ref()?;
        let keep_keys =
            config.kinds.iter().map(|kind| control.keep_keys.get(kind.name).copied().map(Duration::from_millis));
        let clock = Some((control.clock_ms.saturating_add(millis(SLACK)), *at));
        Some(Settings { may_extend: control.format >= 3, has_rows, clock, keep_keys: keep_keys.collect() })
    }

    pub(crate) fn warning(&self, now: Now) -> Option<Warning> {
        let (_, control, at) = self.seen.as_ref()?;
        let stored_ms = control.clock_ms.saturating_add(millis(now.time.since(*at)));
        match Duration::from_millis(now.wall_ms.abs_diff(stored_ms)) {
            _ if self.stranger.1 >= STRANGE_WRITES => Some(Warning::Stranger(self.stranger.0.clone())),
            by if by <= SUSPECT => None,
            by if now.wall_ms > stored_ms => Some(Warning::ClockAhead(by)),
            by => Some(Warning::ClockBehind(by)),
        }
    }
}
