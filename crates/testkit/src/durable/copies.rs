//! [`Fault::Backup`](crate::Fault::Backup) and [`Fault::Move`](crate::Fault::Move): an operator who reads a snapshot or
//! moves the store, and repeats a command that fails.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

use process_hub_durable::__private::commands;
use process_hub_durable::__private::simulation::{key, receiver_of};
use process_hub_durable::DurableHub;
use process_hub_durable::store::Memory;
use process_hub_typed::{ChildError, ChildId};
use rand::RngExt;

use super::moments::Contents;
use super::operator::Operator;
use crate::cluster::{Cluster, WAIT_TIMEOUT};
use crate::failure::Promise;
use crate::log::Event;
use crate::machine::Running;
use crate::platform::name;
use crate::store_faults::Move;
use crate::world::{lock, rng_stream};

/// The pause before a command is repeated.
const PAUSE: Duration = Duration::from_millis(500);

impl Cluster {
    pub(crate) async fn back_up(&self, via: usize) {
        let world = &*self.world;
        let began = self.world.now();
        // The former store of a move refuses backups.
        let is_moot = || world.store_faults.has_move();
        self.operate("backup", via, is_moot, async |node| {
            let running = RunningBackup { cluster: self, number: world.store.backup_began() };
            let backup = read_snapshot(node).await?;
            world.store.backup_ended(world, running.number, Some(&backup));
            world.waited(began, || "a backup".to_owned());
            Ok(())
        })
        .await;
    }

    pub(crate) async fn move_store(&self, via: usize) {
        let world = &*self.world;
        *lock(&world.max_durable_wait) = None;
        *lock(&world.store_faults.moving) = Move::Begun;

        // A repeated move finds the children that an earlier one has left in the new store.
        let store = Memory::default();
        let seeds = Mutex::new(rng_stream(world.seed, "new store"));
        let is_moot = || *lock(&world.store_faults.moving) == Move::Finished;
        self.operate("move", via, is_moot, async |node| {
            let seed = lock(&seeds).random();
            let operator = Operator::new(node.process.clone(), node.hub.durables(), store.clone(), seed)?;
            commands::move_store(&operator, &operator).await?;
            Ok(())
        })
        .await;
    }

    /// Runs a command through one node after another, until it succeeds or is moot.
    async fn operate(
        &self,
        description: &str,
        first: usize,
        is_moot: impl Fn() -> bool,
        command: impl AsyncFn(&Running) -> Result<(), ChildError>,
    ) {
        let mut deadline = self.world.now().max(self.began_at() + self.plan.window.end) + WAIT_TIMEOUT;
        for via in (first..).map(|turn| turn % self.size()).take_while(|_| !is_moot()) {
            let log_fault = |text: String| self.world.log(via, Event::Fault(text));
            let problem = match self.machines[via].running_node() {
                Some(node) => {
                    log_fault(format!("An operator begins a {description} through {}.", name(via)));
                    match while_alive(&node, command(&node)).await {
                        Ok(()) => return log_fault(format!("The {description} has finished.")),
                        Err(problem) => problem.to_string(),
                    }
                }
                None => format!("{} is down", name(via)),
            };

            log_fault(format!("The {description} fails: {problem}."));
            if self.world.store_faults.has_outage(self.world.now()) {
                deadline = self.world.now() + WAIT_TIMEOUT;
            } else if self.world.now() > deadline {
                let text = format!("a {description} has failed for two simulated minutes: {problem}");
                return self.world.record_violation(Promise::Progress, text);
            }
            self.sleep(PAUSE).await;
        }
    }
}

/// Ends the watch over a backup that has failed or is dropped.
struct RunningBackup<'a> {
    cluster: &'a Cluster,
    number: u64,
}

impl Drop for RunningBackup<'_> {
    fn drop(&mut self) {
        self.cluster.world.store.backup_ended(&self.cluster.world, self.number, None);
    }
}

/// The operator's task drives the node's part of a command, so a crash of the node must end that here.
async fn while_alive(node: &Running, command: impl Future<Output = Result<(), ChildError>>) -> Result<(), ChildError> {
    let mut command = pin!(command);
    poll_fn(|cx| match node.process.is_killed() {
        true => Poll::Ready(Err(ChildError::new("its node has ended"))),
        false => command.as_mut().poll(cx),
    })
    .await
}

async fn read_snapshot(node: &Running) -> Result<Contents, ChildError> {
    let snapshot = node.hub.durables().archive()?.snapshot().await?;
    let snapshot = snapshot.ok_or_else(|| ChildError::new("there is no snapshot"))?;
    let mut backup = Contents::new();
    for kind in snapshot.kinds() {
        let mut page = snapshot.export(kind, None).await?;
        loop {
            for (id, record) in &page.records {
                let (of, child) = receiver_of(record).unwrap_or_else(|| (kind.clone(), id.to_string()));
                let child = backup
                    .entry(key(node.hub.id().as_str(), &of, ChildId::new(child)?))
                    .or_default();
                child.add(kind, id.as_str(), record)?;
            }

            let Some(next) = page.next else { break };
            page = snapshot.export(kind, Some(&next[..])).await?;
        }
    }

    Ok(backup)
}
