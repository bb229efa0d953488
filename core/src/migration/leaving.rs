//! The leaving node's share in saving its states. It divides its time into stages:
//!
//! | from | stage | the node's children |
//! |---|---|---|
//! | the beginning | `Paced` | move as at any other time, so this node keeps each state until a successor serves. A child that no owner takes goes on serving |
//! | a third | `Depositing` | all give their snapshots, and members that stay [keep](super::deposits) those |
//! | a half | `Urgent` | no longer defer their moves, if they have handover |
//! | two thirds | `Last` | end without their states, if they have neither a taker nor a keeper |

use core::time::Duration;

use crate::config::HubConfig;
use crate::driver::StopReason;
use crate::migration::{Migrations, RESEND_INTERVAL, RETRY_BACKOFF};
use crate::registry::{Key, Row};
use crate::site::Site;
use crate::step::Step;
use crate::step::work::Work;
use crate::time::{Time, earlier};
use crate::wire::protocol::{Act, HubMessage, Phase, RowState};

/// The time that a leave saves for the transfer of a state whose instance is slow to end.
const LAST_TRANSFER: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum LeaveStage {
    Paced,
    Depositing,
    Urgent,
    Last,
}

/// This node's leave from the hub.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Leave {
    stage: LeaveStage,
    /// When each later stage begins.
    schedule: [(LeaveStage, Time); 3],
    ends_at: Time,
    /// Whether the leave has begun only because another node would take its children.
    is_guarded: bool,
    /// Whether the node has called for keepers, and still has one.
    deposits: bool,
    /// When the node calls for keepers next.
    announce_at: Option<Time>,
}

impl Leave {
    pub(super) fn deadline(&self) -> Option<Time> {
        let later = self.schedule.iter().filter(|(stage, _)| *stage > self.stage);
        earlier(later.map(|(_, at)| *at).min(), self.announce_at)
    }

    /// Whether a copy that its home has found no target for goes on serving, since a member may yet take it.
    fn awaits_taker(&self, site: &Site, key: &Key) -> bool {
        let subject = site.registry.record(key).and_then(|record| record.placement_subject(key));
        // Otherwise labels or a mapping tie the child to this node.
        let has_owner = subject.is_some_and(|subject| site.view.owner(&subject).is_some());
        if site.has_keeper() {
            return has_owner && self.stage == LeaveStage::Paced;
        }

        let has_company = site.peers.accepted().any(|peer| peer.phase() != Some(Phase::Leaving));
        let may_get_taker = if site.has_taker() { has_owner } else { self.is_guarded };
        has_company && may_get_taker && self.stage < LeaveStage::Last
    }
}

impl Migrations {
    /// Divides the time of a leave. A further request can only shorten the stages, and ends the guard.
    pub(crate) fn plan_leave(&mut self, now: Time, site: &Site, work: &mut Work, deadline: Time) {
        let timeout = deadline.since(now);
        // Without a taker, no successor is worth waiting for.
        let is_futile = site.has_keeper() && !site.expects_taker();
        let schedule = [
            (LeaveStage::Depositing, if is_futile { now } else { now + timeout / 3 }),
            (LeaveStage::Urgent, now + timeout / 2),
            (LeaveStage::Last, now + timeout / 3 * 2),
        ];

        let new = Leave {
            stage: LeaveStage::Paced,
            schedule,
            ends_at: deadline,
            is_guarded: false,
            deposits: false,
            announce_at: None,
        };
        let leave = self.leave.get_or_insert(new);
        leave.ends_at = leave.ends_at.min(deadline);
        for ((_, at), (_, sooner)) in leave.schedule.iter_mut().zip(schedule) {
            *at = sooner.min(*at);
        }
        if core::mem::take(&mut leave.is_guarded) {
            work.reconcile_all();
        }

        self.retry_suspended_by(now + RETRY_BACKOFF);
    }

    pub(crate) fn guard_leave(&mut self) {
        if let Some(leave) = &mut self.leave {
            leave.is_guarded = true;
        }
    }

    /// Begins the stages that are due, and calls for keepers. Returns whether this node deposits its states.
    pub(crate) fn advance_leave(&mut self, step: &mut Step<'_>, site: &Site, work: &mut Work) -> bool {
        let now = step.now;
        let Some(leave) = self.leave.as_mut().filter(|leave| leave.deadline().is_some_and(|at| at <= now)) else {
            return false;
        };

        let begun = leave.schedule.iter().filter(|(_, at)| *at <= now).map(|(stage, _)| *stage);
        let stage = begun.fold(leave.stage, Ord::max);
        let is_leaving = site.phase == Phase::Leaving;
        let deposits = is_leaving && site.has_keeper();
        if (stage, deposits) != (leave.stage, leave.deposits) {
            work.reconcile_all();
        }
        leave.stage = stage;
        leave.deposits = deposits;

        let is_done = is_leaving && site.supervisor.is_empty();
        leave.announce_at = (!is_done).then_some(now + RESEND_INTERVAL);
        if is_done || !deposits {
            return false;
        }

        for peer in site.view_peers() {
            step.send(&peer.member, HubMessage::Depositing);
        }
        true
    }

    pub(crate) fn is_leaving(&self) -> bool {
        self.leave.is_some()
    }

    /// When the running work of instances must have ended: after half of a leave, and otherwise never.
    pub(crate) fn end_of_work(&self) -> Time {
        let mut stages = self.leave.iter().flat_map(|leave| leave.schedule);
        let urgent = stages.find(|(stage, _)| *stage == LeaveStage::Urgent);
        urgent.map_or(Time(u64::MAX), |(_, at)| at)
    }

    /// Whether this leaving node ends all its copies at once, in order to deposit their states.
    pub(super) fn is_depositing(&self) -> bool {
        self.leave.as_ref().is_some_and(|leave| leave.deposits)
    }

    /// How long an instance may take to end. A state can leave only afterwards, so a callback that hangs must not use up
    /// the leave's time.
    pub(crate) fn time_to_stop(&self, now: Time, config: &HubConfig, sequence: u64) -> Duration {
        let leave = self
            .leave
            .as_ref()
            .filter(|leave| now < leave.ends_at && self.outlives_copy(sequence));
        let Some(left) = leave.map(|leave| leave.ends_at.since(now)) else { return config.stop_timeout };
        config.stop_timeout.min(left - LAST_TRANSFER.min(left / 2))
    }

    /// Whether this node's leave needs the child's state now, although the instance or a handler delays the move. A
    /// child without handover gains nothing from an early end.
    pub(crate) fn needs_state_now(&self, site: &Site, key: &Key) -> bool {
        self.leave.as_ref().is_some_and(|leave| leave.stage >= LeaveStage::Urgent) && site.move_settings(key).hands_over
    }

    /// The action that a leaving node takes with a serving copy in place of the order `act`. To end a copy and keep its
    /// state is safe without any order.
    pub(crate) fn act_in_leave(&self, site: &Site, key: &Key, mine: &Row, act: Option<Act>) -> Option<Act> {
        let Some(leave) = &self.leave else { return act };
        if mine.state != RowState::Running || !site.move_settings(key).hands_over {
            return act;
        }

        let drops_state = act == Some(Act::End(StopReason::Leaving));
        if drops_state && leave.awaits_taker(site, key) {
            return None;
        }

        let is_due = drops_state || leave.deposits && act.is_none();
        let may_deposit = || site.phase == Phase::Leaving && site.has_keeper() && !site.quorum().is_locked();
        if is_due && may_deposit() && !site.serves_elsewhere(key) {
            return Some(Act::Keep { yields: false });
        }
        act
    }
}
