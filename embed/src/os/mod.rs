//! The operating system's sockets and files.

mod dir;
mod tcp;
#[cfg(feature = "tls")]
pub(crate) mod tls;

pub use dir::Dir;
pub use tcp::Tcp;
