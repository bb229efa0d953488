//! The JSON types and input checks that the server shares with its client, the program `process-hub`.
//!
//! This module is not a stable interface: `process-hub-cli` depends on this crate's exact version.

mod address;
pub mod api;
pub mod exact;
pub mod pass;
pub mod size;
pub mod text;

pub use self::address::is_loopback;

// The program also needs these items of other folders. Code in this crate imports each from its own folder.
pub use crate::findings::{Finding, Level, Silence, check, list};
pub use crate::http::error::ApiError;
pub use crate::reports::encode::metadata_in;
pub use crate::reports::services::answer_peers;
pub use crate::routes::children::{mapping, specs};
pub use crate::routes::steer::SettingCheck;
pub use crate::server::slots::LOBBY;
