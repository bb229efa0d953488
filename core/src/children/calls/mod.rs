//! Delivers messages to children from any node, at most once. A message addresses a child id or a specific instance.
//!
//! Read from the top. A file calls only into the files after it, and `.ci/house-rules` keeps it so.
//!
//! | files | their job |
//! |---|---|
//! | `inputs` | the inputs that can set messages in motion |
//! | `agenda` | works off the messages that an input has set in motion, in order |
//! | `shortcut` | the usual remote call, without a step |
//! | `bundles` | the casts that a driver has accepted on credit |
//! | `send`, `waiting` | the caller's side: choose a copy, or wait for one |
//! | `services` | calls to a node instead of a child |
//! | `hurry` | shortens a message's wait for room |
//! | `deliver` | the child's side: pass a message to the mailbox or to the backlog |
//! | `keep` | moves a backlog's messages on |
//! | `parcels` | lets kept casts follow their child, ahead of newer messages |
//! | `mailbox` | the calls that local instances have, and their replies |
//! | `idle` | the idle instances whose removal a message would cancel |
//! | `goodbye` | lets a leave wait until all messages to and from this node have arrived |
//! | `inquiry` | recovers calls and replies that a link has lost |
//! | `answer` | ends a call with a reply, an error or a timeout |
//! | `mail` | the parcels and flushes that are under way |
//! | `open`, `dropped` | the table of open calls, and the count of dropped messages |
//! | `keeper` | the node that confirms casts while no instance serves |
//! | `call`, `copies` | one open call, and the copies that can take it |
//! | `receipts` | shows a member that its plain casts arrive |
//! | `backlogs`, `backlog`, `detour`, `queue` | the messages that cannot enter a mailbox yet |
//! | `callers` | drops duplicates, and keeps recent replies |
//!
//! Messages do travel in a circle: a backlog returns a call, the call is sent again, and it enters a backlog. The
//! functions do not. `keep` only reports the messages that it has released, and `agenda` sends them.

mod agenda;
mod answer;
mod backlog;
mod backlogs;
mod bundles;
mod call;
mod callers;
mod copies;
mod deliver;
mod detour;
mod dropped;
mod goodbye;
mod hurry;
mod idle;
mod inputs;
mod inquiry;
mod keep;
mod keeper;
mod mail;
mod mailbox;
mod open;
mod parcels;
mod queue;
mod receipts;
mod send;
mod services;
pub mod shortcut;
mod waiting;

use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};

use crate::config::HubConfig;
use crate::driver::{CallKey, DropCause};
use crate::id::{Boot, ChildId, RequestId};
use crate::migration::Migrations;
use crate::placement::Placement;
use crate::registry::Key;
use crate::site::Site;
use crate::time::Time;
use crate::util::sabotage::InjectedDefect;
use backlogs::{Backlogs, MoveDelay};
use call::Call;
use callers::Callers;
pub(crate) use copies::local_receiver;
use goodbye::Goodbye;
use idle::IdleProbes;
use keeper::PlannedOffers;
use mail::Mail;
use open::PlannedInquiry;
use receipts::Receipts;

/// The state of the hub that decides where a message goes.
pub(crate) struct Routes<'a> {
    pub(crate) site: &'a Site,
    /// The number of open requests that are not calls. Calls share one limit with them.
    pub(crate) other_request_count: usize,
    /// A handover freezes its instance.
    pub(crate) migrations: &'a Migrations,
    /// A child that its owner refuses goes to another node.
    pub(crate) placement: &'a Placement,
}

/// All messages in flight on this node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Calls {
    /// The boot that this process began with. Call numbers continue when it raises its boot.
    first_boot: Boot,
    next_number: u64,
    /// The open calls by number. They are boxed because a B-tree moves its values whenever a neighbouring entry is
    /// inserted or removed.
    open: BTreeMap<u64, Box<Call>>,
    deadlines: BTreeSet<(Time, u64)>,
    /// The numbers of the open messages that may wait for room, by their requests.
    room_waiters: BTreeMap<RequestId, u64>,
    /// The open calls that wait for a copy of their child to come up, oldest first.
    waiting_for_copy: BTreeMap<Key, BTreeSet<u64>>,
    /// The calls that local instances have yet to answer, by the instance's sequence number, with their deadlines.
    delivered: BTreeMap<(u64, CallKey), Option<Time>>,
    /// The calls that this node's services have yet to answer, with the service's name.
    service_calls: BTreeMap<CallKey, ChildId>,
    idle_probes: IdleProbes,
    next_inquiry: Option<PlannedInquiry>,
    offers: PlannedOffers,
    callers: Callers,
    backlogs: Backlogs,
    move_delay: MoveDelay,
    mail: Mail,
    receipts: Receipts,
    /// While this node leaves, how many casts to each child its driver has yet to pass on.
    owed: BTreeMap<ChildId, u64>,
    /// The delivered or kept calls that are really casts to a pid, so that no caller learns of their loss.
    pinned_casts: BTreeSet<CallKey>,
    /// How many messages this node has dropped, for each cause.
    dropped: BTreeMap<DropCause, u64>,
    /// While this node leaves, the end of its wait for answers.
    leave_grace_end: Option<Time>,
    is_in_leave_grace: bool,
    goodbye: Option<Goodbye>,
    /// See [`HubOptions::reports_room`](crate::config::HubOptions::reports_room).
    pub(crate) reports_room: bool,
    defect: InjectedDefect,
}

impl Calls {
    pub(crate) fn new(config: &HubConfig, first_boot: Boot) -> Self {
        Self { first_boot, defect: InjectedDefect::of(config), ..Self::default() }
    }

    pub(crate) fn len(&self) -> usize {
        self.open.len()
    }
}
