//! An embedded node beside the program, as `docs/core/mixed-clusters.md` describes it.

mod node;

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use process_hub_codec::{Error, decode, decode_state, encode, encode_args, encode_bincode, encode_state};
use process_hub_core::config::{HubConfig, Migration, NodeConfig};
use process_hub_core::driver::{ChildEvent, Effect, ExitReason, Input, Reply, Request};
use process_hub_core::id::{ChildId, HubId};
use process_hub_core::request::{StartOptions, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::steering::{Steer, Steered};
use process_hub_tcp::kinds;
use serde::{Deserialize, Serialize};

use self::node::Embedded;
use crate::support::cluster::{agreed, cluster_with, sees};
use crate::support::process::{Node, assert_prints, client, eventually_prints};
use crate::support::{WAIT_TIMEOUT, until, when};

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Message {
    Add(i64),
    Get,
}

#[derive(Serialize, Deserialize)]
struct Count {
    value: i64,
}

/// The request to pass to the node, in an `Input::Request`.
fn add(hub: HubId, child: ChildId, amount: i64) -> Result<Request, Error> {
    let payload = encode(&Message::Add(amount))?;
    Ok(Request::Call { hub, to: Target::Child(child), payload, timeout: Duration::from_secs(30) })
}

/// Reads the bytes of the `Reply::Call` that answers the request.
fn count(reply: &[u8]) -> Result<i64, Error> {
    Ok(decode::<Count>(reply)?.value)
}

struct Counter(i64);

impl Counter {
    fn start(args: &[u8]) -> Result<Self, Error> {
        Ok(Self(decode::<Option<i64>>(args)?.unwrap_or(0)))
    }

    fn handle(&mut self, message: &[u8]) -> Result<Bytes, Error> {
        if let Message::Add(amount) = decode(message)? {
            self.0 = self.0.saturating_add(amount);
        }
        encode(&Count { value: self.0 })
    }

    fn save(&self) -> Result<Bytes, Error> {
        encode_state(&self.0)
    }

    fn load(&mut self, state: &[u8]) -> Result<(), Error> {
        self.0 = decode_state(state)?;
        Ok(())
    }
}

const HOT_SWAP: [&str; 4] = ["--migration", "hot", "--label", "counters"];
/// The embedded node refuses this count as a state.
const UNLUCKY: i64 = 666;

fn hub() -> HubId {
    HubId::new("demo").unwrap()
}

/// Answers the effects of the manual's table. The kind `room` is a counter under a name that the program lacks.
fn answer(counters: &mut BTreeMap<u64, Counter>, effect: Effect) -> Option<Input> {
    let text = |error: Error| error.to_string().into();
    let (sequence, event) = match effect {
        Effect::Start { spec, pid, .. } => {
            counters.insert(pid.sequence, Counter::start(&spec.args).unwrap());
            (pid.sequence, ChildEvent::Started)
        }
        Effect::Deliver { sequence, call, payload, .. } => {
            let reply = counters.get_mut(&sequence)?.handle(&payload).map_err(text);
            (sequence, ChildEvent::Replied { call: call?, reply })
        }
        Effect::TakeState { sequence, attempt, .. } => {
            let state = counters[&sequence].save().map_err(text);
            (sequence, ChildEvent::State { attempt, state, queued: Vec::new() })
        }
        Effect::GiveState { sequence, state, .. } if decode_state(&state) == Ok(UNLUCKY) => {
            (sequence, ChildEvent::StateTaken { result: Err("not my state".into()) })
        }
        Effect::GiveState { sequence, state, .. } => {
            (sequence, ChildEvent::StateTaken { result: counters.get_mut(&sequence)?.load(&state).map_err(text) })
        }
        Effect::BeginServing { sequence, .. } => (sequence, ChildEvent::ServingBegun { result: Ok(()) }),
        Effect::Stop { sequence, .. } => {
            counters.remove(&sequence);
            (sequence, ChildEvent::Exited { reason: ExitReason::Shutdown })
        }
        _ => return None,
    };

    Some(Input::Child { hub: hub(), sequence, event })
}

/// Starts the embedded node g1, and waits until it is in the hub of `nodes`.
fn join(nodes: &[&Node], labels: &[&str], weight: u32) -> Embedded {
    let mut config = NodeConfig::new("g1".parse().unwrap(), "");
    config.join = vec![nodes[0].listen.as_str().into()];
    config.labels = labels.iter().collect();
    config.weight = weight;

    let mut counters = BTreeMap::new();
    let g1 = Embedded::start(config, move |effect| answer(&mut counters, effect));
    let config = HubConfig { migration: Migration::hot_swap().with_handover(), ..HubConfig::new(hub()) };
    assert_eq!(g1.ask(Request::open_hub(config)), Reply::Opened(Ok(())));

    let names = Vec::from_iter(nodes.iter().map(|node| node.name.as_str()).chain(["g1"]));
    for node in nodes {
        sees(node, &names);
    }

    g1
}

fn add_through(g1: &Embedded, child: &str, amount: i64) -> i64 {
    until("g1 knows the child", || match g1.ask(add(hub(), child.parse().unwrap(), amount).unwrap()) {
        Reply::Call(Ok(reply)) => Ok(count(&reply).unwrap()),
        other => Err(format!("{other:?}")),
    })
}

/// Starts the counter `c1`, and waits until g1 can call it.
fn start_counter(n1: &Node, g1: &Embedded, count: i64) {
    assert_prints(
        n1,
        &["start", "c1", "--kind", "counter", "--args", &count.to_string(), "--requires", "counters"],
        "1 started",
    );
    assert_eq!(add_through(g1, "c1", 0), count);
}

#[test]
fn an_embedded_node_calls_a_counter_and_takes_its_state() {
    let n1 = Node::start("n1", &HOT_SWAP);
    let g1 = join(&[&n1], &["counters"], 0);
    start_counter(&n1, &g1, 10);
    assert_eq!(add_through(&g1, "c1", 3), 13);
    assert_prints(&n1, &["migrate", "c1", "g1"], "c1 runs on g1");
    assert_prints(&n1, &["call", "c1", r#"{"add":3}"#], r#"{"value":16}"#);

    let (status, printed) = client(&n1, &["doctor", "--all"]);
    assert!(printed.contains("note no_admin_service: g1 has no admin service"), "{status}: {printed}");
    assert!(!printed.contains("no_answer") && !printed.contains("unchecked"), "{printed}");
    for (command, request) in [("drain", "Steer::Drain"), ("cordon", "Steer::Cordon")] {
        let (status, printed) = client(&n1, &[command, "g1"]);
        assert!(status == 2 && printed.contains("g1 has no admin service") && printed.contains(request), "{printed}");
    }
    // Follow that advice.
    let drain = Request::Steer { hub: hub(), act: Steer::Drain { deadline: WAIT_TIMEOUT } };
    assert_eq!(g1.ask(drain), Reply::Steered(Ok(Steered::Drained(0))));
    assert_prints(&n1, &["call", "c1", r#"{"get":null}"#], r#"{"value":16}"#);
}

#[test]
fn a_refused_state_is_logged_and_explained_by_every_node() {
    let [n1, n2] = cluster_with(["n1", "n2"], &HOT_SWAP);
    let g1 = join(&[&n1, &n2], &["counters"], 0);
    start_counter(&n1, &g1, UNLUCKY);

    let giver = if agreed(&[&n1, &n2], 1)["c1"].0 == "n1" { &n1 } else { &n2 };
    let reason = "its successor refused the state: not my state";
    until("the move begins", || {
        client(giver, &["migrate", "c1", "g1", "--timeout", "1s"]);
        let (_, printed) = client(giver, &["explain", "c1"]);
        when(printed.contains("c1 belongs to g1"), printed)
    });

    giver.logs(&["WARN", "a handover has failed", "id=c1", "to=g1", reason]);
    for node in [&n1, &n2] {
        eventually_prints(
            node,
            &["explain", "c1"],
            &format!("its handover to g1 has failed, and is tried again: {reason}"),
        );
    }

    // The loss of the target ends the attempts.
    drop(g1);
    eventually_prints(giver, &["explain", "c1"], "it is where it belongs");
    assert_prints(giver, &["call", "c1", r#"{"get":null}"#], &UNLUCKY.to_string());
}

#[test]
fn labels_keep_children_off_nodes_that_lack_their_kind() {
    let n1 = Node::start("n1", &HOT_SWAP);
    let g1 = join(&[&n1], &["rooms"], 1);
    let spec = |kind: &str, label: &str, number: i64| {
        let id = format!("{kind}{number}").parse().unwrap();
        let args = encode_args(&Some(number)).unwrap();
        ChildSpec::new(id, kind.parse().unwrap(), args).requires([label])
    };
    let children = (0..8).flat_map(|number| [spec("counter", "counters", number), spec("room", "rooms", number)]);
    let start = Request::Start { hub: hub(), children: children.collect(), options: StartOptions::default() };
    assert!(matches!(g1.ask(start), Reply::Start(Ok(_))));

    for number in 0..8 {
        for (kind, node) in [("counter", "n1"), ("room", "g1")] {
            let id = format!("{kind}{number}");
            assert_eq!(add_through(&g1, &id, 1), number + 1);
            eventually_prints(&n1, &["explain", &id], &format!("{id} belongs to {node}"));
        }
    }
}

#[test]
fn the_manual_shows_this_code_and_these_bytes() {
    let page = include_str!("../../../../docs/core/mixed-clusters.md");
    let code = include_str!("mod.rs");
    for block in page
        .split("```rust,ignore\n")
        .skip(1)
        .map(|rest| rest.split("```").next().unwrap())
    {
        let items = block
            .split_once("Serialize};\n")
            .map_or(block, |(_, after_imports)| after_imports);
        assert!(code.contains(items), "{items}");
    }

    fn row<T: Serialize + serde::de::DeserializeOwned>(value: &T) -> [Bytes; 2] {
        [encode_bincode(value, 100).unwrap(), encode(value).unwrap()]
    }
    let state = || process_hub_typed::State::of(&13_i64).unwrap().into_bytes();
    for (value, forms) in [
        ("the arguments `10`", row(&Some(10_i64))),
        (r#"the message `{"add":3}`"#, row(&kinds::CounterMessage::Add(3))),
        (r#"the message `{"get":null}`"#, row(&kinds::CounterMessage::Get)),
        (r#"the reply `{"value":13}`"#, row(&kinds::Count { value: 13 })),
        ("the state `13`", [state(), Counter(13).save().unwrap()]),
    ] {
        let [theirs, ours] =
            forms.map(|bytes| Vec::from_iter(bytes.iter().map(|byte| format!("{byte:02x}"))).join(" "));
        let start = format!("| {value} | `{theirs}`");
        let end = format!("| `{ours}` |");
        assert!(page.lines().any(|line| line.starts_with(&start) && line.ends_with(&end)), "{start} {end}");
    }
}
