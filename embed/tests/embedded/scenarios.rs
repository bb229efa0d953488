//! Correct children pass the simulation, and seeds and bytes find each planted bug.

use std::collections::HashSet;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::id::{ChildId, NodeId};
use process_hub_core::monitor::EndReason;
use process_hub_embed::conformance::{Check, Conformance, Failure, Rule, Scenario};
use process_hub_embed::{BoxError, Children, Instance, WatchChanges};
use rand::{RngExt, SeedableRng};

use crate::rooms::{Game, Room, Rooms};
use crate::size;

/// The manual's rooms and scenario, with one change.
#[derive(Clone, Copy, PartialEq)]
enum Variant {
    OmitsField,
    ConnectsOnce,
    SaveTakesState,
    NeverStarts,
    PanicsOnWord,
    UnknownMessage,
    HugeMessage,
    RandomOrder,
    FrameDisconnects,
    /// Reporting a watched end breaks the room.
    WatchDisconnects,
    /// No bug.
    IdleWithSmallMailbox,
}

impl Children for Variant {
    type Child = Room;

    fn start(&mut self, _: &Instance) -> Result<Room, BoxError> {
        (*self != Self::NeverStarts)
            .then(|| Room { is_connected: true, ..Room::default() })
            .ok_or("no map".into())
    }

    fn serve(&mut self, room: &mut Room, instance: &Instance) {
        if *self != Self::ConnectsOnce {
            Rooms.serve(room, instance);
        }
    }

    fn handle(&mut self, room: &mut Room, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        assert!(message != b"boom", "the parser breaks");
        Rooms.handle(room, message)
    }

    fn save(&mut self, room: &mut Room) -> Result<Vec<u8>, BoxError> {
        match self {
            Self::OmitsField => Ok(vec![room.players]),
            Self::SaveTakesState => Rooms.save(&mut std::mem::take(room)),
            _ => Rooms.save(room),
        }
    }

    fn load(&mut self, room: &mut Room, state: &[u8]) -> Result<(), BoxError> {
        Rooms.load(room, state)
    }

    fn update_watches(&mut self, room: &mut Room, changes: &mut WatchChanges) {
        if *self == Self::WatchDisconnects && room.is_connected && room.score > 0 {
            changes.watch("unknown".parse().unwrap());
        }
    }

    fn watch_ended(&mut self, room: &mut Room, _: ChildId, _: EndReason) {
        room.is_connected = false;
    }

    fn idle_timeout(&mut self, _: &Room) -> Option<Duration> {
        (*self == Self::IdleWithSmallMailbox).then_some(Duration::from_secs(1))
    }

    fn mailbox_capacity(&mut self, _: &Room) -> Option<usize> {
        (*self == Self::IdleWithSmallMailbox).then_some(1)
    }
}

impl Scenario for Variant {
    type Children = Self;
    type State = (u8, u8);

    fn children(&mut self, _: &NodeId) -> Self {
        *self
    }

    fn message(&mut self, child: &ChildId, choice: u8, bytes: &[u8]) -> Vec<u8> {
        match self {
            Self::PanicsOnWord if bytes == b"boom" => bytes.into(),
            Self::UnknownMessage => "jump".into(),
            Self::HugeMessage => vec![0; process_hub_core::config::limits::PAYLOAD + 1],
            Self::RandomOrder => HashSet::<u8>::from_iter(b'a'..=b'z').into_iter().collect(),
            _ => Game.message(child, choice, bytes),
        }
    }

    fn state(&self, room: &Room) -> (u8, u8) {
        Game.state(room)
    }

    fn frame(&mut self, _: Time, _: &mut Self, room: &mut Room) -> Result<(), BoxError> {
        room.is_connected &= *self != Self::FrameDisconnects;
        Ok(())
    }

    fn check(&mut self, instance: &Instance, room: &Room) -> Result<(), BoxError> {
        Game.check(instance, room)
    }
}

/// The inputs of a fuzzer without coverage.
fn random_inputs(count: usize) -> impl Iterator<Item = Conformance> {
    let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(0);
    (0..count).map(move |_| Conformance::new().bytes(&rng.random::<[u8; 300]>()))
}

