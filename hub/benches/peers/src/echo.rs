//! The same echo actor in each framework. On each call, ProcessHub looks its child up by name and applies a timeout;
//! the other frameworks do neither.

use std::convert::Infallible;

use bytes::Bytes;
use process_hub::{Child, ChildError, ChildRef, Context};
use ractor::{ActorProcessingErr, RpcReplyPort};

pub struct Echo;

pub trait Address: Clone + Send + Sync + 'static {
    /// Sends `payload` to the actor and returns its reply. Panics if the call fails, because the results of the run
    /// would be wrong.
    fn echo(&self, payload: Bytes) -> impl Future<Output = Bytes> + Send;
}

impl Child for Echo {
    const KIND: &'static str = "echo";
    type Args = ();
    type Message = Bytes;
    type Reply = Bytes;

    async fn start((): (), _: &mut Context<Self>) -> Result<Self, ChildError> {
        Ok(Echo)
    }

    async fn handle(&mut self, payload: Bytes, _: &mut Context<Self>) -> Bytes {
        payload
    }
}

impl Address for ChildRef<Echo> {
    async fn echo(&self, payload: Bytes) -> Bytes {
        self.call(payload).await.unwrap()
    }
}

impl kameo::Actor for Echo {
    type Args = Self;
    type Error = Infallible;

    async fn on_start(echo: Self, _: kameo::actor::ActorRef<Self>) -> Result<Self, Infallible> {
        Ok(echo)
    }
}

impl kameo::message::Message<Bytes> for Echo {
    type Reply = Result<Bytes, Infallible>;

    async fn handle(&mut self, payload: Bytes, _: &mut kameo::message::Context<Self, Self::Reply>) -> Self::Reply {
        Ok(payload)
    }
}

impl Address for kameo::actor::ActorRef<Echo> {
    async fn echo(&self, payload: Bytes) -> Bytes {
        self.ask(payload).send().await.unwrap()
    }
}

type Request = (Bytes, RpcReplyPort<Bytes>);

impl ractor::Actor for Echo {
    type Msg = Request;
    type State = ();
    type Arguments = ();

    async fn pre_start(&self, _: ractor::ActorRef<Request>, (): ()) -> Result<(), ActorProcessingErr> {
        Ok(())
    }

    async fn handle(
        &self,
        _: ractor::ActorRef<Request>,
        (payload, port): Request,
        (): &mut (),
    ) -> Result<(), ActorProcessingErr> {
        Ok(port.send(payload)?)
    }
}

impl Address for ractor::ActorRef<Request> {
    async fn echo(&self, payload: Bytes) -> Bytes {
        self.call(|port| (payload, port), None).await.unwrap().unwrap()
    }
}
