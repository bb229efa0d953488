//! Embedded nodes: their sockets, their clock, and the simulation of a whole loop.

use std::io;
use std::time::Duration;

use process_hub::core::Time;
use process_hub::core::id::Addr;
use process_hub::core::links::LinkId;
use process_hub_embed::conformance::{Conformance, Failure, Faults, Loop, Next, Rule, Summary, check_sockets};
use process_hub_embed::{BoxError, Children, Embedded, Files, Setup, SocketEvent, Sockets, Tcp};
use promise_4e9edfe::{any, fields, signatures, variants};

/// Has only the methods that a loop must have.
struct Minimal;

impl Loop for Minimal {
    type Child = u8;

    fn node(&self) -> &Embedded<u8> {
        any()
    }

    fn node_mut(&mut self) -> &mut Embedded<u8> {
        any()
    }

    fn turn(&mut self, _now: Time, _sockets: &mut dyn Sockets) -> Result<Next, BoxError> {
        any()
    }

    fn event(&mut self, _choice: u8, _bytes: &[u8]) {}

    fn terminate(&mut self) {}
}

type Event = SocketEvent<'static>;
type StartLoop = fn(&u32, Setup, Box<dyn Files + Send>) -> Result<Minimal, BoxError>;

variants! {
    Event { Resolved(LinkId, &'static [Addr]), Failed(LinkId, &'static str) }
    Next { Wait(Option<Time>), Frame(Time), Exit }
    Rule { Overslept, ExitedEarly }
}

fields! {
    Setup { inputs_per_pump: usize }
}

signatures! {
    Minimal::check(&mut [&mut Minimal]) -> Result<(), BoxError>;
    Minimal::check_at_rest(&mut [&mut Minimal], Faults) -> Result<(), BoxError>;
    Conformance::nodes(Conformance, usize) -> Conformance;
    Conformance::simulate_loop(&Conformance, StartLoop) -> Result<Summary, Failure>;
    Summary::warnings(&Summary) -> Vec<String>;
    Tcp::wait(&mut Tcp, Option<Duration>) -> io::Result<()>;
}

fn set_time(children: &mut impl Children, now: Time) {
    children.set_time(now);
}

fn look_up(sockets: &mut dyn Sockets, link: LinkId, addr: &str) -> bool {
    sockets.look_up(link, addr)
}

fn max_sleep(sockets: &dyn Sockets) -> Option<Duration> {
    sockets.max_sleep()
}

fn sockets_conform<S: Sockets>(bind: impl FnMut(&str) -> Result<(S, String), BoxError>) -> Result<(), BoxError> {
    check_sockets(bind)
}
