//! The core, and the helpers and checks for a custom driver.

use std::time::Duration;

use process_hub::core::config::limits;
use process_hub::core::driver::{ChildEvent, LinkEvent, Reply, Request, SearchEvent};
use process_hub::core::hashing::Ring;
use process_hub::core::id::{Addr, Member, RequestId};
use process_hub::core::metadata::{MetadataChange, MetadataError};
use process_hub::core::monitor::{EndReason, MonitorError};
use process_hub::core::wire::FrameReader;
use process_hub::core::{Hub, Node, Time};
use process_hub::{ChildId, HubId, MetaValue, Metadata, NodeId, Pid, Target};
use process_hub_checks::{Check, Part};
use process_hub_embed::{Children, Embedded, Instances};
use promise_4e9edfe::{any, signatures, variants};

variants! {
    EndReason { Stopped, Finished, Failed(_), Moved, Idle, Superseded, Locked, Left, Unknown, Lost }
    MonitorError { NotRunning(ChildId), UnknownHub(HubId), TooMany(usize), Cancelled }
    MetadataError {
        UnknownHub(HubId), NotFound(ChildId), OlderRelease(Vec<NodeId>), Locked(HubId), Leaving, Busy(HubId),
        Unconfirmed(ChildId),
    }
    Request {
        ChangeMetadata { hub: HubId, id: ChildId, change: MetadataChange, timeout: Duration },
        Monitor { hub: HubId, id: ChildId, pid: Pid },
    }
    SearchEvent {
        Silent { at: Addr }, BrokeOff { at: Addr }, Refused { at: Addr }, Answered { at: Addr, is_direct: bool },
        Survey { is_running: bool }, Stalled, NameTaken { holder: Member, addr: Addr, by: Member },
    }
    LinkEvent { Unanswered { addr: Addr } }
    ChildEvent { Idle }
    Reply { MetadataChanged(Result<(), MetadataError>), Ended(Result<EndReason, MonitorError>) }
}

signatures! {
    MetadataChange::new() -> MetadataChange;
    MetadataChange::set(MetadataChange, &str, &str) -> MetadataChange;
    MetadataChange::set_value(MetadataChange, &str, MetaValue) -> MetadataChange;
    MetadataChange::remove(MetadataChange, &str) -> MetadataChange;
    Hub::local_receiver(&Hub, &Target) -> Option<u64>;
    Node::name_taken(&Node) -> Option<&Addr>;
    Node::silent_address(&Node) -> Option<&Addr>;
    Ring::computed(Vec<(NodeId, u32)>) -> Ring;
    FrameReader::rest_of_frame(&mut FrameReader, usize) -> Option<_>;
    Embedded::change_metadata(&mut Embedded<()>, ChildId, MetadataChange, Duration) -> RequestId;
    Embedded::monitor(&mut Embedded<()>, ChildId, Pid) -> RequestId;
    Instances::next_timeout(&Instances<()>) -> Option<Time>;
    Part::lists_metadata(&mut Part, &NodeId, &ChildId, &Metadata) -> ();
}

const _: [usize; 2] = [limits::METADATA_KEYS, limits::MONITORS];
const _: [Duration; 3] = [SearchEvent::PERIOD, SearchEvent::SILENCE, SearchEvent::STALL];
const _: &[Check] = Check::ALWAYS;

fn sizes(error: MetadataError) -> Option<(ChildId, [usize; 3])> {
    let MetadataError::TooLarge { id, len, keys, limit, .. } = error else { return None };
    Some((id, [len, keys, limit]))
}

fn keys(change: &MetadataChange) -> impl Iterator<Item = (&str, Option<&MetaValue>)> {
    change.iter().map(|(key, value)| (key.as_str(), value))
}

fn limits_of_children<C: Children>(children: &mut C, child: &C::Child) -> (Option<usize>, Option<Duration>) {
    any::<Instances<C::Child>>().report_idle(Time::ZERO, children, 1_usize);
    (children.mailbox_capacity(child), children.idle_timeout(child))
}
