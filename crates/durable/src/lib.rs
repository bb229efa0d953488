//! Durable children for ProcessHub: named values that always exist, keep their state through any crash, and cost no
//! memory while they are idle.
//!
//! A child's state is a record in a [store] that all nodes share, beside its [maps](Map) and [logs](Log). A call is answered after its write, and
//! takes effect once, however often it is repeated. Implement [`Durable`], act through its [`Turn`], and call a child
//! through a [`DurableRef`]. The guide is `docs/durable/durable.md`, in the project's source.
//!
//! ```no_run
//! # use process_hub_typed as process_hub;
//! use process_hub::prelude::*;
//! use process_hub_durable::prelude::*;
//! use process_hub_durable::store::Sqlite;
//! use serde::{Deserialize, Serialize};
//!
//! #[derive(Default, Serialize, Deserialize)]
//! struct Cart {
//!     items: Vec<String>,
//! }
//!
//! impl Durable for Cart {
//!     const KIND: &'static str = "cart";
//!     type Message = String;
//!     type Query = ();
//!     type Reply = usize;
//!
//!     async fn handle(&mut self, item: String, _: &mut Turn<Self>) -> usize {
//!         self.items.push(item);
//!         self.items.len()
//!     }
//!
//!     fn query(&self, (): ()) -> usize {
//!         self.items.len()
//!     }
//! }
//!
//! # async fn example(node: process_hub_typed::NodeHandle) -> Result<(), Box<dyn std::error::Error>> {
//! let hub = node.hub(HubConfig::new(HubId::new("shop")?));
//! let hub = hub.state_store(Sqlite::open("carts.db")).durable::<Cart>().start().await?;
//! let cart = hub.durable_ref::<Cart>("c17")?;
//! cart.call("tea".into()).await?;
//! assert_eq!(cart.query(()).await?, 1);
//! # Ok(())
//! # }
//! ```

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[macro_use]
extern crate process_hub_core;

#[doc(hidden)]
pub mod __private;
#[cfg(feature = "json")]
mod any_json;
pub mod backup;
#[cfg(feature = "cron")]
mod cron;
mod env;
mod error;
mod handle;
mod index;
mod kind;
mod locks;
#[deny(clippy::disallowed_types)]
mod machine;
mod messages;
#[cfg(feature = "json")]
mod outgoing;
mod record;
#[cfg(feature = "json")]
pub mod release;
mod requests;
mod rewrite;
mod rows;
mod selector;
mod simulation;
mod status;
pub mod store;
mod tasks;
pub mod testing;
mod turn;
mod unread;
mod wire;

use process_hub_core::__private::log;

pub use error::{DurableError, ErrorKind};
pub use handle::{
    ActivityInfo, DurableBuilder, DurableHub, DurableRef, Durables, Erasure, ErasurePage, ExportPage, Imported,
    MessageBacklog, Reindexed, SenderPage,
};
pub use index::{Hit, Index, IndexValue, Search, SearchPage};
pub use kind::{Durable, OldState, Parked};
pub use machine::Budget;
pub use messages::{MessageTo, QueryTo};
#[cfg(feature = "json")]
pub use outgoing::Outgoing;
pub use record::{AlarmInfo, PendingInfo, RecordInfo, SentMessage};
pub use requests::{Activity, ActivityError, Attempt, FailedAttempt, Failure, FailureKind, Limits, Rate, Results};
pub use rows::{Log, LogRef, Map, MapKey, MapRef, Rows};
pub use status::HttpStatus;
pub use store::StateStore;
pub use store::inbox::{InboxBacklog, InboxMessage};
pub use tasks::is_shard;
pub use turn::Turn;

/// The items that most programs need, beside those of `process_hub::prelude`.
pub mod prelude {
    pub use crate::{Durable, DurableBuilder, DurableError, DurableHub, DurableRef, HttpStatus, Turn};
}
