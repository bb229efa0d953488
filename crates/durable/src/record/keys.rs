//! The calls that have taken effect and may still be repeated. A key lives in the head or in a row, never in both.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use smol_str::SmolStr;

use super::{ENTRY, Identity, Origin, Schedule, decode_value, encode_value, is_default, rows};
use crate::store::Entry;
use crate::wire::{CallKey, Refusal};

/// The outcome of a call, which its repeats get too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Outcome {
    Reply(Bytes),
    Failed(String),
}

impl Outcome {
    pub(crate) fn size(&self) -> usize {
        match self {
            Self::Reply(bytes) => bytes.len(),
            Self::Failed(text) => text.len(),
        }
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Keys {
    #[serde(skip_serializing_if = "is_default")]
    pub(super) callers: BTreeMap<u128, Caller>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) named: BTreeMap<SmolStr, Named>,
    /// An upper bound of [`Keys::size`], once [`Keys::fit`] has measured that.
    #[serde(skip)]
    pub(super) at_most: Option<usize>,
}

/// A node, or a child that sends messages.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Caller {
    pub(super) expires_ms: u64,
    pub(super) floor: u64,
    pub(super) outcomes: BTreeMap<u64, Outcome>,
    #[serde(skip_serializing_if = "is_default")]
    pub(super) failing: Option<Box<Failing>>,
}

/// A sender's message whose handler has failed, and will be tried again. The receiver counts the attempts, because a
/// handler can fail after its sender has stopped waiting.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Failing {
    pub(crate) number: u64,
    pub(crate) retry: Schedule,
    pub(crate) error: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Named {
    pub(super) expires_ms: u64,
    pub(super) outcome: Outcome,
    /// The [digest](super::digest()) of the call's message. Formats 1 and 2 have none.
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) digest: Option<u64>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub(super) origin: Option<Origin>,
}

/// The result of looking up a call's key.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    New,
    /// The call's outcome, and the identity of its message if that is known.
    Done(Outcome, Option<Identity>),
    /// The caller no longer awaits this call, and its outcome, if any, was dropped. The call must not run.
    Abandoned,
    Failing(Failing),
}

impl Caller {
    fn size(&self) -> usize {
        let failing = self.failing.as_ref().map_or(0, |failing| ENTRY + failing.error.len());
        ENTRY + failing + self.outcomes.values().map(|outcome| ENTRY + outcome.size()).sum::<usize>()
    }
}

impl Named {
    fn size(&self, name: &str) -> usize {
        ENTRY + name.len() + self.outcome.size()
    }
}

impl Keys {
    /// `None` if the head has neither the name nor the caller, so that a row may have it.
    pub(crate) fn find(&self, key: &CallKey) -> Option<Seen> {
        Some(match key {
            CallKey::Named(name) => {
                let Named { outcome, digest, origin, .. } = self.named.get(name)?;
                Seen::Done(outcome.clone(), digest.map(|digest| (digest, *origin)))
            }
            CallKey::Numbered { caller, number, .. } => {
                let Caller { floor, outcomes, failing, .. } = self.callers.get(caller)?;
                match (outcomes.get(number), failing) {
                    _ if number < floor => Seen::Abandoned,
                    (Some(outcome), _) => Seen::Done(outcome.clone(), None),
                    (None, Some(failing)) if failing.number == *number => Seen::Failing((**failing).clone()),
                    (None, _) => Seen::New,
                }
            }
        })
    }

    /// Drops the outcomes that the caller of `key` no longer awaits.
    pub(crate) fn raise_floor(&mut self, key: &CallKey) {
        if let CallKey::Numbered { caller, floor, .. } = key
            && let Some(caller) = self.callers.get_mut(caller).filter(|caller| caller.floor < *floor)
        {
            caller.floor = *floor;
            caller.outcomes = caller.outcomes.split_off(floor);
        }
    }

    pub(crate) fn insert(&mut self, key: &CallKey, outcome: Outcome, identity: Option<Identity>, expires_ms: u64) {
        let digest = identity.map(|it| it.0);
        let origin = identity.and_then(|it| it.1);
        let name = if let CallKey::Named(name) = key { name.len() } else { ENTRY };
        self.at_most = self.at_most.map(|bytes| bytes + ENTRY + name + outcome.size());

        match key {
            CallKey::Named(name) => {
                drop(self.named.insert(name.clone(), Named { expires_ms, outcome, digest, origin }))
            }
            CallKey::Numbered { caller, number, floor, .. } => {
                let caller = self.caller(*caller, *floor, expires_ms);
                caller.outcomes.insert(*number, outcome);
                caller.failing = None;
            }
        }
    }

    pub(crate) fn set_failing(&mut self, sender: u128, failing: Failing, expires_ms: u64) {
        let caller = self.caller(sender, failing.number, expires_ms);
        caller.failing = Some(Box::new(failing));
        self.at_most = None;
    }

