//! A chat room: a durable child that publishes its lines.

use std::collections::VecDeque;
use std::time::Duration;

use process_hub::prelude::*;
use process_hub_durable::prelude::*;
use serde::{Deserialize, Serialize};

const HISTORY: usize = 200;
const QUIET_LIMIT: Duration = Duration::from_secs(3_600);
const LAST_ORDERS: Duration = Duration::from_secs(5);

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Room {
    lines: VecDeque<Line>,
    /// The number of the last published event. A subscriber uses it to skip the events that its copy of the room
    /// already includes.
    pub(crate) last_event: u64,
    closed: bool,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Line {
    name: String,
    text: String,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Event {
    Line(Line),
    Closed,
}

impl Publisher for Room {
    type Event = Event;
}

impl Durable for Room {
    const KIND: &'static str = "room";
    type Message = Line;
    type Query = ();
    /// A query returns the room. A call that posts a line returns `None`, because the replies to calls are stored and
    /// should be small.
    type Reply = Option<Room>;
    const KEEP_KEYS: Duration = Duration::from_secs(600);

    async fn handle(&mut self, line: Line, ctx: &mut Turn<Self>) -> Option<Room> {
        if !self.closed {
            self.last_event = ctx.publish(&Event::Line(line.clone())).ok()?;
            ctx.set_alarm("close", if line.text == "/close" { LAST_ORDERS } else { QUIET_LIMIT });
            self.lines.push_back(line);
            self.lines.drain(..self.lines.len().saturating_sub(HISTORY));
        }
        None
    }

    fn query(&self, (): ()) -> Option<Room> {
        Some(self.clone())
    }

    async fn alarm(&mut self, _: &str, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        (self.closed, self.last_event) = (true, ctx.publish(&Event::Closed)?);
        Ok(())
    }
}
