//! The items that the program `process-hub` and the code of the macros use. They can change in any release.

pub use crate::findings::{Finding, Level, Silence, check, list};
#[cfg(feature = "gateway")]
pub use crate::gateway::{browsers::origin, endpoint::Fallback};
pub use crate::http::error::ApiError;
pub use crate::reports::encode::metadata_in;
pub use crate::reports::services::answer_peers;
pub use crate::routes::children::{mapping, specs};
pub use crate::routes::steer::SettingCheck;
pub use crate::server::slots::LOBBY;
pub use crate::shared::{api, exact, is_loopback, pass, size, text};
