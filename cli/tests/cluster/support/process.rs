//! Runs the `process-hub` program as a child process.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{
    Pid, Resource, Rlimit, Signal, WaitId, WaitIdOptions, getrlimit, kill_process, setrlimit, waitid,
};
use serde_json::Value;

use super::http::{self, Answer};
use super::{WAIT_TIMEOUT, ports, until, when};

/// The path of the `process-hub` binary. Set `PROCESS_HUB_PROGRAM` to run the tests against another build.
pub(crate) const PROGRAM: &str = match option_env!("PROCESS_HUB_PROGRAM") {
    Some(program) => program,
    None => env!("CARGO_BIN_EXE_process-hub"),
};

/// A node counts the signals within this time as one.
pub(crate) const SAME_STOP: Duration = Duration::from_secs(1);

/// Runs the program to completion.
///
/// # Panics
/// If it does not exit in time.
pub(crate) fn run(args: &[&str]) -> Output {
    run_with(args, |_| {})
}

/// Like [`run`], but lets `prepare` adjust the command, for example its standard input.
pub(crate) fn run_with(args: &[&str], prepare: impl FnOnce(&mut Command)) -> Output {
    let mut command = Command::new(PROGRAM);
    command
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    prepare(&mut command);

    let mut child = command.spawn().unwrap();
    let pid = Pid::from_child(&child);
    let stdout = child.stdout.take().unwrap();
    let stderr = child.stderr.take().unwrap();
    let [stdout, stderr] = [read_all(stdout), read_all(stderr)];
    let end = Instant::now() + 2 * WAIT_TIMEOUT;
    while child.try_wait().unwrap().is_none() {
        if Instant::now() > end {
            let _ = kill_process(pid, Signal::KILL);
            panic!("{args:?} does not end");
        }
        thread::sleep(Duration::from_millis(10));
    }

    Output {
        status: child.wait().unwrap(),
        stdout: stdout.join().unwrap(),
        stderr: stderr.join().unwrap(),
    }
}

/// Runs a client command against `node`. Returns its exit status, and its stdout followed by its stderr.
pub(crate) fn client(node: &Node, args: &[&str]) -> (i32, String) {
    let output = run(&[args, &["--admin", &node.admin]].concat());
    let printed = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(printed).unwrap())
}

/// Asserts that a client command succeeds and that its output contains `words`.
pub(crate) fn assert_prints(node: &Node, args: &[&str], words: &str) {
    let (status, printed) = client(node, args);
    assert!(
        status == 0 && printed.contains(words),
        "{args:?} ended with {status} and said {printed:?}, not {words:?}"
    );
}

/// Like [`assert_prints`], but repeats the command until `node` has caught up with a change on another node.
pub(crate) fn eventually_prints(node: &Node, args: &[&str], words: &str) {
    until(&format!("{args:?} prints {words:?}"), || {
        let (status, printed) = client(node, args);
        when(status == 0 && printed.contains(words), (status, printed))
    });
}

/// macOS starts a process with a limit of 256 open files, too few for the pipes and proxies of parallel tests.
fn allow_more_files() {
    const ENOUGH: u64 = 1_024;
    let limit = getrlimit(Resource::Nofile);
    if limit.current.is_some_and(|current| current < ENOUGH) {
        let _ = setrlimit(Resource::Nofile, Rlimit { current: Some(ENOUGH), ..limit });
    }
}

fn read_all(mut stream: impl Read + Send + 'static) -> JoinHandle<Vec<u8>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).unwrap();
        bytes
    })
}

/// A running node; killed when it goes out of scope.
pub(crate) struct Node {
    pub(crate) name: String,
    pub(crate) listen: String,
    pub(crate) admin: String,
    child: Child,
    log: Arc<Mutex<Vec<String>>>,
    log_reader: JoinHandle<()>,
    /// The lines that the node has printed to standard output.
    stdout_lines: Arc<Mutex<Vec<String>>>,
}

impl Node {
    /// Starts a node on free ports and waits until it listens. It may not have joined its hubs yet: see
    /// [`Node::ready`].
    pub(crate) fn start(name: &str, args: &[&str]) -> Node {
        Self::start_in(name, args, &[])
    }

    /// Like [`Node::start`], with extra environment variables.
    pub(crate) fn start_in(name: &str, args: &[&str], variables: &[(&str, &str)]) -> Node {
        let mut command = Command::new(PROGRAM);
        command.envs(variables.iter().copied());
        Node::start_by(command, name, args)
    }

