//! One embedded node, without a network.

use std::time::Duration;

use process_hub_core::driver::{Effect, ExitReason, Input, Reply, Request};
use process_hub_core::id::{ChildId, Kind, Pid, RequestId};
use process_hub_core::metadata::MetadataChange;
use process_hub_core::monitor::EndReason;
use process_hub_core::request::{CallError, Target};
use process_hub_core::spec::ChildSpec;
use process_hub_core::status::NotReady;
use process_hub_embed::{BoxError, Children, Embedded, Instance, Instances, NoChildren, Setup};

use crate::fuzz::{Memory, Wire, setup};

const MINUTE: Duration = Duration::from_secs(60);

#[derive(Debug, thiserror::Error)]
#[error("cannot count")]
struct Uncountable(#[source] BoxError);

/// Children that count their messages. A child fails to handle an empty message, decodes only text, and cannot start with arguments.
#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) is_busy: bool,
    mailbox_capacity: Option<usize>,
    pub(crate) idle_timeout: Option<Duration>,
}

impl Children for Counters {
    type Child = u8;

    fn start(&mut self, instance: &Instance) -> Result<u8, BoxError> {
        if !instance.spec.args.is_empty() {
            return Err(Uncountable("unexpected arguments".into()).into());
        }
        Ok(0)
    }

    fn handle(&mut self, count: &mut u8, message: &[u8]) -> Result<Vec<u8>, BoxError> {
        message.first().ok_or_else(|| Uncountable("an empty message".into()))?;
        str::from_utf8(message).map_err(process_hub_embed::Undecodable::new)?;
        *count += 1;
        Ok(vec![*count])
    }

    fn save(&mut self, count: &mut u8) -> Result<Vec<u8>, BoxError> {
        Ok(vec![*count])
    }

    fn load(&mut self, count: &mut u8, state: &[u8]) -> Result<(), BoxError> {
        *count = *state.first().ok_or("no state")?;
        Ok(())
    }

    fn is_busy(&mut self, _: &u8) -> bool {
        self.is_busy
    }

    fn mailbox_capacity(&mut self, _: &u8) -> Option<usize> {
        self.mailbox_capacity
    }

    fn idle_timeout(&mut self, _: &u8) -> Option<Duration> {
        self.idle_timeout
    }

    fn check(&mut self, spec: &ChildSpec) -> Result<(), BoxError> {
        (spec.kind.as_str() == "counter").then_some(()).ok_or("no such kind".into())
    }
}

struct Game(Embedded<u8>, Counters);

fn id(name: &str) -> ChildId {
    ChildId::new(name).unwrap()
}

impl Game {
    /// A ready node with the counters `a` and `b`.
    fn new(setup: Setup, files: Memory) -> Self {
        let mut game = Game(Embedded::new(setup, files).unwrap(), Counters::default());
        assert_eq!(game.0.readiness(), Err(NotReady::Joining));

        for _ in 0..5 {
            drop(game.pump());
        }
        game.0
            .start(["a", "b"].map(|name| ChildSpec::new(id(name), Kind::new("counter").unwrap(), [])));

        for _ in 0..5 {
            drop(game.pump());
        }
        assert_eq!(game.0.serving().count(), 2);

        game
    }

    fn pump(&mut self) -> Vec<(RequestId, Reply)> {
        let now = self.0.now() + Duration::from_millis(300);
        let effects = self.0.pump(now, &mut Wire::default(), &mut self.1).unwrap().into_iter();
        assert_eq!(self.0.node().breaches(), []);

        effects
            .filter_map(|it| {
                if let Effect::Reply { id, reply } = it {
                    Some((id, reply))
                } else {
                    None
                }
            })
            .collect()
    }
}

fn counted(count: u8) -> Reply {
    Reply::Call(Ok(vec![count].into()))
}

