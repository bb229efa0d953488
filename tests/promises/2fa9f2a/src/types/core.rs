//! The types and methods that the core gained after `4e9edfe`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{ConfigError, HubConfig, NodeConfig};
use process_hub_core::effect::{Effect, Lane, StopReason};
use process_hub_core::hook::{HookEvent, HookKind};
use process_hub_core::id::{Addr, Boot, ChildId, HubId, Member, NodeId, Pid, RequestId};
use process_hub_core::links::{LinkId, Links, OpenError, OpenLink, Opening, Proved, Pushed, SendQueue, Socket, Table};
use process_hub_core::message::{Batch, HubMessage, Message, RowState, WireDot, WireFailure};
use process_hub_core::registry::Registry;
use process_hub_core::request::{Reply, Request};
use process_hub_core::spec::{ChildSpec, Labels, Role};
use process_hub_core::steering::{Hindrance, Obstacle, SharedSettings, Steer, SteerError};
use process_hub_core::testing::{Draw, Due, Host, Network, Newest, Power, Traffic};
use process_hub_core::wire::message::{Act, Extension, Stamp, WireGrant};
use process_hub_core::wire::{
    EncodeError, FrameError, FrameReader, Handshake, HandshakeConfig, HandshakeError, Nonce, Peer,
};
use process_hub_core::{
    CallKey, Difference, ExitReason, Hub, Input, LastCopies, MemberInfo, Mismatch, Node, NotReady, NotTaking,
    OverdueStop, Time,
};
use promise_4e9edfe::{enums, fields, signatures, structs, variants};
use smol_str::SmolStr;

structs! {
    Proved { peer: Peer, frames: FrameReader }
    LinkId { 0: u64 }
    WireGrant {
        id: ChildId, dot: WireDot, to: NodeId, view: (u64, u64), number: u64, token: u64, claim: Option<Stamp>,
        act: Option<Act>,
    }
    Stamp { sequence: u64, state: RowState, role: Role }
}

enums! {
    Socket { Connect(LinkId, Addr), Close(LinkId) }
    Pushed { Queued, Overflowed, Dropped }
    Traffic { Send(Member, Message), Dial(Addr), Hangup(Member) }
    Power { Running, Killed, Silent }
}

variants! {
    HookEvent { SettingsChanged { fields: Vec<(SmolStr, SmolStr, SmolStr)> } }
    HookKind { SettingsChanged }
    Steer {
        Unreadable { id: ChildId, reason: SmolStr }, DeferMove { sequence: u64, limit: Duration },
        Set { name: SmolStr, value: SmolStr },
    }
    SteerError {
        Unreadable { id: ChildId, node: NodeId, reason: SmolStr }, BadSetting(ConfigError), Hindered(Hindrance),
    }
    Hindrance {
        OtherWishes(Vec<NodeId>), MembersLost(Vec<NodeId>), NodesAway(u32), OlderRelease(Vec<NodeId>), Locked,
        NoQuorum { members: u32, needed: Option<u32> }, TooManyNames { names: u32, most: u32 },
    }
    Obstacle {
        Failed { node: NodeId, reason: SmolStr }, OtherSettings { node: NodeId, fields: Vec<Difference> },
        AwaitsNode(NodeId),
    }
    OpenError { Handshake(HandshakeError), Frame(FrameError), SecondProcess { node: NodeId, addr: Addr, first: Addr } }
    NotTaking { NotInHub, OtherSettings(Vec<Difference>), Cordoned, Draining, NoShare }
    NotReady { Joining, Comparing, ConfigMismatch, Locked, Leaving }
    Due {
        Start(HubId, u64), Stop(HubId, u64), State(HubId, u64, u32), Give(HubId, u64), Call(HubId, u64, CallKey),
        Alter(HubId, u64, Arc<ChildSpec>), Load(HubId),
    }
    EncodeError { Version(u16) }
    HandshakeError { NameTaken { holder: Member, addr: Addr, by: Member } }
    Act {
        Run, Replace, StandBy { inherits: bool }, Serve, End(StopReason), Keep { yields: bool }, HandOver(NodeId, u64),
        Merge(NodeId, u64), Promote, Demote,
    }
}

