//! Runs a node in a separate process. A measurement controls the node by writing commands to its standard input, one
//! per line.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use process_hub::NodeHandle;
use process_hub::prelude::*;
use process_hub_tcp::Node;

use crate::Result;
use crate::echo::Echo;
use crate::placement::Placement;

/// Children are started in requests of this size, one after another.
const BATCH: usize = 100;
/// A placement counts as final once it has not changed for this long.
const QUIET: Duration = Duration::from_millis(700);
const POLL: Duration = Duration::from_millis(2);
const LIMIT: Duration = Duration::from_secs(300);

/// Another process of this program. It ends when its standard input closes, which lets a profiler write its results.
pub struct Process {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Process {
    pub fn spawn(measurement: &[&str]) -> Result<Self> {
        let mut command = Command::new(std::env::current_exe()?);
        let mut child = command
            .arg("measure")
            .args(measurement)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;

        let answers = BufReader::new(child.stdout.take().ok_or("no pipe")?);
        Ok(Self { child, answers })
    }

    pub fn close(&mut self) {
        self.child.stdin = None;
    }

    pub fn kill(&mut self) -> Result<()> {
        Ok(self.child.kill()?)
    }

    pub fn send(&mut self, command: &str) -> Result<()> {
        Ok(writeln!(self.child.stdin.as_ref().ok_or("no pipe")?, "{command}")?)
    }

    /// The next line of output. The first one is the address at which the process listens.
    pub fn line(&mut self) -> Result<String> {
        let mut line = String::new();
        if self.answers.read_line(&mut line)? == 0 {
            return Err("a process of the benchmark has ended early".into());
        }
        Ok(line.trim().to_owned())
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // `wait` first closes the standard input, which ends the process.
        let _ = self.child.wait();
    }
}

/// Sends a command to all processes, and returns their answers.
pub fn ask(processes: &mut [Process], command: &str) -> Result<Vec<f64>> {
    for process in processes.iter_mut() {
        process.send(command)?;
    }

    processes.iter_mut().map(|process| Ok(process.line()?.parse()?)).collect()
}

/// Seconds on a clock that all processes share.
pub fn now() -> f64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// The resident bytes of this process.
pub fn memory() -> Result<f64> {
    Ok(memory_stats::memory_stats().ok_or("no memory figures")?.physical_mem as f64)
}

pub async fn open(node: &NodeHandle) -> Result<Hub> {
    Ok(node.hub(HubConfig::new("bench".parse()?)).child::<Echo>().start().await?)
}

pub async fn node(name: &str, join: &[&str]) -> Result<NodeHandle> {
    Ok(Node::builder(name)
        .listen("127.0.0.1:0")
        .join(join.iter().copied())
        .start()
        .await?)
}

/// Answers each command with a number until standard input ends.
pub async fn serve(node: NodeHandle) -> Result<()> {
    println!("{}", node.listens_at());
    let hub = open(&node).await?;
    let mut placement = Placement::default();
    for line in std::io::stdin().lines() {
        let answer = match line?.split(' ').collect::<Vec<_>>()[..] {
            ["members", count] => members(&hub, count.parse()?).await?,
            ["start", count] => tokio::spawn(start(hub.clone(), count.parse()?)).await??,
            ["placed", nodes, children] => placed(&hub, nodes.parse()?, children.parse()?)?,
            ["check", children] => placement.check(&hub, children.parse()?)?,
            ["memory"] => memory()?,
            ["processor"] => cpu_time::ProcessTime::now().as_duration().as_secs_f64(),
            ["used", task] => crate::serial::take_used(task.parse()?),
            ref other => return Err(format!("unknown command {other:?}").into()),
        };
        println!("{answer}");
    }

    // Exit directly, because returning would first drop every child.
    std::process::exit(0)
}

/// Waits until the node is ready and sees `count` members in the hub. Returns the time at which the wait ended.
pub async fn members(hub: &Hub, count: usize) -> Result<f64> {
    let began = Instant::now();
    while hub.members().len() != count || hub.readiness().is_err() {
        if began.elapsed() > LIMIT {
            return Err(format!("{} of {count} members after {LIMIT:?}", hub.members().len()).into());
        }
        tokio::time::sleep(POLL * 25).await;
    }

    Ok(now())
}

async fn start(hub: Hub, count: usize) -> Result<f64> {
    for first in (0..count).step_by(BATCH) {
        let specs = (first..count.min(first + BATCH)).map(|n| Ok(ChildSpec::of::<Echo>(format!("c{n}"), ())?));
        let result = hub.start_children(specs.collect::<Result<Vec<_>>>()?).timeout(LIMIT).await?;
        if !result.errors.is_empty() {
            return Err(format!("starts have failed: {:?}", result.errors).into());
        }
    }

    Ok(now())
}

/// Waits until all children run on `nodes` nodes and no longer move. Returns the time of the last change.
fn placed(hub: &Hub, nodes: usize, children: usize) -> Result<f64> {
    let began = Instant::now();
    let mut counts = hub.children().copies_by_node();
    let mut changed = now();
    while counts.len() != nodes || counts.values().sum::<usize>() != children || now() < changed + QUIET.as_secs_f64() {
        if began.elapsed() > LIMIT {
            return Err(format!("after {LIMIT:?} the placement is {counts:?}").into());
        }

        std::thread::sleep(POLL);
        let latest = hub.children().copies_by_node();
        if latest != counts {
            counts = latest;
            changed = now();
        }
    }

    Ok(changed)
}
