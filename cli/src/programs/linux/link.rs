//! The node's side of one run of a program: starts a keeper, keeps extending the deadline at which the keeper stops the
//! program, and waits for the keeper's report.
//!
//! Each `Finding` comment generates a row of `docs/reference/findings.md`: see `cli/tests/guide/reference.rs`.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::sync::Arc;
use std::time::{Duration, Instant};

use process_hub_typed::__private::layer::{Layer, Symptom};
use process_hub_typed::{ChildId, Hub, Runtime};
use rustix::process::Pid;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf, pipe};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::calls::Calls;
use super::output::Stream;
use crate::descriptors;
use crate::programs::KIND;
use crate::programs::allowed::{self, Allowed};
use crate::programs::keeper::protocol::{self, End, Order, PLAN_VARIABLE, Plan, Report};
use crate::programs::keeper::{self, KEEPER, lock, tree};

/// In a hub without leases, the supervising keeper process stops its program if the node sends no renewal for this
/// long.
const NODE_SILENCE_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest and longest interval at which the node renews the keeper's deadline for stopping the program. The
/// interval shrinks as the node's lease runs out, so that a late extension still reaches the keeper in time.
const MIN_RENEW_INTERVAL: Duration = Duration::from_millis(10);
const MAX_RENEW_INTERVAL: Duration = Duration::from_millis(250);
/// How long a program's start may wait for a lease before the node logs a warning.
const LONG_LEASE_WAIT: Duration = Duration::from_secs(5);
/// How long the node waits for the output of a program that has ended.
const OUTPUT_DRAIN_TIMEOUT: Duration = Duration::from_millis(250);

/// Everything needed to run the program of one instance.
pub(super) struct Launch {
    pub(super) hub: Hub,
    pub(super) id: ChildId,
    pub(super) program: Allowed,
    pub(super) environment: BTreeMap<OsString, OsString>,
    /// `None` if the program takes no messages.
    pub(super) calls: Option<Arc<Calls>>,
}

/// How a run ended.
pub(super) struct Ended {
    /// The report from the keeper on how the program ended. `None` if the keeper died without reporting.
    pub(super) end: Option<End>,
    pub(super) run_time: Duration,
    /// The last line of standard error. If one of the helper processes (the keeper or the launcher) failed, this line
    /// gives the cause.
    pub(super) last_stderr_line: String,
}

impl Launch {
    /// Runs the program until all its processes are gone. Dropping the future kills them.
    pub(super) async fn run(&self, stop: &mut watch::Receiver<bool>) -> io::Result<Ended> {
        let (socket, theirs) = UnixStream::pair()?;
        let input = if self.calls.is_some() {
            let (reader, writer) = io::pipe()?;
            protocol::send_stdin_fd(&socket, reader)?;
            Some(pipe::Sender::from_owned_fd(writer.into())?)
        } else {
            protocol::send_stdin_fd(&socket, File::open("/dev/null")?)?;
            None
        };
        socket.set_nonblocking(true)?;
        let (reports, orders) = tokio::net::UnixStream::from_std(socket)?.into_split();
        let (stdout, their_stdout) = io::pipe()?;
        let (stderr, their_stderr) = io::pipe()?;
        let stdout = tokio::spawn(self.stream("stdout", self.calls.clone()).drain(receiver(stdout)?));
        let stderr = tokio::spawn(self.stream("stderr", None).drain(receiver(stderr)?));

        let mut command = keeper::helper_command(KEEPER);
        command
            .env_clear()
            .envs(&self.environment)
            .env(PLAN_VARIABLE, serde_json::to_string(&self.plan())?);
        command.stdin(OwnedFd::from(theirs)).stdout(their_stdout).stderr(their_stderr);
        let mut keeper = tokio::task::spawn_blocking(move || command.spawn().map(Keeper::new)).await??;

        let feed = async {
            if let Some((calls, input)) = self.calls.as_ref().zip(input) {
                calls.write_queued_messages(input).await;
            }
        };
        // Keep sending orders to the keeper and messages to the program until the keeper reports that the program has
        // ended. The keeper may report that without reading the last order.
        let mut orders = orders;
        let mut started = None;
        let send = async {
            tokio::join!(self.send_orders(&mut orders, stop), feed);
            std::future::pending().await
        };
        let end = tokio::select! {
            end = self.read_reports(reports, keeper.pid, &mut started) => end,
            never = send => never,
        };
        while end.is_none() && tree::kill_descendants(keeper.pid) > 0 {
            sleep(MIN_RENEW_INTERVAL).await;
        }
        keeper.is_done = true;
        let ran = started.as_ref().map_or(Duration::ZERO, Instant::elapsed);
        // Wait briefly for the remaining output, because the program may have written a reply just before it exited.
        let output = timeout(OUTPUT_DRAIN_TIMEOUT, async { tokio::join!(stdout, stderr) }).await;
        Ok(Ended {
            end,
            run_time: ran,
            last_stderr_line: output.ok().and_then(|(_, stderr)| stderr.ok()).unwrap_or_default(),
        })
    }

