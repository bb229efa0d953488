//! The kinds whose placement heeds health: when their children move, and what they need of a node.

use std::collections::BTreeMap;
use std::fmt;

use litemap::LiteMap;
use process_hub_core::id::Kind;
use process_hub_core::spec::ChildSpec;
use smol_str::{SmolStr, ToSmolStr, format_smolstr};

use crate::child::codec;
use crate::child::{Child, ChildError};
use crate::instance::catch_panic;

/// A kind's precondition, over its encoded arguments.
type Precondition = Box<dyn Fn(&[u8]) -> Result<(), ChildError> + Send + Sync>;

#[derive(Default)]
pub(crate) struct HealthRules {
    limits: LiteMap<&'static str, u32>,
    preconditions: LiteMap<&'static str, Precondition>,
}

impl HealthRules {
    pub(crate) fn set_limit<C: Child>(&mut self, failures: u32) {
        self.limits.insert(C::KIND, failures);
    }

    pub(crate) fn set_precondition<C: Child>(
        &mut self,
        check: impl Fn(C::Args) -> Result<(), ChildError> + Send + Sync + 'static,
    ) {
        // Arguments that do not fit are reported as an unreadable spec.
        let decoded = move |args: &[u8]| codec::decode_args::<C>(args).map_or(Ok(()), &check);
        self.preconditions.insert(C::KIND, Box::new(decoded));
    }

    /// The failures in a row after which a child of each kind moves. No child has a kind with an invalid name.
    pub(crate) fn limits(&self) -> BTreeMap<Kind, u32> {
        self.limits
            .iter()
            .filter_map(|(kind, failures)| Some((Kind::new(*kind).ok()?, *failures)))
            .collect()
    }

    pub(crate) fn has_precondition(&self, kind: &Kind) -> bool {
        self.preconditions.contains_key(kind.as_str())
    }

    /// Fails if this node does not meet the precondition of the spec's kind.
    pub(crate) fn check(&self, spec: &ChildSpec) -> Result<(), SmolStr> {
        let Some(check) = self.preconditions.get(spec.kind.as_str()) else { return Ok(()) };
        match catch_panic(|| check(&spec.args)) {
            Ok(met) => met.map_err(|error| error.to_smolstr()),
            Err(panic) => Err(format_smolstr!("its precondition panicked: {panic}")),
        }
    }
}

impl fmt::Debug for HealthRules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let limits = fmt::from_fn(|f| f.debug_map().entries(&self.limits).finish());
        let preconditions = Vec::from_iter(self.preconditions.keys());
        f.debug_struct("HealthRules")
            .field("limits", &limits)
            .field("preconditions", &preconditions)
            .finish()
    }
}
