//! Protocol 10, which the previous release speaks, and in which flight records 1.3 and 1.4 hold their messages.
//!
//! Each file has the old form of some messages, and one conversion each way. Types that have not changed are shared
//! with [`protocol`](super::protocol), and `core/tests/data/messages-10.txt` pins their bytes. `backlog` has the rules
//! that the lack of lanes makes necessary.

pub(crate) mod backlog;
mod batch;
mod call;
mod handover;
mod hello;
mod message;

pub(crate) use message::Message;

pub(crate) const VERSION: u16 = 10;
