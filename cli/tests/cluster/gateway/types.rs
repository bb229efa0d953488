//! Routes with types: statuses, schemas, principals, and children that must exist.

use process_hub_admin::__private::Fallback;
use process_hub_admin::gateway::schemars::JsonSchema;
use process_hub_admin::gateway::{Endpoint, Field, Public, schemars};
use process_hub_client::{Call, Kind, Query};
use process_hub_durable::store::Memory;
use process_hub_typed::ChildError;
use serde_json::{Value, json};

use super::*;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
struct Account {
    cents: i64,
    /// The principal of the last payment.
    payer: Option<String>,
}

/// Has the name of one of the document's own schemas.
#[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
enum Failure {
    Overdrawn { by: i64 },
    Frozen,
}

impl HttpStatus for Failure {
    const STATUSES: &'static [u16] = &[409, 503];

    fn status(&self) -> u16 {
        if *self == Self::Frozen { 503 } else { 409 }
    }
}

type Outcome = Result<Account, Failure>;

impl Durable for Account {
    const KIND: &'static str = "account";
    type Message = i64;
    /// The principal that asks.
    type Query = String;
    type Reply = Outcome;

    fn rolls_back(reply: &Outcome) -> bool {
        reply.is_err()
    }

    async fn handle(&mut self, cents: i64, ctx: &mut Turn<Self>) -> Outcome {
        *self = Self { cents: self.cents + cents, payer: ctx.principal().map(str::to_owned) };
        match self.cents {
            _ if cents == 0 => Err(Failure::Frozen),
            ..0 => Err(Failure::Overdrawn { by: -self.cents }),
            _ => Ok(Self { cents: self.cents, payer: self.payer.clone() }),
        }
    }

    fn query(&self, asker: String) -> Outcome {
        Ok(Self { cents: self.cents, payer: Some(asker) })
    }
}

impl Public for Account {
    fn endpoints(exposed: Exposed<Self>) -> Exposed<Self> {
        let pay = |name: &str| Endpoint::<Self, i64, Outcome>::call(name, |cents| cents, Some);
        let show = Endpoint::<Self, (), Outcome>::query_as("show", |principal, ()| principal.to_owned(), Some);
        exposed
            .endpoint(pay("pay").statuses().schemas().description("Changes the balance."))
            .endpoint(pay("top_up").statuses().existing())
            .endpoint(pay("plain"))
            .endpoint(show.statuses().existing())
    }
}

impl Kind for Account {
    const NAME: &'static str = "account";
}

const PAY: Call<Account, i64, Outcome> = Call::new("pay");
const TOP_UP: Call<Account, i64, Outcome> = Call::new("top_up");
const PLAIN: Call<Account, i64, Outcome> = Call::new("plain");
const SHOW: Query<Account, (), Outcome> = Query::new("show");

/// A hub with accounts, all of which `ann` may use.
async fn bank() -> Shop {
    let node = Node::builder("n1").listen("127.0.0.1:0").start().await.unwrap();
    let tokens = Tokens::default();
    let mut config = HubConfig::new("bank".parse().unwrap());
    config.first_start = true;

    let hub = node
        .hub(config)
        .state_store(Memory::default())
        .durable::<Account>()
        .start()
        .await
        .unwrap();

    tokens
        .insert(token("ann"), Grant::new("ann").allow("account", "", Verb::ALL))
        .unwrap();
    Shop { hub, tokens, _kept: (node, tempfile::tempdir().unwrap()) }
}

fn gateway(bank: &Shop, accounts: Exposed<Account>) -> Gateway {
    Gateway::new(bank.hub.clone()).expose(accounts).tokens(bank.tokens.clone())
}

fn paid(cents: i64, payer: &str) -> Result<Outcome, Error> {
    Ok(Ok(Account { cents, payer: Some(payer.to_owned()) }))
}

/// The head and the body of the answer to a request of `ann`.
async fn exchange(url: &str, line: &str, json: &str) -> (String, Value) {
    let rest = format!("connection: close\nprincipal: eve\ncontent-length: {}\n\n{json}", json.len());
    let (head, stream) = send(url, line, "ann", &rest).await;
    (head, serde_json::from_str(&body(stream).await).unwrap())
}

