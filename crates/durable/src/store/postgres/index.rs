//! The index in a PostgreSQL table.
//!
//! The column `indexed` of a head has the version of its index; a release that does not know it leaves 0 there. Each
//! indexed space has a partial index on that column, so the heads of other spaces are written as before.

use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tokio_postgres::error::SqlState;

use super::connection::Parameter;
use super::probe::ONE_AT_A_TIME;
use super::schema::BRIEFLY;
use super::{Postgres, column, signed};
use crate::index::IndexValue;
use crate::store::index::tracker;
use crate::store::{IndexPage, IndexRead, IndexStore, StoreError};
use crate::tasks::lock;

const TABLE: &str = "ALTER TABLE process_hub_children ADD COLUMN IF NOT EXISTS indexed bigint NOT NULL DEFAULT 0; \
    CREATE TABLE IF NOT EXISTS process_hub_index (space text COLLATE \"C\", id text COLLATE \"C\", \
    name text COLLATE \"C\", text_value text COLLATE \"C\", integer_value bigint, PRIMARY KEY (space, id, name)); \
    CREATE INDEX IF NOT EXISTS process_hub_by_text_value ON process_hub_index (space, name, text_value, id) \
    WHERE text_value IS NOT NULL; \
    CREATE INDEX IF NOT EXISTS process_hub_by_integer_value ON process_hub_index (space, name, integer_value, id) \
    WHERE integer_value IS NOT NULL;";

/// Whether the table exists, whether this user may use it, and whether the index `$1` is valid. Then the user's name and
/// the space `$2`, both quoted, and the schemas.
const STATE: &str = "
    SELECT to_regclass('process_hub_by_integer_value') IS NOT NULL AND to_regclass('process_hub_by_text_value') IS NOT NULL,
        (SELECT bool_and(has_table_privilege(to_regclass('process_hub_index'), privilege)) IS NOT FALSE
         FROM unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) privilege),
        (SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass($1)), quote_ident(current_user), quote_literal($2),
        (SELECT string_agg(quote_ident(name), ', ') FROM unnest(current_schemas(false)) name)";

const LOCK_ATTEMPTS: usize = 6;
const LOCK_PAUSE: Duration = Duration::from_millis(400);
/// A change that has failed is not tried again for this long, since each attempt holds up the other nodes.
const REFUSAL_LASTS: Duration = Duration::from_secs(600);
/// A transaction, such as that of a backup, may end soon. So this refusal lasts only for `LOCKED_LASTS`.
const LOCKED: &str = "a long transaction, such as a dump, keeps the index from being created, so start this node later";
const LOCKED_LASTS: Duration = Duration::from_secs(20);

/// A search is planned for its parameters. Only then can it use the partial index, and drop the branches that it does
/// not take.
const PLAN: &str = "SET LOCAL plan_cache_mode = force_custom_plan;";

/// The rows of a search, unordered. A scan stops only at the first column of a row comparison, so the bounds are also
/// given as plain conditions wherever many entries could have the bound's value. `OFFSET 0` fixes the order of joins.
#[rustfmt::skip]
macro_rules! search {
    ($value:literal, $order:literal) => {
        concat!(
            "SELECT state.is_partial, NULL::bytea, state.has_standbys, hit.id, e.name, e.text_value, e.integer_value
            FROM (SELECT current_setting('synchronous_standby_names') <> '' AS has_standbys, coalesce(
                (SELECT true FROM process_hub_children WHERE space = $1 AND NOT deleted AND indexed < $10 ORDER BY indexed LIMIT 1),
                (SELECT true FROM process_hub_children WHERE space = $1 AND NOT deleted AND indexed > $11 ORDER BY indexed LIMIT 1),
                false) AS is_partial OFFSET 0) state
            LEFT JOIN ((
                SELECT id FROM process_hub_index WHERE $8 = '' AND space = $1 AND name = $2 AND ", $value, " IS NOT NULL
                AND CASE WHEN $3 = $5 THEN ", $value, " = $3 AND id >= $4 AND id < $6
                    WHEN $6 = '' THEN (", $value, ", id) >= ($3, $4) AND ", $value, " < $5
                    ELSE (", $value, ", id) >= ($3, $4) AND (", $value, ", id) < ($5, $6) END
                ORDER BY ", $value, $order, ", id", $order, " LIMIT $9
            ) UNION ALL (
                SELECT id FROM (SELECT * FROM process_hub_index WHERE space = $1 AND id >= $7 AND id < $8 OFFSET 0) few
                WHERE $8 <> '' AND name = $2 AND (", $value, ", id) >= ($3, $4) AND (", $value, ", id) < ($5, $6)
                ORDER BY ", $value, $order, ", id", $order, " LIMIT $9
            )) hit ON true
            LEFT JOIN LATERAL (SELECT * FROM process_hub_index WHERE space = $1 AND id = hit.id OFFSET 0) e ON true"
        )
    };
}

