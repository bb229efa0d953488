//! Erases the children under a prefix. This node reads the store to find their data, and each child's host removes it.
//!
//! The numbered rules are in `docs/internals/durable-protocol.md`.

use bytes::Bytes;
use futures_util::future::join_all;
use process_hub_typed::__private::layer::Position;
use process_hub_typed::ChildId;
use serde::{Deserialize, Serialize};

use super::Durables;
use super::calling::{Ask, Extras, TIMEOUT};
use super::catalog::{BATCH, read_head, require_own_store};
use super::inbox::erase_inbox;
use super::prefixes::{bodies, ids_under};
use crate::backup::INBOX;
use crate::error::{DurableError, ErrorKind};
use crate::machine::{Address, Page};
use crate::record::rows::{PREFIX, event_key};
use crate::record::{Record, erased_row};
use crate::selector::Selector;
use crate::store::ListPage;
use crate::tasks::{DurableLayer, is_name};

/// How many rows of keys one step names at most.
const KEY_ROWS: usize = 256;

/// Selects the children for [`Durables::erase`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct Erasure {
    /// The beginning of their ids. It must not be empty, and must end with a separator: `acme` also covers `acme2`.
    pub prefix: String,
    /// Selects only the child whose id is `prefix`, which may then end with any character.
    pub exact: bool,
    /// Allows a prefix that ends with a letter, a digit, `*` or `%`. No character is a wildcard.
    pub force: bool,
    /// Erases the children. Otherwise they are only counted.
    pub confirmed: bool,
    /// The `next` of the previous page.
    pub after: Option<ChildId>,
}

impl Erasure {
    /// Counts the children whose ids begin with `prefix`.
    #[must_use]
    pub fn under(prefix: impl Into<String>) -> Self {
        Self { prefix: prefix.into(), ..Self::default() }
    }

    fn check(&self) -> Result<(), DurableError> {
        let selector = selector_of(self);
        let problem = match (selector.first(), selector.open_end()) {
            _ if self.prefix.is_empty() => {
                "an empty prefix or id selects no child: name the children to erase".to_owned()
            }
            (Err(problem), _) => problem,
            (Ok(_), Some(problem)) if !self.force => format!("{problem}, or force it"),
            (Ok(_), _) => return Ok(()),
        };

        Err(DurableError::new(ErrorKind::Invalid, problem))
    }
}

/// The children that an erasure chooses.
#[must_use]
pub fn selector_of(erasure: &Erasure) -> Selector<'_> {
    if erasure.exact {
        Selector::Id(&erasure.prefix)
    } else {
        Selector::Prefix(&erasure.prefix)
    }
}

/// The children with data that one call of [`Durables::erase`] has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ErasurePage {
    /// How many had a state, or a record that cannot be read.
    pub live: u64,
    /// How many were deleted, but still had keys, replies, messages or rows.
    pub deleted: u64,
    /// Their unsent messages.
    pub unsent: u64,
    /// Their parked messages.
    pub parked: u64,
    /// Their pending activities and asks.
    pub pending: u64,
    /// The waiting and parked messages in the inbox, also to ids without a record. The first page has them all.
    #[serde(default)]
    pub inbox: u64,
    /// The lowest and the highest of their ids.
    pub range: Option<(ChildId, ChildId)>,
    /// The children that could not be counted or erased, each with the reason.
    pub failed: Vec<(ChildId, String)>,
    /// Where the next page begins. `None` after the last one.
    pub next: Option<ChildId>,
}

impl ErasurePage {
    /// Adds a later page to this one.
    pub fn append(&mut self, later: Self) {
        self.live += later.live;
        self.deleted += later.deleted;
        self.unsent += later.unsent;
        self.parked += later.parked;
        self.pending += later.pending;
        self.next = later.next;
        self.inbox += later.inbox;

        if let Some((first, last)) = later.range {
            self.range = Some((self.range.take().map_or(first, |(earlier, _)| earlier), last));
        }
        self.failed.extend(later.failed);
    }

    fn of(id: &ChildId, head: Option<&Record>) -> Self {
        let range = Some((id.clone(), id.clone()));
        let Some(info) = head.map(Record::info) else { return Self { live: 1, range, ..Self::default() } };
        Self {
            live: info.state_version.is_some().into(),
            deleted: info.state_version.is_none().into(),
            unsent: info.unsent as u64,
            parked: info.parked,
            pending: info.pending.len() as u64 + info.unlisted_pending,
            range,
            ..Self::default()
        }
    }
}

