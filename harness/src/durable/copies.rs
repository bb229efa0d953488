//! [`Fault::Backup`](crate::Fault::Backup) and [`Fault::Move`](crate::Fault::Move): an operator who takes the steps of
//! `process-hub durable backup` and `move`, and repeats a command that fails.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use driver::{ChildError, ChildId, Runtime};
use process_hub_durable::DurableHub;
use process_hub_durable::backup::{Archive, Maintenance};
use process_hub_durable::simulation::{Tables, key, open_archive, receiver_of};
use process_hub_durable::store::Memory;
use rand::RngExt;

use super::moments::Contents;
use crate::cluster::{Cluster, TIMEOUT};
use crate::failure::Promise;
use crate::log::Event;
use crate::machine::Running;
use crate::platform::name;
use crate::store_faults::Move;
use crate::world::{lock, stream};

/// The pause before a command is repeated.
const PAUSE: Duration = Duration::from_millis(500);
/// How often one move copies the children, if some change each time.
const COPIES: usize = 3;

impl Cluster {
    pub(crate) async fn back_up(&self, via: usize) {
        let (world, began) = (&*self.world, self.world.now());
        // The former store of a move refuses backups.
        let is_moot = || world.store_faults.has_move();
        self.operate("backup", via, is_moot, async |node| {
            let running = RunningBackup(self, world.store.backup_began());
            let backup = read_snapshot(node).await?;
            world.store.backup_ended(world, running.1, Some(&backup));
            world.waited(began, || "a backup".to_owned());
            Ok(())
        })
        .await;
    }

    pub(crate) async fn move_store(&self, via: usize) {
        let world = &*self.world;
        (*lock(&world.longest_wait), *lock(&world.store_faults.moving)) = (None, Move::Begun);
        let seed: u64 = stream(world.seed, "new store").random();
        self.operate(
            "move",
            via,
            || false,
            async |node| {
                let tables = move_children(node, seed).await?;
                world.store.moved(world, tables);
                *lock(&world.store_faults.moving) = Move::Finished;
                Ok(())
            },
        )
        .await;
    }

    /// Runs a command through one node after another, until it succeeds or is moot.
    async fn operate(
        &self,
        what: &str,
        first: usize,
        is_moot: impl Fn() -> bool,
        command: impl AsyncFn(&Running) -> Result<(), ChildError>,
    ) {
        let mut deadline = self.world.now().max(self.began() + self.plan.window.end) + TIMEOUT;
        for via in (first..).map(|turn| turn % self.size()).take_while(|_| !is_moot()) {
            let say = |text: String| self.world.log(via, Event::Fault(text));
            let problem = match self.machines[via].running() {
                Some(node) => {
                    say(format!("An operator begins a {what} through {}.", name(via)));
                    match while_alive(&node, command(&node)).await {
                        Ok(()) => return say(format!("The {what} has finished.")),
                        Err(problem) => problem.to_string(),
                    }
                }
                None => format!("{} is down", name(via)),
            };
            say(format!("The {what} fails: {problem}."));
            if self.world.store_faults.has_outage(self.world.now()) {
                deadline = self.world.now() + TIMEOUT;
            } else if self.world.now() > deadline {
                let text = format!("a {what} has failed for two simulated minutes: {problem}");
                return self.world.violate(Promise::Progress, text);
            }
            self.sleep(PAUSE).await;
        }
    }
}

/// Ends the watch over a backup that has failed or is dropped.
struct RunningBackup<'a>(&'a Cluster, u64);

impl Drop for RunningBackup<'_> {
    fn drop(&mut self) {
        self.0.world.store.backup_ended(&self.0.world, self.1, None);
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
    let (snapshot, mut backup) = (snapshot.ok_or_else(|| ChildError::new("there is no snapshot"))?, Contents::new());
    for kind in snapshot.kinds() {
        let mut page = snapshot.export(kind, None).await?;
        loop {
            for (id, record) in &page.records {
                let (of, child) = receiver_of(record).unwrap_or_else(|| (kind.clone(), id.to_string()));
                let child = backup.entry(key(node.hub.id().as_str(), &of, ChildId::new(child)?)).or_default();
                child.add(kind, id.as_str(), record)?;
            }
            let Some(next) = page.next else { break };
            page = snapshot.export(kind, Some(&next[..])).await?;
        }
    }
    Ok(backup)
}

/// Returns the tables of the new store. Rule 81: the copy follows the mark.
async fn move_children(node: &Running, seed: u64) -> Result<Tables, ChildError> {
    let durables = node.hub.durables();
    durables.finish_attempts().await?;
    let (pause, source) = (durables.begin_maintenance(Maintenance::Moved).await?, durables.archive()?.with_events());
    durables.hold_maintenance(pause.token, Maintenance::Moved).await?;
    for _ in 0..COPIES {
        let store = Memory::default();
        let target = open_archive(store.clone(), &pause, seed, node.process.wall_clock_ms()).await?.with_events();
        if copy(&source, &target).await? == digest(&source).await? {
            durables.hold_maintenance(pause.token, Maintenance::Moved).await?;
            target.finish_move().await?;
            return Ok(Tables::of(&store));
        }
    }
    Err(ChildError::new("children keep changing during the maintenance"))
}

/// Returns the digest of the copied versions.
async fn copy(source: &Archive, target: &Archive) -> Result<u64, ChildError> {
    let mut digest = 0_u64;
    for kind in &source.kinds().await? {
        let mut page = source.export(kind, None).await?;
        loop {
            if let Some(id) = page.unreadable.first() {
                return Err(ChildError::new(format!("{kind} \"{id}\" cannot be read")));
            }
            target.import(kind, &page.records, true).await?;
            digest = digest.wrapping_add(page.digest);
            let Some(next) = page.next else { break };
            page = source.export(kind, Some(&next[..])).await?;
        }
    }
    Ok(digest)
}

async fn digest(source: &Archive) -> Result<u64, ChildError> {
    let mut digest = 0_u64;
    for kind in &source.kinds().await? {
        let mut page = source.versions(kind, None).await?;
        loop {
            digest = digest.wrapping_add(page.digest);
            let Some(next) = page.next else { break };
            page = source.versions(kind, Some(&next)).await?;
        }
    }
    Ok(digest)
}
