//! The parts of a restore beside the children: an operator's settings, and a count of the work that will resume. They serve
//! the program `process-hub`, and may change in any release.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{Archive, INBOX, invalid};
use crate::error::DurableError;
use crate::machine::Control;
use crate::record::export::{Part, unseal};
use crate::record::millis;
use crate::requests::{Limits, Rate};
use crate::tasks::SHORTEST_KEYS;

/// The settings of `durable keep-keys` and `durable limit`, as a backup holds them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct OperatorSettings {
    keep_keys_ms: BTreeMap<String, u64>,
    limits: BTreeMap<String, Limits>,
}

impl OperatorSettings {
    /// Fails if the commands would refuse one of the values.
    ///
    /// # Errors
    /// The error names the kind or the activity.
    pub fn check(&self) -> Result<(), DurableError> {
        let kind = self.keep_keys_ms.iter().find(|(_, keep_ms)| **keep_ms < millis(SHORTEST_KEYS));
        let activity = self
            .limits
            .iter()
            .find(|(_, it)| it.rate.map(Rate::hourly) == Some(0) || it.concurrency == Some(0));
        let name = kind.map(|(name, _)| name).or(activity.map(|(name, _)| name));
        name.map_or(Ok(()), |name| Err(invalid(format!("the setting of `{name}` is too low: raise or remove it"))))
    }

    fn complete(&self, control: &mut Control) {
        for (kind, keep_ms) in &self.keep_keys_ms {
            control.keep_keys.entry(kind.clone()).or_insert(*keep_ms);
        }

        for (activity, limits) in &self.limits {
            if !control.limits().contains_key(activity) {
                control.change_limits(activity, |it| *it = *limits);
            }
        }
    }
}

#[doc(hidden)]
impl Archive {
    /// The settings for a backup.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn settings(&self) -> Result<OperatorSettings, DurableError> {
        let (_, control) = self.control().await?;
        Ok(OperatorSettings { limits: control.limits().clone(), keep_keys_ms: control.keep_keys })
    }

    /// Stores the settings of the kinds and activities that have none.
    ///
    /// # Errors
    /// When a value is too low, or the store fails.
    pub async fn add_settings(&self, settings: &OperatorSettings) -> Result<(), DurableError> {
        settings.check()?;
        let node = self
            .node()
            .ok_or_else(|| invalid("a move copies the settings by itself: omit this step"))?;
        Ok(node.change_control(|control| settings.complete(control)).await.map(drop)?)
    }
}

/// The work that children resume after a restore.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct PendingWork {
    /// The alarms that are set.
    pub alarms: u64,
    /// The pending activities and asks.
    pub requests: u64,
    /// The unsent messages, and those in the inbox.
    pub messages: u64,
}

impl PendingWork {
    /// Counts the work in an exported record. Returns whether the record is the last of a child that has a state.
    pub fn add(&mut self, kind: &str, id: &str, record: &[u8]) -> bool {
        self.messages = self.messages.saturating_add((kind == INBOX).into());
        let part = unseal(kind, id, record)
            .ok()
            .and_then(|sealed| Part::decode(sealed.unwrap_or(record)).ok());
        let Some(head) = part.as_ref().and_then(Part::head) else { return false };

        let own = [head.alarms.len(), head.pending.len(), head.outbox.messages.len()];
        let spilled = head.spilled.as_ref().map_or([0; 3], |it| [it.alarms, it.requests, it.messages]);
        for ((sum, own), spilled) in [&mut self.alarms, &mut self.requests, &mut self.messages]
            .into_iter()
            .zip(own)
            .zip(spilled)
        {
            *sum = sum.saturating_add(own as u64).saturating_add(spilled);
        }

        head.state.is_some()
    }
}
