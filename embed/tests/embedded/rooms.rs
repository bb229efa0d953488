//! The example of `docs/core/simulate-embedded.md`.

#![allow(unreachable_pub, reason = "in the manual, this file is a library")]

use process_hub_embed::{BoxError, Children, Instance};

#[derive(Default)]
pub struct Room {
    pub players: u8,
    pub score: u8,
    /// Stands for a connection to a chat server.
    pub is_connected: bool,
}

pub struct Rooms;

impl Children for Rooms {
    type Child = Room;

    fn start(&mut self, _: &Instance) -> Result<Room, BoxError> {
        Ok(Room::default())
    }

    fn serve(&mut self, room: &mut Room, _: &Instance) {
        room.is_connected = true;
    }

    fn handle(&mut self, room: &mut Room, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        match message {
            b"join" => room.players = room.players.saturating_add(1),
            b"goal" => room.score = room.score.saturating_add(1),
            _ => return Err("no such message".into()),
        }
        Ok(vec![room.players, room.score])
    }

    fn save(&mut self, room: &mut Room) -> Result<Vec<u8>, BoxError> {
        room.is_connected = false;
        Ok(vec![room.players, room.score])
    }

    fn load(&mut self, room: &mut Room, state: &[u8]) -> Result<(), BoxError> {
        room.players = state.first().copied().unwrap_or(0);
        room.score = state.get(1).copied().unwrap_or(0);
        Ok(())
    }
}

use process_hub_core::id::{ChildId, NodeId};
use process_hub_embed::conformance::Scenario;

pub struct Game;

impl Scenario for Game {
    type Children = Rooms;
    type State = (u8, u8);

    fn children(&mut self, _: &NodeId) -> Rooms {
        Rooms
    }

    fn message(&mut self, _: &ChildId, choice: u8, _: &[u8]) -> Vec<u8> {
        if choice < 128 { "join" } else { "goal" }.into()
    }

    fn state(&self, room: &Room) -> (u8, u8) {
        (room.players, room.score)
    }

    fn check(&mut self, _: &Instance, room: &Room) -> Result<(), BoxError> {
        if room.is_connected {
            Ok(())
        } else {
            Err("the room has no connection".into())
        }
    }
}
