#![doc = include_str!("guide.md")]
// The guide links to the items of these features.
#![cfg_attr(
    not(all(feature = "leave-on-signal", feature = "streams", feature = "turmoil", feature = "madsim")),
    allow(rustdoc::broken_intra_doc_links)
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(hidden)]
pub mod __private;

pub use process_hub_macros::child;
#[cfg(feature = "durable")]
pub use process_hub_macros::durable;
pub use process_hub_typed::*;

/// Durable children: named values that always exist, keep their state through any crash, and cost no memory while they
/// are idle. Needs the feature `durable`, or that of a store: `sqlite`, `postgres` or `s3`.
///
/// A child's state is a record in a [store](durable::store) that all nodes share. A call is answered after its write,
/// and takes effect once, however often it is repeated. A child acts through its [`Turn`](durable::Turn), and is called
/// through a [`DurableRef`](durable::DurableRef). The guide is `docs/durable/durable.md`, in the project's source.
#[cfg(feature = "durable")]
pub mod durable {
    pub use process_hub_durable::*;
}

/// Runs nodes on tokio and TCP: begin with [`Node::builder`](tcp::Node::builder). Needs the feature `tcp`. The feature
/// `tls` adds mutual TLS between nodes, and `leave-on-signal` adds `NodeBuilder::run`.
#[cfg(feature = "tcp")]
pub mod tcp {
    pub use process_hub_tcp::*;
}

/// Embeds the [admin API](admin::Admin) in your program, for probes, metrics, the live page and the command
/// `process-hub`. Needs the feature `admin`.
#[cfg(feature = "admin")]
pub mod admin {
    pub use process_hub_admin::*;
}

/// Serves durable children to applications over HTTP: begin with [`Gateway`](gateway::Gateway). Needs the feature
/// `gateway`.
#[cfg(feature = "gateway")]
pub mod gateway {
    pub use process_hub_admin::gateway::*;
}

/// A [client](client::Client) of the gateway. It needs a token and a tokio runtime, but no cookie, store or membership.
/// Needs the feature `client`.
#[cfg(feature = "client")]
pub mod client {
    pub use process_hub_client::*;
}

/// Tests your children in a [simulated cluster](turmoil::Simulation), under crashes and partitions. Needs the feature
/// `turmoil`, which belongs in `[dev-dependencies]`. `turmoil-ordinary` leaves durable children out.
///
#[doc = include_str!("simulation.md")]
#[cfg(feature = "turmoil-ordinary")]
pub mod turmoil {
    pub use process_hub_testkit::turmoil::*;
}

/// The same simulations as in `turmoil`, on madsim. Needs the feature `madsim`, which belongs in `[dev-dependencies]`,
/// and the compiler flag `--cfg madsim`, without which this page lists only a macro. `madsim-ordinary` leaves durable children out.
#[cfg(feature = "madsim-ordinary")]
pub mod madsim {
    pub use process_hub_madsim::*;
}

/// The items that most programs need, for `use process_hub::prelude::*`. Each feature adds its own. Unlike a glob of the
/// crate's root, it does not hide Rust's `core`.
pub mod prelude {
    #[cfg(feature = "gateway")]
    pub use process_hub_admin::gateway::Gateway;
    #[cfg(feature = "schemas")]
    pub use process_hub_admin::gateway::schemars::{self, JsonSchema};
    #[cfg(feature = "durable")]
    pub use process_hub_durable::prelude::*;
    #[cfg(feature = "tcp")]
    pub use process_hub_tcp::Node;
    pub use process_hub_typed::prelude::*;
}
