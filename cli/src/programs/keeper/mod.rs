//! The keeper: a process that supervises one program on behalf of a node. A dead or stalled node cannot stop its
//! programs, so the keeper stops the program when the node's socket closes or the node's lease ends.
//!
//! The keeper is this binary run under another name, with one thread and in a separate session. It is a Linux
//! subreaper, so it adopts the program's orphaned processes and can find them all. The keeper never blocks on a write
//! while the program runs.

mod launcher;
pub(super) mod lock;
mod machine;
pub(super) mod protocol;
pub(super) mod tree;

use std::future::poll_fn;
use std::io::{self, ErrorKind, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::task::Poll;
use std::time::Duration;

use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process_group, set_child_subreaper, setsid, wait};
use tokio::signal::unix::{SignalKind, signal};

use self::lock::Lock;
use self::machine::{Action, Input, Machine};
use self::protocol::{Cause, Exit, Order, PLAN_VARIABLE, Plan, Report};
use super::allowed::StopSignal;
use crate::output::print_error;

/// The keeper's process name. It lacks `process-hub`, so that killing nodes by name leaves their keepers to clean up.
pub(super) const KEEPER: &str = "ph-keeper";
const LAUNCHER: &str = "ph-launcher";
/// How often the keeper tries to take a lock that is held.
const LOCK_RETRY_INTERVAL: Duration = Duration::from_millis(20);

/// If this process was started under the name of a helper for running programs (`KEEPER` or `LAUNCHER`), runs that
/// helper and returns its exit status. Otherwise returns `None`.
pub(crate) fn act_as_helper() -> Option<ExitCode> {
    let name = std::env::args_os().next().filter(|name| name == KEEPER || name == LAUNCHER)?;
    let act = || {
        let plan = serde_json::from_str(&std::env::var(PLAN_VARIABLE).map_err(io::Error::other)?)?;
        if name == LAUNCHER {
            return launcher::launch(&plan);
        }

        tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?
            .block_on(run_keeper(plan))
    };

    Some(act().unwrap_or_else(|error| {
        print_error(format_args!("{}: {error}", name.display()));
        ExitCode::FAILURE
    }))
}

/// A command that runs this very build under another name, even if an upgrade has replaced its file.
pub(super) fn helper_command(name: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name);
    command
}

/// Runs the program once. Fails only before the program has started.
async fn run_keeper(plan: Plan) -> io::Result<ExitCode> {
    setsid()?;
    set_child_subreaper(Some(getpid()))?;

    // Set the process name. Ignore errors, because only `ps` and `killall` read it.
    let _ = std::fs::write("/proc/self/comm", KEEPER);
    let mut exits = signal(SignalKind::child())?;

    // Install handlers for the stop signals. This also resets any that were inherited as ignored (under `nohup`, for
    // example), so that the program does not ignore its stop signal.
    let stops = [SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup(), SignalKind::quit()];
    let mut stops = stops.into_iter().map(signal).collect::<io::Result<Vec<_>>>()?;
    let mut keeper = Keeper::new(plan)?;
    let mut machine = Machine::default();
    let mut inputs = Vec::new();
    loop {
        keeper.read_orders(&mut inputs);
        keeper.try_lock(&mut inputs)?;
        keeper.reap(&mut inputs);

        for input in inputs.drain(..).chain([Input::Idle]) {
            for action in machine.step(protocol::now(), input) {
                match action {
                    Action::Spawn => keeper.spawn()?,
                    Action::Signal => keeper.signal_stop(),
                    Action::SignalRest => keeper.signal_rest(),
                    Action::Kill => keeper.kill(),
                    Action::Stuck => keeper.report(Report::Stuck),
                    Action::Finish(end) => {
                        // Unlock first: the node may start the next keeper as soon as it has the report.
                        keeper.lock = None;
                        keeper.report(Report::Ended(end));
                        return Ok(ExitCode::SUCCESS);
                    }
                }
            }
        }

        let timeout = machine.next_timeout().map(|at| at.saturating_sub(protocol::now()));
        let timeout = timeout.or(keeper.lock.is_none().then_some(LOCK_RETRY_INTERVAL));
        let stopped = poll_fn(|cx| {
            if stops.iter_mut().any(|stop| stop.poll_recv(cx).is_ready()) {
                Poll::Ready(())
            } else {
                Poll::Pending
            }
        });

        tokio::select! {
            _ = keeper.orders.readable(), if !keeper.is_orphaned => {}
            _ = exits.recv() => {}
            () = stopped => inputs.push(Input::Stop(Cause::Signalled)),
            () = tokio::time::sleep(timeout.unwrap_or_default()), if timeout.is_some() => {}
        }
    }
}

