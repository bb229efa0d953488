//! Streams and tasks that run only while their instance serves.

use std::future::{pending, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Duration;

use futures_util::stream;
use process_hub_typed::prelude::*;
use process_hub_typed::{NodeHandle, ServeCause, TaskKey};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::support::notes::Notes;
use crate::support::{Network, config, node, until};

const TICK: Duration = Duration::from_millis(1);

/// A feed that sends each number once.
#[derive(Default)]
struct Device {
    sent: AtomicU64,
    refuses_a_state: AtomicBool,
    notes: Notes,
}

struct Socket(Arc<Device>);

impl Socket {
    fn open(device: Arc<Device>) -> Self {
        device.notes.add("open");
        Self(device)
    }

    fn read(&self) -> u64 {
        self.0.sent.fetch_add(1, Relaxed)
    }
}

impl Drop for Socket {
    fn drop(&mut self) {
        self.0.notes.add("close");
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Reads {
    Stream,
    Messages,
    Task,
    /// Two streams that are always ready.
    Flood,
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Item(u64),
    Items,
    /// Keeps the child in a callback, so that a task's closures queue up.
    Stall,
}

struct Reader {
    reads: Reads,
    device: Arc<Device>,
    items: Vec<u64>,
}

impl Child for Reader {
    const KIND: &'static str = "reader";
    type Args = Reads;
    type Message = Ask;
    type Reply = Vec<u64>;

    async fn start(reads: Reads, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Self { reads, device: Arc::clone(&*ctx.resource::<Arc<Device>>()?), items: Vec::new() })
    }

    async fn begin_serving(&mut self, cause: ServeCause, ctx: &mut Context<Self>) {
        self.device.notes.add(format!("{cause:?}"));
        let socket = Socket::open(self.device.clone());
        let sender = ctx.self_sender();
        let read = |socket: Socket| async {
            sleep(TICK).await;
            Some((socket.read(), socket))
        };
        let push = |reader: &mut Self, item: Option<u64>, _: &mut Context<Self>| reader.items.extend(item);
        match self.reads {
            Reads::Stream => ctx.attach_stream(stream::unfold(socket, read), push),
            Reads::Messages => ctx.attach_messages(stream::StreamExt::map(stream::unfold(socket, read), Ask::Item)),
            Reads::Task => {
                let forward = async move {
                    for item in std::iter::repeat_with(|| socket.read()) {
                        sender.send(move |reader, _| reader.items.push(item)).await.unwrap();
                        sleep(TICK).await;
                    }
                };

                ctx.attach_task(forward, |_, (), _| {})
            }
            Reads::Flood => {
                ctx.run_after(Duration::ZERO, |reader, _| reader.items.push(2));
                ctx.attach_stream(stream::repeat(1), push);
                ctx.attach_stream(stream::repeat(0), push)
            }
        };
    }

    async fn handle(&mut self, ask: Ask, _: &mut Context<Self>) -> Vec<u64> {
        match ask {
            Ask::Item(item) => self.items.push(item),
            Ask::Items => return self.items.clone(),
            Ask::Stall => sleep(TICK * 300).await,
        }
        Vec::new()
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        self.device.notes.add("snapshot");
        State::of(&self.items).map(Some)
    }

    async fn accept_handover(&mut self, state: State, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        ctx.sleep(TICK * 20).await;
        self.items = state.read()?;
        if self.device.refuses_a_state.swap(false, Relaxed) {
            Err(ChildError::new("not yet"))
        } else {
            Ok(())
        }
    }
}

async fn cluster(migration: Migration, device: &Arc<Device>) -> Vec<(NodeHandle, Hub)> {
    let network = Network::default();
    let mut nodes = Vec::new();
    let config = HubConfig { migration: migration.with_handover(), ..config() };
    for name in ["n1", "n2"] {
        let node = node(&network, name, &["n1"]).await;
        let hub = node
            .hub(config.clone())
            .resource(device.clone())
            .child::<Reader>()
            .start()
            .await
            .unwrap();
        nodes.push((node, hub));
    }

    until("both are ready", || {
        nodes.iter().all(|(_, hub)| hub.readiness().is_ok() && hub.members().len() == 2)
    })
    .await;
    nodes
}

/// Moves a busy reader and stops it. Checks its items, and returns the device's notes.
async fn story_of_a_move(migration: Migration, reads: Reads, is_aborted_once: bool) -> String {
    let device = Arc::new(Device { refuses_a_state: is_aborted_once.into(), ..Device::default() });
    let nodes = cluster(migration, &device).await;
    let hub = &nodes[0].1;
    let reader = hub.get_or_start::<Reader>("c", reads).await.unwrap();
    sleep(TICK * 50).await;

    let other = if reader.pid().unwrap().node.as_str() == "n1" { "n2" } else { "n1" };
    reader.cast(Ask::Stall).await.unwrap();
    hub.operator()
        .migrate(reader.id(), &other.parse().unwrap(), Duration::from_secs(60))
        .await
        .unwrap();

    let sent = device.sent.load(Relaxed);
    sleep(TICK * 50).await;
    let items = reader.call(Ask::Items).await.unwrap();
    assert!(items.len() as u64 > sent && items.iter().copied().eq(0..items.len() as u64), "{reads:?}: {items:?}");

    hub.stop_children([reader.id().clone()]).await.unwrap();
    device.notes.all().join(" ")
}

#[tokio::test(start_paused = true)]
async fn a_move_closes_the_socket_before_the_snapshot_and_loses_no_item() {
    for reads in [Reads::Stream, Reads::Messages, Reads::Task] {
        for migration in [Migration::hot_swap(), Migration::cold_swap()] {
            assert_eq!(
                story_of_a_move(migration, reads, false).await,
                "Started open close snapshot Started open close"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_child_connects_again_after_an_aborted_move() {
    for reads in [Reads::Stream, Reads::Task] {
        let story = story_of_a_move(Migration::hot_swap(), reads, true).await;
        assert_eq!(story, "Started open close snapshot Resumed open close snapshot Started open close");
    }
}

/// On the real clock, because a virtual one stands still while a task is ready.
#[tokio::test]
async fn a_flood_starves_no_call_timer_stream_or_stop() {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = node
        .hub(config())
        .resource(Arc::<Device>::default())
        .child::<Reader>()
        .start()
        .await
        .unwrap();

    let reader = hub.get_or_start::<Reader>("c", Reads::Flood).await.unwrap();
    for _ in 0..4 {
        reader.call(Ask::Item(3)).await.unwrap();
    }

    let items = reader.call(Ask::Items).await.unwrap();
    assert!((0..4).all(|item| items.contains(&item)));
    hub.stop_children([reader.id().clone()]).await.unwrap();
}

mod alone {
    use process_hub_typed::core::driver::ExitReason;
    use process_hub_typed::testing::TestChild;

    use super::*;

    fn idle() -> TestChild<Idle> {
        TestChild::start("c", ())
    }

    #[derive(Default)]
    struct Idle {
        items: Vec<Option<u64>>,
        key: Option<TaskKey>,
    }

    impl Child for Idle {
        const KIND: &'static str = "idle";
        const MAILBOX_CAPACITY: Option<u32> = Some(2);
        type Args = ();
        type Message = ();
        type Reply = ();

        async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
            Ok(Self::default())
        }

        async fn handle(&mut self, (): (), ctx: &mut Context<Self>) {
            let key = ctx.spawn_cancellable(ready(None), Self::push);
            ctx.sleep(TICK).await;
            ctx.cancel_task(key);
        }
    }

    impl Idle {
        fn push(&mut self, item: Option<u64>, _: &mut Context<Self>) {
            self.items.push(item);
        }
    }

    fn items(child: &mut TestChild<Idle>) -> Vec<Option<u64>> {
        child.with(|idle, _| idle.items.clone())
    }

    #[test]
    #[should_panic(expected = "the mailbox is full")]
    fn a_cast_to_a_full_mailbox_fails_the_test() {
        let mut child = idle();
        for _ in 0..4 {
            child.cast(());
        }
    }

    #[test]
    fn the_end_of_a_stream_is_reported_once_and_the_child_goes_on() {
        let mut child = idle();
        child.with(|_, ctx| ctx.attach_stream(stream::iter([1, 2]), Idle::push));
        assert_eq!(items(&mut child), [Some(1), Some(2), None]);
    }

    #[test]
    fn a_stream_can_cancel_itself_in_its_handler() {
        let mut child = idle();
        child.with(|idle, ctx| {
            idle.key = Some(ctx.attach_stream(stream::repeat(1), |idle, item, ctx| {
                idle.items.push(item);
                ctx.cancel_task(idle.key.unwrap());
            }));
        });
        assert_eq!(items(&mut child), [Some(1)]);
    }

    #[test]
    fn a_cancelled_task_is_dropped_and_delivers_nothing_even_if_it_has_finished() {
        let mut child = idle();
        let device = Arc::<Device>::default();
        let socket = Socket::open(device.clone());
        let hung = async move { Some(pending::<u64>().await + socket.read()) };
        let key = child.with(|_, ctx| ctx.spawn_cancellable(hung, Idle::push));
        child.with(move |_, ctx| {
            let new = ctx.attach_task(ready(Some(1)), Idle::push);
            for key in [key, key, new] {
                ctx.cancel_task(key);
            }
            ctx.spawn_cancellable(ready(Some(2)), Idle::push);
        });

        child.call(());
        assert_eq!(items(&mut child), [Some(2)]);
        assert_eq!(device.notes.all(), ["open", "close"]);
    }

    #[test]
    fn only_attached_tasks_end_with_an_aborted_move() {
        // Longer than a move waits for tasks.
        const AFTER_GRACE: Duration = Duration::from_secs(40);

        let mut child = idle();
        child.with(|_, ctx| {
            let clock = ctx.clock();
            ctx.attach_task(clock.sleep(AFTER_GRACE), |idle, (), _| idle.items.push(Some(1)));
            ctx.spawn_cancellable(async move { clock.timeout(AFTER_GRACE, pending()).await.ok() }, Idle::push);
        });

        child.abort_handover().unwrap();
        child.advance(AFTER_GRACE);
        assert_eq!(items(&mut child), [None]);
    }

    #[test]
    fn a_panic_in_a_stream_or_a_task_fails_the_instance() {
        async fn broken() -> u64 {
            panic!("broken")
        }

        let mut first = idle();
        let mut second = idle();
        first.with(|_, ctx| ctx.attach_stream(stream::once(broken()), Idle::push));
        second.with(|_, ctx| ctx.attach_task(broken(), |_, _, _| {}));

        for child in [first, second] {
            assert_eq!(child.exit_reason(), Some(&ExitReason::Error("panicked: broken".into())));
        }
    }

    #[test]
    fn none_of_many_cancelled_timers_fires() {
        let mut child = idle();
        let (interval, timeouts) = child.with(|_, ctx| {
            let interval = ctx.run_every(TICK, |idle, _| idle.items.push(None));
            let set = |number| ctx.run_after(TICK * 9, move |idle, _| idle.items.push(Some(number)));
            let timeouts: Vec<_> = (0..50_000).map(set).collect();
            ctx.cancel(timeouts[1]);
            (interval, timeouts)
        });

        child.advance(TICK * 2);
        child.with(move |_, ctx| [interval].iter().chain(&timeouts[1..]).for_each(|key| ctx.cancel(*key)));
        child.advance(TICK * 20);
        assert_eq!(items(&mut child), [None, None, Some(0)]);
    }
}
