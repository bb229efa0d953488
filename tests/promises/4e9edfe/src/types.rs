//! The core's structs and enums, by their import paths.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use process_hub_core::config::{
    ConfigError, Distribution, Factor, HubConfig, LoadBalancer, MembershipConfig, Migration, Model, NodeConfig,
    Partition, Redundancy, Signal, Synchronization,
};
use process_hub_core::effect::{Effect, Lane, StopReason};
use process_hub_core::hashing::MovedRange;
use process_hub_core::hook::{HookEvent, HookKind, StartedChild, TopologyChange, UnknownHook};
use process_hub_core::id::{
    Addr, Boot, ChildId, HubId, IdError, Kind, Member, NodeId, Pid, PidError, RequestId, Token,
};
use process_hub_core::message::{
    Assignment, Attributes, Batch, HandoverStep, Hello, HubMessage, Known, Mark, Message, Pause, Phase, RowState,
    Snapshot, Standing, StateUse, WireAssign, WireContext, WireDot, WireEntry, WireFailure, WireGone, WireLife,
    WireLoss, WireMemory, WireRow, WireSeen, WireStop,
};
use process_hub_core::quorum::{Count, Verdict};
use process_hub_core::registry::{Lookup, Placement};
use process_hub_core::request::{
    CallError, ChildFailure, ChildMapping, Failure, LeaveHubError, OnFailure, Reply, Request, ResetError, StartError,
    StartOptions, StartOutcome, StartResult, Status, StopError, StopOptions, StopOutcome, StopResult, Target,
};
use process_hub_core::saved::{RestoreError, SavedPart};
use process_hub_core::spec::{ChildSpec, Labels, MetaValue, Metadata, Restart, Role};
use process_hub_core::steering::{
    Change, Copy, Explanation, Move, NodeSteering, Obstacle, Plan, Rule, Steer, SteerError, Steered, Steering,
};
use process_hub_core::strategy::{Candidate, Distribute, Migrate, Replicate, Synchronize, Tolerate};
use process_hub_core::wire::record::{Beginning, Entry};
use process_hub_core::wire::{CookieError, DecodeError, EncodeError, FrameError, HandshakeError, Peer, Step};
use process_hub_core::{
    CallKey, ChildEvent, DialFailure, ExitReason, HubInput, Input, LinkEvent, LoadSample, MemberInfo, MemberState,
    Queued, Time,
};
use smol_str::SmolStr;

