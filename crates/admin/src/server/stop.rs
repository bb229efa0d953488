//! Stops a running server.

use std::time::Duration;

use tokio::sync::watch;
use tokio::task::JoinHandle;

/// How long requests in flight may take once a server stops.
const STOP_TIMEOUT: Duration = Duration::from_secs(1);

/// A running admin API or gateway. Dropping this leaves it running.
#[derive(Debug)]
pub struct AdminServer {
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) task: JoinHandle<()>,
}

impl AdminServer {
    /// Closes the listener, ends event streams, and waits up to a second for requests in flight.
    pub async fn stop(mut self) {
        self.stop.send_replace(true);
        if tokio::time::timeout(STOP_TIMEOUT, &mut self.task).await.is_err() {
            self.task.abort();
        }
    }
}

/// Waits for [`AdminServer::stop`].
pub(crate) async fn stopped(stop: watch::Sender<bool>) {
    // `wait_for` cannot fail: the channel stays open while this function holds the sender `stop`.
    let _ = stop.subscribe().wait_for(|stopped| *stopped).await;
}
