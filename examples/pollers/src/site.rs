//! A mock of the site with its devices, for the demonstration and the tests.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::net::TcpListener;
use tokio::time::timeout;

use super::feed::{Connection, TIMEOUT};

#[derive(Clone)]
pub struct Site {
    /// The time between two readings of a device.
    period: Duration,
    /// A connection holds the lock of its device.
    ports: Arc<Mutex<BTreeMap<String, Arc<tokio::sync::Mutex<()>>>>>,
    stats: Arc<Mutex<Stats>>,
}

#[derive(Clone, Debug, Default)]
pub struct Stats {
    pub connections: u64,
    pub refused: u64,
    /// The number of each device's last acknowledged reading.
    pub acknowledged: BTreeMap<String, u64>,
    /// The token and the count of the last accepted report.
    pub report: (String, u64),
}

impl Default for Site {
    fn default() -> Self {
        Self::with_period(Duration::from_millis(200))
    }
}

impl Site {
    pub fn with_period(period: Duration) -> Self {
        Self { period, ports: Arc::default(), stats: Arc::default() }
    }

    pub fn stats(&self) -> Stats {
        self.stats.lock().unwrap().clone()
    }

    /// Run this on a runtime with one thread, so that the site sees a close before a later connection.
    pub async fn serve(self, listener: TcpListener) -> io::Result<()> {
        loop {
            let (socket, _) = listener.accept().await?;
            tokio::spawn(self.clone().answer(Connection::new(socket)));
        }
    }

    async fn answer(self, mut connection: Connection) -> io::Result<()> {
        let request = receive(&mut connection).await?;
        match request.split(' ').collect::<Vec<_>>()[..] {
            ["read", device] => self.push(device, connection).await,
            ["report", token, count] => connection.send(self.report(token, count)).await,
            _ => connection.send("unknown").await,
        }
    }

    async fn push(&self, device: &str, mut connection: Connection) -> io::Result<()> {
        let port = self.ports.lock().unwrap().entry(device.to_owned()).or_default().clone();

        // The previous connection's task needs one turn to see a close that has arrived.
        let Ok(_held) = timeout(Duration::from_millis(1), port.lock()).await else {
            self.stats.lock().unwrap().refused += 1;
            return connection.send("busy").await;
        };

        self.stats.lock().unwrap().connections += 1;
        loop {
            let number = self.stats.lock().unwrap().acknowledged.get(device).unwrap_or(&0) + 1;
            connection.send(&format!("{number} {}", number % 10)).await?;
            receive(&mut connection).await?;
            self.stats.lock().unwrap().acknowledged.insert(device.to_owned(), number);

            // The client is silent until the next reading, so any input within the period ends the connection.
            if let Ok(closed) = timeout(self.period, connection.receive()).await {
                return closed.map(drop);
            }
        }
    }

    fn report(&self, token: &str, count: &str) -> &'static str {
        let report = &mut self.stats.lock().unwrap().report;
        let (last_token, _) = &*report;
        if token < last_token.as_str() {
            return "fenced";
        }

        *report = (token.to_owned(), count.parse().unwrap_or_default());
        "ok"
    }
}

async fn receive(connection: &mut Connection) -> io::Result<String> {
    timeout(TIMEOUT, connection.receive())
        .await
        .map_err(|_| io::ErrorKind::TimedOut)?
}
