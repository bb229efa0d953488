//! A correct loop passes the simulation, and the seeds find each planted bug.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use process_hub_core::Time;
use process_hub_core::driver::{Effect, Reply, Request, SendOptions};
use process_hub_core::id::RequestId;
use process_hub_core::request::Target;
use process_hub_core::spec::ChildSpec;
use process_hub_embed::conformance::{Check, Conformance, Failure, Faults, Loop, Next, Rule, Summary};
use process_hub_embed::{BoxError, Children, Embedded, Instance, Sockets};

use crate::size;

const TIMEOUT: Duration = Duration::from_secs(10);
const IDLE_TIME: Duration = Duration::from_millis(20);

#[derive(Clone, Copy, PartialEq)]
enum Variant {
    Correct,
    Frames,
    /// The loop calls `terminate` in each turn, instead of repeating a refused `leave`.
    Terminates,
    /// Meters are often busy, have small mailboxes, and also get casts.
    Casts,
    /// Meters become idle so soon that messages race with their removal.
    Idles,
    /// The first event makes this many calls.
    Burst(u32),
    /// The gateway has a timer of its own, and wakes for it.
    Ticks,
    IgnoresOwnTimer,
    IgnoresTimeout,
    AcknowledgesRefusal,
    /// Every second reading names another kind, and the gateway acknowledges the refusal.
    MixesKinds,
    ExitsAtOnce,
    IgnoresSignal,
    RepeatsEachCall,
    SavesNothing,
    /// `save` takes the count out of the meter, which only an aborted move reveals.
    SaveEmpties,
    LeavesInHaste,
    LoadsNothing,
    ForgetsRefusedLeave,
}

/// The numbers of the readings that were sent, that a meter has handled, and that a gateway has acknowledged.
#[derive(Default)]
struct Model {
    sent: u32,
    handled: BTreeSet<u32>,
    acknowledged: u32,
}

struct Meters {
    model: Rc<RefCell<Model>>,
    variant: Variant,
    now: Time,
}

impl Children for Meters {
    type Child = u32;

    fn set_time(&mut self, now: Time) {
        self.now = now;
    }

    fn start(&mut self, _: &Instance) -> Result<u32, BoxError> {
        Ok(0)
    }

    fn handle(&mut self, count: &mut u32, reading: &[u8]) -> Result<Vec<u8>, BoxError> {
        self.model.borrow_mut().handled.insert(u32::from_le_bytes(reading.try_into()?));
        *count += 1;
        Ok(Vec::new())
    }

    fn save(&mut self, count: &mut u32) -> Result<Vec<u8>, BoxError> {
        let saved = match self.variant {
            Variant::SavesNothing => 0,
            Variant::SaveEmpties => std::mem::take(count),
            _ => *count,
        };
        Ok(saved.to_le_bytes().into())
    }

    fn load(&mut self, count: &mut u32, state: &[u8]) -> Result<(), BoxError> {
        if self.variant == Variant::LoadsNothing {
            return Err("an unknown format".into());
        }
        *count = state.try_into().map_or(0, u32::from_le_bytes);
        Ok(())
    }

    fn is_busy(&mut self, _: &u32) -> bool {
        self.variant == Variant::Casts && self.now.0 % 100_000 < 70_000
    }

    fn mailbox_capacity(&mut self, _: &u32) -> Option<usize> {
        (self.variant == Variant::Casts).then_some(4)
    }

    fn idle_timeout(&mut self, _: &u32) -> Option<Duration> {
        (self.variant == Variant::Idles).then_some(IDLE_TIME)
    }
}

struct Gateway {
    node: Embedded<u32>,
    meters: Meters,
    open: BTreeMap<RequestId, u32>,
    last_acknowledged: Vec<u32>,
    should_leave: bool,
}

impl Gateway {
    fn send(&mut self, meter: u32) {
        let mut model = self.meters.model.borrow_mut();
        model.sent += 1;

        let is_mixed_up = self.meters.variant == Variant::MixesKinds && model.sent.is_multiple_of(2);
        let kind = if is_mixed_up { "gauge" } else { "meter" };
        let spec = ChildSpec::new(format!("m{meter}").parse().unwrap(), kind.parse().unwrap(), []);
        let reading = model.sent.to_le_bytes().to_vec();
        if self.meters.variant == Variant::RepeatsEachCall {
            self.node.call_or_start(spec.clone(), reading.clone(), TIMEOUT);
        }
        self.open.insert(self.node.call_or_start(spec, reading, TIMEOUT), model.sent);
    }

    fn cast(&mut self, meter: u32, waits_for_room: bool) {
        let mut options = SendOptions::cast();
        options.waits_for_room = waits_for_room;

        let hub = "meters".parse().unwrap();
        let to = Target::Child(format!("m{meter}").parse().unwrap());
        self.node
            .request(Request::Send { hub, to, payload: vec![0; 4].into(), options });
    }
}

