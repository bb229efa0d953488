//! `process-hub durable maintenance`.

use serde_json::Value;

use super::target::BATCH_TIME;
use crate::api::backup::{EndBody, MaintenanceRow, Reason};
use crate::args::HubArgs;
use crate::client::named::confirm_risk;
use crate::client::{HubClient, print_json, resolve_hub};
use crate::failure::Outcome;
use crate::output::{line, warn};

pub(super) fn reason(hub: &HubClient) -> Outcome<Option<Reason>> {
    Ok(hub.get::<MaintenanceRow>("/maintenance")?.reason)
}

pub(super) fn end(hub: &HubClient, token: Option<u64>) -> Outcome {
    hub.delete::<Value>("/maintenance", &EndBody { token }, BATCH_TIME).map(drop)
}

pub(crate) fn maintenance(args: &HubArgs, ends: bool) -> Outcome {
    let hub = resolve_hub(args)?;
    let mut reason = reason(&hub)?;
    if ends {
        if reason == Some(Reason::Moved) {
            confirm_risk(
                "the hub would go back to the old store, which lacks any calls that the new store has taken: go on \
                 only if no node has started on the new store, and start none there",
            )?;
        }

        end(&hub, None)?;
        if reason.take() == Some(Reason::Restore) {
            warn("a restore was unfinished, so only some children may have been restored");
        }
    }

    if args.client.json {
        return print_json(&MaintenanceRow { reason });
    }

    line(match reason {
        None => "no maintenance: the nodes host durable children",
        Some(Reason::Backup) => "in maintenance while a command reads the children; it ends by itself",
        Some(Reason::Restore) => "in maintenance until a restore has finished; repeat it if it has failed",
        Some(Reason::Moved) => {
            "in maintenance, because the children have moved; restart the nodes on the new store, but repeat a move that has failed, or undo it with --end"
        }
        Some(Reason::Held) => "in maintenance, because a restore holds the children; --end releases them",
    });

    Ok(())
}