#[test]
fn full_mailbox_refuses_calls_and_keeps_the_others() {
    let mut setup = setup("n", 1);
    setup.mailbox_capacity = 2;
    let mut game = Game::new(setup, Memory::default());
    game.1.is_busy = true;

    let calls = [(); 3].map(|()| game.0.call(id("a"), "x", MINUTE));
    assert_eq!(game.pump(), [(calls[2], Reply::Call(Err(CallError::Overloaded(id("a")))))]);
    game.1.is_busy = false;
    assert_eq!(game.pump(), [(calls[0], counted(1)), (calls[1], counted(2))]);
}

#[test]
fn calls_fail_once_when_the_last_node_leaves() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    game.1.is_busy = true;

    let call = game.0.call(id("a"), "x", MINUTE);
    let guarded = game
        .0
        .call_or_start(ChildSpec::new(id("a"), Kind::new("counter").unwrap(), []), "x", MINUTE);
    game.0.leave(MINUTE);

    let mut answers = Vec::new();
    for _ in 0..300 {
        answers.extend(game.pump().into_iter().filter(|(id, _)| [call, guarded].contains(id)));
        assert!(!game.0.has_left() || !answers.is_empty());
    }
    assert!(game.0.has_left());

    // No successor can come, so neither waits for one.
    let [plain, (second, Reply::Call(Err(why)))] = &answers[..] else { panic!("{answers:?}") };
    assert_eq!((plain, *second), (&(call, Reply::Call(Err(CallError::NotFound(id("a"))))), guarded));
    assert!(why.to_string().contains("no other takes children"), "{why}");
}

#[test]
fn flooded_child_starves_neither_the_frame_nor_another_child() {
    let mut setup = setup("n", 1);
    setup.messages_per_pump = 2;

    let mut game = Game::new(setup, Memory::default());
    let flood = [(); 100].map(|()| game.0.call(id("a"), "x", MINUTE));
    let other = game.0.call(id("b"), "x", MINUTE);
    assert_eq!(game.pump(), [(flood[0], counted(1)), (other, counted(1))]);
    assert!(game.0.next_timeout() <= Some(game.0.now()));
}

#[test]
fn casts_wait_for_room_in_a_small_mailbox() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let sequence = game.0.serving().find(|(it, _)| it.spec.id == id("a")).unwrap().0.pid.sequence;
    game.1.mailbox_capacity = Some(4);
    game.0.end(sequence, ExitReason::Normal);
    game.pump();

    game.1.is_busy = true;
    for _ in 0..20 {
        game.0
            .request(Request::Cast { hub: "n".parse().unwrap(), to: Target::Child(id("a")), payload: "x".into() });
    }
    let mut replies = game.pump();
    assert_eq!(replies.len(), 2, "only the casts in the mailbox are answered");

    game.1.is_busy = false;
    for _ in 0..40 {
        replies.extend(game.pump());
    }
    assert_eq!(Vec::from_iter(replies.into_iter().map(|(_, reply)| reply)), vec![Reply::Cast(Ok(())); 20]);

    let call = game.0.call(id("a"), "x", MINUTE);
    assert_eq!(game.pump(), [(call, counted(21))]);
}

#[test]
fn inherited_mailbox_enters_a_smaller_one_without_loss() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    game.1.is_busy = true;
    for _ in 0..20 {
        game.0
            .request(Request::Cast { hub: "n".parse().unwrap(), to: Target::Child(id("a")), payload: "x".into() });
    }
    game.pump();

    let sequence = game.0.serving().find(|(it, _)| it.spec.id == id("a")).unwrap().0.pid.sequence;
    game.0.end(sequence, ExitReason::Normal);
    game.1.is_busy = false;
    game.1.mailbox_capacity = Some(4);

    for _ in 0..40 {
        drop(game.pump());
    }

    let call = game.0.call(id("a"), "x", MINUTE);
    assert_eq!(game.pump(), [(call, counted(21))]);
}