impl Postgres {
    async fn prepare_index(&self, space: &str) -> Result<(), StoreError> {
        let name = tracker(space);
        let state = self.query("", (STATE, &[&name.as_str(), &space])).await?.pop();
        let state = state.ok_or_else(|| self.damaged("it has not answered a query"))?;
        let user: &str = self.get(&state, 3)?;
        let space: &str = self.get(&state, 4)?;
        let schemas: &str = self.get(&state, 5)?;
        let heads =
            format!("IF NOT EXISTS {name} ON process_hub_children (indexed) WHERE space = {space} AND NOT deleted;");
        let refusal = |problem: &str| {
            self.unfit(format!(
                "{problem}; one statement at a time, an administrator must run: SET search_path = {schemas}; {TABLE} \
                 DROP INDEX CONCURRENTLY IF EXISTS {name}; CREATE INDEX CONCURRENTLY {heads} \
                 GRANT SELECT, INSERT, UPDATE, DELETE ON process_hub_index TO {user};"
            ))
        };

        if !self.get::<bool>(&state, 1)? {
            return Err(refusal("this user may not use the table of the index"));
        }

        let is_valid: Option<bool> = self.get(&state, 2)?;
        if is_valid == Some(false) {
            return Err(refusal("the build of an index has not finished"));
        }

        let steps = [(self.get(&state, 0)?, TABLE.to_owned()), (is_valid.is_some(), format!("CREATE INDEX {heads}"))];
        for (_, sql) in steps.iter().filter(|(is_done, _)| !is_done) {
            let refused = *lock(&self.0.index_refusal);
            if let Some((at, problem)) = refused
                && at.elapsed() < (if problem == LOCKED { LOCKED_LASTS } else { REFUSAL_LASTS })
            {
                return Err(refusal(problem));
            }

            if let Some(problem) = self.change_schema(sql).await? {
                *lock(&self.0.index_refusal) = Some((Instant::now(), problem));
                return Err(refusal(problem));
            }
        }

        Ok(())
    }

    /// Returns the reason if the change is left to an administrator.
    async fn change_schema(&self, sql: &str) -> Result<Option<&'static str>, StoreError> {
        // The first version of `process_hub_send` keeps its lock on the table. The relay reports a failure to replace it.
        if self.has_inboxes().await? {
            let _ = self.mend_inbox().await;
        }

        for _ in 0..LOCK_ATTEMPTS {
            let Err(failure) = self.0.pool.run(&format!("{ONE_AT_A_TIME} {BRIEFLY} {sql}"), &[]).await else {
                return Ok(None);
            };
            match failure.code {
                Some(SqlState::INSUFFICIENT_PRIVILEGE) => return Ok(Some("this user may not create the index")),
                Some(SqlState::QUERY_CANCELED) => {
                    return Ok(Some("creating the index would block writes for too long"));
                }
                Some(SqlState::LOCK_NOT_AVAILABLE) => tokio::time::sleep(LOCK_PAUSE).await,
                _ => return Err(failure.error),
            }
        }

        Ok(Some(LOCKED))
    }

    async fn search_index(&self, read: &IndexRead) -> Result<IndexPage, StoreError> {
        let IndexRead { from, below, .. } = read;
        let sql = match (&from.0, read.is_descending) {
            (IndexValue::Text(_), false) => search!("text_value", " ASC"),
            (IndexValue::Text(_), true) => search!("text_value", " DESC"),
            (IndexValue::Integer(_), false) => search!("integer_value", " ASC"),
            (IndexValue::Integer(_), true) => search!("integer_value", " DESC"),
        };

        let space = read.space.as_str();
        let ids = read.ids.clone().unwrap_or_default();
        let limit = signed(read.limit);
        let oldest = signed(*read.versions.start());
        let newest = signed(*read.versions.end());
        let parameters: [&dyn Parameter; 11] =
            [&space, &read.name, &from.0, &from.1, &below.0, &below.1, &ids.start, &ids.end, &limit, &oldest, &newest];
        let answers = self.read_confirmed(PLAN, &[(sql, &parameters)], &[], true).await?;
        let mut page = IndexPage::default();
        let mut rows = column(answers.into_iter().flatten());
        rows.sort_by_cached_key(|row| row.try_get::<_, String>(3).ok());

        for row in &rows {
            page.is_partial = self.get(row, 0)?;
            let text = self.get::<Option<String>>(row, 5)?.map(IndexValue::Text);
            if let Some(value) = text.or(self.get::<Option<i64>>(row, 6)?.map(IndexValue::Integer)) {
                page.push(self.child_id(row, 3)?, self.get(row, 4)?, value);
            }
        }

        page.hits
            .sort_by(|one, other| one.values.get(&read.name).cmp(&other.values.get(&read.name)));
        if read.is_descending {
            page.hits.reverse();
        }

        Ok(page)
    }
}

impl IndexStore for Postgres {
    fn prepare<'a>(&'a self, space: &'a str) -> BoxFuture<'a, Result<(), StoreError>> {
        Box::pin(self.prepare_index(space))
    }

    fn search<'a>(&'a self, read: &'a IndexRead) -> BoxFuture<'a, Result<IndexPage, StoreError>> {
        Box::pin(self.search_index(read))
    }
}
