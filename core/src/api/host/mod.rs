//! The rules that every host of children follows beside the protocol. The typed driver, `embed` and the simulator call
//! them, and report only facts. They are no public promise.

pub mod credit;
pub mod idle;
pub mod resend;
pub mod room;
pub mod saves;
pub mod tcp;
pub mod work;
