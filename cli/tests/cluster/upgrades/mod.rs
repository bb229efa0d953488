//! Tests changing the release, the settings and a child's argument type node by node, and rolling those changes back.
//!
//! `.ci/run upgrades` builds the previous release and sets these variables:
//!
//! - `OLD_PROGRAM`: the program of the commit in `.ci/previous-release`. Default: the current build.
//! - `UPGRADE_STEPS`: `all` rolls out every change, and a number takes that many. Default: only the first, the new
//!   release.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread;

use process_hub_core::wire::{PREFIX, PROTOCOL, VERSIONS};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::support::cluster::{CHILDREN, add, agreed, cluster, meet, start_counters};
use crate::support::load::Load;
use crate::support::process::{Node, PROGRAM, run};
use crate::support::{service, until, when};

mod clock_drift;
mod metadata;

const COUNT: usize = 60;
const CALLS_A_SECOND: u32 = 200;
/// The protocol version of the previous release. It is this build's own until a message changes.
const PREVIOUS: u16 = *VERSIONS.start();

/// The smallest shift of this build's protocol versions that leaves none in common with the original ones.
const SHIFT: u16 = PROTOCOL - PREVIOUS + 1;

/// The program that the nodes run.
#[derive(Clone, Copy, Debug)]
enum Release {
    /// The previous release.
    Previous,
    /// The current build, limited to the protocol of the previous release.
    Held,
    /// The current build, with these flags.
    This(&'static str),
    /// The given release (1 or 2) of the user's program in `support::service`.
    Service(u8),
}

impl Release {
    fn program(self) -> (Command, String) {
        match self {
            Release::Previous => match std::env::var_os("OLD_PROGRAM") {
                Some(program) => (Command::new(program), String::new()),
                None => Release::Held.program(),
            },
            Release::Held => (Command::new(PROGRAM), format!("--max-protocol {PREVIOUS}")),
            Release::This(flags) => (Command::new(PROGRAM), flags.to_owned()),
            Release::Service(release) => (service::command(release), String::new()),
        }
    }

