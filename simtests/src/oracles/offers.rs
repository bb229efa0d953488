//! Finds a state that is offered again and again in a message that no relay carries: a part of invariant HANDOVER.

use std::collections::BTreeMap;

use process_hub_core::driver::{Effect, Input, LinkEvent, Packet};
use process_hub_core::id::{ChildId, Member};
use process_hub_core::internals::{HandoverStep, HubMessage, Message};

use super::seen::{Seen, Verdict};
use crate::base::HostId;

/// A node learns from a lost offer that its relays are too old, and another may be on its way by then.
const MAX_LOST_OFFERS: u32 = 2;

/// A node that reaches a member through a relay must send its states that way too. Its report of the loss is no excuse.
#[derive(Debug, Default)]
pub(super) struct Offers {
    /// For each member that a host reaches through a relay, the offers of each child in a row that have taken none.
    lost: BTreeMap<(HostId, Member), BTreeMap<ChildId, LostOffers>>,
}

#[derive(Debug, Default)]
struct LostOffers {
    count: u32,
    /// Whether no other message has taken a relay since the last offer. The host may then have no route at all.
    may_lack_route: bool,
}

impl Offers {
    pub(super) fn see(&mut self, seen: &Seen<'_>, verdict: &mut Verdict<'_>) {
        match *seen {
            // The host's routes may have changed.
            Seen::Died { host }
            | Seen::Effect { host, effect: Effect::Hangup { .. } }
            | Seen::Input {
                host,
                input:
                    Input::Link(LinkEvent::Up { .. } | LinkEvent::Down { .. })
                    | Input::Message { message: Packet(Message::RelayFailed { .. }), .. },
            } => self.lost.retain(|(its, _), _| *its != host),
            Seen::Effect {
                host,
                effect: Effect::Send { message: Packet(Message::Relay { to, body, .. }), .. },
            } => {
                let lost = self.lost.entry((host, to.clone())).or_default();
                if let Some(id) = offered_child(body) {
                    lost.remove(id);
                }
                for offers in lost.values_mut() {
                    offers.may_lack_route = false;
                }
            }
            Seen::Effect {
                host,
                effect: Effect::Send { to, message: Packet(Message::Hub { body, .. }), .. },
            } => {
                let Some(id) = offered_child(body) else { return };
                let Some(lost) = self.lost.get_mut(&(host, to.clone())) else { return };
                let offers = lost.entry(id.clone()).or_default();
                offers.count += u32::from(!offers.may_lack_route);
                offers.may_lack_route = true;

                verdict.check(offers.count <= MAX_LOST_OFFERS, host, id, || {
                    format!("its state is offered to {} again and again, but never through a relay", to.node)
                });
            }
            _ => {}
        }
    }
}

fn offered_child(body: &HubMessage) -> Option<&ChildId> {
    let HubMessage::Handover { id, step: HandoverStep::Offer(_), .. } = body else { return None };
    Some(id)
}
