//! A panic while an instance cleans up does not change why the instance has ended.

use std::cell::Cell;
use std::time::Duration;

use process_hub_typed::core::spec::Restart;
use process_hub_typed::prelude::*;
use process_hub_typed::{EndReason, StopCause};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::{Network, cluster_of, config, id, log};

thread_local! {
    static STARTS: Cell<u32> = const { Cell::new(0) };
}

#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum Slip {
    PanicInStop,
    PanicInDrop,
}

/// Ends at its first message, with the error in that message, if any.
struct Job(Slip);

impl Child for Job {
    const KIND: &'static str = "job";
    type Args = Slip;
    type Message = Option<String>;
    type Reply = ();

    async fn start(slip: Slip, _: &mut Context<Self>) -> Result<Self, ChildError> {
        STARTS.set(STARTS.get() + 1);
        Ok(Self(slip))
    }

    async fn handle(&mut self, error: Option<String>, ctx: &mut Context<Self>) {
        match error {
            Some(error) => ctx.fail(ChildError::new(error)),
            None => ctx.stop(),
        }
    }

    async fn stop(&mut self, _: StopCause, _: &mut Context<Self>) {
        assert_ne!(self.0, Slip::PanicInStop, "the file is gone");
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        assert_ne!(self.0, Slip::PanicInDrop, "the file is gone");
    }
}

/// Returns the report to a watcher, and how often the job has started.
async fn end_of(slip: Slip, restart: Restart, error: Option<&str>) -> (EndReason, u32) {
    STARTS.set(0);
    let nodes = cluster_of::<Job>(&Network::default(), 1, config()).await;
    let hub = &nodes[0].1;
    let spec = ChildSpec::of::<Job>("job", slip).unwrap().restart(restart);
    hub.start_child(spec).await.unwrap().unwrap();

    let watch = hub.watch(&id("job")).await.unwrap();
    hub.child_ref::<Job>("job")
        .unwrap()
        .call(error.map(str::to_owned))
        .await
        .unwrap();
    sleep(Duration::from_secs(15)).await;
    (watch.await, STARTS.get())
}

#[tokio::test(start_paused = true)]
async fn a_finished_job_does_not_run_again_if_its_cleaning_up_panics() {
    log::listen();
    for slip in [Slip::PanicInStop, Slip::PanicInDrop] {
        for restart in [Restart::Transient, Restart::Temporary] {
            assert_eq!(end_of(slip, restart, None).await, (EndReason::Finished, 1), "{slip:?}, {restart:?}");

            let lines = log::about("a child panicked as it ended");
            assert!(lines.len() == 1 && lines[0].contains("the file is gone"), "{lines:#?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_job_keeps_its_error_if_its_cleaning_up_panics() {
    for slip in [Slip::PanicInStop, Slip::PanicInDrop] {
        let (reason, _) = end_of(slip, Restart::Temporary, Some("no disk")).await;
        assert_eq!(reason, EndReason::Failed("no disk".into()), "{slip:?}");
    }
}
