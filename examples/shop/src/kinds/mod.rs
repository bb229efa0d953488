//! The shop's durable children and activities. They know nothing of HTTP or of a store, so they run unchanged in unit
//! tests and in the simulator.
//!
//! The options `rename_all`, `reply` and `untagged` keep the written forms that existing stores and clients have. A new
//! kind needs none of them.

mod item;
mod ledger;
mod order;
mod payment;

use process_hub::HubBuilder;
use process_hub::prelude::*;

pub use self::item::*;
pub use self::ledger::*;
pub use self::order::*;
pub use self::payment::*;

/// Adds the shop to a hub, which also needs a store and the resource [`Payments`].
pub fn register(hub: HubBuilder) -> HubBuilder {
    hub.durable::<Order>().durable::<Item>().durable::<Ledger>()
}

/// The id of the child that has sent this turn's message.
fn sender<D: Durable>(ctx: &Turn<D>) -> String {
    ctx.sender().map(|(_, id)| id.to_string()).unwrap_or_default()
}