fields! {
    SharedSettings {
        effective: Vec<(SmolStr, SmolStr)>, waiting: BTreeMap<NodeId, Vec<Difference>>, hindrance: Option<Hindrance>,
        behind: Vec<NodeId>,
    }
    OpenLink<()> { id: LinkId, member: Member, data: () }
    Mismatch { member: Member, fields: Vec<Difference> }
    LastCopies { hub: HubId, children: u64, others: Vec<(NodeId, NotTaking)> }
    OverdueStop { hub: HubId, id: ChildId, sequence: u64 }
    Host {
        node: Node, now: Time, traffic: Vec<Traffic>, replies: BTreeMap<RequestId, Reply>, hangs: BTreeSet<ChildId>,
        killed: usize, due: VecDeque<Due>, states: Vec<Bytes>, newest: Newest,
    }
    Network<Host> { now: Time, machines: Vec<Host>, latency: Range<u64>, loss: u32, lose_all: bool }
    Extension { grants: Vec<WireGrant>, unreadable: Vec<WireFailure> }
}

signatures! {
    Batch::failed_starts(&Batch) -> &[WireFailure];
    Batch::extension(&Batch) -> Extension;
    Batch::extended(Batch, &Extension) -> Batch;
    Draw::act(&mut Draw, &mut Host) -> bool;
    Draw::start(&mut Draw, &mut Host) -> Request;
    Draw::stop(&mut Draw) -> Request;
    Draw::other_request(&mut Draw, &Host) -> Request;
    Draw::new(&[u8]) -> Draw;
    Draw::with_room_for_boots(&[u8]) -> Draw;
    Draw::is_empty(&Draw) -> bool;
    Draw::show(&mut Draw, u64);
    Draw::byte(&mut Draw) -> u8;
    Draw::below(&mut Draw, usize) -> usize;
    Draw::coin(&mut Draw) -> bool;
    Draw::one(&mut Draw, &[()]) -> ();
    Draw::some(&mut Draw, fn(&mut Draw) -> ()) -> Vec<()>;
    Draw::raw(&mut Draw, usize) -> Vec<u8>;
    Draw::number(&mut Draw) -> u64;
    Draw::short(&mut Draw) -> u32;
    Draw::span(&mut Draw) -> Duration;
    Draw::node(&mut Draw) -> NodeId;
    Draw::boot(&mut Draw) -> Boot;
    Draw::member(&mut Draw) -> Member;
    Draw::child(&mut Draw) -> ChildId;
    Draw::labels(&mut Draw) -> Labels;
    Draw::role(&mut Draw) -> Role;
    Draw::spec(&mut Draw, Vec<u8>) -> ChildSpec;
    Draw::config(&mut Draw) -> HubConfig;
    Draw::message(&mut Draw, &HubConfig, &Member) -> Message;
    Draw::frame(&mut Draw, &HubConfig, &Member) -> Vec<u8>;
    Draw::said(&mut Draw, &HubConfig) -> HubMessage;
    FrameReader::peek(&FrameReader) -> Option<&[u8]>;
    Handshake::name_taken(&Handshake, &Member, &Addr) -> Result<Vec<u8>, HandshakeError>;
    HandshakeConfig::age(HandshakeConfig, Duration) -> HandshakeConfig;
    Host::in_hub(HubConfig, &mut Draw) -> Host;
    Host::finish(&mut Host);
    Host::new(NodeConfig, u64) -> Host;
    Host::fingerprint(&Host) -> u64;
    Host::open_requests(&Host) -> usize;
    Host::live(&Host) -> _;
    Host::running(&Host) -> _;
    Host::copies(&Host, &ChildId) -> (usize, usize);
    Host::any_pid(&Host, u8) -> Option<(ChildId, Pid)>;
    Host::ask(&mut Host, Request) -> RequestId;
    Host::run_to(&mut Host, Time);
    Host::step(&mut Host, Input);
    Host::answer(&mut Host, Due, u8);
    Host::end(&mut Host, u8, ExitReason);
    Host::quiet(&mut Host, Duration);
    Hub::starting_len(&Hub) -> usize;
    Hub::held_len(&Hub) -> usize;
    Hub::child_of(&Hub, u64) -> Option<&ChildId>;
    Hub::mismatches(&Hub) -> Vec<Mismatch>;
    Hub::with_max_protocol(Hub, u16) -> Hub;
    Hub::max_protocol(&Hub) -> u16;
    Hub::protocol(&Hub) -> u16;
    Hub::protocols(&Hub) -> BTreeMap<NodeId, u16>;
    Hub::readiness(&Hub) -> Result<(), NotReady>;
    Hub::leader(&Hub) -> Option<&NodeId>;
    Hub::leased_until(&Hub) -> Option<Time>;
    Hub::starter(&Hub, &ChildId) -> Option<Member>;
    Hub::wish(&Hub) -> &HubConfig;
    Hub::settings(&Hub) -> SharedSettings;
    HubConfig::shared_fields(&HubConfig) -> Vec<(SmolStr, SmolStr)>;
    HubMessage::since(&HubMessage) -> u16;
    Input::max_protocol(Member, u16) -> Result<Input, ConfigError>;
    Links::new(HandshakeConfig, [u8; 32]) -> Links;
    Links::accepted(&mut Links, Time, &Node) -> Option<LinkId>;
    Links::received(&mut Links, &Node, LinkId, &[u8]);
    Links::closed(&mut Links, LinkId);
    Links::refused(&mut Links, LinkId);
    Links::input(&mut Links) -> Option<Input>;
    Links::carry_out(&mut Links, Time, &Node, Effect) -> Option<Effect>;
    Links::write(&mut Links, Time, fn(LinkId, &[u8]) -> usize);
    Links::socket(&mut Links) -> Option<Socket>;
    Links::next_timeout(&Links) -> Option<Time>;
    Message::is_urgent(&Message) -> bool;
    Message::since(&Message) -> u16;
    Mismatch::words(&Mismatch) -> String;
    Network::new(u64) -> Network<Host>;
    Network::add(&mut Network<Host>, Addr, Host) -> usize;
    Network::with(&mut Network<Host>, usize, fn(&mut Host, Time) -> ()) -> ();
    Network::run(&mut Network<Host>, Duration);
    Network::power(&Network<Host>, usize) -> Power;
    Network::running(&Network<Host>) -> _;
    Network::peer(&Network<Host>, usize, usize) -> Option<&Member>;
    Network::kill(&mut Network<Host>, usize);
    Network::silence(&mut Network<Host>, usize);
    Network::replace(&mut Network<Host>, usize, Host);
    Network::pause(&mut Network<Host>, usize, Duration);
    Network::starve(&mut Network<Host>, usize, Option<Duration>);
    Network::refuse(&mut Network<Host>, usize, usize);
    Network::flap(&mut Network<Host>, usize, usize);
    Network::cut_one_way(&mut Network<Host>, usize, usize);
    Network::cut(&mut Network<Host>, usize, usize);
    Network::split(&mut Network<Host>, usize);
    Network::heal(&mut Network<Host>);
    Network::connect(&mut Network<Host>, usize, usize);
    Newest::trust(&mut Newest, &NodeId);
    Newest::doubt(&mut Newest, &Message);
    Newest::look(&mut Newest, &Node, bool);
    Newest::may_shrink(&Input) -> bool;
    Node::non_takers(&Node, &HubId) -> Vec<(NodeId, NotTaking)>;
    Node::last_copies(&Node, &HubId) -> Option<LastCopies>;
    Node::overdue_stops(&Node) -> &[OverdueStop];
    Node::timeout_factor(&Node) -> u32;
    NotReady::code(NotReady) -> &str;
    Opening::dialled(HandshakeConfig, Nonce, &mut Vec<u8>) -> Result<Opening, OpenError>;
    Opening::accepted(HandshakeConfig, Nonce) -> Opening;
    Opening::receive(&mut Opening, &[u8], &[MemberInfo], &mut Vec<u8>) -> Result<Option<Proved>, OpenError>;
    Opening::is_authenticated(&Opening) -> bool;
    Registry::instances(&Registry) -> _;
    SendQueue::new(usize) -> SendQueue;
    SendQueue::push(&mut SendQueue, Lane, Message) -> Pushed;
    SendQueue::take(&mut SendQueue, usize, &mut Vec<Message>) -> bool;
    SendQueue::bytes(&SendQueue) -> usize;
    SendQueue::clear(&mut SendQueue);
    Table::new(NodeId) -> Table<()>;
    Table::offer(&mut Table<()>, LinkId, &Member, bool, ()) -> Result<Option<OpenLink<()>>, ()>;
    Table::named(&Table<()>, &NodeId) -> Option<&OpenLink<()>>;
    Table::to(&mut Table<()>, &Member) -> Option<&mut OpenLink<()>>;
    Table::is_open(&Table<()>, LinkId, &Member) -> bool;
    Table::remove(&mut Table<()>, &Member) -> Option<OpenLink<()>>;
    Table::links(&Table<()>) -> _;
}
