//! An error keeps its chain of causes on each way out of a user's code.

use std::error::Error;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::{fmt, io};

use process_hub::admin::Admin;
use process_hub::core::ExitReason;
use process_hub::durable::ActivityError;
use process_hub::prelude::*;
use process_hub::testing::TestChild;

const CHAIN: &str = "cannot load the account: connection refused";

/// An error with a text and a cause.
#[derive(Debug)]
struct Wrapped(String, Box<dyn Error + Send + Sync>);

impl fmt::Display for Wrapped {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Error for Wrapped {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(&*self.1)
    }
}

fn refused(text: &str) -> Wrapped {
    Wrapped(text.to_owned(), io::Error::other("connection refused").into())
}

fn load() -> Result<(), Wrapped> {
    Err(refused("cannot load the account"))
}

/// Defines a kind whose `start` returns an error of this type.
macro_rules! failing {
    ($kind:ident, $name:literal, $error:ty, $value:expr) => {
        struct $kind;

        #[process_hub::child(kind = $name)]
        impl $kind {
            fn start() -> Result<Self, $error> {
                $value?;
                Ok(Self)
            }

            #[call]
            fn ping(&self) {}
        }
    };
}

failing!(Converted, "converted", ChildError, load());
failing!(Own, "own", Wrapped, load());
failing!(Boxed, "boxed", Box<dyn Error>, load());
failing!(Text, "text", String, Err::<(), _>("only a text".to_owned()));

#[derive(Default)]
struct Account;

#[process_hub::child(kind = "account")]
impl Account {
    #[call]
    fn later(&self, responder: Responder<()>) {
        responder.fail(load().unwrap_err());
    }

    #[call]
    fn fail(&self, ctx: &mut Context<Self>) {
        ctx.fail(load().unwrap_err());
    }
}

#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Ledger;

#[process_hub::durable(kind = "ledger")]
impl Ledger {
    #[call]
    fn open(&mut self, ctx: &mut Turn<Self>) {
        ctx.set_alarm("audit", std::time::Duration::from_secs(1));
    }

    #[alarm]
    fn audit(&mut self) -> Result<(), Wrapped> {
        load()
    }
}

fn start_error<C: Child<Args = ()>>() -> String {
    TestChild::<C>::start_with("a", (), |hub| hub).unwrap_err().to_string()
}

#[test]
fn a_start_keeps_the_causes_of_each_type_of_error() {
    assert_eq!(start_error::<Converted>(), CHAIN);
    assert_eq!(start_error::<Own>(), CHAIN);
    assert_eq!(start_error::<Boxed>(), CHAIN);
    assert_eq!(start_error::<Text>(), "only a text");
}

#[tokio::test]
async fn callers_get_the_causes() {
    let node = Node::builder("n1").start().await.unwrap();
    let builder = node.hub(HubConfig::new("bank".parse().unwrap()));
    let hub = builder.child::<Own>().child::<Account>().start().await.unwrap();

    let error = hub.get_or_start::<Own>("a", ()).await.unwrap_err();
    assert!(error.to_string().contains(CHAIN), "{error}");

    let account = hub.get_or_start::<Account>("b", ()).await.unwrap();
    let error = account.later().await.unwrap_err();
    assert!(error.to_string().contains(CHAIN), "{error}");
}

/// Returns the whole answer to a request about the children of the hub `bank`.
fn post(admin: SocketAddr, route: &str, body: &str) -> String {
    let head = format!("POST /v1/hubs/bank/children{route} HTTP/1.1\r\nhost: {admin}\r\nconnection: close");
    let content = format!("content-type: application/json\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(admin).unwrap();
    stream.write_all(format!("{head}\r\n{content}").as_bytes()).unwrap();

    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    answer
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_api_answers_with_the_causes() {
    let node = Node::builder("n1").start().await.unwrap();
    let builder = node.hub(HubConfig::new("bank".parse().unwrap()));
    let _hub = builder.child::<Own>().child::<Account>().start().await.unwrap();
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let admin = listener.local_addr().unwrap();
    let _server = Admin::new(node.clone()).without_token().serve(listener).unwrap();

    let answer = post(admin, "", r#"{"children":[{"id":"a","kind":"own"},{"id":"b","kind":"account"}]}"#);
    assert!(answer.contains(CHAIN), "{answer}");

    let answer = post(admin, "/b/call", r#""later""#);
    assert!(answer.contains(CHAIN), "{answer}");
}

#[test]
fn a_failed_instance_reports_the_causes() {
    let mut account = TestChild::<Account>::start("a", ());
    account.cast(AccountMessage::Fail);
    assert_eq!(account.exit_reason(), Some(&ExitReason::Error(CHAIN.into())));
}

#[test]
#[should_panic(expected = "cannot load the account: connection refused")]
fn a_failed_alarm_reports_the_causes() {
    let mut ledger = process_hub::durable::testing::TestChild::<Ledger>::new("a");
    ledger.open();
    ledger.advance(std::time::Duration::from_secs(1));
}

#[test]
fn a_cause_that_the_error_prints_stands_once() {
    assert_eq!(ChildError::from(refused(CHAIN)).as_str(), CHAIN);
}

#[test]
fn a_long_chain_keeps_both_ends() {
    let long = || Wrapped("cannot pay".to_owned(), refused(&"ä".repeat(2_000)).into());
    let texts =
        [(ChildError::from(long()).to_string(), ChildError::MAX_LEN), (ActivityError::from(long()).to_string(), 300)];
    for (text, limit) in texts {
        assert!(text.len() <= limit, "{text}");
        assert!(text.starts_with("cannot pay: ä") && text.ends_with("ä: connection refused"), "{text}");
    }
}

#[test]
fn an_error_that_causes_itself_ends() {
    #[derive(Debug)]
    struct Circle;

    impl fmt::Display for Circle {
        fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("again")
        }
    }

    impl Error for Circle {
        fn source(&self) -> Option<&(dyn Error + 'static)> {
            Some(self)
        }
    }

    assert_eq!(ChildError::from(Circle).as_str(), "again");
}
