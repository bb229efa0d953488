//! A cab service of three kinds that call each other. A [`Ride`] asks the [`Office`] for a free [`Cab`], takes that cab,
//! and pays when it arrives. Only the office's fares are stored; all else starts again after a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

use process_hub::prelude::*;
use process_hub::{EndReason, HubBuilder};
use serde::{Deserialize, Serialize};

use crate::sim::Database;

pub(crate) const CABS: [&str; 3] = ["ann", "bob", "cyd"];
pub(crate) const OFFICE: &str = "office";
/// The key of the paid rides in the database.
pub(crate) const FARES: &str = "fares";

const RETRY_PAUSE: Duration = Duration::from_millis(300);
const TRIP: Duration = Duration::from_millis(800);
/// How long a cab waits for a ride that may have been lost in a crash.
const HOLD: Duration = Duration::from_secs(8);

/// A mistake that the service makes if its hub has this resource.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Bug {
    /// A ride counts a failed payment as done.
    IgnoresError,
    /// The office books a repeated payment again.
    BooksTwice,
    /// A cab counts its trips in a field that serde skips.
    SkipsField,
    /// A ride's arrival is a timer without a name.
    UnnamedTimer,
    /// A ride arrives only if the wall clock agrees with its timer.
    TrustsWallClock,
    /// The office catches up only after the first gap.
    IgnoresGap,
    /// A ride that loses its cab does not search again.
    StaysWithoutCab,
}

fn has<C: Child>(bug: Bug, ctx: &Context<C>) -> bool {
    ctx.resource::<Bug>().is_ok_and(|chosen| *chosen == bug)
}

fn child<D: Child, C: Child>(id: &str, ctx: &Context<C>) -> ChildRef<D> {
    ctx.hub().child_ref(id).unwrap().with_timeout(Duration::from_secs(2))
}

