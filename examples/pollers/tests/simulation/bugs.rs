//! Children with typical mistakes, in place of the service's own. `--nocapture` prints their reports.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::{StreamExt, stream};
use pollers::BoxError;
use pollers::feed::{Connection, Feed, Reading, TIMEOUT};
use pollers::poller::{BACK_OFF, Poller, Totals};
use pollers::site::Site;
use process_hub::madsim::{Cluster, Failure, Fault, Faults, Simulation, note};
use process_hub::prelude::*;
use process_hub::{ServeCause, State, TimerKey};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use super::{DEVICES, SITE, no_reading_is_lost, reading_goes_on, site};

fn count(totals: &mut Totals, Reading { number, value }: Reading) {
    if number > totals.last {
        *totals = Totals { last: number, count: totals.count + 1, sum: totals.sum + value };
    }
}

/// Reads in a plain task, which goes on after the snapshot.
#[derive(Default)]
struct Leaky {
    totals: Totals,
}

#[process_hub::child(kind = "poller", handover(only(totals)))]
impl Leaky {
    fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        let device = ctx.id().clone();
        let clock = ctx.clock();
        let poller = ctx.self_sender();
        let read = async move {
            loop {
                let mut readings = Feed::at(SITE).readings(&device, clock.clone());
                while let Some(Ok(reading)) = readings.next().await {
                    let _ = poller.send(|poller, _| count(&mut poller.totals, reading)).await;
                }
                clock.sleep(BACK_OFF).await;
            }
        };

        ctx.spawn(read, |_, (), _| {});
    }

    #[call]
    fn totals(&self) -> Totals {
        self.totals
    }
}

/// Ignores the end of its connection.
#[derive(Default)]
struct Deaf {
    totals: Totals,
}

#[process_hub::child(kind = "poller", handover(only(totals)))]
impl Deaf {
    fn begin_serving(&mut self, _: ServeCause, ctx: &mut Context<Self>) {
        ctx.attach_stream(Feed::at(SITE).readings(ctx.id(), ctx.clock()), |poller, item, _| {
            for reading in item.into_iter().flatten() {
                count(&mut poller.totals, reading);
            }
        });
    }

    #[call]
    fn totals(&self) -> Totals {
        self.totals
    }
}

/// Takes one `read` for a whole line, and waits for that read until `timeout`.
fn careless_feed(timeout: Duration) -> Feed {
    Feed::new(move |device, clock| {
        stream::try_unfold(None, move |socket: Option<TcpStream>| {
            let device = device.clone();
            let clock = clock.clone();
            async move {
                let (mut socket, request) = match socket {
                    Some(socket) => (socket, "ok\n".to_owned()),
                    None => (TcpStream::connect(SITE).await?, format!("read {device}\n")),
                };
                socket.write_all(request.as_bytes()).await?;
                socket.flush().await?;

                let mut line = Vec::new();
                clock.timeout(timeout, socket.read_buf(&mut line)).await??;

                let line = String::from_utf8_lossy(&line);
                let mut numbers = line.split_whitespace().flat_map(str::parse);
                Ok(numbers
                    .next()
                    .map(|number| (Reading { number, value: numbers.next().unwrap_or(0) }, Some(socket))))
            }
        })
    })
}

/// Cancels its timer for a move, and does not set it again when the move is aborted.
#[derive(Default)]
struct Ticker {
    timer: Option<TimerKey>,
    ticks: u64,
}

#[process_hub::child(kind = "ticker")]
impl Ticker {
    fn begin_serving(&mut self, cause: ServeCause, ctx: &mut Context<Self>) {
        if cause == ServeCause::Started {
            self.timer = Some(ctx.run_every(Duration::from_millis(100), |ticker, _| ticker.ticks += 1));
        }
    }

    fn prepare_handover(&mut self, ctx: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        if let Some(timer) = self.timer.take() {
            ctx.cancel(timer);
        }
        Ok(None)
    }

    fn accept_handover(&mut self, _: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        Ok(())
    }

    #[call]
    fn ticks(&self) -> u64 {
        self.ticks
    }
}

/// A watchdog that reports the time of its count, with or without its token.
struct Reporter {
    is_fenced: bool,
}

#[process_hub::child(kind = "watchdog", handover = false)]
impl Reporter {
    fn start(is_fenced: bool, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.set_interval("check", Duration::from_secs(1), ReporterMessage::Check);
        Ok(Self { is_fenced })
    }

    #[call]
    async fn check(&mut self, ctx: &mut Context<Self>) {
        // Faults skew the node's clocks, but not this one.
        let millis = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() % 1_000_000;
        process_hub::mark("counted, not yet reported");

        let Ok(mut site) = Connection::to(SITE.to_owned()).await else { return };
        let token = if self.is_fenced {
            ctx.token().to_sortable_text()
        } else {
            "-".to_owned()
        };
        note(format_args!("reports its count of {millis} ms"));
        let _ = site.send(&format!("report {token} {millis}")).await;
    }
}

fn with<C: Child<Args: Copy + Sync>>(ids: &'static [&str], args: C::Args, faults: Faults) -> Simulation {
    let simulation = Simulation::service(move |node| async move {
        let mut config = HubConfig::new("pollers".parse()?);
        config.set("partition", "majority:3")?;
        config.set("migration", "hot:handover")?;

        let specs = ids
            .iter()
            .map(|id| ChildSpec::of::<C>(*id, args))
            .collect::<Result<Vec<_>, _>>()?;
        Ok::<_, BoxError>(node.hub(config).child::<C>().static_children(specs).start().await?)
    });

    simulation
        .host(SITE, site)
        .faults(faults)
        .seeds(0..100)
        .shrink_time(Duration::MAX)
}

