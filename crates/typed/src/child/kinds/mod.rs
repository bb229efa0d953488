//! The kinds of children registered in a hub on this node, type-erased so that the driver can run any of them.

#[cfg(feature = "json")]
pub(crate) mod json;

use std::any::TypeId;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use litemap::LiteMap;
use process_hub_core::id::{Kind, NodeId};
use process_hub_core::spec::Restart;
use smol_str::{SmolStr, format_smolstr};

use crate::child::Child;
use crate::child::codec;
use crate::instance::{Job, catch_panic, run};
use crate::runtime::BoxFuture;
use crate::shared::error::OpenHubError;

/// How to run children of one kind.
pub(crate) trait AnyKind: Send + Sync {
    /// The task of one instance, from its start to its end.
    fn task(&self, job: Job) -> BoxFuture<()>;

    /// Checks that this kind can decode `args`. The error explains why no instance could start with them.
    fn check_args(&self, args: &[u8]) -> Result<(), SmolStr>;

    /// Returns the kind's restart rule, [`Child::RESTART`].
    fn restart(&self) -> Restart;

    /// Whether the kind has its own [`Child::prepare_handover`].
    fn has_handover(&self) -> bool;

    /// Whether the kind has fields, but no handover for them.
    fn lacks_handover(&self) -> bool;

    /// The type that implements [`Child`].
    fn child_type(&self) -> TypeId;

    #[cfg(feature = "json")]
    fn json(&self) -> &dyn json::AnyJson;
}

pub(crate) struct Typed<C>(PhantomData<fn() -> C>);

impl<C: Child> AnyKind for Typed<C> {
    fn task(&self, job: Job) -> BoxFuture<()> {
        Box::pin(run::<C>(job))
    }

    fn check_args(&self, args: &[u8]) -> Result<(), SmolStr> {
        match catch_panic(|| codec::decode_args::<C>(args).map(drop)) {
            Ok(read) => read.map_err(|error| format_smolstr!("its arguments do not fit: {error}")),
            Err(panic) => Err(format_smolstr!("reading its arguments panicked: {panic}")),
        }
    }

    fn restart(&self) -> Restart {
        C::RESTART
    }

    fn has_handover(&self) -> bool {
        crate::child::has_handover::<C>()
    }

    fn lacks_handover(&self) -> bool {
        size_of::<C>() > 0 && !self.has_handover()
    }

    fn child_type(&self) -> TypeId {
        TypeId::of::<C>()
    }

    #[cfg(feature = "json")]
    fn json(&self) -> &dyn json::AnyJson {
        self
    }
}

/// The registered kinds of a hub on this node.
#[derive(Clone, Default)]
pub(crate) struct Kinds(LiteMap<Kind, Arc<dyn AnyKind>>);

impl Kinds {
    pub(crate) fn with<C: Child>(mut self) -> Result<Self, OpenHubError> {
        let kind = Kind::new(C::KIND)?;
        let typed = Arc::new(Typed::<C>(PhantomData));
        if self.0.insert(kind.clone(), typed).is_some() {
            return Err(OpenHubError::DuplicateKind(kind));
        }
        Ok(self)
    }

    pub(crate) fn names(&self) -> impl Iterator<Item = &Kind> {
        self.0.keys()
    }

    pub(crate) fn get(&self, kind: &Kind) -> Option<&dyn AnyKind> {
        self.0.iter().find(|(known, _)| *known == kind).map(|(_, found)| found.as_ref())
    }

    /// Like [`Kinds::get`], but an unknown kind is an error that lists the known kinds. The error names `node`, since
    /// callers on other nodes read it.
    pub(crate) fn find(&self, kind: &Kind, node: &NodeId) -> Result<&dyn AnyKind, SmolStr> {
        self.get(kind).ok_or_else(|| {
            format_smolstr!("unknown kind `{kind}` on node `{node}`, which knows: {}", self.format_known())
        })
    }

    /// The index of a kind in the order of names, for [`Kinds::at`]. An unknown kind gets the index after the last.
    pub(crate) fn position(&self, kind: &Kind) -> u32 {
        self.0.keys().take_while(|known| *known != kind).count() as u32
    }

    pub(crate) fn at(&self, position: u32) -> Option<(&Kind, &dyn AnyKind)> {
        self.0.iter().nth(position as usize).map(|(name, kind)| (name, kind.as_ref()))
    }

    pub(crate) fn child_type(&self, position: u32) -> Option<TypeId> {
        self.at(position).map(|(_, kind)| kind.child_type())
    }

    /// The known kinds, as a list for error messages.
    pub(crate) fn format_known(&self) -> String {
        if self.0.is_empty() {
            return "none".to_owned();
        }
        let names: Vec<_> = self.0.keys().map(|kind| format!("`{kind}`")).collect();
        names.join(", ")
    }
}

impl fmt::Debug for Kinds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}
