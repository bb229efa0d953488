//! Where children run. In each view one member, the child's *home*, decides that; the others obey its grants.
//!
//! | file | its job |
//! |---|---|
//! | `reconcile` | looks at each child that something has happened to: first as its home, then as a member |
//! | `targets`, `decide` | pure functions: where the copies belong, and which grants bring them there |
//! | `home` | gathers the claims, sends and withdraws grants |
//! | `obey` | receives grants, and carries them out |
//! | `grants` | the grants that stand in the installed view |
//! | `pins`, `balance` | preferences beside the ring: of operators, for cordons, of the load balancer |
//! | `steer`, `moves` | operators' requests |
//!
//! The rules (V1 to M4) and the argument are in `docs/placement.md`.

mod balance;
mod decide;
mod grants;
mod home;
pub(crate) mod moves;
mod obey;
mod pins;
mod reconcile;
#[cfg(feature = "sabotage")]
mod sabotage;
mod steer;
mod targets;

#[cfg(any(test, feature = "buggify"))]
pub use decide::Grant;
pub(crate) use grants::Grants;
