//! Ordinary children: their context, handles, macro options and unit tests.

use std::future::Ready;
use std::io;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::stream::Empty;
use process_hub::core::{ExitReason, Time};
use process_hub::leaving::Probed;
use process_hub::prelude::*;
use process_hub::tcp::{LeaveOnSignal, SignalLeaveError, Signals, leave_on_signal};
use process_hub::testing::TestChild;
use process_hub::{
    ChildAddress, ChildEntry, Clock, Closed, EndReason, HubBuilder, Metadata, MetadataChange, MetadataError,
    MetadataRefusal, Monitor, MonitorError, NodeHandle, Pid, ServeCause, TaskKey,
};
use promise_4e9edfe::{Outcome, any, signatures, variants};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

macro_rules! counter {
    ($name:ident, $($options:tt)*) => {
        #[derive(Serialize, Deserialize)]
        pub struct $name {
            value: u32,
            step: u32,
        }

        #[process_hub::child($($options)*)]
        impl $name {
            fn start(step: u32) -> Self {
                Self { value: 0, step }
            }

            fn begin_serving(&mut self, _cause: ServeCause) {}

            #[call]
            fn count(&mut self) -> u32 {
                self.value += self.step;
                self.value
            }
        }
    };
}

counter!(Counter, kind = "counter", handover, mailbox = 64, idle = Duration::from_secs(300));
counter!(KeepsStep, kind = "keeps-step", handover(keep(step)));
counter!(MovesValue, kind = "moves-value", handover(only(value)));

pub(crate) fn test_child() -> Outcome {
    assert_eq!((Counter::MAILBOX_CAPACITY, Counter::IDLE_TIMEOUT), (Some(64_u32), Some(Duration::from_secs(300))));
    let mut counter = TestChild::<Counter>::start("c", 2);
    assert_eq!(counter.count(), 2);
    assert!(counter.hand_over().is_ok());
    assert_eq!(counter.count(), 4);
    Ok(())
}

type Ctx = Context<Counter>;
type Message = <Counter as Child>::Message;
type Tested = TestChild<Counter>;
type Then<T> = fn(&mut Counter, T, &mut Ctx);

variants! {
    ServeCause { Started, Resumed }
    MetadataError { Refused(MetadataRefusal), Closed(Closed) }
}

signatures! {
    Ctx::address(&Ctx) -> ChildAddress<Counter>;
    Ctx::attach_messages(&mut Ctx, Empty<Message>) -> TaskKey;
    Ctx::attach_stream(&mut Ctx, Empty<u8>, Then<Option<u8>>) -> TaskKey;
    Ctx::attach_task(&mut Ctx, Ready<u8>, Then<u8>) -> TaskKey;
    Ctx::cancel_task(&mut Ctx, TaskKey) -> ();
    Ctx::clock(&Ctx) -> Clock;
    Ctx::monitor(&mut Ctx, &ChildRef<KeepsStep>, Then<Result<EndReason, MonitorError>>) -> TaskKey;
    Ctx::spawn_cancellable(&mut Ctx, Ready<u8>, Then<u8>) -> TaskKey;
    Clock::now(&Clock) -> Time;
    Clock::wall_clock(&Clock) -> SystemTime;
    ChildAddress::from(&ChildRef<Counter>) -> ChildAddress<Counter>;
    ChildAddress::id(&ChildAddress<Counter>) -> &ChildId;
    ChildAddress::open(&ChildAddress<Counter>, &Hub) -> Result<ChildRef<Counter>, CallError>;
    ChildEntry::metadata(ChildEntry) -> Option<Metadata>;
    ChildRef::with_backpressure(ChildRef<Counter>) -> ChildRef<Counter>;
    Monitor::pid(&Monitor) -> &Pid;
    Tested::start(&str, u32) -> Tested;
    Tested::start_with(&str, u32, fn(HubBuilder) -> HubBuilder) -> Result<Tested, ChildError>;
    Tested::call(&mut Tested, Message) -> <Counter as Child>::Reply;
    Tested::cast(&mut Tested, Message) -> ();
    Tested::with(&mut Tested, fn(&mut Counter, &mut Ctx) -> u8) -> u8;
    Tested::advance(&mut Tested, Duration) -> ();
    Tested::hand_over(&mut Tested) -> Result<(), ChildError>;
    Tested::abort_handover(&mut Tested) -> Result<State, ChildError>;
    Tested::stop_instance(&mut Tested) -> ();
    Tested::exit_reason(&Tested) -> Option<&ExitReason>;
    Signals::leave(Signals, &NodeHandle) -> LeaveOnSignal;
    process_hub::mark(&'static str) -> ();
}

fn address() -> impl Clone + Eq + Serialize + DeserializeOwned + Send + Sync {
    any::<ChildAddress<Counter>>()
}

fn sleep(clock: &Clock) -> impl Future<Output = ()> + Send + use<> {
    clock.sleep(Duration::ZERO)
}

struct CustomProbes;

impl Probed for CustomProbes {
    fn leave(&self) -> bool {
        false
    }

    fn stay(&self) {}
}

const _: fn() = || {
    fn is_send(_: impl Future + Send) {}
    is_send(async {
        let _: Result<Monitor, MonitorError> = any::<Hub>().monitor(any::<&ChildId>()).await;
        let _: Result<Monitor, MonitorError> = any::<Hub>().monitor_pid(any::<&ChildId>(), any::<Pid>()).await;
        let _: EndReason = any::<Monitor>().await;
        let _: Result<(), MetadataError> = any::<ChildEntry>().change_metadata(MetadataChange::new()).await;
        let _: io::Result<u8> = any::<Clock>().timeout(Duration::ZERO, any::<Ready<u8>>()).await;
        let _: Result<(), SignalLeaveError> = leave_on_signal(any()).probes(Arc::new(CustomProbes)).await;
    });
};