structs! {
    ConfigError { field: &'static str, value: SmolStr, problem: SmolStr }
    NodeConfig {
        name: NodeId, advertise: Addr, join: Vec<Addr>, membership: MembershipConfig, weight: u32, labels: Labels,
    }
    MembershipConfig {
        probe_period: Duration, probe_rtt: Duration, suspicion: Duration, keepalive: Duration, redial_min: Duration,
        redial_max: Duration,
    }
    LoadBalancer { max_history_size: u32, weight_decay_permille: u32, push_interval: Duration }
    MovedRange { from: u64, to: u64, old: Option<usize>, new: Option<usize> }
    StartedChild { id: ChildId, spec: Option<Arc<ChildSpec>>, outcome: Result<Pid, SmolStr> }
    UnknownHook { 0: SmolStr }
    Boot { 0: u64 }
    Member { node: NodeId, boot: Boot }
    Pid { node: NodeId, boot: Boot, sequence: u64 }
    PidError {}
    Token { lineage: u32, counter: u64, node: NodeId, boot: Boot }
    RequestId { 0: u64 }
    LoadSample { cpu_permille: u32, run_queue: u32, children: u32, memory_bytes: u64 }
    Queued { call: Option<CallKey>, payload: Bytes }
    CallKey { caller: Member, number: u64 }
    Attributes { version: u64, weight: u32, labels: Labels, cordoned: bool, term: u32, draining: bool, seniority: u64 }
    Hello {
        config: u64, fields: Vec<(SmolStr, SmolStr)>, phase: Phase, minted: Boot, position: Option<(u32, u64)>,
        told: (u32, u64), answer: bool, attributes: Attributes, memory: WireMemory, known: Option<WireLife>,
    }
    WireDot { origin: u16, counter: u64 }
    WireEntry { dot: WireDot, spec: Arc<ChildSpec> }
    Pause { version: u64, by: NodeId, paused: bool }
    Assignment { version: u64, by: NodeId, nodes: Vec<NodeId>, held: bool }
    WireAssign { id: ChildId, dot: WireDot, assignment: Assignment }
    WireStop { id: ChildId, dots: Vec<WireDot> }
    WireRow { id: ChildId, dot: WireDot, sequence: u64, lineage: u32, token: u64, role: Role, state: RowState }
    WireGone { id: ChildId, sequence: u64 }
    WireFailure { id: ChildId, dot: WireDot, reason: SmolStr }
    Batch {
        origins: Vec<Member>, starts: Vec<WireEntry>, stops: Vec<WireStop>, rows: Vec<WireRow>, gone: Vec<WireGone>,
        failures: Vec<WireFailure>, snapshot: Snapshot, phase: Option<Phase>, installed: Option<Mark>,
        assigns: Vec<WireAssign>, attributes: Option<Attributes>, log: u64, token: u64, restarted: Vec<u64>,
        pause: Option<Pause>,
    }
    Mark { view: u64, number: u64, ballot: u64 }
    Known { epoch: u32, size: u32, lineage: u32, ballot: u64 }
    WireLoss { node: NodeId, ago: u64 }
    WireMemory { known: Known, names: Vec<NodeId>, losses: Vec<WireLoss> }
    WireSeen { origin: Member, upto: u64, beyond: Vec<u64> }
    WireContext { seen: Vec<WireSeen>, lives: u64, names: Vec<WireLife> }
    WireLife { member: Member, mints: Boot, forgotten: bool }
    MemberInfo { member: Member, addr: Addr, state: MemberState }
    Count { connected: u32, lost: u32, size: u32 }
    Lookup { spec: Option<Arc<ChildSpec>>, placements: Vec<Placement> }
    Placement { pid: Pid, role: Role, token: Token }
    StartOptions {
        wait: bool, timeout: Duration, check_existing: bool, on_failure: OnFailure, child_mapping: Option<ChildMapping>,
    }
    StopOptions { wait: bool, timeout: Duration }
    Failure { id: ChildId, node: Option<NodeId>, reason: ChildFailure }
    StartResult { status: Status, started: Vec<(ChildId, Vec<Pid>)>, errors: Vec<Failure>, rollback: bool }
    StopResult { status: Status, stopped: Vec<(ChildId, Vec<NodeId>)>, errors: Vec<Failure> }
    ChildSpec { id: ChildId, kind: Kind, args: Box<[u8]>, restart: Restart, metadata: Metadata, requires: Labels }
    Steering { paused: bool, nodes: BTreeMap<NodeId, NodeSteering> }
    NodeSteering { weight: u32, labels: Labels, cordoned: bool, draining: bool }
    Explanation { id: ChildId, rule: Rule, owners: Vec<NodeId>, copies: Vec<Copy>, obstacles: Vec<Obstacle> }
    Copy { pid: Pid, role: Role, serves: bool }
    Plan { moves: Vec<Move>, total: u64 }
    Move { id: ChildId, from: Vec<NodeId>, to: Vec<NodeId> }
    Candidate { node: NodeId, weight: u32, labels: Labels }
    Time { 0: u64 }
    Peer { member: Member, addr: Addr, known: Option<Boot>, version: u16 }
    CookieError { len: usize }
    Beginning { config: NodeConfig, boot: Boot, seed: u64 }
    Entry { now: Time, input: Input, effects: u64 }
}

enums! {
    Factor { Copies(u32), ClusterSize }
    Model { ActiveActive, ActivePassive }
    Signal { None, Active, Passive, All }
    Effect {
        Send { to: Member, lane: Lane, message: Message }, Dial { addr: Addr },
        Hangup { member: Member, reason: SmolStr },
        Start { hub: HubId, spec: Arc<ChildSpec>, pid: Pid, token: Token, role: Role, standby: bool },
        TakeState { hub: HubId, id: ChildId, sequence: u64, attempt: u32, deadline: Duration },
        GiveState { hub: HubId, id: ChildId, sequence: u64, state: Bytes, why: StateUse, deadline: Duration },
        Serve { hub: HubId, id: ChildId, sequence: u64, token: Token },
        Alter { hub: HubId, pid: Pid, spec: Arc<ChildSpec> },
        Stop { hub: HubId, id: ChildId, sequence: u64, why: StopReason, deadline: Duration },
        SetRole { hub: HubId, id: ChildId, sequence: u64, role: Role, token: Token },
        Deliver { hub: HubId, id: ChildId, sequence: u64, call: Option<CallKey>, payload: Bytes },
        Reply { id: RequestId, reply: Reply }, Hook { hub: HubId, event: HookEvent },
        RegistryChanged { hub: HubId, id: ChildId }, HubClosed { hub: HubId }, SampleLoad { hub: HubId },
        ViewChanged { hub: Option<HubId> },
    }
    Lane { Probe, Bulk }
    StopReason { Stopped, Moved, Superseded, RolledBack, Locked, Leaving, NotNeeded }
    TopologyChange { NodeUp, NodeDown }
    HubInput {
        Tick, MemberUp(Member), MemberDown(Member), MemberLeft(Member), Reachable(Member), Raised(Member),
        Message { from: Member, body: HubMessage }, Relayed { origin: Member, body: HubMessage },
        Request { id: RequestId, request: Request }, Child { sequence: u64, event: ChildEvent }, Load(LoadSample),
        Leave, Close, Congested(Member), Drained(Member), Altering { wanted: bool },
    }
    Input {
        Tick, Message { from: Member, message: Message }, Frame { from: Member, bytes: Bytes }, Link(LinkEvent),
        Request { id: RequestId, request: Request }, Child { hub: HubId, sequence: u64, event: ChildEvent },
        Altering { hub: HubId, wanted: bool }, Load { hub: HubId, sample: LoadSample },
    }
    LinkEvent {
        Up { member: Member, addr: Addr, dialled: Option<Addr>, known: Option<Boot> }, Down { member: Member },
        Failed { addr: Addr, reason: DialFailure, node: Option<NodeId> }, Congested { member: Member },
        Drained { member: Member },
    }
    DialFailure { Refused, Unreachable, Rejected, Myself, Duplicate }
    ChildEvent {
        Started, StartFailed { reason: SmolStr }, Exited { reason: ExitReason },
        Replied { call: CallKey, reply: Result<Bytes, SmolStr> }, Altered { spec: Arc<ChildSpec> },
        State { attempt: u32, state: Result<Bytes, SmolStr>, queued: Vec<Queued> },
        StateTaken { result: Result<(), SmolStr> }, Refused { call: CallKey },
    }
    ExitReason { Normal, Shutdown, Error(SmolStr), Killed }
    Message {
        Keepalive, Swim(Bytes), Refused { member: Member }, Hub { hub: HubId, body: HubMessage },
        Relay { to: Member, hub: HubId, body: HubMessage }, Relayed { origin: Member, hub: HubId, body: HubMessage },
        RelayFailed { to: Member },
    }
    Phase { Joining, Ready, Leaving }
    HubMessage {
        Hello(Hello), Batch { epoch: u32, number: u64, batch: Arc<Batch> },
        BatchAck { epoch: u32, number: u64, told: (u32, u64) }, Resync { epoch: u32 },
        Pull { round: u32, root: u64, lives: u64 }, Same { round: u32, context: WireContext },
        Digests { round: u32, context: WireContext, buckets: Vec<u64> },
        PullRange { round: u32, from: u64, to: u64, context: WireContext },
        Listing { round: u32, from: u64, to: u64, context: WireContext, origins: Vec<Member>, dots: Vec<WireDot>,
            entries: Vec<WireEntry>, assigns: Vec<WireAssign> },
        Call { number: u64, id: ChildId, sequence: u64, reply: bool, payload: Bytes },
        CallReply { number: u64, reply: Result<Bytes, CallError> },
        Rumor { origin: Member, view: u64, told: Bytes, batch: Arc<Batch> },
        LeaseAsk { round: u64, ballot: u64, known: Known },
        LeaseGrant { round: u64, granted: bool, mark: u64, standing: Standing, known: Known },
        LeaseRelease { round: u64 }, Memory(WireMemory), Load(LoadSample), Bye,
        Handover { id: ChildId, source: u64, to: u64, attempt: u32, step: HandoverStep }, Reset(WireMemory),
    }
    HandoverStep {
        Offer { len: u64, checksum: u64, why: StateUse }, Chunk { offset: u64, bytes: Bytes },
        Ack { upto: u64, granted: u64 }, Taken(Result<(), SmolStr>), Commit, Abort,
    }
    StateUse { Handover, Merge { token: Token } }
    RowState { Starting, Running, Stopping, Standby, Kept }
    Snapshot { Not, Part, Last }
    Standing { Counted, Waiting, Waited }
    MemberState { Up, Suspect, Down, Left }
    Verdict { Held, Lost }
    Request {
        OpenHub(HubConfig), Start { hub: HubId, children: Vec<ChildSpec>, options: StartOptions },
        Stop { hub: HubId, ids: Vec<ChildId>, options: StopOptions },
        Call { hub: HubId, to: Target, payload: Bytes, timeout: Duration },
        Cast { hub: HubId, to: Target, payload: Bytes }, ResetClusterSize { hub: HubId, size: u32 },
        Restore { hub: HubId, part: Box<SavedPart> }, Steer { hub: HubId, act: Steer },
        Explain { hub: HubId, id: ChildId }, Plan { hub: HubId, change: Change },
        LeaveHub { hub: HubId, deadline: Duration }, Leave { deadline: Duration },
    }
    Target { Child(ChildId), Pid(ChildId, Pid) }
    OnFailure { Continue, Rollback }
    Reply {
        Opened(Result<(), ConfigError>), Start(Result<StartOutcome, StartError>), Stop(Result<StopOutcome, StopError>),
        Call(Result<Bytes, CallError>), Cast(Result<(), CallError>), Reset(Result<(), ResetError>), Left(u64),
        HubLeft(Result<u64, LeaveHubError>), Restored(Result<(), RestoreError>), Steered(Result<Steered, SteerError>),
        Explained(Result<Explanation, SteerError>), Planned(Result<Plan, SteerError>),
    }
    StartOutcome { Initiated, Done(StartResult) }
    StopOutcome { Initiated, Done(StopResult) }
    Status { Ok, Error }
    Restart { Permanent, Transient, Temporary }
    MetaValue { Text(SmolStr), Json(SmolStr) }
    Role { Active, Passive }
    Step { Send(Vec<u8>), Done { send: Option<Vec<u8>>, peer: Peer } }
}

variants! {
    Distribution { ConsistentHashing, Guided, CentralizedLoadBalancer(LoadBalancer), Custom(Arc<dyn Distribute>) }
    Redundancy { Singularity, Replication { factor: Factor, model: Model, signal: Signal }, Custom(Arc<dyn Replicate>) }
    Migration {
        ColdSwap { handover: bool, state_ttl: Duration, state_query_timeout: Duration },
        HotSwap { handover: bool, state_query_timeout: Duration, child_migration_timeout: Duration, retention:
            Duration }, Autonomous, Custom(Arc<dyn Migrate>),
    }
    Synchronization {
        PubSub { sync_interval: Duration }, Gossip { sync_interval: Duration, recipients: u32 },
        Custom(Arc<dyn Synchronize>),
    }
    Partition {
        Divergence, StaticQuorum { quorum_size: u32, startup_confirm: bool },
        DynamicQuorum { quorum_size: u32, threshold_time: Duration },
        MajorityQuorum { initial_cluster_size: u32, track_max_size: bool }, Custom(Arc<dyn Tolerate>),
    }
    HookEvent {
        PreNodeJoin { node: Member }, PostNodeJoin { node: Member }, PreNodeLeave { node: Member },
        PostNodeLeave { node: Member }, PreRedistribution { event: TopologyChange, nodes: Vec<NodeId> },
        PostRedistribution { event: TopologyChange, nodes: Vec<NodeId> }, PreChildrenStart { children: Vec<ChildId> },
        PostChildrenStart { children: Vec<StartedChild> }, ChildRegistered { id: ChildId, pid: Pid },
        ChildUnregistered { id: ChildId, pid: Pid }, ChildPidUpdated { id: ChildId, pid: Pid },
        PreChildrenRedistribution { event: Option<TopologyChange>, node: NodeId, children: Vec<ChildId> },
        ChildrenForwarded { node: NodeId, children: Vec<ChildId> },
        MigrationCompleted { node: NodeId, children: Vec<ChildId> },
        ChildSuperseded { id: ChildId, pid: Pid, winner: Option<Token> },
        ChildStartFailed { id: ChildId, reason: ChildFailure }, RestartIntensityReached { id: ChildId },
        HandoverDelivered { node: NodeId, children: Vec<ChildId> },
        MigrationDeferred { id: ChildId, node: NodeId, reason: SmolStr },
        MigrationFailed { id: ChildId, node: NodeId, reason: SmolStr },
        ChildRoleChanged { id: ChildId, pid: Pid, role: Role },
        ScoreboardUpdated { node: NodeId, scoreboard: Vec<(NodeId, u32)> }, CoordinatorShutdown { reason: SmolStr },
        ConfigMismatch { node: Member, fields: Vec<(SmolStr, SmolStr, SmolStr)> },
        QuorumLost { members: u32, needed: Option<u32> }, QuorumRegained { members: u32 },
        JoinerRefused { node: Member, names: u32 }, NameForgotten { by: NodeId },
    }
    HookKind {
        PreNodeJoin, PostNodeJoin, PreNodeLeave, PostNodeLeave, PreRedistribution, PostRedistribution,
        PreChildrenRedistribution, PreChildrenStart, ChildDataAlter, PostChildrenStart, ChildRegistered,
        ChildUnregistered, ChildPidUpdated, ChildrenForwarded, MigrationCompleted, MigrationDeferred, MigrationFailed,
        HandoverDelivered, ChildRoleChanged, ChildSuperseded, ChildStartFailed, RestartIntensityReached,
        ScoreboardUpdated, QuorumLost, QuorumRegained, JoinerRefused, NameForgotten, ConfigMismatch,
        CoordinatorShutdown,
    }
    IdError {
        Empty { what: &'static str, limit: usize }, TooLong { what: &'static str, limit: usize, len: usize },
        Control { what: &'static str, at: usize },
    }
    StartError {
        NoChildren, AlreadyStarted(Vec<ChildId>),
        TooLarge { id: ChildId, what: &'static str, len: usize, limit: usize }, MissingChildMapping(HubId),
        InvalidChildMapping(SmolStr), ChildMappingMismatch(ChildId),
        ChildReplicationMismatch { id: ChildId, nodes: usize, copies: usize }, UnknownHub(HubId), Locked(HubId),
        Joining(HubId), Leaving, Overloaded(usize), TimedOut,
    }
    StopError { NoChildren, UnknownHub(HubId), Locked(HubId), Joining(HubId), Leaving, Overloaded(usize), TimedOut }
    ResetError { UnknownHub(HubId), NoQuorum(HubId), OutOfRange(u32) }
    LeaveHubError { UnknownHub(HubId) }
    CallError {
        NotFound(ChildId), UnknownHub(HubId), Overloaded(ChildId), TooLarge { len: usize, limit: usize },
        Timeout(ChildId), Gone(ChildId), Failed(ChildId, SmolStr), Locked(HubId),
    }
    ChildFailure { AlreadyStarted, StartFailed(SmolStr), Timeout, Stopped, Superseded, NotFound, NodeDown }
    RestoreError { UnknownHub(HubId), OtherHub { hub: HubId, of: HubId }, OutOfOrder { begins: u64, expected: u64 } }
    Steer {
        Migrate { id: ChildId, to: NodeId, timeout: Duration }, Cordon, Uncordon, Drain { deadline: Duration }, Undrain,
        Weight(u32), Labels(Labels), Pause, Resume, Forget { node: NodeId },
    }
    Steered { Done, Migrated(Pid), Drained(u64) }
    SteerError {
        UnknownHub(HubId), NotFound(ChildId), NotAMember(NodeId), SameNode { id: ChildId, node: NodeId }, Draining,
        Joining(HubId), Leaving, NoTargetNodes, Locked(HubId), Timeout(ChildId), Unanswered(ChildId), TooHeavy(u32),
        BadLabels, Superseded(ChildId), StillHere(NodeId), UnknownName(NodeId), Overloaded(usize),
    }
    Rule {
        Ring { hash: u64 }, Mapping(Vec<NodeId>), Balancer(Vec<NodeId>), Assigned { nodes: Vec<NodeId>, by: NodeId },
        Unassigned, Other,
    }
    Obstacle {
        Locked, NoOwner, ViewIncomplete(Vec<NodeId>), Paused, Held, Occupied(NodeId), BackOff, Deferred, Queued,
        Starting(NodeId),
    }
    Change {
        Join { node: NodeId, weight: u32, labels: Vec<SmolStr> }, Leave(NodeId), Weight { node: NodeId, weight: u32 },
    }
    EncodeError { TooLarge, Unsupported(String) }
    DecodeError { TooLarge(usize), Version(u8), Truncated, Trailing(usize), Malformed(String) }
    FrameError { Empty, TooLarge { len: usize, limit: usize } }
    HandshakeError {
        Stranger, Version { ours: RangeInclusive<u16>, theirs: RangeInclusive<u16> },
        Cluster { node: NodeId, ours: SmolStr, theirs: SmolStr }, Limits { node: NodeId }, Cookie { node: NodeId },
        Certificate { node: NodeId }, Myself, SameName { node: NodeId, boot: Boot }, Reflected, Refused,
        Malformed(&'static str), Over,
    }
}
