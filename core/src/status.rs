//! The reports of a [`Node`](crate::Node) and its [`Hub`](crate::Hub)s: members, readiness, quorum, leaves, and a
//! driver's mistakes.

pub use crate::api::status::{Attributes, Difference, LeaveAccount, MemberInfo, MemberState};
pub use crate::membership::peers::departure::{NeededForQuorum, Stayed};
pub use crate::membership::peers::forget::Crowded;
pub use crate::membership::peers::readiness::NotReady;
pub use crate::membership::peers::takeover::{LastCopies, Mismatch, NotTaking};
pub use crate::node::overdue::{Awaited, Overdue, OverdueStop};
pub use crate::node::{Breach, BreachKind};
pub use crate::quorum::margin::{Lock, Margin};
pub use crate::wire::protocol::Phase;