/// The keeper's socket, lock and processes.
struct Keeper {
    plan: Plan,
    orders: tokio::net::UnixStream,
    /// A second handle to the socket in `orders`, for sending reports to the node without blocking.
    reports: UnixStream,
    /// The bytes received so far of an incomplete message from the node.
    partial_message: Vec<u8>,
    is_orphaned: bool,
    lock: Option<Lock>,
    has_waited_for_lock: bool,
    /// The program's standard input, until the program has started.
    program_stdin: Option<OwnedFd>,
    /// The program's main process, until it is reaped. Its pid is also the id of the process group, and the system may
    /// reuse it after reaping.
    main_process: Option<Pid>,
    /// The process group that has received the stop signal.
    signalled_group: Option<Pid>,
}

impl Keeper {
    fn new(plan: Plan) -> io::Result<Self> {
        let reports = UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
        let input = Some(protocol::receive_stdin_fd(&reports)?);
        reports.set_nonblocking(true)?;

        let orders = tokio::net::UnixStream::from_std(reports.try_clone()?)?;
        let unread = Vec::new();
        Ok(Self {
            plan,
            orders,
            reports,
            partial_message: unread,
            is_orphaned: false,
            lock: None,
            has_waited_for_lock: false,
            program_stdin: input,
            main_process: None,
            signalled_group: None,
        })
    }

    fn read_orders(&mut self, inputs: &mut Vec<Input>) {
        let mut bytes = [0; 4_096];
        while !self.is_orphaned {
            match self.orders.try_read(&mut bytes) {
                Ok(read @ 1..) => self.partial_message.extend(&bytes[..read]),
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                _ => {
                    self.is_orphaned = true;
                    inputs.push(Input::NodeGone);
                }
            }
        }

        while let Some(end) = self.partial_message.iter().position(|byte| *byte == b'\n') {
            inputs.push(match serde_json::from_slice(self.partial_message.drain(..=end).as_slice()) {
                Ok(Order::Lease { until, grace }) => Input::Lease { until, grace },
                Ok(Order::Stop) | Err(_) => Input::Stop(Cause::Asked),
            });
        }
    }

    fn report(&self, report: Report) {
        // The few reports fit into the socket's buffer, so this fails only if the node is gone.
        let _ = (&self.reports).write_all(&protocol::to_json_line(&report));
    }

    fn try_lock(&mut self, inputs: &mut Vec<Input>) -> io::Result<()> {
        if self.lock.is_some() {
            return Ok(());
        }

        let path = &self.plan.lock;
        let unusable = |error| io::Error::other(format!("cannot lock {}: {error}", path.display()));
        self.lock = Lock::try_take(path).map_err(unusable)?;

        if self.lock.is_some() {
            inputs.push(Input::Locked);
        } else if !std::mem::replace(&mut self.has_waited_for_lock, true) {
            self.report(Report::Waits);
        }

        Ok(())
    }

    fn spawn(&mut self) -> io::Result<()> {
        let Some(input) = self.program_stdin.take() else { return Ok(()) };
        // The process is not waited for here: `reap` does that.
        let main = helper_command(LAUNCHER).stdin(input).process_group(0).spawn()?;
        self.main_process = Some(Pid::from_child(&main));
        self.report(Report::Started { pid: main.id() });
        Ok(())
    }

    fn reap(&mut self, inputs: &mut Vec<Input>) {
        loop {
            match wait(WaitOptions::NOHANG) {
                Ok(Some((pid, status))) if Some(pid) == self.main_process => {
                    self.main_process = None;
                    let killed = || Exit::Signal(status.terminating_signal().unwrap_or_default());
                    inputs.push(Input::MainEnded(status.exit_status().map_or_else(killed, Exit::Status)));
                }
                Ok(Some(_)) | Err(Errno::INTR) => {}
                Err(Errno::CHILD) => return inputs.push(Input::AllReaped),
                Ok(None) | Err(_) => return,
            }
        }
    }

    fn signal_stop(&mut self) {
        self.signalled_group = self.main_process;
        for signal in self.stop_signals() {
            self.signal_group(signal);
        }
    }

    fn signal_rest(&self) {
        // Many programs take a second signal as an order to stop at once, so skip the group.
        tree::signal_descendants(getpid(), self.signalled_group, &self.stop_signals());
    }

    fn stop_signals(&self) -> [Signal; 2] {
        let stop = match self.plan.stop_signal {
            StopSignal::Term => Signal::TERM,
            StopSignal::Int => Signal::INT,
            StopSignal::Hup => Signal::HUP,
            StopSignal::Quit => Signal::QUIT,
            StopSignal::Usr1 => Signal::USR1,
            StopSignal::Usr2 => Signal::USR2,
            StopSignal::Kill => Signal::KILL,
        };

        // Also send `SIGCONT`, because a suspended process would not handle the stop signal.
        [stop, Signal::CONT]
    }

    fn kill(&self) {
        // Kill the process group first, because that needs no search through the processes.
        self.signal_group(Signal::KILL);
        tree::kill_descendants(getpid());
    }

    fn signal_group(&self, signal: Signal) {
        if let Some(group) = self.main_process {
            // Ignore errors: the group may be empty if the main process has left it. `Keeper::kill` still finds that
            // process among the descendants.
            let _ = kill_process_group(group, signal);
        }
    }
}