    fn start(self, name: &str, flags: &[&str]) -> Node {
        let (command, own) = self.program();
        Node::start_by(command, name, &[flags, &own.split_whitespace().collect::<Vec<_>>()].concat())
    }
}

/// A change that is rolled out to all nodes, and a check that it has taken effect.
type Step = (&'static str, Release, fn(&[&Node]));

const USUAL: Release = Release::This("");

/// The steps from and to the previous release.
const RELEASES: &[Step] = &[
    ("the new release, with the way back open", Release::Held, |nodes| {
        speak(nodes, PREVIOUS);
        metadata::changes(nodes);
    }),
    ("back to the previous release", Release::Previous, |nodes| {
        speak(nodes, PREVIOUS);
        metadata::changes(nodes);
    }),
    ("the new release", USUAL, |nodes| speak(nodes, PROTOCOL)),
];

/// The steps that change a setting or a type.
const SETTINGS_AND_TYPES: &[Step] = &[
    ("another max_restarts", Release::This("--set max_restarts=7"), |_| {}),
    ("back to the usual max_restarts", USUAL, |_| {}),
    ("hot swap", Release::This("--migration hot"), |nodes| follow(nodes, "migration", "hot:handover")),
    ("back to cold swap", USUAL, |nodes| follow(nodes, "migration", "cold:handover")),
    // Shorten `stop_timeout`: under a quorum, a restarted node first waits for the sum of `lease`, `stop_timeout` and
    // `pause_bound`.
    ("a majority quorum", Release::This("--partition majority:3 --set stop_timeout=1s"), |nodes| {
        follow(nodes, "partition", "majority:initial_cluster_size=3")
    }),
    ("back to divergence", USUAL, |nodes| follow(nodes, "partition", "divergence")),
    ("a user's program", Release::Service(1), |nodes| assert_eq!(start_with_bonus(nodes[0], "first"), 5)),
    ("one more field in the arguments", Release::Service(2), |nodes| {
        assert_eq!(start_with_bonus(nodes[0], "second"), 7)
    }),
    ("back to the former arguments", Release::Service(1), |nodes| {
        let values: Vec<_> = (0..3)
            .flat_map(|at| ["first", "second"].map(|id| add(nodes[at], &format!("{id}{at}"), 0)))
            .collect();
        assert_eq!(values, [5, 7, 5, 7, 5, 7]);
        assert_eq!(start_with_bonus(nodes[0], "third"), 5);
    }),
];

/// The steps that `UPGRADE_STEPS` selects.
fn steps() -> Vec<Step> {
    let all = [RELEASES, SETTINGS_AND_TYPES].concat();
    match std::env::var("UPGRADE_STEPS").as_deref().unwrap_or("1") {
        "all" => all,
        count => match count.parse() {
            Ok(count) => all[..count].to_vec(),
            Err(_) => panic!("UPGRADE_STEPS must be `all` or a number"),
        },
    }
}

/// Asserts that every node reports this protocol version for every member.
fn speak(nodes: &[&Node], version: u16) {
    for node in nodes {
        let (_, members) = node.get("/v1/members");
        let versions: Vec<&Value> = members.as_array().unwrap().iter().map(|row| &row["protocol"]).collect();
        assert_eq!(versions, [&json!(version); 3], "{}", node.name);
    }
}

/// Waits until `setting` has `value` on every node and no requested change is pending.
fn follow(nodes: &[&Node], setting: &str, value: &str) {
    for node in nodes {
        until(&format!("{} has {setting} {value}", node.name), || {
            let (_, settings) = node.get("/v1/hubs/demo/settings");
            when(settings["effective"][setting] == value && settings["waiting"] == json!({}), settings)
        });
    }
}

/// Starts three counters whose arguments include the new `bonus` field. Returns their initial value.
fn start_with_bonus(node: &Node, prefix: &str) -> i64 {
    let child = |at| json!({"id": format!("{prefix}{at}"), "kind": "counter", "args": {"from": 5, "bonus": 2}});
    let (_, result) = node.post(CHILDREN, &json!({"children": ([0, 1, 2].map(child))}));
    assert_eq!(result["status"], "ok", "{result}");
    add(node, &format!("{prefix}0"), 0)
}

fn declared(node: &Node) -> usize {
    node.get("/v1/hubs").1[0]["children"].as_u64().unwrap() as usize
}

fn flags(dir: &Path, name: &str, join: &str) -> Vec<String> {
    let data = dir.join(name).display().to_string();
    ["--leave-delay", "1", "--data-dir", &data, "--join", join]
        .map(str::to_owned)
        .into()
}

#[test]
fn changes_roll_out_and_back_under_load() {
    service::run_if_asked();
    let dir = tempfile::tempdir().unwrap();
    let n1 = Release::Previous.start("n1", &["--leave-delay", "1"]);
    let join = n1.listen.clone();
    let joiner = |name| {
        Release::Previous.start(name, &flags(dir.path(), name, &join).iter().map(String::as_str).collect::<Vec<_>>())
    };
    let mut nodes = [n1, joiner("n2"), joiner("n3")];
    let join = nodes.each_ref().map(|node| node.listen.as_str()).join(",");
    meet(&nodes.each_ref());
    start_counters(&nodes[0], "c", COUNT);

    for (description, release, has_taken_effect) in steps() {
        let children = declared(&nodes[0]);
        let load = Load::begin(&nodes.each_ref(), COUNT, Some(CALLS_A_SECOND));

        nodes = nodes.map(|node| {
            let (command, own) = release.program();
            let usual = flags(dir.path(), &node.name, &join);
            let all: Vec<&str> = usual.iter().map(String::as_str).chain(own.split_whitespace()).collect();
            let node = node.restart_by(command, &all);
            until(&format!("{description}: {} is ready", node.name), || {
                when(node.get("/v1/ready").0 == 200, node.get("/v1/ready"))
            });
            node
        });
        meet(&nodes.each_ref());
        has_taken_effect(&nodes.each_ref());

        let children = children.max(declared(&nodes[0]));
        agreed(&nodes.each_ref(), children);
        eprintln!("{}", load.check(&nodes.each_ref(), description));
    }
}

#[test]
fn the_protocol_of_each_member_is_reported() {
    let [n1, n2] = cluster(["n1", "n2"]);
    let n3 = Release::Previous.start("n3", &["--join", &n1.listen]);
    meet(&[&n1, &n2, &n3]);
    let table = String::from_utf8(run(&["members", "--admin", &n2.admin]).stdout).unwrap();
    let column: Vec<&str> = table.lines().filter_map(|line| line.split_whitespace().next_back()).collect();
    assert_eq!(column.join(" "), format!("PROTOCOL {PROTOCOL} {PROTOCOL} {PREVIOUS}"));

    if PREVIOUS == PROTOCOL {
        return;
    }

    n3.signal(Signal::TERM);
    n3.ended();
    let newest = format!("protocol={PROTOCOL}");
    let held = format!("protocol={PREVIOUS} held_by=\"n3\"");
    until("the version has fallen and risen", || {
        let log = n1.log();
        let printed: Vec<_> = log
            .iter()
            .filter_map(|line| Some(line.split_once("members speak hub=demo ")?.1))
            .collect();
        when(printed == [&newest, &held, &newest], format!("{printed:?}"))
    });
}

#[test]
fn a_limit_below_the_previous_protocol_is_refused() {
    let limit = (PREVIOUS - 1).to_string();
    let refused = run(&["node", "--name", "n1", "--listen", "127.0.0.1:0", "--admin", "off", "--max-protocol", &limit]);
    let printed = String::from_utf8(refused.stderr).unwrap();
    let names_version = printed.contains("protocol version") && printed.contains(&PREVIOUS.to_string());
    assert!(refused.status.code() == Some(2) && names_version, "{printed}");
}

#[test]
fn the_previous_release_opens_current_files() {
    reopen(Release::Held, Release::Previous);
}

#[test]
fn this_release_opens_the_previous_files() {
    reopen(Release::Previous, USUAL);
}

/// Checks that the release `reader` can restore the data directory of the release `writer`, and that the current build
/// reads the flight record (the file for `process-hub replay`).
fn reopen(writer: Release, reader: Release) {
    let dir = tempfile::tempdir().unwrap();
    let [data, record] = ["data", "record"].map(|name| dir.path().join(name).display().to_string());
    let flags = ["--data-dir", &data, "--set", "recovery_grace=0s"];
    let node = writer.start("n1", &[&flags[..], &["--record", &record]].concat());
    node.ready();
    start_counters(&node, "c", COUNT);
    let child =
        json!({"id": "full", "kind": "counter", "args": -3, "restart": "transient", "metadata": {"tag": "blue"}});
    assert_eq!(node.post(CHILDREN, &json!({"children": [child]})).0, 200);
    let specs = |node: &Node| run(&["export", "--admin", &node.admin]).stdout;
    let saved = specs(&node);
    node.signal(Signal::TERM);
    node.ended();

    let node = reader.start("n1", &flags);
    agreed(&[&node], COUNT + 1);
    assert_eq!((specs(&node), add(&node, "full", 0)), (saved, -3));

    // The writer must replay the record exactly. Another release may diverge, but must read every step.
    let [own, current] = [writer, USUAL].map(|release| {
        let output = release.program().0.args(["replay", &record, "--json"]).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    });
    let count = |key: &str| current[key].as_u64().unwrap();
    let read = count("replayed") + u64::from(current["equal"] == false) + count("not_replayed");
    assert_eq!((&own["equal"], &own["replayed"]), (&json!(true), &json!(read)), "{current}");
}

/// Forwards the first handshake frame, adding `by` to its protocol versions.
fn shift(mut from: &TcpStream, mut to: &TcpStream, by: i16) -> io::Result<()> {
    let mut prefix = [0; PREFIX];
    from.read_exact(&mut prefix)?;
    let mut frame = vec![0; u32::from_be_bytes(prefix) as usize];
    from.read_exact(&mut frame)?;

    for version in frame[4..8].chunks_mut(2) {
        let shifted = u16::from_be_bytes([version[0], version[1]]).saturating_add_signed(by);
        version.copy_from_slice(&shifted.to_be_bytes());
    }

    to.write_all(&[&prefix[..], &frame].concat())
}

/// Starts a proxy for `node` and returns its address. The proxy makes `node` and any peer that connects through it
/// appear to have no protocol version in common.
fn far_apart(node: &Node) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let target = node.listen.clone();
    thread::spawn(move || {
        for newer in listener.incoming().flatten() {
            let Ok(older) = TcpStream::connect(&target) else { return };
            let by = SHIFT.cast_signed();
            let _ = shift(&newer, &older, by).and_then(|()| shift(&older, &newer, -by));
            let _ = newer.shutdown(Shutdown::Write);
        }
    });

    addr
}

#[test]
fn node_without_a_common_version_is_rejected() {
    let [n1, n2] = cluster(["n1", "n2"]);
    start_counters(&n1, "c", COUNT);
    let before = agreed(&[&n1, &n2], COUNT);

    let n3 = Node::start("n3", &["--join", &far_apart(&n1)]);
    for (node, theirs) in [(&n1, PREVIOUS + SHIFT), (&n3, PREVIOUS - SHIFT)] {
        let words = format!("the other side speaks protocol versions {theirs} to {}", theirs + SHIFT - 1);
        until(&words, || {
            when(node.log().iter().any(|line| line.contains("ERROR") && line.contains(&words)), node.log())
        });
    }
    meet(&[&n1, &n2]);
    assert_eq!(n1.get("/v1/members").1.as_array().unwrap().len(), 2);
    assert_eq!((agreed(&[&n1, &n2], COUNT), declared(&n3)), (before, 0));
}
