pub mod mail;

use mail::{Mailer, Ticket};
use process_hub::ChildError;
use process_hub_durable::prelude::*;
use process_hub_durable::{Activity, ActivityError, Attempt, Failure, Results};
use serde::{Deserialize, Serialize};

pub const SEATS: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
pub struct Show {
    sold: u32,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Step {
    Buy(String),
    Mailed(Ticket, Result<(), Failure>), // new
}

// new
impl Activity for Ticket {
    const NAME: &'static str = "mail";
    type Output = ();

    async fn run(self, attempt: &Attempt) -> Result<(), ActivityError> {
        Ok(attempt.resource::<Mailer>()?.send(self)?)
    }
}

impl Durable for Show {
    const KIND: &'static str = "show";
    type Message = Step;
    type Query = ();
    /// The number of the last seat that was sold.
    type Reply = Result<u32, ChildError>;

    // new
    fn results(on: &mut Results<Self>) {
        on.activity(Step::Mailed);
    }

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> Self::Reply {
        match step {
            Step::Buy(_) if self.sold == SEATS => return Err(ChildError::new("sold out")),
            Step::Buy(buyer) => {
                let ticket = Ticket { show: ctx.id().to_string(), seat: self.sold + 1, buyer };
                ctx.run(ticket)?; // new
                self.sold += 1;
            }
            // new: after a day of failed attempts, begin again.
            Step::Mailed(ticket, Err(_)) => _ = ctx.run(ticket)?,
            Step::Mailed(_, Ok(())) => {}
        }
        Ok(self.sold)
    }

    fn query(&self, (): ()) -> Self::Reply {
        Ok(self.sold)
    }
}
