//! Notices dead row versions that pile up, and finds the snapshot for which the server keeps them.

use super::Postgres;
use crate::store::{StoreError, StoreTrouble};

/// This many dead versions slow a busy child down, if an old snapshot keeps them.
const DEAD: i64 = 10_000;
/// Dead versions of this many bytes are reported whatever the cause, if they take over half of the tables.
const WASTED: i64 = 256 << 20;

/// The dead versions, their estimated bytes and the size of the tables; the oldest holder of a snapshot; and whether
/// that holder is old. Its age is counted in transactions too, because the server hides the times of other users. A
/// node's own backup ends by itself, so it never counts as old.
const MEASURE: &str = "
    WITH tables AS (
        SELECT t, pg_stat_get_dead_tuples(t) AS dead, pg_stat_get_live_tuples(t) AS live
        FROM unnest('{process_hub_children, process_hub_rows, process_hub_index}'::text[]) name,
            LATERAL (SELECT oid, reltoastrelid FROM pg_class WHERE oid = to_regclass(name)) c,
            unnest(ARRAY[c.oid, nullif(c.reltoastrelid, 0)]) t),
    holders (sort, name, age, since, is_backup) AS (
        SELECT CASE WHEN datid IS NULL THEN 'standby' ELSE 'process' END,
            format('%s (user %L, application %L)', pid, usename, application_name),
            greatest(age(backend_xid), CASE WHEN datid IS NULL OR datname = current_database() THEN age(backend_xmin) END),
            xact_start, usename = current_user AND application_name = current_setting('application_name')
        FROM pg_stat_activity WHERE pid <> pg_backend_pid() AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
        UNION ALL SELECT 'replication slot', quote_literal(slot_name), age(xmin), NULL, false FROM pg_replication_slots
        UNION ALL SELECT 'prepared transaction', quote_literal(gid), age(transaction), prepared, false FROM pg_prepared_xacts)
    SELECT dead, wasted, size, sort, name,
        coalesce(NOT is_backup AND (age >= 100000 OR since < now() - interval '1 minute'), false)
    FROM (SELECT coalesce(sum(dead), 0)::bigint AS dead, coalesce(sum(pg_relation_size(t)), 0)::bigint AS size,
            coalesce(sum(pg_relation_size(t)::float8 * dead / nullif(dead + live, 0)), 0)::bigint AS wasted FROM tables) sums
    LEFT JOIN (SELECT * FROM holders WHERE age >= 1000 ORDER BY age DESC LIMIT 1) oldest ON true";

impl Postgres {
    pub(super) async fn measure(&self) -> Result<Option<StoreError>, StoreError> {
        let row = self.query_one(MEASURE).await?;
        let dead: i64 = self.get(&row, 0)?;
        let wasted: i64 = self.get(&row, 1)?;

        let size: i64 = self.get(&row, 2)?;
        let holder = self.get::<Option<&str>>(&row, 3)?.zip(self.get::<Option<&str>>(&row, 4)?);
        let is_held = dead >= DEAD && self.get::<bool>(&row, 5)?;
        let is_large = wasted >= WASTED && wasted > size / 2;
        if !is_held && !is_large {
            return Ok(None);
        }

        let remedy = match holder.map(|(sort, _)| sort) {
            Some("process") => "let that transaction finish, or end it with `pg_terminate_backend`",
            Some("standby") => "end the long query on that standby, or turn its `hot_standby_feedback` off",
            Some("replication slot") => "let that slot's standby catch up, or use `pg_drop_replication_slot`",
            Some(_) => "end that transaction with `COMMIT PREPARED` or `ROLLBACK PREPARED`",
            None => "run `VACUUM`, and check that autovacuum is on and keeps up",
        };

        let cause = holder.map(|(sort, name)| format!(", and the oldest snapshot belongs to {sort} {name}"));
        let name = self.0.pool.name();
        let megabytes = wasted / 1_000_000;
        let cause = cause.unwrap_or_default();
        let detail = format!("{name}: {dead} dead row versions take about {megabytes} MB{cause}");
        let mut error = StoreError::new(StoreTrouble::Bloated, detail);
        error.words.1 = remedy;
        Ok(Some(error))
    }
}