pub(crate) fn kinds(hub: HubBuilder) -> HubBuilder {
    hub.child::<Office>().child::<Cab>().child::<Ride>()
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Stage {
    #[default]
    Searching,
    Offered(String),
    Riding(String),
    Paying(String),
    Done,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Ride {
    stage: Stage,
    arrives_at: Option<SystemTime>,
}

#[process_hub::child(kind = "ride", handover, derive(Clone))]
impl Ride {
    fn start(_: (), ctx: &mut Context<Self>) -> Self {
        ctx.set_timer("step", Duration::ZERO, RideMessage::Step);
        Self::default()
    }

    #[call]
    fn stage(&self) -> Stage {
        self.stage.clone()
    }

    /// Makes the call that the stage needs, and comes back until that call has succeeded.
    #[call]
    async fn step(&mut self, ctx: &mut Context<Self>) {
        let id = ctx.id().to_string();
        match self.stage.clone() {
            Stage::Searching => {
                if let Ok(Some(cab)) = child::<Office, _>(OFFICE, ctx).free_cab().await {
                    self.stage = Stage::Offered(cab);
                    return ctx.set_timer("step", Duration::ZERO, RideMessage::Step);
                }
            }
            Stage::Offered(cab) => match child::<Cab, _>(&cab, ctx).board(id).await {
                Ok(true) => return self.set_off(cab, ctx),
                Ok(false) => self.stage = Stage::Searching,
                Err(_) => {}
            },
            Stage::Paying(cab) => {
                let is_paid = child::<Cab, _>(&cab, ctx).pay(id).await == Ok(true);
                if is_paid || has(Bug::IgnoresError, ctx) {
                    self.stage = Stage::Done;
                    return;
                }
            }
            Stage::Riding(_) | Stage::Done => return,
        }

        ctx.set_timer("step", RETRY_PAUSE, RideMessage::Step);
    }

    #[call]
    fn arrive(&mut self, ctx: &mut Context<Self>) {
        let Stage::Riding(cab) = self.stage.clone() else { return };
        if has(Bug::TrustsWallClock, ctx) && Some(ctx.wall_clock() + RETRY_PAUSE) < self.arrives_at {
            return;
        }

        ctx.unwatch(&child::<Cab, _>(&cab, ctx));
        self.stage = Stage::Paying(cab);
        ctx.set_timer("step", Duration::ZERO, RideMessage::Step);
    }

    fn watch_ended(&mut self, _: ChildId, _: EndReason, ctx: &mut Context<Self>) {
        ctx.cancel_timer("arrive");
        self.stage = Stage::Searching;
        if !has(Bug::StaysWithoutCab, ctx) {
            ctx.set_timer("step", Duration::ZERO, RideMessage::Step);
        }
    }
}

impl Ride {
    fn set_off(&mut self, cab: String, ctx: &mut Context<Self>) {
        ctx.watch(&child::<Cab, _>(&cab, ctx));
        self.stage = Stage::Riding(cab);
        self.arrives_at = Some(ctx.wall_clock() + TRIP);

        if has(Bug::UnnamedTimer, ctx) {
            // A move would wait for `run_after`.
            ctx.run_every(TRIP, Self::arrive);
        } else {
            ctx.set_timer("arrive", TRIP, RideMessage::Arrive);
        }
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Cab {
    ride: Option<String>,
    trips: BTreeSet<String>,
    #[serde(skip)]
    recent_trips: BTreeSet<String>,
    last_event: u64,
}

#[process_hub::child(kind = "cab", handover, derive(Clone))]
impl Cab {
    /// Whether the cab is free.
    type Event = bool;

    /// Returns whether the cab takes this ride. A caller may repeat the call.
    #[call]
    fn board(&mut self, ride: String, ctx: &mut Context<Self>) -> bool {
        if self.ride.is_none() {
            self.set_ride(Some(ride.clone()), ctx);
            ctx.set_timer("hold", HOLD, CabMessage::Release);
        }
        self.ride == Some(ride)
    }

    /// Returns whether the office has booked the fare. A caller may repeat the call.
    #[call]
    fn pay(&mut self, ride: String, responder: Responder<bool>, ctx: &mut Context<Self>) {
        if self.ride.as_ref() == Some(&ride) {
            ctx.cancel_timer("hold");
            self.set_ride(None, ctx);
        }

        let trips = if has(Bug::SkipsField, ctx) {
            &mut self.recent_trips
        } else {
            &mut self.trips
        };
        trips.insert(ride.clone());

        let office = child::<Office, _>(OFFICE, ctx);
        ctx.spawn(async move { office.book(ride).await }, |_, booked, _| _ = responder.send(booked.is_ok()));
    }

    #[call]
    fn release(&mut self, ctx: &mut Context<Self>) {
        self.set_ride(None, ctx);
    }

    /// Whether the cab is free, and the number of the event that has said so.
    #[call]
    fn status(&self) -> (bool, u64) {
        (self.ride.is_none(), self.last_event)
    }

    #[call]
    fn trips(&self) -> BTreeSet<String> {
        &self.trips | &self.recent_trips
    }
}

impl Cab {
    fn set_ride(&mut self, ride: Option<String>, ctx: &mut Context<Self>) {
        self.last_event = ctx.publish(&ride.is_none()).unwrap();
        self.ride = ride;
    }
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Office {
    /// The result of each cab's `status`, with the later events applied.
    cabs: BTreeMap<String, (bool, u64)>,
}

#[process_hub::child(kind = "office", handover, derive(Clone))]
impl Office {
    fn start(_: (), ctx: &mut Context<Self>) -> Self {
        for cab in CABS {
            ctx.subscribe(&child::<Cab, _>(cab, ctx), move |office, update, ctx| office.note(cab, update, ctx));
        }
        Self::default()
    }

    #[call]
    fn free_cab(&self) -> Option<String> {
        self.free_cabs().into_iter().next()
    }

    #[call]
    fn free_cabs(&self) -> Vec<String> {
        let free = self.cabs.iter().filter(|(_, (is_free, _))| *is_free);
        free.map(|(cab, _)| cab.clone()).collect()
    }

    #[call]
    async fn catch_up(&mut self, cab: String, ctx: &mut Context<Self>) {
        match child::<Cab, _>(&cab, ctx).status().await {
            Ok(status) => drop(self.cabs.insert(cab, status)),
            Err(_) => ctx.set_timer(cab.clone(), RETRY_PAUSE, OfficeMessage::CatchUp(cab)),
        }
    }

    /// Stores a ride's fare, once. During a partition, another instance may write too.
    #[call]
    async fn book(&mut self, ride: String, ctx: &mut Context<Self>) {
        let database = ctx.resource::<Database>().unwrap();
        loop {
            let before: Option<Vec<String>> = database.get(FARES).await;
            let mut fares = before.clone().unwrap_or_default();
            if fares.contains(&ride) && !has(Bug::BooksTwice, ctx) {
                return;
            }

            fares.push(ride.clone());
            if database.put_if(FARES, &fares, |stored| stored == before).await {
                return;
            }
        }
    }
}

impl Office {
    fn note(&mut self, cab: &str, update: Update<bool>, ctx: &mut Context<Self>) {
        match (update, self.cabs.get_mut(cab)) {
            (Update::Event(number, is_free), Some(known)) if number > known.1 => *known = (*is_free, number),
            (Update::Event(..), _) => {}
            (Update::Gap, Some(_)) if has(Bug::IgnoresGap, ctx) => {}
            (Update::Gap, _) => ctx.set_timer(cab, Duration::ZERO, OfficeMessage::CatchUp(cab.to_owned())),
        }
    }
}
