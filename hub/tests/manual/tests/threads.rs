//! The handles of durable children, on another runtime than the node's.

use process_hub::durable::store::{
    Due, Listing, Loaded, Memory, Read, Scan, StateStore, StoreError, StoreId, Write, Written,
};
use process_hub::prelude::*;
use tokio::runtime::{Builder, Handle, Id, Runtime};

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Tally(u32);

#[process_hub::durable(kind = "tally")]
impl Tally {
    #[call]
    fn add(&mut self) -> u32 {
        self.0 += 1;
        self.0
    }
}

/// A store that fails a request on any other runtime. A real store would open a connection there.
struct Bound(Memory, Id);

impl Bound {
    fn store(&self) -> &Memory {
        assert_eq!(Handle::current().id(), self.1);
        &self.0
    }
}

impl StateStore for Bound {
    async fn open(&self, cluster: &str, fresh: StoreId) -> Result<StoreId, StoreError> {
        self.store().open(cluster, fresh).await
    }

    async fn load(&self, reads: &[Read]) -> Result<Vec<Loaded>, StoreError> {
        self.store().load(reads).await
    }

    async fn write(&self, writes: &[Write]) -> Vec<Written> {
        self.store().write(writes).await
    }

    async fn due(&self, scan: &Scan) -> Result<Vec<Due>, StoreError> {
        self.store().due(scan).await
    }

    async fn list(&self, listing: &Listing) -> Result<Vec<ChildId>, StoreError> {
        self.store().list(listing).await
    }
}

#[test]
fn a_store_is_asked_on_the_nodes_runtime() {
    let runtime = Runtime::new().unwrap();
    let node = runtime.block_on(Node::builder("n1").start()).unwrap();
    let store = Bound(Memory::default(), runtime.handle().id());

    // This runtime has neither timers nor sockets.
    Builder::new_current_thread().build().unwrap().block_on(async {
        let builder = node.hub(HubConfig::new("counts".parse().unwrap()));
        let hub = builder.state_store(store).durable::<Tally>().start().await.unwrap();
        assert_eq!(hub.durable_ref::<Tally>("a").unwrap().add().await.unwrap(), 1);

        let ids = hub.durables().list("tally", None, 10).await.unwrap();
        assert_eq!(ids, [ChildId::new("a").unwrap()]);
    });
}
