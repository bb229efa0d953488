//! The admin API and the commands of a given `process-hub` program. The size is the number of children.
//!
//! The node and the commands are other processes, so these times are by the wall clock.

use std::env::var_os;
use std::ffi::OsString;
use std::hash::{BuildHasher, RandomState};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, Command, Output, Stdio};
use std::time::{Duration, Instant};

use super::cluster::BATCH;
use super::run::{Run, Scratch, TAGGED, tag};
use super::table::Beside::{self, Figure};
use super::table::Unit::Time;
use super::{Group, LIMIT};
use crate::{Result, median};

/// The variable with the path of the program. Without it, these rows are skipped.
const PROGRAM: &str = "SURVEY_PROGRAM";
const EARLIER_PROGRAM: &str = "SURVEY_PROGRAM_BEFORE";
const ROUNDS: usize = 5;
const POLL: Duration = Duration::from_millis(20);
const CALL: Beside = Figure("command-call", "the command `call`");

pub const GROUP: Group = Group {
    size: 2_000,
    odd_size: 3_000,
    ours: &["commands"],
    peers: &[],
    rows: &[
        ("admin API, page of 100", "api-page", Time, Figure("api-ready", "`/v1/ready`")),
        ("`doctor`", "doctor", Time, CALL),
        ("`ls --limit 5`", "ls-limit", Time, CALL),
        ("`ls --tag`, 10 matches", "ls-tag", Time, CALL),
    ],
};

/// Makes a measurement of the earlier commit time that commit's program, or none.
pub fn use_earlier_program(measurement: &mut Command) {
    measurement.env(PROGRAM, var_os(EARLIER_PROGRAM).unwrap_or_default());
}

/// A node of the program, which ends with this value.
struct Node {
    program: OsString,
    process: Child,
    admin: SocketAddr,
    /// Both the cookie and the token, because the defaults of two programs may differ.
    secret: String,
    secret_file: PathBuf,
}

impl Node {
    fn start(program: OsString, directory: &Scratch) -> Result<Self> {
        let random = RandomState::new();
        let secret = format!("{:016x}{:016x}", random.hash_one(1), random.hash_one(2));
        let secret_file = directory.0.join("secret");
        std::fs::write(&secret_file, &secret)?;

        // The system picks a free port, which the node then takes over.
        let admin = TcpListener::bind("127.0.0.1:0")?.local_addr()?;

        let mut command = Command::new(&program);
        command.args(["node", "--name=n1", "--hub=bench", "--listen=127.0.0.1:0", "--log=error"]);
        command.arg(format!("--admin={admin}"));
        command.arg("--cookie-file").arg(&secret_file);
        command.arg("--admin-token-file").arg(&secret_file);
        let process = command.stdout(Stdio::null()).spawn()?;
        let mut node = Self { program, process, admin, secret, secret_file };

        let deadline = Instant::now() + LIMIT;
        while let Err(error) = node.get("/v1/ready") {
            if node.process.try_wait()?.is_some() || Instant::now() > deadline {
                return Err(format!("the program's node has not become ready: {error}").into());
            }
            std::thread::sleep(POLL);
        }
        Ok(node)
    }

    fn get(&self, path: &str) -> Result<String> {
        let headers = format!("host: {}\r\nauthorization: Bearer {}\r\nconnection: close", self.admin, self.secret);
        let mut stream = TcpStream::connect(self.admin)?;
        stream.write_all(format!("GET {path} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes())?;

        let mut response = String::new();
        stream.read_to_string(&mut response)?;
        if !response.starts_with("HTTP/1.1 200") {
            return Err(format!("{path} has answered {response}").into());
        }
        Ok(response)
    }

    fn output(&self, arguments: &[&str]) -> Result<Output> {
        let mut command = Command::new(&self.program);
        command.args(arguments).arg(format!("--admin={}", self.admin));
        Ok(command.arg("--token-file").arg(&self.secret_file).output()?)
    }

    /// Runs a command that must succeed, and returns its output.
    fn run(&self, arguments: &[&str]) -> Result<String> {
        let output = self.output(arguments)?;
        if !output.status.success() {
            return Err(format!("{arguments:?} has failed: {}", String::from_utf8_lossy(&output.stderr)).into());
        }
        Ok(String::from_utf8(output.stdout)?)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

pub fn ours(run: Run) -> Result<()> {
    let Some(program) = var_os(PROGRAM).filter(|path| !path.is_empty()) else {
        return Ok(());
    };

    let directory = Scratch::new()?;
    let node = Node::start(program, &directory)?;
    let lines = Vec::from_iter((0..run.size).map(|number| manifest_line(run, number)));
    let manifest = directory.0.join("children.jsonl");
    for batch in lines.chunks(BATCH) {
        std::fs::write(&manifest, batch.join("\n"))?;
        node.run(&["start", "--file", &manifest.to_string_lossy()])?;
    }

    // Each child in a listing shows its kind once.
    let children_in = |listing: String| listing.matches("echo").count();
    time(run, "api-ready", || Ok(!node.get("/v1/ready")?.is_empty()))?;
    time(run, "api-page", || Ok(children_in(node.get("/v1/hubs/bench/registry?limit=100")?) == 100))?;
    time(run, "command-call", || Ok(node.run(&["call", &run.name(0), "7"])?.trim() == "7"))?;
    time(run, "ls-limit", || Ok(children_in(node.run(&["ls", "--limit", "5"])?) == 5))?;
    time(run, "ls-tag", || Ok(children_in(node.run(&["ls", "--tag", &tag(0)])?) == TAGGED))?;

    // A lone node may get warnings, for which the status is 1.
    time(run, "doctor", || {
        let output = node.output(&["doctor"])?;
        Ok(matches!(output.status.code(), Some(0 | 1)) && !output.stdout.is_empty())
    })
}

fn manifest_line(run: Run, number: usize) -> String {
    let mut metadata = vec![format!(r#""tag":"{}""#, tag(number))];
    for (key, text) in run.metadata(number) {
        metadata.push(format!(r#""{key}":"{text}""#));
    }
    format!(r#"{{"id":"{}","kind":"echo","metadata":{{{}}}}}"#, run.name(number), metadata.join(","))
}

/// Reports the median time of `operation`, which returns whether its result is right.
fn time(run: Run, figure: &str, operation: impl Fn() -> Result<bool>) -> Result<()> {
    let mut times = Vec::new();
    for _ in 0..ROUNDS {
        let began = Instant::now();
        assert!(operation()?, "`{figure}` has a wrong result");
        times.push(began.elapsed().as_secs_f64());
    }

    run.report(figure, median(times));
    Ok(())
}
