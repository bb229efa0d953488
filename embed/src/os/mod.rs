//! The operating system's sockets and files, and the user's cookie.

mod cookie;
mod dir;
mod tcp;
#[cfg(feature = "tls")]
pub(crate) mod tls;

pub use cookie::user_cookie;
pub use dir::Dir;
pub use tcp::Tcp;
