//! Hands large states over from one process to another, and measures the peak memory of both.

use std::io::{BufRead, BufReader, Write};
use std::process::{Child as Process, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Instant;

use bytes::Bytes;
use process_hub_tcp::Node;
use process_hub_typed::core::spec::ChildSpec;
use process_hub_typed::{Child, ChildError, Context, Hub, NodeHandle, SpecExt, State};
use serde::{Deserialize, Serialize};

use crate::{TIMEOUT, config, id, row, until};

const MIB: u64 = 1 << 20;
/// The memory that a process may use in addition to the states.
const MAX_OVERHEAD: u64 = 16 * MIB;

/// A child with a large state, which is generated from a seed so that it can be verified.
struct Blob {
    seed: u64,
    words: u64,
    bytes: Bytes,
}

#[derive(Serialize, Deserialize)]
enum Ask {
    Fill,
    Check,
}

/// Generates the expected content for a seed, in words of eight bytes.
fn content(seed: u64, words: u64) -> impl Iterator<Item = [u8; 8]> {
    (0..words).map(move |at| (seed ^ at).wrapping_mul(0x9e37_79b9_7f4a_7c15).to_le_bytes())
}

impl Child for Blob {
    const KIND: &'static str = "blob";
    /// The seed, and the size of the state in words of eight bytes.
    type Args = (u64, u64);
    type Message = Ask;
    /// Whether the state matches the content generated from the seed.
    type Reply = bool;

    async fn start((seed, words): (u64, u64), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Blob { seed, words, bytes: Bytes::new() })
    }

    async fn handle(&mut self, message: Ask, _: &mut Context<Self>) -> bool {
        if let Ask::Fill = message {
            let mut bytes = Vec::with_capacity(usize::try_from(self.words * 8).unwrap_or(0));
            for word in content(self.seed, self.words) {
                bytes.extend_from_slice(&word);
            }
            self.bytes = bytes.into();
        }

        self.bytes.chunks(8).eq(content(self.seed, self.words))
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::from_bytes(self.bytes.clone()).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.bytes = state.into_bytes();
        Ok(())
    }
}

/// Runs the handover between two processes, and checks their reported memory against the bounds.
pub(crate) fn run(count: usize, mib: usize) {
    let size = mib as u64 * MIB;
    let mut source = NodeProcess::start("source", count, mib, &[]);
    let addr = source.expect_line("listens");
    let began = Instant::now();
    let mut destination = NodeProcess::start("destination", count, mib, &["--join".to_owned(), addr]);
    destination.expect_line("ready");
    source.send_line("go");

    let given = bytes(&source.expect_line("took"));
    let taken = bytes(&destination.expect_line("took"));
    println!("| {count} states of {mib} MiB from one process to another | |\n|---|---|");
    row("until all are there, and known to be whole", format!("{:.1?}", began.elapsed()));

    // The source's baseline already includes its states, so it may use one extra copy of a state.
    let bound = size + MAX_OVERHEAD;
    row(
        "the old end took beside what it held, at most",
        format!("{:.1} MiB of {} MiB", mebi(given), bound / MIB),
    );
    assert!(given <= bound);

    // The destination ends up with all `count` states, and may use one extra copy of a state.
    let bound = (count as u64 + 1) * size + MAX_OVERHEAD;
    row("the new end took in all, at most", format!("{:.1} MiB of {} MiB", mebi(taken), bound / MIB));
    assert!(taken <= bound);

    for end in [source, destination] {
        end.finish();
    }
}

#[expect(clippy::cast_precision_loss, reason = "for people")]
fn mebi(bytes: u64) -> f64 {
    bytes as f64 / MIB as f64
}

fn bytes(text: &str) -> u64 {
    text.parse().unwrap()
}

/// The source or destination process, controlled through its standard input and output.
struct NodeProcess {
    process: Process,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
}

