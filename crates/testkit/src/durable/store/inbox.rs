//! The inbox of the simulated store, and the application that sends to it.

use std::time::Duration;

use futures_util::future::BoxFuture;
use process_hub_durable::__private::simulation::{self, First, InboxChange, InboxRead};
use process_hub_durable::store::{InboxStore, StoreError};
use process_hub_durable::{Durable, InboxBacklog, InboxMessage, Outgoing};
use process_hub_typed::__private::layer;
use process_hub_typed::ChildId;
use rand::RngExt;

use super::{Connection, State};
use crate::client::text_of;
use crate::cluster::Cluster;
use crate::log::Event;
use crate::world::{lock, rng_stream};

type Answer<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// The pause before an application repeats a transaction that a move has refused.
const MOVED_PAUSE: Duration = Duration::from_millis(500);

impl Cluster {
    /// Sends a message to a durable child as an application does with `process_hub_send`, and returns after the commit.
    /// Some transactions stay open for seconds. The harness checks that the message takes effect once and in order.
    ///
    /// # Panics
    /// When the id is invalid, or the message has no JSON form.
    pub async fn send_durable<D: Durable>(&self, id: &str, key: Option<&str>, message: D::Message) {
        let world = &*self.world;
        let hub = self.hub(0).id().to_string();
        let text = text_of(&message);
        let sendable = ChildId::new(id).ok().zip(Outgoing::new::<D>(&hub, id, &message).ok());
        let Some(((child, outgoing), bytes)) = sendable.zip(layer::encode(&message, usize::MAX).ok()) else {
            panic!("cannot send {text} to \"{id}\": give a valid id, and a message with a JSON form");
        };

        let to = simulation::key(&hub, D::KIND, child);
        let mut row = InboxMessage::default();
        row.kind = D::KIND.to_owned();
        row.id = id.to_owned();
        row.key = key.map(str::to_owned);
        row.message = outgoing.parameters()[4].unwrap_or_default().to_owned();

        let mut rng = rng_stream(world.seed, &format!("send {id} {text}"));
        loop {
            row.number = lock(&world.store.state).mail.tick();
            let longest_ms = if rng.random_bool(0.2) { 3_000 } else { 3 };
            world.sleep(Duration::from_millis(rng.random_range(1..longest_ms))).await;

            {
                let State { sites, current, backups, mail, wall_ms, .. } = &mut *lock(&world.store.state);
                let tables = &mut sites[*current].tables;
                if to.control().and_then(|control| tables.heads.get(&control)?.1.due_ms).is_none() {
                    row.sent_ms = *wall_ms;
                    mail.committed(row.number, to.clone(), key, bytes);
                    tables.inbox.change(&hub, &InboxChange::Put(vec![row]));

                    for moments in backups.values_mut() {
                        moments.changed(tables, &to);
                    }
                    break;
                }
            }
            world.sleep(MOVED_PAUSE).await;
        }
        world.log(0, Event::Note(format!("An application commits {text} for {} \"{id}\".", D::KIND)));
    }
}

impl InboxStore for Connection {
    fn firsts<'a>(&'a self, hub: &'a str, after: &'a [(String, String)], limit: usize) -> Answer<'a, Vec<First>> {
        Box::pin(self.read(move |tables| tables.inbox.firsts(hub, after, limit)))
    }

    fn messages<'a>(&'a self, hub: &'a str, read: &'a InboxRead) -> Answer<'a, Vec<InboxMessage>> {
        Box::pin(self.read(move |tables| tables.inbox.messages(hub, read)))
    }

    fn backlog<'a>(&'a self, hub: &'a str) -> Answer<'a, Vec<InboxBacklog>> {
        Box::pin(self.read(move |tables| tables.inbox.backlog(hub)))
    }

    fn change_inbox<'a>(&'a self, hub: &'a str, change: &'a InboxChange) -> Answer<'a, usize> {
        Box::pin(self.request(move |state| {
            let State { sites, backups, mail, .. } = state;
            let tables = &mut sites[self.site].tables;
            let count = tables.inbox.change(hub, change);
            match change {
                InboxChange::Fail { number, parked: true, .. } => mail.parked(*number),
                InboxChange::Drop(numbers) => {
                    for child in numbers.iter().filter_map(|number| mail.dropped(*number)) {
                        for moments in backups.values_mut() {
                            moments.changed(tables, &child);
                        }
                    }
                }
                _ => {}
            }

            count
        }))
    }
}
