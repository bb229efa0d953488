//! "Settings": which settings prevail, and when a node writes a new generation.

use std::collections::BTreeSet;

use process_hub_core::__private::spell_out_stored;
use process_hub_core::driver::{Effect, Input, Request};
use process_hub_core::hashing::stable_hash;
use process_hub_core::hook::HookEvent;
use process_hub_core::id::Member;
use process_hub_core::internals::{HubMessage, WireTerms};
use process_hub_core::status::Phase;
use process_hub_core::steering::Steer;

use super::{CheckContext, Event};

#[derive(Debug, Default)]
pub(super) struct Checks {
    nodes: Vec<NodeState>,
    /// Whether an operator has forgotten a node or reset the size, after which a lost node need not count.
    has_forgotten_or_reset: bool,
}

#[derive(Debug, Default)]
struct NodeState {
    /// Each wish that the node has received from a member, as a digest.
    wishes: BTreeSet<(Member, u64)>,
    /// Whether this step handles a hello or an operator's order, which may bring other settings.
    may_adopt: bool,
    /// The highest rank that the node has sent, or has received from a member.
    highest_rank: Option<Rank>,
    offered: Option<(Member, Rank)>,
    /// The ready members of the node's views under its present partition strategy.
    met_members: BTreeSet<Member>,
}

/// The generation of settings, how many members have had them, and how many nodes wish for them.
type Rank = (u64, u32, u32);

fn rank(terms: &WireTerms) -> Rank {
    (terms.generation, terms.reach, terms.votes)
}

fn digest(fields: &[(impl AsRef<str>, impl AsRef<str>)]) -> u64 {
    let hash = |text: &str| stable_hash(text.as_bytes());
    fields.iter().fold(0, |all, (name, value)| {
        all ^ hash(name.as_ref()).wrapping_mul(hash(&spell_out_stored(value.as_ref())))
    })
}

impl Checks {
    /// WISH: a node changes the settings by itself only to values that all members have wished for, and only if
    /// the members outnumber the nodes that the node has lost.
    pub(super) fn see(&mut self, at: &CheckContext<'_>, event: Event<'_>) {
        let node = at.node;
        let own = at.node_entry(&mut self.nodes);
        match event {
            Event::Received(from, HubMessage::Hello(hello)) => {
                let terms = &hello.terms;
                own.wishes.insert((
                    from.clone(),
                    digest(if terms.wished.is_empty() { &terms.shared } else { &terms.wished }),
                ));
                own.may_adopt = true;

                // A node drops the messages of a relay that the node holds to be down.
                let is_read = at.relay.is_none_or(|relay| node.view.contains(relay));
                own.offered = (is_read && hello.known.is_none()).then(|| (from.clone(), rank(terms)));
            }
            Event::Input(Input::Request { request: Request::Steer { act, .. }, .. }) => {
                own.may_adopt = true;
                self.has_forgotten_or_reset |= matches!(act, Steer::Forget { .. });
            }
            Event::Input(Input::Request { request: Request::ResetClusterSize { .. }, .. }) => {
                self.has_forgotten_or_reset = true
            }
            // GENERATION: a node's hellos have no lower rank than its earlier ones, or than those of its members.
            Event::Sent(_, HubMessage::Hello(hello)) => {
                let before = own.highest_rank.replace(rank(&hello.terms));
                at.check("GENERATION", before <= own.highest_rank, || {
                    format!("the node goes from {before:?} to {:?}", own.highest_rank)
                });
            }
            // GENERATION: a node that rejects a member's settings has dropped that member from its view.
            Event::Effect(Effect::Hook { event: HookEvent::ConfigMismatch { node: other, .. }, .. }) => {
                at.check("GENERATION", !node.view.contains(other), || {
                    format!("the node rejects the settings of {other}, which stays in its view")
                });
            }
            Event::StepEnded => {
                if let Some((_, rank)) = own.offered.take().filter(|(from, _)| at.has_member(from)) {
                    own.highest_rank = own.highest_rank.map(|own| own.max(rank));
                }

                let is_ready = |it: &&Member| {
                    at.truth
                        .host_of(it)
                        .is_some_and(|it| at.truth.hosts[it].phase == Some(Phase::Ready))
                };

                if node.view_hash != node.view_hash_before {
                    own.met_members.extend(node.view.iter().filter(is_ready).cloned());
                }

                let is_author = !std::mem::take(&mut own.may_adopt) && node.has_switched;
                if !node.has_switched {
                    return;
                }

                let lost = own
                    .met_members
                    .iter()
                    .filter(is_ready)
                    .filter(|member| !node.view.contains(member))
                    .count();
                // A new strategy counts the cluster anew, like a reset of its size.
                if node.has_switched_strategy {
                    own.met_members.retain(|member| node.view.contains(member));
                }

                let Some(next) = node.config.as_ref().filter(|_| is_author).map(|it| it.shared_fields()) else {
                    return;
                };
                at.check("WISH", lost < node.view.len() || self.has_forgotten_or_reset, || {
                    format!("the node changes the settings in {:?}, without {lost} nodes", node.view)
                });

                for (member, _) in node.stable_peers(at.record) {
                    let has_wished = own.wishes.contains(&(member.clone(), digest(&next)));
                    at.check("WISH", has_wished, || format!("it imposes {next:?} on {member}"));
                }
            }
            _ => {}
        }
    }
}
