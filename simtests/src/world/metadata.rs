//! Changes of metadata.

use std::time::Duration;

use process_hub_core::driver::Request;
use process_hub_core::metadata::MetadataChange;

use super::World;
use crate::base::names::child_id;

impl World {
    /// The request to set a child's key to a number, or to remove the key.
    pub(super) fn change_of(&self, child: usize, key: &str, value: Option<u64>, timeout: u64) -> Request {
        let change = match value {
            Some(value) => MetadataChange::new().set(key, &value.to_string()),
            None => MetadataChange::new().remove(key),
        };
        let hub = self.hub_id().clone();
        let timeout = Duration::from_micros(timeout);
        Request::ChangeMetadata { hub, id: child_id(child), change, timeout }
    }
}
