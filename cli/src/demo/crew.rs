//! Starts the demo's node processes, collects their logs, and ensures that none outlives the demo.

use std::collections::{BTreeMap, VecDeque};
use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use process_hub_codec::__private::user_secrets;
use tempfile::TempDir;

use super::WAIT_LIMIT;
use super::network::Network;
use crate::client::http::Client;
use crate::failure::{Failure, Outcome};
use crate::secret;

/// How many of a node's last log lines are kept for a post-mortem.
const LOG_TAIL_LINES: usize = 15;

type Running = Arc<Mutex<BTreeMap<String, Child>>>;
type Log = Arc<Mutex<VecDeque<String>>>;

/// All running node processes. Dropping it kills them.
pub(crate) struct NodeProcesses {
    running: Running,
    /// Extra command-line flags for every node.
    node_flags: Vec<String>,
    logs: BTreeMap<String, Log>,
    verbose: bool,
    /// Holds the nodes' cookie and token, so that the demo needs no home directory and leaves nothing there.
    scratch: TempDir,
    interrupted: Arc<AtomicBool>,
}

/// A running node process, with a client for its admin API.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) os_pid: u32,
    pub(crate) listen: String,
    /// The address at which the other nodes reach this node.
    pub(crate) advertised_addr: String,
    pub(crate) admin: String,
    pub(crate) client: Client,
}

impl NodeProcesses {
    /// Creates an empty crew. From now on, ctrl-c and SIGTERM kill all its nodes before this process exits.
    pub(crate) fn new(verbose: bool) -> Outcome<NodeProcesses> {
        let scratch = tempfile::tempdir().map_err(|error| {
            Failure::failed(format!("cannot make a temporary directory: {error}")).hint("name a writable one in TMPDIR")
        })?;
        let scratch_path = scratch.path().to_owned();

        let running = Running::default();
        let interrupted = Arc::new(AtomicBool::new(false));
        let theirs = running.clone();
        let interrupt_flag = interrupted.clone();
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_io()
            .build()
            .map_err(Failure::failed)?;
        thread::spawn(move || {
            let why = runtime.block_on(async { process_hub_admin::Signals::new().next().await });
            interrupt_flag.store(true, Ordering::SeqCst);
            kill_all(&theirs);
            let _ = std::fs::remove_dir_all(scratch_path);

            // Exit with 128 plus the signal number, following the shell convention.
            let number = match why {
                "SIGHUP" => 1,
                "interrupt" => 2,
                _ => 15,
            };
            std::process::exit(128 + number);
        });

        Ok(NodeProcesses {
            running,
            node_flags: Vec::new(),
            logs: BTreeMap::new(),
            verbose,
            scratch,
            interrupted,
        })
    }

    /// Sets extra flags for all nodes started from now on.
    pub(crate) fn set_node_flags(&mut self, flags: &[&str]) {
        self.node_flags = flags.iter().map(ToString::to_string).collect();
    }

    /// Starts the current executable as the node `name`, and waits until it reports that it is ready.
    pub(crate) fn start(&mut self, name: &str, join: &[String]) -> Outcome<Node> {
        self.launch(name, join, None)
    }

    /// Like [`NodeProcesses::start`], but puts the node behind a proxy of `network`, so that its links can be cut.
    pub(crate) fn start_behind_proxy(&mut self, network: &Network, name: &str, join: &[String]) -> Outcome<Node> {
        let door = network.bind_proxy(name).map_err(Failure::failed)?;
        let node = self.launch(name, join, Some(&door.addr))?;
        network.open(door, &node.listen);
        Ok(node)
    }

