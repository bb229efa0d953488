use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use process_hub::durable::testing::TestChild;
use process_hub::durable::{Activity, ActivityError, Attempt, FailedAttempt, Failure, Map, OldState, Rows};
use process_hub::prelude::*;
use serde::{Deserialize, Serialize};

use super::{TIMEOUT, json, start};

const NOTES: Map<String, u32> = Map::new("notes");
const HOUR: Duration = Duration::from_secs(3_600);

/// The macro must see through an alias.
type Balance = Result<u32, Overdrawn>;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Overdrawn;

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
struct Account {
    balance: u32,
    alarms: Vec<String>,
}

#[process_hub::durable(kind = "account", derive(Debug, PartialEq))]
impl Account {
    const VERSION: u32 = 1;

    fn migrate_state(old: OldState<'_>) -> Result<Self, ChildError> {
        Ok(Self { balance: old.read()?, alarms: Vec::new() })
    }

    #[call(alias = "put", alias = "Pay")]
    fn deposit(&mut self, amount: u32) -> u32 {
        self.balance += amount;
        self.balance
    }

    #[call]
    async fn withdraw(&mut self, amount: u32, #[serde(default)] _note: String, ctx: &mut Turn<Self>) -> Balance {
        ctx.set_alarm("review", HOUR);
        let left = std::mem::take(&mut self.balance).checked_sub(amount).ok_or(Overdrawn)?;
        self.balance = left;
        Ok(left)
    }

    #[call(tuple, name = "Note")]
    fn note(&mut self, key: String, mut value: u32, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        value += 1;
        Ok(ctx.map(NOTES).put(&key, &value)?)
    }

    #[call(fields)]
    fn r#move(&mut self, r#type: String, context: &mut Turn<Self>) {
        context.set_alarm(r#type, HOUR);
    }

    #[call(untagged)]
    fn reset(&mut self, balance: u32) {
        self.balance = balance;
    }

    /// A message can contain its own enum.
    #[call]
    fn forward(&mut self, messages: Vec<AccountMessage>, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        Ok(messages
            .into_iter()
            .try_for_each(|message| ctx.send::<Self>("other", message))?)
    }

    #[cfg(any())]
    #[call(public)]
    fn absent(&mut self, argument: Unknown, other: Unknown) -> Unknown {}

    #[query]
    fn balance(&self) -> u32 {
        self.balance
    }

    #[query]
    async fn noted(&self, key: String, rows: &Rows) -> Option<u32> {
        rows.map(NOTES).get(&key).await
    }

    #[alarm]
    fn any(&mut self, name: &str) {
        self.alarms.push(format!("any {name}"));
    }

    #[alarm(alias = "check")]
    async fn review(&mut self) -> Result<(), String> {
        self.alarms.push("review".into());
        Ok(())
    }
}

#[test]
fn an_error_rolls_a_call_back() {
    let mut account = TestChild::<Account>::new("a");
    assert_eq!(account.deposit(5), 5);
    assert_eq!(account.withdraw(6, String::new()), Err(Overdrawn));
    assert_eq!((account.balance(), account.alarm("review")), (5, None));
    assert_eq!(account.withdraw(2, String::new()), Ok(3));
    assert_eq!((account.balance(), account.alarm("review")), (3, Some(HOUR)));
}

#[test]
fn constants_and_callbacks_reach_the_trait() {
    assert_eq!(TestChild::<Account>::new("a").with_state(0, &7).balance(), 7);
}

#[test]
fn an_older_state_is_shown_as_migrated() {
    let account = TestChild::<Account>::new("a").with_state(0, &7);
    assert_eq!(account.state(), Some(Account { balance: 7, alarms: Vec::new() }));
}

#[test]
fn a_child_sends_the_variants_of_the_enum() {
    let mut account = TestChild::<Account>::new("a");
    account.forward(vec![AccountMessage::Deposit(1)]).unwrap();
    assert_eq!(account.sent::<Account>(), [("other".into(), AccountMessage::Deposit(1))]);
}

