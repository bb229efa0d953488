//! Records in a PostgreSQL table. A batch is one statement.

mod connect;
mod rows;
mod writes;

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use deadpool_postgres::{ClientWrapper, Manager, Object, Pool, PoolError};
use process_hub::ChildId;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;
use tokio_postgres::types::{FromSql, ToSql};

use self::connect::classify;
use super::identity::{Description, FORMAT, Known};
use super::url::bad_url;
use super::{
    Due, Listing, Loaded, Read, RowStore, Scan, StateStore, StoreError, StoreId, StoreTrouble, Version, Write, Written,
};

/// The pool's size: two for writes and two for reads, as in the default profile, and some for scans, probes and other
/// hubs.
const CONNECTIONS: usize = 8;

/// The settings of each connection. Query plans may use only indexes, so that a plan made for an empty table is still
/// good after the table has grown.
const SESSION: &str = "
    SET statement_timeout = '8s'; SET idle_in_transaction_session_timeout = '8s'; SET jit = off;
    SET default_transaction_isolation = 'read committed'; SET plan_cache_mode = force_generic_plan;
    SET enable_seqscan = off; SET enable_bitmapscan = off; SET enable_hashjoin = off; SET enable_mergejoin = off;
    SET enable_sort = off;
    SELECT set_config('synchronous_commit', 'on', false) WHERE current_setting('synchronous_commit') = 'off'";

/// Creates the tables. The lock serializes nodes that start together. The `fillfactor` leaves free space, so that an
/// updated row can stay on its page.
const TABLES: &str = r#"
    SELECT pg_advisory_xact_lock(7401);
    CREATE TABLE IF NOT EXISTS process_hub_store (
        one boolean PRIMARY KEY DEFAULT true CHECK (one), format bigint NOT NULL, identity text NOT NULL, cluster text NOT NULL);
    CREATE TABLE IF NOT EXISTS process_hub_children (
        space text COLLATE "C", id text COLLATE "C", shard smallint NOT NULL, version bytea NOT NULL, due bigint,
        deleted boolean NOT NULL, body bytea NOT NULL, PRIMARY KEY (space, id)) WITH (fillfactor = 80);
    CREATE INDEX IF NOT EXISTS process_hub_due ON process_hub_children (space, due, id) INCLUDE (shard) WHERE due IS NOT NULL"#;

const LOAD_ONE: &str = "
    SELECT 1::bigint, version, CASE WHEN version = $3 THEN NULL ELSE body END FROM process_hub_children
    WHERE space = $1 AND id = $2";

const LOAD: &str = "
    SELECT r.n, c.version, CASE WHEN c.version = r.known THEN NULL ELSE c.body END
    FROM unnest($1::text[], $2::text[], $3::bytea[]) WITH ORDINALITY r (space, id, known, n),
    LATERAL (SELECT version, body FROM process_hub_children WHERE space = r.space AND id = r.id LIMIT 1) c";

const DUE: &str = "
    SELECT due, id FROM process_hub_children
    WHERE space = $1 AND due IS NOT NULL AND (due, id) > ($2, $3) AND due <= $4 AND shard = ANY ($5) ORDER BY due, id LIMIT $6";

const LIST: &str =
    "SELECT id FROM process_hub_children WHERE space = $1 AND id > $2 AND ($3 OR NOT deleted) ORDER BY id LIMIT $4";

/// A store in three tables of a PostgreSQL database, version 12 or later. It needs a tokio runtime. Clones share their
/// pool of up to eight connections.
///
/// The server must keep the commits that it has acknowledged: a failover to an asynchronous replica loses calls. A
/// connection pooler between the nodes and the server must run in session mode.
#[derive(Clone)]
pub struct Postgres {
    pool: Pool,
    server: Arc<Server>,
}

struct Server {
    /// The server's name in messages. It contains no password.
    name: String,
    known: Known,
}

