//! External actions on a simulated cluster (faults and requests), and their execution.

use std::time::Duration;

use process_hub_core::driver::Request;
use process_hub_core::hashing::stable_hash;
use process_hub_core::id::ChildId;
use process_hub_core::request::{ChildMapping, OnFailure, StartOptions, StopOptions, Target};
use process_hub_core::spec::{ChildSpec, Metadata, Restart};
use process_hub_core::steering::{Change, Steer};
use serde::{Deserialize, Serialize};

use super::World;
use super::heal::heal;
use super::observe::MAX_EFFECT_DELAY;
use crate::base::names::{child_id, counter_kind, node_name};
use crate::base::{HostId, host_name};
use crate::oracles::ledger;
use crate::oracles::seen::Seen;

/// The name of the counter for cuts that are made after the faults and never heal.
pub(crate) const PERMANENT_CUT_COUNTER: &str = "parted_for_good";

/// The labels that operators can give a node.
const LABELS: [&str; 2] = ["fast", "near"];

/// An action and its time. Durations are in microseconds, hosts are written as `n1`, children as `c0`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Decision {
    /// The time of the action, in simulated microseconds.
    pub at: u64,
    /// Decisions with the same number belong to one fault. The shrinker first tries to remove them together.
    pub fault: u32,
    /// The action.
    #[serde(flatten)]
    pub act: Act,
}

