pub mod mail;

use mail::{Mailer, Ticket};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

pub const SEATS: u32 = 100;

#[derive(Default, Serialize, Deserialize)]
pub struct Show {
    sold: u32,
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
        ctx.resource::<Mailer>()?.send(ticket)?;
        Ok(self.sold)
    }

    #[query]
    fn sold(&self) -> u32 {
        self.sold
    }
}