/// A connection in use. It is closed instead of returned to the pool unless its request succeeds, so that the next
/// request neither waits behind a hung request nor goes to a server that has become a replica.
struct Busy(Option<Object>);

impl Busy {
    #[expect(clippy::expect_used, reason = "only `release` and `drop` take the connection, and both end this value")]
    fn client(&mut self) -> &mut Object {
        self.0.as_mut().expect("a connection")
    }

    /// Returns the connection to the pool.
    fn release(mut self) {
        self.0 = None;
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        drop(self.0.take().map(Object::take));
    }
}

impl Postgres {
    /// The store at `postgres://USER:PASSWORD@HOST:PORT/DATABASE`. It connects, and creates its tables, when a hub
    /// starts.
    ///
    /// Connections beyond this machine use TLS, and verify the server against the system's authorities. The options
    /// `sslrootcert=FILE` and `sslmode=disable` change that.
    ///
    /// # Errors
    /// When the URL is invalid, or its `sslrootcert` cannot be read.
    pub fn new(url: &str) -> Result<Self, StoreError> {
        let (config, tls, name) = connect::parse(url)?;
        let pool = Pool::builder(Manager::new(config, tls)).max_size(CONNECTIONS).build().map_err(bad_url)?;
        Ok(Self { pool, server: Arc::new(Server { name, known: Known::default() }) })
    }

    async fn connection(&self) -> Result<Busy, StoreError> {
        let object = self.pool.get().await.map_err(|error| match error {
            PoolError::Backend(error) => self.server.error(&error),
            error => StoreError::new(StoreTrouble::Unreachable, format!("{}: {error}", self.server.name)),
        })?;
        let is_new = Object::metrics(&object).recycle_count == 0;
        let mut busy = Busy(Some(object));
        if is_new {
            self.server.prepare(busy.client()).await?;
        }
        Ok(busy)
    }

    async fn query(&self, sql: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, StoreError> {
        let mut busy = self.connection().await?;
        let client = busy.client();
        let rows = async { client.query(&client.prepare_cached(sql).await?, parameters).await };
        let rows = rows.await.map_err(|error| self.server.error(&error))?;
        busy.release();
        Ok(rows)
    }

    fn get<'a, T: FromSql<'a>>(&self, row: &'a Row, column: usize) -> Result<T, StoreError> {
        row.try_get(column).map_err(|error| self.server.damaged(error))
    }

    fn child_id(&self, row: &Row, column: usize) -> Result<ChildId, StoreError> {
        ChildId::new(self.get::<&str>(row, column)?).map_err(|error| self.server.damaged(error))
    }

    fn version(&self, bytes: &[u8]) -> Result<Version, StoreError> {
        bytes.try_into().map(Version).map_err(|error| self.server.damaged(error))
    }

    /// The request that `row` answers. The row's first column counts the requests from 1.
    fn asked<'a, T>(&self, row: &Row, requests: &'a [T]) -> Result<&'a T, StoreError> {
        let request = usize::try_from(self.get::<i64>(row, 0)? - 1).ok().and_then(|at| requests.get(at));
        request.ok_or_else(|| self.server.damaged("it has answered a read that was not asked"))
    }
}

impl Server {
    /// Configures a new connection and checks its server, which may not be the server that earlier connections reached.
    async fn prepare(&self, client: &ClientWrapper) -> Result<(), StoreError> {
        let error = |error| self.error(&error);
        client.batch_execute(SESSION).await.map_err(error)?;
        let row = client
            .query_one("SELECT pg_is_in_recovery(), current_setting('fsync') = 'off'", &[])
            .await
            .map_err(error)?;
        if row.try_get(0).map_err(error)? {
            return Err(StoreError::new(StoreTrouble::ReadOnly, format!("{}: it is a replica", self.name)));
        }
        if !self.known.is_opened() && row.try_get(1).map_err(error)? {
            tracing::warn!(
                store = self.name,
                "the server runs with `fsync = off`, so a power loss can undo acknowledged calls"
            );
        }
        self.known.check(&self.name, describe(client).await.map_err(error)?)
    }

