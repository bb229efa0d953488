//! Stale messages and the end of continuity, on node `a` of three. The tests of the parts get their [`Site`] here.

#![allow(clippy::unwrap_used, reason = "tests")]

use alloc::collections::VecDeque;
use alloc::sync::Arc;
use core::time::Duration;

use super::*;
use crate::driver::{Effect, Effects, Packet, Request};
use crate::id::{Boot, HubId, RequestId};
use crate::membership::Update;
use crate::membership::view::ChildSummary;
use crate::registry::{Dot, ME, Row};
use crate::spec::ChildSpec;
use crate::step::Step;
use crate::wire::protocol::{Batch, HubMessage, Known, Message, RowState, Snapshot, Standing};

const NAMES: [&str; 3] = ["a", "b", "c"];
const MAJORITY: (&str, &str) = ("partition", "majority:3");

fn member(name: &str) -> Member {
    Member { node: NodeId::new(name).unwrap(), boot: Boot(1) }
}

/// Three hubs with disks, which have met.
fn meet(settings: &[(&str, &str)], arrives: fn(&HubMessage) -> bool) -> [Hub; 3] {
    let mut config = HubConfig { first_start: true, ..HubConfig::new(HubId::new("h").unwrap()) };
    for (field, value) in settings {
        config.set(field, value).unwrap();
    }

    let mut hubs =
        NAMES.map(|name| Hub::with_disk(config.clone(), member(name), None, name == "a", Time::ZERO).unwrap());
    let ups = (0..3).flat_map(|at| NAMES.map(|other| (at, HubInput::MemberUp(member(other)))));
    run(&mut hubs, ups.collect(), 0..=900, arrives);
    hubs
}

/// Hands each input to its hub, and goes on with their messages and writes during these milliseconds.
fn run(
    hubs: &mut [Hub; 3],
    mut inputs: VecDeque<(usize, HubInput)>,
    millis: core::ops::RangeInclusive<u64>,
    arrives: fn(&HubMessage) -> bool,
) {
    for now in millis.step_by(20).map(Time::from_millis) {
        inputs.extend((0..3).map(|at| (at, HubInput::Tick)));
        while let Some((at, input)) = inputs.pop_front() {
            let mut effects = Effects::new();
            hubs[at].step(now, input, &mut effects);
            inputs.extend(effects.into_iter().filter_map(|effect| match effect {
                Effect::Persist { number, .. } => Some((at, HubInput::Persisted(number))),
                Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. } if arrives(&body) => {
                    let to = NAMES.iter().position(|name| *name == to.node.as_str())?;
                    Some((to, HubInput::Message { from: member(NAMES[at]), body }))
                }
                _ => None,
            }));
        }
    }
}

fn settled(settings: &[(&str, &str)]) -> Hub {
    let [a, ..] = meet(settings, |_| true);
    assert!(a.is_settled() && a.site.view.members().len() == 3);
    a
}

impl Site {
    /// The time at which [`Site::settled`] has its lease.
    pub(crate) const NOW: Time = Time::from_millis(900);

    /// Node `a`, in a complete view with `b` and `c`.
    pub(crate) fn settled(settings: &[(&str, &str)]) -> Self {
        settled(settings).site
    }

    /// The next incarnation of this node, with the promises from its disk.
    pub(crate) fn restarted(mut self) -> Self {
        let effects = self.change(|membership, update| membership.set_pause(update, true));
        let saved = effects.into_iter().filter_map(|effect| match effect {
            Effect::Persist { state, .. } => Some(SavedState::clone(&state)),
            _ => None,
        });

        let config = HubConfig { first_start: false, ..self.config().clone() };
        let me = Member { boot: Boot(2), ..member("a") };
        Hub::with_disk(config, me, saved.last(), false, Self::NOW).unwrap().site
    }

    pub(crate) fn member(&self, name: &str) -> Member {
        self.process_of(&NodeId::new(name).unwrap())
    }

