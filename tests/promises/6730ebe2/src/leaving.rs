//! A node's life from `NodeBuilder::run` to its leave, the signals that begin the leave, and the leave's account.

use std::error::Error;
use std::fmt::Debug;
use std::future::Ready;
use std::hash::Hash;
use std::time::Duration;

use process_hub::prelude::*;
use process_hub::tcp::{LeaveOnSignal, NodeBuilder, SignalLeaveError, Signals, StartError, leave_on_signal};
use process_hub::{LeaveAccount, NodeFailure, NodeHandle, leaving};
use promise_4e9edfe::{Outcome, any, signatures, variants};

variants! {
    SignalLeaveError { QuorumEnded(Vec<HubId>), ChildrenEnded(u64), CallbacksKilled(u64), Failed(NodeFailure), Closed }
}

signatures! {
    NodeBuilder::service_grace(NodeBuilder, Duration) -> NodeBuilder;
    Signals::new() -> Signals;
    Signals::leave(Signals, &NodeHandle) -> LeaveOnSignal;
    LeaveOnSignal::timeout(LeaveOnSignal, Duration) -> LeaveOnSignal;
    LeaveOnSignal::delay(LeaveOnSignal, Duration) -> LeaveOnSignal;
    LeaveOnSignal::on_change(LeaveOnSignal, fn(bool)) -> LeaveOnSignal;
    LeaveOnSignal::forced_by(LeaveOnSignal, Ready<&'static str>) -> LeaveOnSignal;
    NodeHandle::leave_account(&NodeHandle) -> Option<LeaveAccount>;
    LeaveAccount::children(&LeaveAccount) -> u64;
    LeaveAccount::states(&LeaveAccount) -> u64;
    LeaveAccount::casts(&LeaveAccount) -> u64;
    LeaveAccount::callbacks(&LeaveAccount) -> u64;
    LeaveAccount::tasks(&LeaveAccount) -> u64;
    LeaveAccount::is_empty(&LeaveAccount) -> bool;
    LeaveAccount::is_failure(&LeaveAccount) -> bool;
}

// The modules `tcp` and `leaving` have the same items.
const _: [fn(&NodeHandle) -> leaving::LeaveOnSignal; 2] = [leave_on_signal, leaving::leave_on_signal];
const _: fn(Signals) -> leaving::Signals = |signals| signals;
const _: fn(SignalLeaveError) -> leaving::SignalLeaveError = |error| error;

fn account() -> impl Copy + Debug + Default + Eq + Hash + Send + Sync + Unpin {
    any::<process_hub::core::LeaveAccount>()
}

fn signals() -> impl Debug + Default + Send + Sync + Unpin {
    any::<Signals>()
}

fn next_signal(signals: &mut Signals) -> impl Future<Output = &'static str> + Send {
    signals.next()
}

/// The error needs only these two conversions, and the service need not be `Send` or `'static`.
async fn run_any_service<E>(
    builder: NodeBuilder,
    service: impl AsyncFnOnce(NodeHandle) -> Result<(), E>,
) -> Result<(), E>
where
    E: From<StartError> + From<SignalLeaveError>,
{
    builder.run::<E>(service).await
}

/// A program may spawn the node's life as a task.
fn run_in_a_task(builder: NodeBuilder) -> impl Future<Output = Result<(), Box<dyn Error + Send + Sync>>> + Send {
    builder.run(async |_node| Ok(()))
}

/// `run` turns handover on, and leaves once the service has returned.
pub(crate) fn run_and_leave() -> Outcome {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let builder = Node::builder("n1").listen("127.0.0.1:0").service_grace(Duration::from_secs(5));

    let mut handle = None;
    let service = async |node: NodeHandle| -> Outcome {
        let hub = node.hub(HubConfig::new("games".parse()?)).start().await?;
        assert!(hub.config().migration.hands_over());
        assert_eq!(node.leave_account(), None);

        handle = Some(node);
        Ok(())
    };
    runtime.block_on(builder.run(service))?;

    let node = handle.ok_or("the service has not run")?;
    let account = node.leave_account().ok_or("the node has not left")?;
    assert!(account.is_empty() && !account.is_failure());
    Ok(())
}
