//! The client of the site's protocol, which has a line for each message:
//!
//! | the client sends | the site answers |
//! |---|---|
//! | `read DEVICE` | the oldest unacknowledged reading, as `NUMBER VALUE`; or `busy` if the device has a connection |
//! | `ok` | the next reading, once it is measured. The acknowledged one is gone for good |
//! | `report TOKEN COUNT` | `ok`; or `fenced` if a greater token has reported |

use std::io;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use process_hub::{ChildId, Clock, Token};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::TcpStream;

/// After this silence, both ends give a connection up.
pub const TIMEOUT: Duration = Duration::from_secs(5);

pub struct Reading {
    pub number: u64,
    pub value: u64,
}

type Readings = BoxStream<'static, io::Result<Reading>>;

/// Connects to devices. As a resource, the feed can be replaced in a unit test.
pub struct Feed(Box<dyn Fn(ChildId, Clock) -> Readings + Send + Sync>);

impl Feed {
    pub fn new<S>(connect: impl Fn(ChildId, Clock) -> S + Send + Sync + 'static) -> Self
    where
        S: Stream<Item = io::Result<Reading>> + Send + 'static,
    {
        Self(Box::new(move |device, clock| connect(device, clock).boxed()))
    }

    pub fn at(site: &str) -> Self {
        let site = site.to_owned();
        Self::new(move |device, clock| {
            stream::try_unfold(Step::Connect(site.clone(), device), move |step| {
                let clock = clock.clone();
                async move { clock.timeout(TIMEOUT, step.read()).await?.map(Some) }
            })
        })
    }

    /// The readings of one connection. An error is the last item.
    pub fn readings(&self, device: &ChildId, clock: Clock) -> Readings {
        self.0(device.clone(), clock)
    }
}

enum Step {
    Connect(String, ChildId),
    /// An attached stream is polled again only after its item was handled, so only a counted reading is acknowledged.
    Acknowledge(Connection),
}

impl Step {
    async fn read(self) -> io::Result<(Reading, Self)> {
        let (mut connection, request) = match self {
            Self::Connect(site, device) => (Connection::to(site).await?, format!("read {device}")),
            Self::Acknowledge(connection) => (connection, "ok".to_owned()),
        };
        connection.send(&request).await?;

        let line = connection.receive().await?;
        match line.split_once(' ').map(|(number, value)| (number.parse(), value.parse())) {
            Some((Ok(number), Ok(value))) => Ok((Reading { number, value }, Self::Acknowledge(connection))),
            _ => Err(io::Error::other(format!("the device answers {line:?}"))),
        }
    }
}

/// Writes the number of readings to the site, which refuses the token of a replaced watchdog.
pub async fn report(site: &str, token: &Token, count: u64) -> io::Result<()> {
    let mut connection = Connection::to(site.to_owned()).await?;
    connection.send(&format!("report {} {count}", token.to_sortable_text())).await?;

    let line = connection.receive().await?;
    if line == "ok" {
        Ok(())
    } else {
        Err(io::Error::other(format!("the site answers {line:?}")))
    }
}

pub struct Connection(Lines<BufReader<TcpStream>>);

impl Connection {
    pub fn new(socket: TcpStream) -> Self {
        Self(BufReader::new(socket).lines())
    }

    pub async fn to(site: String) -> io::Result<Self> {
        TcpStream::connect(site).await.map(Self::new)
    }

    pub async fn send(&mut self, line: &str) -> io::Result<()> {
        self.0.get_mut().write_all(format!("{line}\n").as_bytes()).await?;
        self.0.get_mut().flush().await
    }

    pub async fn receive(&mut self) -> io::Result<String> {
        self.0.next_line().await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}
