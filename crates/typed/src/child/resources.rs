//! Values that a process shares with the children that run in it, such as a connection pool.

use std::any::{Any, TypeId, type_name};
use std::fmt;
use std::sync::Arc;

/// The resources that a kind of child needs: see [`Child::needs`](crate::Child::needs).
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Needs(Vec<(TypeId, &'static str)>);

impl Needs {
    /// Declares the need for one resource of the type `T`.
    pub fn resource<T: Any + Send + Sync>() -> Self {
        Self::default().and::<T>()
    }

    /// Adds a resource of the type `T` to the needed resources.
    pub fn and<T: Any + Send + Sync>(mut self) -> Self {
        self.0.push((TypeId::of::<T>(), type_name::<T>()));
        self
    }
}

/// A kind of child needs a resource that the hub was not given on this node.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("kind `{kind}` needs a resource of type `{resource}`: pass one to `HubBuilder::resource` on this node")]
#[non_exhaustive]
pub struct MissingResource {
    /// The name of the kind.
    pub kind: &'static str,
    /// The name of the resource's type.
    pub resource: &'static str,
}

process_hub_core::debug_as_sentence!(MissingResource);

/// The resources of one hub on one node, at most one of each type.
#[derive(Default)]
pub struct Resources(Vec<(TypeId, Arc<dyn Any + Send + Sync>)>);

impl Resources {
    /// Adds a resource, or replaces the one of its type.
    pub fn insert<T: Any + Send + Sync>(&mut self, resource: T) {
        self.0.retain(|(id, _)| *id != TypeId::of::<T>());
        self.0.push((TypeId::of::<T>(), Arc::new(resource)));
    }

    /// The resource of the type `T`. The error names `kind`.
    pub fn get<T: Any + Send + Sync>(&self, kind: &'static str) -> Result<Arc<T>, MissingResource> {
        let found = self
            .find(TypeId::of::<T>())
            .and_then(|resource| resource.clone().downcast().ok());
        found.ok_or(MissingResource { kind, resource: type_name::<T>() })
    }

    pub(crate) fn check(&self, kind: &'static str, needs: &Needs) -> Result<(), MissingResource> {
        let missing = needs.0.iter().find(|(id, _)| self.find(*id).is_none());
        missing.map_or(Ok(()), |(_, resource)| Err(MissingResource { kind, resource }))
    }

    fn find(&self, wanted: TypeId) -> Option<&Arc<dyn Any + Send + Sync>> {
        self.0.iter().find(|(id, _)| *id == wanted).map(|(_, resource)| resource)
    }
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resources").field("count", &self.0.len()).finish()
    }
}
