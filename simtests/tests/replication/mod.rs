//! How changes reach all members.

mod synchronization;
