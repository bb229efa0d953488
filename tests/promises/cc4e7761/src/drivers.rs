//! The core, as a custom driver uses it.

use std::time::Duration;

use bytes::Bytes;
use process_hub::core::config::{HubOptions, limits};
use process_hub::core::driver::{
    Belongings, ChildEvent, DropCause, Effect, Input, Packet, Request, SendOptions, Trace,
};
use process_hub::core::hook::{HookEvent, HookKind};
use process_hub::core::id::{Kind, RequestId};
use process_hub::core::links::{LinkId, Links};
use process_hub::core::monitor::{WatchFrom, WatchMark};
use process_hub::core::{Hub, MemberInfo, NeededForQuorum, Node, NotReady, Time};
use process_hub::{ChildId, HubId, Metadata, NodeId, Target};
use promise_4e9edfe::{Outcome, fields, signatures, variants};

variants! {
    Effect {
        AwaitRoom { hub: HubId, sequence: u64, is_half: bool },
        Belongings(Box<Belongings>),
        Dropped { hub: HubId, id: ChildId, cause: DropCause, count: u64 },
    }
    Input { Dropped { hub: HubId, id: ChildId, cause: DropCause, count: u64 } }
    ChildEvent { Room { free: u32 }, Belongings { attempt: u32, belongings: Box<Belongings> } }
    Request {
        Send { hub: HubId, to: Target, payload: Bytes, options: SendOptions },
        Watch { hub: HubId, id: ChildId, from: WatchFrom },
    }
    WatchFrom { Now, Start, Mark(WatchMark) }
    HookKind { ChildMetadataChanged }
    NotReady { TryingStates, UndecodableStates }
}

fields! {
    SendOptions { is_call: bool, timeout: Duration, waits_for_room: bool, kind: Option<Kind>, trace: Option<Trace> }
    Belongings { timers: Bytes, watches: Bytes, events: Bytes }
    HubOptions { reports_room: bool }
    NeededForQuorum { unanswered: Vec<NodeId> }
}

signatures! {
    SendOptions::call(Duration) -> SendOptions;
    SendOptions::cast() -> SendOptions;
    Belongings::default() -> Belongings;
    Belongings::is_empty(&Belongings) -> bool;
    Belongings::local_time(&Belongings, Time) -> Time;
    DropCause::name(DropCause) -> &'static str;
    Packet::loss_report(&Packet) -> Option<Input>;
    Hub::watch_mark(&Hub, RequestId) -> Option<WatchMark>;
    Node::handshake_members(&Node) -> Vec<MemberInfo>;
    Links::secured(&mut Links, LinkId, [u8; 32], Option<Vec<NodeId>>) -> ();
    Links::untrusted(&mut Links, LinkId, &str) -> ();
}

const _: usize = limits::BACKLOG_BYTES;
const _: Duration = limits::BACKLOG_TIME;

fn dropped(hub: &Hub) -> impl Iterator<Item = (DropCause, u64)> {
    hub.dropped()
}

fn changed_metadata(event: HookEvent) -> Option<(ChildId, Metadata)> {
    let HookEvent::ChildMetadataChanged { id, metadata, .. } = event else { return None };
    Some((id, metadata))
}

/// A driver may label its metrics with these names.
pub(crate) fn drop_causes() -> Outcome {
    let names = [
        (DropCause::Ended, "ended"),
        (DropCause::MailboxFull, "mailbox_full"),
        (DropCause::Link, "link"),
        (DropCause::BacklogFull, "backlog_full"),
        (DropCause::Expired, "expired"),
        (DropCause::Left, "left"),
        (DropCause::Unconfirmed, "unconfirmed"),
        (DropCause::Encoding, "encoding"),
        (DropCause::Unsupported, "unsupported"),
        (DropCause::Timer, "timer"),
    ];
    for (cause, name) in names {
        assert_eq!(cause.name(), name);
    }
    Ok(())
}
