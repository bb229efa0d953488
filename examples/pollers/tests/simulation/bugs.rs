//! Children with typical mistakes, in place of the service's own. `--nocapture` prints their reports.

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use pollers::BoxError;
use pollers::feed::{Connection, Feed, Reading};
use pollers::poller::{BACK_OFF, Totals};
use pollers::site::Site;
use process_hub::ServeCause;
use process_hub::madsim::{Cluster, Failure, Fault, Faults, Simulation, note};
use process_hub::prelude::*;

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
        let (device, clock, poller) = (ctx.id().clone(), ctx.clock(), ctx.self_sender());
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
            item.into_iter().flatten().for_each(|reading| count(&mut poller.totals, reading));
        });
    }

    #[call]
    fn totals(&self) -> Totals {
        self.totals
    }
}

/// A watchdog that reports the time of its count, with or without its token.
struct Reporter {
    is_fenced: bool,
}

#[process_hub::child(kind = "watchdog")]
impl Reporter {
    fn start(is_fenced: bool, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        ctx.interval(Duration::from_millis(500), || ReporterMessage::Check);
        Ok(Self { is_fenced })
    }

    #[call]
    async fn check(&mut self, ctx: &mut Context<Self>) {
        let millis = ctx.now().0 / 1_000;
        process_hub::mark("counted, not yet reported");
        let Ok(mut site) = Connection::to(SITE.to_owned()).await else { return };
        let token = if self.is_fenced { ctx.token().to_sortable_text() } else { "-".to_owned() };
        note(format_args!("reports its count of {millis} ms"));
        let _ = site.send(&format!("report {token} {millis}")).await;
    }
}

fn with<C: Child<Args: Copy + Sync>>(ids: &'static [&str], args: C::Args, faults: Faults) -> Simulation {
    let simulation = Simulation::service(move |node| async move {
        let mut config = HubConfig::new("pollers".parse()?);
        config.set("partition", "majority:3")?;
        config.set("migration", "hot:handover")?;
        let specs = ids.iter().map(|id| ChildSpec::of::<C>(*id, args)).collect::<Result<Vec<_>, _>>()?;
        Ok::<_, BoxError>(node.hub(config).child::<C>().static_children(specs).start().await?)
    });
    simulation.host("site", site).faults(faults).seeds(0..200).shrink_time(Duration::MAX)
}

/// Asserts that the failure is small, and that its report has these texts.
fn assert_mentions(failure: &Failure, texts: &[&str]) {
    println!("{failure}");
    assert!(failure.events <= 3 && texts.iter().all(|text| failure.to_string().contains(text)));
}

#[test]
fn a_reading_that_is_lost_in_a_handover_is_found() {
    let failure = with::<Leaky>(&DEVICES, (), Faults::planned()).try_run(no_reading_is_lost).unwrap_err();
    assert_mentions(&failure, &["has counted", "hands its state over", "dropped unhandled"]);
}

#[test]
fn a_missing_reconnect_is_found() {
    let faults = Faults::only([Fault::HostCut, Fault::HostSlow, Fault::HostRestart]);
    let failure = with::<Deaf>(&DEVICES, (), faults).try_run(reading_goes_on).unwrap_err();
    assert_mentions(&failure, &["is read again", "site"]);
}

fn reporter(is_fenced: bool, faults: Faults) -> Simulation {
    // A takeover must fit into a pause, which lasts for up to six seconds.
    with::<Reporter>(&["watchdog"], is_fenced, faults.at_most(3)).hub(|config| {
        [config.lease, config.stop_timeout, config.pause_bound] = [1_000, 500, 200].map(Duration::from_millis);
    })
}

async fn no_report_is_stale(cluster: Arc<Cluster>) {
    let mut latest = 0;
    for _ in 0..1_200 {
        let (_, millis) = cluster.shared::<Site>().stats().report;
        assert!(millis + 100 > latest, "the count of {millis} ms has replaced that of {latest} ms");
        latest = millis;
        cluster.sleep(Duration::from_millis(10)).await;
    }
}

#[test]
fn an_unfenced_write_is_found_at_a_mark() {
    let pauses = Faults::only([Fault::Pause]);
    let failure = reporter(false, pauses.clone()).try_run(no_report_is_stale).unwrap_err();
    assert_mentions(&failure, &["has replaced", "reaches the mark \"counted, not yet reported\"", "is paused"]);
    reporter(true, pauses.clone()).case(&failure.case).run(no_report_is_stale);
    reporter(false, pauses.ignore_marks()).case(&failure.seed.to_string()).run(no_report_is_stale);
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
