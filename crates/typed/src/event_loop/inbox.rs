//! The driver's input channels: commands from handles, reports from children, events from links, and results from
//! the store.

use std::future::poll_fn;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;
use process_hub_core::__private::{self as core, Turn};
use process_hub_core::Time;
use process_hub_core::driver::ChildEvent;
use tokio::sync::mpsc;

use crate::links::SessionEvent;
use crate::runtime::AnyRuntime;
use crate::runtime::wakeups::Alarm;
use crate::saved::WriteResult;
use crate::shared::{ChildReport, Command, Report};

/// The most inputs taken from a channel at once. The links are flushed after each batch.
const MAX_BATCH: usize = 512;

/// The receivers of the driver's channels, and the batches taken from them.
pub(crate) struct Inbox {
    from_handles: mpsc::Receiver<Command>,
    from_children: mpsc::UnboundedReceiver<ChildReport>,
    from_links: mpsc::Receiver<SessionEvent>,
    from_store: mpsc::UnboundedReceiver<WriteResult>,
    ready_channels: Arc<ReadyChannels>,
    wakers: [Waker; 4],
    /// A bit set of the channels that have no waker registered at present. They cannot wake the driver, so the next
    /// wait must poll them anyway.
    channels_without_waker: u8,
    pub(crate) write_results: Vec<WriteResult>,
    pub(crate) commands: Vec<Command>,
    pub(crate) reports: Vec<ChildReport>,
    /// A burst of dropped monitors. No other input depends on these reports, so each wait passes on only one batch.
    dropped_monitors: Vec<ChildReport>,
    /// The links' events that the last wait has received. It moves them on to `session_events`.
    new_events: Vec<SessionEvent>,
    /// The links' events, in the order in which the driver handles them. They may last for several turns.
    pub(crate) session_events: core::Inbox<SessionEvent>,
    pub(super) alarm: Alarm,
    /// Whether the last wait gave the thread to other tasks.
    pub(super) has_slept: bool,
}

/// Identifies one of the driver's input channels.
#[derive(Clone, Copy)]
enum Source {
    Handles,
    Children,
    Links,
    Store,
}

impl Source {
    const ALL: [Self; 4] = [Self::Handles, Self::Children, Self::Links, Self::Store];

    fn bit(self) -> u8 {
        1 << self as u8
    }
}

/// The channels that have woken the driver. It polls only those.
#[derive(Default)]
struct ReadyChannels {
    bits: AtomicU8,
    driver: AtomicWaker,
}

/// The waker of one channel.
struct ChannelWaker(Arc<ReadyChannels>, Source);

impl Wake for ChannelWaker {
    fn wake(self: Arc<Self>) {
        let Self(ready, source) = &*self;
        ready.bits.fetch_or(source.bit(), Ordering::AcqRel);
        ready.driver.wake();
    }
}

/// Why a wait ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// Inputs were received.
    Inputs,
    /// The timer expired.
    Time,
    /// The timeout was already due and no input arrived. The driver should yield to other tasks first.
    Busy,
}

impl Inbox {
    pub(crate) fn new(
        from_handles: mpsc::Receiver<Command>,
        from_children: mpsc::UnboundedReceiver<ChildReport>,
        from_links: mpsc::Receiver<SessionEvent>,
        from_store: mpsc::UnboundedReceiver<WriteResult>,
    ) -> Self {
        let commands = Vec::new();
        let reports = Vec::new();
        let signals = Arc::new(ReadyChannels::default());
        Self {
            wakers: Source::ALL.map(|source| Arc::new(ChannelWaker(signals.clone(), source)).into()),
            ready_channels: signals,
            channels_without_waker: u8::MAX,
            from_handles,
            from_children,
            from_links,
            from_store,
            write_results: Vec::new(),
            commands,
            reports,
            dropped_monitors: Vec::new(),
            new_events: Vec::new(),
            session_events: core::Inbox::default(),
            alarm: Alarm::default(),
            has_slept: false,
        }
    }

