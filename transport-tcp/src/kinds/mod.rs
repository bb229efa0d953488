//! The kinds that the program `process-hub` can run. They are children like any other: read them as examples.

mod counter;
mod echo;

pub use counter::{Count, Counter, CounterMessage};
pub use echo::{AnyJson, Echo};
use process_hub::HubBuilder;

/// Adds [`Counter`] and [`Echo`] to a hub, which can then run the same children as the program `process-hub`.
// The program calls this instead of `HubBuilder::child`, so that the instances' loops are compiled in
// this optimised crate.
pub fn register(hub: HubBuilder) -> HubBuilder {
    hub.child::<Counter>().child::<Echo>()
}