    /// Changes the membership alone: no other part learns of the change.
    pub(crate) fn change(&mut self, change: impl FnOnce(&mut Membership, &mut Update<'_, '_>)) -> Effects {
        let mut outbox = Outbox::of(self.config());
        self.with_step(|site, step| change(&mut site.membership, &mut Update::new(step, &mut outbox, &site.supervisor)))
    }

    pub(crate) fn with_step(&mut self, act: impl FnOnce(&mut Self, &mut Step<'_>)) -> Effects {
        let mut effects = Effects::new();
        act(self, &mut Step::new(self.config().id.clone(), Self::NOW, &mut effects));
        effects
    }

    /// Installs the same members under the next epoch.
    pub(crate) fn renew_view(&mut self) {
        self.change(|membership, update| membership.renew_view(update, membership.view.epoch() + 1));
    }

    /// Lets the lease expire.
    pub(crate) fn lock(&mut self) {
        let mut outbox = Outbox::of(self.config());
        self.with_step(|site, step| {
            step.now += Duration::from_secs(60);
            site.membership
                .review_quorum(&mut Update::new(step, &mut outbox, &site.supervisor));
        });
        assert!(self.quorum().is_locked());
    }

    /// Lets all members mark the view, and completes it without a round.
    pub(crate) fn complete_view(&mut self) {
        let mark = self.view.mark(0);
        for peer in self.membership.peers_mut().values_mut() {
            peer.channel.replace_mark(Some(mark));
        }
        self.membership.complete_view(&ChildSummary::Many);
    }

    /// Declares a child whose home is `home`.
    pub(crate) fn declare_at(&mut self, home: &str) -> Key {
        let mut keys = (0..).map(|at| Key::new(&ChildId::new(alloc::format!("c{at}")).unwrap()));
        let key = keys.find(|key| self.view.home(key.hash).unwrap().as_str() == home).unwrap();

        let dot = Dot::new(self.registry.intern_origin(&member("a")).unwrap(), self.sync.next_start_counter());
        let spec = ChildSpec::new(key.id.clone(), Kind::new("k").unwrap(), Vec::new());
        self.registry.declare(&key, dot, Arc::new(spec));
        key
    }

    /// Enters a running copy of the child on `node` into the registry, and returns its row.
    pub(crate) fn run_on(&mut self, node: &str, key: &Key) -> Row {
        let host = self
            .peers
            .get(&member(node).node)
            .map_or(ME, |peer| peer.channel.inbound().host().unwrap());
        let mut row = Row::new(host, self.registry.winner(key).unwrap().dot, 1, 0, 1);
        row.state = RowState::Running;
        row.role = self.config().redundancy.first_role();
        self.registry.put_row(key, row.clone());
        row
    }
}

/// Handles one input, and returns the messages that it causes.
fn feed(hub: &mut Hub, input: HubInput) -> Vec<HubMessage> {
    let mut effects = Effects::new();
    hub.step(Site::NOW, input, &mut effects);
    messages(effects)
}

fn messages(effects: Effects) -> Vec<HubMessage> {
    let message = |effect| match effect {
        Effect::Send { message: Packet(Message::Hub { body, .. }), .. } => Some(body),
        _ => None,
    };
    effects.into_iter().filter_map(message).collect()
}

fn from_b(body: HubMessage) -> HubInput {
    HubInput::Message { from: member("b"), body }
}

#[test]
fn continuity_ends_if_a_member_may_have_acted_without_this_node() {
    let events: [fn(&mut Hub); 3] = [
        |a| {
            let batch = Arc::new(Batch { snapshot: Snapshot::Part, ..Batch::default() });
            feed(a, from_b(HubMessage::Batch { epoch: 99, number: 0, batch }));
        },
        |a| {
            _ = a
                .site
                .with_step(|site, step| site.membership.handle_dropped_by_peer(step, &member("b").node))
        },
        |a| a.site.lock(),
    ];
    for (case, event) in events.into_iter().enumerate() {
        let mut a = settled(&[MAJORITY]);
        let key = a.site.declare_at("a");
        assert!(a.site.rules_out_other_grants(&key));

        event(&mut a);
        assert!(!a.site.view.is_complete() && !a.site.rules_out_other_grants(&key), "case {case}");
    }
}

#[test]
fn continuity_ends_for_a_child_whose_grant_to_start_was_pending() {
    let mut a = settled(&[("redundancy", "replication:2")]);
    let key = a.site.declare_at("a");
    a.work.reconcile_all();
    feed(&mut a, HubInput::Tick);

    let idle = ["b", "c"]
        .map(member)
        .into_iter()
        .find(|it| !a.placement.grants().has_exchanged_with(&it.node));
    feed(&mut a, HubInput::MemberDown(idle.unwrap()));
    assert!(a.site.view.was_home_all_along(key.hash) && !a.site.rules_out_other_grants(&key));
}

#[test]
fn child_of_a_lost_member_is_not_started_while_its_lease_may_last() {
    let mut a = settled(&[MAJORITY]);
    let key = a.site.declare_at("a");
    a.site.run_on("b", &key);

    feed(&mut a, HubInput::MemberDown(member("b")));
    feed(&mut a, HubInput::Tick);
    assert_eq!(a.site.registry.record(&key).unwrap().rows(), [], "b's row is swept, and a starts no copy");
}

#[test]
fn view_from_before_the_first_lease_is_confirmed_again() {
    let is_no_vote = |body: &HubMessage| !matches!(body, HubMessage::LeaseGrant { .. });
    let mut hubs = meet(&[("partition", "static:2:startup_confirm=false")], is_no_vote);
    assert!(hubs[0].is_settled() && !hubs[0].site.quorum().is_leased());

    run(&mut hubs, VecDeque::new(), 900..=1_500, |_| true);
    assert!(hubs[0].site.quorum().ballot() > 0, "its tokens must outrank those from before the quorum");
}

#[test]
fn lease_messages_of_another_epoch_change_nothing() {
    let mut a = settled(&[MAJORITY]);
    let earlier = a.site.quorum().known();
    a.site
        .change(|membership, update| membership.reset_cluster_size(update, RequestId(1), 3));
    let known = a.site.quorum().known();
    let later = Known { epoch: known.epoch + 1, size: 1, ..known };

    feed(&mut a, from_b(HubMessage::LeaseAsk { round: 99, ballot: 99, known: earlier }));
    let answers = feed(&mut a, from_b(HubMessage::LeaseAsk { round: 99, ballot: 99, known: later }));
    assert!(matches!(answers[..], [HubMessage::LeaseGrant { granted: false, .. }]), "{answers:?}");

    let vote = HubMessage::LeaseGrant { round: 1, granted: true, mark: 0, standing: Standing::Counted, known: later };
    feed(&mut a, from_b(vote));
    assert_eq!(a.site.quorum().known(), known);
}

#[test]
fn answer_that_waited_for_the_disk_goes_only_to_a_member_under_the_same_rule() {
    for shares_rule in [true, false] {
        let mut a = Site::settled(&[MAJORITY]);
        let known = a.quorum().known();
        let effects =
            a.change(|membership, update| membership.receive_lease_request(update, &member("b"), 99, 99, known));
        let write = effects.into_iter().find_map(|effect| match effect {
            Effect::Persist { number, .. } => Some(number),
            _ => None,
        });

        if !shares_rule {
            a.membership.peers_mut().of_mut(&member("b")).unwrap().settings = None;
        }
        let answers = messages(a.change(|membership, update| membership.confirm_write(update, write.unwrap())));
        assert_eq!(answers.len(), usize::from(shares_rule));
    }
}

/// Begins a comparison that closes a gap with `b`, and returns its number.
fn compare_with_b(a: &mut Hub) -> u32 {
    a.site.sync.pulls_mut().note_gap(Site::NOW, &member("b").node);
    feed(a, HubInput::Tick);
    a.site.sync.pulls().comparison_with(&member("b").node).unwrap().number
}

#[test]
fn listing_of_a_later_range_does_not_end_a_comparison() {
    let mut a = settled(&[]);
    let round = compare_with_b(&mut a);
    let buckets = alloc::vec![1; crate::registry::BUCKETS];
    feed(&mut a, from_b(HubMessage::Digests { round, context: Default::default(), buckets }));

    for (from, is_stale) in [(1 << 63, true), (0, false)] {
        let listing = HubMessage::Listing {
            round,
            from,
            to: u64::MAX,
            context: Default::default(),
            origins: Vec::new(),
            dots: Vec::new(),
            entries: Vec::new(),
            assigns: Default::default(),
        };
        feed(&mut a, from_b(listing));
        assert_eq!(a.site.sync.pulls().has_gap(&a.site.view), is_stale);
    }
}

/// `b` may have stopped the child that `c` sends after the digest.
#[test]
fn equal_digests_do_not_cover_a_start_that_came_later() {
    let mut a = settled(&[]);
    let round = compare_with_b(&mut a);

    let mut theirs = a.site.clone();
    let key = theirs.declare_at("a");
    let mut outbox = Outbox::of(theirs.config());
    outbox.add_start_with_attachments(&theirs.registry, theirs.registry.winner(&key).unwrap());
    let (epoch, number) = a.site.peers.of(&member("c")).unwrap().channel.inbound().position().unwrap();
    let body = HubMessage::Batch { epoch, number, batch: Arc::new(outbox.take().remove(0).0) };
    feed(&mut a, HubInput::Message { from: member("c"), body });

    let requests = feed(&mut a, from_b(HubMessage::Same { round, context: Default::default() }));
    assert!(a.site.is_stale(&key) && matches!(requests[..], [HubMessage::PullRange { .. }]), "{requests:?}");
}

#[test]
fn new_stream_is_above_the_epoch_that_its_receiver_knows() {
    let sent = feed(&mut settled(&[]), from_b(HubMessage::Resync { epoch: 99 }));
    assert!(matches!(sent[..], [HubMessage::Batch { epoch: 100, number: 0, .. }, ..]), "{sent:?}");
}

#[test]
fn new_stream_repeats_the_stop_of_a_job_ahead_of_its_next_start() {
    let mut a = settled(&[]);
    let key = a.site.declare_at("b");
    let stopped = a.site.registry.winner(&key).unwrap().dot;
    let spec = ChildSpec::clone(&a.site.registry.remove(&key, stopped).unwrap().spec);
    a.site.sync.add_tombstone(&key, stopped, Site::NOW);

    let request = Request::Start { hub: a.config().id.clone(), children: [spec].into(), options: Default::default() };
    feed(&mut a, HubInput::Request { id: RequestId(1), request });
    let sent = feed(&mut a, from_b(HubMessage::Resync { epoch: 99 }));
    let [HubMessage::Batch { batch, .. }, ..] = &sent[..] else { panic!("{sent:?}") };
    assert_eq!((batch.stops.len(), batch.starts.len()), (1, 1));
}

#[test]
fn rumor_is_forwarded_once() {
    let mut a = settled(&[("synchronization", "gossip")]);
    let inbound = a.site.peers.of(&member("b")).unwrap().channel.inbound();
    let next = (0..)
        .find(|log| inbound.stream_position_of(*log) == inbound.position())
        .unwrap();

    // The first one is early, and waits in the buffer.
    for log in [next + 1, next] {
        let batch = Arc::new(Batch { log, ..Batch::default() });
        let rumor = HubMessage::Rumor { origin: member("b"), view: 0, told: Default::default(), batch };
        let forwarded = [(); 2].map(|()| feed(&mut a, from_b(rumor.clone())).len());
        assert_eq!(forwarded, [1, 0]);
    }
}
