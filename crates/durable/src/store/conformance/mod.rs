//! Tests that a [`StateStore`] keeps its contract. The stores of this crate pass them.
//!
//! ```no_run
//! # #[cfg(feature = "sqlite")]
//! # async fn example() -> Result<(), process_hub_durable::store::conformance::Violation> {
//! use process_hub_durable::store::{Sqlite, conformance};
//!
//! conformance::run(|| Sqlite::open("only-for-this-test.db")).await
//! # }
//! ```

mod backup;
mod inbox;
mod index;
mod records;
mod rows;

use std::collections::hash_map::RandomState;
use std::fmt::Debug;
use std::hash::BuildHasher;

use bytes::Bytes;
use futures_util::future::join_all;
use process_hub_typed::ChildId;
use smol_str::{SmolStr, format_smolstr};

use super::{Key, Row, StateStore, StoreError, StoreId, StoreTrouble, Version, Write};

const CLUSTER: &str = "conformance";

/// A store has broken its contract, or has failed during the test.
#[derive(Clone, thiserror::Error)]
#[error("{0}")]
pub struct Violation(String);

process_hub_core::debug_as_sentence!(Violation);

impl From<StoreError> for Violation {
    fn from(error: StoreError) -> Self {
        Self(error.to_string())
    }
}

type Checked = Result<(), Violation>;

/// Runs all tests. `connect` must give a new client of the same store each time. That store must be empty or have been
/// used by these tests only: they assign it to the cluster `conformance`, and leave records in it. Rows, the index,
/// the inbox, the list of spaces, snapshots and the fence are tested if the store has them.
///
/// The tests cannot show that acknowledged writes survive a crash of the store.
///
/// # Errors
/// The first violation.
pub async fn run<S: StateStore>(connect: impl Fn() -> S) -> Result<(), Violation> {
    let stores = [connect(), connect(), connect()];
    let opened = join_all(stores.iter().map(|store| store.open(CLUSTER, StoreId(random())))).await;
    let first = stores[0].open(CLUSTER, StoreId(random())).await?;
    equal("clients that open the store together get one identity", opened, vec![Ok(first); stores.len()])?;

    let foreign = connect()
        .open("another", StoreId(random()))
        .await
        .map_err(|error| error.trouble());
    equal("another cluster is refused", foreign, Err(StoreTrouble::OtherCluster))?;
    records::run(&stores).await?;
    rows::run(&stores).await?;
    backup::run(&stores).await?;
    inbox::run(&stores[0]).await?;
    index::run(&stores).await
}

fn random() -> u64 {
    RandomState::new().hash_one(0)
}

fn equal<T: PartialEq + Debug>(rule: &str, found: T, expected: T) -> Checked {
    let short = |value: &T| format!("{value:?}").chars().take(600).collect::<String>();
    if found == expected {
        Ok(())
    } else {
        Err(Violation(format!("{rule}: expected {}, found {}", short(&expected), short(&found))))
    }
}

fn row(body: impl Into<Bytes>, due_ms: Option<u64>) -> Option<Row> {
    Some(Row { body: body.into(), due_ms, is_deleted: false })
}

/// A randomly named key space that keeps one test's records apart from those of other tests.
struct Space(SmolStr);

impl Space {
    fn new() -> Self {
        Self(format_smolstr!("hub {:x}/é/kind", random()))
    }

    #[expect(clippy::expect_used, reason = "the tests use valid ids")]
    fn key(&self, id: &str) -> Key {
        Key { space: self.0.clone(), id: ChildId::new(id).expect("a valid id") }
    }

    fn write(&self, id: &str, on: Option<&Write>, row: Option<Row>) -> Write {
        let version = Version((u128::from(random()) << 64 | u128::from(random())).to_le_bytes());
        Write { key: self.key(id), expected: on.map(|write| write.version), version, row }
    }
}
