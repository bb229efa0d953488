//! Draws a run's mailboxes, and the bursts that fill a mailbox just before its child moves.

use process_hub_core::config::limits;

use super::space::{Feature, Point};
use crate::base::names::child_number;
use crate::base::random::{Purpose, Random};
use crate::base::{MILLISECOND, percent};
use crate::world::World;
use crate::world::act::{Act, Decision};
use crate::world::contract::Faults;
use crate::world::mail::{Burst, MailSetup};

/// A run draws no more bursts once they have had this many messages.
const MESSAGE_BUDGET: u64 = 300;

/// The longest time that a child takes for a whole burst, in microseconds. Calls behind the burst keep their deadlines.
const MAX_BURST_TIME: u64 = 400 * MILLISECOND;

pub(super) fn draw_setup(point: &Point, random: &mut Random) -> MailSetup {
    let reports_room = point.has(Feature::ReportsRoom);
    let has_belongings = point.has(Feature::Belongings);
    // Without reports of room, one step passes on a whole burst.
    let may_be_large = point.faults() <= Faults::Crashes && reports_room;
    let most = if may_be_large && random.chance(percent(25)) {
        limits::WAITING_MESSAGES + 100
    } else {
        32
    };
    let burst = point.size(Feature::Mailbox).map_or(most, |capacity| capacity.min(most)) as u64;
    let handling = random.log_between(MAX_BURST_TIME / 20, MAX_BURST_TIME) / burst.max(16);
    MailSetup {
        reports_room,
        has_belongings,
        reports_work: reports_room && point.has(Feature::ReportsWork),
        has_traces: point.has(Feature::Traces),
        has_parts: point.has(Feature::Parts),
        burst: burst * point.get(Feature::Bursts),
        omits_last_call: false,
        handling,
        defect: None,
    }
}

/// The bursts that precede `next`, which is the run's `nth` decision. A sender beside a child that is about to move
/// fills the mailbox at once. Up to three other senders wait for room, and go on throughout the move.
pub(crate) fn bursts_before(next: &Decision, nth: usize, world: &World) -> Option<Vec<Decision>> {
    let most = world.mail.setup.burst;
    let has_budget = most > 0 && sent_messages(world) < MESSAGE_BUDGET;
    bursts(next, nth, world, (has_budget && world.admits_act(&next.act)).then_some(most)?)
}

fn sent_messages(world: &World) -> u64 {
    world.counts.get("burst_message").copied().unwrap_or(0)
}

/// Like [`bursts_before`], in any run, and with up to `most` casts at once.
pub(crate) fn bursts(next: &Decision, nth: usize, world: &World, most: u64) -> Option<Vec<Decision>> {
    let (leaver, moved) = match next.act {
        Act::Migrate { child, .. } => (None, Some(child)),
        Act::Leave { host, .. } | Act::TryLeave { host, .. } | Act::Drain { host, .. } => (Some(host), None),
        Act::RollOut { ref order, .. } => (order.first().copied(), None),
        _ => return None,
    };

    let sent = sent_messages(world);
    let mut hosts = world.running_hosts();
    let mut movers = Vec::new();
    for &host in &hosts {
        let idle = world.hosts[host].children.idle();
        let children = idle.filter_map(child_number);
        movers.extend(
            children
                .filter(|it| leaver == Some(host) || moved == Some(*it))
                .map(|child| (host, child)),
        );
    }

    let mut random = Random::keyed(world.config.seed, Purpose::Mail, [next.at]);
    let (home, child) = random.pick(&movers)?;
    hosts.retain(|host| leaver != Some(*host));

    // Bytes take time to simulate, so only a run's first burst may exceed a parcel, or even a link's queue.
    let volume: u64 = match random.below(40) {
        _ if sent > 0 || world.healed => 0,
        0 => 10 << 20,
        1..8 => 1 << 20,
        _ => 0,
    };
    let first = (1 << 48) + ((nth as u64) << 16);
    let bytes = ((volume / most) as usize).min(limits::PAYLOAD);

    // Casts that wait for room enter only the first half of a mailbox.
    let count = if sent == 0 || random.coin() { most } else { most / 4 };
    let mut acts = vec![Act::Burst { host: home, child, burst: Burst { first, count, bytes, waits: false } }];
    for sender in 1..=random.between(1, 3) {
        let burst = Burst {
            first: first + (sender << 12),
            count: random.between(2, 12),
            bytes: 0,
            waits: true,
        };
        acts.push(Act::Burst { host: random.pick(&hosts)?, child, burst });
    }

    Some(acts.into_iter().map(|act| Decision { at: next.at, fault: 0, act }).collect())
}
