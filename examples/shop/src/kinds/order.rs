//! An order: reserves its stock, charges the card, and undoes both if it is cancelled or misses its deadline.

use std::time::Duration;

use process_hub::durable::{Failure, Index};
use process_hub::prelude::*;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::{Charge, Item, Ledger, Payments, Refund, Stock};

/// How long an order may take until it is paid.
pub const DEADLINE: Duration = Duration::from_secs(30);
const MAX_CARD_BYTES: usize = 64;
const NOT_PLACED: &str = "place the order first, with a count and a valid card";

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Order {
    pub status: Status,
    pub basket: Basket,
    pub cents: i64,
    /// The key of the charge, until that has certainly failed or is refunded.
    pub payment: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct Basket {
    pub item: String,
    pub count: u16,
    pub card: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Status {
    #[default]
    New,
    Reserving,
    Paying,
    Paid,
    Released(Reason),
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub enum Reason {
    SoldOut,
    Declined,
    Expired,
    Cancelled,
}

type Reply = Result<Order, ChildError>;

#[process_hub::durable(kind = "order", messages = Step, rename_all = "PascalCase", reply = Reply, derive(Clone, Debug))]
impl Order {
    const INDEX_VERSION: u32 = 1;
    type Event = Self;

    fn needs() -> Needs {
        Needs::resource::<Payments>()
    }

    /// Reserves the stock, and then charges the card.
    #[call(public)]
    fn place(&mut self, basket: Basket, ctx: &mut Turn<Self>) -> Reply {
        if self.status != Status::New {
            return Err(ChildError::new("this order exists: choose another id"));
        }
        if basket.count == 0 || basket.card.len() > MAX_CARD_BYTES {
            return Err(ChildError::new(NOT_PLACED));
        }

        ctx.ask::<Item>(&basket.item, Stock::Reserve(basket.count))?;
        ctx.set_alarm("deadline", DEADLINE);

        self.status = Status::Reserving;
        self.basket = basket;
        self.publish(ctx)
    }

    /// Gives the stock back, and refunds the payment.
    #[call(public)]
    fn cancel(&mut self, ctx: &mut Turn<Self>) -> Reply {
        match self.status {
            Status::New => return Err(ChildError::new(NOT_PLACED)),
            Status::Paid => {
                ctx.send::<Ledger>(Ledger::ID, -self.cents)?;
                self.release(Reason::Cancelled, ctx)?;
                self.refund(ctx)?;
            }
            _ => self.release(Reason::Cancelled, ctx)?,
        }

        self.publish(ctx)
    }

    #[result(ask = Item)]
    fn reserved(&mut self, _: Stock, item: Result<Result<Item, ChildError>, Failure>, ctx: &mut Turn<Self>) -> Reply {
        if let (Status::Reserving, Ok(Ok(item))) = (self.status, item) {
            self.status = Status::Paying;
            self.cents = i64::from(item.cents) * i64::from(self.basket.count);

            let charge = Charge { card: self.basket.card.clone(), cents: self.cents };
            self.payment = Some(ctx.run(charge)?);
        } else {
            self.release(Reason::SoldOut, ctx)?;
        }

        self.publish(ctx)
    }

    #[result]
    fn charged(&mut self, _: Charge, result: Result<(), Failure>, ctx: &mut Turn<Self>) -> Reply {
        if self.status == Status::Paying && result.is_ok() {
            ctx.cancel_alarm("deadline");
            ctx.send::<Ledger>(Ledger::ID, self.cents)?;
            self.status = Status::Paid;
        } else {
            // The charge has failed, or comes too late. Only a charge that has certainly failed needs no refund.
            if result.is_err_and(|failure| !failure.may_have_taken_effect()) {
                self.payment = None;
            }
            self.release(Reason::Declined, ctx)?;
            self.refund(ctx)?;
        }

        self.publish(ctx)
    }

    /// If the provider rejects the refund, the order stays open for a person to look at.
    #[result]
    fn refunded(&mut self, _: Refund, result: Result<(), Failure>, ctx: &mut Turn<Self>) -> Reply {
        if result.is_ok() {
            self.payment = None;
        }
        self.publish(ctx)
    }

    #[alarm]
    fn deadline(&mut self, ctx: &mut Turn<Self>) -> Reply {
        self.release(Reason::Expired, ctx)?;
        self.publish(ctx)
    }

    #[query(public, untagged)]
    fn show(&self) -> Reply {
        Ok(self.clone())
    }

    fn index(&self, index: &mut Index) {
        let end = if self.status == Status::Paid { "paid" } else { "released" };
        index.text("status", if self.is_open() { "open" } else { end });
        index.integer("cents", self.cents);
    }

    /// Whether the order still waits for its stock, its payment or its refund.
    pub fn is_open(&self) -> bool {
        self.status == Status::Reserving || (self.status != Status::Paid && self.payment.is_some())
    }

    fn publish(&self, ctx: &mut Turn<Self>) -> Reply {
        ctx.publish(self)?;
        Ok(self.clone())
    }

    /// Gives the stock back, and stops the charge. If the reservation is still under way, the release arrives after it.
    fn release(&mut self, reason: Reason, ctx: &mut Turn<Self>) -> Result<(), DurableError> {
        if matches!(self.status, Status::Released(_)) {
            return Ok(());
        }

        ctx.send::<Item>(&self.basket.item, Stock::Release)?;
        ctx.cancel_alarm("deadline");
        if let Some(key) = &self.payment {
            ctx.cancel(key);
        }

        self.status = Status::Released(reason);
        Ok(())
    }

    fn refund(&self, ctx: &mut Turn<Self>) -> Result<(), DurableError> {
        if let Some(charge) = self.payment.clone() {
            ctx.run(Refund { charge })?;
        }
        Ok(())
    }
}
