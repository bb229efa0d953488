use process_hub::client::Client;
use process_hub::gateway::{Exposed, Grant, Tokens, Verb};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::start;

pub(super) const TOKEN: &str = "a-token-that-is-long-enough-for-a-test";

#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Full;

impl HttpStatus for Full {
    const STATUSES: &'static [u16] = &[409];
}

#[derive(Default, Serialize, Deserialize)]
struct Room(Vec<(String, String)>);

#[process_hub::durable(kind = "room")]
impl Room {
    /// Adds a line.
    #[call(public, route = "post")]
    fn say(&mut self, text: String, times: Option<usize>, ctx: &mut Turn<Self>) -> Result<usize, Full> {
        self.0
            .push((ctx.principal().unwrap_or_default().to_owned(), text.repeat(times.unwrap_or(1))));
        if self.0.len() > 2 { Err(Full) } else { Ok(self.0.len()) }
    }

    #[call]
    fn clear(&mut self) {
        self.0.clear();
    }

    #[query(public, existing, principal)]
    fn mine(&self, principal: String) -> Vec<String> {
        self.0
            .iter()
            .filter(|(author, _)| *author == principal)
            .map(|(_, text)| text.clone())
            .collect()
    }
}

pub(super) async fn document(url: &str) -> Value {
    #[allow(deprecated, reason = "the provider with post-quantum key exchange takes long to build")]
    let _ = tokio_rustls::rustls::crypto::ring::default_provider().install_default();
    let http = reqwest::Client::builder().no_proxy().build().unwrap();
    let answer = http.get(format!("{url}/openapi.json")).bearer_auth(TOKEN).send().await.unwrap();
    serde_json::from_slice(&answer.bytes().await.unwrap()).unwrap()
}

#[tokio::test]
async fn the_gateway_and_its_client_have_the_public_methods_and_no_others() {
    let (_node, hub) = start(|hub| hub.durable::<Room>()).await;
    let tokens = Tokens::default();
    tokens.insert(TOKEN, Grant::new("ann").allow("room", "", Verb::ALL)).unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let _server = Gateway::new(hub)
        .expose(Exposed::<Room>::public())
        .tokens(tokens)
        .serve(listener)
        .unwrap();
    let room = Client::new([&url], TOKEN).unwrap().remote::<Room>("r");

    assert_eq!(room.mine().await.unwrap_err().code(), "unknown_child");
    assert_eq!(room.say("ha".into(), Some(2)).await.unwrap(), Ok(1));
    for _ in 0..2 {
        assert_eq!(room.say_once("k", "ho".into(), None).await.unwrap(), Ok(2));
    }
    assert_eq!(room.say("hi".into(), None).await.unwrap(), Err(Full));
    assert!(room.untyped().call::<()>("clear", &()).await.is_err());
    assert_eq!(room.mine().await.unwrap(), ["haha", "ho"]);

    let document = document(&url).await;
    let paths = document["paths"]
        .as_object()
        .unwrap()
        .keys()
        .filter(|path| path.starts_with("/v1/"));
    assert_eq!(Vec::from_iter(paths), ["/v1/room/{id}/call/post", "/v1/room/{id}/query/mine"]);
    let post = &document["paths"]["/v1/room/{id}/call/post"]["post"];
    assert_eq!(post["description"], "Adds a line.");
    assert_eq!(post["requestBody"]["content"]["application/json"]["schema"]["required"], json!(["text"]));
    assert!(post["responses"]["409"].is_object(), "{post}");
}
