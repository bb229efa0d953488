//! The rows of children in a PostgreSQL table.
//!
//! Each lookup is a subquery with a `LIMIT` for one child or key. The planner cannot reorder those, so it follows an
//! index even when its statistics are wrong. Large values are stored apart, and `octet_length` does not fetch them.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tokio_postgres::error::SqlState;

use super::connection::Parameter;
use super::probe::ONE_AT_A_TIME;
use super::{Postgres, column, signed};
use crate::store::{Entry, InboxStore, IndexStore, RowPage, RowRead, RowStore, RowWrite, Select, StoreError, Written};

const TABLE: &str = "CREATE TABLE IF NOT EXISTS process_hub_rows (space text COLLATE \"C\", id text COLLATE \"C\", \
    key bytea, expires bigint, value bytea NOT NULL, PRIMARY KEY (space, id, key)); \
    CREATE INDEX IF NOT EXISTS process_hub_expiring ON process_hub_rows (space, id, expires) WHERE expires IS NOT NULL;";

/// Whether the table exists, whether this user may use it, and the user's name and schemas.
const STATE: &str = "
    SELECT to_regclass('process_hub_expiring') IS NOT NULL,
        (SELECT bool_and(has_table_privilege(to_regclass('process_hub_rows'), privilege)) IS TRUE
         FROM unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) privilege),
        quote_ident(current_user), (SELECT string_agg(quote_ident(name), ', ') FROM unnest(current_schemas(false)) name)";

/// A query for a batch of pages. `r` is a read: its child, its most `len` rows and `bytes` (null for no values), and
/// the positions of its keys in `$7`. The subquery numbers the rows of the page as `at`, and sums their sizes as `upto`.
macro_rules! pages {
    ($($page:expr),+) => {
        concat!(
            "SELECT r.n, c.version, (SELECT current_setting('synchronous_standby_names') <> ''),
                p.at, p.key, p.expires, CASE WHEN r.bytes IS NULL THEN '' ELSE p.value END
            FROM unnest($1::text[], $2::text[], $3::bigint[], $4::bigint[], $5::int[], $6::int[])
                WITH ORDINALITY r (space, id, len, bytes, first, last, n)
            CROSS JOIN LATERAL (SELECT ($7::bytea[])[r.first:r.last] AS keys OFFSET 0) k
            LEFT JOIN LATERAL (SELECT version FROM process_hub_children WHERE space = r.space AND id = r.id LIMIT 1) c ON true
            LEFT JOIN LATERAL (",
            $($page),+,
            ") p ON r.bytes IS NULL OR p.at = 1 OR p.upto - octet_length(p.value) < r.bytes"
        )
    };
}

/// A range, read in steps of 64 rows so that the scan ends soon after the page has its bytes.
#[rustfmt::skip]
macro_rules! range {
    ($order:literal, $after:literal) => {
        pages!(
            "WITH RECURSIVE page AS (
                SELECT *, row_number() OVER w AS at, sum(octet_length(value)) OVER w AS upto FROM (
                    SELECT key, expires, value FROM process_hub_rows
                    WHERE space = r.space AND id = r.id AND key >= k.keys[1] AND key < k.keys[2]
                    ORDER BY key ", $order, " LIMIT least(r.len, 64)) step
                WINDOW w AS (ORDER BY key ", $order, " ROWS UNBOUNDED PRECEDING)
                UNION ALL
                SELECT next.* FROM page, LATERAL (
                    SELECT *, page.at + row_number() OVER w, page.upto + sum(octet_length(value)) OVER w FROM (
                        SELECT key, expires, value FROM process_hub_rows WHERE space = r.space AND id = r.id AND ", $after, "
                        ORDER BY key ", $order, " LIMIT least(r.len - page.at, 64)) step
                    WINDOW w AS (ORDER BY key ", $order, " ROWS UNBOUNDED PRECEDING)) next
                WHERE page.at % 64 = 0 AND (r.bytes IS NULL OR page.upto < r.bytes))
            SELECT * FROM page"
        )
    };
}

/// The query for each kind of read, in the order of [`parts`].
const QUERIES: [&str; 4] = [
    pages!(
        "SELECT found.*, row_number() OVER w AS at, sum(octet_length(value)) OVER w AS upto
        FROM unnest(k.keys) WITH ORDINALITY wanted (key, n), LATERAL (
            SELECT key, expires, value FROM process_hub_rows
            WHERE space = r.space AND id = r.id AND key = wanted.key LIMIT 1) found
        WINDOW w AS (ORDER BY wanted.n ROWS UNBOUNDED PRECEDING) ORDER BY wanted.n LIMIT r.len"
    ),
    range!("ASC", "key > page.key AND key < k.keys[2]"),
    range!("DESC", "key < page.key AND key >= k.keys[1]"),
    pages!(
        "SELECT *, row_number() OVER w AS at, sum(octet_length(value)) OVER w AS upto FROM (
            SELECT key, expires, value FROM process_hub_rows
            WHERE space = r.space AND id = r.id AND expires IS NOT NULL ORDER BY expires LIMIT r.len) step
        WINDOW w AS (ORDER BY expires ROWS UNBOUNDED PRECEDING)"
    ),
];