    fn launch(&mut self, name: &str, join: &[String], advertise: Option<&str>) -> Outcome<Node> {
        let program = std::env::current_exe().map_err(Failure::failed)?;
        let mut command = Command::new(program);
        command.args(["node", "--name", name, "--listen", "127.0.0.1:0", "--admin", "127.0.0.1:0", "--hub", "demo"]);
        command.args(["--cluster", "process-hub-demo", "--leave-timeout", "60", "--until-stdin-closes"]);
        command.args(&self.node_flags).env_remove(crate::store::URL_VARIABLE);
        let secrets = self.scratch.path().join("secrets");
        command.env(user_secrets::VARIABLE, &secrets);

        for addr in join {
            command.args(["--join", addr]);
        }
        if let Some(addr) = advertise {
            command.args(["--advertise", addr]);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let mut child = command
            .spawn()
            .map_err(|error| Failure::failed(format!("cannot start a process: {error}")))?;
        let os_pid = child.id();
        let stdout = child.stdout.take();
        let stderr = child.stderr.take();
        locked(&self.running).insert(name.to_owned(), child);

        if let Some(stderr) = stderr {
            let log = Log::default();
            self.logs.insert(name.to_owned(), log.clone());
            let echo = self.verbose.then(|| name.to_owned());
            thread::spawn(move || keep_log(stderr, &log, echo.as_deref()));
        }

        let ready = stdout
            .and_then(ready_line)
            .ok_or_else(|| Failure::failed(format!("{name} did not start")))?;
        let [listen, admin] = ["listen", "admin"].map(|key| field(&ready, key));
        let client = Client::new(&admin, Some(secret::token(&secrets.join("token"))?))?;
        let reached_at = advertise.unwrap_or(&listen).to_owned();
        Ok(Node {
            name: name.to_owned(),
            os_pid,
            listen,
            advertised_addr: reached_at,
            admin,
            client,
        })
    }

    /// Blocks forever if a signal is terminating the process, so that failures caused by the killed nodes go
    /// unreported.
    pub(crate) fn block_if_interrupted(&self) {
        while self.interrupted.load(Ordering::SeqCst) {
            thread::park();
        }
    }

    /// Kills the node with SIGKILL, so it cannot leave gracefully.
    pub(crate) fn kill(&mut self, name: &str) -> Outcome {
        let child = locked(&self.running).remove(name);
        let Some(mut child) = child else { return Err(Failure::failed(format!("{name} does not run"))) };
        child.kill().and_then(|()| child.wait()).map_err(Failure::failed)?;
        Ok(())
    }

    /// Makes one node leave, and waits for it to exit.
    pub(crate) fn leave(&mut self, name: &str) -> Outcome {
        if let Some(child) = locked(&self.running).get_mut(name) {
            ask_to_leave(child);
        }

        let status = self.wait_for(name, Instant::now() + WAIT_LIMIT)?;
        locked(&self.running).remove(name);
        if status.success() {
            Ok(())
        } else {
            Err(Failure::failed(format!("{name} ended with {status}")))
        }
    }

    /// Makes all nodes leave together, and waits for them to exit.
    pub(crate) fn leave_all(&mut self) -> Outcome<Vec<(String, ExitStatus)>> {
        for child in locked(&self.running).values_mut() {
            ask_to_leave(child);
        }

        let until = Instant::now() + WAIT_LIMIT;
        let mut ended = Vec::new();
        let names: Vec<String> = locked(&self.running).keys().cloned().collect();
        for name in names {
            let status = self.wait_for(&name, until)?;
            locked(&self.running).remove(&name);
            ended.push((name, status));
        }

        Ok(ended)
    }

    fn wait_for(&self, name: &str, until: Instant) -> Outcome<ExitStatus> {
        loop {
            let status = locked(&self.running).get_mut(name).map(Child::try_wait);
            match status {
                Some(Ok(Some(status))) => return Ok(status),
                Some(Ok(None)) if Instant::now() < until => thread::sleep(Duration::from_millis(10)),
                _ => return Err(Failure::failed(format!("{name} does not end"))),
            }
        }
    }

    /// The last log lines of every node.
    pub(crate) fn log_tails(&self) -> String {
        let mut text = String::new();
        for (name, log) in &self.logs {
            for line in locked(log).iter() {
                text.push_str(&format!("  {name} | {line}\n"));
            }
        }

        text
    }
}

impl Drop for NodeProcesses {
    fn drop(&mut self) {
        kill_all(&self.running);
    }
}

/// Sends SIGTERM. Closing standard input would force the leave: the node would not wait to learn that the others stop
/// too, and would fail if it ends their quorum.
#[cfg(unix)]
fn ask_to_leave(child: &mut Child) {
    use rustix::process::{Pid, Signal, kill_process};
    // A process that does not end is reported by the wait for it.
    let _ = kill_process(Pid::from_child(child), Signal::TERM);
}

/// This system has no signal for a single process, so the leave is forced.
#[cfg(not(unix))]
fn ask_to_leave(child: &mut Child) {
    drop(child.stdin.take());
}

fn kill_all(running: &Running) {
    for child in locked(running).values_mut() {
        // Ignore errors: the process may have exited already.
        let _ = child.kill();
        let _ = child.wait();
    }
}

/// Locks the mutex, ignoring poisoning: a panic cannot leave the data half updated.
fn locked<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

fn keep_log(stderr: impl Read, log: &Log, echo: Option<&str>) {
    for line in BufReader::new(stderr).lines().map_while(Result::ok) {
        if let Some(name) = echo {
            crate::output::print_error(format_args!("  {name} | {line}"));
        }

        let mut log = locked(log);
        if log.len() == LOG_TAIL_LINES {
            log.pop_front();
        }
        log.push_back(line);
    }
}

/// Waits for the node's `ready` line. Returns `None` if the node exits or times out first.
fn ready_line(stdout: impl Read + Send + 'static) -> Option<String> {
    let (sender, receiver) = mpsc::channel();
    thread::spawn(move || {
        for line in BufReader::new(stdout).lines().map_while(Result::ok) {
            // The receiver takes only the first line. Keep reading so that the node never writes to a closed pipe.
            let _ = sender.send(line);
        }
    });

    receiver.recv_timeout(WAIT_LIMIT).ok().filter(|line| line.starts_with("ready "))
}

/// The value of `key=value` in a line of such pairs.
fn field(line: &str, key: &str) -> String {
    let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .filter(|(name, _)| *name == key)
        .map(|(_, value)| value.to_owned())
        .next()
        .unwrap_or_default()
}
