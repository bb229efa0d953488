//! Keeps a node that has not found its cluster from founding a new one, and logs why.

use std::time::Duration;

use process_hub_core::config::Partition;
use process_hub_core::driver::{Input, Request, SearchEvent};
use process_hub_core::id::Addr;
use process_hub_core::{DialFailure, Hub, MemberState, NotReady, Phase, Time};

use crate::event_loop::Driver;
use crate::event_loop::doubts::{Doubts, SEARCH};
use crate::log_backoff::Trouble;
use crate::session::{Doubt, NoLink};

const LOG: &str = "process_hub::driver::search";

const NOT_READY: &str = "not ready, and no child starts here";
const FOUND: &str =
    "to found a new cluster on purpose, start the node once with `--set first_start=true` (`HubConfig::first_start`)";

/// How long the lookup of an address to join may take before a warning is logged.
const SLOW_LOOK_UP: Duration = Duration::from_secs(2);

/// The last logged reason why the node cannot join, and the back-off for logging it again.
#[derive(Debug, Default)]
pub(super) struct SearchLog {
    why: Option<NotReady>,
    trouble: Trouble,
    doubts: Trouble,
    /// Whether the node has an address to join.
    pub(super) has_seeds: bool,
}

/// Whether a hub stays locked on a node that is alone, so that founding it there does no harm.
fn needs_others(partition: &Partition) -> bool {
    matches!(
        partition,
        Partition::MajorityQuorum { initial_cluster_size: 2.., .. }
            | Partition::StaticQuorum { quorum_size: 2.., startup_confirm: true }
    )
}

impl Driver {
    /// Reports to the core that the seeds (the addresses to join) are not resolved yet. Call it before any hub is
    /// opened.
    pub(super) fn begin_search(&mut self, seeds: &[Addr]) {
        self.search_log.has_seeds = !seeds.is_empty();
        for seed in seeds {
            self.handle(self.now(), Input::Search(SearchEvent::LookingUp { seed: seed.clone() }));
        }
    }

    /// Extends the core's search if it could end in the coming step, although there are signs of a cluster. This must
    /// precede every step: the step in which the core loses its last peer may also found the cluster.
    pub(super) fn guard_search(&mut self, now: Time, input: &Input) {
        if let Some(doubts) = self.doubts.take() {
            self.doubts = self.review_search(now, input, doubts);
        }
        let left = match input {
            Input::Request { request: Request::OpenHub(..), .. } => SEARCH,
            // A hub that was ready at once goes back to joining, without a search.
            Input::Request { request: Request::Restore { .. }, .. } => Duration::ZERO,
            _ => return,
        };
        self.doubts.get_or_insert(Doubts::new(now + left, self.journal.stalls.count));
    }

    /// Returns `doubts`, unless no hub searches any more.
    fn review_search(&mut self, now: Time, input: &Input, mut doubts: Doubts) -> Option<Doubts> {
        let searches = |hub: &&Hub| hub.phase() == Phase::Joining && !hub.config().first_start;
        let joining: Vec<&Hub> = self.node.hubs().filter(searches).collect();
        if joining.is_empty() {
            return None;
        }
        let (members, stalls) = (self.shared.members.borrow().clone(), self.journal.stalls.count);
        let mut doubt = None;
        let serves_alone = joining.iter().any(|hub| !needs_others(&hub.config().partition));
        if serves_alone {
            for member in joining.iter().flat_map(|hub| hub.view()).filter(|it| it.node != self.shared.member.node) {
                doubts.in_view(now, member);
            }
            doubts.observe(now, input, &members);
            if doubts.is_due(now) {
                doubt = doubts.doubt(now, &members, stalls);
            }
        }
        if doubts.is_due(now) && !self.has_joined() {
            // One address whose handshakes keep breaking must not hold up the joiners that make a quorum without it.
            let has_peer =
                members.iter().any(|it| it.member.node != self.shared.member.node && it.state == MemberState::Up);
            let leads = self.dialler.leads();
            doubt = doubt.max(if serves_alone || !has_peer { leads.doubt(now) } else { leads.brief_doubt(now) });
        }
        if let Some(doubt) = doubt {
            doubts.extended(now, stalls);
            self.log_doubt(now, &doubt);
            self.step(now, Input::Search(SearchEvent::Unfinished));
        }
        Some(doubts)
    }

    /// Whether the node has found its cluster. A stale address to join then holds up none of its other hubs.
    fn has_joined(&self) -> bool {
        self.node.hubs().any(|hub| hub.phase() != Phase::Joining)
    }

    /// The reason for a failed dial, in the core's terms.
    pub(super) fn dial_failure(&self, addr: &Addr, reason: NoLink) -> DialFailure {
        let is_up = || self.shared.members.borrow().iter().any(|it| it.addr == *addr && it.state == MemberState::Up);
        match reason {
            NoLink::Myself => DialFailure::Myself,
            NoLink::Refused => DialFailure::Refused,
            NoLink::Duplicate => DialFailure::Duplicate,
            NoLink::Rejected => DialFailure::Rejected,
            // Silence proves nothing, so it gets the reason that the core ignores here: `Unreachable` would make a
            // member suspect, and `Rejected` would block a search.
            NoLink::Unanswered if self.has_joined() || is_up() => DialFailure::Rejected,
            NoLink::Unanswered | NoLink::Unreachable => DialFailure::Unreachable,
        }
    }

    fn log_doubt(&mut self, now: Time, doubt: &Doubt) {
        let (addr, why) = match doubt {
            Doubt::BrokenLink(addr) => (addr, "a node answers, but the link to it breaks"),
            Doubt::LostMember(addr) => (addr, "a member was lost before this node had its registry"),
            _ => return tracing::debug!(target: LOG, ?doubt, "the search for the cluster goes on"),
        };
        if self.search_log.doubts.happened(now).is_some() {
            let hint = "check that node, the network and any proxy in between";
            tracing::warn!(target: LOG, %addr, reason = NotReady::Joining.code(), "{NOT_READY}: {why}: {hint}; {FOUND}");
        }
    }

    /// Warns, at growing intervals, while an obstacle keeps a hub from joining.
    pub(super) fn check_search(&mut self, now: Time) {
        let Some((why, addr)) = self.node.search_obstacle() else { return };
        let is_early = why == NotReady::LookingUp && now.since(self.shared.started) < SLOW_LOOK_UP;
        if is_early || self.node.hubs().all(|hub| hub.readiness() != Err(why)) {
            return;
        }
        if self.search_log.why != Some(why) {
            (self.search_log.why, self.search_log.trouble) = (Some(why), Trouble::default());
        }
        if self.search_log.trouble.happened(now).is_some() {
            let hint = match why {
                // The core's hint guesses at causes, whereas the failed handshake has logged its own.
                NotReady::Rejected => format!("an earlier warning about this address has the cause; {FOUND}"),
                _ => why.search_hint().unwrap_or_default().to_owned(),
            };
            tracing::warn!(target: LOG, %addr, reason = why.code(), "{NOT_READY}: {why}: {hint}");
        }
    }
}