    /// Takes the results of all state writes that have finished, without waiting.
    pub(crate) fn take_write_results(&mut self) -> Vec<WriteResult> {
        self.write_results
            .extend(std::iter::from_fn(|| self.from_store.try_recv().ok()));
        std::mem::take(&mut self.write_results)
    }

    /// How many of the received reports say that an instance has started.
    pub(crate) fn started_count(&self) -> usize {
        let is_start = |it: &&ChildReport| matches!(it.report, Report::Event(ChildEvent::Started));
        self.reports.iter().filter(is_start).count()
    }

    /// Adds a batch of the reports that have arrived since the last wait.
    pub(crate) fn receive_more_reports(&mut self) {
        let arrived = std::iter::from_fn(|| self.from_children.try_recv().ok());
        self.reports.extend(arrived.take(MAX_BATCH));
    }

    /// Waits for an input, or until the time `wake`. `now` may be slightly out of date.
    pub(crate) async fn wait(&mut self, runtime: &AnyRuntime, now: Time, wake: Option<Time>) -> WakeReason {
        let due = wake.is_some_and(|at| at <= now);
        if let Some(wake) = wake
            && !due
        {
            self.alarm.set(runtime, wake);
        }

        let mut was_polled = false;
        poll_fn(|cx| {
            self.has_slept = std::mem::replace(&mut was_polled, true);
            self.ready_channels.driver.register(cx.waker());

            let signalled =
                self.ready_channels.bits.swap(0, Ordering::AcqRel) | std::mem::take(&mut self.channels_without_waker);
            let mut any = false;
            for (source, waker) in Source::ALL
                .into_iter()
                .zip(&self.wakers)
                .filter(|(it, _)| signalled & it.bit() != 0)
            {
                let cx = &mut Context::from_waker(waker);
                let received = match source {
                    Source::Handles => self.from_handles.poll_recv_many(cx, &mut self.commands, MAX_BATCH),
                    // Take all reports, not just one batch. Apart from dropped monitors, their number is bounded by the
                    // instances and the messages delivered to them.
                    Source::Children => {
                        let reports = self.from_children.len().max(1);
                        let received = self.from_children.poll_recv_many(cx, &mut self.reports, reports);
                        if received.is_ready() && reports > MAX_BATCH {
                            let dropped =
                                self.reports.extract_if(.., |it| matches!(it.report, Report::MonitorDropped(_)));
                            self.dropped_monitors.extend(dropped);
                        }

                        received
                    }
                    Source::Links => self.from_links.poll_recv_many(cx, &mut self.new_events, MAX_BATCH),
                    Source::Store => self.from_store.poll_recv_many(cx, &mut self.write_results, MAX_BATCH),
                };

                // A closed channel is not polled again. Only the store's channel closes, on a node without a store.
                if matches!(received, Poll::Ready(1..)) {
                    any = true;
                    self.channels_without_waker |= source.bit();
                }
            }

            if !self.dropped_monitors.is_empty() {
                let rest = self.dropped_monitors.len().saturating_sub(MAX_BATCH);
                self.reports.extend(self.dropped_monitors.drain(rest..));
                if rest == 0 {
                    self.dropped_monitors.shrink_to_fit();
                }
                any = true;
            }

            for event in self.new_events.drain(..) {
                queue_event(&mut self.session_events, event);
            }

            if any || !self.session_events.is_empty() {
                return Poll::Ready(WakeReason::Inputs);
            }
            if due {
                return Poll::Ready(WakeReason::Busy);
            }

            self.alarm.poll(cx).map(|()| WakeReason::Time)
        })
        .await
    }
}

/// Queues a link's event, with the hub's own messages ahead of the mail that waits.
fn queue_event(queue: &mut core::Inbox<SessionEvent>, mut event: SessionEvent) {
    // With nothing to overtake, the event need not be split.
    if queue.is_empty() {
        return queue.push(Turn::Ahead, event);
    }

    if let SessionEvent::Messages(received) = &mut event
        && let Some(ahead) = received.split_ahead()
    {
        queue.push(Turn::Ahead, SessionEvent::Messages(ahead));
    }
    queue.push(Turn::Mail, event);
}

