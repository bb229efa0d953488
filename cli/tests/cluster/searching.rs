//! Searches and reindexes a user's kind from the command line.

use process_hub_admin::Admin;
use process_hub_durable::Index;
use process_hub_durable::prelude::*;
use process_hub_durable::store::Sqlite;
use process_hub_tcp::Node;
use process_hub_typed::HubConfig;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::support::http::{ask, refused};
use crate::support::process::run;

#[derive(Default, Serialize, Deserialize)]
struct Score<const INDEX: u32>(i64);

impl<const INDEX: u32> Durable for Score<INDEX> {
    const KIND: &'static str = "score";
    const INDEX_VERSION: u32 = INDEX;
    const AUTO_REINDEX: bool = false;
    type Message = i64;
    type Query = ();
    type Reply = ();

    async fn handle(&mut self, score: i64, _: &mut Turn<Self>) {
        self.0 = score;
    }

    fn query(&self, (): ()) {}

    fn index(&self, index: &mut Index) {
        index.integer("n", self.0);
        index.text("t", self.0.to_string());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_reindex_and_search_beyond_one_page() {
    let dir = tempfile::tempdir().unwrap();
    let start = async || {
        let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
        let mut config = HubConfig::new("game".parse().unwrap());
        config.first_start = true;
        (node.hub(config).state_store(Sqlite::open(dir.path().join("store.db"))), node)
    };
    let (hub, node) = start().await;
    let hub = hub.durable::<Score<0>>().start().await.unwrap();
    hub.durable_ref::<Score<0>>("p").unwrap().call(-7).await.unwrap();
    let record = hub.durables().export("score", None).await.unwrap().records.remove(0).1;
    let copies = Vec::from_iter((0..1_100).map(|n| (format!("p{n}").parse().unwrap(), record.clone())));
    hub.durables().import("score", &copies, false).await.unwrap();
    node.shutdown().await;

    let (hub, node) = start().await;
    hub.durable::<Score<1>>()
        .start()
        .await
        .unwrap()
        .durable_ref::<Score<1>>("q")
        .unwrap()
        .call(17)
        .await
        .unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    Admin::new(node).serve(listener).unwrap();
    let durable = |command: &str| {
        let output = run(&Vec::from_iter(format!("durable {command} --admin {url}").split(' ')));
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
    };
    let search = |body| ask("POST", &format!("{url}/v1/hubs/game/search/score"), &body);
    refused(&search(json!({"name": "n"})), 409, "index_outdated");
    refused(&search(json!({"name": "n", "from": 1, "to": "z"})), 400, "bad_search");
    refused(&search(json!({"name": "n", "equal": 1.5})), 400, "malformed_request");
    assert!(durable("search score n 17").contains("process-hub durable reindex score"));
    let q = "q  {\"n\":17,\"t\":\"17\"}\n";
    assert!(
        durable("search score n --from -9 --partial")
            .strip_prefix(q)
            .unwrap()
            .contains("may be missing")
    );
    assert_eq!(durable("reindex score"), "1101 indexed\n");
    assert_eq!(durable("search score n -7").lines().count(), 1_101);
    for (slip, words) in [
        ("m 17", "no score has an indexed value `m`"),
        ("t 17", "only texts"),
        ("n x", "only integers"),
        ("n 17 --id-prefix q*", "no pattern"),
    ] {
        assert!(durable(&format!("search score {slip}")).contains(words), "{slip}");
    }
    assert_eq!(durable("search score n 18"), "");
    for condition in ["n 17", "t \"17\"", "t --prefix 1", "n --to 17 --descending --limit 1", "n --to 99 --id-prefix q"]
    {
        assert_eq!(durable(&format!("search score {condition}")), q, "{condition}");
    }
}
