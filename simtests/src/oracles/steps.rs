//! Limits on one step (BOUNDED, ROBUST), the registry's counters (SELF), and needless retransmissions (TWICE).
//! `simtests/README.md` lists the invariants by these ids.

use std::collections::BTreeMap;

use process_hub_core::config::limits;
use process_hub_core::driver::{Effect, Input, LinkEvent, Packet};
use process_hub_core::id::{ChildId, HubId, NodeId};
use process_hub_core::internals::{Batch, HubMessage, Message};

use super::seen::{Oracle, Seen, Verdict, kind};
use super::truth::Truth;
use crate::base::HostId;

/// BOUNDED: the effects of a step, the lists in a message, the open requests, and the queues for members and children
/// are bounded.
#[derive(Debug)]
pub(super) struct BoundedQueues;

/// The most effects that processing one child can cause: a start or stop, hooks, a change, a reply.
const MAX_EFFECTS_PER_CHILD: usize = 8;

/// The minimum number of bytes that an unacknowledged batch counts for.
const MIN_BATCH_BYTES: usize = 16;

fn longest(batch: &Batch) -> usize {
    let lists = [batch.starts.len(), batch.stops.len(), batch.rows.len(), batch.gone.len(), batch.failures.len()];
    lists.into_iter().max().unwrap_or(0).max(batch.origins.len())
}

impl Oracle for BoundedQueues {
    fn id(&self) -> &'static str {
        "BOUNDED"
    }

    fn wants(&self) -> u32 {
        kind::STEP | kind::SENT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        match *seen {
            Seen::Step { host, size } => {
                let (bytes, messages) = size.backlog;
                // Allow one more effect for each unacknowledged batch, because a node resends these batches when a
                // route to the member opens again.
                let again = truth.hosts.len() * size.unacknowledged_bytes / MIN_BATCH_BYTES;
                let bound =
                    MAX_EFFECTS_PER_CHILD * (truth.max_slice + size.input_children) + 64 * truth.hosts.len() + again;
                verdict.count_check();

                if size.effects > bound {
                    let text = format!("{} effects from one input of {} items", size.effects, size.input_children);
                    verdict.fails(Some(host), None, text);
                }
                if bytes > 2 * truth.send_window.unwrap_or(limits::WINDOW) {
                    verdict.fails(Some(host), None, format!("{bytes} bytes to one member are not acknowledged"));
                }

                if messages > limits::WAITING_MESSAGES {
                    verdict.fails(Some(host), None, format!("{messages} messages wait for one child"));
                }
                if size.open_requests > limits::OPEN_REQUESTS {
                    verdict.fails(Some(host), None, format!("{} requests are open", size.open_requests));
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

/// ROBUST: a node does not spin without time passing. The work of a step is proportional to its input and output, not
/// to the total number of children. A panic is caught elsewhere and also counts as ROBUST.
#[derive(Debug, Default)]
pub(super) struct NoLoop {
    /// How many instances of each child the nodes have stopped since the last request.
    stops: BTreeMap<ChildId, u32>,
}

/// The number of such stops that counts as endless churn. The run then ends, instead of churning until its deadline.
const MAX_STOPS: u32 = 500;

/// The number of steps at one simulated instant that counts as an endless loop. Even a large batch needs only a few
/// steps.
const MAX_SPINS: u32 = 20_000;

/// How often a step may visit each child that it concerns, and (`MAX_EXTRA_VISITS`) how many extra visits it may make.
const MAX_VISITS_PER_CHILD: usize = 16;
const MAX_EXTRA_VISITS: usize = 300;

impl Oracle for NoLoop {
    fn id(&self) -> &'static str {
        "ROBUST"
    }

    fn wants(&self) -> u32 {
        kind::STEP | kind::REQUEST | kind::CHILD_EFFECT
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        let (host, size) = match *seen {
            Seen::Step { host, size } => (host, size),
            Seen::Input { .. } => return self.stops.clear(),
            Seen::Effect { host, effect: Effect::Stop { id, .. } } => {
                let stops = *self.stops.entry(id.clone()).and_modify(|stops| *stops += 1).or_insert(1);
                return verdict.check(stops != MAX_STOPS, host, id, || format!("{stops} stops without a request"));
            }
            _ => return,
        };

        verdict.count_check();
        if size.spins == MAX_SPINS {
            verdict.fails(Some(host), None, format!("{MAX_SPINS} steps in one moment"));
        }

        let volume = size.input_children + size.effects + size.output_children;
        if size.visited > MAX_VISITS_PER_CHILD * (truth.max_slice + volume) + MAX_EXTRA_VISITS {
            let text = format!("{} looks at children in one step, which is told and tells of {volume}", size.visited);
            verdict.fails(Some(host), None, text);
        }
    }
}

/// SELF: the counters that a registry updates incrementally equal a fresh count. Without this check, a wrong counter
/// would show only much later, or as a memory leak.
#[derive(Debug)]
pub(super) struct RegistryCounters;

impl Oracle for RegistryCounters {
    fn id(&self) -> &'static str {
        "SELF"
    }

    fn wants(&self) -> u32 {
        kind::AUDITED
    }

    fn see(&mut self, seen: &Seen<'_>, _: &Truth, verdict: &mut Verdict<'_>) {
        let Seen::Audited { host, mismatch: wrong } = *seen else { return };
        verdict.count_check();
        if let Some(wrong) = wrong {
            verdict.fails(Some(host), None, wrong);
        }
    }
}

/// How long a node waits for an acknowledgement, in microseconds, minus an allowance for clock drift.
const ACK_TIMEOUT: u64 = 499_000;

/// TWICE: in a run without faults, no node resends a batch because its acknowledgement timed out. A node may resend
/// over a new link, or after a peer's hello message reports which batches have arrived.
#[derive(Debug, Default)]
pub(super) struct NoNeedlessResend {
    /// The last batch that each host has sent to each member: epoch, number, and when.
    last_batches: BTreeMap<(HostId, NodeId, HubId), (u32, u64, u64)>,
    is_disabled: bool,
}

impl Oracle for NoNeedlessResend {
    fn id(&self) -> &'static str {
        "TWICE"
    }

    fn wants(&self) -> u32 {
        kind::SENT | kind::OTHER_INPUT | kind::FAULT | kind::DIED | kind::PHASE
    }

    fn see(&mut self, seen: &Seen<'_>, truth: &Truth, verdict: &mut Verdict<'_>) {
        // Even a run without faults (`is_fault_free`) ends by cutting off some nodes and adding a new one, so stop
        // checking at that point.
        self.is_disabled |= matches!(seen, Seen::Cut { .. } | Seen::Died { .. } | Seen::Converged);
        if !truth.is_fault_free || self.is_disabled {
            return;
        }

        if let Seen::Input {
            host,
            input: Input::Link(LinkEvent::Up { member, .. } | LinkEvent::Down { member }),
        } = seen
        {
            self.last_batches.retain(|(from, to, _), _| (from, to) != (host, &member.node));
        }

        let Seen::Effect {
            host,
            effect: Effect::Send { to, message: Packet(Message::Hub { hub, body }), .. },
        } = *seen
        else {
            return;
        };
        let HubMessage::Batch { epoch, number, .. } = *body else { return };

        verdict.count_check();
        let last = self.last_batches.entry((host, to.node.clone(), hub.clone())).or_default();
        if (last.0, last.1) < (epoch, number) {
            *last = (epoch, number, truth.now);
        } else if truth.now >= last.2 + ACK_TIMEOUT {
            verdict.fails(Some(host), None, format!("sends batch {number} of epoch {epoch} to {} again", to.node));
        }
    }
}
