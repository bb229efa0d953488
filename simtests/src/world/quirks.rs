//! Random faults of the network and the children. Each draw uses its own random stream, so removing one fault does not
//! change the others. Faults are recorded, so a run can be replayed with all or some of them.

use std::collections::{BTreeMap, BTreeSet};

use process_hub_core::hashing::stable_hash;
use smol_str::SmolStr;

use crate::base::HostId;
use crate::base::random::{Purpose, Random};

/// A type of random fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum QuirkKind {
    StartFails,
    StartSlow,
    EndsInError,
    EndsContent,
    HangsOnStop,
    CallFails,
    Altered,
    AlterHangs,
    RelayedTwice,
    RelayedLate,
    TailLost,
    StateRefused,
    StateHangs,
    StateSlow,
    StateBig,
    TakeRefused,
    TakeHangs,
    Corrupted,
    TimerTwice,
    Forged,
    TakeSlow,
    Misdelivered,
    AcknowledgedLate,
    HookAsks,
    ToldLate,
    StateStale,
    DiskFails,
    StartHangs,
    AlteredBadly,
    SaveFails,
    Watched,
    Idles,
    MoveHandlerHangs,
    ServingFails,
    ServingSlow,
    ServingHangs,
}

/// A kind of point at which a random fault can occur, such as a child's start. The occasions of each kind are numbered
/// separately.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Occasion {
    Start,
    Up,
    Stop,
    Call,
    Alter,
    Relay,
    Close,
    Handle,
    Freeze,
    State,
    Give,
    Take,
    Frame,
    Timer,
    Send,
    Envelope,
    Acknowledge,
    Hook,
    ChildEvent,
    Boot,
    Save,
    Part,
    Watch,
    Idle,
    MoveHandler,
    Begin,
    Begun,
}

/// One recorded occurrence of a random fault.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub(crate) struct Quirk {
    pub(crate) what: QuirkKind,
    /// The index of the host where the fault occurred.
    pub(crate) host: HostId,
    /// The name of the child or peer concerned.
    pub(crate) of: SmolStr,
    /// The occasion on which the fault occurred, counted from 0 for this `host` and this child or peer (`of`).
    pub(crate) nth: u32,
}

/// One occasion for a fault, with a separate random stream.
#[derive(Clone, Debug)]
pub(crate) struct Roll {
    host: HostId,
    subject: SmolStr,
    nth: u32,
    random: Random,
    uses_min_durations: bool,
}

impl Roll {
    /// A random duration from `low` to `high`, in microseconds. Always `low` if `uses_min_durations` is set.
    pub(crate) fn span(&mut self, low: u64, high: u64) -> u64 {
        let span = self.random.log_between(low, high);
        if self.uses_min_durations { low } else { span }
    }

    /// A random number below `all`.
    pub(crate) fn below(&mut self, all: usize) -> usize {
        self.random.below(all)
    }

    /// True in half of the cases.
    pub(crate) fn coin(&mut self) -> bool {
        self.random.coin()
    }
}

#[derive(Debug)]
enum Source {
    /// Faults are drawn at their rates and recorded.
    Drawn(Vec<Quirk>),
    /// Only these recorded faults occur.
    Recorded(BTreeSet<Quirk>),
}

/// The source of all random faults.
#[derive(Debug)]
pub(crate) struct Dice {
    seed: u64,
    source: Source,
    counts: BTreeMap<(Occasion, HostId, SmolStr), u32>,
    /// Whether every random duration takes its minimum.
    uses_min_durations: bool,
    /// Whether a fault has occurred since [`Dice::take_new_quirk`].
    has_new_quirk: bool,
    /// Whether the world is in a quiet phase, in which no fault is drawn.
    pub(crate) is_quiet: bool,
}

impl Dice {
    /// Dice that draw faults at the rates that callers pass.
    pub(crate) fn drawn(seed: u64) -> Self {
        Self {
            seed,
            source: Source::Drawn(Vec::new()),
            counts: BTreeMap::new(),
            uses_min_durations: false,
            has_new_quirk: false,
            is_quiet: false,
        }
    }

    /// Dice that replay the recorded `quirks`.
    pub(crate) fn replaying(seed: u64, quirks: &[Quirk], least: bool) -> Self {
        let source = Source::Recorded(quirks.iter().cloned().collect());
        Self {
            seed,
            source,
            counts: BTreeMap::new(),
            uses_min_durations: least,
            has_new_quirk: false,
            is_quiet: false,
        }
    }

