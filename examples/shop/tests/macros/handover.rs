//! The option `handover`, and the forms of callbacks.

use std::time::Duration;

use process_hub::ServeCause;
use process_hub::prelude::*;
use process_hub::testing::TestChild;
use serde::{Deserialize, Serialize};

#[derive(Serialize, Deserialize)]
struct Whole {
    total: u32,
    #[serde(skip)]
    cache: u32,
    #[serde(skip)]
    cause: Option<StartCause>,
}

#[process_hub::child(kind = "whole", handover(keep(cause)))]
impl Whole {
    fn start(ctx: &mut Context<Self>) -> Self {
        Self { total: 0, cache: 1, cause: Some(ctx.start_cause()) }
    }

    #[call]
    fn add(&mut self, amount: u32, responder: Responder<u32>, ctx: &mut Context<Self>) {
        self.total += amount;
        ctx.run_after(Duration::from_secs(5), |whole, _| _ = responder.send(whole.total));
    }
}

#[test]
fn a_skipped_field_is_reset_unless_it_is_kept() {
    let mut child = TestChild::<Whole>::start("a", ());
    assert_eq!(child.add(3), 3);
    child.hand_over().unwrap();
    assert_eq!(child.with(|it, _| (it.total, it.cache, it.cause)), (3, 0, Some(StartCause::Moved)));
}

#[derive(Default)]
struct Part(u32, Vec<ServeCause>);

#[process_hub::child(kind = "part", handover(only(0)))]
impl Part {
    fn begin_serving(&mut self, cause: ServeCause) {
        self.0 += 1;
        self.1.push(cause);
    }
}

#[test]
fn one_field_moves_in_the_form_of_handwritten_callbacks() {
    let mut child = TestChild::<Part>::start("a", ());
    assert_eq!(child.abort_handover(), State::of(&1));
    child.hand_over().unwrap();
    assert_eq!(child.with(|it, _| (it.0, it.1.clone())), (3, vec![ServeCause::Started]));
}

#[derive(Default)]
struct Stubborn(Vec<ServeCause>);

#[process_hub::child(kind = "stubborn")]
impl Stubborn {
    fn begin_serving(&mut self, cause: ServeCause, _: &mut Context<Self>) -> impl Future<Output = ()> + Send {
        self.0.push(cause);
        std::future::ready(())
    }

    fn prepare_handover(&mut self) -> Result<Option<State>, ChildError> {
        State::of("never").map(Some)
    }

    async fn accept_handover(&mut self, state: State) -> Result<(), ChildError> {
        Err(ChildError::new(state.read::<String>()?))
    }
}

#[test]
fn a_refused_state_lets_the_old_instance_resume() {
    let mut child = TestChild::<Stubborn>::start("a", ());
    assert_eq!(child.hand_over(), Err(ChildError::new("never")));
    assert_eq!(child.with(|it, _| it.0.clone()), [ServeCause::Started, ServeCause::Resumed]);
    child.stop_instance();
    assert_eq!(child.exit_reason(), Some(&process_hub::core::ExitReason::Shutdown));
}
