//! Sends a message from an application's own transaction.

use crate::error::{DurableError, ErrorKind};
use crate::kind::Durable;

/// A message to a durable child, for a transaction in the database that is the hub's store. It takes effect once if
/// that transaction commits, and never otherwise. The sender needs no node. The guide is `docs/durable/inbox.md`.
#[derive(Clone, Debug)]
pub struct Outgoing {
    hub: String,
    kind: &'static str,
    id: String,
    key: Option<String>,
    json: String,
}

impl Outgoing {
    /// A message to the child `id` in the hub of this name.
    ///
    /// # Errors
    /// When the message cannot be written as JSON, or cannot be read back.
    pub fn new<D: Durable>(hub: &str, id: &str, message: &D::Message) -> Result<Self, DurableError> {
        let unfit = |error: serde_json::Error| {
            let text = format!("the message has no JSON form ({error}): change its type or its values");
            DurableError::new(ErrorKind::Invalid, text).about(D::KIND, id)
        };
        // The writer of JSON has no limit on nesting, and would overflow the stack.
        if let Err(error) = process_hub_typed::__private::layer::encode_named(message, usize::MAX) {
            return Err(unfit(serde::ser::Error::custom(error)));
        }

        let json = serde_json::to_value(message).map_err(unfit)?;
        let _: D::Message = serde::Deserialize::deserialize(&json).map_err(unfit)?;

        Ok(Self {
            hub: hub.to_owned(),
            kind: D::KIND,
            id: id.to_owned(),
            key: None,
            json: json.to_string(),
        })
    }

    /// Gives the message a key, like that of [`DurableRef::call_once`](crate::DurableRef::call_once). An application that
    /// repeats a whole transaction needs one.
    #[must_use]
    pub fn with_key(self, key: impl Into<String>) -> Self {
        Self { key: Some(key.into()), ..self }
    }

    /// The hub, kind, id, key and message, for `process_hub_send` through any other client of the database.
    #[must_use]
    pub fn parameters(&self) -> [Option<&str>; 5] {
        [
            Some(self.hub.as_str()),
            Some(self.kind),
            Some(self.id.as_str()),
            self.key.as_deref(),
            Some(self.json.as_str()),
        ]
    }

    /// Sends the message in a transaction of `tokio-postgres`. It prepares no statement, so it works through a pooler.
    ///
    /// # Errors
    /// When the database fails, or `process_hub_send` refuses the message. That aborts the transaction.
    #[cfg(feature = "postgres")]
    pub async fn send_postgres(
        &self,
        transaction: &impl tokio_postgres::GenericClient,
    ) -> Result<(), tokio_postgres::Error> {
        use tokio_postgres::types::{ToSql, Type};

        let values = self.parameters();
        let typed = values.each_ref().map(|value| (value as &(dyn ToSql + Sync), Type::TEXT));
        transaction
            .query_typed("SELECT process_hub_send($1, $2, $3, $4, $5)", &typed)
            .await
            .map(drop)
    }

    /// Sends the message in a transaction of `rusqlite`.
    ///
    /// # Errors
    /// When the database fails, or `process_hub_send` refuses the message.
    #[cfg(feature = "sqlite")]
    pub fn send_sqlite(&self, transaction: &rusqlite::Connection) -> Result<(), rusqlite::Error> {
        let values = rusqlite::params_from_iter(self.parameters());
        transaction
            .execute("INSERT INTO process_hub_send VALUES (?, ?, ?, ?, ?)", values)
            .map(drop)
    }
}
