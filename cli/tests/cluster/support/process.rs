//! One node, as the operating system sees it.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;

use super::http::{self, Answer};
use super::{PATIENCE, until};

/// The program.
pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_process-hub");

/// Runs the program to its end.
///
/// # Panics
/// When it does not end.
pub(crate) fn run(args: &[&str]) -> Output {
    run_with(args, |_| {})
}

/// The same with more than its arguments, such as another standard input.
pub(crate) fn run_with(args: &[&str], prepare: impl FnOnce(&mut Command)) -> Output {
    let mut command = Command::new(PROGRAM);
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    prepare(&mut command);
    let mut child = command.spawn().unwrap();
    let pid = Pid::from_child(&child);
    let (stdout, stderr) = (child.stdout.take().unwrap(), child.stderr.take().unwrap());
    let [stdout, stderr] = [read_all(stdout), read_all(stderr)];
    let end = Instant::now() + 2 * PATIENCE;
    while child.try_wait().unwrap().is_none() {
        if Instant::now() > end {
            let _ = kill_process(pid, Signal::KILL);
            panic!("{args:?} does not end");
        }
        thread::sleep(Duration::from_millis(10));
    }
    Output { status: child.wait().unwrap(), stdout: stdout.join().unwrap(), stderr: stderr.join().unwrap() }
}

/// Runs a command against `node`: its status, and what it printed.
pub(crate) fn client(node: &Node, args: &[&str]) -> (i32, String) {
    let output = run(&[args, &["--admin", &node.admin]].concat());
    let said = [output.stdout, output.stderr].concat();
    (output.status.code().unwrap(), String::from_utf8(said).unwrap())
}

/// A command that must succeed, and say these words.
pub(crate) fn says(node: &Node, args: &[&str], words: &str) {
    let (status, said) = client(node, args);
    assert!(status == 0 && said.contains(words), "{args:?} ended with {status} and said {said:?}, not {words:?}");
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
    /// What it has printed.
    said: Arc<Mutex<Vec<String>>>,
}

impl Node {
    /// A node on free ports, once it listens. It may have yet to join its hubs: see [`Node::ready`].
    pub(crate) fn start(name: &str, args: &[&str]) -> Node {
        Self::start_in(name, args, &[])
    }

    /// The same with these variables in its environment.
    pub(crate) fn start_in(name: &str, args: &[&str], variables: &[(&str, &str)]) -> Node {
        let mut command = Command::new(PROGRAM);
        command.envs(variables.iter().copied());
        Node::start_by(command, name, args)
    }

    /// The same, in the place of a shell that has run `script`.
    pub(crate) fn start_after(script: &str, name: &str, args: &[&str]) -> Node {
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!("{script}; exec \"$0\" \"$@\""), PROGRAM]);
        Node::start_by(shell, name, args)
    }

    /// The same by a command that becomes the program, with the arguments that are added to it.
    pub(crate) fn start_by(mut command: Command, name: &str, args: &[&str]) -> Node {
        command.args(["node", "--name", name, "--log", "info,process_hub=debug"]);
        for place in ["--listen", "--admin"].iter().filter(|place| !args.contains(place)) {
            command.args([place, "127.0.0.1:0"]);
        }
        command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        let log = Arc::new(Mutex::new(Vec::new()));
        keep(child.stderr.take().unwrap(), log.clone());
        let said = Arc::new(Mutex::new(Vec::new()));
        keep(child.stdout.take().unwrap(), said.clone());
        let mut node = Node { name: name.to_owned(), listen: String::new(), admin: String::new(), child, log, said };
        let runs = until(&format!("{name} runs"), || {
            let log = node.log();
            let runs = log.iter().find(|line| line.contains("the node runs")).cloned();
            // One that has ended will say no more.
            assert!(runs.is_some() || node.runs(), "{name} did not start; its log: {log:#?}");
            runs.ok_or(log)
        });
        node.listen = field(&runs, "listen");
        node.admin = field(&runs, "admin");
        node
    }

    /// Waits until it says that it is ready: the line.
    pub(crate) fn ready(&self) -> String {
        until(&format!("{} is ready", self.name), || {
            let said = self.said.lock().unwrap();
            said.first().cloned().ok_or_else(|| self.get("/v1/ready"))
        })
    }

    /// Tells it to leave, waits until it has, and starts it anew at the same addresses.
    pub(crate) fn restart(self, args: &[&str]) -> Node {
        self.restart_by(Command::new(PROGRAM), args)
    }

    /// The same by another program, as in [`Node::start_by`].
    pub(crate) fn restart_by(self, command: Command, args: &[&str]) -> Node {
        let (name, listen, admin) = (self.name.clone(), self.listen.clone(), self.admin.clone());
        self.signal(Signal::TERM);
        let (status, log) = self.ended();
        assert!(status.success(), "{log:#?}");
        let admin = admin.trim_start_matches("http://");
        Node::start_by(command, &name, &[&["--listen", &listen, "--admin", admin], args].concat())
    }

    /// What it has logged so far.
    pub(crate) fn log(&self) -> Vec<String> {
        self.log.lock().unwrap().clone()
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

    /// Sends a signal. To be stopped takes a moment, in which a busy machine lets some threads go on: that is waited for.
    pub(crate) fn signal(&self, signal: Signal) {
        let pid = Pid::from_child(&self.child);
        kill_process(pid, signal).unwrap();
        if signal == Signal::STOP {
            // Whoever waits for its end later is to find that, too.
            let options = WaitIdOptions::STOPPED | WaitIdOptions::EXITED | WaitIdOptions::NOWAIT;
            waitid(WaitId::Pid(pid), options).unwrap();
        }
    }

    /// SIGKILL.
    pub(crate) fn kill(mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }

    /// Waits for it to end by itself.
    pub(crate) fn ended(mut self) -> (ExitStatus, Vec<String>) {
        let status = until(&format!("{} ends", self.name), || self.child.try_wait().unwrap().ok_or("it runs"));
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
        if thread::panicking() {
            eprintln!("--- the log of {}, process {}", self.name, self.os_pid());
            for line in self.log.lock().unwrap().iter().rev().take(40).rev() {
                eprintln!("{line}");
            }
        }
    }
}

pub(crate) fn keep(stream: impl Read + Send + 'static, log: Arc<Mutex<Vec<String>>>) {
    thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            log.lock().unwrap().push(line);
        }
    });
}

fn field(line: &str, key: &str) -> String {
    let pairs = line.split(' ').filter_map(|pair| pair.split_once('='));
    pairs.filter(|(name, _)| *name == key).map(|(_, value)| value.trim_matches('"').to_owned()).next().unwrap()
}
