//! An operator's view of the messages between children: which have not arrived, and how to redeliver or drop them.

use std::time::Duration;

use process_hub_typed::{ChildId, Runtime};

use super::Durables;
use super::calling::{Ask, TIMEOUT};
use super::catalog::{BATCH, load, require_own_store, unreadable};
use crate::error::DurableError;
use crate::machine::Gauges;
use crate::record::rows::{self, Name, PREFIX};
use crate::record::spill::{message_name, names_from, report_name};
use crate::record::{Backlog, REMIND_EVERY, Record, RecordInfo, SentMessage, decode_value, millis};
use crate::store::{Due, Scan, Select, StateStore};

/// How many due records one page of senders looks at, and how many messages one page holds.
const PAGE: usize = 1_000;

/// The messages of this node's children that are in trouble. After a shard has moved, its parked messages count again
/// within an hour; [`Durables::senders`] always finds them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MessageBacklog {
    /// The age of the oldest unsent message whose delivery has failed.
    pub oldest_unsent: Duration,
    /// How many messages are parked.
    pub parked: u64,
    /// The age of the oldest parked message. It counts until its sender has no parked message left.
    pub oldest_parked: Duration,
}

impl MessageBacklog {
    pub(crate) fn new(backlog: Backlog, wall_ms: u64) -> Self {
        let age = |since_ms: Option<u64>| Duration::from_millis(since_ms.map_or(0, |at| wall_ms.saturating_sub(at)));
        Self {
            oldest_unsent: age(backlog.unsent_since_ms),
            parked: backlog.parked,
            oldest_parked: age(backlog.parked_since_ms),
        }
    }
}

/// A part of the list of children that have unsent or parked messages.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SenderPage {
    /// The children. A page may have none, and a busy child may be on several pages.
    pub senders: Vec<(ChildId, RecordInfo)>,
    /// Where the next page begins. `None` after the last one.
    pub next: Option<Due>,
}

impl Durables {
    /// The messages of this node's children that are in trouble, over all kinds.
    #[must_use]
    pub fn backlog(&self) -> MessageBacklog {
        let Some(node) = self.node() else { return MessageBacklog::default() };
        let sum = node
            .gauges()
            .fold(Backlog::default(), |sum, Gauges { backlog, .. }| sum.plus(backlog));
        MessageBacklog::new(sum, node.layer.wall_clock_ms())
    }

    /// One page of the children of a kind, on any node, that have unsent or parked messages. It reads only the records
    /// that are due within about an hour, which these always are.
    ///
    /// # Errors
    /// When the kind is unknown, or the store fails.
    pub async fn senders(&self, kind: &str, after: Option<Due>) -> Result<SenderPage, DurableError> {
        let (node, kind) = self.with_store(kind)?;
        require_own_store(node)?;

        let until_ms = node
            .layer
            .wall_clock_ms()
            .saturating_add(millis(REMIND_EVERY + REMIND_EVERY / 4));
        let space = node.state.config.kinds[kind].space.clone();
        let shards = (0..=u8::MAX).collect();
        let due = node
            .ask_store(
                node.state
                    .storage
                    .heads()
                    .due(&Scan { space, shards, until_ms, after, limit: PAGE }),
            )
            .await?;

        let mut page = SenderPage { next: due.last().filter(|_| due.len() == PAGE).cloned(), ..SenderPage::default() };
        for ids in due.into_iter().map(|Due(_, id)| id).collect::<Vec<_>>().chunks(BATCH) {
            let found = ids.iter().zip(load(node, kind, ids).await?);
            let infos = found.filter_map(|(id, found)| {
                let record = Record::decode(&found?.1).ok()?;
                Some((id.clone(), record.info()))
            });
            page.senders
                .extend(infos.filter(|(_, info)| info.unsent > 0 || info.parked > 0));
        }

        Ok(page)
    }

    /// The first unsent and parked messages of a child whose numbers follow `after`. Only an empty result means that
    /// there are no more.
    ///
    /// # Errors
    /// When the kind is unknown, the store fails, or the record cannot be read.
    pub async fn messages(&self, kind: &str, id: &str, after: Option<u64>) -> Result<Vec<SentMessage>, DurableError> {
        let (node, address) = self.address(kind, id)?;
        let from = after.map_or(0, |after| after.saturating_add(1));
        let ranges = [message_name(from), report_name(from)].map(names_from);
        let record = self.record_with(kind, id, &ranges, PAGE).await?.unwrap_or_default();
        let outbox = &record.outbox;

        // The page ends where the first read of rows has ended.
        let ends = [&outbox.messages, &outbox.parked].map(|read| read.keys().next_back().copied().unwrap_or(u64::MAX));
        let end = if record.spilled.is_some() { ends[0].min(ends[1]) } else { u64::MAX };
        let unsent = outbox
            .messages
            .range(from..)
            .map(|(number, sent)| SentMessage::new(*number, sent, false));
        let parked = outbox
            .parked
            .range(from..)
            .map(|(number, sent)| SentMessage::new(*number, sent, true));
        let mut messages = unsent.chain(parked).collect::<Vec<_>>();
        let mut last = u64::MAX;
        let key = |number| record.rows.key(&rows::parked_key(number)).filter(|_| outbox.parked_rows > 0);
        if let Some((from, to)) = key(from).zip(key(u64::MAX)) {
            for entry in node.read_rows(&address, Select::Ascending(from, to), PAGE).await?.entries {
                let Some(Name::Parked(number)) = Name::of(&entry.key[PREFIX..]) else { continue };
                let sent = decode_value(&entry.value).map_err(|refusal| unreadable(refusal).about(kind, id))?;
                messages.retain(|message| message.number != number);
                messages.push(SentMessage::new(number, &sent, true));
                last = number;
            }
        }

        messages.retain(|message| message.number <= last.min(end));
        messages.sort_by_key(|message| message.number);
        messages.truncate(PAGE);
        Ok(messages)
    }

    /// Sends a parked message again, under a new number and after the sender's other messages. Returns whether the
    /// child had a parked message with this number. Check [`SentMessage::may_have_taken_effect`] first.
    ///
    /// # Errors
    /// When the message [is an ask](SentMessage::is_ask). Otherwise the same as for [`DurableRef::call`](crate::DurableRef::call).
    pub async fn redeliver(&self, kind: &str, id: &str, number: u64) -> Result<bool, DurableError> {
        self.unpark(kind, id, number, true).await
    }

    /// Gives up an unsent or parked message. Returns whether the child had a message with this number. A delivery that
    /// is under way may still take effect.
    ///
    /// # Errors
    /// The same as for [`DurableRef::call`](crate::DurableRef::call).
    pub async fn drop_message(&self, kind: &str, id: &str, number: u64) -> Result<bool, DurableError> {
        self.unpark(kind, id, number, false).await
    }

    async fn unpark(&self, kind: &str, id: &str, number: u64, redeliver: bool) -> Result<bool, DurableError> {
        let (node, address) = self.address(kind, id)?;
        node.request(&address, Ask::Unpark { number, redeliver }, TIMEOUT)
            .await
            .map(|reply| !reply.is_empty())
    }
}
