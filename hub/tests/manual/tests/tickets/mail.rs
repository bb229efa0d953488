use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ticket {
    pub show: String,
    pub seat: u32,
    pub buyer: String,
}

pub trait Mail: Send + Sync {
    fn send(&self, ticket: Ticket) -> std::io::Result<()>;
}

pub type Mailer = std::sync::Arc<dyn Mail>;

/// Prints tickets instead of mailing them.
pub struct Console;

impl Mail for Console {
    fn send(&self, Ticket { show, seat, buyer }: Ticket) -> std::io::Result<()> {
        println!("mail to {buyer}: {show}, seat {seat}");
        Ok(())
    }
}
