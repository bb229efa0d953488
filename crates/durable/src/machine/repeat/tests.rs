use super::*;
use crate::wire::Op;

const SECOND: Duration = Duration::from_secs(1);

struct Node(Time, Option<Maintenance>);

impl Caller for Node {
    fn time(&self) -> Time {
        self.0
    }

    fn key_retention(&self, _: usize, _: bool) -> Duration {
        60 * SECOND
    }

    fn maintenance_reason(&self) -> Option<Maintenance> {
        self.1
    }

    fn is_crowded(&self) -> bool {
        false
    }
}

/// Repeats a request whose attempts get these refusals, and then time out. Returns the error and the time taken.
fn fail(timeout: Duration, maintenance: Option<Maintenance>, refusals: &[(Why, bool)]) -> (DurableError, Duration) {
    let request = Request::new("child".parse().unwrap(), Op::Delete { key: CallKey::Named("key".into()) });
    let mut node = Node(Time::ZERO, maintenance);
    let mut refusals = refusals.iter().copied();
    let mut repeat = Repeat::new(&node, 0, &request, timeout);
    let error = loop {
        let pause = match repeat.next(&node) {
            Next::Fail(error) => break error,
            Next::Wait(pause) => pause,
            Next::Attempt(window) => {
                let (why, perhaps) = refusals.next().unwrap_or_else(|| {
                    node = Node(node.0 + window.limit, maintenance);
                    (Why::Expired, false)
                });
                match repeat.answered(&node, Ok(Answer::Refused { refusal: Refusal::new(why, "no"), perhaps })) {
                    Break(outcome) => break outcome.unwrap_err(),
                    Continue(pause) => pause,
                }
            }
        };
        node = Node(node.0 + pause, maintenance);
    };

    (error, node.0.since(Time::ZERO))
}

#[test]
fn a_timeout_hides_no_earlier_cause() {
    assert_eq!(fail(TIMEOUT, None, &[(Why::Store, false)]).0.kind(), ErrorKind::Store);
}

#[test]
fn a_final_refusal_hides_no_earlier_effect() {
    let (error, _) = fail(TIMEOUT, None, &[(Why::Moved, true), (Why::Full, false)]);
    assert_eq!((error.kind(), error.may_have_taken_effect()), (ErrorKind::Full, true));
}

#[test]
fn repeats_end_at_the_deadline_or_after_half_the_retention_of_the_key() {
    assert_eq!([SECOND, 3_600 * SECOND].map(|timeout| fail(timeout, None, &[]).1), [SECOND, 30 * SECOND]);
}

#[test]
fn a_call_waits_through_a_maintenance_without_an_attempt() {
    let failed = fail(TIMEOUT, Some(Maintenance::Restore), &[(Why::Full, true)]);
    assert_eq!(failed, (Maintenance::Restore.error(), TIMEOUT - MAINTENANCE_PAUSE));
}

#[test]
fn a_request_is_not_repeated_after_a_second_loss_of_its_node() {
    let request = Request::new("child".parse().unwrap(), Op::Delete { key: CallKey::Named("key".into()) });
    let node = Node(Time::ZERO, None);
    let mut repeat = Repeat::new(&node, 0, &request, TIMEOUT);
    let lost = || Err(CallRefusal::Gone("shard".parse().unwrap()).into());

    assert!(repeat.answered(&node, lost()).is_continue());
    let error = repeat.answered(&node, lost()).break_value().unwrap().unwrap_err();
    assert!(error.may_have_taken_effect() && error.to_string().contains("lost twice"), "{error}");
}

#[test]
fn no_error_names_a_shard() {
    let shard: process_hub_typed::ChildId = "cart.shard.7".parse().unwrap();
    let refusals = [CallRefusal::NotFound, CallRefusal::Overloaded, CallRefusal::Timeout, CallRefusal::Gone];
    let refusals = refusals.map(|refusal| CallError::Refused(refusal(shard.clone())));
    let failed = CallError::Refused(CallRefusal::Failed(shard.clone(), "it has panicked".into()));

    for error in refusals.into_iter().chain([failed, CallError::NoSuccessor(shard)]) {
        let (error, _) = unanswered(&error);
        assert!(!error.to_string().contains("shard"), "{error}");
    }
}
