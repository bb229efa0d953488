//! State and channel messages that both `handle` and `event_loop` use. Those two modules import this one, never each
//! other.

pub(crate) mod blocks;
mod command;
pub(crate) mod distributor;
pub(crate) mod error;
pub(crate) mod hooks;
mod hub;
pub(crate) mod hub_event;
mod monitor;
mod node;
pub(crate) mod options;
mod report;
pub mod saved;
mod self_wait;
pub(crate) mod services;
pub(crate) mod strategy_guard;
mod unreceived;
pub(crate) mod view;

pub use hub::{Hub, OnBlocked};

pub(crate) use command::{Command, ask, await_answer, leave_situation, submit};
pub(crate) use hub::{HubShared, HubSlot, ReadinessObstacles};
pub(crate) use monitor::{AwaitedEnd, OpenedWatch};
pub(crate) use node::{NodeShared, ServiceStage};
pub(crate) use report::{ChildReport, ChildReports, Report};
pub(crate) use self_wait::Awaited;