impl Loop for Gateway {
    type Child = u32;

    fn node(&self) -> &Embedded<u32> {
        &self.node
    }

    fn node_mut(&mut self) -> &mut Embedded<u32> {
        &mut self.node
    }

    fn turn(&mut self, now: Time, sockets: &mut dyn Sockets) -> Result<Next, BoxError> {
        let variant = self.meters.variant;
        self.last_acknowledged.clear();
        for effect in self.node.pump(now, sockets, &mut self.meters)? {
            let Effect::Reply { id, reply } = effect else { continue };
            self.should_leave |= matches!(reply, Reply::Stayed(_)) && variant != Variant::ForgetsRefusedLeave;
            if let Some(reading) = self.open.remove(&id)
                && (matches!(reply, Reply::Call(Ok(_)))
                    || matches!(variant, Variant::AcknowledgesRefusal | Variant::MixesKinds))
            {
                self.last_acknowledged.push(reading);
                self.meters.model.borrow_mut().acknowledged += 1;
            }
        }
        assert_eq!(self.meters.now, now);

        if self.node.has_left() || self.should_leave && variant == Variant::ExitsAtOnce {
            return Ok(Next::Exit);
        }
        if self.open.is_empty() && self.should_leave && variant == Variant::Terminates {
            self.node.terminate(TIMEOUT * 2);
        } else if self.open.is_empty() && std::mem::take(&mut self.should_leave) {
            self.node.leave(if variant == Variant::LeavesInHaste {
                Duration::from_millis(2)
            } else {
                TIMEOUT * 2
            });
        }

        Ok(match variant {
            Variant::Frames | Variant::Casts => Next::Frame(now + Duration::from_millis(16)),
            Variant::IgnoresTimeout => Next::Wait(Some(now + Duration::from_secs(1))),
            Variant::Ticks => Next::Wait(self.node.next_timeout().into_iter().chain(self.next_timer()).min()),
            _ => Next::Wait(self.node.next_timeout()),
        })
    }

    fn event(&mut self, choice: u8, _: &[u8]) {
        let is_first = self.meters.model.borrow().sent == 0;
        match self.meters.variant {
            Variant::Burst(calls) if is_first => (0..calls).for_each(|meter| self.send(meter)),
            Variant::Casts if choice >= 64 => (0..3).for_each(|_| self.cast(u32::from(choice % 6), choice >= 128)),
            _ => self.send(u32::from(choice % 6)),
        }
    }

    fn terminate(&mut self) {
        self.should_leave = self.meters.variant != Variant::IgnoresSignal;
    }

    fn next_timer(&self) -> Option<Time> {
        let has_timer = matches!(self.meters.variant, Variant::Ticks | Variant::IgnoresOwnTimer);
        has_timer.then(|| self.meters.now + Duration::from_millis(40))
    }

    fn check(cluster: &mut [&mut Self]) -> Result<(), BoxError> {
        let model = cluster[0].meters.model.borrow();
        match cluster
            .iter()
            .flat_map(|it| &it.last_acknowledged)
            .find(|it| !model.handled.contains(it))
        {
            Some(reading) => Err(format!("reading {reading} is acknowledged, and was never handled").into()),
            None => Ok(()),
        }
    }

    fn check_at_rest(cluster: &mut [&mut Self], faults: Faults) -> Result<(), BoxError> {
        let counted: u32 = cluster
            .iter_mut()
            .flat_map(|it| it.node.serving())
            .map(|(_, count)| *count)
            .sum();
        let Model { sent, acknowledged, .. } = *cluster[0].meters.model.borrow();
        let is_complete = match cluster[0].meters.variant {
            // The checks of the history judge these.
            Variant::Casts | Variant::LeavesInHaste => true,
            Variant::Idles => acknowledged == sent,
            _ => [counted, acknowledged] == [sent; 2],
        };
        if faults == Faults::Planned && !is_complete {
            return Err(format!("of {sent} readings, {acknowledged} are acknowledged and {counted} counted").into());
        }
        Ok(())
    }
}

fn simulate(test: Conformance, variant: Variant, inputs_per_pump: usize) -> Result<Summary, Failure> {
    test.simulate_loop(|model: &Rc<RefCell<Model>>, mut setup, files| {
        setup.hub.id = "meters".parse()?;
        setup.inputs_per_pump = inputs_per_pump;
        Ok(Gateway {
            node: Embedded::new(setup, files)?,
            meters: Meters { model: model.clone(), variant, now: Time::ZERO },
            open: BTreeMap::new(),
            last_acknowledged: Vec::new(),
            should_leave: false,
        })
    })
}

