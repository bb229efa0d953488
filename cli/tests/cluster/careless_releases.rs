//! Rolls out releases that add or rename a field, or add an argument, on nodes with default settings.
//!
//! The program is this test binary, started again to run one test, which calls [`run_if_asked`] first.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use process_hub::durable::store::Sqlite;
use process_hub::prelude::*;
use process_hub_admin::Admin;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::net::TcpListener;

use crate::bad_releases::passes_probe;
use crate::support::cluster::{CHILDREN, call};
use crate::support::http::{self, Answer, refused};
use crate::support::process::{self, assert_prints};
use crate::support::{service, until, when};

const DEPLOYED: u8 = 1;
/// `coupon` has become `voucher`, and `pay` has gained a currency.
const CARELESS: u8 = 2;
/// The state has gained a field.
const EXTENDED: u8 = 3;

const CARTS: usize = 30;
const ACCOUNTS: usize = 30;

/// Defines a release of the ordinary kind `cart`, and of the durable kind `account`.
macro_rules! release {
    ($module:ident { $coupon:ident $(, $added:ident)? } $($pay:tt)*) => {
        mod $module {
            use super::*;

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Cart {
                items: u32,
                $coupon: Option<u32>,
                $($added: Option<u32>,)?
            }

            #[process_hub::child(kind = "cart", handover)]
            impl Cart {
                #[call]
                fn fill(&mut self) {
                    *self = Self { items: 2, $coupon: Some(7), $($added: Some(1))? };
                }

                #[call]
                fn show(&mut self) -> (u32, Option<u32>) {
                    (self.items, self.$coupon)
                }

                #[call]
                $($pay)*
            }

            #[derive(Default, Serialize, Deserialize)]
            pub(super) struct Account {
                visits: u32,
                $coupon: Option<u32>,
                $($added: Option<u32>,)?
            }

            #[process_hub::durable(kind = "account")]
            impl Account {
                #[call]
                fn grant(&mut self) {
                    self.$coupon = Some(7);
                    $(self.$added = Some(1);)?
                }

                /// The visits, and each further field that this release knows.
                #[call]
                fn fields(&mut self) -> Vec<Option<u32>> {
                    vec![Some(self.visits), self.$coupon $(, self.$added)?]
                }

                #[call]
                fn visit(&mut self) -> (u32, Option<u32>) {
                    self.visits += 1;
                    (self.visits, self.$coupon)
                }
            }
        }
    };
}

release!(deployed { coupon } fn pay(&mut self, amount: u32) -> String { format!("{amount} EUR") });
release!(careless { voucher } fn pay(&mut self, amount: u32, currency: String) -> String { format!("{amount} {currency}") });
release!(extended { coupon, gift } fn pay(&mut self, amount: u32) -> String { format!("{amount} EUR") });

/// If this process was started as a node, runs the node and then exits.
fn run_if_asked() {
    let Ok(flags) = std::env::var("SERVICE") else { return };
    tracing_subscriber::fmt().with_ansi(false).with_writer(std::io::stderr).init();

    let runtime = tokio::runtime::Runtime::new().unwrap();
    let result = runtime.block_on(run(&flags.split(' ').collect::<Vec<_>>()));
    std::process::exit(i32::from(result.is_err()));
}

async fn run(flags: &[&str]) -> Result<(), Box<dyn std::error::Error>> {
    let value = |flag: &str| flags.windows(2).find(|pair| pair[0] == flag).map(|pair| pair[1]);
    let builder = Node::builder(value("--name").unwrap()).listen(value("--listen").unwrap());
    let service = async |node: process_hub::NodeHandle| {
        let hub = node.hub(HubConfig::new("demo".parse()?));
        let hub = match (value("--release").unwrap().parse()?, value("--store")) {
            (DEPLOYED, None) => hub.child::<deployed::Cart>(),
            (CARELESS, None) => hub.child::<careless::Cart>(),
            (_, None) => hub.child::<extended::Cart>(),
            (DEPLOYED, Some(file)) => hub.state_store(Sqlite::open(file)).durable::<deployed::Account>(),
            (CARELESS, Some(file)) => hub.state_store(Sqlite::open(file)).durable::<careless::Account>(),
            (_, Some(file)) => hub.state_store(Sqlite::open(file)).durable::<extended::Account>(),
        };
        hub.start().await?;

        let listener = TcpListener::bind(value("--admin").unwrap()).await?;
        let admin = listener.local_addr()?;
        let _server = Admin::new(node.clone()).serve(listener)?;
        eprintln!("the node runs listen={} admin=http://{admin}", node.listens_at());
        std::future::pending().await
    };

    builder.join(value("--join")).run(service).await
}

fn start(release: u8, name: &str, flags: &[&str]) -> process::Node {
    process::Node::start_by(service::command(release), name, flags)
}

fn call_all(node: &process::Node, message: &Value) -> Vec<(u16, Value)> {
    (0..CARTS).map(|number| call(node, &format!("c{number}"), message)).collect()
}

