//! A proxy before MinIO that counts requests and imitates other servers' faults.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

#[derive(Default)]
pub(super) struct State {
    /// Requests that begin with the first text get this status and error code.
    pub(super) refusal: Option<(&'static str, u16, &'static str)>,
    /// Whether a write whose condition fails is reported as done.
    pub(super) ignores_conditions: bool,
    pub(super) requests: usize,
    pub(super) answered_bytes: usize,
}

pub(super) struct Proxy {
    /// The store's URL through the proxy.
    pub(super) url: String,
    pub(super) state: Arc<Mutex<State>>,
}

impl Proxy {
    pub(super) fn before(url: &str) -> Self {
        let (place, server) = url.split_once("http://").unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let state = Arc::<Mutex<State>>::default();
        let proxy = Self {
            url: format!("{place}http://{}", listener.local_addr().unwrap()),
            state: state.clone(),
        };
        let server = server.to_owned();
        thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let server = server.clone();
                let state = state.clone();
                thread::spawn(move || serve(&client, &server, &state));
            }
        });

        proxy
    }
}

/// Serves one request.
fn serve(mut client: &TcpStream, server: &str, state: &Mutex<State>) -> io::Result<()> {
    let mut input = BufReader::new(client);
    let head: Vec<_> = input
        .by_ref()
        .lines()
        .map_while(Result::ok)
        .take_while(|line| !line.is_empty())
        .collect();

    let len = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; len.unwrap_or(0)];
    input.read_exact(&mut body)?;

    let head = head.join("\r\n") + "\r\nconnection: close\r\n\r\n";
    let made_up = |status, body: &str| {
        let headers = format!("connection: close\r\netag: \"0\"\r\ncontent-length: {}", body.len());
        format!("HTTP/1.1 {status} Test\r\n{headers}\r\n\r\n{body}").into_bytes()
    };
    if let Some((_, status, code)) = state.lock().unwrap().refusal.filter(|(start, ..)| head.starts_with(start)) {
        return client.write_all(&made_up(status, &format!("<Error><Code>{code}</Code></Error>")));
    }

    let mut server = TcpStream::connect(server)?;
    let mut answer = Vec::new();
    server.write_all(&[head.as_bytes(), &body].concat())?;
    server.read_to_end(&mut answer)?;

    let mut state = state.lock().unwrap();
    if state.ignores_conditions && answer.starts_with(b"HTTP/1.1 412") {
        answer = made_up(200, "");
    }

    state.requests += 1;
    state.answered_bytes += answer.len();
    client.write_all(&answer)
}
