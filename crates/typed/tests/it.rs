//! The hub's integration tests, as one program: separate programs would each compile and link the whole hub again.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

mod calls;
mod defects;
mod handle;
mod hooks;
mod instance;
mod leaving;
mod migration;
mod placement;
mod record;
mod release;
mod reporting;
mod runtime_free;
mod saved;
mod session;
mod streams;
mod support;

/// The size of a test: `small` in `cargo test`, and `long` with `SIM_LONG=1`.
fn size<T>(small: T, long: T) -> T {
    if std::env::var_os("SIM_LONG").is_some_and(|long| long == "1") {
        long
    } else {
        small
    }
}
