use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use super::{TIMEOUT, start};

#[derive(Default, Serialize, Deserialize)]
struct Door(u32);

#[process_hub::durable(kind = "door")]
impl Door {
    type Event = ();

    #[call(final_err)]
    fn knock(&mut self) -> Result<(), u16> {
        self.0 += 10;
        Err(404)
    }

    #[call]
    fn open(&mut self) -> Result<(), u16> {
        Err(403)
    }

    #[call(final_err)]
    async fn ring(&mut self, ctx: &mut Turn<Self>) -> Result<u64, ChildError> {
        self.0 += 1;
        Ok(ctx.publish(&())?)
    }

    #[call]
    fn visit(&mut self, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        let messages = [DoorMessage::Knock, DoorMessage::Open, DoorMessage::Ring];
        Ok(messages.into_iter().try_for_each(|message| ctx.send::<Self>("d", message))?)
    }

    #[query]
    fn count(&self) -> u32 {
        self.0
    }
}

#[tokio::test]
async fn a_final_error_is_rolled_back_and_not_parked() {
    let (_node, hub) = start(|hub| hub.durable::<Door>()).await;
    let door = hub.durable_ref::<Door>("d").unwrap().with_timeout(TIMEOUT);
    door.visit().await.unwrap().unwrap();
    door.wait_for(DoorQuery::Count, |reply| matches!(reply, DoorReply::Count(1..)))
        .await
        .unwrap();
    assert_eq!((door.knock().await.unwrap(), door.count().await.unwrap()), (Err(404), 1));

    let messages = hub.durables().messages("door", "d", None).await.unwrap();
    assert_eq!(
        Vec::from_iter(messages.iter().map(|it| it.error.as_deref())),
        [Some(r#"[rejected] {"open":{"Err":403}}"#)]
    );
}
