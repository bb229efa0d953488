//! Reads that return only confirmed writes.
//!
//! A commit that waits for a synchronous standby becomes visible without it if the wait is cancelled or the primary
//! restarts. A failover would undo such a commit. So a read that finds an unknown version commits a write of its own in
//! the same transaction. The standby receives the log in order, so it confirms all earlier commits with that one.

use std::sync::atomic::Ordering;

use tokio_postgres::Row;

use super::connection::{Parameter, Query};
use super::{Postgres, bytes, column};
use crate::store::{Loaded, Read, StoreError, Version};

/// The smallest write: a message in the log, which changes no table and takes no lock.
pub(super) const CONFIRM: &str = "SELECT pg_logical_emit_message(true, 'process_hub', ''::text);";

pub(super) const CONFIRM_IF_STANDBYS: &str = "
    SELECT pg_logical_emit_message(true, 'process_hub', ''::text)::text WHERE current_setting('synchronous_standby_names') <> ''";

const LOAD_ONE: &str = "
    SELECT 1::bigint, c.version, current_setting('synchronous_standby_names') <> '',
        CASE WHEN c.version = $3 THEN NULL ELSE c.body END
    FROM (SELECT) one LEFT JOIN process_hub_children c ON space = $1 AND id = $2";

const LOAD: &str = "
    SELECT r.n, c.version, (SELECT current_setting('synchronous_standby_names') <> ''),
        CASE WHEN c.version = r.known THEN NULL ELSE c.body END
    FROM unnest($1::text[], $2::text[], $3::bytea[]) WITH ORDINALITY r (space, id, known, n)
    LEFT JOIN LATERAL (SELECT version, body FROM process_hub_children WHERE space = r.space AND id = r.id LIMIT 1) c ON true";

impl Postgres {
    /// The version in the second column.
    pub(super) fn version(&self, row: &Row) -> Result<Option<Version>, StoreError> {
        let version = self.get::<Option<&[u8]>>(row, 1)?.map(|bytes| bytes.try_into().map(Version));
        version.transpose().map_err(|error| self.damaged(error))
    }

    /// Runs queries whose rows begin with the number of a read, a head's version, and whether the server has
    /// synchronous standbys. The versions `known` were confirmed before. If `expects_news`, the first attempt confirms.
    pub(super) async fn read_confirmed(
        &self,
        prelude: &str,
        queries: &[Query<'_>],
        known: &[Option<Version>],
        expects_news: bool,
    ) -> Result<Vec<Vec<Row>>, StoreError> {
        let mut confirms = expects_news && self.0.has_standbys.load(Ordering::Relaxed);
        loop {
            let answers = self
                .0
                .pool
                .run(&[prelude, if confirms { CONFIRM } else { "" }].concat(), queries)
                .await?;
            let Some(first) = answers.iter().flatten().next() else { return Ok(answers) };

            // A snapshot was confirmed as a whole.
            let has_standbys = self.get::<bool>(first, 2)? && !self.0.pool.is_snapshot();
            self.0.has_standbys.store(has_standbys, Ordering::Relaxed);
            if !has_standbys {
                return Ok(answers);
            }

            let mut versions = answers
                .iter()
                .flatten()
                .map(|row| self.version(row))
                .collect::<Result<Vec<_>, _>>()?;
            versions.dedup();

            let mut history = self.history();
            if confirms {
                for version in versions.into_iter().flatten() {
                    history.confirm(version);
                }
                return Ok(answers);
            }

            // An absent record has no version: its removal may be the commit that is not confirmed.
            let is_confirmed = |version| history.is_confirmed(version) || known.contains(&Some(version));
            if versions.into_iter().all(|version| version.is_some_and(is_confirmed)) {
                return Ok(answers);
            }

            confirms = true;
        }
    }

    pub(super) async fn load_batch(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        let writes = self.history().writes;
        let known = column(reads.iter().map(|read| read.known));
        let expects_news = known.contains(&None);
        let answers = if let [Read { key, known: version }] = reads {
            let parameters: [&dyn Parameter; 3] = [&key.space.as_str(), &key.id.as_str(), &version.as_ref().map(bytes)];
            self.read_confirmed("", &[(LOAD_ONE, &parameters)], &known, expects_news)
                .await?
        } else {
            let parameters: [&dyn Parameter; 3] = [
                &column(reads.iter().map(|read| read.key.space.as_str())),
                &column(reads.iter().map(|read| read.key.id.as_str())),
                &column(known.iter().map(|known| known.as_ref().map(bytes))),
            ];
            self.read_confirmed("", &[(LOAD, &parameters)], &known, expects_news).await?
        };

        let mut loaded = vec![Loaded::Absent; reads.len()];
        let places = column(0..reads.len());
        for row in answers.iter().flatten() {
            let (at, Some(version)) = (*self.asked(row, &places)?, self.version(row)?) else { continue };
            let body = self.get::<Option<Vec<u8>>>(row, 3)?;
            loaded[at] = body.map_or(Loaded::Unchanged, |body| Loaded::Found(version, body.into()));

            if self.history().was_replaced(version, writes) {
                let name = self.0.pool.name();
                let key = &reads[at].key;
                let detail =
                    format!("{name}: {:?} of {} has a version that was overwritten", key.id.as_str(), key.space);
                self.history().report_loss(detail);
            }
        }

        Ok(loaded)
    }
}
