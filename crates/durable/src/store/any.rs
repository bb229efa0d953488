//! A store whose type is chosen at run time.

use std::fmt;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use process_hub_typed::__private::layer::Symptom;
use process_hub_typed::ChildId;

use super::{
    Due, ListPage, Listing, Loaded, Profile, Read, RowStore, Scan, StateStore, StoreError, StoreId, Write, Written,
};

/// A store of any type. Clones share the underlying store, so that several hubs can use one pool of connections.
#[derive(Clone)]
pub struct AnyStore(Arc<dyn Erased>);

impl AnyStore {
    /// Wraps a store.
    pub fn new(store: impl StateStore) -> Self {
        Self(Arc::new(store))
    }
}

/// [`StateStore`] with boxed futures, so that it can be a trait object.
///
/// Each method of `StateStore` must be forwarded here, also one with a default. Otherwise [`AnyStore`] would run the
/// default in place of the store's own method.
trait Erased: Send + Sync {
    fn open<'a>(&'a self, cluster: &'a str, fresh: StoreId) -> BoxFuture<'a, Result<StoreId, StoreError>>;
    fn load<'a>(&'a self, reads: &'a [Read]) -> BoxFuture<'a, Result<Vec<Loaded>, StoreError>>;
    fn write<'a>(&'a self, writes: &'a [Write]) -> BoxFuture<'a, Vec<Written>>;
    fn due<'a>(&'a self, scan: &'a Scan) -> BoxFuture<'a, Result<Vec<Due>, StoreError>>;
    fn list<'a>(&'a self, listing: &'a Listing) -> BoxFuture<'a, Result<Vec<ChildId>, StoreError>>;
    fn list_page<'a>(&'a self, listing: &'a Listing) -> BoxFuture<'a, Result<ListPage, StoreError>>;
    fn spaces<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, StoreError>>;
    fn snapshot(&self) -> BoxFuture<'_, Result<Option<AnyStore>, StoreError>>;
    fn profile(&self) -> Profile;
    fn rows(&self) -> Option<Arc<dyn RowStore>>;
    fn lost_writes(&self) -> Option<StoreError>;
    fn bloat(&self) -> Option<StoreError>;
    fn risks(&self) -> Vec<Symptom>;
}

impl<S: StateStore> Erased for S {
    fn open<'a>(&'a self, cluster: &'a str, fresh: StoreId) -> BoxFuture<'a, Result<StoreId, StoreError>> {
        Box::pin(StateStore::open(self, cluster, fresh))
    }

    fn load<'a>(&'a self, reads: &'a [Read]) -> BoxFuture<'a, Result<Vec<Loaded>, StoreError>> {
        Box::pin(StateStore::load(self, reads))
    }

    fn write<'a>(&'a self, writes: &'a [Write]) -> BoxFuture<'a, Vec<Written>> {
        Box::pin(StateStore::write(self, writes))
    }

    fn due<'a>(&'a self, scan: &'a Scan) -> BoxFuture<'a, Result<Vec<Due>, StoreError>> {
        Box::pin(StateStore::due(self, scan))
    }

    fn list<'a>(&'a self, listing: &'a Listing) -> BoxFuture<'a, Result<Vec<ChildId>, StoreError>> {
        Box::pin(StateStore::list(self, listing))
    }

    fn list_page<'a>(&'a self, listing: &'a Listing) -> BoxFuture<'a, Result<ListPage, StoreError>> {
        Box::pin(StateStore::list_page(self, listing))
    }

    fn spaces<'a>(&'a self, prefix: &'a str) -> BoxFuture<'a, Result<Option<Vec<String>>, StoreError>> {
        Box::pin(StateStore::spaces(self, prefix))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<Option<AnyStore>, StoreError>> {
        Box::pin(StateStore::snapshot(self))
    }

    fn profile(&self) -> Profile {
        StateStore::profile(self)
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        StateStore::rows(self)
    }

    fn lost_writes(&self) -> Option<StoreError> {
        StateStore::lost_writes(self)
    }

    fn bloat(&self) -> Option<StoreError> {
        StateStore::bloat(self)
    }

    fn risks(&self) -> Vec<Symptom> {
        StateStore::risks(self)
    }
}

impl StateStore for AnyStore {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        Erased::open(&*self.0, cluster, fresh).await
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        Erased::load(&*self.0, reads).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        Erased::write(&*self.0, writes).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        Erased::due(&*self.0, scan).await
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        Erased::list(&*self.0, listing).await
    }

    async fn list_page(&self, listing: &Listing) -> Result<ListPage, StoreError> {
        Erased::list_page(&*self.0, listing).await
    }

    async fn spaces(&self, prefix: &str) -> Result<Option<Vec<String>>, StoreError> {
        Erased::spaces(&*self.0, prefix).await
    }

    async fn snapshot(&self) -> Result<Option<AnyStore>, StoreError> {
        Erased::snapshot(&*self.0).await
    }

    fn profile(&self) -> Profile {
        Erased::profile(&*self.0)
    }

    fn rows(&self) -> Option<Arc<dyn RowStore>> {
        Erased::rows(&*self.0)
    }

    fn lost_writes(&self) -> Option<StoreError> {
        Erased::lost_writes(&*self.0)
    }

    fn bloat(&self) -> Option<StoreError> {
        Erased::bloat(&*self.0)
    }

    fn risks(&self) -> Vec<Symptom> {
        Erased::risks(&*self.0)
    }
}

impl fmt::Debug for AnyStore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AnyStore").finish_non_exhaustive()
    }
}
