//! Applies one random event, drawn from a fuzzer's bytes, to a `Host` (a node with a model of its driver).

use alloc::vec::Vec;
use core::time::Duration;

use super::{Draw, HostOf, Traffic, hub, name};
use crate::Time;
use crate::driver::{ChildEvent, DialFailure, ExitReason, Input, LinkEvent, Reply};
use crate::id::Member;

/// The maximum number of events in one run. The bounds that the host checks assume a short run.
const MOST: usize = 250;
/// The cap on simulated time. No real clock gets this far, and time arithmetic saturates at much later times, so that
/// they would all be equal.
const LAST: Time = Time(1 << 62);

impl Draw<'_> {
    /// Makes one thing happen to the host: a message, a request, a link's or a child's event, or the passing of time.
    /// Returns false instead once the bytes are used up, or after 250 events.
    ///
    /// # Panics
    /// When the node breaks an invariant.
    pub fn act<T: TryFrom<Traffic>, R: TryFrom<Reply>>(&mut self, host: &mut HostOf<T, R>) -> bool {
        if self.is_empty() || self.acts == MOST {
            return false;
        }
        self.acts += 1;
        host.traffic.clear();
        act(self, host);
        if let Some(hub) = host.node.hub(&hub()) {
            self.show(hub.view_hash());
            self.show(hub.registry().declared_digest());
            hub.local().for_each(|(_, sequence)| self.show(sequence));
        }
        true
    }
}

fn act<T: TryFrom<Traffic>, R: TryFrom<Reply>>(draw: &mut Draw<'_>, host: &mut HostOf<T, R>) {
    let config = &host.config.clone();
    let me = host.node.member().clone();
    match draw.below(20) {
        0 => host.step(Input::Tick),
        1..4 => host.run_to(host.node.next_timeout().unwrap_or(host.now).max(host.now)),
        4 => {
            let spans = [1, 10, 300, 2_000, 10_000, 3_600_000, 1 << 40].map(Duration::from_millis);
            let until = (host.now + draw.one(&spans)).min(LAST);
            host.run_to(until);
        }
        5..9 => {
            let message = draw.packet(config, &me);
            host.step(Input::Message { from: someone(draw, host), message });
        }
        9 => {
            let bytes = draw.frame(config, &me).into();
            host.step(Input::Frame { from: someone(draw, host), bytes });
        }
        10 | 11 => {
            let member = draw.member();
            let addr = member.node.as_str().into();
            let known = draw.coin().then(|| draw.boot());
            host.step(Input::Link(LinkEvent::Up { member, addr, dialled: None, known }));
        }
        12 => {
            let member = someone(draw, host);
            let addr = member.node.as_str().into();
            let node = draw.coin().then(|| draw.node());
            let reasons = [DialFailure::Refused, DialFailure::Unreachable, DialFailure::Myself, DialFailure::Duplicate];
            let reason = draw.one(&reasons);
            let events = [
                LinkEvent::Down { member: member.clone() },
                LinkEvent::Failed { addr, reason, node },
                LinkEvent::Congested { member: member.clone() },
                LinkEvent::Drained { member },
            ];
            host.step(Input::Link(draw.one(&events)));
        }
        13 => {
            let request = draw.start_request(host);
            host.ask(request);
        }
        14 => {
            let request = draw.stop_request();
            host.ask(request);
        }
        15 => {
            let request = draw.any_other_request(host);
            host.ask(request);
        }
        16 | 17 => {
            let which = draw.below(host.due.len());
            let how = draw.byte();
            if let Some(due) = host.due.remove(which) {
                host.answer(due, how);
            }
        }
        18 => {
            let reasons =
                [ExitReason::Normal, ExitReason::Shutdown, ExitReason::Killed, ExitReason::Error("no".into())];
            host.end(draw.byte(), draw.one(&reasons));
        }
        _ if draw.coin() => host.step(Input::Altering { hub: hub(), wanted: draw.coin() }),
        // An event for an instance that never existed.
        _ => {
            let sequence = 1_000 + u64::from(draw.byte());
            let events = [ChildEvent::Started, ChildEvent::Exited { reason: ExitReason::Normal }];
            host.step(Input::Child { hub: hub(), sequence, event: draw.one(&events) });
        }
    }
}

/// Draws a peer: usually a known member, sometimes an arbitrary one. Never the host's own name, which the handshake
/// would reject.
fn someone<T, R>(draw: &mut Draw<'_>, host: &HostOf<T, R>) -> Member {
    let known = host.node.members().into_iter().map(|info| info.member);
    let mut those: Vec<Member> = known.filter(|member| member.node != host.node.member().node).collect();
    if those.is_empty() || draw.below(8) == 0 {
        those = ["n2", "n3", "n4"].map(|node| Member { node: name(node), boot: draw.boot() }).to_vec();
    }
    draw.one(&those)
}
