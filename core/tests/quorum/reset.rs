//! How a restarted member handles an operator's reset of the cluster size, message by message.

use std::sync::Arc;
use std::time::Duration;

use process_hub_core::config::{HubConfig, Partition};
use process_hub_core::driver::{Effect, Effects, Packet, Request};
use process_hub_core::id::{Boot, HubId, Member, NodeId, RequestId};
use process_hub_core::internals::{
    Batch, Hello, HubInput, HubMessage, Known, Mark, Message, Snapshot, Standing, WireContext, WireLoss, WireMemory,
};
use process_hub_core::status::{Attributes, Phase};
use process_hub_core::{Hub, Time};

use crate::world::build::without_handover;
use crate::world::{World, hub_id, node};

fn member(name: &str) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(2) }
}

/// The hub of n1 after a restart. It has waited out any leases that its previous incarnation granted. n2 and n3 are up.
struct Restarted {
    hub: Hub,
    now: Time,
}

impl Restarted {
    fn new() -> Self {
        let mut config = HubConfig::new(HubId::new("h").unwrap());
        config.partition = Partition::StaticQuorum { quorum_size: 3, startup_confirm: true };

        let hub = Hub::new(config, member("n1"), false, Time::ZERO).unwrap();
        let mut restarted = Self { hub, now: Time::from_millis(1) };
        for name in ["n2", "n3"] {
            restarted.sent_after(HubInput::MemberUp(member(name)));
            let hello = restarted.hello(Phase::Joining, WireMemory::default());
            let asked = restarted.receive(name, hello);
            let pulls = asked.iter().filter_map(|body| match body {
                HubMessage::Pull { round, .. } => Some(*round),
                _ => None,
            });
            for round in pulls.collect::<Vec<_>>() {
                restarted.receive(name, HubMessage::Same { round, context: WireContext::default() });
            }
        }

        restarted.advance_time(20);
        restarted
    }

    /// The hello of a peer with the given phase and quorum state (`memory`).
    fn hello(&self, phase: Phase, memory: WireMemory) -> HubMessage {
        HubMessage::Hello(Box::new(Hello {
            config: self.hub.config().digest(),
            terms: Default::default(),
            phase,
            minted: Boot(2),
            position: None,
            told: (0, 0),
            answer: false,
            attributes: Attributes::default(),
            memory,
            known: None,
        }))
    }

    fn sent_after(&mut self, input: HubInput) -> Vec<HubMessage> {
        let mut effects = Effects::new();
        self.hub.step(self.now, input, &mut effects);

        let body = |effect| match effect {
            Effect::Send { message: Packet(Message::Hub { body, .. }), .. } => Some(body),
            _ => None,
        };
        effects.into_iter().filter_map(body).collect()
    }

    fn receive(&mut self, from: &str, body: HubMessage) -> Vec<HubMessage> {
        self.sent_after(HubInput::Message { from: member(from), body })
    }

    /// Lets n3 report a quorum state, with the names of both peers.
    fn learn(&mut self, known: Known) {
        let names = vec![node("n2"), node("n3")];
        self.receive("n3", HubMessage::Memory(WireMemory { known, names, losses: vec![] }));
    }

    /// Advances time and ticks the hub, which begins a lease round if one is due.
    fn advance_time(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
        self.sent_after(HubInput::Tick);
        self.sent_after(HubInput::Tick);
    }

    /// Lets n1 send a round of lease requests. Returns the `Standing` that it then reports to n2: whether it counts
    /// towards a quorum.
    fn reported_standing(&mut self) -> Standing {
        self.advance_time(2);
        let ask = HubMessage::LeaseAsk { round: 9, ballot: 0, known: Known::default() };
        let standing = self.receive("n2", ask).into_iter().find_map(|body| match body {
            HubMessage::LeaseGrant { standing, .. } => Some(standing),
            _ => None,
        });
        standing.unwrap()
    }
}

