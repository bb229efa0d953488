//! Instances that wait for the user's handlers to alter their specs.

use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use core::time::Duration;

use crate::config::limits;
use crate::spec::ChildSpec;
use crate::time::Time;

/// How long the user's handlers may take for one child. After that, the child starts with its declared spec.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A pending request to alter one instance's spec.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Asked {
    spec: Arc<ChildSpec>,
    until: Time,
}

/// The instances that wait for the user's handlers, by sequence number, so the longest-waiting comes first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Alters {
    wanted: bool,
    asked: BTreeMap<u64, Asked>,
}

impl Alters {
    pub(crate) fn set_wanted(&mut self, wanted: bool) {
        self.wanted = wanted;
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.wanted
    }

    pub(crate) fn ask(&mut self, sequence: u64, spec: Arc<ChildSpec>, now: Time) {
        self.asked.insert(sequence, Asked { spec, until: now + TIMEOUT });
    }

    /// Ends an instance's wait, and returns the spec to start it with: `answer` if that is valid, else the declared
    /// spec. `None` if the instance is not waiting.
    pub(crate) fn answered(&mut self, sequence: u64, answer: Arc<ChildSpec>) -> Option<Arc<ChildSpec>> {
        let declared = self.asked.remove(&sequence)?.spec;
        let fits =
            answer.id == declared.id && answer.metadata.size() <= limits::METADATA && answer.size() <= limits::SPEC;
        Some(if fits { answer } else { declared })
    }

    /// The longest-waiting instance, if its deadline has passed.
    pub(crate) fn expired(&self, now: Time) -> Option<u64> {
        self.asked.first_key_value().filter(|(_, asked)| asked.until <= now).map(|(sequence, _)| *sequence)
    }

    /// Ends an instance's wait, and returns its declared spec.
    pub(crate) fn take(&mut self, sequence: u64) -> Option<Arc<ChildSpec>> {
        self.asked.remove(&sequence).map(|asked| asked.spec)
    }

    pub(crate) fn is_asked(&self, sequence: u64) -> bool {
        self.asked.contains_key(&sequence)
    }

    /// Cancels an instance's wait. Returns whether it was waiting.
    pub(crate) fn forget(&mut self, sequence: u64) -> bool {
        self.asked.remove(&sequence).is_some()
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.asked.first_key_value().map(|(_, asked)| asked.until)
    }
}
