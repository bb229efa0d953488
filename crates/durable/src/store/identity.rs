//! The description that every store holds (its format, its identity and its cluster), and the checks on that
//! description.

use std::sync::OnceLock;

use super::{StoreError, StoreId, StoreTrouble};

/// The version of the storage layout (tables and objects) that this release reads and writes.
pub(super) const FORMAT: i64 = 1;

/// A store's description of itself.
pub(super) struct Description {
    pub(super) format: i64,
    pub(super) identity: String,
    pub(super) cluster: String,
}

/// The identity that a store had when this process opened it.
#[derive(Debug, Default)]
pub(super) struct Known(OnceLock<(StoreId, String)>);

impl Known {
    /// Whether this process has opened the store before. If so, a missing store must not be created again.
    pub(super) fn is_opened(&self) -> bool {
        self.0.get().is_some()
    }

    /// Validates the description `found`, which was read from the store called `name`, and returns the store's
    /// identity.
    pub(super) fn open(&self, name: &str, cluster: &str, found: Option<Description>) -> Result<StoreId, StoreError> {
        let error = |trouble, detail: String| Err(StoreError::new(trouble, format!("{name}: {detail}")));
        let Some(found) = found else {
            let trouble = if self.is_opened() {
                StoreTrouble::Replaced
            } else {
                StoreTrouble::Damaged
            };
            return error(trouble, "it has no identity".to_owned());
        };

        if found.format > FORMAT {
            return error(
                StoreTrouble::NewerFormat,
                format!("it has format {}, and this release reads {FORMAT}", found.format),
            );
        }

        let Ok(identity) = u64::from_str_radix(&found.identity, 16).map(StoreId) else {
            return error(StoreTrouble::Damaged, format!("its identity is {:?}", found.identity));
        };
        if found.cluster != cluster {
            return error(
                StoreTrouble::OtherCluster,
                format!("it is that of {:?}, and this node is in {cluster:?}", found.cluster),
            );
        }

        match self.0.get_or_init(|| (identity, cluster.to_owned())).0 {
            known if known == identity => Ok(identity),
            known => error(StoreTrouble::Replaced, format!("its identity was {known}, and is {identity}")),
        }
    }

    /// Checks that the store is still the one that was opened.
    #[cfg(any(feature = "postgres", feature = "s3"))]
    pub(super) fn check(&self, name: &str, found: Option<Description>) -> Result<(), StoreError> {
        self.0
            .get()
            .map_or(Ok(()), |(_, cluster)| self.open(name, cluster, found).map(drop))
    }
}
