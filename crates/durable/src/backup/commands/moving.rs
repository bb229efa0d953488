//! Marks the old store as moved, copies the children, compares the copy, and releases the new store.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use std::marker::PhantomData;
use std::time::Duration;

use super::{Children, CommandError, Held, Pulled, Session, Tally};
use crate::backup::{Maintenance, Pause};
use crate::error::ErrorKind;

/// How often the mark is set again. Each attempt waits some seconds for the transactions that have sent messages.
const MARKS: usize = 12;
/// For how long the command tries to remove the mark after a failure, since the node may be restarting.
const UNMARK_FOR: Duration = Duration::from_secs(60);
/// How often the command waits 15 s for running attempts. No activity begins meanwhile, and queued ones can time out.
const WAITS: usize = 8;

const UNFINISHED: &str = "the move has not finished";
const STILL_MARKED: &str = "the move has not finished, and calls may wait until it is repeated, or undone with \
                            `process-hub durable maintenance --end`";

/// The steps that only a move takes.
pub trait Mover<E> {
    /// The new store, once the move has opened that store.
    type Target: Children<E>;

    /// The time on a monotonic clock.
    fn now(&self) -> Duration;
    /// Lets time pass.
    async fn sleep(&self, span: Duration);
    /// Connects to the new store, and returns whether that store has rows.
    async fn connect(&self) -> Result<bool, E>;
    /// [`Durables::finish_attempts`](crate::Durables::finish_attempts).
    async fn finish_attempts(&self) -> Result<(), E>;
    /// [`Archive::open`](crate::backup::Archive::open).
    async fn open(&self, pause: &Pause) -> Result<Self::Target, E>;
    /// Streams the hub's records into the target, where they replace existing children. Stops once [`Held::check`] fails.
    async fn stream(
        &self,
        held: &Held,
        target: &Self::Target,
        kinds: &[String],
        with_events: bool,
    ) -> Result<(Pulled, Tally), E>;
    /// [`Archive::finish_move`](crate::backup::Archive::finish_move).
    async fn finish(&self, target: &Self::Target) -> Result<(), E>;

    /// From now on, a signal must call [`Held::stop`] instead of ending the process.
    fn catch_signals(&self, _held: &Held) {}
}

/// Moves a hub's children to another store, and returns their number.
pub async fn move_store<E: CommandError>(session: &impl Session<E>, mover: &impl Mover<E>) -> Result<usize, E> {
    let not_begun = |error: E| error.context("the move has not begun");
    // A wrong address or password must not hold up the hub.
    let has_rows = mover.connect().await.map_err(not_begun)?;
    finish_attempts(session, mover).await.map_err(not_begun)?;

    let held = Held::begin(session, Maintenance::Moved)
        .await
        .map_err(|error| error.context(UNFINISHED))?;
    let mut steps = Move { session, mover, held: &held, has_rows, is_marked: false, error: PhantomData };

    let moved = session.renewing(&held, steps.run()).await;
    held.end_lease(session).await;
    moved.map_err(|error| error.context(if steps.is_marked { STILL_MARKED } else { UNFINISHED }))
}

async fn finish_attempts<E: CommandError>(session: &impl Session<E>, mover: &impl Mover<E>) -> Result<(), E> {
    for _ in 0..WAITS {
        match mover.finish_attempts().await {
            Err(error) if error.is(ErrorKind::Overloaded) => {
                session.note(&format!("waiting, while calls go on: {}", error.problem()));
            }
            finished => return finished,
        }
    }

    Err(E::found(
        "activities still run",
        "pause the long ones with `process-hub durable limit ACTIVITY --pause`, and repeat the move later",
    ))
}

/// A move during its maintenance.
struct Move<'a, S, M, E> {
    session: &'a S,
    mover: &'a M,
    held: &'a Held,
    has_rows: bool,
    /// Whether the old store may be marked as moved.
    is_marked: bool,
    error: PhantomData<E>,
}

impl<S: Session<E>, M: Mover<E>, E: CommandError> Move<'_, S, M, E> {
    async fn run(&mut self) -> Result<usize, E> {
        let target = self.mover.open(&self.held.pause).await?;
        if !self.has_rows {
            self.session
                .warn("the move omits any stored events, because the new store has no rows");
        }

        // After an earlier move, another store may be serving, so the mark must stay.
        let may_resume = self.session.reason().await? == Some(Maintenance::Backup);
        self.mover.catch_signals(self.held);

        let copied = self.mark_and_copy(&target).await;
        self.is_marked = copied.is_ok() || !may_resume || !self.unmark().await;
        let children = copied?;

        // In this order, the two stores never serve at the same time.
        self.hold(Maintenance::Moved).await?;
        self.mover.finish(&target).await?;
        Ok(children)
    }

    async fn hold(&self, reason: Maintenance) -> Result<(), E> {
        self.session.hold(self.held.pause.token, reason).await
    }

    /// Rule 81: the mark keeps all writers out of a store with a fence, so one copy suffices there.
    async fn mark_and_copy(&self, target: &M::Target) -> Result<usize, E> {
        self.mark().await?;
        self.held.until_unchanged(self.session, |kinds| self.copy(target, kinds)).await
    }

    async fn mark(&self) -> Result<(), E> {
        for _ in 1..MARKS {
            self.held.check::<E>()?;
            match self.hold(Maintenance::Moved).await {
                Err(error) if error.is(ErrorKind::Store) => self.session.note(&format!("waiting: {}", error.problem())),
                marked => return marked,
            }
            self.mover.sleep(Duration::from_secs(1)).await;
        }

        self.hold(Maintenance::Moved).await
    }

    /// Returns the number of children and their digest. An earlier copy may have left other children in the target.
    async fn copy(&self, target: &M::Target, mut kinds: Vec<String>) -> Result<(usize, u64), E> {
        let (pulled, mut tally) = self.mover.stream(self.held, target, &kinds, self.has_rows).await?;
        pulled.require_all::<E>()?;
        kinds.extend(target.kinds().await?);
        kinds.sort();
        kinds.dedup();
        tally.erase_others(self.session, self.held, target, &kinds).await?;
        Ok((tally.written, pulled.digest))
    }

    /// Returns whether the hub resumes on the old store.
    async fn unmark(&self) -> bool {
        let deadline = self.mover.now() + UNMARK_FOR;
        while let Err(error) = self.resume().await {
            if error.is(ErrorKind::Maintenance) || self.mover.now() >= deadline {
                return false;
            }
            self.session.note(&format!("waiting to undo the move: {}", error.problem()));
            self.mover.sleep(Duration::from_secs(2)).await;
        }

        true
    }

    /// The renewal shows that no other command has taken over.
    async fn resume(&self) -> Result<(), E> {
        self.hold(Maintenance::Backup).await?;
        self.session.end(None).await
    }
}
