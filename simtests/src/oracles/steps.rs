//! How much one step may do, S26 and S27, whether a hub's books are right: SELF, and whether anything is said twice without need:
//! TWICE.

use std::collections::BTreeMap;

use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Input, LinkEvent, Packet};
use process_hub_core::id::{HubId, NodeId};
use process_hub_core::internals::{Batch, HubMessage, Message};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// S26: what one step emits, what one message lists, what is open, and what waits for a member or a child is bounded.
#[derive(Debug)]
pub(super) struct BoundedQueues;

/// The most effects that one child that is looked at can cause: a start or stop, hooks, a change, a reply.
const EFFECTS_A_CHILD: usize = 8;

/// Bytes that a batch counts for at the least while it is not acknowledged.
const SMALLEST_BATCH: usize = 16;

fn longest(batch: &Batch) -> usize {
    let lists = [batch.starts.len(), batch.stops.len(), batch.rows.len(), batch.gone.len(), batch.failures.len()];
    lists.into_iter().max().unwrap_or(0).max(batch.origins.len())
}

impl Oracle for BoundedQueues {
    fn id(&self) -> &'static str {
        "S26"
    }

    fn wants(&self) -> u32 {
        kind::STEP | kind::SENT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Step { host, size } => {
                let (bytes, messages) = size.waiting;
                // What others have yet to acknowledge goes to them once more when a way to them is open again.
                let again = truth.hosts.len() * size.unacknowledged / SMALLEST_BATCH;
                let bound = EFFECTS_A_CHILD * (truth.slices + size.input) + 64 * truth.hosts.len() + again;
                verdict.checked();
                if size.effects > bound {
                    let text = format!("{} effects from one input of {} items", size.effects, size.input);
                    verdict.fails(Some(host), None, text);
                }
                if bytes > 2 * truth.window.unwrap_or(limits::WINDOW) {
                    verdict.fails(Some(host), None, format!("{bytes} bytes to one member are not acknowledged"));
                }
                if messages > limits::WAITING_MESSAGES {
                    verdict.fails(Some(host), None, format!("{messages} messages wait for one child"));
                }
                if size.open > limits::OPEN_REQUESTS {
                    verdict.fails(Some(host), None, format!("{} requests are open", size.open));
                }
            }
            Seen::Effect { host, effect: Effect::Send { message: Packet(message), .. } } => {
                let (Message::Hub { body, .. } | Message::Relay { body, .. } | Message::Relayed { body, .. }) = message
                else {
                    return;
                };
                let list = match body {
                    HubMessage::Batch { batch, .. } => longest(batch),
                    HubMessage::Listing { dots, entries, origins, .. } => {
                        dots.len().max(entries.len()).max(origins.len())
                    }
                    HubMessage::Digests { buckets, .. } => buckets.len(),
                    _ => 0,
                };
                if list > limits::BATCH {
                    verdict.fails(Some(host), None, format!("a message with a list of {list}"));
                }
            }
            _ => {}
        }
    }
}

/// S27: a node does not keep itself busy without time passing, and one step does no more than what it is told and tells of give
/// reason for, however many children there are. (A panic is caught outside and counts as S27.)
#[derive(Debug)]
pub(super) struct NoLoop;

/// Steps within one and the same moment; large batches are sliced into a few, a loop makes any number.
const SPINS: u32 = 20_000;

/// How often a step may look at each child that it has to do with, and how many others it may look at beside.
const LOOKS_A_CHILD: usize = 16;
const LOOKS_BESIDE: usize = 300;

impl Oracle for NoLoop {
    fn id(&self) -> &'static str {
        "S27"
    }

    fn wants(&self) -> u32 {
        kind::STEP
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Step { host, size } = *seen else { return };
        verdict.checked();
        if size.spins == SPINS {
            verdict.fails(Some(host), None, format!("{SPINS} steps in one moment"));
        }
        let told = size.input + size.effects + size.tells;
        if size.looked > LOOKS_A_CHILD * (truth.slices + told) + LOOKS_BESIDE {
            let text = format!("{} looks at children in one step, which is told and tells of {told}", size.looked);
            verdict.fails(Some(host), None, text);
        }
    }
}

/// SELF: what a registry counts and folds as it changes is what it would find if it counted anew. What is wrong there shows
/// elsewhere much later, or only as memory that nobody gives back.
#[derive(Debug)]
pub(super) struct Books;

impl Oracle for Books {
    fn id(&self) -> &'static str {
        "SELF"
    }

    fn wants(&self) -> u32 {
        kind::AUDITED
    }

    fn see(&mut self, seen: &Seen<'_>, _: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Audited { host, wrong } = *seen else { return };
        verdict.checked();
        if let Some(wrong) = wrong {
            verdict.fails(Some(host), None, wrong);
        }
    }
}

/// For how long a node waits for an acknowledgement, in microseconds, less than the clocks may drift.
const PATIENCE: u64 = 499_000;

/// Where nothing goes wrong nobody waits in vain for a change to be acknowledged, and sends it again. (Over another link it does, and after
/// a hello that says how far its stream has come.)
#[derive(Debug, Default)]
pub(super) struct NothingTwice {
    /// The last batch that each host has sent to each member: epoch, number, and when.
    last: BTreeMap<(HostId, NodeId, HubId), (u32, u64, u64)>,
    over: bool,
}

impl Oracle for NothingTwice {
    fn id(&self) -> &'static str {
        "TWICE"
    }

    fn wants(&self) -> u32 {
        kind::SENT | kind::OTHER_INPUT | kind::FAULT | kind::DIED | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        // Even the calmest run ends with a part of its nodes cut off for good, and with one that joins and may be one too many.
        self.over |= matches!(seen, Seen::Cut { .. } | Seen::Died { .. } | Seen::Converged);
        if !truth.calm || self.over {
            return;
        }
        if let Seen::Input { host, input: Input::Link(LinkEvent::Up { member, .. } | LinkEvent::Down { member }) } =
            seen
        {
            self.last.retain(|(from, to, _), _| (from, to) != (host, &member.node));
        }
        let Seen::Effect { host, effect: Effect::Send { to, message: Packet(Message::Hub { hub, body }), .. } } = *seen
        else {
            return;
        };
        let HubMessage::Batch { epoch, number, .. } = *body else { return };
        verdict.checked();
        let last = self.last.entry((host, to.node.clone(), hub.clone())).or_default();
        if (last.0, last.1) < (epoch, number) {
            *last = (epoch, number, truth.now);
        } else if truth.now >= last.2 + PATIENCE {
            verdict.fails(Some(host), None, format!("sends batch {number} of epoch {epoch} to {} again", to.node));
        }
    }
}
