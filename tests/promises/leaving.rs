//! Pins the leave on a signal as `process-hub-admin` has it from 65fd7e9d on. The crate now re-exports these items from
//! the driver, and cargo-semver-checks does not follow a re-export into another crate.

use std::error::Error;
use std::fmt::Debug;
use std::future::Ready;
use std::sync::Arc;
use std::time::Duration;

use process_hub::{HubId, NodeFailure, NodeHandle};
use process_hub_admin::{LeaveOnSignal, Probes, SignalLeaveError, Signals, leave_on_signal};
use promise_4e9edfe::{any, signatures, variants};

variants! {
    SignalLeaveError { QuorumEnded(Vec<HubId>), ChildrenEnded(u64), Failed(NodeFailure), Closed }
}

signatures! {
    Signals::new() -> Signals;
    Signals::leave(Signals, &NodeHandle) -> LeaveOnSignal;
    LeaveOnSignal::timeout(LeaveOnSignal, Duration) -> LeaveOnSignal;
    LeaveOnSignal::probes(LeaveOnSignal, Arc<Probes>) -> LeaveOnSignal;
    LeaveOnSignal::delay(LeaveOnSignal, Duration) -> LeaveOnSignal;
    LeaveOnSignal::on_change(LeaveOnSignal, fn(bool)) -> LeaveOnSignal;
    LeaveOnSignal::forced_by(LeaveOnSignal, Ready<&'static str>) -> LeaveOnSignal;
}

const _: fn(&NodeHandle) -> LeaveOnSignal = leave_on_signal;

const _: fn() = || {
    fn signals(_: impl Debug + Default + Send + Sync + Unpin) {}
    fn next(_: impl Future<Output = &'static str> + Send) {}
    fn leave(_: impl IntoFuture<Output = Result<(), SignalLeaveError>, IntoFuture: Send> + Debug + Send + Unpin) {}
    fn error(_: impl Error + Clone + Eq + Send + Sync + Unpin) {}
    signals(any::<Signals>());
    next(any::<Signals>().next());
    leave(any::<LeaveOnSignal>());
    error(any::<SignalLeaveError>());
};
