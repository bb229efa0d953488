//! Tests the history format, the recorder and the HTML page, without a browser. `hub/tests/browser` tests the page in
//! a browser.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic, reason = "a test fails by panicking")]

#[path = "../../../fuzz/bodies/trace_load.rs"]
mod trace_load;

use std::collections::BTreeMap;

use process_hub_core::config::{HubConfig, NodeConfig};
use process_hub_core::driver::{ChildEvent, Effect, Effects, Input, Packet, Request};
use process_hub_core::id::{Boot, HubId, Member, NodeId, RequestId};
use process_hub_core::request::StartOptions;
use process_hub_core::spec::ChildSpec;
use process_hub_core::{Node, Time};
use process_hub_history::viewer::{About, Act, Beside, Fate, History, HistoryError, Recorder, What};
use proptest::prelude::*;

const EXAMPLE: &str = include_str!("fixtures/example.json");
/// The example history with a comparison run.
const BESIDE: &str = include_str!("fixtures/beside.json");

/// A node whose steps are recorded. Its inputs are one millisecond apart.
struct Watched {
    node: Node,
    recorder: Recorder,
    now: u64,
}

impl Watched {
    fn new(most_steps: usize) -> Self {
        let lanes = vec![("n1".to_owned(), false), ("n2".to_owned(), true)];
        let about = About {
            title: "a test".to_owned(),
            key: "t".to_owned(),
            late_after: 500,
            lanes,
            most_steps,
            ..About::default()
        };

        let name = NodeId::new("n1").unwrap();
        let node = Node::new(NodeConfig::new(name, "n1:1"), Boot(7), 1).unwrap();
        let mut this = Self { node, recorder: Recorder::new(about), now: 0 };
        this.recorder.happens(0, 0, What::Boot, "boots", None);
        this.hand(Input::Request { id: RequestId(1), request: Request::open_hub(HubConfig::new(hub())) });
        this
    }

    fn hand(&mut self, input: Input) -> Vec<Effect> {
        self.now += 1_000;
        self.recorder.begin_step(self.now, 0, &input);
        let mut effects = Effects::new();
        self.node.step(Time(self.now), input, &mut effects);

        for effect in &effects {
            self.recorder.add_effect(effect);
        }
        self.recorder.end(Some(&self.node));
        effects.into_iter().collect()
    }

    /// Starts a child and lets it come up.
    fn start(&mut self, number: u64) {
        let child = ChildSpec::new(format!("c{number}").parse().unwrap(), "kind".parse().unwrap(), vec![]);
        let request = Request::Start { hub: hub(), children: vec![child], options: StartOptions::default() };
        let effects = self.hand(Input::Request { id: RequestId(number + 1), request });
        for effect in effects {
            if let Effect::Start { pid, .. } = effect {
                self.hand(Input::Child { hub: hub(), sequence: pid.sequence, event: ChildEvent::Started });
            }
        }
    }
}

fn hub() -> HubId {
    HubId::new("hub").unwrap()
}

/// The state of the node on `lane` (its timeline row) after all steps.
fn last_state(history: &History, lane: u32) -> BTreeMap<String, String> {
    let mut state = history.lanes[lane as usize].state.clone();
    for step in history.steps.iter().filter(|step| step.lane == lane) {
        for (name, value) in &step.state {
            match value {
                Some(value) => state.insert(name.clone(), value.clone()),
                None => state.remove(name),
            };
        }
    }

    state
}

#[test]
fn example_history_round_trips() {
    let history = History::read(EXAMPLE).unwrap();
    assert_eq!(History::read(&history.json().unwrap()).unwrap(), history);

    let fates = history
        .messages
        .iter()
        .map(|message| message.fate)
        .collect::<std::collections::BTreeSet<_>>();
    assert_eq!(fates.len(), 5, "the browser test needs every fate that a simulator reports");
}

#[test]
fn comparison_run_is_optional() {
    let history = History::read(EXAMPLE).unwrap();
    assert_eq!(history.beside, None);
    assert!(!history.json().unwrap().contains("beside"), "an absent field is not written");
    let compared = History::read(BESIDE).unwrap();
    assert_eq!(History::read(&compared.json().unwrap()).unwrap(), compared);
}

