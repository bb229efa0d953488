//! Two processes of one program: the *leaver*, which has states and ends, and the *survivor*, which must get them.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use super::server;
use crate::support::cluster::{add, places, start_counters, with_state};
use crate::support::process::{Node, PROGRAM, assert_prints, keep};
use crate::support::{http, ports, until, when};

const COUNTERS: usize = 20;
/// The README's game runs on the first of these nodes.
const LEAVER: &str = "n1";
const SURVIVOR: &str = "n2";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Program {
    Readme,
    Server,
    ProcessHub,
}

/// Where the leaver's standard error goes.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Log {
    Kept,
    /// A pipe that the test can close.
    Pipe,
    FullDisk,
}

type Lines = Arc<Mutex<Vec<String>>>;

/// Dropping it kills the process.
pub(super) struct Process {
    child: Child,
    log: Lines,
    log_reader: Option<JoinHandle<()>>,
}

impl Process {
    fn spawn(command: &Command, log: Log) -> Self {
        // Under `nohup`, the process would inherit an ignored SIGHUP.
        let mut with_hangup = Command::new("env");
        with_hangup
            .arg("--default-signal=HUP")
            .arg(command.get_program())
            .args(command.get_args());
        with_hangup.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        with_hangup.env("NO_COLOR", "1").env_remove("RUST_LOG");

        let stderr = match log {
            Log::FullDisk => File::options().write(true).open("/dev/full").unwrap().into(),
            Log::Kept | Log::Pipe => Stdio::piped(),
        };
        let mut child = with_hangup
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(stderr)
            .spawn()
            .unwrap();

        let lines = Lines::default();
        let log_reader = (log == Log::Kept).then(|| keep(child.stderr.take().unwrap(), lines.clone()));
        Self { child, log: lines, log_reader }
    }

    pub(super) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).unwrap();
    }

    pub(super) fn close_log(&mut self) {
        drop(self.child.stderr.take().unwrap());
    }

    pub(super) fn close_output(&mut self) {
        drop(self.child.stdout.take().unwrap());
    }

    pub(super) fn has_logged(&self, words: &str) -> bool {
        self.log.lock().unwrap().iter().any(|line| line.contains(words))
    }

    pub(super) fn await_log(&self, words: &str) {
        until(words, || when(self.has_logged(words), ()));
    }

    /// Waits until the program has installed its handlers, which is the first thing that it does. The wrappers around
    /// the program handle none of these signals.
    pub(super) fn await_handlers(&self) {
        const HANGUP_AND_TERMINATE: u64 = 1 | 1 << 14;
        until("the handlers are installed", || {
            let status = fs::read_to_string(format!("/proc/{}/status", self.child.id())).unwrap();
            let caught = status.lines().find_map(|line| line.strip_prefix("SigCgt:")).unwrap();
            when(u64::from_str_radix(caught.trim(), 16).unwrap() & HANGUP_AND_TERMINATE == HANGUP_AND_TERMINATE, ())
        });
    }

    pub(super) fn runs(&mut self) -> bool {
        self.child.try_wait().unwrap().is_none()
    }

    /// Waits for the exit. `None` if a signal has killed the process.
    pub(super) fn status(&mut self) -> Option<i32> {
        let status = until("the process ends", || self.child.try_wait().unwrap().ok_or("it runs"));
        if let Some(reader) = self.log_reader.take() {
            reader.join().unwrap();
        }
        status.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if std::thread::panicking() {
            eprintln!("--- the log of process {}\n{}", self.child.id(), self.log.lock().unwrap().join("\n"));
        }
    }
}

/// The survivor, through which the test sees the states.
enum Survivor {
    /// The README's program, and the scores that it has printed.
    Player(Process, Lines),
    Counters(Node),
}

pub(super) struct Scene {
    pub(super) leaver: Process,
    listen: SocketAddr,
    /// Where the server takes requests.
    http: SocketAddr,
    survivor: Survivor,
}

fn game(name: &str, listen: &str, join: &str) -> Command {
    let program = Path::new(PROGRAM).with_file_name("game");
    assert!(program.exists(), "{} is missing: `.ci/run operations` builds it", program.display());

    let mut command = Command::new(program);
    command.args([name, listen, join]);
    command
}

/// The score and the node of a line that the game prints.
fn score(line: &str) -> Option<(u32, &str)> {
    let (score, node) = line.strip_prefix("score ")?.split_once(" on ")?;
    Some((score.parse().ok()?, node))
}

/// Waits for a score from `node` in the lines after the first `seen`.
fn await_score(lines: &Lines, seen: usize, node: &str) {
    until(&format!("the game runs on {node}"), || {
        let lines = lines.lock().unwrap();
        when(lines[seen..].iter().filter_map(|line| score(line)).any(|(_, at)| at == node), lines.clone())
    });
}

