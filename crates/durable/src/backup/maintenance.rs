//! Begins and ends maintenance, in which no node hosts durable children.

use std::time::Duration;

use bytes::Bytes;
use process_hub_typed::__private::layer::Term;
use process_hub_typed::{NodeId, Runtime};

use super::kinds::declared_kinds;
use super::moving::Origin;
use super::{Archive, INBOX, Maintenance};
use crate::error::{DurableError, ErrorKind};
use crate::handle::{Durables, require_own_store};
use crate::machine::LEASE;
use crate::record::encode_value;
use crate::tasks::DurableLayer;
use crate::tasks::moving::finish_attempts_for_move;
use crate::tasks::standing_in::{possible_stand_in, wait_for_unseen};

/// How long the nodes may take to stop their shards. One that cannot reach the store needs 30 s.
const STOPPING: Duration = Duration::from_secs(50);
const CHECK_EVERY: Duration = Duration::from_millis(200);
/// After this long, every node that reaches the store has read the control record, and every attempt to deliver a message
/// has ended.
pub(crate) const SETTLING: Duration = Duration::from_secs(6);

/// The result of [`Durables::begin_maintenance`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Pause {
    /// Identifies the holder, for [`Durables::hold_maintenance`] and [`Durables::end_maintenance`].
    pub token: u64,
    /// The hub's [kinds](Archive::kinds).
    pub kinds: Vec<String>,
    /// The kinds among them that only the store has. A stored backup may lack their children.
    pub retired: Vec<String>,
    /// A description of the hub and its store, for [`Archive::open`].
    pub origin: Bytes,
}

impl Maintenance {
    /// The error of a call during this maintenance.
    pub(crate) fn error(self) -> DurableError {
        refusal(match self {
            Self::Backup => "the hub is in maintenance for a backup, a restore or a move: try again later",
            Self::Restore => {
                "the hub is in maintenance until a restore has finished: try again later, or repeat a restore that has failed"
            }
            Self::Moved => {
                "the hub's durable children have moved to another store: restart this node on that store once the move has finished"
            }
            Self::Held => {
                "a restore holds the hub's durable children: release them with `process-hub durable maintenance --end`"
            }
        })
    }
}

fn refusal(text: impl ToString) -> DurableError {
    DurableError::new(ErrorKind::Maintenance, text)
}

impl Durables {
    /// The children as they are stored, for backups.
    ///
    /// # Errors
    /// When the hub has no store, or this node has never reached it.
    pub fn archive(&self) -> Result<Archive, DurableError> {
        self.open_node().map(Archive::of)
    }

    /// Why no node hosts durable children, as this node has last read it. `None` in ordinary operation.
    #[must_use]
    pub fn maintenance(&self) -> Option<Maintenance> {
        self.node()?.state.condition.maintenance()
    }

    /// Prepares a move: keeps all nodes from beginning attempts of activities for 30 s, and waits for the running ones.
    ///
    /// # Errors
    /// When the store fails. [`ErrorKind::Overloaded`] if attempts still run after 15 s: repeat the call at once.
    pub async fn finish_attempts(&self) -> Result<(), DurableError> {
        let node = self.open_node()?;
        require_own_store(node)?;
        if node.has_activities() || declared_kinds(node).len() > node.state.names.len() {
            finish_attempts_for_move(node).await?;
        }
        Ok(())
    }

    /// Makes all nodes stop their shards and stand-ins, and waits for that. Calls then wait, and fail with
    /// [`ErrorKind::Maintenance`] at their deadline. Alarms and messages stay pending.
    ///
    /// Whatever the `purpose`, it begins as [`Maintenance::Backup`], unless the hub is in a lasting maintenance already.
    /// An earlier holder loses its token. For [`Maintenance::Moved`], running attempts get 15 s to finish.
    /// [`Durables::finish_attempts`] can wait for longer.
    ///
    /// # Errors
    /// When the store fails, a node keeps hosting, or a restore is unfinished and `purpose` is not another.
    pub async fn begin_maintenance(&self, purpose: Maintenance) -> Result<Pause, DurableError> {
        let node = self.open_node()?;
        if purpose != Maintenance::Restore {
            require_own_store(node)?;
        }

        if purpose == Maintenance::Moved {
            match self.finish_attempts().await {
                Err(error) if error.kind() == ErrorKind::Overloaded => {
                    crate::log::warn!(hub = %node.layer.hub().id(), "the move begins while activities run, so they may run again");
                }
                finished => finished?,
            }
        }

        // JSON keeps 53 bits exact.
        let token = node.layer.random_u64() >> 11;
        let control = node.change_control(|control| control.begin_maintenance(token, purpose)).await?;
        if !control.is_held_by(token) {
            return Err(control.reason().unwrap_or(Maintenance::Restore).error());
        }

        let began = node.layer.now();
        let mut renewed = node.layer.now();
        loop {
            let host = shard_host(node).or_else(|| possible_stand_in(node));
            if host.is_none() && node.layer.now().since(began) >= wait_for_unseen(node, purpose) {
                let kinds = Archive::of(node).kinds_with(&control).await?;
                let declared = declared_kinds(node);
                let retired = kinds
                    .iter()
                    .filter(|kind| !declared.contains(*kind) && *kind != INBOX)
                    .cloned()
                    .collect();
                self.hold_maintenance(token, Maintenance::Backup).await?;
                return Ok(Pause { token, kinds, retired, origin: encode_value(&Origin::new(node, control)) });
            }

            if let Some(host) = host
                && node.layer.now().since(began) > STOPPING
            {
                node.change_control(|control| control.end_lease(token)).await?;
                return Err(refusal(format!(
                    "node {host} keeps hosting durable children: check that it uses this store"
                )));
            }

            if node.layer.now().since(renewed) > LEASE / 4 {
                renewed = node.layer.now();
                self.hold_maintenance(token, Maintenance::Backup).await?;
            }
            node.sleep(CHECK_EVERY).await;
        }
    }

    /// With [`Maintenance::Backup`], renews the lease and changes no lasting reason. Any other reason makes the
    /// maintenance last. [`Maintenance::Restore`] returns after some seconds, when no message is under way any more.
    /// After [`Maintenance::Moved`], a store with a [fence](crate::store::Profile::has_fence) changes no child any more.
    ///
    /// # Errors
    /// When the store fails, or the token no longer holds the maintenance.
    pub async fn hold_maintenance(&self, token: u64, reason: Maintenance) -> Result<(), DurableError> {
        let node = self.open_node()?;
        if !node
            .change_control(|control| control.hold_maintenance(token, reason))
            .await?
            .is_held_by(token)
        {
            return Err(refusal("the maintenance has ended, or another command has taken it over: begin again"));
        }

        if reason == Maintenance::Restore {
            node.sleep(SETTLING).await;
        }

        Ok(())
    }

    /// Lets the nodes host durable children again. With a token, it does nothing unless that token holds the
    /// maintenance, and never ends [`Maintenance::Moved`] or [`Maintenance::Held`]. Without one, it ends any maintenance.
    ///
    /// # Errors
    /// When the store fails.
    pub async fn end_maintenance(&self, token: Option<u64>) -> Result<(), DurableError> {
        Ok(self
            .open_node()?
            .change_control(|control| control.end_maintenance(token))
            .await
            .map(drop)?)
    }
}

/// A node that runs a shard.
fn shard_host(node: &DurableLayer) -> Option<NodeId> {
    let mut host = None;
    let _ = node.layer.page(&[Term::Shard], None, 0, |row| {
        if host.is_none() {
            host = row.nodes().next().cloned();
        }
        false
    });

    host
}
