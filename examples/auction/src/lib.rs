//! A live auction. Agents bid on a lot, and late bids extend its deadline. No line here deals with moves.
#![allow(clippy::disallowed_types, reason = "each `SystemTime` comes from the context")]

use std::time::{Duration, SystemTime};

use process_hub::prelude::*;
use process_hub::{ChildAddress, EndReason, NodeHandle, Restart};
use serde::{Deserialize, Serialize};

pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A lot stays open for at least this long after each bid.
pub const EXTENSION: Duration = Duration::from_secs(10);
const CREDIT_CHECK: Duration = Duration::from_millis(20);
const BIDS_IN_A_ROW: usize = 5;

pub fn config() -> Result<HubConfig, BoxError> {
    Ok(HubConfig { migration: Migration::hot_swap(), ..HubConfig::new("auction".parse()?) })
}

pub async fn open(node: &NodeHandle) -> Result<Hub, BoxError> {
    Ok(node.hub(config()?).child::<Lot>().child::<Agent>().start().await?)
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Bid {
    pub agent: ChildId,
    pub amount: u64,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum News {
    Bid(Bid),
    Closed { winner: Option<Bid>, due: SystemTime, at: SystemTime },
}

#[derive(Serialize, Deserialize)]
pub struct Lot {
    best: Option<Bid>,
    /// The deadline as bidders see it. The timer decides.
    due: SystemTime,
}

#[process_hub::child(kind = "lot", handover, mailbox = 64)]
impl Lot {
    const RESTART: Restart = Restart::Transient;
    type Event = News;

    fn start(span: Duration, ctx: &mut Context<Self>) -> Self {
        Self { best: None, due: Self::close_in(span, ctx) }
    }

    #[call]
    async fn bid(&mut self, bid: Bid, ctx: &mut Context<Self>) {
        ctx.sleep(CREDIT_CHECK).await;

        if ctx.time_left("close") < Some(EXTENSION) {
            self.due = Self::close_in(EXTENSION, ctx);
        }

        if self.best.as_ref().is_none_or(|best| bid.amount > best.amount) {
            self.best = Some(bid.clone());
        }
        ctx.publish(&News::Bid(bid)).expect("a bid fits an event");
    }

    #[call]
    fn close(&mut self, ctx: &mut Context<Self>) {
        let news = News::Closed { winner: self.best.take(), due: self.due, at: ctx.wall_clock() };
        ctx.publish(&news).expect("a bid fits an event");
        ctx.stop();
    }

    fn close_in(span: Duration, ctx: &mut Context<Self>) -> SystemTime {
        let due = ctx.wall_clock() + span;
        ctx.set_timer("close", span, LotMessage::Close);
        due
    }
}

/// All that an agent has done and seen.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Diary {
    /// The agent has bid 1, 2, 3 and so on, up to this amount.
    pub offered: u64,
    /// `None` stands for a gap, with which a subscription also begins and ends.
    pub news: Vec<Option<News>>,
    pub ends: Vec<EndReason>,
}

#[derive(Serialize, Deserialize)]
pub struct Agent {
    lot: ChildAddress<Lot>,
    pause: Duration,
    diary: Diary,
}

#[process_hub::child(kind = "agent", handover)]
impl Agent {
    fn start(lot: String, pause: Duration, ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        let lot = ctx.hub().child_ref::<Lot>(lot)?;
        ctx.watch(&lot);
        ctx.subscribe(&lot, Self::read);
        Ok(Self { lot: ChildAddress::from(&lot), pause, diary: Diary::default() })
    }

    fn read(&mut self, update: Update<News>, ctx: &mut Context<Self>) {
        // The agent begins to bid with its first update, which shows that its subscription has begun.
        if self.diary.news.is_empty() {
            ctx.set_timer("raise", self.pause, AgentMessage::Raise);
        }

        let news = match update {
            Update::Event(_, news) => Some(News::clone(&news)),
            Update::Gap => None,
        };
        self.diary.news.push(news);
    }

    /// Bids several times in a row. Each cast returns once the bid is in the lot's mailbox.
    #[call]
    async fn raise(&mut self, ctx: &mut Context<Self>) -> Result<(), ChildError> {
        ctx.set_timer("raise", self.pause, AgentMessage::Raise);

        let lot = self.lot.open(ctx.hub())?;
        for _ in 0..BIDS_IN_A_ROW {
            let bid = Bid { agent: ctx.id().clone(), amount: self.diary.offered + 1 };
            lot.cast(LotMessage::Bid(bid)).await?;
            self.diary.offered += 1;
        }

        Ok(())
    }

    #[call]
    fn withdraw(&mut self, ctx: &mut Context<Self>) {
        ctx.cancel_timer("raise");
    }

    #[call]
    fn diary(&self) -> Diary {
        self.diary.clone()
    }

    fn watch_ended(&mut self, _: ChildId, reason: EndReason, ctx: &mut Context<Self>) {
        self.withdraw(ctx);
        self.diary.ends.push(reason);
    }
}
