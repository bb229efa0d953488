//! madsim as the harness's simulator.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use madsim::net::NetSim;
use madsim::runtime::Handle;
use madsim::task::NodeId;
use madsim::time::Instant;
use process_hub_testkit::platform::{LONGEST, Main, NodeStart, Platform, Relay, Setup, Simulator, Task, ip, name};
use process_hub_typed::{NodeHandle, StartNodeError};

use crate::{Madsim, MadsimTcp, executor};

const FIRST_HOST: Ipv4Addr = Ipv4Addr::new(192, 168, 0, 1);

impl Simulator for Madsim {
    fn run(setup: Setup, main: Main) {
        executor::run_past_panics(setup.seed, async move {
            NetSim::current().update_config(|config| config.send_latency = setup.latency);
            main(Machines::create(setup.machines, &setup.hosts)).await;
        });
    }
}

pub(crate) struct Machines {
    ids: Vec<NodeId>,
    origin: Instant,
}

impl Machines {
    pub(crate) fn create(nodes: usize, hosts: &[String]) -> Arc<Self> {
        let create = |name: &str, ip| Handle::current().create_node().name(name).ip(ip).build().id();
        let mut ids: Vec<_> = (0..nodes).map(|machine| create(&name(machine), ip(machine))).collect();
        for (host, bits) in hosts.iter().zip(FIRST_HOST.to_bits()..) {
            let ip = Ipv4Addr::from_bits(bits).into();
            NetSim::current().add_dns_record(host, ip);
            ids.push(create(host, ip));
        }

        Arc::new(Self { ids, origin: Instant::now() })
    }
}

impl Platform for Machines {
    fn now(&self) -> Duration {
        self.origin.elapsed()
    }

    fn sleep_until(&self, at: Duration) -> Task {
        Box::pin(crate::runtime::sleep_until(self.origin + at.min(2 * LONGEST)))
    }

    fn spawn(&self, task: Task) {
        madsim::task::spawn(task);
    }

    fn boot(&self, machine: usize, program: Task) {
        Handle::current().restart(self.ids[machine]);
        if let Some(node) = Handle::current().get_node(self.ids[machine]) {
            node.spawn(program);
        }
    }

    fn kill(&self, machine: usize) {
        // madsim would drop a paused machine's tasks in the caller's context, where their destructors could spawn.
        self.pause(machine, false);
        Handle::current().kill(self.ids[machine]);
    }

    fn start_relay(&self, relay: Relay) -> Task {
        relay.on(MadsimTcp, false)
    }

    fn start_node(&self, node: NodeStart) -> Task<Result<NodeHandle, StartNodeError>> {
        node.on(MadsimTcp)
    }

    fn fingerprint(&self) -> u64 {
        madsim::rand::random()
    }

    fn pause(&self, machine: usize, paused: bool) {
        let id = self.ids[machine];
        if paused {
            Handle::current().pause(id)
        } else {
            Handle::current().resume(id)
        }
    }

    fn cut(&self, from: usize, to: usize, cut: bool) -> bool {
        let act = if cut { NetSim::clog_link } else { NetSim::unclog_link };
        act(&NetSim::current(), self.ids[from], self.ids[to]);
        true
    }

    fn lose_packets(&self, share: f64) -> bool {
        NetSim::current().update_config(|config| config.packet_loss_rate = share);
        true
    }
}