#[test]
fn runs_diverge_at_first_differing_step() {
    let history = History::read(BESIDE).unwrap();
    let Beside { parts, history: other, .. } = &**history.beside.as_ref().unwrap();
    assert_eq!((history.parts_from(other), other.parts_from(&history)), (*parts, *parts));
    assert_eq!(history.parts_from(&history), history.steps.len() as u64, "a run does not differ from itself");

    let mut shorter = history.clone();
    shorter.steps.truncate(20);
    assert_eq!(history.parts_from(&shorter), 20, "one run is a prefix of the other");
    let mut forgetful = other.clone();
    forgetful.first_step = 10;
    forgetful.steps = forgetful.steps.split_off(10);
    assert_eq!(history.parts_from(&forgetful), *parts, "dropped steps do not matter");

    // Step 6 itself is unchanged, but it sends a different message.
    let mut changed = history.clone();
    changed.messages[1].text = "something else".to_owned();
    assert_eq!((changed.messages[1].step, history.parts_from(&changed)), (Some(6), 6));
    changed.messages[1].clone_from(&history.messages[1]);
    changed.messages[1].fate = Fate::Lost;
    assert_eq!(history.parts_from(&changed), history.steps.len() as u64, "fates are not compared");
}

#[test]
fn invalid_histories_give_clear_errors() {
    let message = |text: &str| History::read(text).unwrap_err().to_string();
    assert!(message("").contains("this is no history"));
    assert!(message("{\"format\": \"x\", \"version\": 1}").contains("this is a `x`"));
    let newer = EXAMPLE.replacen("\"version\": 1", "\"version\": 2", 1);
    assert!(message(&newer).contains("version 2, this program reads version 1"), "{}", message(&newer));

    let dangling = EXAMPLE.replacen("\"handled\": 8", "\"handled\": 8000", 1);
    assert!(
        matches!(History::read(&dangling), Err(HistoryError::Dangling { number: 8_000, .. })),
        "{}",
        message(&dangling)
    );

    let dangling = BESIDE.replacen("\"parts\": 16", "\"parts\": 34", 1);
    assert!(message(&dangling).contains("the run beside it names step 34"), "{}", message(&dangling));
    let dangling = BESIDE.replacen("\"handled\": 19", "\"handled\": 1900", 1);
    assert!(message(&dangling).contains("message 4 names step 1900"), "{}", message(&dangling));
}

#[test]
fn page_is_self_contained_and_escaped() {
    let mut history = History::read(EXAMPLE).unwrap();
    history.title = "<b>&".to_owned();
    history.about = "</script><script>alert(1)</script> {{data}}".to_owned();

    let page = history.page().unwrap();
    assert!(page.contains("<title>&lt;b>&amp;"));
    assert!(!page.contains("</script><script>alert"));
    assert_eq!(page.matches("</script>").count(), 2, "only the template's two scripts");

    for outside in ["http://", "https://", "src=", "@import", "url("] {
        assert!(!page.contains(outside), "{outside}");
    }

    let data = page.split_once("id=\"history\">").unwrap().1.split_once("</script>").unwrap().0;
    assert_eq!(History::read(data).unwrap(), history, "the page embeds the history unchanged");
}

#[test]
fn steps_record_effects_and_state_changes() {
    let mut watched = Watched::new(100);
    watched.start(1);

    let history = watched.recorder.finish(9_000);
    let starts: Vec<_> = history
        .steps
        .iter()
        .flat_map(|step| &step.acts)
        .filter(|act| matches!(act, Act::Start { .. }))
        .collect();

    let [Act::Start { child, role, .. }] = starts[..] else { panic!("{starts:?}") };
    assert_eq!((child.as_str(), role.as_str()), ("c1", "active"));

    let state = last_state(&history, 0);
    assert_eq!(state["phase"], "ready");
    assert!(state["child c1"].starts_with("runs n1/7/1 active"), "{state:?}");
    assert!(
        history
            .steps
            .iter()
            .any(|step| step.what == What::Started && step.seq == Some(1))
    );
}

