//! The periodic checks of the server: for settings that can lose acknowledged writes, and for bloat.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::time::{Duration, Instant};

use process_hub_typed::__private::layer::Symptom;
use tokio::time::timeout;

use super::errors::Failure;
use super::{Postgres, column};
use crate::store::{StoreError, StoreTrouble};
use crate::tasks::lock;

/// How often a probe looks.
const EVERY: Duration = Duration::from_secs(30);
/// How long a check may delay the probe, which fails at the hub's timeout.
const LONGEST: Duration = Duration::from_secs(2);

/// The server hides `sync_state` from an ordinary user, but shows the standbys' names. Logical replicas have a database.
const SETTINGS: &str = "
    SELECT current_setting('fsync') = 'off', current_setting('synchronous_standby_names'), ARRAY(
        SELECT r.application_name FROM pg_stat_replication r JOIN pg_stat_activity a USING (pid)
        WHERE a.datid IS NULL AND r.application_name !~ '^(pg_basebackup|pg_receivewal|barman_)')";

#[derive(Default)]
pub(super) struct Watch {
    began: Option<Instant>,
    pub(super) bloat: Option<StoreError>,
    settings: Vec<Symptom>,
    has_failed: bool,
    unchecked: Option<Symptom>,
}

impl Watch {
    pub(super) fn risks(&self) -> Vec<Symptom> {
        self.settings.iter().chain(&self.unchecked).cloned().collect()
    }
}

/// The risk of these standbys under the setting `synchronous_standby_names`, for a connection string with `hosts` hosts.
fn standby_risk(setting: &str, standbys: &[&str], hosts: usize) -> Option<Symptom> {
    // Every second piece is a quoted name.
    let pieces = setting.split('"').enumerate();
    let names = column(pieces.flat_map(|(at, piece)| piece.split(move |c| at % 2 == 0 && " ,()".contains(c))));
    let is_named = |it: &&str| {
        names
            .iter()
            .any(|name| *name == "*" || !name.is_empty() && name.eq_ignore_ascii_case(it))
    };

    // A commit waits only for this many of the named standbys.
    let number = setting
        .split_once('(')
        .and_then(|(head, _)| head.split_whitespace().next_back()?.parse::<usize>().ok());
    let safe = standbys.iter().copied().filter(is_named).count().min(number.unwrap_or(1));
    let check = match () {
        () if safe == standbys.len() => return None,
        // Finding `store_unsafe` (warning): while PostgreSQL has `fsync = off`, or has only
        //   [asynchronous standbys](../durable/postgres.md#failover) and the connection string has several hosts
        () if safe == 0 && hosts > 1 => "store_unsafe",
        // The standby may be a replica for reads, or a failover manager may promote only a synchronous one.
        // Finding `standby_asynchronous` (note): while all standbys are asynchronous, and the connection string has one
        //   host; or while some are, and it has more hosts than the primary and its synchronous standbys
        () if safe == 0 || hosts > safe + 1 => "standby_asynchronous",
        () => return None,
    };

    let problem = format!(
        "a failover can lose acknowledged calls, since a commit waits for {safe} of these standbys: {}",
        standbys.join(", ")
    );
    let remedy = "promote only a synchronous standby, or let `synchronous_standby_names` name and count each standby";
    Some(Symptom::new(check, "an asynchronous standby", &problem, remedy))
}

impl Postgres {
    /// Checks if that is due. A failure does not fail the probe, since the store works without these checks.
    pub(super) async fn watch(&self) {
        {
            let mut watch = lock(&self.0.watch);
            if watch.began.is_some_and(|at| at.elapsed() < EVERY) {
                return;
            }
            // Note the attempt first, so that the next probe does not repeat one that was abandoned.
            watch.began = Some(Instant::now());
        }

        let store = self.0.pool.name();
        let late = |_| Failure::new(StoreTrouble::Unreachable, &store, "a query of its statistics timed out").error;
        let settings = timeout(LONGEST, self.unsafe_settings()).await.map_err(late).flatten();
        let bloat = timeout(LONGEST, self.measure()).await.map_err(late).flatten();
        let mut watch = lock(&self.0.watch);
        let known = watch.risks();
        let failure = settings
            .map(|found| watch.settings = found)
            .and(bloat.map(|found| watch.bloat = found))
            .err();
        watch.unchecked =
            StoreError::lasting(failure, &mut watch.has_failed).map(|it| it.unchecked("settings and bloat"));

        for risk in watch
            .risks()
            .iter()
            .filter(|risk| !known.iter().any(|it| it.message == risk.message))
        {
            crate::log::warn!(store, problem = risk.message, remedy = risk.remedy, "the store may be unsafe");
        }
    }

    async fn unsafe_settings(&self) -> Result<Vec<Symptom>, StoreError> {
        let row = self.query_one(SETTINGS).await?;
        let problem = "the server runs with `fsync = off`, so a power loss can undo acknowledged calls";
        let fsync = self
            .get::<bool>(&row, 0)?
            .then(|| Symptom::new("store_unsafe", "fsync", problem, "turn `fsync` on"));
        let standby = standby_risk(self.get(&row, 1)?, &self.get::<Vec<&str>>(&row, 2)?, self.0.pool.hosts());
        Ok(fsync.into_iter().chain(standby).collect())
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_the_number_in_the_setting_is_synchronous() {
        let warning = Some("store_unsafe");
        let note = Some("standby_asynchronous");
        for (setting, expected) in [("", warning), ("*", note), ("a", note), ("ANY 1 (a, b)", note), ("2 (*)", None)] {
            let check = super::standby_risk(setting, &["a", "b"], 3).map(|risk| risk.check);
            assert_eq!(check.as_deref(), expected, "{setting}");
        }
    }
}
