//! A key-value database that outlives children and nodes.

use std::any::type_name;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::log::{Event, format_value};
use crate::marks;
use crate::story::LineKind;
use crate::world::{World, lock};

/// The one-way delay to and from the database.
const ONE_WAY_DELAY: Duration = Duration::from_millis(1);

/// A connection to the run's key-value database. Every simulated hub has one as a resource:
/// `ctx.resource::<Database>()`.
///
/// The database is linearizable and always reachable. A request takes 1 ms and so does its answer, so a node can crash
/// before a write, or after a write that it has not seen succeed. Crashes and pauses aim at writes, and a
/// [`Fault::Delay`](crate::Fault::Delay) can hold up a child's write or an answer. Values are stored as JSON.
/// Failure reports list the reads and writes.
#[derive(Clone, Debug)]
pub struct Database {
    pub(crate) world: Arc<World>,
    /// The machine that uses this connection, or `None` for the scenario.
    pub(crate) machine: Option<usize>,
}

impl Database {
    /// Reads the value of a key.
    ///
    /// # Panics
    /// When the stored value is not a `T`.
    pub async fn get<T: DeserializeOwned>(&self, key: &str) -> Option<T> {
        self.world.sleep(ONE_WAY_DELAY).await;
        let stored = lock(&self.world.database_rows).get(key).cloned();
        self.log(|who| {
            let value = stored.as_ref().map_or_else(|| "nothing".to_owned(), format_value);
            Event::Custom(LineKind::Traffic, format!("{who} reads \"{key}\" from the database: {value}."))
        });
        self.travel("the answer to its read", key).await;
        stored.map(|value| decode(key, value))
    }

    /// Writes a value unconditionally.
    ///
    /// # Panics
    /// When the value has no JSON form.
    pub async fn put<T: Serialize>(&self, key: &str, value: &T) {
        self.write(key, encode(key, value), |_| true).await;
    }

    /// Writes a value if `condition` accepts the stored one, atomically. Returns whether it wrote.
    ///
    /// # Panics
    /// When the value has no JSON form, or the stored value is not a `T`.
    pub async fn put_if<T>(&self, key: &str, value: &T, condition: impl FnOnce(Option<T>) -> bool) -> bool
    where
        T: Serialize + DeserializeOwned,
    {
        self.write(key, encode(key, value), |stored| condition(stored.map(|value| decode(key, value))))
            .await
    }

    async fn write(&self, key: &str, value: Value, condition: impl FnOnce(Option<Value>) -> bool) -> bool {
        marks::on_write();
        self.travel("the arrival of its write", key).await;
        let stored = lock(&self.world.database_rows).get(key).cloned();
        let accepted = condition(stored);
        if accepted {
            self.log(|who| {
                Event::Custom(
                    LineKind::Write,
                    format!("{who} writes \"{key}\" to the database: {}.", format_value(&value)),
                )
            });
            lock(&self.world.database_rows).insert(key.to_owned(), value);
        } else {
            self.log(|who| Event::Note(format!("{who} cannot write \"{key}\" to the database: its condition fails.")));
        }

        self.travel("the answer to its write", key).await;
        accepted
    }

    /// One way to or from the database.
    async fn travel(&self, way: &str, key: &str) {
        let delay = self.machine.and_then(|machine| {
            self.world
                .delay(machine, way, format_args!("{way} of \"{key}\""), Duration::MAX)
        });
        delay.unwrap_or_else(|| self.world.sleep(ONE_WAY_DELAY)).await;
    }

    fn log(&self, event: impl FnOnce(String) -> Event) {
        if self.world.keeps_events {
            let who = self
                .machine
                .map_or_else(|| "The test".to_owned(), |machine| self.world.actor(machine));
            self.world.log(self.machine.unwrap_or(0), event(who));
        }
    }
}

fn encode<T: Serialize>(key: &str, value: &T) -> Value {
    serde_json::to_value(value).unwrap_or_else(|error| {
        panic!("cannot store a `{}` under \"{key}\": {error}; use a type that has a JSON form", type_name::<T>())
    })
}

fn decode<T: DeserializeOwned>(key: &str, value: Value) -> T {
    serde_json::from_value(value).unwrap_or_else(|error| {
        panic!(
            "the value under \"{key}\" is not a `{}`: {error}; read it as the type that was written",
            type_name::<T>()
        )
    })
}