/// When a second hub opens, the names in the first hub's state must get that hub's id as a prefix. The two hubs'
/// instances must be kept apart, although they have the same sequence numbers.
#[test]
fn two_hubs_are_recorded_separately() {
    let mut watched = Watched::new(1_000);
    watched.start(1);
    let second = HubId::new("second").unwrap();
    watched.hand(Input::Request { id: RequestId(90), request: Request::open_hub(HubConfig::new(second.clone())) });

    let child = ChildSpec::new("other".parse().unwrap(), "kind".parse().unwrap(), vec![]);
    let request = Request::Start { hub: second.clone(), children: vec![child], options: StartOptions::default() };
    watched.hand(Input::Request { id: RequestId(91), request });
    watched.hand(Input::Child { hub: second, sequence: 1, event: ChildEvent::Started });

    let history = watched.recorder.finish(watched.now);
    let state = last_state(&history, 0);
    let names: Vec<_> = state.keys().filter(|name| name.ends_with("quorum")).collect();
    assert_eq!(names, ["hub: quorum", "second: quorum"]);
    assert!(state.contains_key("hub: child c1") && !state.contains_key("child c1"));

    let begun = history.steps.iter().flat_map(|step| &step.acts).filter_map(|act| match act {
        Act::Start { hub, child, seq, .. } => Some((hub.as_str(), child.as_str(), *seq)),
        _ => None,
    });
    assert_eq!(begun.collect::<Vec<_>>(), [("", "c1", 1), ("second", "other", 1)]);
    assert_eq!(history.steps.iter().filter(|step| step.hub == "second").count(), 1);
}

#[test]
fn each_message_fate_is_recorded() {
    let mut watched = Watched::new(100);
    let other = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
    let recorder = &mut watched.recorder;
    let [quick, slow, lost] = [1_900, 0, 0].map(|t| recorder.add_packet(t, 1, 0, &Packet::KEEPALIVE));
    recorder.lost(300, lost, "no way");

    for number in [quick, slow, quick] {
        watched.recorder.arriving(number);
        watched.hand(Input::Message { from: other.clone(), message: Packet::KEEPALIVE });
    }

    let under_way = watched.recorder.add_packet(watched.now, 0, 1, &Packet::KEEPALIVE);
    let history = watched.recorder.finish(9_000);
    let fate = |number: u64| history.messages[usize::try_from(number).unwrap()].fate;
    assert_eq!(
        [fate(quick), fate(slow), fate(lost), fate(under_way)],
        [Fate::Arrived, Fate::Late, Fate::Lost, Fate::Unknown]
    );
    assert_eq!(history.messages.iter().filter(|message| message.fate == Fate::Copy).count(), 1);
    assert!(
        history
            .messages
            .iter()
            .all(|message| message.sort == "keepalive" && message.chatter)
    );

    History::read(&history.json().unwrap()).unwrap();
}

#[test]
fn dropped_steps_fold_into_initial_state() {
    let mut all = Watched::new(10_000);
    let mut few = Watched::new(7);
    for watched in [&mut all, &mut few] {
        for number in 1..=20 {
            watched.start(number);
            watched.recorder.cut(watched.now, 0, 1, number % 2 == 0);
        }
        watched.recorder.violation(watched.now, Some(0), "S0", Some("c1"), "for a test");
    }

    let all = all.recorder.finish(99_000);
    let few = few.recorder.finish(99_000);
    assert_eq!(few.steps.len(), 7);
    assert_eq!(few.first_step + 7, all.steps.len() as u64, "numbers count from the beginning of the run");
    assert_eq!(few.steps[..], all.steps[all.steps.len() - 7..]);
    assert_eq!(last_state(&few, 0), last_state(&all, 0));
    assert!(few.lanes[0].up && few.lanes[0].instances.len() >= 17, "{:?}", few.lanes[0].instances);
    assert!(few.lanes[0].instances.iter().all(|instance| instance.up));
    assert_eq!(few.violations[0].step, all.violations[0].step);
    History::read(&few.json().unwrap()).unwrap();
}

proptest! {
    #[test]
    fn arbitrary_text_loads_without_panic(text in ".{0,200}") {
        trace_load::run(text.as_bytes());
    }

    /// Removes or duplicates a random slice of the example.
    #[test]
    fn mutated_history_loads_without_panic(at in any::<prop::sample::Index>(), len in 1..40_usize, twice in any::<bool>()) {
        let at = at.index(BESIDE.len() - len);
        let piece = if twice { &BESIDE[at..at + len] } else { "" };
        let changed = [&BESIDE[..at], piece, piece, &BESIDE[at + len..]].concat();
        trace_load::run(changed.as_bytes());
    }
}
