//! The JSON types and input checks that the server shares with its client, the program `process-hub`.
//!
//! This module is not a stable interface: `process-hub-cli` depends on this crate's exact version.

pub mod api;
pub mod exact;
pub mod size;
pub mod text;

pub use crate::encode::metadata_in;
pub use crate::error::ApiError;
pub use crate::findings::{Finding, Level, Silence, check, list};
pub use crate::guard::is_loopback;
pub use crate::peers::answer_peers;
pub use crate::places::LOBBY;
pub use crate::steer::SettingCheck;
pub use crate::write::{mapping, specs};
