//! The default cookie of the user who runs this process.

use std::{format, io};

use process_hub_codec::__private::user_secrets::UserSecret;
use process_hub_core::wire::Cookie;

/// The private cookie of the user who runs this process. The program `process-hub` and typed nodes use it by default,
/// so this user's nodes on one machine can join each other, and no other user's can.
///
/// The cookie is the file `cookie` in `$PROCESS_HUB_SECRETS`, or else in `~/.process-hub`, and the first node makes it.
/// If that file cannot be made or is not private, this logs a warning, and returns a cookie that only this process has.
/// Nodes on several machines need [a cookie that you give them](Cookie::new).
///
/// # Errors
/// When the operating system has no random numbers.
pub fn user_cookie() -> io::Result<Cookie> {
    let mut random = [0; 32];
    getrandom::fill(&mut random)
        .map_err(|error| io::Error::other(format!("the system has no random numbers: {error}")))?;
    Cookie::new(UserSecret::Cookie.read_or_create(random)).map_err(io::Error::other)
}