#[test]
fn a_query_can_read_rows() {
    let mut account = TestChild::<Account>::new("a");
    account.note("tea".into(), 1).unwrap();
    assert_eq!((account.noted("tea".into()), account.noted("jam".into())), (Some(2), None));
}

#[test]
fn an_alarm_reaches_the_method_of_its_name_or_alias() {
    let mut account = TestChild::<Account>::new("a");
    for name in ["review", "check", "other"] {
        account.r#move(name.into());
        account.advance(HOUR);
    }
    assert_eq!(account.state().unwrap().alarms, ["review", "review", "any other"]);
}

#[test]
fn messages_and_replies_are_written_under_the_names_of_their_methods() {
    assert_eq!(json(AccountMessage::Deposit(1)), r#"{"deposit":1}"#);
    let withdraw = AccountMessage::Withdraw { amount: 1, note: "rent".into() };
    assert_eq!(json(withdraw), r#"{"withdraw":{"amount":1,"note":"rent"}}"#);
    assert_eq!(json(AccountMessage::Note("tea".into(), 1)), r#"{"Note":["tea",1]}"#);
    assert_eq!(json(AccountMessage::Move { r#type: "x".into() }), r#"{"move":{"type":"x"}}"#);
    assert_eq!(json(AccountMessage::Reset(1)), "1");
    assert_eq!(json(AccountQuery::Balance), r#""balance""#);
    assert_eq!(json(AccountReply::Withdraw(Ok(1))), r#"{"withdraw":{"Ok":1}}"#);
}

#[test]
fn earlier_forms_are_read() {
    let read = |text| serde_json::from_str::<AccountMessage>(text).unwrap();
    assert_eq!([read(r#"{"put":1}"#), read(r#"{"Pay":2}"#)], [1, 2].map(AccountMessage::Deposit));
    assert_eq!(read(r#"{"withdraw":{"amount":1}}"#), AccountMessage::Withdraw { amount: 1, note: String::new() });
    assert_eq!(serde_json::from_str::<AccountReply>(r#"{"put":1}"#).unwrap(), AccountReply::Deposit(1));

    let mut account = TestChild::<Account>::new("a");
    account.reset(9);
    assert_eq!(account.balance(), 9);
}

#[derive(Serialize, Deserialize)]
struct Mail;

static MAILS: AtomicU32 = AtomicU32::new(0);
static HANDLINGS: AtomicU32 = AtomicU32::new(0);

impl Activity for Mail {
    const NAME: &'static str = "mail";
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        match MAILS.fetch_add(1, Ordering::Relaxed) {
            0 => Err(ActivityError::unavailable("busy")),
            _ => Ok(()),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
struct Office(Vec<String>);

#[process_hub::durable(kind = "office")]
impl Office {
    type Event = ();

    #[call]
    fn post(&mut self, ctx: &mut Turn<Self>) -> Result<String, ChildError> {
        Ok(ctx.run(Mail)?)
    }

    #[call]
    fn pay(&mut self, ctx: &mut Turn<Self>) -> Result<(), ChildError> {
        ctx.set_alarm("unknown", HOUR);
        Ok(ctx.ask::<Account>("a", AccountMessage::Deposit(1))?)
    }

    #[result]
    fn posted(&mut self, _: Mail, _: Result<(), Failure>, ctx: &mut Turn<Self>) -> anyhow::Result<()> {
        self.0.push("posted".into());
        anyhow::ensure!(HANDLINGS.fetch_add(1, Ordering::Relaxed) > 0, "not yet");
        ctx.publish(&())?;
        Ok(())
    }

    #[result(failed_attempt)]
    fn tried(&mut self, _: Mail, attempt: FailedAttempt) {
        self.0.push(format!("attempt {}", attempt.number()));
    }

    #[result(ask = Account)]
    fn paid(&mut self, question: AccountMessage, reply: Result<AccountReply, Failure>) {
        self.0.push(format!("{question:?} {:?}", reply.ok()));
    }

    #[result(unreadable)]
    fn lost(&mut self, name: String, _: Option<String>, _: Failure) {
        self.0.push(name);
    }

    #[query]
    fn history(&self) -> Vec<String> {
        self.0.clone()
    }
}

#[tokio::test]
async fn an_error_from_a_result_is_undone_and_retried() {
    let (_node, hub) = start(|hub| hub.durable::<Office>().durable::<Account>()).await;
    let office = hub.durable_ref::<Office>("o").unwrap().with_timeout(TIMEOUT);
    let key = office.post_once("k").await.unwrap();
    assert_eq!(office.post_once("k").await.unwrap(), key);

    let is_posted = |reply: &OfficeReply| matches!(reply, OfficeReply::History(history) if history.len() > 1);
    office.wait_for(OfficeQuery::History, is_posted).await.unwrap();
    assert_eq!(office.history().await.unwrap(), ["attempt 1", "posted"]);
    assert!(HANDLINGS.load(Ordering::Relaxed) > 1);
}

#[test]
fn results_are_distinguished_from_calls() {
    let posted = serde_json::from_str(r#"{"posted":[null,{"Ok":null}]}"#).unwrap();
    assert!(Office::is_result(&posted) && !Office::is_result(&OfficeMessage::Pay));
}

#[test]
#[should_panic(expected = "has set the alarm `unknown`: add a method")]
fn an_ask_is_answered_and_an_alarm_without_a_method_fails() {
    let mut office = TestChild::<Office>::new("o");
    office.pay().unwrap();
    office.answer::<Account>(Ok(AccountReply::Deposit(4)));
    assert_eq!(office.history(), ["Deposit(1) Some(Deposit(4))"]);
    office.advance(HOUR);
}

/// A block from `macro_rules!` mixes the names of two scopes.
macro_rules! shared_reply {
    ($kind:ident, $reply:ty, $result:ident) => {
        #[derive(Default, Serialize, Deserialize)]
        struct $kind;

        #[process_hub::durable(kind = "shared", reply = $reply)]
        impl $kind {
            #[call]
            fn post(&mut self, ctx: &mut Turn<Self>) -> $reply {
                Ok(ctx.run(Mail).map(drop)?)
            }

            #[result]
            fn posted(&mut self, _: Mail, $result: Result<(), Failure>) -> $reply {
                Err(ChildError::new(format!("not yet: {}", $result.is_ok())))
            }
        }
    };
}

shared_reply!(Shared, Result<(), ChildError>, result);

#[test]
#[should_panic(expected = "has failed: not yet: true")]
fn an_error_from_a_result_fails_its_turn_under_a_shared_reply() {
    let mut shared = TestChild::<Shared>::new("s");
    shared.post().unwrap();
    drop(shared.finish::<Mail>(Ok(())));
}

/// The variants have the names of the trait's types.
#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
enum Ticket {
    #[default]
    Query,
    Message(String),
    Reply,
}

#[process_hub::durable(kind = "ticket")]
impl Ticket {
    #[cfg(any())]
    type Event = Unknown;

    #[call(untagged)]
    fn write(&mut self, text: String) {
        *self = Self::Message(text);
    }

    #[call(fields)]
    fn close(&mut self) {
        *self = Self::Reply;
    }

    /// No build has this method, so its name clashes with no other.
    #[cfg(any())]
    #[call(name = "close")]
    fn absent(&mut self) {}
}

#[test]
fn an_untagged_text_is_not_read_as_the_name_of_a_method() {
    let mut ticket = TestChild::<Ticket>::new("t");
    ticket.write("close".into());
    assert_eq!(ticket.state(), Some(Ticket::Message("close".into())));
    ticket.close();
    assert_eq!(ticket.state(), Some(Ticket::Reply));
}
