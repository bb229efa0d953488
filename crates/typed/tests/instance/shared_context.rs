//! A callback may use its context in `async` blocks.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use process_hub_typed::prelude::*;

use crate::support::{Ask, Counter, Network, config, node};

/// Neither its state nor its message is `Sync`.
#[derive(Default)]
struct Site(Cell<i64>);

#[process_hub::child(kind = "site", handover = false)]
impl Site {
    #[call]
    async fn sum(&mut self, names: Vec<String>, base: Cell<i64>, ctx: &mut Context<Self>) -> Result<i64, ChildError> {
        let readings = names.iter().map(|name| async {
            ctx.sleep(Duration::from_millis(1)).await;
            let counter = ctx.hub().child_ref::<Counter>(name.as_str())?;
            Ok::<_, ChildError>(counter.call(Ask::Get).await?.0)
        });

        self.0 = base;
        for reading in join_all(readings).await {
            *self.0.get_mut() += reading?;
        }
        Ok(self.0.get())
    }
}

fn register(hub: HubBuilder) -> HubBuilder {
    hub.child::<Site>().child::<Counter>()
}

#[tokio::test(start_paused = true)]
async fn async_blocks_share_the_context_and_anyhow_takes_both_errors() -> anyhow::Result<()> {
    let node = node(&Network::default(), "n1", &[]).await;
    let hub = register(node.hub(config())).start().await?;
    hub.get_or_start::<Counter>("a", 3).await?;
    hub.get_or_start::<Counter>("b", 4).await?;

    let site = hub.get_or_start::<Site>("site", ()).await?;
    assert_eq!(site.sum(vec!["a".into(), "b".into()], Cell::new(10)).await??, 17);
    Ok(())
}
