//! A chat session: it numbers its lines and stores them.

use std::sync::Arc;
use std::time::Duration;

use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use crate::store::Store;

const HOUR: Duration = Duration::from_secs(3_600);

pub struct Session {
    store: Arc<Store>,
    status: Status,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct Status {
    last: u32,
    /// The number of lines in the current hour. It is not stored, so it survives a migration but not a crash.
    recent: u32,
}

#[derive(Serialize, Deserialize)]
pub struct Post(pub String);
/// Posts an invitation in the session with this name.
#[derive(Serialize, Deserialize)]
pub struct Invite(pub String);
#[derive(Serialize, Deserialize)]
pub struct GetStatus;

process_hub::messages! {
    pub enum Request -> Response for Session {
        post(Post) -> u32, later;
        invite(Invite) -> u32, later;
        status(GetStatus) -> Status;
    }
}

impl Session {
    /// Replies when the line is stored, and serves other callers meanwhile.
    async fn post(&mut self, Post(text): Post, reply: Responder<u32>, ctx: &mut Context<Self>) {
        self.status.last += 1;
        self.status.recent += 1;

        let store = self.store.clone();
        let id = ctx.id().clone();
        let number = self.status.last;
        let insert = async move { store.insert(id, number, text).await };
        ctx.spawn(insert, move |_, stored, _| match stored {
            Ok(_) => _ = reply.send(number),
            Err(error) => reply.fail(error),
        });
    }

    /// Two sessions can invite each other at once, because neither waits in its handler.
    async fn invite(&mut self, Invite(guest): Invite, reply: Responder<u32>, ctx: &mut Context<Self>) {
        let hub = ctx.hub().clone();
        let line = Post(format!("{} invites you", ctx.id()));
        let post = async move {
            let session = hub.get_or_start::<Session>(guest, ()).await?;
            Ok(session.ask(line).await?)
        };

        ctx.spawn(post, |_, posted: Result<u32, ChildError>, _| match posted {
            Ok(number) => _ = reply.send(number),
            Err(error) => reply.fail(error),
        });
    }

    async fn status(&mut self, _: GetStatus, _: &mut Context<Self>) -> Status {
        self.status.clone()
    }
}

impl Child for Session {
    const KIND: &'static str = "session";
    type Args = ();
    type Message = Request;
    type Reply = Response;

    fn needs() -> Needs {
        Needs::resource::<Store>()
    }

    async fn start((): (), ctx: &mut Context<Self>) -> Result<Self, ChildError> {
        if ctx.start_cause() == StartCause::TakenOver {
            tracing::warn!(id = %ctx.id(), "the session's node was lost: it continues from the database");
        }

        let store = ctx.resource::<Store>()?;
        let last = store.last_number(ctx.id().clone()).await?;
        ctx.run_every(HOUR, |session, _| session.status.recent = 0);
        Ok(Session { store, status: Status { last, recent: 0 } })
    }

    async fn handle(&mut self, request: Request, ctx: &mut Context<Self>) -> Response {
        request.dispatch(self, ctx).await
    }

    async fn prepare_handover(&mut self, _: &mut Context<Self>) -> Result<Option<State>, ChildError> {
        State::of(&self.status).map(Some)
    }

    async fn accept_handover(&mut self, state: State, _: &mut Context<Self>) -> Result<(), ChildError> {
        self.status = state.read()?;
        Ok(())
    }
}