    fn caller(&mut self, id: u128, floor: u64, expires_ms: u64) -> &mut Caller {
        let caller = self.callers.entry(id).or_insert_with(|| Caller { floor, ..Caller::default() });
        caller.expires_ms = caller.expires_ms.max(expires_ms);
        caller
    }

    /// Drops the expired keys. Named keys expire `early_ms` sooner, if an operator has lowered their retention.
    pub(crate) fn expire(&mut self, expiry_ms: u64, early_ms: u64) {
        invariant!(self.at_most.is_none_or(|bytes| self.size() <= bytes), "the keys have outgrown their bound");
        self.callers.retain(|_, caller| caller.expires_ms > expiry_ms);
        self.named
            .retain(|_, named| named.expires_ms.saturating_sub(early_ms) > expiry_ms);
    }

    /// Makes the named keys expire by `latest_ms`, and returns whether any would have lasted longer.
    pub(crate) fn shorten(&mut self, latest_ms: u64) -> bool {
        let longer = self.named.values_mut().filter(|named| named.expires_ms > latest_ms);
        longer.map(|named| named.expires_ms = latest_ms).count() > 0
    }

    /// Keeps every caller until `least_ms` at least.
    pub(super) fn prolong_callers(&mut self, least_ms: u64) {
        for caller in self.callers.values_mut() {
            caller.expires_ms = caller.expires_ms.max(least_ms);
        }
    }

    /// Takes out the keys that may move, if they have more than `room` bytes, and returns their rows. All move together,
    /// so that most writes have no rows, and the rows of the others share pages of the store.
    pub(crate) fn move_out(&mut self, room: usize, must_stay: impl Fn(&u128) -> bool) -> Vec<Entry> {
        let moving = self
            .callers
            .iter()
            .filter(|(id, _)| !must_stay(id))
            .map(|(_, caller)| caller.size());
        if moving.sum::<usize>() + self.named_size() <= room {
            return Vec::new();
        }

        let callers = self.callers.extract_if(.., |id, _| !must_stay(id));
        let callers = callers.map(|(id, it)| Entry::new(rows::caller_key(id), encode_value(&it), Some(it.expires_ms)));
        let named = std::mem::take(&mut self.named).into_iter();
        let named = named.map(|(name, it)| Entry::new(rows::named_key(&name), encode_value(&it), Some(it.expires_ms)));
        callers.chain(named).collect()
    }

    /// Takes in a row that [`Keys::move_out`] has returned.
    pub(crate) fn move_in(&mut self, key: &[u8], value: &[u8]) -> Result<(), Refusal> {
        self.at_most = None;
        match rows::Name::of(key) {
            Some(rows::Name::Caller(id)) => drop(self.callers.insert(id, decode_value(value)?)),
            Some(rows::Name::Named(name)) => drop(self.named.insert(name.into(), decode_value(value)?)),
            _ => {}
        }

        Ok(())
    }

    pub(crate) fn append(&mut self, other: Self) {
        self.callers.extend(other.callers);
        self.named.extend(other.named);
        self.at_most = None;
    }

    /// The replies that a repeat can still get after this time.
    #[cfg(feature = "json")]
    pub(crate) fn named_replies(&self, expiry_ms: u64) -> impl Iterator<Item = &Bytes> {
        let kept = self.named.values().filter(move |named| named.expires_ms > expiry_ms);
        kept.filter_map(|named| {
            if let Outcome::Reply(reply) = &named.outcome {
                Some(reply)
            } else {
                None
            }
        })
    }

    /// When each entry expires, by the name that its row would have.
    pub(crate) fn expiries(&self) -> impl Iterator<Item = (Bytes, u64)> {
        let callers = self
            .callers
            .iter()
            .map(|(id, caller)| (rows::caller_key(*id), caller.expires_ms));
        callers.chain(self.named.iter().map(|(name, named)| (rows::named_key(name), named.expires_ms)))
    }

    pub(super) fn last_expiry(&self) -> Option<u64> {
        let callers = self.callers.values().map(|caller| caller.expires_ms);
        callers.chain(self.named.values().map(|named| named.expires_ms)).max()
    }

    /// The bytes that are free again once the callers have received their replies.
    pub(crate) fn awaited_size(&self) -> usize {
        let outcomes = self.callers.values().flat_map(|caller| caller.outcomes.values().skip(1));
        outcomes.map(|outcome| ENTRY + outcome.size()).sum()
    }

    pub(crate) fn len(&self) -> usize {
        self.callers.len() + self.named.len()
    }

    pub(crate) fn size(&self) -> usize {
        self.callers.values().map(Caller::size).sum::<usize>() + self.named_size()
    }

    fn named_size(&self) -> usize {
        self.named.iter().map(|(name, named)| named.size(name)).sum()
    }

    /// Whether the keys have at most `room` bytes. A busy child has hundreds, so they are only measured near that limit.
    pub(crate) fn fit(&mut self, room: usize) -> bool {
        if self.at_most.is_none_or(|bytes| bytes > room) {
            self.at_most = Some(self.size());
        }
        self.at_most <= Some(room)
    }
}
