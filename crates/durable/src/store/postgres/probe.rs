//! Creates the store, and checks at each probe that it is the same, usable, and not older than it was.

use std::hash::{BuildHasher, RandomState};

use process_hub_typed::ChildId;

use super::Postgres;
use super::history::Counter;
use super::pool::DESCRIBE;
use crate::store::identity::FORMAT;
use crate::store::{Key, Loaded, Read, Row, StoreError, StoreId, StoreTrouble, Version, Write};

/// Serializes nodes that create tables together, until the end of the transaction.
pub(super) const ONE_AT_A_TIME: &str = "SET LOCAL lock_timeout = 0; SELECT pg_advisory_xact_lock(7401);";

/// The `fillfactor` leaves free space, so that an updated row can stay on its page.
const TABLES: &str = r#"
    CREATE TABLE IF NOT EXISTS process_hub_store (
        one boolean PRIMARY KEY DEFAULT true CHECK (one), format bigint NOT NULL, identity text NOT NULL, cluster text NOT NULL);
    CREATE TABLE IF NOT EXISTS process_hub_children (
        space text COLLATE "C", id text COLLATE "C", shard smallint NOT NULL, version bytea NOT NULL, due bigint,
        deleted boolean NOT NULL, body bytea NOT NULL, PRIMARY KEY (space, id)) WITH (fillfactor = 80);
    CREATE INDEX IF NOT EXISTS process_hub_due ON process_hub_children (space, due, id) INCLUDE (shard) WHERE due IS NOT NULL"#;

const IDENTIFY: &str = "INSERT INTO process_hub_store VALUES (true, $1, $2, $3) ON CONFLICT DO NOTHING";

const SERVER: &str = "SELECT current_setting('server_encoding')";

/// The statement that grants the privileges which this user lacks, or null.
const MISSING: &str = "
    SELECT 'GRANT ' || string_agg(privilege, ', ') || ' ON '
        || (SELECT relnamespace::regnamespace::text FROM pg_class WHERE oid = to_regclass('process_hub_children'))
        || '.process_hub_children TO ' || quote_ident(current_user) || ';'
    FROM unnest('{SELECT, INSERT, UPDATE, DELETE}'::text[]) privilege
    WHERE NOT has_table_privilege(to_regclass('process_hub_children'), privilege)";

impl Postgres {
    pub(super) async fn probe(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        let pool = &self.0.pool;
        let mut found = pool.description(pool.run("", &[DESCRIBE]).await)?;
        if !pool.known.is_opened() {
            self.check_server(found.is_none()).await?;
            if found.is_none() {
                let prelude = format!("{ONE_AT_A_TIME} {TABLES}");
                let identity = fresh.to_string();
                pool.run(&prelude, &[(IDENTIFY, &[&FORMAT, &identity.as_str(), &cluster])])
                    .await?;
                found = pool.description(pool.run("", &[DESCRIBE]).await)?;
            }
        }

        // New connections repeat this check, so after a failure no request reads from a different store.
        let identity = pool
            .known
            .open(&pool.name(), cluster, found)
            .inspect_err(|_| pool.idle().clear())?;

        let missing = self.query_one(MISSING).await?;
        if let Some(grant) = self.get::<Option<&str>>(&missing, 0)? {
            return Err(self.unfit(format!("this user lacks privileges; an administrator must run: {grant}")));
        }

        self.check_and_raise_counter().await?;
        self.watch().await;
        Ok(identity)
    }

    async fn check_server(&self, is_new: bool) -> Result<(), StoreError> {
        let row = self.query_one(SERVER).await?;
        let store = self.0.pool.name();
        match self.get(&row, 0)? {
            "UTF8" | "SQL_ASCII" => {}
            encoding if is_new => {
                return Err(self.unfit(format!("its encoding {encoding} cannot hold every id; create it with UTF8")));
            }
            encoding => {
                crate::log::warn!(store, encoding, "calls fail for ids that the database's encoding cannot hold")
            }
        }

        Ok(())
    }

    /// Reads the store's counter, which is lower than before if a backup was restored. Raises it at the start, which
    /// tests a write, and if this process has written since.
    async fn check_and_raise_counter(&self) -> Result<(), StoreError> {
        let key = Key {
            space: "$store".into(),
            id: ChildId::new("counter").map_err(|error| self.damaged(error))?,
        };
        let (before, writes, counted) = {
            let history = self.history();
            (history.counter, history.writes, history.counted)
        };

        let read = Read { key: key.clone(), known: before.version };
        let found = match self.load_batch(&[read]).await?.pop() {
            Some(Loaded::Unchanged) => before,
            Some(Loaded::Found(version, body)) => {
                let value = u64::from_be_bytes(body[..].try_into().map_err(|error| self.damaged(error))?);
                Counter { value, version: Some(version) }
            }
            _ => Counter::default(),
        };

        if found.value < before.value || found.value == before.value && found.version != before.version {
            let name = self.0.pool.name();
            self.history()
                .report_loss(format!("{name}: it lacks writes that it had at an earlier check"));
        }
        self.history().counter = found;

        if counted == Some(writes) {
            return Ok(());
        }

        let value = found.value.saturating_add(1);
        let version = random_version();
        let row = Some(Row { body: value.to_be_bytes().to_vec().into(), due_ms: None, is_deleted: false });
        let write = Write { key, expected: found.version, version, row };
        match self.send("", &[(&write, None)]).await {
            Ok(won) => {
                // After a conflict, another node has raised the counter in this one's place.
                let mut history = self.history();
                history.counted = Some(writes);
                if !won.is_empty() {
                    history.counter = Counter { value, version: Some(version) };
                }
                Ok(())
            }
            Err(failure) => match failure.error.trouble() {
                // Such a store still answers queries, and the failed calls name the cause.
                StoreTrouble::Full => Ok(()),
                StoreTrouble::ReadOnly if counted.is_some() => Ok(()),
                // The server answered, but another transaction holds a lock. The write changed nothing and `counted`
                // stays as it was, so the next probe tries again.
                _ if failure.is_lock() => Ok(()),
                _ => Err(failure.error),
            },
        }
    }
}

fn random_version() -> Version {
    let half = || u128::from(RandomState::new().hash_one(0));
    Version((half() << 64 | half()).to_le_bytes())
}