#[test]
fn correct_loops_pass() {
    let summary = simulate(Conformance::new().seeds(0..size(4, 200)), Variant::Correct, 1_024).unwrap();
    assert_eq!(summary.warnings(), [""; 0]);
    assert!(summary.aborted_moves() > 0, "{summary}");
    simulate(Conformance::new().nodes(5).seeds(0..size(2, 40)), Variant::Frames, 1_024).unwrap();
}

#[test]
fn a_loop_that_runs_the_shipped_procedure_passes() {
    simulate(Conformance::new().seeds(0..size(4, 200)), Variant::Terminates, 1_024).unwrap();
}

#[test]
fn a_loop_that_sleeps_past_its_own_timer_is_named() {
    let failure = simulate(Conformance::new(), Variant::IgnoresOwnTimer, 1_024).unwrap_err();
    assert!(failure.rule() == Rule::Overslept && failure.to_string().contains("past `next_timer`"), "{failure}");
}

#[test]
fn a_stalled_process_does_not_miss_its_own_timer() {
    simulate(Conformance::new().case("0:pause.0.0.255"), Variant::Ticks, 1_024).unwrap();
}

#[test]
fn checks_of_whole_moves_judge_a_loop() {
    let summary = simulate(Conformance::new().seeds(0..size(4, 200)), Variant::Casts, 1_024).unwrap();
    for check in [Check::Single, Check::Moved, Check::Counted, Check::Mailbox, Check::Ordered, Check::Whole] {
        assert!(summary.judged(check) > 0, "{summary}");
    }
}

#[test]
fn no_call_is_lost_to_an_idle_child() {
    simulate(Conformance::new().seeds(0..size(4, 200)), Variant::Idles, 1_024).unwrap();
}

#[test]
fn bugs_in_a_loop_are_named() {
    let bugs = [
        (Variant::IgnoresTimeout, Rule::Overslept, "sleeps past `next_timeout`"),
        (Variant::AcknowledgesRefusal, Rule::Scenario, "was never handled"),
        (Variant::ExitsAtOnce, Rule::ExitedEarly, "pump until `has_left`"),
        (Variant::IgnoresSignal, Rule::Stuck, "does not exit"),
        (Variant::ForgetsRefusedLeave, Rule::Stuck, "does not exit"),
        (Variant::RepeatsEachCall, Rule::Scenario, "counted"),
        (Variant::SavesNothing, Rule::Scenario, "counted"),
        (Variant::LeavesInHaste, Rule::Check(Check::Moved), "serves without the operations"),
        (Variant::LoadsNothing, Rule::Child, "fails in `load`: an unknown format"),
    ];
    for (bug, rule, words) in bugs {
        let failure = simulate(Conformance::new(), bug, 1_024).unwrap_err();
        assert!(failure.rule() == rule && failure.to_string().contains(words), "{failure}");
        assert_eq!(simulate(Conformance::new().case(&failure.case()), bug, 1_024).unwrap_err(), failure);
    }
}

#[test]
fn the_default_seeds_find_a_save_that_empties_its_child() {
    let failure = simulate(Conformance::new(), Variant::SaveEmpties, 1_024).unwrap_err();
    assert!(failure.rule() == Rule::Scenario && failure.to_string().contains("its move is aborted"), "{failure}");
}

#[test]
fn the_story_of_a_loop_shows_its_messages_and_follows_the_named_child() {
    let report = simulate(Conformance::new(), Variant::LoadsNothing, 1_024)
        .unwrap_err()
        .to_string();
    let meter = report.split(' ').nth(1).unwrap();
    let mut steps = report.lines().filter_map(|line| Some(line.split_once(" s  m")?.1));
    assert!(steps.all(|step| step.starts_with(&meter[1..])), "{report}");
    assert!(report.contains(r"\x00\x00\x00`.") && report.lines().count() <= 40, "{report}");
}

#[test]
fn the_story_of_a_loop_shows_a_start_that_was_refused() {
    let report = simulate(Conformance::new(), Variant::MixesKinds, 1_024)
        .unwrap_err()
        .to_string();
    assert!(report.contains("exists with the kind"), "{report}");
}

/// A step takes time in this simulation, so a pump without a limit would outlast the lease.
#[test]
fn burst_fails_no_call_and_loses_no_state() {
    let test = Conformance::new().case("0:send.0.0.0");
    simulate(test, Variant::Burst(size(6_000, 60_000)), 1_024).unwrap();
}

#[test]
fn number_of_nodes_is_checked() {
    let failure = simulate(Conformance::new().nodes(10), Variant::Correct, 1).unwrap_err();
    assert!(failure.to_string().contains("from 3 to 9"), "{failure}");
}
