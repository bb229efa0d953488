//! A pool of connections to PostgreSQL, with just enough of its protocol for one statement. A full client would add its
//! crates to the build of every test.

use std::io;
use std::sync::Mutex;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use tokio::time::Instant;

const CONNECTIONS: usize = 4;
/// After a failure, the pool repeats the error for this long.
const PAUSE: Duration = Duration::from_millis(500);
const PROTOCOL_VERSION: u32 = 3 << 16;
/// The body of the server's request for a password in clear text.
const PASSWORD_WANTED: [u8; 4] = 3_u32.to_be_bytes();

/// Has no timeout, so a frozen server holds its callers for ever.
pub(super) struct Pool {
    address: String,
    password: String,
    permits: Semaphore,
    idle: Mutex<Vec<Connection>>,
    last_failure: Mutex<Option<(Instant, String)>>,
}

impl Pool {
    pub(super) fn new(address: &str, password: &str) -> Self {
        Self {
            address: address.to_owned(),
            password: password.to_owned(),
            permits: Semaphore::new(CONNECTIONS),
            idle: Mutex::default(),
            last_failure: Mutex::default(),
        }
    }

    pub(super) async fn execute(&self, statement: &str) -> Result<(), String> {
        let _permit = self.permits.acquire().await.unwrap();
        let last_failure = self.last_failure.lock().unwrap().clone();
        if let Some((_, error)) = last_failure.filter(|(at, _)| at.elapsed() < PAUSE) {
            return Err(error);
        }

        let Err(error) = self.try_execute(statement).await else { return Ok(()) };
        *self.last_failure.lock().unwrap() = Some((Instant::now(), error.to_string()));
        Err(error.to_string())
    }

    async fn try_execute(&self, statement: &str) -> io::Result<()> {
        let idle = self.idle.lock().unwrap().pop();
        let mut connection = match idle {
            Some(connection) => connection,
            None => Connection::open(&self.address, &self.password).await?,
        };

        connection.send(b"Q", &[statement.as_bytes(), b"\0"].concat()).await?;
        connection.await_ready(&self.password).await?;
        self.idle.lock().unwrap().push(connection);
        Ok(())
    }
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    async fn open(address: &str, password: &str) -> io::Result<Self> {
        let mut connection = Self(BufReader::new(TcpStream::connect(address).await?));
        let startup = [&PROTOCOL_VERSION.to_be_bytes()[..], b"user\0test\0database\0postgres\0\0"].concat();
        connection.send(b"", &startup).await?;
        connection.await_ready(password).await?;
        Ok(connection)
    }

    async fn send(&mut self, tag: &[u8], body: &[u8]) -> io::Result<()> {
        let length = u32::try_from(body.len() + 4).unwrap();
        self.0.write_all(&[tag, &length.to_be_bytes(), body].concat()).await
    }

    async fn await_ready(&mut self, password: &str) -> io::Result<()> {
        loop {
            let tag = self.0.read_u8().await?;
            let mut body = vec![0; self.0.read_u32().await? as usize - 4];
            self.0.read_exact(&mut body).await?;

            match tag {
                b'Z' => return Ok(()),
                b'R' if body == PASSWORD_WANTED => self.send(b"p", &[password.as_bytes(), b"\0"].concat()).await?,
                b'E' => return Err(io::Error::other(String::from_utf8_lossy(&body).replace('\0', " "))),
                _ => {}
            }
        }
    }
}
