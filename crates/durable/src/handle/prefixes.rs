//! Reads the records whose ids begin with a prefix. These reads go to the store, and wake no child.

use bytes::Bytes;
use process_hub_typed::ChildId;

use crate::error::{DurableError, ErrorKind};
use crate::machine::space;
use crate::selector::Selector;
use crate::store::{Key, ListPage, Listing, Loaded, Read, StateStore};
use crate::tasks::DurableLayer;

/// How many ids one page has at most.
const PAGE: usize = 1_024;

/// The next ids of a kind that begin with `prefix`. The first may be the prefix itself, which need not have a record.
pub(super) async fn ids_under(
    node: &DurableLayer,
    kind: &str,
    prefix: &str,
    after: Option<&ChildId>,
    with_deleted: bool,
) -> Result<ListPage, DurableError> {
    let invalid = |problem| DurableError::new(ErrorKind::Invalid, problem);
    let first = Selector::Prefix(prefix)
        .first()
        .map_err(invalid)?
        .filter(|exact| Some(exact) > after);
    let space = space(node.layer.hub().id().as_str(), kind);
    let listing = Listing { space, after: first.as_ref().or(after).cloned(), limit: PAGE, with_deleted };
    let ListPage { ids, next } = node.ask_store(node.state.storage.heads().list_page(&listing)).await?;
    let is_under = |id: &ChildId| id.as_str().starts_with(prefix);
    Ok(ListPage {
        ids: first.into_iter().chain(ids).take_while(is_under).collect(),
        next: next.filter(is_under),
    })
}

/// The stored record of each child, if it has one. This node need not have the kind.
pub(super) async fn bodies(
    node: &DurableLayer,
    kind: &str,
    ids: &[ChildId],
) -> Result<Vec<Option<Bytes>>, DurableError> {
    let space = space(node.layer.hub().id().as_str(), kind);
    let reads: Vec<_> = ids
        .iter()
        .map(|id| Read { key: Key { space: space.clone(), id: id.clone() }, known: None })
        .collect();
    let found = node.state.storage.load(&node.layer, &reads).await?;
    Ok(found
        .into_iter()
        .map(|it| if let Loaded::Found(_, body) = it { Some(body) } else { None })
        .collect())
}
