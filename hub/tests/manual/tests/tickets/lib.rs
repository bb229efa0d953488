pub mod mail;

use mail::{Mailer, Ticket};
use process_hub::durable::{Activity, ActivityError, Attempt, Failure};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

pub const SEATS: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
pub struct Show {
    sold: u32,
}

// new
impl Activity for Ticket {
    const NAME: &'static str = "mail";
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        Ok(attempt.resource::<Mailer>()?.send(self)?)
    }
}

#[process_hub::durable(kind = "show", derive(Clone))]
impl Show {
    #[call]
    fn buy(&mut self, buyer: String, ctx: &mut Turn<Self>) -> Result<u32, ChildError> {
        if self.sold == SEATS {
            return Err(ChildError::new("sold out"));
        }

        self.sold += 1;
        let ticket = Ticket { show: ctx.id().to_string(), seat: self.sold, buyer };
        ctx.run(ticket)?; // new
        Ok(self.sold)
    }

    // new: after a day of failed attempts, begin again.
    #[result]
    fn mailed(&mut self, ticket: Ticket, result: Result<(), Failure>, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        if result.is_err() {
            ctx.run(ticket)?;
        }
        Ok(())
    }

    #[query]
    fn sold(&self) -> u32 {
        self.sold
    }
}
