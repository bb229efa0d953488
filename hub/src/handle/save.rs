//! Waiting until starts and stops are on the disk.

use std::time::Duration;

use tokio::sync::oneshot;

use crate::error::{Closed, SaveError};
use crate::handle::{Command, Hub, answered};
use crate::session::wait::unless;

impl Hub {
    /// Saves the hub now, and waits until this node's store has written every start and stop that this node knew of at the call.
    /// After that they survive a crash of all nodes. Each save writes the whole hub; concurrent callers share one.
    ///
    /// # Errors
    /// See [`SaveError`]. The starts and stops stay in effect.
    pub async fn save(&self, timeout: Duration) -> Result<(), SaveError> {
        let (answer, saved) = oneshot::channel();
        let deadline = self.runtime().sleep_until(self.runtime().now() + timeout);
        self.commands().send(Command::Save { hub: self.id().clone(), answer }).await.map_err(|_| Closed)?;
        unless(deadline, answered(self.commands(), saved))
            .await
            .map_err(|()| SaveError::Timeout(self.id().clone()))??
    }
}