#[tokio::test]
async fn an_error_has_its_status_only_on_a_route_that_asks_for_statuses() {
    let bank = bank().await;
    let url = serve(gateway(&bank, Exposed::public())).await;
    let account = json!({"cents": 5, "payer": "ann"});
    let overdrawn = json!({"Overdrawn": {"by": 4}});
    for (path, cents, status, pointer, expected) in [
        ("a/call/pay?principal=eve", "5", "200", "", account.clone()),
        ("a/call/pay", "-9", "409", "/error/detail", overdrawn.clone()),
        ("a/call/pay", "-9", "409", "/error/may_have_been_handled", json!(false)),
        ("a/call/pay", "0", "503", "/error/code", json!("rejected")),
        ("b/call/plain", "5", "200", "", json!({"Ok": account})),
        ("b/call/plain", "-9", "200", "", json!({"Err": overdrawn})),
    ] {
        let (head, answer) = exchange(&url, &format!("POST /v1/account/{path}"), cents).await;
        assert!(head.starts_with(status) && !head.contains("retry-after"), "{path}: {head}");
        assert_eq!(answer.pointer(pointer), Some(&expected), "{path}: {answer}");
    }

    for (id, call) in [("c", PAY), ("d", PLAIN)] {
        assert_eq!(client(&url, "ann").remote::<Account>(id).call(call, &5).await, paid(5, "ann"));
    }
    let account = client(&url, "ann").remote::<Account>("c");
    for call in [PAY, PLAIN] {
        assert_eq!(account.call(call, &-9).await, Ok(Err(Failure::Overdrawn { by: 4 })));
    }
    let frozen = account.untyped().call::<Account>("pay", &0).await;
    assert_eq!(frozen.as_ref().unwrap_err().detail::<Failure>(), Some(Failure::Frozen));
    assert_eq!(code(frozen), "rejected");
}

#[tokio::test]
async fn a_mistyped_id_gets_404_and_leaves_no_record() {
    let bank = bank().await;
    let url = serve(gateway(&bank, Exposed::public())).await;
    let account = client(&url, "ann").remote::<Account>("a");
    assert_eq!(code(account.call_once("key", TOP_UP, &5).await), "unknown_child");
    assert_eq!(status(&url, "POST /v1/account/a/query/show", "ann").await, 404);
    assert!(bank.hub.durables().info("account", "a").await.unwrap().is_none());

    // A call that is rolled back creates no child.
    assert_eq!(account.call(PAY, &0).await, Ok(Err(Failure::Frozen)));
    assert_eq!(code(account.query(SHOW, &()).await), "unknown_child");
    assert_eq!(account.call(PAY, &1).await, paid(1, "ann"));
    assert_eq!(account.call_once("key", TOP_UP, &5).await, paid(6, "ann"));
}

#[tokio::test]
async fn a_grant_of_one_id_covers_no_longer_id_and_no_search() {
    let bank = bank().await;
    let url = serve(gateway(&bank, Exposed::public().search(["cents"]))).await;
    let grant = Grant::new("bob")
        .allow_id("account", "acme", Verb::ALL)
        .allow_id_queries("account", "main", &["show"]);
    bank.tokens
        .insert(token("bob"), grant.allow_id_calls("account", "tips", &["pay"]))
        .unwrap();
    let bob = client(&url, "bob");
    let account = |id: &str| client(&url, "bob").remote::<Account>(id);
    assert_eq!(account("acme").call(PAY, &1).await, paid(1, "bob"));
    assert_eq!(account("tips").call(PAY, &1).await, paid(1, "bob"));
    assert_eq!(client(&url, "ann").remote::<Account>("main").call(PAY, &2).await, paid(2, "ann"));
    assert_eq!(account("main").query(SHOW, &()).await, paid(2, "bob"));
    for (id, call) in [("acme2", PAY), ("acm", PAY), ("main", PAY), ("tips", PLAIN)] {
        assert_eq!(code(account(id).call(call, &1).await), "forbidden", "{id}");
    }
    let search = process_hub_client::Search::equal("cents", 1).id_prefix("acme");
    assert_eq!(code(bob.search("account", &search).await), "forbidden");

    bank.tokens
        .insert(token("long"), Grant::new("x".repeat(2_000)).allow_id("account", "x", Verb::ALL))
        .unwrap();
    let unknown = client(&url, "long").remote::<Account>("x").call(PAY, &1).await;
    assert_eq!(unknown, Ok(Ok(Account { cents: 1, payer: None })));
}