/// A fault, or a request by a caller or an operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "act", rename_all = "snake_case")]
#[expect(missing_docs, reason = "the names of the fields say it all, and one variant a line is easier to read")]
pub enum Act {
    /// A host starts its node's process. If `lower`, the boot number, which normally grows with each start, is below
    /// the previous one.
    Boot {
        #[serde(with = "host_name")]
        host: HostId,
        lower: bool,
    },
    /// A host's process ends at once. Its sockets close, unless `silent` is set, as when the machine loses power.
    Crash {
        #[serde(with = "host_name")]
        host: HostId,
        silent: bool,
    },
    /// A host crashes and restarts at once with different hub settings.
    Skew {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// A host crashes and restarts at once with child types that cannot read some children's arguments.
    Retype {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// A host switches to another wire encoding; `encoding` is the offset from the initial version. The host restarts
    /// if its encoding changes or if it is down.
    Upgrade {
        #[serde(with = "host_name")]
        host: HostId,
        encoding: i8,
    },
    /// An operator restarts hosts in order, each as soon as the previous one is ready. If `setting` is given, they come
    /// back with that per-node setting changed.
    RollOut {
        #[serde(with = "host_name::list")]
        order: Vec<HostId>,
        deadline: u64,
        setting: Option<u8>,
    },
    /// Configures a host with this value of a setting from its next start on.
    Wish {
        #[serde(with = "host_name")]
        host: HostId,
        field: String,
        value: String,
    },
    /// An operator changes a shared setting for the whole cluster, through `host`.
    Set {
        #[serde(with = "host_name")]
        host: HostId,
        field: String,
        value: String,
    },
    /// All processes end. Later incarnations use different hub settings.
    Reconfigure,
    /// A host saves its declared children to disk.
    Save {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// Kills a host that is leaving.
    KillLeaver {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// A host handles nothing for a while.
    Pause {
        #[serde(with = "host_name")]
        host: HostId,
        span: u64,
    },
    /// Cuts one direction between two hosts: its frames are held back. Cuts are counted and may overlap.
    Cut {
        #[serde(with = "host_name")]
        from: HostId,
        #[serde(with = "host_name")]
        to: HostId,
    },
    /// Ends one [`Act::Cut`] of this direction.
    Uncut {
        #[serde(with = "host_name")]
        from: HostId,
        #[serde(with = "host_name")]
        to: HostId,
    },
    /// Multiplies the delay of one direction by `factor`.
    SlowLink {
        #[serde(with = "host_name")]
        from: HostId,
        #[serde(with = "host_name")]
        to: HostId,
        factor: u64,
    },
    /// A host takes `service` microseconds to handle each input.
    SlowNode {
        #[serde(with = "host_name")]
        host: HostId,
        service: u64,
    },
    /// A host's disk completes no write of the state file for a while.
    StallDisk {
        #[serde(with = "host_name")]
        host: HostId,
        span: u64,
    },
    /// The instances that run on a host ask to defer their moves for up to `limit`. Zero lets them move.
    DeferMoves {
        #[serde(with = "host_name")]
        host: HostId,
        limit: u64,
    },
    /// The connection between two hosts breaks.
    Disconnect {
        #[serde(with = "host_name")]
        from: HostId,
        #[serde(with = "host_name")]
        to: HostId,
    },
    /// The send queue from one host to another is full for a while.
    Congest {
        #[serde(with = "host_name")]
        from: HostId,
        #[serde(with = "host_name")]
        to: HostId,
        span: u64,
    },
    /// A node leaves the cluster, or only the hub.
    Leave {
        #[serde(with = "host_name")]
        host: HostId,
        deadline: u64,
        hub_only: bool,
    },
    /// A node leaves the cluster as soon as the quorum can do without it, as on SIGTERM. If that does not happen in
    /// time, the node stays. If it `guards`, the node also stays for children that no other node would take.
    TryLeave {
        #[serde(with = "host_name")]
        host: HostId,
        deadline: u64,
        #[serde(default)]
        hub_only: bool,
        #[serde(default)]
        guards: bool,
    },
    /// A host's look-ups of names fail for a while.
    LoseNameServer {
        #[serde(with = "host_name")]
        host: HostId,
        span: u64,
    },
    /// No fault and no request comes until each part of the cluster is at rest. Later acts wait.
    Quiet,
    /// All faults end. The `core` hosts are up and connected from now on; the others are dead or cut off permanently.
    Heal {
        #[serde(with = "host_name::list")]
        core: Vec<HostId>,
        #[serde(with = "host_name::list")]
        crashed: Vec<HostId>,
        #[serde(with = "host_name::list")]
        silenced: Vec<HostId>,
    },
    /// An operator resets the cluster size.
    ResetSize {
        #[serde(with = "host_name")]
        host: HostId,
        size: u32,
    },
    /// An operator asks a host to forget a node.
    Forget {
        #[serde(with = "host_name")]
        host: HostId,
        #[serde(with = "host_name")]
        gone: HostId,
    },
    /// An operator copies a host's data directory.
    BackUp {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// A host crashes and restarts at once from the copy of its data directory, if it has one.
    RestoreBackup {
        #[serde(with = "host_name")]
        host: HostId,
    },
    /// A caller starts children.
    Start {
        #[serde(with = "host_name")]
        host: HostId,
        children: Vec<Declared>,
        wait: bool,
        timeout: u64,
        check_existing: bool,
        rollback: bool,
        /// How many nodes the caller maps each child to; 0 for no mapping.
        mapped: usize,
    },
    /// A caller waits for a child to run, and starts it if it is not declared.
    GetOrStart {
        #[serde(with = "host_name")]
        host: HostId,
        /// The child to start. Its `version` only has to differ from those of other get-or-start requests.
        declared: Declared,
        other_kind: bool,
        timeout: u64,
    },
    /// The caller cancels the latest unanswered get-or-start request for a child.
    Cancel {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
    },
    /// A caller stops children.
    Stop {
        #[serde(with = "host_name")]
        host: HostId,
        children: Vec<usize>,
        wait: bool,
        timeout: u64,
    },
    /// A caller sends a message to a child and waits for the answer.
    Call {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
        operation: u64,
        timeout: u64,
    },
    /// A caller sends a message to a child.
    Cast {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
        operation: u64,
    },
    /// A caller sets a key of a child's metadata to a value that is never reused, or removes the key.
    Metadata {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
        key: String,
        value: Option<u64>,
        timeout: u64,
    },
    /// An operator moves a child to a node.
    Migrate {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
        #[serde(with = "host_name")]
        to: HostId,
        timeout: u64,
    },
    /// An operator drains a node.
    Drain {
        #[serde(with = "host_name")]
        host: HostId,
        deadline: u64,
    },
    /// An operator changes a node's weight.
    Weight {
        #[serde(with = "host_name")]
        host: HostId,
        weight: u32,
    },
    /// An operator sets a node's labels to the first `labels` entries of `LABELS`.
    Labels {
        #[serde(with = "host_name")]
        host: HostId,
        labels: usize,
    },
    /// An operator issues a command that has no arguments.
    Operate {
        #[serde(with = "host_name")]
        host: HostId,
        what: Operation,
    },
    /// An operator asks for an explanation of a child's placement.
    Explain {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
    },
    /// An operator asks which children would move if a node left.
    Plan {
        #[serde(with = "host_name")]
        host: HostId,
        #[serde(with = "host_name")]
        leaves: HostId,
    },
    /// A caller sends many messages to a child.
    Burst {
        #[serde(with = "host_name")]
        host: HostId,
        child: usize,
        burst: super::mail::Burst,
    },
}

/// An operator's command without arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Stops placing new children on the node.
    Cordon,
    /// Undoes a cordon.
    Uncordon,
    /// Undoes a drain.
    Undrain,
    /// Pauses rebalancing: copies stay where they are.
    Pause,
    /// Resumes rebalancing.
    Resume,
}

/// A child in a start request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Declared {
    /// The child's number: 0 is `c0`.
    pub child: usize,
    /// A number that identifies this start of the child. Never reused.
    pub version: u64,
    /// The child's restart rule.
    pub restart: Restarts,
    /// Whether the child's spec has metadata.
    pub tagged: bool,
}

/// When a child is restarted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Restarts {
    /// Always.
    Permanent,
    /// When it fails.
    Transient,
    /// Never.
    Temporary,
}

impl Declared {
    pub(crate) fn spec(self) -> ChildSpec {
        let restart = match self.restart {
            Restarts::Permanent => Restart::Permanent,
            Restarts::Transient => Restart::Transient,
            Restarts::Temporary => Restart::Temporary,
        };
        let spec = ChildSpec::new(child_id(self.child), counter_kind(), ledger::args_with_version(self.version))
            .restart(restart);
        if self.tagged {
            spec.metadata(Metadata::new().with("tag", "some"))
        } else {
            spec
        }
    }
}

fn payload(operation: u64) -> bytes::Bytes {
    bytes::Bytes::copy_from_slice(&operation.to_le_bytes())
}

/// The nodes that callers map each child to. All callers use the same nodes for a child. Otherwise two concurrent
/// starts would place it twice, which no strategy can resolve before the nodes learn of each other's start.
fn mapping(world: &World, children: &[Declared], copies: usize) -> Option<ChildMapping> {
    let nodes = world.config.nodes.len();
    let place = |id: &ChildId| usize::try_from(stable_hash(id.as_str().as_bytes()) >> 32).unwrap_or(0);
    let mapped = |id: &ChildId| (0..copies).map(|copy| node_name((place(id) + copy) % nodes)).collect();
    let ids = children.iter().map(|declared| child_id(declared.child));
    (copies > 0).then(|| ids.map(|id| (id.clone(), mapped(&id))).collect())
}

impl Act {
    /// Applies the action to `world`.
    pub(crate) fn carry_out(&self, world: &mut World) {
        // The world takes note of crashes and leaves itself, since scripts cause them directly.
        if !matches!(self, Act::Crash { .. } | Act::Leave { .. } | Act::TryLeave { .. }) {
            world.note_act(self);
        }
        if matches!(self, Act::Pause { .. } | Act::SlowNode { .. }) {
            world.note_stall();
        }

        match self {
            Act::SlowLink { .. } | Act::SlowNode { .. } => world.note_trouble(u64::MAX),
            Act::Disconnect { .. } | Act::Congest { .. } => world.note_trouble(MAX_EFFECT_DELAY),
            Act::StallDisk { span, .. } => world.note_trouble(span.saturating_add(MAX_EFFECT_DELAY)),
            _ => {}
        }

        match *self {
            Act::Boot { host, lower } => boot(world, host, lower),
            Act::Crash { host, silent } => world.crash(host, silent),
            Act::Skew { host } => {
                world.count("other_settings");
                world.crash(host, false);
                world.boot_with(host, false, true);
            }
            Act::Retype { host } => world.retype(host),
            Act::Upgrade { host, encoding } => {
                if encoding != world.common_encoding() {
                    world.count("other_encoding");
                }
                world.set_encoding(host, encoding);
                world.boot(host, false);
            }
            Act::RollOut { ref order, deadline, setting } => world.roll_out(order, deadline, setting),
            Act::Wish { host, ref field, ref value } => world.set_startup_flag(host, field, value),
            Act::Set { host, ref field, ref value } => world.set_shared_setting(host, field, value),
            Act::Reconfigure => world.reconfigure(),
            Act::Save { host } => world.save(host),
            Act::KillLeaver { host } => {
                if world.hosts[host]
                    .process
                    .as_ref()
                    .is_some_and(|process| process.leaving.is_some())
                {
                    world.count("leave_killed_midway");
                    world.crash(host, false);
                }
            }
            Act::Pause { host, span } => world.pause(host, world.now + span),
            // After the faults have ended, ignore a cut unless a third node remains to relay between the two hosts.
            Act::Cut { .. } if world.healed && world.observer.truth.survivors.len() < 3 => {}
            Act::Cut { from, to } => {
                if world.healed {
                    world.count(PERMANENT_CUT_COUNTER);
                }
                world.cut(from, to);
            }
            Act::Uncut { from, to } => world.uncut(from, to),
            Act::SlowLink { from, to, factor } => {
                world.net.set_slow(from, to, factor);
                world.notify_oracles(&Seen::Disturbed { host: from });
                world.notify_oracles(&Seen::Disturbed { host: to });
            }
            Act::SlowNode { host, service } => {
                world.hosts[host].service_time = service;
                world.notify_oracles(&Seen::Disturbed { host });
            }
            Act::Disconnect { from, to } => {
                if world.disconnect(from, to) {
                    world.count("disconnect");
                }
            }
            Act::StallDisk { host, span } => world.hosts[host].disk.stall(world.now, span),
            Act::DeferMoves { host, limit } => world.defer_moves(host, Duration::from_micros(limit)),
            Act::Congest { from, to, span } => world.congest(from, to, span),
            Act::Heal { core: ref survivors, ref crashed, ref silenced } => heal(world, survivors, crashed, silenced),
            Act::LoseNameServer { host, span } => world.lose_name_server(host, span),
            Act::Forget { host, gone } => world.forget(host, gone),
            Act::ResetSize { host, size } => world.reset_size(host, size),
            Act::BackUp { host } => world.back_up(host),
            Act::RestoreBackup { host } => world.restore_backup(host),
            Act::Cancel { host, child } => world.cancel_get_or_start(host, &child_id(child)),
            Act::Burst { host, child, burst } => world.send_burst(host, child, burst),
            Act::Drain { host, .. } | Act::Operate { host, what: Operation::Undrain } => {
                world.prepare_leave(host, matches!(self, Act::Drain { .. }));
                self.send_request(world);
            }
            _ => self.send_request(world),
        }
    }

    /// Sends this action's request to its node, if that node is up.
    fn send_request(&self, world: &mut World) {
        let Some((host, request)) = self.request(world) else { return };
        if !world.is_up(host) {
            return;
        }

        world.count(match &request {
            Request::Start { .. } => "request_start",
            Request::GetOrStart { .. } => "request_get_or_start",
            Request::Stop { .. } => "request_stop",
            Request::Call { .. } => "request_call",
            Request::ChangeMetadata { .. } => "request_metadata",
            Request::Steer { .. } => "request_steer",
            Request::Leave { .. } | Request::LeaveHub { .. } | Request::TryLeave { .. } => "leave",
            _ => "request_other",
        });

        if let Request::GetOrStart { spec, .. } = &request {
            world.count_race(host, &spec.id);
        }
        world.request(host, request);
    }

    pub(crate) fn request(&self, world: &World) -> Option<(HostId, Request)> {
        let hub = world.hub_id().clone();
        let span = Duration::from_micros;
        let steer = |host, act| Some((host, Request::Steer { hub: hub.clone(), act }));
        Some(match *self {
            Act::Leave { host, deadline, hub_only: true } => {
                (host, Request::LeaveHub { hub, deadline: span(deadline) })
            }
            Act::Leave { host, deadline, hub_only: false } => (host, Request::Leave { deadline: span(deadline) }),
            Act::TryLeave { host, deadline, hub_only, guards } => (
                host,
                Request::TryLeave {
                    hub: hub_only.then_some(hub),
                    deadline: span(deadline),
                    guards_last_copies: guards,
                },
            ),
            Act::Start { host, ref children, wait, timeout, check_existing, rollback, mapped } => {
                let on_failure = if rollback { OnFailure::Rollback } else { OnFailure::Continue };
                let child_mapping = mapping(world, children, mapped);
                let children = children.iter().map(|declared| declared.spec()).collect();
                let options = StartOptions { wait, timeout: span(timeout), check_existing, on_failure, child_mapping };
                (host, Request::Start { hub, children, options })
            }
            Act::GetOrStart { host, declared, other_kind, timeout } => {
                let mut spec = declared.spec();
                spec.args = ledger::get_or_start_args(declared.version).into();
                if other_kind {
                    spec.kind = crate::base::names::other_kind();
                }
                (host, Request::GetOrStart { hub, spec, timeout: span(timeout) })
            }
            Act::Stop { host, ref children, wait, timeout } => {
                let ids = children.iter().copied().map(child_id).collect();
                (host, Request::Stop { hub, ids, options: StopOptions { wait, timeout: span(timeout) } })
            }
            Act::Call { host, child, operation, timeout } => {
                let to = Target::Child(child_id(child));
                let payload = payload(operation);
                (host, Request::Call { hub, to, payload, timeout: span(timeout) })
            }
            Act::Cast { host, child, operation } => {
                (host, Request::Cast { hub, to: Target::Child(child_id(child)), payload: payload(operation) })
            }
            Act::Metadata { host, child, ref key, value, timeout } => {
                (host, world.change_of(child, key, value, timeout))
            }
            Act::Migrate { host, child, to, timeout } => {
                let id = child_id(child);
                let to = node_name(to);
                let timeout = span(timeout);
                return steer(host, Steer::Migrate { id, to, timeout });
            }
            Act::Drain { host, deadline } => return steer(host, Steer::Drain { deadline: span(deadline) }),
            Act::Weight { host, weight } => return steer(host, Steer::Weight(weight)),
            Act::Labels { host, labels } => {
                return steer(host, Steer::Labels(LABELS.iter().take(labels).collect()));
            }
            Act::Operate { host, what: command } => return steer(host, command.steer()),
            Act::Explain { host, child } => (host, Request::Explain { hub, id: child_id(child) }),
            Act::Plan { host, leaves } => (host, Request::Plan { hub, change: Change::Leave(node_name(leaves)) }),
            _ => return None,
        })
    }
}

impl Operation {
    fn steer(self) -> Steer {
        match self {
            Operation::Cordon => Steer::Cordon,
            Operation::Uncordon => Steer::Uncordon,
            Operation::Undrain => Steer::Undrain,
            Operation::Pause => Steer::Pause,
            Operation::Resume => Steer::Resume,
        }
    }
}

fn boot(world: &mut World, host: HostId, lower: bool) {
    if world.is_up(host) {
        return;
    }

    let again = world.hosts[host].incarnation > 0;
    if again {
        world.count("restart");
    }

    if again && lower {
        world.count("restart_with_lower_boot");
    }
    world.boot(host, lower);
}