/// A peer reports how long ago a member was lost. The node must preserve that age, even if the loss happened before its
/// own clock started.
#[test]
fn loss_expires_on_time_after_restart() {
    let mut config = HubConfig::new(HubId::new("h").unwrap());
    config.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(30) };
    let hub = Hub::new(config, member("n1"), false, Time::ZERO).unwrap();
    let mut n1 = Restarted { hub, now: Time::from_millis(1_000) };
    n1.sent_after(HubInput::MemberUp(member("n2")));

    let lost = WireLoss { node: NodeId::new("n3").unwrap(), ago: 28_500_000 };
    let names = vec![lost.node.clone()];
    let hello = n1.hello(Phase::Ready, WireMemory { names, losses: vec![lost], ..WireMemory::default() });
    n1.receive("n2", hello);

    let sent = n1.sent_after(HubInput::MemberUp(member("n4")));
    let ago = sent.iter().find_map(|body| match body {
        HubMessage::Hello(hello) => hello.memory.losses.first().map(|loss| loss.ago),
        _ => None,
    });
    assert_eq!(ago, Some(28_500_000));

    n1.advance_time(2);
    let sent = n1.sent_after(HubInput::MemberUp(member("n5")));
    assert!(
        sent.iter()
            .any(|body| matches!(body, HubMessage::Hello(hello) if hello.memory.losses.is_empty()))
    );
}

/// The quorum state after an operator's first reset.
fn after_reset() -> Known {
    Known { epoch: 1, size: 4, lineage: 1, ballot: 0 }
}

#[test]
fn waited_node_counts_after_reset() {
    let mut n1 = Restarted::new();
    assert_eq!(n1.reported_standing(), Standing::Waited);
    n1.receive("n2", HubMessage::Reset(WireMemory { known: after_reset(), ..WireMemory::default() }));
    assert_eq!(n1.reported_standing(), Standing::Counted);
}

#[test]
fn reset_counts_although_epoch_is_known() {
    let mut n1 = Restarted::new();
    n1.learn(after_reset());
    assert_eq!(n1.reported_standing(), Standing::Waited, "n1 may have known this epoch before its restart");
    n1.receive("n2", HubMessage::Reset(WireMemory { known: after_reset(), ..WireMemory::default() }));
    assert_eq!(n1.reported_standing(), Standing::Counted);
}

#[test]
fn reset_is_repeated_to_the_incarnations_that_it_was_for() {
    let mut n1 = Restarted::new();
    let request = Request::ResetClusterSize { hub: hub_id(), size: 4 };
    n1.sent_after(HubInput::Request { id: RequestId(1), request });
    n1.sent_after(HubInput::MemberUp(member("n4")));

    let hello = n1.hello(Phase::Joining, WireMemory::default());
    n1.receive("n4", hello);
    for (asker, is_repeated) in [("n2", true), ("n4", false)] {
        let sent = n1.receive(asker, HubMessage::LeaseAsk { round: 1, ballot: 0, known: after_reset() });
        assert_eq!(sent.iter().any(|body| matches!(body, HubMessage::Reset(_))), is_repeated, "{asker}");
    }
}

#[test]
fn names_of_another_epoch_are_no_reset() {
    let mut n1 = Restarted::new();
    let names = vec![member("n2").node];
    n1.receive("n2", HubMessage::Memory(WireMemory { known: after_reset(), names, losses: vec![] }));
    assert_eq!(n1.reported_standing(), Standing::Waited, "n1 may have known this epoch before its restart");
}

#[test]
fn superseded_reset_is_ignored() {
    let mut n1 = Restarted::new();
    n1.learn(Known { epoch: 2, ..after_reset() });
    n1.receive("n2", HubMessage::Reset(WireMemory { known: after_reset(), ..WireMemory::default() }));
    assert_eq!(n1.reported_standing(), Standing::Waited);
}