impl Durables {
    /// Counts or erases one page of the children of a kind. Erasing deletes a child, and also removes its unsent and
    /// parked messages, its messages in the inbox, its named keys and its stored replies. **A repeat of a `call_once` is
    /// then a new call.**
    ///
    /// Go through all pages of all kinds, and repeat that until no page finds a child: a message can revive a child, and
    /// its node needs time to remove its rows. `docs/durable/durable-data.md` lists the parts that remain. A kind that this node
    /// lacks can only be counted. The kind [`INBOX`] selects the inbox's messages for all such kinds, which can be erased.
    ///
    /// # Errors
    /// When the prefix is invalid, the store fails, or the hub is in maintenance. It is safe to repeat the call.
    pub async fn erase(&self, kind: &str, erasure: &Erasure) -> Result<ErasurePage, DurableError> {
        erasure.check()?;
        let node = self.open_node()?;
        require_own_store(node)?;

        if kind != INBOX && (erasure.confirmed || !is_name(kind)) {
            node.kind(kind)?;
        }
        if erasure.confirmed {
            self.maintenance().map_or(Ok(()), |reason| Err(reason.error()))?;
        }

        let mut page = ErasurePage::default();

        // Rule 113: the inbox comes first, so that the list has each child that a message has created meanwhile.
        if erasure.after.is_none() && (kind == INBOX || node.kind(kind).is_ok()) {
            page.inbox = erase_inbox(node, kind, erasure).await?;
        }
        if kind == INBOX {
            return Ok(page);
        }

        let ListPage { mut ids, mut next } =
            ids_under(node, kind, &erasure.prefix, erasure.after.as_ref(), true).await?;
        if erasure.exact {
            ids.retain(|id| id.as_str() == erasure.prefix);
            next = None;
        }

        for ids in ids.chunks(BATCH) {
            let bodies = bodies(node, kind, ids).await?;
            let mut visits = Vec::new();
            for (id, body) in ids.iter().zip(bodies) {
                visits.push(self.visit(node, kind, id, body, erasure.confirmed));
            }

            let results = join_all(visits).await;
            for (id, result) in ids.iter().zip(results) {
                match result {
                    Ok(found) => page.append(found),
                    Err(error) => page.failed.push((id.clone(), error.to_string())),
                }
            }

            // The caller must get these failures before each further batch has waited for its timeout too.
            if page.failed.len() >= BATCH {
                next = ids.last().cloned();
                break;
            }
        }

        Ok(ErasurePage { next, ..page })
    }

    /// Counts a child if it has data, and erases that if `erases` is set.
    async fn visit(
        &self,
        node: &DurableLayer,
        kind: &str,
        id: &ChildId,
        body: Option<Bytes>,
        erases: bool,
    ) -> Result<ErasurePage, DurableError> {
        let Some(body) = body else { return Ok(ErasurePage::default()) };
        let head = read_head(&body).ok();
        let found = ErasurePage::of(id, head.as_ref());

        let is_erased = head.as_ref().is_some_and(Record::is_erased);
        let head = head.unwrap_or_default();
        let Ok(address) = node.kind(kind).map(|kind| Address::new(kind, id.clone())) else {
            return Ok(if is_erased && !head.rows.exists() {
                ErasurePage::default()
            } else {
                found
            });
        };

        // The child's host removes garbage by itself.
        let has_garbage = head.rows.garbage().is_some();
        let needs_step = !is_erased || !has_garbage && has_events(node, &address, &head).await?;
        if needs_step && erases {
            erase_step(node, &address, Vec::new()).await?;
            if head.spilled.is_some() || head.outbox.parked_rows > 0 {
                self.drop_messages(kind, id.as_str()).await?;
            }
        }

        let has_keys = (erases || !needs_step) && find_key_rows(node, &address, &head, erases).await?;
        Ok(if needs_step || has_garbage || has_keys {
            found
        } else {
            ErasurePage::default()
        })
    }

    async fn drop_messages(&self, kind: &str, id: &str) -> Result<(), DurableError> {
        let mut after = None;
        loop {
            let numbers: Vec<_> = self.messages(kind, id, after).await?.iter().map(|sent| sent.number).collect();
            let Some(last) = numbers.last() else { return Ok(()) };
            after = Some(*last);

            for numbers in numbers.chunks(BATCH) {
                let drops: Vec<_> = numbers.iter().map(|number| self.drop_message(kind, id, *number)).collect();
                join_all(drops).await.into_iter().try_for_each(|result| result.map(drop))?;
            }
        }
    }
}

async fn erase_step(node: &DurableLayer, address: &Address, rows: Vec<Bytes>) -> Result<(), DurableError> {
    node.request_with(address, Ask::Erase(rows), TIMEOUT, Extras::BRIEF)
        .await
        .map(drop)
}

/// Whether a deleted child has stored events that its head does not mark as ended.
async fn has_events(node: &DurableLayer, address: &Address, head: &Record) -> Result<bool, DurableError> {
    let names = [0, u64::MAX].map(|number| event_key(Position { number, ..head.position() }));
    let Some(select) = head.published.and_then(|_| head.select(&names.into())) else { return Ok(false) };
    Ok(!node.read_rows(address, select, 1).await?.entries.is_empty())
}

/// Whether rows hold named keys or replies. Erases these if `erases` is set.
async fn find_key_rows(
    node: &DurableLayer,
    address: &Address,
    head: &Record,
    erases: bool,
) -> Result<bool, DurableError> {
    let mut is_found = false;
    for (from, to) in [("c", "d"), ("n", "o")] {
        let mut rest = head.select(&(from.into(), to.into()));
        while let Some(select) = rest.take()
            && (erases || !is_found)
        {
            let mut rows = node.read_rows(address, select.clone(), KEY_ROWS).await?.entries;
            rest = Page { entries: Vec::new(), last: rows.last().map(|row| row.key.clone()) }.rest(select);
            rows.retain(|row| erased_row(&row.key[PREFIX..], &row.value).as_ref() != Some(&row.value));

            let names: Vec<_> = rows.into_iter().map(|row| row.key.slice(PREFIX..)).collect();
            is_found |= !names.is_empty();
            if erases && !names.is_empty() {
                erase_step(node, address, names).await?;
            }
        }
    }

    Ok(is_found)
}
