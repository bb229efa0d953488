//! The reports that several rooms share. The public module [`status`](crate::status) adds those of single rooms.

pub(crate) mod account;
mod members;

use smol_str::SmolStr;

pub use account::LeaveAccount;
pub use members::{Attributes, MemberInfo, MemberState};

/// A setting that differs: its name, this node's value, and the other side's value.
pub type Difference = (SmolStr, SmolStr, SmolStr);
