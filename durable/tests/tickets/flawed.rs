pub mod mail;

use mail::{Mailer, Ticket};
use process_hub::ChildError;
use process_hub_durable::prelude::*;
use serde::{Deserialize, Serialize};

pub const SEATS: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
pub struct Show {
    sold: u32,
}

#[derive(Clone, Serialize, Deserialize)]
pub enum Step {
    Buy(String),
}

impl Durable for Show {
    const KIND: &'static str = "show";
    type Message = Step;
    type Query = ();
    /// The number of the last seat that was sold.
    type Reply = Result<u32, ChildError>;

    async fn handle(&mut self, step: Step, ctx: &mut Turn<Self>) -> Self::Reply {
        match step {
            Step::Buy(_) if self.sold == SEATS => return Err(ChildError::new("sold out")),
            Step::Buy(buyer) => {
                let ticket = Ticket { show: ctx.id().to_string(), seat: self.sold + 1, buyer };
                ctx.resource::<Mailer>()?.send(ticket)?;
                self.sold += 1;
            }
        }
        Ok(self.sold)
    }

    fn query(&self, (): ()) -> Self::Reply {
        Ok(self.sold)
    }
}