/// Refers to itself, and has a name that OpenAPI does not allow.
#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "Tree<ä/b>")]
struct Tree {
    branches: Vec<Tree>,
    account: Account,
}

#[derive(Serialize, Deserialize)]
struct Opaque;

#[tokio::test]
async fn the_document_has_each_type_and_status_and_the_path_of_its_router() {
    let tree = Endpoint::<Account, Tree, Tree>::call("tree", |_| 1, |_| None);
    // Generated code makes these calls on any types.
    let opaque = Endpoint::<Account, Opaque, Result<u8, ChildError>>::call("opaque", |_| 1, |_| None);
    let opaque = opaque.statuses().body_schema().reply_schema().error_schema();
    let fields = Endpoint::<Account, Value, Opaque>::call("fields", |_| 1, |_| None).reply_schema();
    let fields = fields
        .field(Field::<bool>::required("flag").schema())
        .field(Field::<Opaque>::optional("note").schema());
    let bank = bank().await;
    let accounts = Exposed::public().endpoint(tree.schemas()).endpoint(opaque).endpoint(fields);
    let inner = axum::Router::new().nest("/{tenant}", gateway(&bank, accounts).router().unwrap());
    let (listener, url) = listen().await;
    tokio::spawn(axum::serve(listener, axum::Router::new().nest("/api", inner)).into_future());
    let (_, document) = exchange(&url, "GET /api/a%2Fb-c/openapi.json", "").await;
    assert_eq!(document["servers"], json!([{"url": "/api/a%2Fb-c"}]));

    // Walks down from a call, and follows each reference.
    let at = |name: &str, path: &str| {
        let start = &document["paths"][format!("/v1/account/{{id}}/call/{name}")]["post"];
        let found = path.split(' ').fold(start, |value, key| {
            let value = if key == "json" {
                &value["content"]["application/json"]["schema"]
            } else {
                &value[key]
            };
            value["$ref"]
                .as_str()
                .map_or(value, |target| document.pointer(&target[1..]).unwrap())
        });

        found.clone()
    };
    for (name, path, expected) in [
        ("pay", "description", json!("Changes the balance.")),
        ("pay", "requestBody json type", json!("integer")),
        ("pay", "responses 200 json required", json!(["cents", "payer"])),
        ("pay", "responses 404", Value::Null),
        ("pay", "responses 401 json required", json!(["error"])),
        ("top_up", "responses 404 json required", json!(["error"])),
        ("plain", "responses 409", Value::Null),
        ("tree", "requestBody json properties branches items properties account required", json!(["cents"])),
        (
            "tree",
            "responses 200 json properties branches items properties account required",
            json!(["cents", "payer"]),
        ),
        ("opaque", "requestBody json", json!({})),
        ("fields", "responses 200 json", json!({})),
        ("fields", "requestBody json required", json!(["flag"])),
        ("fields", "requestBody json properties", json!({"flag": {"type": "boolean"}, "note": {}})),
    ] {
        assert_eq!(at(name, path), expected, "{name}: {path} in {document}");
    }
    for status in [409, 503] {
        let detail = at("pay", &format!("responses {status} json properties error properties detail"));
        assert!(detail.to_string().contains("Overdrawn"), "{detail}");
    }
    assert!(at("opaque", "responses 200 json oneOf").to_string().contains("/ChildError"), "{document}");
    let mut names = document["components"]["schemas"].as_object().unwrap().keys();
    assert!(names.all(|name| name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_')), "{document}");
}

#[derive(Serialize)]
struct Redirect;

impl HttpStatus for Redirect {
    const STATUSES: &'static [u16] = &[302];
}

#[tokio::test]
async fn a_status_that_is_no_error_is_refused_at_the_start() {
    let moved = Endpoint::<Account, (), Result<(), Redirect>>::call("move", |()| 1, |_| Some(Err(Redirect))).statuses();
    let error = gateway(&bank().await, Exposed::new().endpoint(moved))
        .router::<()>()
        .unwrap_err();
    assert!(error.to_string().contains("use 400 to 599"), "{error}");
}
