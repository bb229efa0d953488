//! A loop without frames, which sleeps in mio. The node's sockets are one source of events, and a UDP socket is another.
//! Each datagram names a device. The loop calls that device's counter, and answers with the count.
//!
//! Give all nodes the same secret in `GATEWAY_COOKIE`.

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
    use std::io::ErrorKind;
    use std::os::fd::AsRawFd;
    use std::time::{Duration, Instant};

    use mio::net::UdpSocket;
    use mio::unix::SourceFd;
    use mio::{Events, Interest, Poll, Token};
    use process_hub_core::Time;
    use process_hub_core::config::{HubConfig, NodeConfig};
    use process_hub_core::driver::{Effect, Reply};
    use process_hub_core::id::{ChildId, HubId, Kind, NodeId};
    use process_hub_core::spec::ChildSpec;
    use process_hub_core::wire::Cookie;
    use process_hub_embed::{BoxError, Children, Embedded, Instance, Setup, Tcp};

    const TIMEOUT: Duration = Duration::from_secs(5);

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

    pub(crate) fn run() -> Result<(), BoxError> {
        let args: Vec<String> = std::env::args().collect();
        let [_, name, addr, join @ ..] = &args[..] else { return Err("usage: mio_loop NAME ADDRESS JOIN...".into()) };
        let mut config = NodeConfig::new(NodeId::new(name)?, addr);
        config.join = join.iter().map(Into::into).collect();
        let mut hub = HubConfig::new(HubId::new("devices")?);
        hub.set("migration", "hot:handover")?;
        let cookie = Cookie::new(std::env::var("GATEWAY_COOKIE")?)?;
        let mut node = Embedded::without_disk(Setup::new(config, hub, cookie)?)?;

        // Under TLS, register the `Tcp` in the same way, and then wrap it.
        let mut tcp = Tcp::bind(addr)?;
        let mut devices = UdpSocket::bind(tcp.local_addr()?)?;
        let mut poll = Poll::new()?;
        poll.registry()
            .register(&mut SourceFd(&tcp.as_raw_fd()), Token(0), Interest::READABLE)?;
        poll.registry().register(&mut devices, Token(1), Interest::READABLE)?;

        let began = Instant::now();
        let now = || Time::ZERO + began.elapsed();
        let mut events = Events::with_capacity(8);
        let mut callers = BTreeMap::new();
        let mut datagram = [0; 64];
        loop {
            while let Ok((len, from)) = devices.recv_from(&mut datagram) {
                let Ok(device) = ChildId::new(String::from_utf8_lossy(&datagram[..len]).trim()) else { continue };
                let spec = ChildSpec::new(device, Kind::new("counter")?, []);
                callers.insert(node.call_or_start(spec, "count", TIMEOUT), from);
            }

            for effect in node.pump(now(), &mut tcp, &mut Counters)? {
                let Effect::Reply { id, reply } = effect else { continue };
                let Some(caller) = callers.remove(&id) else { continue };
                let answer = match reply {
                    Reply::Call(Ok(count)) => count,
                    failure => format!("{failure:?}").into(),
                };
                drop(devices.send_to(&answer, caller));
            }

            // Ask last, because each request makes the next pump due at once.
            let timeout = node.next_timeout().map(|at| at.since(now()));
            if let Err(error) = poll.poll(&mut events, timeout)
                && error.kind() != ErrorKind::Interrupted
            {
                return Err(error.into());
            }
        }
    }
}
