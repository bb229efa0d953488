//! The connections of a store. Each new one checks that it has reached the store that was opened.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;
use tokio_postgres::Row;
use tokio_postgres::error::SqlState;

use super::connect::Connector;
use super::connection::{Connection, Query};
use super::errors::Failure;
use crate::store::identity::{Description, Known};
use crate::store::{StoreError, StoreTrouble};

/// A connection that was not used for this long is closed. Probes keep one in use.
const UNUSED: Duration = Duration::from_secs(30);
/// How long a snapshot waits for an earlier one to end. It is within the hub's timeout.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(5);

pub(super) const DESCRIBE: Query<'static> = ("SELECT format, identity, cluster FROM process_hub_store", &[]);

pub(super) struct Pool {
    connector: Arc<Connector>,
    pub(super) known: Known,
    /// The free connections, each with the time of its last use. The latest is last.
    idle: Mutex<Vec<(Instant, Connection)>>,
    /// One for each connection. No request holds one while it waits for another, so a small pool cannot deadlock.
    permits: Arc<Semaphore>,
    /// Snapshots may take half of the connections.
    snapshots: Arc<Semaphore>,
    pinned: Option<Pinned>,
}

/// The only connection of a snapshot. Closing it ends the snapshot's transaction.
struct Pinned {
    connection: Connection,
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

/// A connection with a request under way, which is cancelled if the hub drops it.
struct Busy(Option<Connection>);

impl Drop for Busy {
    fn drop(&mut self) {
        if let (Some(connection), Ok(runtime)) = (self.0.take(), Handle::try_current()) {
            runtime.spawn(async move { connection.cancel().await });
        }
    }
}

impl Pool {
    pub(super) fn new(connector: Connector) -> Self {
        Self::of(Arc::new(connector), None)
    }

    fn of(connector: Arc<Connector>, pinned: Option<Pinned>) -> Self {
        let connections = connector.settings().connections;
        Self {
            connector,
            known: Known::default(),
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(connections)),
            snapshots: Arc::new(Semaphore::new(connections / 2)),
            pinned,
        }
    }

    /// A pool whose requests all run in one read transaction, on one of this pool's connections.
    pub(super) async fn snapshot(&self) -> Result<Self, Failure> {
        let turn = timeout(SNAPSHOT_WAIT, self.snapshots.clone().acquire_owned())
            .await
            .map_err(|_| {
                Failure::new(StoreTrouble::Unreachable, &self.name(), "backups use half of this node's connections")
                    .worded(
                        "has no connection for another backup",
                        "wait for a backup to end, or raise `pool_max_conns`",
                    )
            })?;

        let permit = self.permits.clone().acquire_owned().await;
        let mut reused = None;
        if let Some(connection) = self.take_idle() {
            // An idle connection may be broken, and a backup is not repeated.
            reused = connection.into_snapshot(&self.known).await.ok();
        }

        let connection = match reused {
            Some(connection) => connection,
            None => self.connector.connect().await?.into_snapshot(&self.known).await?,
        };
        Ok(Self::of(self.connector.clone(), Some(Pinned { connection, _permits: [turn.ok(), permit.ok()] })))
    }

    pub(super) fn hints(&self) -> &Notify {
        &self.connector.hints
    }

    pub(super) fn is_snapshot(&self) -> bool {
        self.pinned.is_some()
    }

    /// The store's name in messages. It contains no password.
    pub(super) fn name(&self) -> String {
        self.connector.settings().name.clone()
    }

    pub(super) fn hosts(&self) -> usize {
        self.connector.settings().hosts.len()
    }

    pub(super) fn idle(&self) -> MutexGuard<'_, Vec<(Instant, Connection)>> {
        self.idle.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the connection that was used last, so that surplus ones grow old and are closed.
    fn take_idle(&self) -> Option<Connection> {
        let mut idle = self.idle();
        idle.retain(|(used, connection)| used.elapsed() < UNUSED && !connection.is_closed());
        idle.pop().map(|(_, connection)| connection)
    }

    /// [`Connection::run`] on a free connection.
    pub(super) async fn run(&self, prelude: &str, queries: &[Query<'_>]) -> Result<Vec<Vec<Row>>, Failure> {
        if let Some(Pinned { connection, .. }) = &self.pinned {
            return connection.run(&self.known, "", queries).await;
        }

        let _permit = self.permits.acquire().await;
        let connection = match self.take_idle() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let mut busy = Busy(None);
        let result = busy.0.insert(connection).run(&self.known, prelude, queries).await;
        let connection = busy.0.take();
        match &result {
            // The other connections are likely broken too, and trying them could take a timeout each.
            Err(Failure { code: None, .. }) => self.idle().clear(),
            // A new connection may reach another host.
            Err(failure) if !failure.is_lock() => {}
            _ => self.idle().extend(connection.map(|connection| (Instant::now(), connection))),
        }

        result
    }

    async fn connect(&self) -> Result<Connection, Failure> {
        let connection = self.connector.connect().await?;
        if self.known.is_opened() {
            let found = self.description(connection.run(&self.known, "", &[DESCRIBE]).await)?;
            self.known.check(&self.name(), found)?;
        }
        Ok(connection)
    }

    /// Interprets the answer to [`DESCRIBE`].
    pub(super) fn description(
        &self,
        answer: Result<Vec<Vec<Row>>, Failure>,
    ) -> Result<Option<Description>, StoreError> {
        let rows = match answer {
            Err(failure) if failure.code == Some(SqlState::UNDEFINED_TABLE) => return Ok(None),
            answer => answer?.into_iter().flatten().next(),
        };
        let describe =
            |row: Row| Ok(Description { format: row.try_get(0)?, identity: row.try_get(1)?, cluster: row.try_get(2)? });
        rows.map(describe)
            .transpose()
            .map_err(|error| Failure::of(&self.name(), &error).error)
    }
}