/// Asserts that one of the tests finds the bug, that at most one act remains, and that the case repeats the failure.
fn finds(tests: impl IntoIterator<Item = Conformance>, bug: Variant, rule: Rule, words: &str) -> Failure {
    let failure = tests
        .into_iter()
        .find_map(|test| test.simulate(|| bug).err())
        .expect("the bug goes unnoticed");
    println!("{failure}");
    assert!(failure.rule() == rule && failure.to_string().contains(words) && !failure.case().contains(','));
    assert_eq!(Conformance::new().case(&failure.case()).simulate(|| bug).unwrap_err(), failure);

    failure
}

#[test]
fn correct_children_pass_and_every_check_judges() {
    let summary = Conformance::new().seeds(0..size(6, 500)).simulate(|| Game).unwrap();
    println!("{summary:?}");

    assert!(summary.aborted_moves() > 0 && Check::ALL.iter().all(|check| summary.judged(*check) > 0));
    assert_eq!(summary.warnings(), [""; 0]);

    for test in random_inputs(size(2, 60)) {
        drop(test.simulate(|| Game).unwrap());
    }
}

#[test]
fn idle_times_and_small_mailboxes_raise_no_false_alarm() {
    let test = Conformance::new().without_disk().seeds(0..size(3, 100));
    let summary = test.simulate(|| Variant::IdleWithSmallMailbox).unwrap();
    assert!(summary.judged(Check::Calls) > 0);
    assert!(
        summary
            .warnings()
            .iter()
            .any(|warning| warning.starts_with("SERVED has judged only")),
        "{summary}"
    );
}

#[test]
fn omitted_field_is_found_by_seeds_and_by_bytes() {
    finds([Conformance::new()], Variant::OmitsField, Rule::StateChanged, "check `save` and `load`");
    finds(random_inputs(100), Variant::OmitsField, Rule::StateChanged, "check `save` and `load`");
}

#[test]
fn connection_that_stays_closed_is_found_by_seeds_and_by_bytes() {
    finds([Conformance::new()], Variant::ConnectsOnce, Rule::Scenario, "its move is aborted");
    finds(random_inputs(100), Variant::ConnectsOnce, Rule::Scenario, "its move is aborted");
}

#[test]
fn other_bugs_are_named() {
    finds([Conformance::new()], Variant::SaveTakesState, Rule::StateChanged, "after an aborted move");
    finds([Conformance::new()], Variant::NeverStarts, Rule::Child, "fails in `start`: no map");
    finds([Conformance::new()], Variant::UnknownMessage, Rule::Scenario, "no such message");
    finds([Conformance::new()], Variant::FrameDisconnects, Rule::Scenario, "has no connection");
    finds([Conformance::new()], Variant::WatchDisconnects, Rule::Scenario, "learns of the end of unknown");
}

#[test]
fn bytes_choose_the_message() {
    let test = Conformance::new().bytes(b"\0\x07\0\0\0\x84\x01\x02\0\x09boom");
    let failure = finds([test], Variant::PanicsOnWord, Rule::Error, "handles `boom`");
    assert_eq!(failure.case(), "0:send.1.2.0.9.98.111.111.109");
}

#[test]
fn failure_that_does_not_repeat_is_marked() {
    let text = Conformance::new().simulate(|| Variant::RandomOrder).unwrap_err().to_string();
    assert!(text.contains("went differently"), "{text}");
}

#[test]
fn the_manual_shows_the_tested_code() {
    let blocks = include_str!("../../../docs/core/simulate-embedded.md")
        .split("```rust,ignore\n")
        .skip(1)
        .take(2);
    let shown = Vec::from_iter(blocks.map(|rest| rest.split("```").next().unwrap())).join("\n");
    assert_eq!(include_str!("rooms.rs").split_once(")]\n\n").unwrap().1, shown);
}

#[test]
fn a_test_that_reaches_no_child_fails() {
    let failure = Conformance::new().seeds(5..5).simulate(|| Game).unwrap_err();
    assert!(failure.to_string().contains("are empty"), "{failure}");
    finds([Conformance::new().seeds(0..1)], Variant::HugeMessage, Rule::Scenario, "If that is intended");
}
