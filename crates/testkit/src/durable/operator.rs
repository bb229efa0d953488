//! Carries the requests of the shipped move to a simulated node and to the new store.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::select;
use process_hub_durable::__private::commands::{Children, Held, Mover, Pulled, RENEW_EVERY, Session, Tally};
use process_hub_durable::__private::simulation::{Tables, open_archive};
use process_hub_durable::backup::{Archive, Maintenance, Pause};
use process_hub_durable::store::{Memory, StateStore};
use process_hub_durable::{DurableError, Durables};
use process_hub_typed::Runtime;

use crate::log::Event;
use crate::process::Process;
use crate::store_faults::Move;
use crate::world::lock;

type Answer<T = ()> = Result<T, DurableError>;

/// One run of `process-hub durable move`.
pub(super) struct Operator {
    process: Process,
    durables: Durables,
    source: Archive,
    new_store: Memory,
    seed: u64,
}

impl Operator {
    pub(super) fn new(process: Process, durables: Durables, new_store: Memory, seed: u64) -> Answer<Self> {
        Ok(Self { process, source: durables.archive()?, durables, new_store, seed })
    }
}

impl Session<DurableError> for Operator {
    fn children(&self) -> &impl Children<DurableError> {
        &self.source
    }

    async fn reason(&self) -> Answer<Option<Maintenance>> {
        Ok(self.durables.maintenance())
    }

    async fn begin(&self, purpose: Maintenance) -> Answer<Held> {
        self.durables.begin_maintenance(purpose).await.map(Held::from)
    }

    async fn hold(&self, token: u64, reason: Maintenance) -> Answer {
        self.durables.hold_maintenance(token, reason).await
    }

    async fn end(&self, token: Option<u64>) -> Answer {
        self.durables.end_maintenance(token).await
    }

    async fn renewing<T>(&self, held: &Held, work: impl Future<Output = T>) -> T {
        let renewals = async {
            loop {
                self.sleep(RENEW_EVERY).await;
                held.renew(self).await;
            }
        };

        select(pin!(work), pin!(renewals)).await.factor_first().0
    }

    fn note(&self, text: &str) {
        self.process
            .world
            .log(self.process.machine, Event::Note(format!("The move reports: {text}.")));
    }
}

impl Mover<DurableError> for Operator {
    type Target = Archive;

    fn now(&self) -> Duration {
        self.process.world.now()
    }

    async fn sleep(&self, span: Duration) {
        self.process.world.sleep(span).await;
    }

    async fn connect(&self) -> Answer<bool> {
        Ok(self.new_store.rows().is_some())
    }

    async fn finish_attempts(&self) -> Answer {
        self.durables.finish_attempts().await
    }

    async fn open(&self, pause: &Pause) -> Answer<Archive> {
        open_archive(self.new_store.clone(), pause, self.seed, self.process.wall_clock_ms()).await
    }

    async fn stream(
        &self,
        held: &Held,
        target: &Archive,
        kinds: &[String],
        with_events: bool,
    ) -> Answer<(Pulled, Tally)> {
        let world = &*self.process.world;
        world.store.require_fence(world, "copies the children");

        let [source, target] =
            [self.source.clone(), target.clone()].map(|it| if with_events { it.with_events() } else { it });
        let mut pulled = Pulled::default();
        let mut tally = Tally::default();
        for kind in kinds {
            let mut page = source.export(kind, None).await?;
            loop {
                held.check::<DurableError>()?;
                pulled.add(kind, page.digest, &page.unreadable);
                for (id, _) in &page.records {
                    tally.sent(kind, id.as_str());
                }

                let imported = target.import(kind, &page.records, true).await?;
                tally.answered(kind, imported.written, imported.kept.len(), &imported.differing);
                let Some(next) = page.next else { break };
                page = source.export(kind, Some(&next[..])).await?;
            }
        }

        Ok((pulled, tally))
    }

    /// Nodes could start on the new store from this moment, so the copy is judged here.
    async fn finish(&self, target: &Archive) -> Answer {
        target.finish_move().await?;
        let world = &*self.process.world;
        world.store.require_fence(world, "releases the new store");
        world.store.moved(world, Tables::of(&self.new_store));
        *lock(&world.store_faults.moving) = Move::Finished;
        Ok(())
    }
}
