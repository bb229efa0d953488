//! Three processes with real WebSocket clients, through a join, two rolls and a kill.
#![cfg(unix)]
#![expect(clippy::unwrap_used, reason = "a test ends where what it needs is not there")]

use std::assert_matches;
use std::net::TcpListener;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::{SinkExt, StreamExt};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use tokio_tungstenite::tungstenite::{Error, Message};
use tokio_tungstenite::{MaybeTlsStream, WebSocketStream, connect_async};

/// Long enough for a starved machine.
const TIMEOUT: Duration = Duration::from_secs(90);
const ANSWER_WORDS: usize = 40;
/// Enough for every node to run some.
const DOCUMENTS: usize = 9;
const USERS: [&str; 2] = ["ada", "bob"];

type Socket = WebSocketStream<MaybeTlsStream<TcpStream>>;

struct Process(std::process::Child);

impl Process {
    async fn start(base: u16, number: u16) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_document"));
        command.arg(number.to_string()).env("DOCUMENT_PORT", base.to_string());
        let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
        let lines = std::io::BufRead::lines(std::io::BufReader::new(child.stderr.take().unwrap()));
        std::thread::spawn(move || lines.map_while(Result::ok).for_each(|line| eprintln!("n{number}: {line}")));

        let process = Self(child);
        until("the node serves", async || TcpStream::connect(("127.0.0.1", base + number)).await.is_ok()).await;
        process
    }

    async fn terminate(&mut self) {
        kill_process(Pid::from_child(&self.0), Signal::TERM).unwrap();
        until("the node has left", async || self.0.try_wait().unwrap().is_some()).await;
        assert!(self.0.wait().unwrap().success());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

async fn until(condition: &str, mut holds: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !holds().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    assert!(timeout(TIMEOUT, wait).await.is_ok(), "waited in vain until {condition}");
}

/// A value for `DOCUMENT_PORT` whose ports are free, and below those that the system hands out.
fn free_ports() -> u16 {
    static SLOTS_TRIED: AtomicU32 = AtomicU32::new(0);

    let is_free = |base: &u16| {
        [1, 2, 3, 11, 12, 13]
            .iter()
            .all(|it| TcpListener::bind(("127.0.0.1", base + it)).is_ok())
    };
    loop {
        let slot = (std::process::id() + SLOTS_TRIED.fetch_add(1, Ordering::Relaxed)) % 500;
        let base = 20_000 + 20 * slot as u16;
        if is_free(&base) {
            return base;
        }
    }
}

async fn open(port: u16, document: usize, user: &str) -> Option<Socket> {
    let (socket, _) = connect_async(format!("ws://127.0.0.1:{port}/documents/d{document}/{user}"))
        .await
        .ok()?;
    Some(socket)
}

async fn receive(socket: &mut Socket) -> Option<Value> {
    serde_json::from_str(socket.next().await?.ok()?.to_text().ok()?).ok()
}

async fn send(socket: &mut Socket, request: Value) {
    // The next read shows that the socket has closed.
    let _ = socket.send(request.to_string().into()).await;
}

/// What one user has seen.
#[derive(Debug, Default)]
struct Seen {
    /// Each list of the users who are present.
    present: Vec<Value>,
    lines: Vec<Value>,
    written: usize,
    whole_answers: usize,
    mishaps: Vec<String>,
}

/// A user who writes a line and asks a question, again and again, and who changes nodes as the page does.
async fn visit(base: u16, first_node: u16, document: usize, user: &str, seen: Arc<Mutex<Seen>>) {
    let mut former: Option<Socket> = None;
    for node in [1, 2, 3].into_iter().cycle().skip_while(|node| *node != first_node) {
        let Some(mut socket) = open(base + node, document, user).await else {
            sleep(Duration::from_millis(50)).await;
            continue;
        };

        let mut has_arrived = false;
        let mut is_stopping = false;
        let mut words = 0;
        loop {
            let Some(message) = receive(&mut socket).await else {
                if has_arrived {
                    seen.lock().unwrap().mishaps.push(format!("the socket to n{node} has closed"));
                }
                break;
            };

            let (kind, value) = message.as_object().unwrap().iter().next().unwrap();
            let is_first = kind == "lines" && !std::mem::replace(&mut has_arrived, true);
            if is_first && let Some(mut former) = former.take() {
                let _ = former.close(None).await;
            }

            match (kind.as_str(), &mut *seen.lock().unwrap()) {
                ("lines", seen) => seen.lines.clone_from(value.as_array().unwrap()),
                ("line", seen) => seen.lines.push(value.clone()),
                ("present", seen) => seen.present.push(value.clone()),
                ("word", _) => words += 1,
                ("answered", seen) if value.is_null() && words == ANSWER_WORDS => seen.whole_answers += 1,
                ("answered", seen) => seen.mishaps.push(format!("an answer has {words} words: {value}")),
                _ => is_stopping = true,
            }

            if kind == "answered" && is_stopping {
                former = Some(socket);
                break;
            }
            if kind == "answered" || is_first {
                words = 0;
                seen.lock().unwrap().written += 1;
                send(&mut socket, json!({"write": user})).await;
                send(&mut socket, json!({"ask": "why?"})).await;
            }
        }
    }
}

/// The users of each document.
struct Crowd(Vec<[Arc<Mutex<Seen>>; 2]>);

impl Crowd {
    /// The first user of each document asks on one node, and the second on another.
    fn gather(base: u16) -> Self {
        let users = |document| {
            [0, 1].map(|index| {
                let seen = Arc::<Mutex<Seen>>::default();
                tokio::spawn(visit(base, 1 + index as u16, document, USERS[index], seen.clone()));
                seen
            })
        };
        Self((0..DOCUMENTS).map(users).collect())
    }

    fn each<T>(&self, mut read: impl FnMut(&mut Seen) -> T) -> Vec<T> {
        self.0.iter().flatten().map(|seen| read(&mut seen.lock().unwrap())).collect()
    }

    async fn until_present(&self, users: Value) {
        let agree = async || !self.each(|seen| seen.present.last() == Some(&users)).contains(&false);
        until(&format!("all see {users}"), agree).await;
    }

    async fn until_each_has_another_answer(&self) {
        let before = self.each(|seen| seen.whole_answers);
        let have_more = async || {
            self.each(|seen| seen.whole_answers)
                .iter()
                .zip(&before)
                .all(|(now, then)| now > then)
        };
        until("each user has another answer", have_more).await;
    }
}

async fn ride(rolls: usize) {
    let base = free_ports();
    let (first, second) = tokio::join!(Process::start(base, 1), Process::start(base, 2));
    let mut nodes = vec![first, second];
    let crowd = Crowd::gather(base);
    crowd.until_present(json!(USERS)).await;
    crowd.each(|seen| seen.present = vec![json!(USERS)]);

    nodes.push(Process::start(base, 3).await);
    crowd.until_each_has_another_answer().await;
    for (index, number) in (0..3).zip(1..).cycle().take(3 * rolls) {
        nodes[index].terminate().await;
        nodes[index] = Process::start(base, number).await;
    }
    crowd.until_each_has_another_answer().await;

    crowd.each(|seen| {
        assert_eq!(seen.mishaps, [""; 0]);
        assert!(seen.present.iter().all(|users| *users == json!(USERS)), "a false departure: {:?}", seen.present);
    });
    for users in &crowd.0 {
        let has_all_lines = async || {
            let [ada, bob] = users.each_ref().map(|seen| seen.lock().unwrap());
            ada.lines == bob.lines && ada.lines.len() == ada.written + bob.written
        };
        until("both users have all lines", has_all_lines).await;
    }
    eprintln!("whole answers: {}", crowd.each(|seen| seen.whole_answers).iter().sum::<usize>());

    // This user does not come back.
    let mut sockets = Vec::new();
    for document in 0..DOCUMENTS {
        sockets.push(open(base + 1, document, "eve").await.unwrap());
    }
    crowd.until_present(json!(["ada", "bob", "eve"])).await;

    let killed_at = Instant::now();
    drop(nodes.remove(0));
    crowd.until_present(json!(USERS)).await;
    eprintln!("presence is right {:?} after the kill", killed_at.elapsed());
    crowd.until_each_has_another_answer().await;
}

#[tokio::test]
async fn a_join_cuts_no_answer_and_presence_is_right_after_a_kill() {
    ride(0).await;
}

#[tokio::test]
#[ignore = "long"]
async fn two_rolls_cut_no_answer_and_show_no_false_departure() {
    ride(2).await;
}

#[tokio::test]
async fn a_client_cancels_its_answer() {
    let base = free_ports();
    let _node = Process::start(base, 1).await;
    let mut socket = open(base + 1, 0, "ada").await.unwrap();
    send(&mut socket, json!({"ask": "why?"})).await;
    while receive(&mut socket).await.unwrap().get("word").is_none() {}

    send(&mut socket, json!("cancel")).await;
    while receive(&mut socket).await.unwrap() != json!({"answered": "cancelled"}) {}
    send(&mut socket, json!({"write": "no more"})).await;
    assert_eq!(receive(&mut socket).await.unwrap(), json!({"line": "no more"}));
}

#[tokio::test]
async fn only_the_pages_of_the_service_open_sockets() {
    let base = free_ports();
    let _node = Process::start(base, 1).await;
    let connect_from = async |origin: &str| {
        let url = format!("ws://127.0.0.1:{}/documents/d/ada", base + 1);
        let mut request = url.into_client_request().unwrap();
        request.headers_mut().insert("origin", origin.parse().unwrap());
        connect_async(request).await.map(drop)
    };

    connect_from(&format!("http://localhost:{}", base + 2)).await.unwrap();
    for origin in ["https://other.example", "null", &format!("http://127.0.0.1:{}", base + 4)] {
        assert_matches!(connect_from(origin).await, Err(Error::Http(answer)) if answer.status() == 403, "{origin}");
    }
}

/// Reads up to the server's Close frame.
async fn close_code(socket: &mut Socket) -> CloseCode {
    loop {
        if let Message::Close(frame) = timeout(TIMEOUT, socket.next()).await.unwrap().unwrap().unwrap() {
            return frame.unwrap().code;
        }
    }
}

#[tokio::test]
async fn a_refused_request_and_the_end_of_the_grace_close_the_socket_with_a_code() {
    let base = free_ports();
    let mut node = Process::start(base, 1).await;
    for request in [json!({"write": "x".repeat(401)}), json!("dance")] {
        let mut socket = open(base + 1, 0, "ada").await.unwrap();
        send(&mut socket, request).await;
        assert_eq!(close_code(&mut socket).await, CloseCode::Policy);
    }

    let mut socket = open(base + 1, 0, "ada").await.unwrap();
    receive(&mut socket).await.unwrap();
    let (code, ()) = tokio::join!(close_code(&mut socket), node.terminate());
    assert_eq!(code, CloseCode::Away);
}

#[tokio::test]
async fn a_large_frame_is_refused_at_its_header() {
    let base = free_ports();
    let _node = Process::start(base, 1).await;
    let mut socket = open(base + 1, 0, "ada").await.unwrap();

    // A masked text frame of 8 MiB.
    let header = [&[0x81, 0xff][..], &(8_u64 << 20).to_be_bytes(), &[0; 4]].concat();
    let MaybeTlsStream::Plain(stream) = socket.get_ref() else { panic!("the socket has TLS") };
    stream.writable().await.unwrap();
    assert_eq!(stream.try_write(&header).unwrap(), header.len());
    assert_eq!(close_code(&mut socket).await, CloseCode::Policy);
}

#[cfg(target_os = "linux")]
#[tokio::test]
async fn a_socket_takes_little_memory() {
    const SOCKETS: usize = 300;

    let base = free_ports();
    let node = Process::start(base, 1).await;
    let mut sockets = Vec::new();
    let mut kilobytes_with = async |count: usize| {
        while sockets.len() < count {
            let mut socket = open(base + 1, sockets.len() % 50, "ada").await.unwrap();
            receive(&mut socket).await.unwrap();
            sockets.push(socket);
        }

        let status = std::fs::read_to_string(format!("/proc/{}/status", node.0.id())).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim_end_matches("kB").trim().parse::<usize>().unwrap()
    };

    // The first sockets start the documents.
    let before = kilobytes_with(50).await;
    let each = kilobytes_with(50 + SOCKETS).await.saturating_sub(before) / SOCKETS;
    eprintln!("a socket takes {each} kB");
    assert!(each < 32, "a socket takes {each} kB");
}

#[test]
fn an_unknown_node_gets_the_usage() {
    let output = Command::new(env!("CARGO_BIN_EXE_document")).arg("4").output().unwrap();
    assert!(!output.status.success() && String::from_utf8_lossy(&output.stderr).contains("usage"));
}