#[cfg(test)]
mod tests {
    use process_hub_core::driver::Packet;
    use process_hub_core::id::{Boot, HubId, Member, NodeId, RequestId};
    use process_hub_core::internals::{HubMessage, Message};
    use process_hub_core::wire::VERSIONS;

    use super::*;
    use crate::links::{LinkId, Received};
    use crate::testing::TestRuntime;

    #[test]
    fn the_hubs_messages_overtake_waiting_mail_except_on_an_older_link() {
        let packet = |body| Packet(Message::Hub { hub: HubId::new("hub").unwrap(), body });
        let mail = || packet(HubMessage::Datagram { payload: "event".into() });
        let own = || packet(HubMessage::Resync { epoch: 1 });

        for (version, place) in [(*VERSIONS.end(), 1), (*VERSIONS.start(), 4)] {
            let mut queue = core::Inbox::default();
            for messages in [vec![mail()], vec![mail(), mail()], vec![mail(), own(), mail()]] {
                let from = Member { node: NodeId::new("n2").unwrap(), boot: Boot(1) };
                let received = Received { link: LinkId(1), from, version, messages, handled: None, room: None };
                queue_event(&mut queue, SessionEvent::Messages(received));
            }

            let mut handled = Vec::new();
            while let Some(SessionEvent::Messages(received)) = queue.pop() {
                handled.extend(received.messages);
            }
            assert_eq!((handled.len(), handled.iter().position(|it| *it == own())), (6, Some(place)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn later_reports_join_the_received_ones_in_order() {
        let (reports, from_children) = mpsc::unbounded_channel();
        let mut inbox = Inbox::new(mpsc::channel(1).1, from_children, mpsc::channel(1).1, mpsc::unbounded_channel().1);
        let runtime = AnyRuntime::new(TestRuntime::current());
        let send = |sequence, report| reports.send(ChildReport { hub: HubId::new("hub").unwrap(), sequence, report });

        send(0, ChildEvent::Started.into()).unwrap();
        inbox.wait(&runtime, Time::ZERO, None).await;
        send(1, Report::Room).unwrap();
        for sequence in 2..MAX_BATCH as u64 + 2 {
            send(sequence, ChildEvent::Started.into()).unwrap();
        }

        inbox.receive_more_reports();
        assert_eq!((inbox.reports.len(), inbox.started_count()), (MAX_BATCH + 1, MAX_BATCH));

        // The report beyond the batch still ends the next wait.
        inbox.wait(&runtime, Time::ZERO, None).await;
        assert!(inbox.reports.iter().map(|it| it.sequence).eq(0..MAX_BATCH as u64 + 2));
    }

    #[tokio::test(start_paused = true)]
    async fn other_inputs_overtake_a_burst_of_dropped_monitors() {
        let (commands, from_handles) = mpsc::channel(1);
        let (reports, from_children) = mpsc::unbounded_channel();
        let mut inbox = Inbox::new(from_handles, from_children, mpsc::channel(1).1, mpsc::unbounded_channel().1);
        let dropped = (0..3 * MAX_BATCH as u64).map(|id| Report::MonitorDropped(RequestId(id)));
        for report in dropped.chain([Report::ShortcutUsed]) {
            reports
                .send(ChildReport { hub: HubId::new("hub").unwrap(), sequence: 0, report })
                .unwrap();
        }
        commands.try_send(Command::Shutdown).unwrap();

        let runtime = AnyRuntime::new(TestRuntime::current());
        for expected in [(MAX_BATCH + 1, 1), (MAX_BATCH, 0), (MAX_BATCH, 0), (0, 0)] {
            inbox.wait(&runtime, Time::ZERO, Some(Time::ZERO)).await;
            assert_eq!((inbox.reports.len(), inbox.commands.len()), expected);
            inbox.reports.clear();
            inbox.commands.clear();
        }
    }
}
