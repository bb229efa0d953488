//! Makes a hub's store equal to a backup.

use super::{CommandError, Held, Pages, Session, Tally};
use crate::backup::{INBOX, Maintenance};

/// The steps that only a restore takes.
pub trait Restorer<E> {
    /// Imports the backup's records, which replace existing children. Stops once [`Held::check`] fails.
    async fn import(&self, held: &Held) -> Result<Tally, E>;
    /// Makes the hub's shards belong to the node's store, and gives that store the backup's settings.
    async fn adopt_store(&self) -> Result<(), E>;
}

/// The options of a restore.
#[derive(Clone, Copy, Debug)]
pub struct Restore {
    refusal: Option<&'static str>,
    any_kind: bool,
    hold: bool,
}

impl Restore {
    /// With a `refusal`, a hub that has children is refused with that hint. The other options are the command's flags.
    #[must_use]
    pub fn new(refusal: Option<&'static str>, any_kind: bool, hold: bool) -> Self {
        Self { refusal, any_kind, hold }
    }

    /// Fails if the hub has a child of these kinds, and the restore may replace none.
    pub async fn require_empty<E: CommandError>(self, session: &impl Session<E>, kinds: &[String]) -> Result<(), E> {
        let Some(hint) = self.refusal else { return Ok(()) };
        let kinds: Vec<_> = kinds.iter().filter(|kind| *kind != INBOX).cloned().collect();
        let mut pages = Pages::of(&kinds);
        while let Some((kind, page)) = pages.next(session.children()).await? {
            if let Some(id) = page.ids.first() {
                return Err(E::found(&format!("the hub has durable children, such as {kind} `{id}`"), hint));
            }
        }

        Ok(())
    }

    /// Returns how many children were written, and how many erased.
    pub async fn run<E: CommandError>(
        self,
        session: &impl Session<E>,
        restorer: &impl Restorer<E>,
    ) -> Result<(usize, usize), E> {
        let untouched = |error: E| error.context("nothing was restored");
        let unfinished = |error: E| {
            error.context("the restore is unfinished, and the hub stays in maintenance until it is repeated")
        };
        let held = Held::begin(session, Maintenance::Restore).await.map_err(untouched)?;
        let work = async {
            self.require_empty(session, &held.pause.kinds).await.map_err(untouched)?;
            self.replace(session, restorer, &held).await.map_err(unfinished)
        };
        let restored = session.renewing(&held, work).await;
        match restored {
            Ok(_) => session.end(Some(held.pause.token)).await.map_err(unfinished)?,
            Err(_) => held.end_lease(session).await,
        }

        restored
    }

    async fn replace<E: CommandError>(
        self,
        session: &impl Session<E>,
        restorer: &impl Restorer<E>,
        held: &Held,
    ) -> Result<(usize, usize), E> {
        session.hold(held.pause.token, Maintenance::Restore).await?;
        let mut tally = restorer.import(held).await?;
        // A message that waits in the inbox is committed, and has had no effect that the restore could undo.
        let mut replaced: Vec<_> = held.pause.kinds.iter().filter(|kind| *kind != INBOX).cloned().collect();

        // Some stored backups omit the retired kinds, so the lack of their records proves nothing.
        let absent_retired = held
            .pause
            .retired
            .iter()
            .filter(|kind| !self.any_kind && !tally.kinds.contains(*kind));
        for kind in absent_retired {
            replaced.retain(|other| other != kind);
            session.warn(&format!(
                "any children of kind `{kind}` are kept, since neither a node nor the backup has that kind; \
                 `process-hub durable retire {kind} --erase` removes them"
            ));
        }

        let erased = tally.erase_others(session, held, session.children(), &replaced).await?;
        // The nodes may have been restarted on an empty store, in place of a lost one.
        restorer.adopt_store().await?;
        session
            .hold(held.pause.token, if self.hold { Maintenance::Held } else { Maintenance::Backup })
            .await?;
        Ok((tally.written, erased))
    }
}
