//! The JSON of the routes for the limits of activities.

use process_hub_durable::{ActivityInfo, Rate};
use serde::{Deserialize, Serialize};

#[derive(Debug, Deserialize, Serialize)]
pub struct ActivitiesRow {
    pub activities: Vec<ActivityRow>,
}

/// The limits in effect for one activity.
#[derive(Debug, Deserialize, Serialize)]
pub struct ActivityRow {
    pub name: String,
    pub per_hour: Option<u64>,
    pub concurrency: Option<u32>,
    pub paused: bool,
    /// Whether an operator has set the rate or the concurrency.
    pub overridden: bool,
}

impl From<ActivityInfo> for ActivityRow {
    fn from(ActivityInfo { name, limits, overrides, .. }: ActivityInfo) -> Self {
        Self {
            name: name.to_owned(),
            per_hour: limits.rate.map(Rate::hourly),
            concurrency: limits.concurrency,
            paused: limits.is_paused,
            overridden: overrides.rate.is_some() || overrides.concurrency.is_some(),
        }
    }
}

/// A change of limits. Those that it lacks stay as they are.
#[derive(Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct LimitsBody {
    pub per_hour: Option<u64>,
    pub concurrency: Option<u32>,
    pub paused: Option<bool>,
    /// Whether the rate and the concurrency go back to the activity's constants, unless this change has them.
    pub reset: bool,
}
