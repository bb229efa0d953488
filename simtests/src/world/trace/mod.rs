//! The trace of a run: a rolling hash of every input and effect. Two runs have equal hashes exactly if the nodes
//! behaved the same.

mod hash;

use process_hub_core::driver::{Effect, Input};

use self::hash::{RollingHash, Traced};
use super::story::Story;
use crate::base::HostId;

/// The trace of a run.
pub(crate) struct Trace {
    hash: RollingHash,
    /// Whether inputs and effects are hashed. Hashing encodes every message, so runs that need no hash turn it off.
    pub(crate) is_hashing: bool,
    /// Prints every step as it happens.
    pub(crate) print: bool,
    /// Collects the lines that concern a violation, unless `print` is set.
    pub(crate) story: Option<Story>,
    /// Collects the time of each event and the hash up to it, to compare two runs.
    pub(crate) log: Option<Vec<(u64, u64)>>,
}

impl std::fmt::Debug for Trace {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Trace({:016x})", self.hash())
    }
}

impl Trace {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            hash: RollingHash::new(seed),
            is_hashing: true,
            print: false,
            story: None,
            log: None,
        }
    }

    /// The hash so far.
    pub(crate) fn hash(&self) -> u64 {
        self.hash.value()
    }

    /// Records an event that is not an input of a node, such as a crash.
    pub(crate) fn record(&mut self, now: u64, host: HostId, label: &str, value: u64) {
        self.event(now, host, &(label, value));
        self.line(true, || format!("{now:>12} n{} -- {label} {value}", host + 1));
    }

    pub(crate) fn input(&mut self, now: u64, host: HostId, input: &Input) {
        self.event(now, host, input);
        self.line(false, || format!("{now:>12} n{} <- {input:?}", host + 1));
    }

    pub(crate) fn effect(&mut self, host: HostId, effect: &Effect) {
        if self.is_hashing {
            effect.trace(&mut self.hash);
        }
        let view = matches!(effect, Effect::ViewChanged { hub: Some(_) });
        self.line(view, || format!("{:>12} n{} -> {effect:?}", "", host + 1));
    }

    fn event(&mut self, now: u64, host: HostId, event: &impl Traced) {
        if !self.is_hashing {
            return;
        }

        ((now, host), event).trace(&mut self.hash);
        if let Some(log) = &mut self.log {
            log.push((now, self.hash.value()));
        }
    }

    fn line(&mut self, always: bool, line: impl FnOnce() -> String) {
        if self.print {
            println!("{}", line());
        } else if let Some(story) = &mut self.story {
            story.add_line(line(), always);
        }
    }
}
