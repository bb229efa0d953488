//! The files in which a hub outlasts its node.

mod declared;
mod saved_state;
