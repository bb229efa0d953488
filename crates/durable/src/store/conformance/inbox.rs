//! The inbox: a comparison with a model, under writes that take waiting, parked and missing messages.

use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::{Checked, Space, equal, row};
use crate::store::inbox::{InboxChange, InboxMessage, InboxRead, InboxTable};
use crate::store::{RowWrite, StateStore, Write, Written};

const IDS: [&str; 3] = ["B", "a'", "é"];

pub(super) async fn run<S: StateStore>(store: &S) -> Checked {
    let rows = store.rows();
    let space = Space::new();
    let Some((rows, inbox)) = rows.as_deref().and_then(|rows| Some((rows, rows.inbox()?))) else { return Ok(()) };
    let key = space.key(IDS[0]);
    let mut rng = ChaCha8Rng::seed_from_u64(0);
    let mut model = InboxTable::default();
    let (hub, kind) = key.names();
    let mut head = None::<Write>;
    inbox.change_inbox(hub, &InboxChange::Open).await?;

    for _ in 0..100 {
        let number = rng.random_range(1..8_u64);
        let id = IDS[rng.random_range(..IDS.len())];
        let size = rng.random_range(1..6);
        let change = match rng.random_range(0..8) {
            0 => InboxChange::Fail { number, attempts: 1, retry_ms: 9, parked: size > 2, error: "e".to_owned() },
            1 => InboxChange::Retry(vec![number]),
            2 => InboxChange::Drop(vec![number]),
            _ => {
                let kind = kind.to_owned();
                let id = id.to_owned();
                let message = "1".repeat(size);
                InboxChange::Put(vec![InboxMessage {
                    number,
                    kind,
                    id,
                    message,
                    sent_ms: number,
                    ..Default::default()
                }])
            }
        };
        equal("a change counts its messages", inbox.change_inbox(hub, &change).await?, model.change(hub, &change))?;

        let taken = vec![rng.random_range(1..4), rng.random_range(4..8)];
        let is_current = rng.random_bool(0.7);
        let write = space.write(IDS[0], head.as_ref().filter(|_| is_current), row("", None));
        let wins = (is_current || head.is_none()) && model.take(hub, &taken);
        let writes = [RowWrite { taken, ..write.clone().into() }];
        let expected = vec![if wins { Written::Done } else { Written::Conflict }];
        equal("a write takes all of its messages, or loses", rows.write(&writes).await, expected)?;
        head = if wins { Some(write) } else { head };

        let after = [(kind.to_owned(), String::new())];
        let children = vec![(kind.to_owned(), id.to_owned())];
        equal("each child has a first", inbox.firsts(hub, &after, 2).await?, model.firsts(hub, &after, 2))?;
        let prefix = ["", "", "a", "é", "_"][size - 1].to_owned();
        let list = InboxRead::List { after: 1, kind: None, prefix, only_parked: size == 1, limit: 4, bytes: 9 };
        for read in [InboxRead::Next { children, limit: 2, bytes: 4 }, list] {
            equal("a page ends at its limits", inbox.messages(hub, &read).await?, model.messages(hub, &read))?;
        }
        equal("the backlog counts all messages", inbox.backlog(hub).await?, model.backlog(hub))?;
    }

    Ok(())
}
