//! The user's own loop as a simulated process.

use core::any::Any;
use core::time::Duration;
use std::format;
use std::vec::Vec;

use process_hub_core::driver::Request;
use process_hub_core::id::RequestId;
use process_hub_core::{Node, Time};
use process_hub_history::checks::contract::Faults;

use super::recorder::Recorder;
use super::{Driver, Probes, Replies, Rule};
use crate::{BoxError, Embedded, Sockets};

/// How long after its timeout a node may be pumped, as the manual promises.
const MAX_DELAY: Duration = Duration::from_millis(100);
/// The time that one step of the core takes, as on a busy machine. So a long pump delays the next.
const STEP_TIME: Duration = Duration::from_micros(50);

/// One process of your program, for [`Conformance::simulate_loop`](super::Conformance::simulate_loop). Your `main` calls
/// the same methods, with the real clock and sockets. The guide is `docs/core/simulate-embedded.md`, in the project's
/// source.
pub trait Loop: Sized + 'static {
    /// The type of the node's children.
    type Child;

    /// The process's node.
    fn node(&self) -> &Embedded<Self::Child>;

    /// The same node, through which the test's operator moves children.
    fn node_mut(&mut self) -> &mut Embedded<Self::Child>;

    /// Runs one turn, which pumps the node. `now` is the time since the process began. An error fails the run.
    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets) -> Result<Next, BoxError>;

    /// Something arrives from outside, such as a device's message. The seed or the fuzzer picks `choice` and `bytes`.
    /// A turn follows. Events come only after the node was ready, and not after `terminate`.
    fn event(&mut self, choice: u8, bytes: &[u8]);

    /// The process gets SIGTERM. A turn follows, and some later turn must return [`Next::Exit`].
    fn terminate(&mut self);

    /// When the next timer of the loop itself is due, such as that of a retry. The run fails with [`Rule::Overslept`]
    /// if the loop asks to sleep over 100 ms past this time.
    fn next_timer(&self) -> Option<Time> {
        None
    }

    /// Checks all running processes, after each turn of any of them.
    fn check(_cluster: &mut [&mut Self]) -> Result<(), BoxError> {
        Ok(())
    }

    /// Checks all running processes once events and faults have paused. The run fails if the error lasts for 75 s.
    /// `faults` is the worst level so far: beyond [`Faults::Planned`], calls may have failed and states may be lost.
    fn check_at_rest(_cluster: &mut [&mut Self], _faults: Faults) -> Result<(), BoxError> {
        Ok(())
    }
}

/// How a loop goes on after a turn.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Next {
    /// It sleeps until a socket has an event, or until this time.
    Wait(Option<Time>),
    /// It sleeps until this time, and ignores its sockets meanwhile.
    Frame(Time),
    /// The process ends.
    Exit,
}

/// A [`Loop`] without its type.
pub trait AnyLoop: Any {
    fn event(&mut self, bytes: &[u8]);
    fn terminate(&mut self);
    /// The last turn's result, and how long that turn has taken.
    fn last_turn(&self) -> (Next, Duration);
    fn has_left(&self) -> bool;
    /// Runs the user's check of this process and the `others`.
    fn check(&mut self, others: Vec<&mut dyn AnyLoop>, at_rest: Option<Faults>) -> Result<(), BoxError>;
}

pub(super) struct Process<L> {
    user: L,
    next: Next,
    took: Duration,
    is_terminated: bool,
}

impl<L: Loop> Process<L> {
    pub(super) fn new(mut user: L) -> Self {
        user.node_mut().tap.get_or_insert_default().recorder = Some(Recorder::default());
        Self {
            user,
            next: Next::Wait(Some(Time::ZERO)),
            took: Duration::ZERO,
            is_terminated: false,
        }
    }

    fn recorder(&mut self) -> &mut Recorder {
        self.user
            .node_mut()
            .tap
            .get_or_insert_default()
            .recorder
            .get_or_insert_default()
    }

    /// The rule that the last turn has broken.
    fn mistake(&self, now: Time) -> Option<(Rule, &'static str)> {
        let node = self.user.node();
        let misses = |until: Option<Time>, due: Option<Time>| {
            due.is_some_and(|due| until.is_none_or(|until| until > due.max(now) + MAX_DELAY))
        };
        let may_exit = node.has_left() || self.is_terminated && node.tap.as_ref().is_some_and(|tap| tap.has_stayed);
        match self.next {
            Next::Wait(until) if misses(until, node.next_timeout()) => {
                Some((Rule::Overslept, "sleeps past `next_timeout`: ask for it after the turn's last request"))
            }
            Next::Wait(until) if misses(until, self.user.next_timer()) => {
                Some((Rule::Overslept, "sleeps past `next_timer`: wait for the earlier of that and `next_timeout`"))
            }
            Next::Frame(until) if until > now + MAX_DELAY => Some((
                Rule::Overslept,
                "ignores its sockets for over 100 ms: shorten the frame, or wait for the sockets",
            )),
            Next::Exit if !may_exit => {
                Some((Rule::ExitedEarly, "exits too early: call `terminate`, and pump until `has_left`"))
            }
            _ => None,
        }
    }
}

impl<L: Loop> Driver for Process<L> {
    fn request(&mut self, request: Request) -> RequestId {
        let node = self.user.node_mut();
        let id = node.request(request);
        node.tap.get_or_insert_default().requests.insert(id);
        id
    }

    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets, probes: &mut Probes) -> Result<Replies, BoxError> {
        self.recorder().last_operation = probes.history.last_operation;
        self.recorder().loses_snapshot = probes.loses_snapshot;
        let next = self.user.turn(now, sockets);
        probes.loses_snapshot = self.recorder().loses_snapshot;
        probes.history.last_operation = self.recorder().last_operation;

        // The story needs the steps of a failing turn too.
        self.user.node_mut().record_pump(probes);
        self.next = next?;

        if let Some((rule, text)) = self.mistake(now) {
            probes
                .broken
                .get_or_insert((rule, format!("{} {text}", self.node().member().node)));
        }

        let tap = self.user.node_mut().tap.get_or_insert_default();
        self.took = STEP_TIME * core::mem::take(&mut tap.steps);
        Ok(core::mem::take(&mut tap.replies))
    }

    fn next_timeout(&self) -> Option<Time> {
        match self.next {
            Next::Wait(until) => until,
            Next::Frame(until) => Some(until),
            Next::Exit => None,
        }
    }

    fn node(&self) -> &Node {
        self.user.node().node()
    }

    fn as_loop(&mut self) -> Option<&mut dyn AnyLoop> {
        Some(self)
    }
}

impl<L: Loop> AnyLoop for Process<L> {
    fn event(&mut self, bytes: &[u8]) {
        let (choice, bytes) = bytes.split_first().unwrap_or((&0, &[]));
        self.user.event(*choice, bytes);
    }

    fn terminate(&mut self) {
        self.is_terminated = true;
        self.user.terminate();
    }

    fn last_turn(&self) -> (Next, Duration) {
        (self.next, self.took)
    }

    fn has_left(&self) -> bool {
        self.user.node().has_left()
    }

    fn check(&mut self, others: Vec<&mut dyn AnyLoop>, at_rest: Option<Faults>) -> Result<(), BoxError> {
        let others = others
            .into_iter()
            .filter_map(|other| (other as &mut dyn Any).downcast_mut::<Self>());
        let mut cluster = Vec::from_iter([self].into_iter().chain(others).map(|process| &mut process.user));
        match at_rest {
            Some(faults) => L::check_at_rest(&mut cluster, faults),
            None => L::check(&mut cluster),
        }
    }
}