/// A node ignores reports that unknown nodes were lost, so that a hostile member cannot exhaust its memory with them.
#[test]
fn only_names_that_were_members_can_be_lost() {
    let mut config = HubConfig::new(HubId::new("h").unwrap());
    config.partition = Partition::DynamicQuorum { quorum_size: 80, threshold_time: Duration::from_secs(30) };
    let hub = Hub::new(config, member("n1"), false, Time::ZERO).unwrap();
    let mut n1 = Restarted { hub, now: Time::from_millis(1_000) };
    n1.sent_after(HubInput::MemberUp(member("n2")));

    let hello = n1.hello(Phase::Ready, WireMemory::default());
    n1.receive("n2", hello);

    let losses = (0..100)
        .map(|at| WireLoss { node: NodeId::new(format!("x{at}")).unwrap(), ago: 0 })
        .collect();
    n1.receive("n2", HubMessage::Memory(WireMemory { losses, ..WireMemory::default() }));

    let sent = n1.sent_after(HubInput::MemberUp(member("n4")));
    assert!(
        sent.iter()
            .any(|body| matches!(body, HubMessage::Hello(hello) if hello.memory.losses.is_empty()))
    );
}

/// A hostile member must not be able to make the ballot, the counter in lease requests, wrap around.
#[test]
fn ballot_never_wraps_around() {
    let mut config = HubConfig::new(HubId::new("h").unwrap());
    config.partition = Partition::StaticQuorum { quorum_size: 2, startup_confirm: true };
    config.first_start = true;

    let hub = Hub::new(config, member("n1"), false, Time::ZERO).unwrap();
    let mut n1 = Restarted { hub, now: Time::from_millis(1) };
    n1.sent_after(HubInput::MemberUp(member("n2")));

    let hello = n1.hello(Phase::Ready, WireMemory::default());
    let asked = n1.receive("n2", hello);
    for body in asked {
        if let HubMessage::Pull { round, .. } = body {
            n1.receive("n2", HubMessage::Same { round, context: WireContext::default() });
        }
    }

    let installed = Some(Mark { view: n1.hub.view_hash(), roster: 0, number: 100, ballot: u64::MAX });
    let batch = Batch {
        installed,
        snapshot: Snapshot::Last,
        phase: Some(Phase::Ready),
        ..Batch::default()
    };

    let sent = n1.receive("n2", HubMessage::Batch { epoch: 1, number: 0, batch: Arc::new(batch) });
    let ballots = sent.iter().filter_map(|body| match body {
        HubMessage::LeaseAsk { ballot, .. } => Some(*ballot),
        _ => None,
    });
    assert!(ballots.max().is_some_and(|ballot| ballot > 1 << 20));
}

/// The names of the quorum's members are sent once, outside the ordered stream of batches. So they must be sent again
/// after a link breaks.
#[test]
fn names_are_resent_after_reconnect() {
    let mut n1 = Restarted::new();
    let sent = n1.sent_after(HubInput::Reachable(member("n2")));
    assert!(sent.iter().any(|body| matches!(body, HubMessage::Memory(_))), "{sent:?}");
}

/// A node that was never admitted does not raise the quorum's size, so the leases that it grants must not count either.
#[test]
fn unadmitted_node_sustains_no_lease() {
    let partition = Partition::MajorityQuorum { initial_cluster_size: 3, track_max_size: true };
    let config = HubConfig { partition, first_start: true, ..without_handover() };
    let mut world = World::with(&["n1", "n2", "n3"], config);
    world.start_ok("n1", 30);

    // n4 is asked to leave before it has received the declared children.
    world.loses =
        Some(|_, to, body| to.as_str() == "n4" && matches!(body, HubMessage::Same { .. } | HubMessage::Digests { .. }));
    world.join("n4", 1, false);
    world.run_for(1_000);
    world.input("n4", HubInput::Leave);
    world.run_for(1_000);
    assert!(world.count("n1") > 0 && world.count("n4") == 0);

    // Cut n1 and n4 off from n2 and n3, without any node noticing.
    for (one, other) in [("n1", "n2"), ("n1", "n3"), ("n4", "n2"), ("n4", "n3")] {
        world.cut.insert((node(one), node(other)));
        world.cut.insert((node(other), node(one)));
    }
    world.run_for(10_000);
    assert_eq!(world.count("n1"), 0);
}
