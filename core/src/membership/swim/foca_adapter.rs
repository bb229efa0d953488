//! A wrapper around foca, the SWIM library: its configuration, and an outbox for its output.

use alloc::vec::Vec;
use core::fmt;
use core::num::{NonZeroU8, NonZeroUsize};
use core::time::Duration;

use bytes::Bytes;
use foca::{Config, Foca, NoCustomBroadcast, Notification, PeriodicParams, State, Timer};
use rand::SeedableRng;
use rand_chacha::ChaCha8Rng;

use super::datagram::{Codec, MAX_DATAGRAM_LEN};
use super::identity::Id;
use crate::config::MembershipConfig;
use crate::id::NodeId;

/// How many members foca asks to probe a member that has not answered a direct probe.
const INDIRECT_PROBES: usize = 3;

/// How often foca sends each update before it drops the update.
const MAX_TRANSMISSIONS: u8 = 10;

/// How many members receive each round of periodic gossip.
const GOSSIP_FANOUT: usize = 3;

const GOSSIP_ROUNDS_PER_PROBE: u32 = 3;

/// The interval of periodic announcements, in suspicion timeouts.
const SUSPICIONS_PER_ANNOUNCEMENT: u32 = 5;

/// A membership change that foca reports.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Event {
    MemberUp(Id),
    MemberDown(Id),
    Renamed(Id, Id),
    /// This node was declared down, and has rejoined with a new generation.
    Rejoined,
}

/// Foca's pending output. The three lists keep their capacity between calls.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) sends: Vec<(Id, Bytes)>,
    pub(super) timers: Vec<(Duration, Timer<Id>)>,
    pub(super) events: Vec<Event>,
}

impl Outbox {
    pub(super) fn is_empty(&self) -> bool {
        self.sends.is_empty() && self.timers.is_empty() && self.events.is_empty()
    }
}

impl foca::Runtime<Id> for Outbox {
    fn notify(&mut self, notification: Notification<'_, Id>) {
        self.events.push(match notification {
            Notification::MemberUp(id) => Event::MemberUp(id.clone()),
            Notification::MemberDown(id) => Event::MemberDown(id.clone()),
            Notification::Rename(old, new) => Event::Renamed(old.clone(), new.clone()),
            Notification::Rejoin(_) => Event::Rejoined,
            // Joining or being alone needs no action: dials and keep-alives continue in any case.
            Notification::Active | Notification::Idle | Notification::Defunct => return,
        });
    }

    fn send_to(&mut self, to: Id, data: &[u8]) {
        self.sends.push((to, Bytes::copy_from_slice(data)));
    }

    fn submit_after(&mut self, event: Timer<Id>, after: Duration) {
        self.timers.push((after, event));
    }
}

/// The protocol's state. Every call may fill [`Swim::outbox`].
pub(super) struct Swim {
    foca: Foca<Id, Codec, ChaCha8Rng, NoCustomBroadcast>,
    pub(super) outbox: Outbox,
    /// The number of errors that foca has returned. Foca stays usable after an error.
    error_count: u64,
}

impl fmt::Debug for Swim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Swim")
            .field("id", self.foca.identity())
            .field("members", &self.foca.iter_membership_state().collect::<Vec<_>>())
            .field("errors", &self.error_count)
            .finish_non_exhaustive()
    }
}

fn non_zero(number: usize) -> NonZeroUsize {
    NonZeroUsize::new(number).unwrap_or(NonZeroUsize::MIN)
}

fn foca_config(config: &MembershipConfig) -> Config {
    Config {
        probe_period: config.probe_period,
        probe_rtt: config.probe_rtt,
        num_indirect_probes: non_zero(INDIRECT_PROBES),
        max_transmissions: NonZeroU8::new(MAX_TRANSMISSIONS).unwrap_or(NonZeroU8::MIN),
        suspect_to_down_after: config.suspicion,
        // Down members never expire: `learn_name` evicts them when the table of names is full.
        remove_down_after: None,
        max_packet_size: non_zero(MAX_DATAGRAM_LEN),
        notify_down_members: true,
        periodic_announce: Some(PeriodicParams {
            frequency: config.suspicion * SUSPICIONS_PER_ANNOUNCEMENT,
            num_members: non_zero(1),
        }),
        // `FailureDetector` dials down members itself, and `beat` announces this node to those with an open link.
        periodic_announce_to_down_members: None,
        periodic_gossip: Some(PeriodicParams {
            frequency: config.probe_period / GOSSIP_ROUNDS_PER_PROBE,
            num_members: non_zero(GOSSIP_FANOUT),
        }),
    }
}

impl Swim {
    pub(super) fn new(id: Id, config: &MembershipConfig, seed: u64) -> Self {
        let foca = Foca::new(id, foca_config(config), ChaCha8Rng::seed_from_u64(seed), Codec);
        Self { foca, outbox: Outbox::default(), error_count: 0 }
    }

    pub(super) fn id(&self) -> &Id {
        self.foca.identity()
    }

    pub(super) fn receive(&mut self, bytes: &[u8]) {
        let result = self.foca.handle_data(bytes, &mut self.outbox);
        self.count_error(result);
    }

    pub(super) fn fire_timer(&mut self, timer: Timer<Id>) {
        let result = self.foca.handle_timer(timer, &mut self.outbox);
        self.count_error(result);
    }

    pub(super) fn announce(&mut self, to: Id) {
        let result = self.foca.announce(to, &mut self.outbox);
        self.count_error(result);
    }

    /// Applies `state` to `id`, and gossips it if it is new.
    pub(super) fn apply(&mut self, id: Id, incarnation: u16, state: State) {
        let update = foca::Member::new(id, incarnation, state);
        let result = self.foca.apply_many(core::iter::once(update), true, &mut self.outbox);
        self.count_error(result);
    }

    pub(super) fn gossip(&mut self) {
        let result = self.foca.gossip(&mut self.outbox);
        self.count_error(result);
    }

    /// Changes this node's identity to `id`.
    pub(super) fn change_identity(&mut self, id: Id) {
        let result = self.foca.change_identity(id, &mut self.outbox);
        self.count_error(result);
    }

    /// Foca's record of `node`, if it is alive or suspect.
    pub(super) fn active_member(&self, node: &NodeId) -> Option<&foca::Member<Id>> {
        self.foca.iter_members().find(|member| member.id().node == *node)
    }

    pub(super) fn suspects(&self) -> impl Iterator<Item = &NodeId> {
        self.foca
            .iter_members()
            .filter(|member| member.state() == State::Suspect)
            .map(|member| &member.id().node)
    }

    /// Removes foca's record of a node that is down.
    pub(super) fn forget(&mut self, node: &NodeId) {
        let known = self.foca.iter_membership_state().find(|member| member.id().node == *node);
        if let Some(id) = known.map(|member| member.id().clone()) {
            self.fire_timer(Timer::RemoveDown(id));
        }
    }

    fn count_error(&mut self, result: Result<(), foca::Error>) {
        self.error_count += u64::from(result.is_err());
    }
}