/// Starts the carts, and gives each two items and a coupon.
fn fill_carts(node: &process::Node) {
    let carts = Vec::from_iter((0..CARTS).map(|number| json!({"id": format!("c{number}"), "kind": "cart"})));
    let (status, result) = node.post(CHILDREN, &json!({ "children": carts }));
    assert_eq!((status, &result["status"]), (200, &json!("ok")), "{result}");
    assert!(call_all(node, &json!("fill")).iter().all(|(status, _)| *status == 200));
}

fn shown(coupon: Option<u32>) -> (u16, Value) {
    (200, json!({"show": [2, coupon]}))
}

#[test]
fn a_renamed_field_halts_the_roll_and_the_rollback_keeps_every_value() {
    run_if_asked();
    let old = start(DEPLOYED, "n1", &[]);
    assert!(passes_probe(&old));
    fill_carts(&old);

    let flags = ["--join", &old.listen];
    let new = start(CARELESS, "n2", &flags);
    assert!(!passes_probe(&new));
    let (_, answer) = new.get("/v1/ready");
    assert!(answer.to_string().contains("`retired:cart.coupon`"), "{answer}");

    let back = new.restart_by(service::command(DEPLOYED), &flags);
    assert!(passes_probe(&back));
    assert_eq!(call_all(&back, &json!("show")), vec![shown(Some(7)); CARTS]);
}

#[test]
fn a_label_lets_a_halted_roll_drop_one_field_and_keep_the_rest() {
    run_if_asked();
    let old = start(DEPLOYED, "n1", &[]);
    assert!(passes_probe(&old));
    fill_carts(&old);
    let new = start(CARELESS, "n2", &["--join", &old.listen]);
    assert!(!passes_probe(&new));

    // The label of any member counts.
    assert_prints(&old, &["set-labels", "retired:cart.coupon"], "retired:cart.coupon");
    until("the new node is ready", || {
        let (status, answer) = new.get("/v1/ready");
        when(status == 200, answer)
    });

    let answers = call_all(&new, &json!("show"));
    assert!(answers.contains(&shown(None)), "{answers:?}");
    assert!(answers.iter().all(|it| [shown(None), shown(Some(7))].contains(it)), "{answers:?}");
}

#[test]
fn the_rollback_of_an_added_field_goes_through() {
    run_if_asked();
    let new = start(EXTENDED, "n1", &[]);
    assert!(passes_probe(&new));
    fill_carts(&new);

    let old = start(DEPLOYED, "n2", &["--join", &new.listen]);
    assert!(passes_probe(&old));
    let _restarted = new.restart_by(service::command(DEPLOYED), &["--join", &old.listen]);
    assert_eq!(call_all(&old, &json!("show")), vec![shown(Some(7)); CARTS]);
}

#[test]
fn a_durable_call_does_not_erase_a_renamed_field() {
    run_if_asked();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.db");
    let flags = ["--store", file.to_str().unwrap()];
    let ask = |node: &process::Node, message: &str| {
        assert!(passes_probe(node));
        node.post("/v1/hubs/demo/durable/account/a/call?timeout_ms=60000", &json!(message))
    };

    let node = start(DEPLOYED, "n1", &flags);
    assert_eq!(ask(&node, "grant").0, 200);

    let node = node.restart_by(service::command(CARELESS), &flags);
    let answer = ask(&node, "visit");
    assert!(answer.1.to_string().contains("`retired:account.coupon`"), "{answer:?}");
    refused(&answer, 409, "newer");

    let node = node.restart_by(service::command(DEPLOYED), &flags);
    assert_eq!(ask(&node, "visit"), (200, json!({"visit": [1, 7]})));

    let node = node.restart_by(service::command(CARELESS), &flags);
    assert!(passes_probe(&node));
    assert_prints(&node, &["set-labels", "retired:account.coupon"], "retired:account.coupon");
    assert_eq!(ask(&node, "visit"), (200, json!({"visit": [2, null]})));
}

fn call_account(admin: &str, number: usize, message: &str) -> Answer {
    let url = format!("{admin}/v1/hubs/demo/durable/account/a{number}/call?timeout_ms=60000");
    http::ask("POST", &url, &json!(message))
}

/// Visits the accounts in turn, through one node at a time.
struct Visitor {
    /// Locked during each call, so that no call is under way on a node that the test has turned away from.
    admin: Arc<Mutex<String>>,
    is_done: Arc<AtomicBool>,
    thread: JoinHandle<Vec<Answer>>,
}

