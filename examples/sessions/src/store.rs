//! The database: a resource that each process opens once.

use std::sync::Arc;

use process_hub::{ChildError, ChildId};
use rusqlite::Connection;
use tokio::sync::Mutex;

pub struct Store(Arc<Mutex<Connection>>);

impl Store {
    pub fn open(path: &str) -> rusqlite::Result<Self> {
        let db = Connection::open(path)?;
        db.execute_batch(
            "PRAGMA journal_mode = WAL;
             CREATE TABLE IF NOT EXISTS lines (session TEXT, number INTEGER, text TEXT, PRIMARY KEY (session, number));",
        )?;
        Ok(Self(Arc::new(Mutex::new(db))))
    }

    pub async fn last_number(&self, id: ChildId) -> Result<u32, ChildError> {
        let sql = "SELECT coalesce(max(number), 0) FROM lines WHERE session = ?";
        self.run(move |db| db.query_row(sql, [id.as_str()], |row| row.get(0))).await
    }

    pub async fn insert(&self, id: ChildId, number: u32, text: String) -> Result<usize, ChildError> {
        self.run(move |db| db.execute("INSERT INTO lines VALUES (?, ?, ?)", (id.as_str(), number, text)))
            .await
    }

    /// Runs a query on tokio's blocking pool, because SQLite blocks.
    async fn run<T: Send + 'static>(
        &self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T, ChildError> {
        let db = self.0.clone().lock_owned().await;
        Ok(tokio::task::spawn_blocking(move || query(&db)).await??)
    }
}
