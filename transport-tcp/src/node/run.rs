//! A node with all that a deployment needs, from its start to its leave.

use driver::NodeHandle;
use driver::leaving::{SignalLeaveError, Signals};

use super::NodeBuilder;
use super::error::StartError;

impl NodeBuilder {
    /// Starts the node, and runs `service` on it, such that children keep their state through a deployment. Make this
    /// the last expression of `main`. It needs the feature `leave-on-signal`.
    ///
    /// - Each hub that `service` opens gets [handover](driver::Migration::with_handover), unless the hub has replicas.
    ///   A kind moves its state if its macro has the option `handover`.
    /// - On SIGTERM, SIGHUP or ctrl-c, `service` is dropped at its current `await`. So a server that `service` awaits
    ///   accepts no further connection, while spawned tasks and other threads go on.
    /// - After such a signal, or once `service` has returned, the node moves its children away and
    ///   [leaves](crate::leave_on_signal).
    ///
    /// ```
    /// use process_hub::prelude::*;
    /// # use process_hub_tcp::Node;
    /// # use process_hub_tcp::kinds::Counter;
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let builder = Node::builder("n1");
    ///     builder.run(async |node| {
    ///         let hub = node.hub(HubConfig::new("games".parse()?)).child::<Counter>().start().await?;
    ///         assert!(hub.config().migration.hands_over());
    ///         // Await your server here, or `std::future::pending()`.
    ///         Ok(())
    ///     }).await
    /// }
    /// ```
    ///
    /// `service` must not block its thread, and should return instead of making the node leave.
    ///
    /// # Errors
    /// When the node cannot start, `service` fails, the node ends by itself, or the leave is not clean. `E` is usually
    /// `Box<dyn Error>` or anyhow's error.
    pub async fn run<E>(mut self, service: impl AsyncFnOnce(NodeHandle) -> Result<(), E>) -> Result<(), E>
    where
        E: From<StartError> + From<SignalLeaveError>,
    {
        // First, so that a signal during a slow start is no crash.
        let mut signals = Signals::new();
        self.handover = true;
        let node = self.start().await?;

        let (why, served) = tokio::select! {
            biased;
            () = node.closed() => return Err(node.failure().map_or(SignalLeaveError::Closed, SignalLeaveError::Failed).into()),
            signal = signals.next() => (signal, Ok(())),
            served = service(node.clone()) => ("the service has ended", served),
        };

        signals.raise(why);
        let left = signals.leave(&node).await;
        served.and(left.map_err(E::from))
    }
}
