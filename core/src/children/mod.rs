//! The operations on children that callers wait for.
//!
//! | module | answers |
//! |---|---|
//! | `requests` | which starts, stops and changes of metadata are open |
//! | `calls` | how a message reaches a child or a node's service, at most once |
//! | `monitors` | who waits for the end of an instance or a child, and why the instance has ended |

pub(crate) mod calls;
pub(crate) mod monitors;
pub(crate) mod requests;
