//! An item: its price, its stock, and how much of it each order has taken.

use process_hub::durable::Map;
use process_hub::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::sender;

const TAKEN: Map<String, u16> = Map::new("taken");

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Item {
    pub stock: u64,
    pub cents: u32,
}

#[process_hub::durable(
    kind = "item",
    messages = Stock,
    rename_all = "PascalCase",
    reply = Result<Self, ChildError>,
    derive(Clone, Debug, PartialEq)
)]
impl Item {
    const ROWS: bool = true;

    /// Adds to the stock, and sets the price.
    #[call(public)]
    fn add(&mut self, more: Self) -> Result<Self, ChildError> {
        *self = Self { stock: self.stock.saturating_add(more.stock), ..more };
        Ok(*self)
    }

    #[call]
    fn reserve(&mut self, count: u16, ctx: &mut Turn<Self>) -> Result<Self, ChildError> {
        self.stock = self.stock.checked_sub(count.into()).ok_or(ChildError::new("sold out"))?;
        let order = sender(ctx);
        ctx.map(TAKEN).put(&order, &count)?;
        Ok(*self)
    }

    /// Returns the units that the sender has reserved, if any.
    #[call]
    async fn release(&mut self, ctx: &mut Turn<Self>) -> Result<Self, ChildError> {
        let order = sender(ctx);
        let taken = ctx.map(TAKEN).get(&order).await.unwrap_or(0);
        self.stock = self.stock.saturating_add(taken.into());
        ctx.map(TAKEN).remove(&order)?;
        Ok(*self)
    }

    #[query(public, untagged)]
    fn show(&self) -> Result<Self, ChildError> {
        Ok(*self)
    }
}