impl Visitor {
    fn begin(node: &process::Node) -> Self {
        let admin = Arc::new(Mutex::new(node.admin.clone()));
        let is_done = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let admin = admin.clone();
            let is_done = is_done.clone();
            move || {
                let mut answers = Vec::new();
                while !is_done.load(Ordering::Relaxed) {
                    for number in 0..ACCOUNTS {
                        let answer = call_account(&admin.lock().unwrap(), number, "visit");
                        answers.push(answer);
                        // The lock is not fair.
                        std::thread::sleep(std::time::Duration::from_millis(5));
                    }
                }
                answers
            }
        });

        Self { admin, is_done, thread }
    }

    /// Restarts each of two nodes with a release, while the visits go through the other.
    fn roll(&self, mut nodes: [process::Node; 2], release: u8, store: &[&str]) -> [process::Node; 2] {
        for _ in 0..2 {
            let [next, other] = nodes;
            self.admin.lock().unwrap().clone_from(&other.admin);

            let next = next.restart_by(service::command(release), &[store, &["--join", &other.listen]].concat());
            assert!(passes_probe(&next), "{:?}", next.get("/v1/ready"));
            nodes = [other, next];
        }

        nodes
    }

    /// Asserts that each visit has succeeded and has counted once. Returns the visits of each account.
    fn end(self) -> usize {
        self.is_done.store(true, Ordering::Relaxed);
        let answers = self.thread.join().unwrap();
        for (at, answer) in answers.iter().enumerate() {
            assert_eq!(*answer, (200, json!({"visit": [at / ACCOUNTS + 1, 7]})));
        }

        answers.len() / ACCOUNTS
    }
}

/// Two nodes of a release, whose accounts have all their fields filled.
fn start_accounts(release: u8, store: &[&str]) -> [process::Node; 2] {
    let first = start(release, "n1", store);
    assert!(passes_probe(&first));
    let second = start(release, "n2", &[store, &["--join", &first.listen]].concat());
    assert!(passes_probe(&second));

    grant_all(&first);
    [first, second]
}

fn grant_all(node: &process::Node) {
    for number in 0..ACCOUNTS {
        assert_eq!(call_account(&node.admin, number, "grant").0, 200);
    }
}

#[test]
fn an_added_durable_field_survives_a_rollback_under_load() {
    run_if_asked();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.db");
    let store = ["--store", file.to_str().unwrap()];
    let nodes = start_accounts(DEPLOYED, &store);
    let visitor = Visitor::begin(&nodes[0]);

    let nodes = visitor.roll(nodes, EXTENDED, &store);
    grant_all(&nodes[0]);

    // The earlier release rewrites every account.
    let nodes = visitor.roll(nodes, DEPLOYED, &store);
    let visits = || call_account(&nodes[0].admin, 0, "fields").1["fields"][0].as_u64().unwrap();
    let before = visits();
    until("each account is visited", || when(visits() > before + 1, ()));

    let nodes = visitor.roll(nodes, EXTENDED, &store);
    let visits = visitor.end();
    for number in 0..ACCOUNTS {
        assert_eq!(call_account(&nodes[0].admin, number, "fields"), (200, json!({"fields": [visits, 7, 1]})));
    }
}

#[test]
fn a_renamed_durable_field_halts_the_roll_at_the_first_node() {
    run_if_asked();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("store.db");
    let store = ["--store", file.to_str().unwrap()];
    let [first, second] = start_accounts(DEPLOYED, &store);

    let flags = [&store[..], &["--join", &second.listen]].concat();
    let first = first.restart_by(service::command(CARELESS), &flags);
    assert!(!passes_probe(&first));
    let (_, answer) = first.get("/v1/ready");
    assert!(answer.to_string().contains("which node n2 can run"), "{answer}");

    // The new node refuses the turns of its own accounts, and the old one stays ready.
    until("the new node refuses a turn", || {
        let statuses = Vec::from_iter((0..ACCOUNTS).map(|number| call_account(&second.admin, number, "fields").0));
        when(statuses.contains(&409), statuses)
    });
    assert!(!passes_probe(&first) && passes_probe(&second));

    let first = first.restart_by(service::command(DEPLOYED), &flags);
    assert!(passes_probe(&first));
    for number in 0..ACCOUNTS {
        assert_eq!(call_account(&first.admin, number, "fields"), (200, json!({"fields": [0, 7]})));
    }
}

#[test]
fn no_payment_succeeds_without_its_currency() {
    run_if_asked();
    let old = start(DEPLOYED, "n1", &[]);
    let new = start(CARELESS, "n2", &["--join", &old.listen]);
    assert!(passes_probe(&old) && passes_probe(&new));
    fill_carts(&new);

    let answers = call_all(&new, &json!({"pay": {"amount": 500, "currency": "JPY"}}));
    let (paid, unpaid): (Vec<_>, Vec<_>) = answers.into_iter().partition(|(status, _)| *status == 200);
    assert!(!paid.is_empty() && !unpaid.is_empty(), "each node has carts: {paid:?}");
    assert!(paid.iter().all(|(_, reply)| *reply == json!({"pay": "500 JPY"})), "{paid:?}");

    for (_, error) in unpaid {
        let error = error.to_string();
        assert!(
            error.contains("requires the argument `currency`") && error.contains("has not handled it"),
            "{error}"
        );
    }
}
