//! Records and rows in PostgreSQL tables.

mod batch;
mod bloat;
mod cancel;
mod connect;
mod connection;
mod conninfo;
mod errors;
mod history;
mod inbox;
mod index;
mod pool;
mod probe;
mod reads;
mod rows;
mod schema;
mod settings;
mod tls;
mod watch;
mod writes;

use std::collections::HashSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::ChildId;
use tokio_postgres::Row;
use tokio_postgres::types::FromSql;

use self::connect::{Connector, Latest};
use self::connection::Query;
use self::errors::Failure;
use self::history::History;
use self::pool::Pool;
use super::{
    AnyStore, Due, Key, Listing, Loaded, Profile, Read, RowStore, SPACES, Scan, StateStore, StoreError, StoreId,
    StoreTrouble, Version, Write, Written,
};
use crate::tasks::lock;

const DUE: &str = "
    SELECT due, id FROM process_hub_children
    WHERE space = $1 AND due IS NOT NULL AND (due, id) > ($2, $3) AND due <= $4 AND shard = ANY ($5) ORDER BY due, id LIMIT $6";

const LIST: &str =
    "SELECT id FROM process_hub_children WHERE space = $1 AND id > $2 AND ($3 OR NOT deleted) ORDER BY id LIMIT $4";

/// A store in a few tables of a PostgreSQL database, version 12 or later. It needs a tokio runtime. Clones share their
/// pool of connections, which may lead through a pooler in session or transaction mode.
///
/// The server must keep the commits that it has acknowledged: a failover to an asynchronous replica loses calls.
#[derive(Clone)]
pub struct Postgres(Arc<Shared>);

struct Shared {
    pool: Pool,
    history: Mutex<History>,
    /// Whether the server had synchronous standbys at the last read.
    has_standbys: AtomicBool,
    /// The children whose last write met a lock.
    locked: Mutex<HashSet<Key>>,
    /// When and why the index could last not be created.
    index_refusal: Mutex<Option<(Instant, &'static str)>>,
    watch: Mutex<watch::Watch>,
}

impl Postgres {
    /// The store at `postgres://USER:PASSWORD@HOST:PORT/DATABASE`, or at a string of `key=value` pairs. As for psql,
    /// the `PG*` variables and `~/.pgpass` supply missing options. It connects, and creates its tables, when a hub
    /// starts. Each new connection reads the files with passwords and certificates again.
    ///
    /// Connections beyond this machine use TLS, and verify the server against the system's authorities. The options
    /// `sslrootcert` and `sslmode` change that.
    ///
    /// The option `pool_max_conns`, or else the variable `PROCESS_HUB_POOL_MAX_CONNS`, limits the connections, those
    /// of backups included. The default is 8, and the minimum 2.
    ///
    /// # Errors
    /// When the string is invalid or has an unsupported option, or a certificate or key cannot be read.
    pub fn new(url: &str) -> Result<Self, StoreError> {
        let text = url.to_owned();
        Self::rereading(url, Arc::new(move || Some(text.clone())))
    }

    pub(super) fn rereading(url: &str, latest: Latest) -> Result<Self, StoreError> {
        Ok(Self::on(Pool::new(Connector::new(url, latest)?)))
    }

    fn on(pool: Pool) -> Self {
        Self(Arc::new(Shared {
            pool,
            history: Mutex::new(History::new()),
            has_standbys: AtomicBool::new(false),
            locked: Mutex::default(),
            index_refusal: Mutex::default(),
            watch: Mutex::default(),
        }))
    }

    fn history(&self) -> MutexGuard<'_, History> {
        self.0.history.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn query(&self, prelude: &str, query: Query<'_>) -> Result<Vec<Row>, Failure> {
        Ok(self.0.pool.run(prelude, &[query]).await?.pop().unwrap_or_default())
    }

    async fn query_one(&self, sql: &'static str) -> Result<Row, StoreError> {
        self.query("", (sql, &[]))
            .await?
            .pop()
            .ok_or_else(|| self.damaged("it has not answered a query"))
    }

    fn get<'a, T: FromSql<'a>>(&self, row: &'a Row, column: usize) -> Result<T, StoreError> {
        row.try_get(column).map_err(|error| self.damaged(error))
    }

    fn child_id(&self, row: &Row, column: usize) -> Result<ChildId, StoreError> {
        ChildId::new(self.get::<&str>(row, column)?).map_err(|error| self.damaged(error))
    }

    /// The request that `row` answers. The row's first column counts the requests from 1.
    fn asked<'a, T>(&self, row: &Row, requests: &'a [T]) -> Result<&'a T, StoreError> {
        let request = usize::try_from(self.get::<i64>(row, 0)? - 1)
            .ok()
            .and_then(|at| requests.get(at));
        request.ok_or_else(|| self.damaged("it has answered a read that was not asked"))
    }

    fn damaged(&self, problem: impl fmt::Display) -> StoreError {
        Failure::new(StoreTrouble::Damaged, &self.0.pool.name(), problem).error
    }

    fn unfit(&self, problem: impl fmt::Display) -> StoreError {
        Failure::new(StoreTrouble::Misconfigured, &self.0.pool.name(), problem).error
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
        self.probe(cluster, fresh).await
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        self.load_batch(reads).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.write_batch(column(writes.iter().map(|write| (write, None)))).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        let (at_ms, id) = scan
            .after
            .as_ref()
            .map_or((-1, ""), |Due(at_ms, id)| (signed(*at_ms), id.as_str()));
        let space = scan.space.as_str();
        let shards = column(scan.shards.iter().copied().map(i16::from));
        let rows = self
            .query("", (DUE, &[&space, &at_ms, &id, &signed(scan.until_ms), &shards, &signed(scan.limit)]))
            .await?;
        rows.iter()
            .map(|row| Ok(Due(self.get::<i64>(row, 0)?.unsigned_abs(), self.child_id(row, 1)?)))
            .collect()
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        let space = listing.space.as_str();
        let after = listing.after.as_ref().map_or("", ChildId::as_str);
        let prelude = if self.0.has_standbys.load(Ordering::Relaxed) {
            reads::CONFIRM
        } else {
            ""
        };
        let rows = self
            .query(prelude, (LIST, &[&space, &after, &listing.with_deleted, &signed(listing.limit)]))
            .await?;
        rows.iter().map(|row| self.child_id(row, 0)).collect()
    }

    async fn spaces(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        let rows = self.query("", (SPACES, &[])).await?;
        let all = rows.iter().map(|row| self.get(row, 0)).collect::<Result<Vec<String>, _>>()?;
        Ok(Some(all.into_iter().filter(|space| space.starts_with(prefix)).collect()))
    }

    async fn snapshot(&self) -> Result<Option<AnyStore>, StoreError> {
        let snapshot = Self::on(self.0.pool.snapshot().await?);
        // A later commit confirms all that the snapshot can see.
        self.query("", (reads::CONFIRM_IF_STANDBYS, &[])).await?;
        Ok(Some(AnyStore::new(snapshot)))
    }

    fn profile(&self) -> Profile {
        Profile { has_fence: true, ..Profile::default() }
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Some(Arc::new(self.clone()))
    }

    fn lost_writes(&self) -> Option<StoreError> {
        self.history().loss()
    }

    fn bloat(&self) -> Option<StoreError> {
        lock(&self.0.watch).bloat.clone()
    }

    fn risks(&self) -> Vec<Symptom> {
        lock(&self.0.watch).risks()
    }
}

impl fmt::Debug for Postgres {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Postgres").field(&self.0.pool.name()).finish()
    }
}
