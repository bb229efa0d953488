//! Names the ids, prefixes and kinds that select no durable child.
//!
//! A script may repeat a deletion, so an empty selection is only a warning. With a likely slip, it is a failure.

use process_hub_durable::__private::Selector;

use super::http::encode_segment;
use super::{HubClient, resolve_hub};
use crate::api::durable::{KindsRow, StoredRow};
use crate::api::inbox::InboxRow;
use crate::args::{DurableCommand, DurableInbox, HubArgs, MessageChoice};
use crate::failure::{Failure, Outcome};
use crate::output::warn;

/// Fails if a slip explains why a selector has matched no child.
pub(super) fn reject_likely_typo(selector: Selector<'_>) -> Outcome {
    let Some(slip) = selector.slip() else { return Ok(()) };
    let (problem, remedy) = slip.rsplit_once(": ").unwrap_or((&slip, ""));
    Err(Failure::failed(format!("no child matches, and {problem}")).hint(remedy))
}

/// A listing may be empty for a correct prefix, such as `$sys:`, so a likely slip is only a warning.
pub(super) fn warn_of_likely_typo(selector: Selector<'_>) {
    if let Some(slip) = selector.slip() {
        warn(format_args!("no child matches, and {slip}"));
    }
}

/// Leaves other failures to the command's own request.
fn lacks_record(hub: &HubClient, kind: &str, id: &str) -> bool {
    let row = hub.get::<StoredRow>(&format!("/durable/{}/{}", encode_segment(kind), encode_segment(id)));
    row.is_err_and(|failure| failure.code() == "no_record")
}

pub(super) fn report_absent(kind: &str, id: &str) -> Outcome {
    reject_likely_typo(Selector::Id(id))?;
    warn(format_args!("{kind} `{id}` has no record: check the id"));
    Ok(())
}

fn check_id(args: &HubArgs, kind: &str, id: &str) -> Outcome {
    if lacks_record(&resolve_hub(args)?, kind, id) {
        report_absent(kind, id)
    } else {
        Ok(())
    }
}

fn check_kind(args: &HubArgs, kind: &str) -> Outcome {
    let hub = resolve_hub(args)?;
    if let Ok(KindsRow { kinds }) = hub.get("/archive")
        && !kinds.iter().any(|known| known == kind)
        && !hub
            .get::<InboxRow>("/inbox")
            .is_ok_and(|inbox| inbox.kinds.iter().any(|it| it.kind == kind))
    {
        warn(format_args!(
            "neither a node nor the store has the kind `{kind}`: the kinds are {}",
            kinds.join(", ")
        ));
    }

    Ok(())
}

/// Checks the selector of a command that would succeed for any id or kind.
pub(super) fn check(command: &DurableCommand) -> Outcome {
    use DurableCommand::{Call, DropMessage, Inbox, Messages, Query, Redeliver, Retire, Subscribe};

    let child = match command {
        Messages { kind, id: Some(id), at, .. } => return check_id(at, kind, id),
        Redeliver(MessageChoice { child, .. }) | DropMessage(MessageChoice { child, .. }) => {
            return check_id(&child.at, &child.kind, &child.id);
        }
        Inbox(DurableInbox { kind: Some(kind), at, .. }) | Retire { kind, erase: true, at, .. } => {
            return check_kind(at, kind);
        }
        Call { request, .. } | Query(request) => &request.child,
        Subscribe { child, .. } => child,
        _ => return Ok(()),
    };

    // These commands also serve a new child, which may have any id.
    if let Some(slip) = Selector::Id(&child.id).slip()
        && lacks_record(&resolve_hub(&child.at)?, &child.kind, &child.id)
    {
        warn(format_args!("this is a new child, and {slip}"));
    }

    Ok(())
}
