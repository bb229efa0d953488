//! The settings in a node's hellos, and whether another node's are compatible.

use alloc::vec::Vec;

use smol_str::{SmolStr, format_smolstr};

use crate::config::HubConfig;
use crate::message::Hello;

/// Before the name of a field that must be equal. A hello without any comes from a build that wants all fields equal.
const SHARED: &str = "shared ";

/// A setting that must be equal and is not: its name, this node's value, the other's.
pub type Difference = (SmolStr, SmolStr, SmolStr);

/// What a node's hellos say of its configuration of the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Terms {
    /// A digest of all fields.
    pub(crate) digest: u64,
    /// All fields, and behind them those that must be equal.
    pub(crate) fields: Vec<(SmolStr, SmolStr)>,
}

impl Terms {
    pub(crate) fn of(config: &HubConfig) -> Self {
        let mut fields = config.fields();
        let shared = config.shared_fields().into_iter();
        fields.extend(shared.map(|(name, value)| (format_smolstr!("{SHARED}{name}"), value)));
        Self { digest: config.digest(), fields }
    }

    /// The fields that keep this node from sharing the hub with another one; `None` if nothing does.
    pub(crate) fn differing(&self, hello: &Hello) -> Option<Vec<Difference>> {
        if hello.config == self.digest {
            return None;
        }
        let names_shared = hello.fields.iter().any(|(name, _)| name.starts_with(SHARED));
        let mut differing = Vec::new();
        for (name, ours) in self.fields.iter().filter(|(name, _)| name.starts_with(SHARED) == names_shared) {
            // A field that only one side has depends on another field, which differs itself.
            let theirs = hello.fields.iter().find(|(other, _)| other == name).map(|(_, theirs)| theirs);
            if let Some(theirs) = theirs.filter(|theirs| *theirs != ours) {
                differing.push((SmolStr::new(name.trim_start_matches(SHARED)), ours.clone(), theirs.clone()));
            }
        }
        (!names_shared || !differing.is_empty()).then_some(differing)
    }
}
