//! Starting, finding, monitoring and stopping children through a hub's handle.

mod cluster;
mod get_or_start;
mod lookup;
mod monitors;
mod one_node;
mod opening;
mod results;
mod starts;
mod static_children;
