//! The core's integration tests. They form one binary, so that the core is not linked again for each file.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod config_text;
mod hub;
mod messages;
mod migration;
mod peers;
mod placement;
mod quorum;
mod requests;
mod settings;
mod supervision;
mod sync;
mod wire;
mod world;

/// The size of a test: `small` in `cargo test`, and `long` with `SIM_LONG=1`.
fn size<T>(small: T, long: T) -> T {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") {
        long
    } else {
        small
    }
}
