//! The loop's ends of the links to other nodes.
//!
//! Nothing here reads or writes a socket. The tasks that dial, accept and serve a link belong in [`crate::links`].
//! The core decides which link to keep, and whether a peer is down.
//!
//! | file | job |
//! |---|---|
//! | `queues` | queues outgoing messages, and wakes the links' writers |
//! | `events` | turns the events of links into inputs for the core |
//! | `dialler` | spawns dials, and hides the transport's type from the loop |
//! | `search` | reports the search for the cluster to the core, and ends a node that has lost its name |
//! | `shortcuts` | opens, recalls and closes the shortcuts, on which remote calls bypass the loop |

pub(super) mod dialler;
mod events;
pub(super) mod queues;
mod search;
pub(super) mod shortcuts;