#[test]
fn failed_child_leaves_its_mailbox_to_the_next_instance() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    game.1.is_busy = true;
    let call = game.0.call(id("a"), "x", MINUTE);
    game.pump();

    let sequence = game.0.serving().find(|(it, _)| it.spec.id == id("a")).unwrap().0.pid.sequence;
    assert_eq!(game.0.end(sequence, ExitReason::Error("broken".into())), Some(0));
    assert_eq!(game.0.end(sequence, ExitReason::Normal), None);

    game.1.is_busy = false;
    assert_eq!(game.pump(), [(call, counted(1))]);
}

#[test]
fn an_undecodable_message_is_known_to_be_unhandled() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let mut failure = |message: &'static [u8]| {
        game.0.call(id("a"), message, MINUTE);
        let [(_, Reply::Call(Err(error)))] = &game.pump()[..] else { panic!("the call has not failed") };
        (error.is_undecodable(), error.may_have_been_handled())
    };

    assert_eq!(failure(b"\xff"), (true, false));
    assert_eq!(failure(b""), (false, true));
}

#[test]
fn error_of_a_child_and_unknown_service_reach_the_caller() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let call = game.0.call(id("a"), "", MINUTE);
    let failed = CallError::Failed(id("a"), "cannot count: an empty message".into());
    assert_eq!(game.pump(), [(call, Reply::Call(Err(failed)))]);

    let hub = game.0.hub().unwrap().config().id.clone();
    let node = game.0.node().member().node.clone();
    let to = Target::Pid(id("health"), Pid::services(node));
    game.0.request(Request::Call { hub, to, payload: "x".into(), timeout: MINUTE });
    assert!(
        matches!(&game.pump()[..], [(_, Reply::Call(Err(CallError::Failed(_, why))))] if why.contains("no such service"))
    );
}

#[test]
fn failed_start_reaches_the_caller_with_its_cause() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let spec = ChildSpec::new(id("c"), Kind::new("counter").unwrap(), [1]);
    game.0.call_or_start(spec, "x", MINUTE);

    let answers = Vec::from_iter((0..10).flat_map(|_| game.pump()));
    let [(_, Reply::Call(Err(why)))] = &answers[..] else { panic!("{answers:?}") };
    assert!(why.to_string().contains("cannot count: unexpected arguments"), "{why}");
}

#[test]
fn unreadable_spec_is_reported_once() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let mut instances = Instances::new(1);
    game.0.start([ChildSpec::new(id("c"), Kind::new("other").unwrap(), [])]);
    game.pump();

    let hub = game.0.hub().unwrap().config().id.clone();
    for child in ["a", "c", "c"] {
        instances.apply(game.0.node(), &mut game.1, Effect::RegistryChanged { hub: hub.clone(), id: id(child) });
    }
    assert_eq!(instances.next_input(), Some(Input::Unreadable { hub, id: id("c"), reason: "no such kind".into() }));
    assert_eq!(instances.next_input(), None);
}

#[test]
fn leave_saves_the_last_start_and_ends_the_children() {
    let files = Memory::default();
    let mut game = Game::new(setup("n", 1), files.clone());
    game.0.start([ChildSpec::new(id("c"), Kind::new("counter").unwrap(), [])]);
    game.pump();
    game.0.start([ChildSpec::new(id("d"), Kind::new("counter").unwrap(), [])]);
    game.0.leave(MINUTE);

    let mut pumps = 0..100;
    while !game.0.has_left() {
        pumps.next().expect("the node leaves");
        game.pump();
    }
    assert!(game.0.is_saved() && game.0.serving().count() == 0);

    let mut again = Game(Embedded::new(setup("n", 2), files).unwrap(), Counters::default());
    again.pump();
    assert_eq!(again.0.hub().unwrap().registry().len(), 4);
}