    /// Like [`Node::start`], but a shell runs `script` first and then execs the node.
    pub(crate) fn start_after(script: &str, name: &str, args: &[&str]) -> Node {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{script}; exec \"$0\" \"$@\""), PROGRAM]);
        Node::start_by(shell, name, args)
    }

    /// Like [`Node::start`], but appends the node's arguments to `command`, which must be or exec the program.
    pub(crate) fn start_by(command: Command, name: &str, args: &[&str]) -> Node {
        Node::start_as(command, "node", name, args)
    }

    /// Like [`Node::start`], but with `process-hub run`.
    #[allow(dead_code, reason = "only the slower test programs use it")]
    pub(crate) fn run(name: &str, args: &[&str]) -> Node {
        Node::start_as(Command::new(PROGRAM), "run", name, args)
    }

    fn start_as(mut command: Command, subcommand: &str, name: &str, args: &[&str]) -> Node {
        allow_more_files();
        command.args([subcommand, "--name", name, "--log", "info,process_hub=debug"]);
        for place in ["--listen", "--admin"].iter().filter(|place| !args.contains(place)) {
            command.args([place, "127.0.0.1:0"]);
        }

        if !args.contains(&"--leave-timeout") {
            command.args(["--leave-timeout", "90"]);
        }

        command
            .args(args)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());

        let mut child = command.spawn().unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        let log_reader = keep(child.stderr.take().unwrap(), log.clone());
        let stdout_lines = Arc::new(Mutex::new(Vec::new()));
        keep(child.stdout.take().unwrap(), stdout_lines.clone());

        let mut node = Node {
            name: name.to_owned(),
            listen: String::new(),
            admin: String::new(),
            child,
            log,
            log_reader,
            stdout_lines,
        };

        let runs = until(&format!("{name} runs"), || {
            let log = node.log();
            let runs = log.iter().find(|line| line.contains("the node runs")).cloned();
            // Fail early if the process has already exited.
            assert!(runs.is_some() || node.runs(), "{name} did not start; its log: {log:#?}");
            runs.ok_or(log)
        });

        node.listen = field(&runs, "listen");
        node.admin = field(&runs, "admin");
        node
    }

    /// Waits for the node's ready line and returns it.
    pub(crate) fn ready(&self) -> String {
        until(&format!("{} is ready", self.name), || {
            let printed = self.stdout_lines.lock().unwrap();
            printed.first().cloned().ok_or_else(|| self.get("/v1/ready"))
        })
    }

    /// Stops the node with SIGTERM, waits for it to exit, and restarts it at the same addresses.
    pub(crate) fn restart(self, args: &[&str]) -> Node {
        self.restart_by(Command::new(PROGRAM), args)
    }

    /// Like [`Node::restart`], but starts the node with `command`, as in [`Node::start_by`].
    pub(crate) fn restart_by(self, command: Command, args: &[&str]) -> Node {
        let name = self.name.clone();
        let listen = self.listen.clone();
        let admin = self.admin.clone();
        self.signal(Signal::TERM);

        let (status, log) = self.ended();
        assert!(status.success(), "{log:#?}");
        let admin = admin.trim_start_matches("http://");
        Node::start_by(command, &name, &[&["--listen", &listen, "--admin", admin], args].concat())
    }

    /// The lines that the node has logged so far.
    pub(crate) fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
    }

    /// Waits for a log line that contains all of `parts`, and returns it.
    pub(crate) fn logs(&self, parts: &[&str]) -> String {
        until(&format!("{} logs {parts:?}", self.name), || {
            self.log()
                .into_iter()
                .find(|line| parts.iter().all(|part| line.contains(part)))
                .ok_or("no such line")
        })
    }

    pub(crate) fn get(&self, path: &str) -> Answer {
        http::ask("GET", &format!("{}{path}", self.admin), &Value::Null)
    }

    pub(crate) fn post(&self, path: &str, body: &Value) -> Answer {
        http::ask("POST", &format!("{}{path}", self.admin), body)
    }

    pub(crate) fn delete(&self, path: &str, body: &Value) -> Answer {
        http::ask("DELETE", &format!("{}{path}", self.admin), body)
    }

    pub(crate) fn os_pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal. After SIGSTOP, waits until the process has stopped: on a busy machine, threads may run on
    /// briefly.
    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).unwrap();
        if signal == Signal::STOP {
            // `NOWAIT` leaves the exit status available for a later `wait`.
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(pid), options).unwrap();
        }
    }

    /// Sends SIGTERM again, so late that it is no duplicate. The node must have shown that it has the first signal.
    pub(crate) fn signal_again(&self) {
        thread::sleep(SAME_STOP);
        self.signal(Signal::TERM);
    }

    /// Kills the node with SIGKILL and reaps it.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Waits for the node to exit. Returns its exit status and log.
    pub(crate) fn ended(mut self) -> (ExitStatus, Vec<String>) {
        let status = until(&format!("{} ends", self.name), || self.child.try_wait().unwrap().ok_or("it runs"));
        until("the whole log is read", || when(self.log_reader.is_finished(), ()));
        (status, self.log())
    }

    pub(crate) fn runs(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        ports::reserve(&self.listen);
        ports::reserve(self.admin.trim_start_matches("http://"));

        if thread::panicking() {
            eprintln!("--- the log of {}, process {}", self.name, self.os_pid());
            for line in self.log.lock().unwrap().iter().rev().take(40).rev() {
                eprintln!("{line}");
            }
        }
    }
}

pub(crate) fn keep(stream: impl Read + Send + 'static, log: Arc<Mutex<Vec<String>>>) -> JoinHandle<()> {
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            log.lock().unwrap().push(line);
        }
    })
}

fn field(line: &str, key: &str) -> String {
    let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
    pairs
        .filter(|(name, _)| *name == key)
        .map(|(_, value)| value.trim_matches('"').to_owned())
        .next()
        .unwrap()
}