impl NodeProcess {
    fn start(role: &str, count: usize, mib: usize, more: &[String]) -> NodeProcess {
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args([role, "--count", &count.to_string(), "--mib", &mib.to_string()])
            .args(more);

        let mut process = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let to = process.stdin.take().unwrap();
        let from = BufReader::new(process.stdout.take().unwrap());
        NodeProcess { process, to, from }
    }

    /// Reads the next line, which must start with `what`, and returns the rest of it.
    fn expect_line(&mut self, word: &str) -> String {
        let mut line = String::new();
        self.from.read_line(&mut line).unwrap();
        let rest = line.trim().strip_prefix(word);
        rest.unwrap_or_else(|| panic!("`{word}` was to come, and not `{line}`"))
            .trim()
            .to_owned()
    }

    fn send_line(&mut self, word: &str) {
        writeln!(self.to, "{word}").unwrap();
    }

    /// Closes the process's standard input, which makes it exit, and waits for it.
    fn finish(self) {
        let Self { mut process, to, .. } = self;
        drop(to);
        assert!(process.wait().unwrap().success());
    }
}

async fn open(name: &str, join: Option<String>) -> (NodeHandle, Hub) {
    let node = Node::builder(name).join(join).start().await.unwrap();
    let hub = node.hub(config()).child::<Blob>().start().await.unwrap();
    (node, hub)
}

fn block_on(end: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .unwrap();
    runtime.block_on(end);
}

/// Runs the process that holds the states at the start.
pub(crate) fn source(count: usize, mib: usize) {
    block_on(async {
        let (node, hub) = open("n1", None).await;
        let words = mib as u64 * MIB / 8;
        let specs: Vec<_> = (0..count)
            .map(|n| ChildSpec::of::<Blob>(id(n), (n as u64, words)).unwrap())
            .collect();
        assert_eq!(hub.start_children(specs).timeout(TIMEOUT).await.unwrap().errors(), []);

        all_are(&hub, count, || Ask::Fill).await;
        let before = memory("VmRSS:");
        forget_peak();
        println!("listens {}", node.listens_at());

        // Wait for "go". Some children migrate as soon as the destination joins; the drain below moves the rest.
        wait_for_stdin().await;

        // Wait before draining, because this node may not see the destination as a member yet.
        until("it can take all", || hub.operator().steering().nodes.len() == 2).await;
        assert_eq!(hub.operator().drain(TIMEOUT).await.unwrap(), 0);

        println!("took {}", memory("VmHWM:").saturating_sub(before));
        wait_for_stdin().await;
    });
}

/// Runs the process that receives the states.
pub(crate) fn destination(count: usize, _: usize) {
    block_on(async {
        let join = std::env::args().skip_while(|argument| argument != "--join").nth(1);
        let before = memory("VmRSS:");
        let (_node, hub) = open("n2", join).await;
        until("both agree", || hub.members().len() == 2 && hub.children().count() == count).await;
        println!("ready");
        until("all are here", || hub.children().local().running().len() == count).await;

        let peak = memory("VmHWM:");
        all_are(&hub, count, || Ask::Check).await;
        println!("took {}", peak.saturating_sub(before));
        wait_for_stdin().await;
    });
}

async fn all_are(hub: &Hub, count: usize, ask: impl Fn() -> Ask) {
    for n in 0..count {
        let whole = hub
            .child(&id(n))
            .typed::<Blob>()
            .with_timeout(TIMEOUT)
            .call(ask())
            .await
            .unwrap();
        assert!(whole, "the state of {} is corrupt", id(n));
    }
}

/// Waits for a line or EOF on standard input.
async fn wait_for_stdin() {
    let wait = tokio::task::spawn_blocking(|| std::io::stdin().lock().read_line(&mut String::new()));
    tokio::time::timeout(TIMEOUT, wait).await.unwrap().unwrap().unwrap();
}

/// Reads a memory figure from `/proc/self/status`, in bytes.
fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1_024
}

/// Resets the peak memory figure (`VmHWM`) of this process.
fn forget_peak() {
    std::fs::write("/proc/self/clear_refs", "5").unwrap();
}