impl Scene {
    /// The survivor has the states, and the leaver's process has just begun.
    pub(super) fn starting(program: Program, log: Log) -> Self {
        let [listen, admin, http, other] = [(); 4].map(|()| ports::closed());
        let survivor = match program {
            Program::Readme => {
                let mut player = Process::spawn(&game(SURVIVOR, &other.to_string(), &listen.to_string()), Log::Kept);
                let lines = Lines::default();
                keep(player.child.stdout.take().unwrap(), lines.clone());
                await_score(&lines, 0, SURVIVOR);
                Survivor::Player(player, lines)
            }
            Program::Server => Survivor::Counters(Node::start_by(server::command(), SURVIVOR, &[])),
            Program::ProcessHub => Survivor::Counters(Node::start(SURVIVOR, &[])),
        };

        let command = match &survivor {
            Survivor::Player(..) => game(LEAVER, &listen.to_string(), &other.to_string()),
            Survivor::Counters(node) => {
                start_counters(node, "c", COUNTERS);
                (0..COUNTERS).for_each(|number| assert_eq!(add(node, &format!("c{number}"), 7), 7));

                let (mut command, own_flags) = match program {
                    Program::Server => (server::command(), format!("--http {http}")),
                    _ => (Command::new(PROGRAM), "--leave-timeout 360".to_owned()),
                };
                let flags = format!("node --name {LEAVER} --listen {listen} --admin {admin} --join {}", node.listen);
                command.args(flags.split(' ')).args(own_flags.split(' '));
                command
            }
        };

        Self { leaver: Process::spawn(&command, log), listen, http, survivor }
    }

    /// Some states have moved to the leaver.
    pub(super) fn serving(program: Program, log: Log) -> Self {
        let scene = Self::starting(program, log);
        match &scene.survivor {
            Survivor::Player(_, lines) => await_score(lines, 0, LEAVER),
            Survivor::Counters(node) => until("counters run on the leaver", || {
                let places = places(node)?;
                when(places.values().any(|(at, _)| at == LEAVER), ()).map_err(|()| format!("{places:?}"))
            }),
        }
        scene
    }

    /// Sends a request to the leaver's server.
    pub(super) fn post(&self, path: &str) {
        until("the server listens", || std::net::TcpStream::connect(self.http));
        http::ask("POST", &format!("http://{}{path}", self.http), &Value::Null);
    }

    /// Keeps the survivor from taking children. The README's survivor is replaced by a node without the game's hub.
    pub(super) fn refuse_children(&mut self) {
        let Survivor::Player(player, _) = &mut self.survivor else {
            return assert_prints(self.counters(), &["cordon"], "");
        };

        let bystander = Node::start("n3", &["--join", &self.listen.to_string()]);
        until("the bystander has joined", || {
            let up = with_state(&bystander, "up");
            when(up.len() == 3, up)
        });

        player.signal(Signal::TERM);
        assert_eq!(player.status(), Some(0));
        self.survivor = Survivor::Counters(bystander);
    }

    pub(super) fn accept_children(&self) {
        assert_prints(self.counters(), &["uncordon"], "");
    }

    fn counters(&self) -> &Node {
        let Survivor::Counters(node) = &self.survivor else { panic!("the game has no counters") };
        node
    }

    /// Waits until all counters run on the survivor.
    pub(super) fn await_counters_moved(&self) {
        until("the counters have moved", || {
            let (_, rows) = self.counters().get("/v1/hubs/demo/registry");
            let has_moved = |number| rows[format!("c{number}")].to_string().contains(&format!("\"{SURVIVOR}\""));
            when((0..COUNTERS).all(has_moved), rows.clone())
        });
    }

    pub(super) fn assert_states_kept(&self) {
        match &self.survivor {
            Survivor::Player(_, lines) => {
                let seen = lines.lock().unwrap().len();
                await_score(lines, seen, SURVIVOR);

                let lines = lines.lock().unwrap();
                let scores = Vec::from_iter(lines.iter().filter_map(|line| score(line)).map(|(score, _)| score));
                assert!(scores.is_sorted_by(|earlier, later| earlier < later), "{lines:#?}");
            }
            Survivor::Counters(node) => {
                (0..COUNTERS).for_each(|number| assert_eq!(add(node, &format!("c{number}"), 0), 7, "c{number}"));
            }
        }
    }

    /// Whether the survivor has received an account with a loss.
    pub(super) fn survivor_knows_of_a_loss(&self) -> bool {
        const WORDS: &str = "has left with a loss";
        match &self.survivor {
            Survivor::Player(player, _) => player.has_logged(WORDS),
            Survivor::Counters(node) => node.log().iter().any(|line| line.contains(WORDS)),
        }
    }
}
