//! One connection, on which each request takes one round trip.
//!
//! A direct connection keeps its settings and prepared statements. Behind a pooler, other applications share the
//! server's session, so each request is a transaction with local settings and unnamed statements.

use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use deadpool_postgres::ClientWrapper;
use futures_util::future::{join_all, join3, try_join_all};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{AsyncMessage, Client, Row, SimpleQueryMessage, Socket};

use super::cancel::{Cancellation, Endpoint};
use super::errors::Failure;
use super::settings::Settings;
use crate::index::IndexValue;
use crate::store::StoreTrouble;
use crate::store::identity::{Description, Known};

/// A request is cancelled after this long. `statement_timeout` comes first, but does not cover the commit.
const DEADLINE: Duration = Duration::from_millis(8_500);
/// How long a cancellation may take. Together with [`DEADLINE`] it is within the hub's timeout.
const CANCELLING: Duration = Duration::from_secs(1);

/// Plans may use only indexes, so that a plan made for an empty table is still good after the table has grown.
const SETTINGS: [&str; 11] = [
    "statement_timeout = '8s'",
    "lock_timeout = '250ms'",
    "idle_in_transaction_session_timeout = '8s'",
    "client_min_messages = warning",
    "jit = off",
    "plan_cache_mode = force_generic_plan",
    "enable_seqscan = off",
    "enable_bitmapscan = off",
    "enable_hashjoin = off",
    "enable_mergejoin = off",
    "enable_sort = off",
];

/// `synchronous_commit` is always set, so that no reload of the server's configuration lowers it for an open session.
fn settings(is_local: bool) -> String {
    let scope = if is_local { "LOCAL" } else { "SESSION" };
    SETTINGS.map(|setting| format!("SET {scope} {setting}; ")).concat()
        + &format!(
            "SELECT set_config('synchronous_commit', CASE current_setting('synchronous_commit') \
             WHEN 'remote_apply' THEN 'remote_apply' ELSE 'on' END, {is_local});"
        )
}

static LOCAL_SETTINGS: LazyLock<String> = LazyLock::new(|| settings(true));

/// A snapshot waits for its reader between two pages. The server ends the snapshot of a node that hangs.
/// `transaction_timeout` exists from PostgreSQL 17.
const SNAPSHOT_IDLE: &str = "SET LOCAL idle_in_transaction_session_timeout = '120s';
    SELECT set_config('transaction_timeout', '0', true) WHERE current_setting('transaction_timeout', true) <> '0';";

const GREETING: &str = "
    SELECT pg_backend_pid(), pg_is_in_recovery(), current_setting('transaction_read_only') = 'on'";

/// A pooler can change its server between two transactions, so each one checks the server that it has reached.
const SERVER: &str = "SELECT pg_is_in_recovery() AS replica, format, identity, cluster FROM process_hub_store;";

/// A value with its SQL type, which an unnamed statement must be given.
pub(super) trait Parameter: Sync {
    fn typed(&self) -> (&(dyn ToSql + Sync), Type);
}

macro_rules! parameters {
    ($($sql:ident: $($rust:ty),+;)+) => {$($(
        impl Parameter for $rust {
            fn typed(&self) -> (&(dyn ToSql + Sync), Type) {
                (self, Type::$sql)
            }
        }
    )+)+};
}

parameters! {
    BOOL: bool;
    INT8: i64, Option<i64>;
    TEXT: &str, String;
    BYTEA: &[u8], Option<&[u8]>;
    BOOL_ARRAY: Vec<Option<bool>>;
    INT2_ARRAY: Vec<i16>;
    INT4_ARRAY: Vec<i32>;
    INT8_ARRAY: Vec<i64>, Vec<Option<i64>>;
    TEXT_ARRAY: Vec<&str>, Vec<Option<&str>>;
    BYTEA_ARRAY: Vec<&[u8]>, Vec<Option<&[u8]>>;
}

