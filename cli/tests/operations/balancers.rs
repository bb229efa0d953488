//! Tests nodes behind HAProxy in TCP mode with health checks, as a load balancer and as sidecars. `.ci/run balancers`
//! runs them.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread;

use tempfile::TempDir;

use crate::support::cluster::{add, agreed, meet, start_counters};
use crate::support::process::Node;
use crate::support::{ports, until, when};

const NODES: usize = 5;
const COUNT: usize = 12;
/// How many clusters form at the same time. A round mostly waits.
const LANES: usize = 4;

/// The defaults of the manual, with quicker checks.
const DEFAULTS: &str = "
global
    nbthread 1
    maxconn 200
defaults
    mode tcp
    timeout connect 2s
    timeout client 5m
    timeout server 5m
    default-server check inter 300ms rise 1 fall 1
";

#[derive(Clone, Copy, PartialEq)]
enum Role {
    /// The nodes know only the balancer's name. It checks that their ports are open.
    Balancer,
    /// The same, but it checks that the nodes are ready, as a Kubernetes Service does.
    BalancerOfReadyNodes,
    /// Each node advertises a proxy in front of it, and joins the proxies of all.
    Sidecars,
}

/// HAProxy, and the addresses and disks of five nodes.
struct Site {
    haproxy: Child,
    dir: TempDir,
    role: Role,
    /// The balancer is the first.
    fronts: [SocketAddr; NODES],
    listens: [SocketAddr; NODES],
    admins: [SocketAddr; NODES],
}

impl Site {
    fn new(role: Role) -> Site {
        let [fronts, listens, admins] = [(); 3].map(|()| [(); NODES].map(|()| ports::closed()));
        let section = |at: usize| match role {
            Role::Sidecars => format!("listen n{at}\n bind {}\n server n{at} {}\n", fronts[at], listens[at]),
            Role::Balancer => format!(" server n{at} {}\n", listens[at]),
            Role::BalancerOfReadyNodes => format!(" server n{at} {} port {}\n", listens[at], admins[at].port()),
        };
        let mut config = DEFAULTS.to_owned();
        if role != Role::Sidecars {
            config += &format!("listen hub\n bind {}\n balance roundrobin\n", fronts[0]);
        }
        if role == Role::BalancerOfReadyNodes {
            config += " option httpchk\n http-check send meth GET uri /v1/ready ver HTTP/1.1 hdr host localhost\n";
        }
        config.extend((0..NODES).map(section));
        // These checks send HTTP to the nodes' own ports by mistake.
        config += "backend mistaken\n option httpchk GET /\n";
        config.extend((0..NODES).map(|at| format!(" server n{at} {}\n", listens[at])));

        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("haproxy.cfg");
        fs::write(&path, config).unwrap();
        let haproxy = Command::new("haproxy")
            .args(["-db", "-q", "-f"])
            .arg(path)
            .stdin(Stdio::null())
            .spawn();
        let haproxy = haproxy.unwrap_or_else(|error| panic!("haproxy does not start: {error}"));
        let mut site = Site { haproxy, dir, role, fronts, listens, admins };
        until("HAProxy listens", || {
            assert_eq!(site.haproxy.try_wait().unwrap(), None, "HAProxy has ended");
            TcpStream::connect(fronts[0])
        });
        site
    }

    fn data(&self, at: usize) -> String {
        self.dir.path().join(format!("n{at}")).display().to_string()
    }

    fn start(&self, at: usize) -> Node {
        let (join, advertise) = match self.role {
            Role::Sidecars => (self.fronts.map(|front| front.to_string()).join(","), self.fronts[at]),
            _ => (format!("localhost:{}", self.fronts[0].port()), self.listens[at]),
        };
        let listen = self.listens[at];
        let admin = self.admins[at];
        let flags = format!(
            "--listen {listen} --advertise {advertise} --admin {admin} --join {join} --migration hot \
             --leave-delay 0 --set recovery_grace=1s --data-dir"
        );
        let data = self.data(at);
        Node::start(&format!("n{at}"), &Vec::from_iter(flags.split(' ').chain([data.as_str()])))
    }

