//! An operator's view of the activities' limits, and the way to change them.

use litemap::LiteMap;

use super::Durables;
use super::catalog::require_own_store;
use crate::error::{DurableError, ErrorKind};
use crate::requests::{Limits, Rate};
use crate::tasks::Workload;

/// The limits of one activity, as this node has last read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ActivityInfo {
    /// The activity's name.
    pub name: &'static str,
    /// The limits in effect.
    pub limits: Limits,
    /// The limits that an operator has set in place of the activity's constants.
    pub overrides: Limits,
}

impl Durables {
    /// The activities of this node's kinds, in the order of their names.
    #[must_use]
    pub fn activities(&self) -> Vec<ActivityInfo> {
        let Some(node) = self.node() else { return Vec::new() };
        let mut own = LiteMap::new_vec();
        for policy in node.state.config.kinds.iter().flat_map(|kind| &kind.activities) {
            own.insert(policy.name, policy.limits);
        }

        let info = |(name, own): (&'static str, Limits)| {
            let overrides = node.state.host.settings().overrides(name);
            ActivityInfo { name, limits: overrides.or(own), overrides }
        };
        own.into_iter().map(info).collect()
    }

    /// Changes the [overrides](ActivityInfo::overrides) of an activity, as in `|limits| limits.is_paused = true`. They are
    /// stored, and all nodes follow within about 5 s. A limit of `None` goes back to the activity's constant. `change`
    /// may run several times.
    ///
    /// # Errors
    /// When this node has no such activity, or a limit is zero: nothing has changed.
    /// When the store fails: the change may have been stored.
    pub async fn change_limits(&self, activity: &str, change: impl Fn(&mut Limits)) -> Result<(), DurableError> {
        let node = self.open_node()?;
        let known = self.activities();
        require_own_store(node)?;

        let Some(mut limits) = known.iter().find(|it| it.name == activity).map(|it| it.overrides) else {
            let names = Vec::from_iter(known.iter().map(|it| it.name));
            let text = format!("this node has no activity `{activity}`: name one of {names:?}");
            return Err(DurableError::new(ErrorKind::UnknownKind, text));
        };

        change(&mut limits);
        if limits.rate.map(Rate::hourly) == Some(0) || limits.concurrency == Some(0) {
            let text = format!("a limit of `{activity}` cannot be zero: pause the activity instead");
            return Err(DurableError::new(ErrorKind::Invalid, text));
        }

        node.change_control(|control| control.change_limits(activity, &change)).await?;

        let hub = node.layer.hub().id();
        let limits = node.state.host.settings().overrides(activity);
        crate::log::info!(%hub, activity, ?limits, "an operator has changed the limits of an activity");
        Ok(())
    }
}

/// How many attempts of activities run on this node, or have results that are not stored yet.
#[must_use]
pub fn running_attempts(durables: &Durables) -> usize {
    durables.node().map_or(0, |node| node.state.host.running_attempts())
}

/// The work that this node has done lately, or that waits here.
#[must_use]
pub fn workloads(durables: &Durables) -> Vec<Workload> {
    durables
        .node()
        .map(|node| node.state.work.workloads(node.now(), &node.state.host, &node.state.names))
        .unwrap_or_default()
}