    fn plan(&self) -> Plan {
        let hub = &self.hub;
        let layer = Layer::of(&self.hub);
        Plan {
            command: self.program.command.clone(),
            directory: self.program.directory.clone(),
            stop_signal: self.program.stop_signal,
            lock: lock::path([layer.cluster(), hub.id().as_str(), hub.member().node.as_str(), self.id.as_str()]),
            open_files: descriptors::INHERITED_LIMIT.current,
        }
    }

    fn stream(&self, name: &'static str, calls: Option<Arc<Calls>>) -> Stream {
        Stream { hub: self.hub.id().clone(), id: self.id.clone(), name, calls }
    }

    /// Keeps extending the deadline at which the keeper stops the program. Ends when the keeper is gone, or sends
    /// `Order::Stop` once `stop` is set.
    async fn send_orders(&self, orders: &mut OwnedWriteHalf, stop: &mut watch::Receiver<bool>) {
        let layer = Layer::of(&self.hub);
        let mut waits_since = Some(Instant::now());
        while !*stop.borrow() {
            // Read the keeper's clock first, so that a stall between the two readings can only shorten the deadline.
            let shared = protocol::now();
            let own = layer.now();
            let left = layer.lease_end().map_or(NODE_SILENCE_TIMEOUT, |end| end.since(own));
            let grace = self.program.grace_in(&allowed::effective_config(&self.hub));
            if orders
                .write_all(&protocol::to_json_line(&Order::Lease { until: shared + left, grace }))
                .await
                .is_err()
            {
                return;
            }

            if waits_since
                .take_if(|since| !left.is_zero() || since.elapsed() >= LONG_LEASE_WAIT)
                .is_some()
                && left.is_zero()
            {
                let hub = self.hub.id();
                let id = &self.id;
                tracing::warn!(%hub, %id, "the program waits until a quorum gives this node a lease: start more nodes");
            }

            if let Ok(Err(_)) = timeout((left / 8).clamp(MIN_RENEW_INTERVAL, MAX_RENEW_INTERVAL), stop.changed()).await
            {
                break;
            }
        }

        // Ignore errors: if the keeper is gone, `read_reports` ends.
        let _ = orders.write_all(&protocol::to_json_line(&Order::Stop)).await;
    }

    /// Reads and logs the keeper's reports. Returns how the program ended, or `None` if the keeper died without
    /// reporting that.
    async fn read_reports(&self, reports: OwnedReadHalf, keeper: Pid, started: &mut Option<Instant>) -> Option<End> {
        let hub = self.hub.id();
        let id = &self.id;
        let mut lines = BufReader::new(reports).lines();
        let mut is_stuck = false;
        loop {
            let line = tokio::select! {
                line = lines.next_line() => line.ok()??,
                never = self.report_stuck_kill(keeper), if is_stuck => match never {},
            };
            match serde_json::from_str(&line).ok()? {
                Report::Stuck => is_stuck = true,
                Report::Waits => {
                    let lock = self.plan().lock;
                    tracing::info!(%hub, %id, ?lock, "the program waits until its previous run on this node has ended");
                }
                Report::Started { pid } => {
                    *started = Some(Instant::now());
                    tracing::info!(%hub, %id, pid, "the program has started");
                }
                Report::Ended(end) => return Some(end),
            }
        }
    }

    /// Reports a kill that does not finish, until the future is dropped.
    async fn report_stuck_kill(&self, keeper: Pid) -> Infallible {
        const REPORT_INTERVAL: Duration = Duration::from_secs(1);

        let layer = Layer::of(&self.hub);
        let hub = self.hub.id();
        let id = &self.id;
        let keeper = keeper.as_raw_pid();
        let remedy = format!(
            "end those of `ps --ppid {keeper}` as root: they may be another user's, hidden by `hidepid`, or waiting for a disk"
        );
        tracing::error!(%hub, %id, remedy, "the program has processes that outlast their kill");

        let message = format!("the program of `{id}` cannot stop or restart: it has processes that outlast their kill");
        loop {
            // Finding `kill_unfinished` (error): while processes of a [program](../children/programs.md) outlast their
            //   kill
            layer.vitals().report(
                layer.now(),
                3 * REPORT_INTERVAL,
                Symptom::new("kill_unfinished", KIND, &message, &remedy),
            );
            sleep(REPORT_INTERVAL).await;
        }
    }
}

fn receiver(reader: io::PipeReader) -> io::Result<pipe::Receiver> {
    pipe::Receiver::from_owned_fd(reader.into())
}

/// The process that supervises a program. It is reaped only when this value is dropped, so its pid cannot be reused
/// before then.
struct Keeper {
    process: Option<Child>,
    pid: Pid,
    /// Whether all processes of the program are gone.
    is_done: bool,
}

impl Keeper {
    fn new(process: Child) -> Self {
        Self { pid: Pid::from_child(&process), process: Some(process), is_done: false }
    }
}

impl Drop for Keeper {
    fn drop(&mut self) {
        // Kill the program directly. The keeper would also kill it when the socket closes, but the keeper may be
        // stalled.
        if !self.is_done {
            tree::kill_descendants(self.pid);
        }
        if let Some((mut process, runtime)) = self.process.take().zip(tokio::runtime::Handle::try_current().ok()) {
            runtime.spawn_blocking(move || process.wait());
        }
    }
}