    /// Starts the first `count` nodes, and waits until they are one cluster.
    fn cluster(&self, count: usize) -> Vec<Node> {
        let nodes = Vec::from_iter((0..count).map(|at| self.start(at)));
        meet(&Vec::from_iter(&nodes));
        for node in nodes.iter() {
            drop(node.ready());
        }
        nodes
    }

    /// Whether the disk of a node has all counters.
    fn has_saved(&self, at: usize) -> bool {
        let files = fs::read_dir(self.data(at)).unwrap().flatten().map(|file| file.path());
        let mut saved = files.filter(|path| path.extension().is_some_and(|extension| extension == "phsaved"));
        let Some(bytes) = saved.next().and_then(|path| fs::read(path).ok()) else { return false };
        let text = String::from_utf8_lossy(&bytes);
        (0..COUNT).all(|number| text.contains(&format!("counter-{number}")))
    }
}

impl Drop for Site {
    fn drop(&mut self) {
        let _ = self.haproxy.kill();
        let _ = self.haproxy.wait();
    }
}

#[test]
#[ignore = "long"]
fn five_nodes_that_know_one_balanced_name_form_one_cluster() {
    let rounds: usize = std::env::var("BALANCER_ROUNDS").map_or(LANES, |rounds| rounds.parse().unwrap());
    thread::scope(|scope| {
        for lane in 0..LANES {
            scope.spawn(move || {
                for _ in (lane..rounds).step_by(LANES) {
                    let site = Site::new(Role::Balancer);
                    site.cluster(NODES);
                }
            });
        }
    });
}

fn survives_a_roll_and_a_total_crash(role: Role) {
    let site = Site::new(role);
    let mut nodes = site.cluster(NODES);
    let ids = Vec::from_iter((0..COUNT).map(|number| format!("counter-{number}")));
    start_counters(&nodes[0], "counter-", COUNT);
    agreed(&Vec::from_iter(&nodes), COUNT);
    for id in ids.iter() {
        assert_eq!(add(&nodes[0], id, 100), 100);
    }

    // The roll goes on as soon as a node is ready, so a node that is ready alone would lose the counts.
    for at in 0..NODES {
        let old = nodes.remove(0);
        old.signal(rustix::process::Signal::TERM);
        assert!(old.ended().0.success());

        let new = site.start(at);
        new.ready();
        let (_, hubs) = new.get("/v1/hubs");
        assert!(hubs[0]["nodes"].as_array().unwrap().len() > 1, "n{at} is ready alone: {hubs}");

        nodes.push(new);
        meet(&Vec::from_iter(&nodes));
    }
    agreed(&Vec::from_iter(&nodes), COUNT);
    for id in ids.iter() {
        assert_eq!(add(&nodes[0], id, 0), 100, "{id}");
    }

    until("the children are saved", || when((0..NODES).all(|at| site.has_saved(at)), ()));
    nodes.into_iter().for_each(Node::kill);
    // Two nodes stay down at first, so the proxy accepts their connections and closes them.
    let mut nodes = site.cluster(3);
    agreed(&Vec::from_iter(&nodes), COUNT);
    nodes.extend((3..NODES).map(|at| site.start(at)));
    meet(&Vec::from_iter(&nodes));
    agreed(&Vec::from_iter(&nodes), COUNT);
}

#[test]
#[ignore = "long"]
fn nodes_behind_a_balancer_survive_a_roll_and_a_total_crash() {
    survives_a_roll_and_a_total_crash(Role::Balancer);
}

#[test]
#[ignore = "long"]
fn nodes_behind_a_balancer_of_ready_nodes_survive_a_roll_and_a_total_crash() {
    survives_a_roll_and_a_total_crash(Role::BalancerOfReadyNodes);
}

#[test]
#[ignore = "long"]
fn nodes_behind_sidecars_survive_a_roll_and_a_total_crash() {
    survives_a_roll_and_a_total_crash(Role::Sidecars);
}
