//! Applies one random event, drawn from a fuzzer's bytes, to a `Host` (a node with a model of its driver).

use alloc::vec::Vec;
use core::time::Duration;

use super::{Draw, Due, Host, describe, hub, name};
use crate::Time;
use crate::driver::{Belongings, ChildEvent, DialFailure, DropCause, ExitReason, Input, LinkEvent, Request};
use crate::id::{ChildId, Member};

/// The maximum number of events in one run. The bounds that the host checks assume a short run.
const MAX_ACTS: usize = 250;
/// The cap on simulated time. No real clock gets this far, and time arithmetic saturates at much later times, so that
/// they would all be equal.
const MAX_TIME: Time = Time(1 << 62);

/// One thing that happens to a host. An act names a child only for its words.
#[derive(Clone)]
pub(super) enum Act {
    Nothing,
    Step(Input),
    Ask(Request),
    RunTo(Time),
    Answer { due: Due, how: u8, child: Option<ChildId> },
    End { which: u8, reason: ExitReason, child: Option<ChildId> },
}

impl Draw<'_> {
    /// Makes one thing happen to the host: a message, a request, a link's or a child's event, or the passing of time.
    /// Returns false instead once the bytes are used up, or after 250 events.
    ///
    /// # Panics
    /// When the node breaks an invariant.
    pub fn act(&mut self, host: &mut Host) -> bool {
        if !self.begin_act(MAX_ACTS) {
            return false;
        }

        host.traffic.clear();
        let act = self.any_act(host);
        self.carry_out(act, host);
        true
    }

    pub(super) fn carry_out(&mut self, act: Act, host: &mut Host) {
        self.note(describe::act(host.now, host.node.member().node.clone(), act.clone()));
        match act {
            Act::Nothing => {}
            Act::Step(input) => host.step(input),
            Act::Ask(request) => drop(host.ask(request)),
            Act::RunTo(until) => host.run_to(until),
            Act::Answer { due, how, .. } => host.answer(due, how),
            Act::End { which, reason, .. } => host.end(which, reason),
        }

        if let Some(hub) = host.node.hub(&hub()) {
            self.show(hub.view_hash());
            self.show(hub.registry().declared_digest());
            for (_, sequence) in hub.local() {
                self.show(sequence);
            }
        }
    }

    /// Draws a driver's report about a mailbox, belongings or a move, which the node may not expect.
    fn mail_input(&mut self) -> Input {
        let event = match self.below(7) {
            0 => return Input::Dropped { hub: hub(), id: self.child(), cause: DropCause::Ended, count: self.number() },
            1 => ChildEvent::Room { free: self.short() },
            2 => ChildEvent::SnapshotPending { attempt: self.short(), is_busy: self.below(2) == 0 },
            5 => ChildEvent::Changed,
            6 => ChildEvent::Working { has_work: self.coin() },
            4 => ChildEvent::ServingBegun { result: if self.coin() { Ok(()) } else { Err("no".into()) } },
            _ => {
                let belongings = Belongings { timers: self.raw(4).into(), ..Belongings::default() }.into();
                ChildEvent::Belongings { attempt: self.short(), belongings }
            }
        };

        Input::Child { hub: hub(), sequence: self.number(), event }
    }

    fn any_act(&mut self, host: &mut Host) -> Act {
        match self.below(20) {
            0 => Act::Step(Input::Tick),
            1..4 => Act::RunTo(host.node.next_timeout().unwrap_or(host.now).max(host.now)),
            4 => {
                let spans = [1, 10, 300, 2_000, 10_000, 3_600_000, 1 << 40].map(Duration::from_millis);
                Act::RunTo((host.now + self.one(&spans)).min(MAX_TIME))
            }
            5..9 => self.message_act(host),
            9 => {
                let bytes = self.frame(&host.config, host.node.member()).into();
                Act::Step(Input::Frame { from: self.draw_peer(host), bytes })
            }
            10 | 11 => {
                let member = self.member();
                let addr = member.node.as_str().into();
                let known = self.coin().then(|| self.boot());
                Act::Step(Input::Link(LinkEvent::Up { member, addr, dialled: None, known }))
            }
            12 => {
                let member = self.draw_peer(host);
                let addr = member.node.as_str().into();
                let node = self.coin().then(|| self.node());
                let reasons =
                    [DialFailure::Refused, DialFailure::Unreachable, DialFailure::Myself, DialFailure::Duplicate];
                let reason = self.one(&reasons);
                let events = [
                    LinkEvent::Down { member: member.clone() },
                    LinkEvent::Failed { addr, reason, node },
                    LinkEvent::Congested { member: member.clone() },
                    LinkEvent::Drained { member },
                ];

                Act::Step(Input::Link(self.one(&events)))
            }
            13 => Act::Ask(self.start_request(host)),
            14 => Act::Ask(self.stop_request()),
            15 => Act::Ask(self.any_other_request(host)),
            16 | 17 => self.answer_act(host),
            18 => self.end_act(host),
            _ if self.coin() => Act::Step(Input::Altering { hub: hub(), wanted: self.coin() }),
            _ if self.coin() => Act::Step(self.mail_input()),
            // An event for an instance that never existed.
            _ => {
                let sequence = 1_000 + u64::from(self.byte());
                let events = [ChildEvent::Started, ChildEvent::Exited { reason: ExitReason::Normal }];
                Act::Step(Input::Child { hub: hub(), sequence, event: self.one(&events) })
            }
        }
    }

    pub(super) fn message_act(&mut self, host: &Host) -> Act {
        let message = self.packet(&host.config, host.node.member());
        Act::Step(Input::Message { from: self.draw_peer(host), message })
    }

    /// Takes one of the effects that await an answer.
    pub(super) fn answer_act(&mut self, host: &mut Host) -> Act {
        let which = self.below(host.due.len());
        let how = self.byte();
        let Some(due) = host.due.remove(which) else { return Act::Nothing };
        let child = match &due {
            Due::Start(hub, at) | Due::Stop(hub, at) | Due::Give(hub, at) | Due::Begin(hub, at) => {
                host.child_of(hub, *at)
            }
            Due::State(hub, at, _) | Due::Call(hub, at, _) => host.child_of(hub, *at),
            Due::Alter(.., spec) => Some(spec.id.clone()),
            Due::Load(_) => None,
        };
        Act::Answer { due, how, child }
    }

    pub(super) fn end_act(&mut self, host: &Host) -> Act {
        let reasons = [ExitReason::Normal, ExitReason::Shutdown, ExitReason::Killed, ExitReason::Error("no".into())];
        let which = self.byte();
        let reason = self.one(&reasons);
        let Some((hub, sequence)) = host.any_running(which) else { return Act::Nothing };
        Act::End { which, reason, child: host.child_of(&hub, sequence) }
    }

    /// Draws a peer: usually a known member, sometimes an arbitrary one. Never the host's own name, which the handshake
    /// would reject.
    fn draw_peer(&mut self, host: &Host) -> Member {
        let me = &host.node.member().node;
        let known = host.node.members().into_iter().map(|info| info.member);
        let mut those: Vec<Member> = known.filter(|member| member.node != *me).collect();
        if those.is_empty() || self.below(8) == 0 {
            let others = ["n1", "n2", "n3", "n4"].map(name).into_iter().filter(|node| node != me);
            those = others.map(|node| Member { node, boot: self.boot() }).collect();
        }

        self.one(&those)
    }
}