    fn error(&self, error: &tokio_postgres::Error) -> StoreError {
        classify(&self.name, error)
    }

    fn damaged(&self, problem: impl fmt::Display) -> StoreError {
        StoreError::new(StoreTrouble::Damaged, format!("{}: {problem}", self.name))
    }
}

async fn describe(client: &ClientWrapper) -> Result<Option<Description>, tokio_postgres::Error> {
    match client.query_opt("SELECT format, identity, cluster FROM process_hub_store", &[]).await {
        Err(error) if error.code() == Some(&SqlState::UNDEFINED_TABLE) => Ok(None),
        row => row?
            .map(|row| Ok(Description { format: row.try_get(0)?, identity: row.try_get(1)?, cluster: row.try_get(2)? }))
            .transpose(),
    }
}

fn column<T>(values: impl Iterator<Item = T>) -> Vec<T> {
    values.collect()
}

fn bytes(version: &Version) -> &[u8] {
    &version.0
}

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

impl StateStore for Postgres {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        let mut busy = self.connection().await?;
        let client = busy.client();
        let found = async {
            if !self.server.known.is_opened() && describe(client).await?.is_none() {
                let transaction = client.transaction().await?;
                transaction.batch_execute(TABLES).await?;
                let insert = "INSERT INTO process_hub_store VALUES (true, $1, $2, $3) ON CONFLICT DO NOTHING";
                transaction.execute(insert, &[&FORMAT, &fresh.to_string(), &cluster]).await?;
                transaction.commit().await?;
            }
            describe(client).await
        };
        let found = found.await.map_err(|error| self.server.error(&error))?;
        let identity = self.server.known.open(&self.server.name, cluster, found);
        match identity {
            Ok(_) => busy.release(),
            // The identity check failed, so drop the pooled connections. New connections repeat the check, so no
            // request reads from a different store.
            Err(_) => drop(self.pool.retain(|_, _| false)),
        }
        identity
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        let rows = if let [Read { key, known }] = reads {
            self.query(LOAD_ONE, &[&key.space.as_str(), &key.id.as_str(), &known.as_ref().map(bytes)]).await?
        } else {
            let spaces = column(reads.iter().map(|read| read.key.space.as_str()));
            let ids = column(reads.iter().map(|read| read.key.id.as_str()));
            self.query(LOAD, &[&spaces, &ids, &column(reads.iter().map(|read| read.known.as_ref().map(bytes)))]).await?
        };
        let (mut loaded, places) = (vec![Loaded::Absent; reads.len()], column(0..reads.len()));
        for row in &rows {
            let version = self.version(self.get(row, 1)?)?;
            let found = self
                .get::<Option<Vec<u8>>>(row, 2)?
                .map_or(Loaded::Unchanged, |body| Loaded::Found(version, Bytes::from(body)));
            loaded[*self.asked(row, &places)?] = found;
        }
        Ok(loaded)
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.write_batch(column(writes.iter()), &[]).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        let (at_ms, id) = scan.after.as_ref().map_or((-1, ""), |Due(at_ms, id)| (signed(*at_ms), id.as_str()));
        let shards = column(scan.shards.iter().copied().map(i16::from));
        let rows = self
            .query(DUE, &[&scan.space.as_str(), &at_ms, &id, &signed(scan.until_ms), &shards, &signed(scan.limit)])
            .await?;
        rows.iter().map(|row| Ok(Due(self.get::<i64>(row, 0)?.unsigned_abs(), self.child_id(row, 1)?))).collect()
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        let after = listing.after.as_ref().map_or("", ChildId::as_str);
        let rows =
            self.query(LIST, &[&listing.space.as_str(), &after, &listing.with_deleted, &signed(listing.limit)]).await?;
        rows.iter().map(|row| self.child_id(row, 0)).collect()
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(Arc::new(self.clone()))
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Postgres").field(&self.server.name).finish()
    }
}