#[test]
fn bad_files_and_settings_are_named() {
    let files = Memory::default();
    Game::new(setup("n", 1), files.clone());

    let error = |setup| Embedded::<u8>::new(setup, files.clone()).unwrap_err().to_string();
    let mut other = setup("n", 2);
    other.cluster = "other".into();
    assert!(error(other).contains(r#"belongs to cluster "default", and the node to "other""#));

    let mut idle = setup("n", 2);
    idle.messages_per_pump = 0;
    assert!(error(idle).contains("messages_per_pump = 0: must be at least 1"));

    files.0.lock().unwrap().values_mut().next().unwrap().pop();
    let text = error(setup("n", 2));
    assert!(
        text.contains(".phsaved cannot be restored, it is damaged at byte") && text.contains("put a copy"),
        "{text}"
    );
}

#[test]
fn metadata_changes_while_the_child_runs() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    let change = game
        .0
        .change_metadata(id("a"), MetadataChange::new().set("tag", "blue"), MINUTE);
    assert_eq!(game.pump(), [(change, Reply::MetadataChanged(Ok(())))]);
    let spec = game.0.hub().unwrap().registry().lookup(&id("a")).unwrap().spec.unwrap();
    assert_eq!((spec.metadata.tag(), game.0.serving().count()), (Some("blue"), 2));
}

#[test]
fn monitors_report_an_idle_child_and_a_leave() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    game.1.idle_timeout = Some(Duration::from_secs(3));
    game.0.start([ChildSpec::new(id("c"), Kind::new("counter").unwrap(), [])]);
    game.pump();

    let [a, c] = ["a", "c"].map(|name| {
        let pid = game.0.serving().find(|(it, _)| it.spec.id == id(name)).unwrap().0.pid.clone();
        game.0.monitor(id(name), pid)
    });

    for count in 1..4 {
        let call = game.0.call(id("c"), "x", MINUTE);
        assert_eq!(Vec::from_iter((0..10).flat_map(|_| game.pump())), [(call, counted(count))]);
    }
    assert_eq!(Vec::from_iter((0..10).flat_map(|_| game.pump())), [(c, Reply::Ended(Ok(EndReason::Idle)))]);
    assert_eq!(game.0.serving().count(), 2);

    game.0.leave(MINUTE);
    let answers = (0..300).flat_map(|_| game.pump()).filter(|(id, _)| *id == a);
    assert_eq!(Vec::from_iter(answers), [(a, Reply::Ended(Ok(EndReason::Left)))]);
}

#[test]
fn a_child_sets_the_size_of_its_mailbox() {
    let mut game = Game::new(setup("n", 1), Memory::default());
    game.1.is_busy = true;
    game.1.mailbox_capacity = Some(1);
    let calls = [(); 2].map(|()| game.0.call(id("a"), "x", MINUTE));
    assert_eq!(game.pump(), [(calls[1], Reply::Call(Err(CallError::Overloaded(id("a")))))]);
}

#[test]
fn node_without_children_names_the_setting_that_keeps_them_away() {
    let mut node = Embedded::new(setup("n", 1), Memory::default()).unwrap();
    let mut answers = String::new();
    for turn in 0..20 {
        if turn == 5 {
            node.call_or_start(ChildSpec::new(id("a"), Kind::new("counter").unwrap(), []), "x", MINUTE);
        }

        let effects = node.pump(node.now() + Duration::from_millis(300), &mut Wire::default(), &mut NoChildren::new());
        answers.extend(
            effects
                .unwrap()
                .iter()
                .filter(|it| matches!(it, Effect::Reply { .. }))
                .map(|it| format!("{it:?}")),
        );
    }
    assert_eq!(answers.matches("set `weight` to 0").count(), 1, "{answers}");
}

#[test]
fn sleeping_loop_is_woken_once_when_its_node_has_left() {
    let mut game = Game::new(setup("hub", 1), Memory::default());
    game.0.request(Request::Leave { deadline: MINUTE });
    while !game.0.has_left() {
        drop(game.pump());
    }

    let is_due = |game: &Game| game.0.next_timeout().is_some_and(|at| at <= game.0.now());
    assert!(is_due(&game));
    drop(game.pump());
    assert!(!is_due(&game));
}