impl Parameter for IndexValue {
    fn typed(&self) -> (&(dyn ToSql + Sync), Type) {
        match self {
            Self::Integer(integer) => integer.typed(),
            Self::Text(text) => text.typed(),
        }
    }
}

/// A statement and its parameters.
pub(super) type Query<'a> = (&'static str, &'a [&'a dyn Parameter]);

pub(super) struct Connection {
    client: ClientWrapper,
    cancellation: Option<Cancellation>,
    /// The server's name in messages.
    name: String,
    is_direct: bool,
    /// Whether all requests run in one read transaction.
    is_snapshot: bool,
    /// Set when a commit stops waiting for a standby. The server then only warns, and reports success.
    is_unconfirmed: Arc<AtomicBool>,
}

impl Connection {
    /// Takes over a connection that has logged in, if its server is the primary.
    pub(super) async fn start(
        client: Client,
        mut socket: tokio_postgres::Connection<Socket, impl AsyncRead + AsyncWrite + Unpin + Send + 'static>,
        options: &Settings,
        endpoint: Endpoint,
        name: String,
        hints: Arc<Notify>,
    ) -> Result<Self, Failure> {
        let is_unconfirmed = Arc::new(AtomicBool::new(false));
        let flag = is_unconfirmed.clone();
        // The driver yields a notice before it passes on the answer that follows.
        let task = tokio::spawn(async move {
            while let Some(Ok(message)) = poll_fn(|context| socket.poll_message(context)).await {
                if matches!(message, AsyncMessage::Notification(_)) {
                    hints.notify_waiters();
                }
                if matches!(message, AsyncMessage::Notice(notice) if notice.routine() == Some("SyncRepWaitForLSN")) {
                    flag.store(true, Ordering::SeqCst);
                }
            }
        });

        let client = ClientWrapper::new(client, task);
        let error = |error| Failure::of(&name, &error);
        let row = client.query_typed_one(GREETING, &[]).await.map_err(error)?;
        if row.try_get(1).map_err(error)? {
            return Err(replica(&name));
        }
        if options.needs_writes && row.try_get(2).map_err(error)? {
            return Err(Failure::new(StoreTrouble::ReadOnly, &name, "its transactions are read-only"));
        }

        let cancellation = Cancellation::of(&client, endpoint).await;
        let pid = row.try_get(0).map_err(error)?;
        // A pooler must invent the process id that it sends at login, since its clients share processes.
        let is_direct = cancellation.as_ref().is_some_and(|cancellation| cancellation.names(pid));
        if is_direct {
            let session = settings(false) + "SET default_transaction_isolation = 'read committed'";
            client.batch_execute(&session).await.map_err(error)?;
            // Polls find the messages of a server that refuses this.
            let _ = client.batch_execute("LISTEN process_hub_inbox").await;
        }

        Ok(Self { client, cancellation, name, is_direct, is_snapshot: false, is_unconfirmed })
    }

    /// Begins the read transaction of a snapshot. A pooler keeps one server connection for the whole transaction.
    pub(super) async fn into_snapshot(self, known: &Known) -> Result<Self, Failure> {
        let begin =
            format!("BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {} {SNAPSHOT_IDLE} {SERVER}", *LOCAL_SETTINGS);
        let begun = self
            .client
            .simple_query(&begin)
            .await
            .map_err(|error| Failure::of(&self.name, &error))?;
        self.check_server(known, &begun)?;
        Ok(Self { is_snapshot: true, ..self })
    }

    pub(super) fn is_closed(&self) -> bool {
        self.client.is_closed()
    }

