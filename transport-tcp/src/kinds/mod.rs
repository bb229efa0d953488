//! The kinds of children that the program `process-hub` can run. They are ordinary children, so they also serve as
//! examples.

mod counter;
mod echo;

pub use counter::{Count, Counter, CounterMessage};
pub use echo::{AnyJson, Echo};
use process_hub::HubBuilder;

/// Adds [`Counter`] and [`Echo`] to a hub, which can then run the same children as the program `process-hub`.
// The program calls this function instead of `HubBuilder::child`, so that the generic code that runs these children is
// compiled in this crate, which is built with optimisations.
pub fn register(hub: HubBuilder) -> HubBuilder {
    hub.child::<Counter>().child::<Echo>()
}
