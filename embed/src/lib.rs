//! Runs a ProcessHub node in your own event loop, without async: in a game server, for example.
//!
//! [`Embedded`] is a complete driver of the core. Call [`Embedded::pump`] in each turn of your loop, and lend it your
//! [`Sockets`] and your [`Children`]. It does no I/O by itself, and never blocks.
//!
//! This program is one server of three. It takes its name, its address, and the addresses of the others.
//!
//! ```rust,no_run
//! use std::time::{Duration, Instant};
//!
//! use process_hub_core::Time;
//! use process_hub_core::config::{HubConfig, NodeConfig};
//! use process_hub_core::driver::{Effect, Reply};
//! use process_hub_core::id::{ChildId, HubId, Kind, NodeId};
//! use process_hub_core::spec::ChildSpec;
//! use process_hub_core::wire::Cookie;
//! use process_hub_embed::{BoxError, Children, Dir, Embedded, Instance, Setup, Tcp};
//!
//! struct Room {
//!     frames: u64,
//! }
//!
//! struct Rooms;
//!
//! impl Children for Rooms {
//!     type Child = Room;
//!
//!     fn start(&mut self, _: &Instance) -> Result<Room, BoxError> {
//!         Ok(Room { frames: 0 })
//!     }
//!
//!     fn handle(&mut self, room: &mut Room, _message: &[u8]) -> Result<Vec<u8>, BoxError> {
//!         Ok(room.frames.to_string().into())
//!     }
//!
//!     fn save(&mut self, room: &mut Room) -> Result<Vec<u8>, BoxError> {
//!         Ok(room.frames.to_le_bytes().into())
//!     }
//!
//!     fn load(&mut self, room: &mut Room, state: &[u8]) -> Result<(), BoxError> {
//!         room.frames = u64::from_le_bytes(state.try_into()?);
//!         Ok(())
//!     }
//! }
//!
//! fn main() -> Result<(), BoxError> {
//!     let args: Vec<String> = std::env::args().collect();
//!     let [_, name, addr, join @ ..] = &args[..] else { return Err("usage: game NAME ADDRESS JOIN...".into()) };
//!     let mut config = NodeConfig::new(NodeId::new(name)?, addr);
//!     config.join = join.iter().map(Into::into).collect();
//!     let mut hub = HubConfig::new(HubId::new("game")?);
//!     hub.set("migration", "hot")?;
//!     hub.set("partition", "majority:3")?;
//!     let setup = Setup::new(config, hub, Cookie::new(std::env::var("GAME_COOKIE")?)?)?;
//!     let (mut node, mut tcp) = (Embedded::new(setup, Dir::open(name)?)?, Tcp::bind(addr)?);
//!
//!     let (lobby, began) = (ChildId::new("lobby")?, Instant::now());
//!     for frame in 0u64.. {
//!         for effect in node.pump(Time::ZERO + began.elapsed(), &mut tcp, &mut Rooms)? {
//!             if let Effect::Reply { reply: Reply::Call(answer), .. } = effect {
//!                 println!("the lobby answers {answer:?}");
//!             }
//!         }
//!         node.serving().for_each(|(_, room)| room.frames += 1);
//!
//!         let is_declared = node.hub().is_some_and(|hub| hub.registry().lookup(&lobby).is_some());
//!         if frame % 60 == 0 && is_declared {
//!             node.call(lobby.clone(), "frames?", Duration::from_secs(5));
//!         } else if frame % 60 == 0 && node.readiness().is_ok() {
//!             node.start([ChildSpec::new(lobby.clone(), Kind::new("room")?, [])]);
//!         }
//!         std::thread::sleep(Duration::from_millis(16));
//!     }
//!     Ok(())
//! }
//! ```
//!
//! Give all three the same secret in `GAME_COOKIE`; on one machine, `user_cookie()` can take its place. A new cluster
//! needs all three servers, and serves after about 9 s. From then on any two will do, also after a stop of all: they then
//! wait 10 s for the third.
//!
//! The guide is `docs/core/embedding.md`, in the project's source.
//!
//! | trait | you supply | or take, with the feature `std` |
//! |---|---|---|
//! | [`Children`] | how to start, call, save and load your structs | [`NoChildren`], for a node that only calls |
//! | [`Sockets`] | connections that do not block | `Tcp`, and `Tls` with the feature `tls` |
//! | [`Files`] | files that are replaced in the background | `Dir` |
//!
//! A custom driver uses the parts of `Embedded`: [`Instances`], [`Disk`], and the core's
//! [`Links`](process_hub_core::links::Links). Each has a method `apply`, which carries out its own effects and returns
//! the others, and a method `next_input`. The module `conformance`, behind the feature of that name, simulates and
//! fuzzes your children or your driver.

#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

extern crate alloc;
#[cfg(feature = "std")]
extern crate std;

mod children;
#[cfg(feature = "conformance")]
pub mod conformance;
mod disk;
mod embedded;
mod error;
mod files;
mod instances;
mod messages;
#[cfg(feature = "std")]
mod os;
mod overload;
mod resend;
mod setup;
mod slice;
mod sockets;
mod termination;
mod watches;

use process_hub_core::__private::log;

pub use children::{Children, Instance, NoChildren};
pub use disk::Disk;
pub use embedded::Embedded;
pub use error::{BoxError, EmbedError, Undecodable};
pub use files::Files;
pub use instances::Instances;
#[cfg(feature = "tls")]
pub use os::tls::{Identity, IdentityError, Tls, TlsError, TlsFiles};
#[cfg(feature = "std")]
pub use os::{Dir, Tcp, user_cookie};
pub use setup::Setup;
pub use sockets::{SocketEvent, Sockets};
pub use watches::WatchChanges;

/// Encodes and decodes arguments, messages, replies and states as typed nodes do, so that your node can share children
/// with them. Needs the feature `std`. `docs/core/mixed-clusters.md` in the project's source has an example.
#[cfg(feature = "std")]
pub mod codec {
    pub use process_hub_codec::{
        Error, decode, decode_state, decode_state_without, encode, encode_args, encode_bincode, encode_state,
    };
}

/// What the other crates of ProcessHub need of this one. It may change in any release.
#[cfg(feature = "tls")]
#[doc(hidden)]
pub mod __private {
    pub use crate::os::tls::credentials;
}

/// The manual's page, so that its examples are compiled as tests.
#[cfg(doctest)]
#[doc = include_str!("../../docs/core/embedding.md")]
mod guide {}
