//! A game loop with a node in it. Three servers share six rooms, hand them over when one server leaves, and return from
//! a stop of all. `docs/core/embedding.md` explains this program.
//!
//! ```sh
//! cargo run -p process-hub-core --example embed
//! ```

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use process_hub_core::Time;
use process_hub_core::config::{HubConfig, Migration, NodeConfig};
use process_hub_core::driver::{Effect, Reply};
use process_hub_core::id::{Addr, ChildId, HubId, Kind, NodeId, RequestId};
use process_hub_core::spec::ChildSpec;
use process_hub_embed::{BoxError, Children, Dir, Embedded, Instance, Setup, Tcp, user_cookie};

type Outcome<T> = Result<T, BoxError>;

#[derive(Default)]
struct Room {
    players: u64,
    frames: u64,
}

struct Rooms;

impl Children for Rooms {
    type Child = Room;

    fn start(&mut self, _: &Instance) -> Outcome<Room> {
        Ok(Room::default())
    }

    /// Each message lets a player in. The reply is the number of players.
    fn handle(&mut self, room: &mut Room, _: &[u8]) -> Outcome<Vec<u8>> {
        room.players += 1;
        Ok(room.players.to_string().into())
    }

    fn save(&mut self, room: &mut Room) -> Outcome<Vec<u8>> {
        Ok(format!("{} {}", room.players, room.frames).into())
    }

    fn load(&mut self, room: &mut Room, state: &[u8]) -> Outcome<()> {
        let (players, frames) = str::from_utf8(state)?.split_once(' ').ok_or("this is not a room's state")?;
        *room = Room { players: players.parse()?, frames: frames.parse()? };
        Ok(())
    }
}

struct Server {
    node: Embedded<Room>,
    tcp: Tcp,
    began: Instant,
    replies: BTreeMap<RequestId, Reply>,
}

impl Server {
    fn new(name: &str, tcp: Tcp, join: &[Addr], data: &Path) -> Outcome<Server> {
        let mut node = NodeConfig::new(NodeId::new(name)?, tcp.local_addr()?.to_string());
        node.join = join.to_vec();

        let mut hub = HubConfig::new(HubId::new("game")?);
        hub.migration = Migration::hot_swap();
        hub.set("partition", "majority:3")?;
        hub.set("stop_timeout", "100ms")?;
        hub.set("recovery_grace", "1s")?;

        let setup = Setup::new(node, hub, user_cookie()?)?;
        let node = Embedded::new(setup, Dir::open(data.join(name))?)?;
        Ok(Server { node, tcp, began: Instant::now(), replies: BTreeMap::new() })
    }

    fn frame(&mut self) -> Outcome<()> {
        let now = Time::ZERO + self.began.elapsed();
        for effect in self.node.pump(now, &mut self.tcp, &mut Rooms)? {
            if let Effect::Reply { id, reply } = effect {
                self.replies.insert(id, reply);
            }
        }

        for (_, room) in self.node.serving() {
            room.frames += 1;
        }

        Ok(())
    }
}

const TIMEOUT: Duration = Duration::from_secs(60);
/// About 60 frames a second.
const FRAME: Duration = Duration::from_millis(16);

/// Runs frames on all servers until `done` returns true.
fn until(servers: &mut [Server], done: impl Fn(&[Server]) -> bool) -> Outcome<()> {
    let began = Instant::now();
    while !done(servers) {
        assert!(began.elapsed() < TIMEOUT, "the cluster is stuck");
        for server in servers.iter_mut() {
            server.frame()?;
        }
        std::thread::sleep(FRAME);
    }

    Ok(())
}

/// Waits for the reply to a request of the first server.
fn reply(servers: &mut [Server], id: RequestId) -> Outcome<Reply> {
    until(servers, |servers| servers[0].replies.contains_key(&id))?;
    Ok(servers[0].replies.remove(&id).ok_or("no reply")?)
}

/// Starts these servers on free ports, and waits until they are ready.
fn start(names: &[&str], data: &Path) -> Outcome<Vec<Server>> {
    // Bind all sockets first, because each server needs the addresses of the others.
    let sockets = names.iter().map(|_| Tcp::bind("127.0.0.1:0")).collect::<Result<Vec<_>, _>>()?;
    let join = sockets
        .iter()
        .map(|tcp| Ok(tcp.local_addr()?.to_string().into()))
        .collect::<Outcome<Vec<_>>>()?;

    let servers = names.iter().zip(sockets).map(|(name, tcp)| Server::new(name, tcp, &join, data));
    let mut servers = servers.collect::<Outcome<Vec<_>>>()?;
    until(&mut servers, |servers| servers.iter().all(|server| server.node.readiness().is_ok()))?;
    Ok(servers)
}

/// Lets a player into each room, prints the rooms under this heading, and returns the number of all players.
fn enter(servers: &mut [Server], rooms: &[ChildId], heading: &str) -> Outcome<u64> {
    let mut players = 0;
    for room in rooms {
        let call = servers[0].node.call(room.clone(), "enter", TIMEOUT);
        let Reply::Call(answer) = reply(servers, call)? else { return Err("a call gets a call's reply".into()) };
        players += str::from_utf8(&answer?)?.parse::<u64>()?;
    }

    println!("{heading}");
    for server in servers {
        let players: Vec<u64> = server.node.serving().map(|(_, room)| room.players).collect();
        println!("  players in the rooms of {}: {players:?}", server.node.node().member().node);
    }
    Ok(players)
}

fn play(data: &Path) -> Outcome<()> {
    let rooms = (1..=6)
        .map(|n| ChildId::new(format!("room{n}")))
        .collect::<Result<Vec<_>, _>>()?;
    let mut servers = start(&["n1", "n2", "n3"], data)?;

    let kind = Kind::new("room")?;
    let specs = rooms.iter().map(|id| ChildSpec::new(id.clone(), kind.clone(), []));
    let started = servers[0].node.start(specs);
    assert!(matches!(reply(&mut servers, started)?, Reply::Start(Ok(_))));
    assert_eq!(enter(&mut servers, &rooms, "Six rooms have started, and a player enters each.")?, 6);

    // n3 leaves, and its rooms keep their players.
    servers[2].node.leave(TIMEOUT);
    until(&mut servers, |servers| servers[2].node.has_left())?;
    servers.pop();
    assert_eq!(enter(&mut servers, &rooms, "n3 has left, and a second player enters each room.")?, 12);

    // Dropping a server closes its sockets, as a crash would.
    until(&mut servers, |servers| servers.iter().all(|server| server.node.is_saved()))?;
    drop(servers);
    let mut servers = start(&["n1", "n2"], data)?;
    assert_eq!(enter(&mut servers, &rooms, "After a crash of all, a player enters each empty room.")?, 6);
    Ok(())
}

fn main() -> Outcome<()> {
    let data = std::env::temp_dir().join(format!("game-{}", std::process::id()));
    let outcome = play(&data);

    // Remove the directory after a failure too, but report the game's error first.
    let removed = std::fs::remove_dir_all(data);
    outcome?;
    Ok(removed?)
}

#[test]
fn rooms_move_with_their_players_and_return_from_a_total_stop() -> Outcome<()> {
    main()
}
