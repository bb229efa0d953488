//! A game loop that shares a hub with the program `process-hub`, under TLS and a quorum. It runs and calls counters, and
//! leaves when its standard input closes. `.ci/embedded-hosts` takes it through a roll.
//!
//! `DIR` has the files from `process-hub certificate`, and the cluster's secret in the file `cookie`.

use std::sync::mpsc;
use std::time::{Duration, Instant};
use std::{fs, io, thread};

use process_hub_core::Time;
use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{Effect, Reply};
use process_hub_core::id::{ChildId, HubId, Kind, NodeId};
use process_hub_core::spec::ChildSpec;
use process_hub_core::wire::Cookie;
use process_hub_embed::codec::{decode, decode_state, encode, encode_args, encode_state};
use process_hub_embed::{BoxError, Children, Dir, Embedded, Instance, Setup, Tcp, Tls, TlsFiles, Undecodable};
use serde::{Deserialize, Serialize};

const FRAME: Duration = Duration::from_millis(16);
const TIMEOUT: Duration = Duration::from_secs(60);
/// The loop calls this many counters in turn.
const COUNTERS: u32 = 12;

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

struct Counters;

impl Children for Counters {
    type Child = i64;

    fn start(&mut self, instance: &Instance) -> Result<i64, BoxError> {
        Ok(decode::<Option<i64>>(&instance.spec.args)?.unwrap_or(0))
    }

    fn handle(&mut self, count: &mut i64, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        if let Message::Add(amount) = decode(message).map_err(Undecodable::new)? {
            *count = count.saturating_add(amount);
        }
        Ok(encode(&Count { value: *count })?.into())
    }

    fn save(&mut self, count: &mut i64) -> Result<Vec<u8>, BoxError> {
        Ok(encode_state(count)?.into())
    }

    fn load(&mut self, count: &mut i64, state: &[u8]) -> Result<(), BoxError> {
        *count = decode_state(state)?;
        eprintln!("a counter arrives with {count}");
        Ok(())
    }
}

fn main() -> Result<(), BoxError> {
    tracing_subscriber::fmt().with_writer(io::stderr).with_ansi(false).init();

    let args: Vec<String> = std::env::args().collect();
    let [_, name, dir, addr, join @ ..] = &args[..] else {
        return Err("usage: tls_game NAME DIR ADDRESS JOIN...".into());
    };

    let mut config = NodeConfig::new(NodeId::new(name)?, addr);
    config.join = join.iter().map(Into::into).collect();

    let mut hub = HubConfig::new(HubId::new("demo")?);
    hub.set("migration", "hot")?;
    hub.set("partition", "majority:3")?;

    let secret = fs::read_to_string(format!("{dir}/cookie"))?;
    let setup = Setup::new(config, hub, Cookie::new(secret.trim())?)?;
    let mut tls = Tls::new(Tcp::bind(addr)?, TlsFiles::in_dir(dir), &setup).map_err(|error| error.to_string())?;
    let mut node = Embedded::new(setup, Dir::open(format!("{dir}/data"))?)?;

    // The thread gets a clone, so that the channel stays open and `recv_timeout` still paces the frames of the leave.
    let (sender, input_closed) = mpsc::sync_channel(1);
    let of_thread = sender.clone();
    thread::spawn(move || of_thread.send(io::copy(&mut io::stdin(), &mut io::sink())));

    let began = Instant::now();
    let mut counter = 0;
    let mut is_waiting = false;
    let mut should_leave = false;
    while !node.has_left() {
        let now = Time::ZERO + began.elapsed();
        for effect in node.pump(now, &mut tls, &mut Counters)? {
            let Effect::Reply { reply, .. } = effect else { continue };
            match reply {
                Reply::Call(Ok(reply)) => println!("c{counter} {}", decode::<Count>(&reply)?.value),
                Reply::Left(_) => continue,
                other => println!("failed: {other:?}"),
            }
            is_waiting = false;
        }

        if !is_waiting && should_leave {
            node.terminate(TIMEOUT);
            is_waiting = true;
        } else if !is_waiting && node.readiness().is_ok() {
            counter = (counter + 1) % COUNTERS;
            is_waiting = true;

            let id = ChildId::new(format!("c{counter}"))?;
            let spec = ChildSpec::new(id, Kind::new("counter")?, encode_args(&Some(0))?);
            node.call_or_start(spec, encode(&Message::Add(1))?, TIMEOUT);
        }

        let has_input_closed = input_closed.recv_timeout(FRAME).is_ok();
        should_leave |= has_input_closed;
    }

    Ok(())
}