/// Asserts that the failure is small, and that its report has these texts.
fn assert_mentions(failure: &Failure, texts: &[&str]) {
    println!("{failure}");
    assert!(failure.events <= 3 && texts.iter().all(|text| failure.to_string().contains(text)));
}

#[test]
fn a_reading_that_is_lost_in_a_handover_is_found() {
    let failure = with::<Leaky>(&DEVICES, (), Faults::planned())
        .try_run(no_reading_is_lost)
        .unwrap_err();
    assert_mentions(&failure, &["has counted", "hands its state over", "dropped unhandled"]);
}

#[test]
fn a_missing_reconnect_is_found() {
    let faults = Faults::only([Fault::HostCut, Fault::HostSlow, Fault::HostRestart]);
    let failure = with::<Deaf>(&DEVICES, (), faults).try_run(reading_goes_on).unwrap_err();
    assert_mentions(&failure, &["is read again", "site"]);
}

fn careless(timeout: Duration) -> Simulation {
    with::<Poller>(&DEVICES, (), Faults::any()).resources(move |hub, _| hub.resource(careless_feed(timeout)))
}

#[test]
fn a_reader_without_a_timeout_is_found() {
    let reads_again = async |cluster: Arc<Cluster>| {
        cluster.quiet().await;
        let read = || cluster.shared::<Site>().stats().acknowledged.get("dev0").copied();
        let before = read();
        let deadline = cluster.wall_clock() + 3 * TIMEOUT;
        cluster
            .until("dev0 is read or overdue", || read() > before || cluster.wall_clock() > deadline)
            .await;
        assert!(read() > before, "dev0 is no longer read");
    };

    let failure = careless(Duration::from_secs(3_600)).try_run(reads_again).unwrap_err();
    assert_mentions(&failure, &["is no longer read", "site vanishes"]);
    careless(TIMEOUT).case(&failure.case).run(reads_again);
}

#[test]
fn a_read_that_is_taken_for_a_line_is_found() {
    let sums_are_right = async |cluster: Arc<Cluster>| {
        cluster.quiet().await;
        for device in DEVICES {
            let Totals { last, count, sum } = cluster
                .ask(device, async |it: ChildRef<Poller>| pollers::poller::PollerCalls::totals(&it).await)
                .await;
            let expected: u64 = (1..=last).map(|number| number % 10).sum();
            assert!(count < last || sum == expected, "{device} has the sum {sum} instead of {expected}");
        }
    };
    let failure = careless(TIMEOUT).try_run(sums_are_right).unwrap_err();
    assert_mentions(&failure, &["has the sum", "A read from site gets only"]);

    careless(TIMEOUT)
        .resources(|hub, _| hub.resource(Feed::at(SITE)))
        .case(&failure.case)
        .run(sums_are_right);
}

#[test]
fn a_timer_that_is_lost_in_an_aborted_move_is_found() {
    let failure = with::<Ticker>(&["clock"], (), Faults::planned()).try_run(async |cluster| {
        cluster.quiet().await;
        let ticks = async || cluster.ask("clock", async |it: ChildRef<Ticker>| it.ticks().await).await;
        let before = ticks().await;
        cluster.sleep(Duration::from_millis(300)).await;
        assert!(ticks().await != before, "clock stands still");
    });

    assert_mentions(
        &failure.unwrap_err(),
        &["sets timer 0", "handles timer 0", "cancels timer 0", "its move is aborted"],
    );
}

fn reporter(is_fenced: bool, faults: Faults) -> Simulation {
    with::<Reporter>(&["watchdog"], is_fenced, faults)
}

async fn no_report_is_stale(cluster: Arc<Cluster>) {
    let mut latest = 0;
    let watch = async {
        loop {
            let (_, millis) = cluster.shared::<Site>().stats().report;
            // The network alone can delay a report for some seconds.
            assert!(millis + 8_000 > latest, "the count of {millis} ms has replaced that of {latest} ms");
            latest = millis;
            cluster.sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::select! { () = watch => {}, () = cluster.quiet() => {} }
}

#[test]
fn an_unfenced_write_is_found_at_a_mark() {
    let failure = reporter(false, Faults::any()).try_run(no_report_is_stale).unwrap_err();
    assert_mentions(
        &failure,
        &["has replaced", "reaches the mark \"counted, not yet reported\"", "is paused", "takes over from"],
    );

    reporter(true, Faults::any()).case(&failure.case).run(no_report_is_stale);
    reporter(false, Faults::any().ignore_marks())
        .case(&failure.seed.to_string())
        .run(no_report_is_stale);
}

#[test]
fn a_failure_repeats_exactly_in_another_process() {
    let story = || {
        let mut test = std::process::Command::new(std::env::current_exe().unwrap());
        let output = test.args(["a_reading_that_is_lost", "--nocapture"]).output().unwrap().stdout;
        let output = String::from_utf8(output).unwrap();
        Vec::from_iter(output.lines().filter(|line| line.contains(" s  ")).map(str::to_owned))
    };

    let first = story();
    assert!(!first.is_empty());
    assert_eq!(first, story());
}