/// The place of a read's query in [`QUERIES`], and the keys that the query needs.
fn parts(select: &Select) -> (usize, Vec<&[u8]>) {
    match select {
        Select::Keys(keys) => (0, column(keys.iter().map(|key| &key[..]))),
        Select::Ascending(from, to) => (1, vec![from, to]),
        Select::Descending(from, to) => (2, vec![from, to]),
        Select::Expiring => (3, Vec::new()),
    }
}

/// The reads of a batch that share a query, as its parameters.
#[derive(Default)]
struct Reads<'a> {
    /// Where each read is in the batch.
    places: Vec<usize>,
    spaces: Vec<&'a str>,
    ids: Vec<&'a str>,
    lens: Vec<i64>,
    bytes: Vec<Option<i64>>,
    firsts: Vec<i32>,
    lasts: Vec<i32>,
    keys: Vec<&'a [u8]>,
}

impl<'a> Reads<'a> {
    fn push(&mut self, place: usize, read: &'a RowRead, keys: Vec<&'a [u8]>) {
        let position = |len: usize| i32::try_from(len).unwrap_or(i32::MAX);
        self.places.push(place);
        self.spaces.push(&read.key.space);
        self.ids.push(read.key.id.as_str());
        self.lens.push(signed(read.limit));
        self.bytes.push(read.value_bytes.map(signed));
        self.firsts.push(position(self.keys.len() + 1));
        self.keys.extend(keys);
        self.lasts.push(position(self.keys.len()));
    }

    fn parameters(&self) -> [&dyn Parameter; 7] {
        [&self.spaces, &self.ids, &self.lens, &self.bytes, &self.firsts, &self.lasts, &self.keys]
    }
}

impl Postgres {
    async fn prepare_rows(&self) -> Result<(), StoreError> {
        // Look first: even `IF NOT EXISTS` needs the privilege to create.
        let state = self.query_one(STATE).await?;
        let grant =
            format!("GRANT SELECT, INSERT, UPDATE, DELETE ON process_hub_rows TO {};", self.get::<&str>(&state, 2)?);
        let schemas: &str = self.get(&state, 3)?;
        let refusal = |problem: &str, sql: &str| {
            self.unfit(format!("{problem}; an administrator must run: SET search_path = {schemas}; {sql}"))
        };
        match (self.get(&state, 0)?, self.get(&state, 1)?) {
            (true, true) => return Ok(()),
            (true, false) => return Err(refusal("this user may not use the table of rows", &grant)),
            (false, _) => {}
        }

        match self.0.pool.run(&format!("{ONE_AT_A_TIME} {TABLE}"), &[]).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.code == Some(SqlState::INSUFFICIENT_PRIVILEGE) => {
                Err(refusal("this user may not create the table of rows", &format!("{TABLE} {grant}")))
            }
            Err(failure) => Err(failure.error),
        }
    }

    async fn read_rows(&self, reads: &[RowRead]) -> Result<Vec<RowPage>, StoreError> {
        let mut groups: [Reads<'_>; 4] = Default::default();
        for (place, read) in reads.iter().enumerate() {
            let (query, keys) = parts(&read.select);
            groups[query].push(place, read, keys);
        }

        let groups = column(QUERIES.into_iter().zip(groups).filter(|(_, group)| !group.places.is_empty()));
        let parameters = column(groups.iter().map(|(sql, group)| (*sql, group.parameters())));
        let queries = column(parameters.iter().map(|(sql, parameters)| (*sql, &parameters[..])));
        let answers = self.read_confirmed("", &queries, &[], false).await?;
        let mut pages = vec![(None, Vec::new()); reads.len()];
        for ((_, group), rows) in groups.iter().zip(answers) {
            for row in rows {
                let (version, entries) = &mut pages[*self.asked(&row, &group.places)?];
                *version = self.version(&row)?;
                if let Some(at) = self.get::<Option<i64>>(&row, 3)? {
                    let bytes = |column| self.get(&row, column).map(Bytes::copy_from_slice);
                    let expires_ms = self.get::<Option<i64>>(&row, 5)?.map(i64::unsigned_abs);
                    entries.push((at, Entry::new(bytes(4)?, bytes(6)?, expires_ms)));
                }
            }
        }

        let page = |(version, mut entries): (_, Vec<(i64, Entry)>)| {
            entries.sort_by_key(|(at, _)| *at);
            RowPage::new(version, column(entries.into_iter().map(|(_, entry)| entry)))
        };
        Ok(column(pages.into_iter().map(page)))
    }
}

impl RowStore for Postgres {
    fn prepare(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        Box::pin(self.prepare_rows())
    }

    fn read<'a>(&'a self, reads: &'a [RowRead]) -> BoxFuture<'a, Result<Vec<RowPage>, StoreError>> {
        Box::pin(self.read_rows(reads))
    }

    fn write<'a>(&'a self, writes: &'a [RowWrite]) -> BoxFuture<'a, Vec<Written>> {
        Box::pin(self.write_batch(column(writes.iter().map(|write| (&write.head, Some(write))))))
    }

    fn index(&self) -> Option<&dyn IndexStore> {
        Some(self)
    }

    fn inbox(&self) -> Option<&dyn InboxStore> {
        Some(self)
    }
}
