//! State and channel messages that both `handle` and `event_loop` use. Those two modules import this one, never each
//! other.

mod command;
mod hub;
mod monitor;
mod node;
mod report;
mod self_wait;

pub use hub::{Hub, OnBlocked};

pub(crate) use command::{Command, ask, await_answer, leave_situation, submit};
pub(crate) use hub::{HubShared, HubSlot, ReadinessObstacles};
pub(crate) use monitor::{AwaitedEnd, OpenedWatch};
pub(crate) use node::{NodeShared, ServiceStage};
pub(crate) use report::{ChildReport, ChildReports, Report};
pub(crate) use self_wait::Awaited;