    /// Runs `queries`, and returns the rows of each. A `prelude` runs before them, in one transaction with them.
    pub(super) async fn run(
        &self,
        known: &Known,
        prelude: &str,
        queries: &[Query<'_>],
    ) -> Result<Vec<Vec<Row>>, Failure> {
        let request = async {
            match self.is_direct && prelude.is_empty() {
                true => self.prepared(queries).await,
                false if self.is_snapshot => {
                    let answers = try_join_all(queries.iter().map(|query| self.unnamed(query))).await;
                    answers.map_err(|error| Failure::of(&self.name, &error))
                }
                false => self.transaction(known, prelude, queries).await,
            }
        };

        let result = timeout(DEADLINE, request).await;
        if result.is_err() {
            self.cancel().await;
        }

        let failure = |problem| Failure::new(StoreTrouble::Unreachable, &self.name, problem);
        match self.is_unconfirmed.load(Ordering::SeqCst) {
            true => Err(failure("no synchronous standby has confirmed a commit")
                .worded("waits for its standby", "bring a standby back; `pg_stat_replication` lists them")),
            false => result.unwrap_or_else(|_| Err(failure("a request timed out"))),
        }
    }

    async fn prepared(&self, queries: &[Query<'_>]) -> Result<Vec<Vec<Row>>, Failure> {
        let answers = try_join_all(queries.iter().map(|(sql, parameters)| async move {
            let (values, types): (Vec<_>, Vec<_>) = parameters.iter().map(|parameter| parameter.typed()).unzip();
            self.client
                .query(&self.client.prepare_typed_cached(sql, &types).await?, &values)
                .await
        }));

        answers.await.map_err(|error| Failure::of(&self.name, &error))
    }

    async fn unnamed(&self, (sql, parameters): &Query<'_>) -> Result<Vec<Row>, tokio_postgres::Error> {
        let parameters: Vec<_> = parameters.iter().map(|parameter| parameter.typed()).collect();
        self.client.query_typed(sql, &parameters).await
    }

    async fn transaction(&self, known: &Known, prelude: &str, queries: &[Query<'_>]) -> Result<Vec<Vec<Row>>, Failure> {
        let (settings, server) = match self.is_direct {
            true => ("", ""),
            false => (LOCAL_SETTINGS.as_str(), if known.is_opened() { SERVER } else { "" }),
        };
        let begin = format!("BEGIN ISOLATION LEVEL READ COMMITTED; {settings} {server} {prelude}");
        let answers = join_all(queries.iter().map(|query| self.unnamed(query)));

        // Each future sends its messages when it is first polled, so they leave in this order. After an error,
        // `COMMIT` rolls back.
        let (begun, answers, committed) =
            join3(self.client.simple_query(&begin), answers, self.client.batch_execute("COMMIT")).await;
        let error = |error| Failure::of(&self.name, &error);
        let begun = begun.map_err(error)?;
        if !server.is_empty() {
            self.check_server(known, &begun)?;
        }

        let answers = answers.into_iter().collect::<Result<_, _>>().map_err(error)?;
        committed.map(|()| answers).map_err(error)
    }

    /// Checks the answer to [`SERVER`].
    fn check_server(&self, known: &Known, messages: &[SimpleQueryMessage]) -> Result<(), Failure> {
        let found = messages.iter().find_map(|message| {
            let SimpleQueryMessage::Row(row) = message else { return None };
            let get = |column| row.try_get(column).ok().flatten().map(str::to_owned);
            let format = get("format")?.parse().ok()?;
            let identity = get("identity")?;
            let cluster = get("cluster")?;
            Some((get("replica")?, Description { format, identity, cluster }))
        });

        match found.unzip() {
            (Some(is_replica), _) if is_replica == "t" => Err(replica(&self.name)),
            (_, description) => Ok(known.check(&self.name, description)?),
        }
    }

    /// Ends the request under way. Closing the connection would not end a commit that waits for a standby.
    pub(super) async fn cancel(&self) {
        let cancel = async {
            self.cancellation.as_ref()?.send().await.ok()?;
            // Wait until the request has ended, and its warning has arrived.
            self.client.batch_execute("").await.ok()
        };
        let _ = timeout(CANCELLING, cancel).await;
    }
}

fn replica(name: &str) -> Failure {
    Failure::new(StoreTrouble::ReadOnly, name, "it is a replica")
}
