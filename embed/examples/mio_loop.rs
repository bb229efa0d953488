//! A loop without frames, which sleeps in mio. The node's sockets are one source of events, and a UDP socket is another.
//! Each datagram names a device. The loop calls that device's counter, and answers with the count. It leaves when its
//! standard input closes. `.ci/embedded-hosts` takes three such nodes through a roll.
//!
//! `DIR` has the files from `process-hub certificate`, and the cluster's secret in the file `cookie`.

#[cfg(any(target_os = "linux", target_os = "macos"))]
fn main() -> Result<(), process_hub_embed::BoxError> {
    gateway::run()
}

#[cfg(not(any(target_os = "linux", target_os = "macos")))]
fn main() {
    eprintln!("this example needs Linux or macOS: elsewhere, sleep in `Tcp::wait`");
}

#[cfg(any(target_os = "linux", target_os = "macos"))]
mod gateway {
    use std::collections::BTreeMap;
    use std::io::{self, ErrorKind};
    use std::os::fd::AsRawFd;
    use std::sync::Arc;
    use std::time::{Duration, Instant};
    use std::{fs, thread};

    use mio::net::UdpSocket;
    use mio::unix::SourceFd;
    use mio::{Events, Interest, Poll, Token, Waker};
    use process_hub_core::Time;
    use process_hub_core::config::{HubConfig, NodeConfig};
    use process_hub_core::driver::{Effect, Reply};
    use process_hub_core::id::{ChildId, HubId, Kind, NodeId};
    use process_hub_core::spec::ChildSpec;
    use process_hub_core::wire::Cookie;
    use process_hub_embed::{BoxError, Children, Dir, Embedded, Instance, Setup, Tcp, Tls, TlsFiles};

    const TIMEOUT: Duration = Duration::from_secs(30);
    /// A turn reads at most this many datagrams, so that a flood cannot keep the node from its pump.
    const MAX_DATAGRAMS: usize = 256;
    const SOCKETS: Token = Token(0);
    const INPUT_CLOSED: Token = Token(1);

    struct Counters;

    impl Children for Counters {
        type Child = u64;

        fn start(&mut self, _: &Instance) -> Result<u64, BoxError> {
            Ok(0)
        }

        fn handle(&mut self, count: &mut u64, _: &[u8]) -> Result<Vec<u8>, BoxError> {
            *count += 1;
            Ok(count.to_string().into())
        }

        fn save(&mut self, count: &mut u64) -> Result<Vec<u8>, BoxError> {
            Ok(count.to_le_bytes().into())
        }

        fn load(&mut self, count: &mut u64, state: &[u8]) -> Result<(), BoxError> {
            *count = state.try_into().map_or(0, u64::from_le_bytes);
            Ok(())
        }
    }

    fn open() -> Result<(Embedded<u64>, Tls), BoxError> {
        let args: Vec<String> = std::env::args().collect();
        let [_, name, dir, addr, join @ ..] = &args[..] else {
            return Err("usage: mio_loop NAME DIR ADDRESS JOIN...".into());
        };

        let mut config = NodeConfig::new(NodeId::new(name)?, addr);
        config.join = join.iter().map(Into::into).collect();

        let mut hub = HubConfig::new(HubId::new("devices")?);
        hub.set("migration", "hot")?;
        hub.set("partition", "majority:3")?;

        let secret = fs::read_to_string(format!("{dir}/cookie"))?;
        let setup = Setup::new(config, hub, Cookie::new(secret.trim())?)?;
        let tls = Tls::new(Tcp::bind(addr)?, TlsFiles::in_dir(dir), &setup).map_err(|error| error.to_string())?;
        Ok((Embedded::new(setup, Dir::open(format!("{dir}/data"))?)?, tls))
    }

    pub(crate) fn run() -> Result<(), BoxError> {
        tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();
        let (mut node, mut tls) = open()?;
        let mut devices = UdpSocket::bind(tls.get_mut().local_addr()?)?;

        let mut poll = Poll::new()?;
        let registry = poll.registry();
        registry.register(&mut SourceFd(&tls.get_mut().as_raw_fd()), SOCKETS, Interest::READABLE)?;
        registry.register(&mut devices, SOCKETS, Interest::READABLE)?;

        // The thread gets a clone, because dropping the waker would take its event back.
        let waker = Arc::new(Waker::new(registry, INPUT_CLOSED)?);
        let of_thread = waker.clone();
        thread::spawn(move || (io::copy(&mut io::stdin(), &mut io::sink()), of_thread.wake()));

        let began = Instant::now();
        let now = || Time::ZERO + began.elapsed();
        let mut events = Events::with_capacity(8);
        let mut callers = BTreeMap::new();
        let mut datagram = [0; 64];
        let mut is_closing = false;
        while !node.has_left() {
            let mut datagrams = 0;
            while !is_closing
                && datagrams < MAX_DATAGRAMS
                && let Ok((len, from)) = devices.recv_from(&mut datagram)
            {
                datagrams += 1;
                let Ok(device) = ChildId::new(String::from_utf8_lossy(&datagram[..len]).trim()) else { continue };
                let spec = ChildSpec::new(device, Kind::new("counter")?, []);
                callers.insert(node.call_or_start(spec, "count", TIMEOUT), from);
            }

            for effect in node.pump(now(), &mut tls, &mut Counters)? {
                let Effect::Reply { id, reply } = effect else { continue };
                let Some(caller) = callers.remove(&id) else { continue };
                let answer = match reply {
                    Reply::Call(Ok(count)) => count,
                    failure => format!("{failure:?}").into(),
                };
                drop(devices.send_to(&answer, caller));
            }

            // The leave would fail the calls that are still open.
            if is_closing && callers.is_empty() {
                node.terminate(TIMEOUT);
            }

            // Ask last, because each request makes the next pump due at once. Unread datagrams bring no new event.
            let due_at = if datagrams == MAX_DATAGRAMS {
                Some(Time::ZERO)
            } else {
                node.next_timeout()
            };
            if let Err(error) = poll.poll(&mut events, due_at.map(|at| at.since(now())))
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error.into());
            }
            is_closing |= events.iter().any(|event| event.token() == INPUT_CLOSED);
        }

        Ok(())
    }
}
