//! The kinds of children that the program `process-hub` can run. They are ordinary children, so they also serve as
//! examples.

mod counter;
mod echo;

pub use counter::{Count, Counter, CounterMessage};
pub use echo::{AnyJson, Echo};
use process_hub_typed::HubBuilder;

/// Adds [`Counter`] and [`Echo`] to a hub, which can then run the same children as the program `process-hub`.
#[inline] // So only a caller compiles the generic code that runs these children.
pub fn register(hub: HubBuilder) -> HubBuilder {
    hub.child::<Counter>().child::<Echo>()
}
