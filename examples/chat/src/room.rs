//! A chat room: a durable child that keeps its lines in a log, and publishes them.

use std::time::Duration;

use process_hub::prelude::*;
use process_hub_durable::{Log, Rows};
use serde::{Deserialize, Serialize};

const LINES: Log<Line> = Log::new("lines");
/// How many lines a query returns.
const PAGE: usize = 100;
/// A room closes after this long without a line.
const QUIET_LIMIT: Duration = Duration::from_secs(3_600);
/// A room closes this long after the line `/close`, unless another line follows.
const LAST_ORDERS: Duration = Duration::from_secs(5);

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Room {
    /// The lines of a room that was stored without a log. They move there with its next line.
    lines: Vec<Line>,
    closed: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Line {
    name: String,
    text: String,
}

/// Lines with their numbers, and whether the room is closed. It is both an event and the answer to a query.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct News {
    pub(crate) lines: Vec<(u64, Line)>,
    closed: bool,
}

impl Publisher for Room {
    type Event = News;
}

impl Durable for Room {
    const KIND: &'static str = "room";
    const ROWS: bool = true;
    type Message = Line;
    /// Asks for the lines after this number, or for the last ones.
    type Query = Option<u64>;
    /// A call that posts a line returns `None`, because the replies to calls are stored and should be small.
    type Reply = Option<News>;

    async fn handle(&mut self, line: Line, ctx: &mut Turn<Self>) -> Option<News> {
        if self.closed {
            return None;
        }

        // An old line leaves the state only if the log has accepted the line.
        self.lines.retain(|old| ctx.log(LINES).append(old).is_err());
        let number = ctx.log(LINES).append(&line).ok()?;

        ctx.set_alarm("close", if line.text == "/close" { LAST_ORDERS } else { QUIET_LIMIT });
        ctx.publish(&News { lines: vec![(number, line)], closed: false }).ok()?;
        None
    }

    fn query(&self, after: Option<u64>) -> Option<News> {
        let lines = (1..).zip(self.lines.clone()).filter(|(number, _)| Some(*number) > after);
        Some(News { lines: lines.collect(), closed: self.closed })
    }

    async fn query_rows(self, after: Option<u64>, rows: &Rows) -> Option<News> {
        let mut news = self.query(after)?;

        let log = rows.log(LINES);
        let logged = match after {
            Some(after) => log.range(after.saturating_add(1).., PAGE).await,
            None => log.last(PAGE).await,
        };
        news.lines.extend(logged);
        Some(news)
    }

    async fn alarm(&mut self, _: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        self.closed = true;
        ctx.publish(&News { lines: Vec::new(), closed: true })?;
        Ok(())
    }
}
