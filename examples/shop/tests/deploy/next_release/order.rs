//! The shop's order, one release later. A basket has the new field `note`, which changes the state, the messages, the
//! replies and the events. The index has the new value `item`. The rest is a copy of `src/kinds/order.rs`, whose
//! methods take only a `Turn` of their own type.

use process_hub::durable::{Failure, Index};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};
use shop::kinds::{Charge, DEADLINE, Item, Ledger, Payments, Reason, Refund, Status, Stock};

const NOT_PLACED: &str = "place the order first, with a count and a valid card";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Order {
    status: Status,
    basket: Basket,
    cents: i64,
    payment: Option<String>,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Basket {
    item: String,
    count: u16,
    card: String,
    #[serde(default)]
    note: String,
}

type Reply = Result<Order, ChildError>;

#[process_hub::durable(kind = "order", rename_all = "PascalCase", reply = Reply)]
impl Order {
    /// Only the release after this one may use `note`, and raise `VERSION`.
    const READS: u32 = 1;
    const INDEX_VERSION: u32 = 2;
    const INDEX_NAMES: &'static [(&'static str, u32)] = &[("status", 1), ("cents", 1)];
    type Event = Self;

    fn needs() -> Needs {
        Needs::resource::<Payments>()
    }

    #[call(public)]
    fn place(&mut self, basket: Basket, ctx: &mut Turn<Self>) -> Reply {
        if self.status != Status::New {
            return Err(ChildError::new("this order exists: choose another id"));
        }
        if basket.count == 0 || basket.card.len() > 64 {
            return Err(ChildError::new(NOT_PLACED));
        }

        ctx.ask::<Item>(&basket.item, Stock::Reserve(basket.count))?;
        ctx.set_alarm("deadline", DEADLINE);
        self.status = Status::Reserving;
        self.basket = basket;
        self.publish(ctx)
    }

    #[call]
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
            self.payment = Some(ctx.run(Charge { card: self.basket.card.clone(), cents: self.cents })?);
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
            if result.is_err_and(|failure| !failure.may_have_taken_effect()) {
                self.payment = None;
            }
            self.release(Reason::Declined, ctx)?;
            self.refund(ctx)?;
        }

        self.publish(ctx)
    }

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

    #[query(untagged)]
    fn show(&self) -> Reply {
        Ok(self.clone())
    }

    fn index(&self, index: &mut Index) {
        let end = if self.status == Status::Paid { "paid" } else { "released" };
        index.text("status", if self.is_open() { "open" } else { end });
        index.integer("cents", self.cents);
        index.text("item", &self.basket.item);
    }

    fn is_open(&self) -> bool {
        self.status == Status::Reserving || self.status != Status::Paid && self.payment.is_some()
    }

    fn publish(&self, ctx: &mut Turn<Self>) -> Reply {
        ctx.publish(self)?;
        Ok(self.clone())
    }

    fn release(&mut self, reason: Reason, ctx: &mut Turn<Self>) -> Result<(), DurableError> {
        if !matches!(self.status, Status::Released(_)) {
            ctx.send::<Item>(&self.basket.item, Stock::Release)?;
            ctx.cancel_alarm("deadline");
            if let Some(key) = &self.payment {
                ctx.cancel(key);
            }
            self.status = Status::Released(reason);
        }

        Ok(())
    }

    fn refund(&self, ctx: &mut Turn<Self>) -> Result<(), DurableError> {
        if let Some(charge) = self.payment.clone() {
            ctx.run(Refund { charge })?;
        }
        Ok(())
    }
}
