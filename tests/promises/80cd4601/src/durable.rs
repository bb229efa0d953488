//! Durable children.

use process_hub::durable::backup::Archive;
use process_hub::durable::release::Release;
use process_hub::durable::{Durables, SentMessage, is_shard};
use process_hub::prelude::*;
use promise_4e9edfe::{fields, signatures};
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
pub struct Stock {
    left: u32,
}

#[process_hub::durable(kind = "stock")]
impl Stock {
    #[call(final_err)]
    fn take(&mut self) -> Result<(), String> {
        self.left = self.left.checked_sub(1).ok_or("sold out")?;
        Ok(())
    }
}

fields! {
    SentMessage { is_rejected: bool }
}

signatures! {
    Archive::with_events(Archive) -> Archive;
    Release::retired(Release, &str) -> Release;
    Turn::make_err_final(&mut Turn<Stock>) -> ();
}

const _: fn(&ChildSpec) -> bool = is_shard;

fn finish_attempts(durables: &Durables) -> impl Future<Output = Result<(), DurableError>> + Send {
    durables.finish_attempts()
}
