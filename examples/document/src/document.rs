//! A shared document: an ordinary child that knows its readers.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

/// With these limits, a whole document fits one event.
const MAX_LINES: usize = 500;
pub(crate) const MAX_LINE_BYTES: usize = 400;
const WORD_PAUSE: Duration = Duration::from_millis(100);
const ANSWER_WORDS: usize = 40;

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Document {
    lines: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum News {
    /// The whole document, for one reader.
    Lines(Vec<String>),
    Line(String),
    Present(BTreeSet<String>),
}

#[process_hub::child(kind = "document", handover, idle = Duration::from_hours(1))]
impl Document {
    type Event = News;
    /// The reader's name.
    type Subscriber = String;

    fn subscriber_arrived(&mut self, reader: SubscriberId, _: String, ctx: &mut Context<Self>) {
        send(ctx, Some(reader), &News::Lines(self.lines.clone()));
        send(ctx, None, &present(ctx));
    }

    fn subscriber_departed(&mut self, _: SubscriberId, _: String, ctx: &mut Context<Self>) {
        send(ctx, None, &present(ctx));
    }

    /// Sends everything again to a reader that has missed events.
    #[call]
    pub(crate) fn catch_up(&self, reader: SubscriberId, ctx: &mut Context<Self>) {
        send(ctx, Some(reader), &News::Lines(self.lines.clone()));
        send(ctx, Some(reader), &present(ctx));
    }

    /// Adds a line, unless the document is full.
    #[call]
    pub(crate) fn write(&mut self, line: String, ctx: &mut Context<Self>) {
        if self.lines.len() < MAX_LINES {
            self.lines.push(line.clone());
            send(ctx, None, &News::Line(line));
        }
    }

    /// Answers word by word, as a language model would. A real service returns its model's stream here.
    #[call]
    pub(crate) fn answer(&self, question: String, ctx: &mut Context<Self>) -> Streamed<String> {
        let text = format!("You ask: {question} The document says: {}", self.lines.join(" "));
        let words: Vec<_> = text.split_whitespace().cycle().take(ANSWER_WORDS).map(str::to_owned).collect();

        let clock = ctx.clock();
        ctx.stream(stream::iter(words).then(move |word| {
            let pause = clock.sleep(WORD_PAUSE);
            async move {
                pause.await;
                word
            }
        }))
    }
}

/// A user with two tabs is two subscribers, and one name.
fn present(ctx: &Context<Document>) -> News {
    News::Present(ctx.subscribers().map(|(_, name)| name.clone()).collect())
}

/// Sends news to one reader, or to all.
fn send(ctx: &mut Context<Document>, reader: Option<SubscriberId>, news: &News) {
    let sent = match reader {
        Some(reader) => ctx.send_to(reader, news),
        None => ctx.publish(news).map(drop),
    };
    if let Err(error) = sent {
        eprintln!("{}: news is lost: {error}", ctx.id());
    }
}
