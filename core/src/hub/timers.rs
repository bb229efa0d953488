//! The timers of a hub in one table: why each exists, when it is due, and what happens then.

use crate::hub::{Hub, Step};
use crate::peers::peer::Peer;
use crate::protocol::Phase;
use crate::time::{Time, earlier};

/// A reason to want a tick.
#[derive(Clone, Copy, Debug)]
enum Timer {
    /// A lease has to be renewed or runs out, a fence or a restarted node's wait is over, or a loss is forgotten.
    Quorum,
    /// Members that have not marked the view are left out of it.
    Barrier,
    /// Anti-entropy, once in each `sync_interval`; what is remembered of the past is pruned with it.
    Sync,
    /// The load balancer wants this node's load.
    Load,
    /// A question of a comparison has no answer.
    Comparison,
    /// A member has not acknowledged a batch, or not answered a hello.
    Retransmit,
    /// The user's handlers have not answered an `Alter`.
    Alter,
    /// A snapshot, a transfer or a state that is kept has taken too long.
    Handover,
    /// The deadline of a start or a stop.
    Request,
    /// The deadline of a call.
    Call,
    /// A get-or-start has backed off, and looks at its child again.
    GetOrStart,
    /// A child that failed, or failed to move, may be tried again.
    BackOff,
    /// A busy instance has put its move off for as long as it may.
    Deferral,
    /// A joining node stops looking for others.
    Join,
    /// The deadline of an operator's move or drain.
    Steering,
    /// Changes have waited for the pace of broadcasts.
    Broadcast,
}

impl Timer {
    /// In the order in which they expire within one tick: nothing starts before the quorum is checked.
    const ALL: [Self; 16] = [
        Self::Quorum,
        Self::Barrier,
        Self::Sync,
        Self::Load,
        Self::Comparison,
        Self::Retransmit,
        Self::Alter,
        Self::Handover,
        Self::Request,
        Self::Call,
        Self::GetOrStart,
        Self::BackOff,
        Self::Deferral,
        Self::Join,
        Self::Steering,
        Self::Broadcast,
    ];
}

impl Hub {
    /// When the hub needs its next tick; a time that has passed means at once.
    #[must_use]
    pub fn next_timeout(&self) -> Option<Time> {
        if self.has_work() {
            return Some(Time::ZERO);
        }
        Timer::ALL.iter().fold(None, |next, timer| earlier(next, self.due_at(*timer)))
    }

    /// Each timer does a bounded amount of work. One that has more left is due again at once.
    pub(super) fn tick(&mut self, step: &mut Step<'_>) {
        #[cfg(feature = "sabotage")]
        self.talk_too_much(step);
        for timer in Timer::ALL {
            if self.due_at(timer).is_some_and(|at| at <= step.now) {
                self.expire(step, timer);
            }
        }
    }

    #[inline(always)]
    fn due_at(&self, timer: Timer) -> Option<Time> {
        let takes_part = self.phase != Phase::Joining;
        match timer {
            Timer::Quorum => self.quorum.deadline(takes_part),
            Timer::Barrier => self.view.deadline().filter(|_| takes_part),
            Timer::Sync => Some(self.replication.sync_at()),
            Timer::Load => self.placement.load_at(),
            Timer::Comparison => self.replication.pulls.deadline(),
            Timer::Retransmit => self.peers.values().map(Peer::deadline).fold(None, earlier),
            Timer::Alter => self.supervisor.alters.deadline(),
            Timer::Handover => self.migrations.deadline(),
            Timer::Request => self.requests.deadline(),
            Timer::Call => self.calls.deadline(),
            Timer::GetOrStart => self.getters.deadline(),
            Timer::BackOff => self.supervisor.deadline(),
            Timer::Deferral => self.placement.deferrals.deadline(),
            Timer::Join => self.join_deadline(),
            Timer::Steering => self.placement.moves.deadline(),
            Timer::Broadcast => self.broadcast_at(),
        }
    }

    fn expire(&mut self, step: &mut Step<'_>, timer: Timer) {
        match timer {
            Timer::Quorum => self.expire_quorum(step),
            Timer::Barrier => self.expire_view(step),
            Timer::Sync => self.sync(step),
            Timer::Load => self.ask_for_load(step),
            Timer::Comparison => self.replication.pulls.repeat(step.now).iter().for_each(|peer| self.ask(step, peer)),
            Timer::Retransmit => self.expire_peers(step),
            Timer::Alter => self.expire_alters(step),
            Timer::Handover => {
                let (sources, takers) = self.migrations.due(step.now, self.config.slice());
                sources.into_iter().for_each(|sequence| self.expire_source(step, sequence));
                takers.into_iter().for_each(|sequence| self.expire_taker(step, sequence));
            }
            Timer::Request => self.expire_requests(step),
            Timer::Call => {
                for _ in 0..self.config.slice() {
                    let Some(number) = self.calls.next_expired(step.now) else { break };
                    self.expire_call(step, number);
                }
            }
            Timer::GetOrStart => self.expire_getters(step),
            Timer::BackOff => {
                for _ in 0..self.config.pass() {
                    let Some(key) = self.supervisor.next_due(step.now) else { break };
                    step.look_at(&key);
                }
            }
            Timer::Deferral => self.expire_deferrals(step),
            // Other inputs may end these waits, too, so the end of each step looks at them.
            Timer::Join | Timer::Steering | Timer::Broadcast => {}
        }
    }
}