    /// The faults recorded so far.
    pub(crate) fn recorded(&self) -> Vec<Quirk> {
        match &self.source {
            Source::Drawn(noted) => noted.clone(),
            Source::Recorded(noted) => noted.iter().cloned().collect(),
        }
    }

    /// Whether a fault has occurred since the last call. `TailLost` and `TimerTwice` do not count: they can occur on
    /// any closing link and any timer. Nor does a monitor count.
    pub(crate) fn take_new_quirk(&mut self) -> bool {
        std::mem::take(&mut self.has_new_quirk)
    }

    /// Draws whether a rare fault occurs on this occasion, and returns the roll if it does. In runs where the fault
    /// cannot occur at all, the occasion is not counted.
    pub(crate) fn roll_for(
        &mut self,
        kind: QuirkKind,
        rate: u32,
        occasion: Occasion,
        host: HostId,
        of: &str,
    ) -> Option<Roll> {
        let ever = match &self.source {
            Source::Drawn(_) => rate > 0,
            Source::Recorded(noted) => noted.iter().any(|quirk| quirk.what == kind),
        };
        let roll = ever.then(|| self.roll(occasion, host, of))?;
        self.occurs(&roll, kind, rate).then_some(roll)
    }

    /// Counts one more occasion of this kind for `host` and the child or peer named `of`, and returns its random stream
    /// (`Roll`).
    pub(crate) fn roll(&mut self, occasion: Occasion, host: HostId, of: &str) -> Roll {
        let of = SmolStr::new(of);
        let count = self.counts.entry((occasion, host, of.clone())).or_default();
        let nth = *count;
        *count += 1;

        let key = [occasion as u64, host as u64, stable_hash(of.as_bytes()), u64::from(nth)];
        let random = Random::keyed(self.seed, Purpose::Children, key);
        Roll { host, subject: of, nth, random, uses_min_durations: self.uses_min_durations }
    }

    /// Whether the child or host named `of` is faulty throughout the run. The probability is `rate` in a million.
    pub(crate) fn is_always_faulty(&self, of: &str, rate: u32) -> bool {
        rate > 0 && Random::keyed(self.seed, Purpose::Quirks, [u64::MAX, stable_hash(of.as_bytes())]).chance(rate)
    }

    /// Whether the fault `kind` occurs on this roll. Its probability is `rate` in a million; in a replay it occurs only
    /// if it was recorded.
    pub(crate) fn occurs(&mut self, roll: &Roll, kind: QuirkKind, rate: u32) -> bool {
        let quirk = || Quirk { what: kind, host: roll.host, of: roll.subject.clone(), nth: roll.nth };
        let odd = match &mut self.source {
            _ if self.is_quiet => false,
            Source::Drawn(_) if rate == 0 => false,
            Source::Drawn(noted) => {
                let key = [kind as u64, roll.host as u64, stable_hash(roll.subject.as_bytes()), u64::from(roll.nth)];
                let odd = Random::keyed(self.seed, Purpose::Quirks, key).chance(rate);
                if odd {
                    noted.push(quirk());
                }
                odd
            }
            Source::Recorded(noted) => !noted.is_empty() && noted.contains(&quirk()),
        };

        self.has_new_quirk |= odd && !matches!(kind, QuirkKind::TailLost | QuirkKind::TimerTwice | QuirkKind::Watched);
        odd
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn odd(dice: &mut Dice, host: HostId, times: usize) -> Vec<bool> {
        let mut one = || {
            let roll = dice.roll(Occasion::Start, host, "c1");
            dice.occurs(&roll, QuirkKind::StartFails, 500_000)
        };
        (0..times).map(|_| one()).collect()
    }

    #[test]
    fn hosts_draw_faults_independently() {
        let mut one = Dice::drawn(5);
        let mut other = Dice::drawn(5);
        odd(&mut other, 2, 7);
        assert_eq!(odd(&mut one, 1, 50), odd(&mut other, 1, 50));
    }

    #[test]
    fn replay_repeats_only_recorded_faults() {
        let mut drawn = Dice::drawn(5);
        let was = odd(&mut drawn, 1, 50);
        let mut notes = drawn.recorded();
        assert_eq!(odd(&mut Dice::replaying(5, &notes, false), 1, 50), was);

        let gone = notes.remove(0);
        let is = odd(&mut Dice::replaying(5, &notes, false), 1, 50);
        let differ: Vec<_> = (0..50).filter(|at| was[*at] != is[*at]).collect();
        assert_eq!(differ, [gone.nth as usize]);
    }
}
