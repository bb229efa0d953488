//! The checks of a release reject careless changes, and accept their careful forms.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use process_hub_durable::prelude::*;
use process_hub_durable::release::{Release, Types};
use process_hub_durable::{Activity, ActivityError, Attempt, Index, Map, Results, StateStore};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::start;
use crate::support::file;

macro_rules! types {
    ($($item:item)*) => {$(#[derive(Serialize, Deserialize)] $item)*};
}

types! {
    enum Step { Deliver(u32, Option<Box<Step>>) }
    enum Renamed { Enqueue(u32, Option<Box<Renamed>>) }
    enum Announced { #[serde(alias = "Enqueue")] Deliver(u32, Option<Box<Announced>>) }
    enum Swapped { #[serde(alias = "Deliver")] Enqueue(u32, Option<Box<Swapped>>) }
    enum Extended { Deliver(u32, Option<Box<Extended>>), Pause }
    enum Widened { Deliver(u64, Option<Box<Widened>>) }
    #[derive(Default)] struct Post { to: Vec<IpAddr> }
    #[derive(Default)] struct Numbered { to: Vec<IpAddr>, number: u64 }
    #[derive(Default)] struct Defaulted { to: Vec<IpAddr>, #[serde(default)] number: u64 }
    #[derive(Default)] struct Sparse { to: Vec<IpAddr>, #[serde(default, skip_serializing_if = "Option::is_none")] number: Option<u64> }
    #[derive(Default)] struct Counted { to: Vec<IpAddr>, #[serde(default, alias = "number")] count: u64 }
    #[derive(Default)] struct Lost { to: Vec<IpAddr>, #[serde(default)] count: u64 }
    #[derive(Default)] struct Reshaped { to: Vec<u8> }
    #[serde(deny_unknown_fields)] struct Strict { to: Vec<IpAddr> }
    #[serde(tag = "type")] enum Method { Card { last: u16 } }
    #[serde(tag = "type")] enum Checked { Card { last: u16, code: u16 } }
    #[serde(tag = "type")] enum Noted { Card { last: u16, #[serde(default)] code: u16 } }
    #[derive(Default)] struct Holds<T> { value: Option<T> }
    #[derive(Default)] struct Unwritten { #[serde(skip_serializing, rename = "value")] _value: Option<u8> }
    #[derive(Default)] enum Tier { Gold, #[default] #[serde(other)] Unknown }
    #[derive(Default)] enum NoTier { #[default] #[serde(other)] Unknown }
    #[derive(Default)] #[serde(rename_all = "lowercase")] enum LowerTier { Gold, #[default] #[serde(other)] Unknown }
    #[derive(Default)] struct Aliased { to: Vec<IpAddr>, #[serde(default, alias = "count")] number: u64 }
    struct Errand<T>(T);
}

trait Data: Serialize + DeserializeOwned + Send + 'static {}
impl<T: Serialize + DeserializeOwned + Send + 'static> Data for T {}

impl<T: Data> Activity for Errand<T> {
    const NAME: &'static str = "post";
    const BACKOFF: Duration = Duration::from_secs(300);
    type Output = ();

    async fn run(self, _: &Attempt) -> Result<(), ActivityError> {
        Err(ActivityError::unavailable("down"))
    }
}

/// A kind with the state `S`, the message `M` and the activity `A`. The digits of `V` are its `VERSION`, its `READS`, and
/// its index: 1 has `status`, 2 to 4 add `tries`, 2 forgets the version, and 3 forgets `INDEX_NAMES`.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
struct Hook<S, M, A, const V: u32>(S, #[serde(skip)] std::marker::PhantomData<fn() -> (M, A)>);

impl<S: Default, M, A, const V: u32> Default for Hook<S, M, A, V> {
    fn default() -> Self {
        Self(S::default(), std::marker::PhantomData)
    }
}

const OWED: Map<u32, u64> = Map::new("owed");

impl<S: Data + Default, M: Data, A: Data + Default, const V: u32> Durable for Hook<S, M, A, V> {
    const KIND: &'static str = "hook";
    const ROWS: bool = true;
    const VERSION: u32 = V / 100;
    const READS: u32 = V / 10 % 10;
    const INDEX_VERSION: u32 = [0, 1, 1, 2, 2][V as usize % 10];
    const INDEX_NAMES: &'static [(&'static str, u32)] = if V % 10 == 4 { &[("status", 1)] } else { &[] };
    type Message = Option<M>;
    type Query = ();
    type Reply = S;

    fn results(on: &mut Results<Self>) {
        on.activity(|_: Errand<A>, _| None);
    }

    /// The receiver `b` fails, so that the message stays unsent.
    async fn handle(&mut self, message: Option<M>, ctx: &mut Turn<Self>) -> S {
        assert!(ctx.id().as_str() != "b", "on purpose");
        ctx.send::<Self>("b", message).unwrap();
        ctx.run(Errand(A::default())).unwrap();

        for _ in 0..600 {
            _ = ctx.log(process_hub_durable::Log::new("lines")).append(&1_u8).unwrap();
        }
        ctx.map(OWED).put(&7, &7).unwrap();
        S::default()
    }

    fn query(&self, (): ()) -> S {
        S::default()
    }

    fn index(&self, index: &mut Index) {
        index.text("status", "on");
        if V % 10 > 1 {
            index.integer("tries", 0);
        }
    }
}

fn types<S: Data + Default, M: Data, A: Data + Default, const V: u32>() -> Types<Hook<S, M, A, V>> {
    Types::new().activity::<Errand<A>>()
}

fn message<M: Data>() -> Release {
    Release::new().kind(types::<Post, M, Post, 0>())
}

fn activity<A: Data + Default>() -> Release {
    Release::new().kind(types::<Post, Step, A, 0>())
}

fn state<S: Data + Default, const V: u32>() -> Release {
    Release::new().kind(types::<S, Step, Post, V>())
}

fn map<K: process_hub_durable::MapKey, const V: u32>(map: Map<K, u64>) -> Release {
    Release::new().kind(types::<Post, Step, Post, V>().map(map))
}

fn cents() -> Map<u32, u64> {
    OWED.migrate(|old| Ok(old.read::<u64>()? * 100))
}

fn cents_once() -> Map<u32, u64> {
    OWED.migrate(|old| Ok(old.read::<u64>()? * if old.version() == 0 { 100 } else { 1 }))
}

#[test]
fn careless_changes_are_rejected_with_their_place() {
    let card = Method::Card { last: 1 };
    let checked = Checked::Card { last: 1, code: 2 };
    for (last, this, problem) in [
        (message::<Step>(), message::<Renamed>(), "hook/message::Deliver: this release lacks this variant"),
        (
            message::<Step>(),
            message::<Renamed>(),
            "hook/message::Enqueue: the last release lacks this variant",
        ),
        (
            message::<Step>(),
            message::<Swapped>(),
            "hook/message::Enqueue: the last release cannot read this name",
        ),
        (
            message::<Step>(),
            message::<Extended>().unused("hook/message::Pau"),
            "`.unused(\"hook/message::Pause\")`",
        ),
        (
            message::<Step>(),
            message::<Widened>(),
            "::Deliver.0: this release writes u64, and the last release reads u32",
        ),
        (
            message::<Strict>(),
            message::<Defaulted>(),
            "hook/message.number: the last release refuses this field",
        ),
        (message::<Numbered>(), message::<Sparse>(), "hook/message.number: the last release needs this field"),
        (
            message::<Defaulted>(),
            message::<Counted>(),
            "hook/message.count: the last release cannot read this name",
        ),
        (message::<Defaulted>(), message::<Lost>(), "hook/message.number: this release drops this field"),
        (state::<Counted, 0>(), state::<Lost, 0>(), "hook/state.count/number: this release lacks this alias"),
        (message::<Step>(), message::<Method>(), "Method` cannot be described"),
        (message::<Method>().sample(&card), message::<Checked>().sample(&checked), "missing field `code`"),
        (
            message::<Checked>().sample(&checked),
            message::<Method>().sample(&card),
            "change it in two releases",
        ),
        (
            activity::<Post>(),
            activity::<Numbered>(),
            "hook/activity/post.number: this release needs this field",
        ),
        (
            activity::<Numbered>(),
            activity::<Post>(),
            "hook/activity/post.number: the last release needs this field",
        ),
        (
            activity::<Post>(),
            Release::new().kind(Types::<Hook<Post, Step, Post, 0>>::new()),
            "`Types::activity`",
        ),
        (activity::<Post>(), Release::new(), "hook: this release lacks this kind"),
        (
            state::<Post, 0>(),
            state::<Defaulted, 0>(),
            "hook/state.number: may the last release ignore this new field?",
        ),
        (state::<Vec<Post>, 0>(), state::<Vec<Defaulted>, 0>(), "It refuses a turn that edits"),
        (
            state::<Defaulted, 0>(),
            state::<Counted, 0>().ignorable("hook/state"),
            "hook/state.count: the last release cannot read this name",
        ),
        (
            map::<_, 0>(cents().version(1).reads(2)),
            map::<_, 0>(cents().version(2)),
            "hook/map/owed: a row of version 1 could be converted a second time",
        ),
        (state::<Post, 0>(), state::<Defaulted, 110>(), "hook/state: the last release refuses version 1"),
        (state::<Post, 0>(), state::<Reshaped, 110>().one_way("hook"), "`migrate_state` has failed"),
        (state::<Tier, 0>(), state::<LowerTier, 0>(), "hook/state::Gold: this release lacks this variant"),
        (
            state::<NoTier, 0>(),
            state::<Tier, 0>(),
            "hook/state::Gold: the last release would refuse a turn that stores this variant",
        ),
        (state::<Post, 1>(), state::<Post, 2>(), "hook/index/tries: its values change"),
        (state::<Post, 1>(), state::<Post, 3>(), "add `(\"status\", 1)` to `INDEX_NAMES`"),
        (map::<_, 0>(OWED), map::<u64, 0>(Map::new("owed")), "hook/map/owed: its keys change from u32 to u64"),
        (map::<u64, 0>(Map::new("owed")), map::<i64, 0>(Map::new("owed")), "from u64 to i64"),
        (map::<_, 0>(OWED), map::<_, 0>(cents()), "`migrate` would miss"),
        (
            map::<_, 120>(cents()),
            map::<_, 220>(cents()),
            "hook/map/owed: `migrate` would convert its values again",
        ),
        (map::<_, 120>(cents()), map::<_, 220>(cents()), "give it `.inherited(1..=2)`"),
        (
            map::<_, 120>(cents()),
            map::<_, 220>(cents().version(1).reads(2)),
            "version 2: add `.inherited(1..=2)`",
        ),
        (
            map::<_, 220>(cents().inherited(1..=2)),
            map::<_, 220>(cents().version(2)),
            "keep `.inherited(1..=2)`",
        ),
    ] {
        let problems = this.check(&last.describe().unwrap()).expect_err(problem).to_string();
        assert!(problems.contains(problem), "{problems} lacks {problem}");
    }
    assert_eq!(message::<Step>().check("{").unwrap_err().list()[0].place, "the description");

    let saved = format!("\u{feff}{}", message::<Step>().describe().unwrap().replace('\n', "\r\n"));
    assert_eq!(message::<Step>().check(&saved), Ok(()));
    let conflict = message::<Step>().check("{\n<<<<<<< HEAD\n").unwrap_err().to_string();
    assert!(conflict.contains("line 2"), "{conflict}");
}

#[test]
fn careful_changes_are_accepted() {
    let renamed_map = Release::new().kind(types::<Post, Step, Post, 0>().map(OWED).map(Map::<u64, u64>::new("owed2")));
    for releases in [
        vec![message::<Step>(), message::<Announced>(), message::<Swapped>(), message::<Renamed>()],
        vec![message::<Step>(), message::<Extended>().unused("hook/message::Pause"), message::<Extended>()],
        vec![message::<Extended>(), message::<Step>().retired("hook/message::Pause")],
        vec![message::<Post>(), message::<Defaulted>(), message::<Post>()],
        vec![
            message::<Method>().sample(&Method::Card { last: 1 }),
            message::<Noted>().sample(&Noted::Card { last: 1, code: 2 }),
        ],
        vec![activity::<Post>(), activity::<Defaulted>(), activity::<Numbered>()],
        vec![state::<Post, 0>(), state::<Defaulted, 10>(), state::<Defaulted, 110>()],
        vec![message::<Counted>(), message::<Lost>().retired("hook/message.count/number")],
        vec![state::<Post, 0>(), state::<Defaulted, 0>().ignorable("hook/state.number")],
        vec![state::<Post, 1>(), state::<Post, 4>()],
        vec![state::<Defaulted, 0>(), state::<Aliased, 0>(), state::<Counted, 0>()],
        vec![state::<NoTier, 0>(), state::<Tier, 10>(), state::<Tier, 110>()],
        vec![state::<Vec<u8>, 0>(), state::<bytes::Bytes, 0>(), state::<Vec<u8>, 0>()],
        vec![message::<NoTier>(), message::<Tier>()],
        vec![map::<_, 0>(OWED), renamed_map],
        vec![map::<_, 120>(cents()), map::<_, 220>(cents().inherited(1..=2))],
        vec![map::<_, 220>(cents().inherited(1..=2).reads(3)), map::<_, 220>(cents_once().inherited(1..=2).version(3))],
    ] {
        for (last, this) in releases.iter().zip(&releases[1..]) {
            let description = last.describe().unwrap();
            assert_eq!((last.check(&description), this.check(&description)), (Ok(()), Ok(())), "{description}");
        }
    }
}

#[test]
fn changes_that_keep_the_shape_and_lose_values_are_rejected() {
    for (last, this, place) in [
        (state::<Holds<Tier>, 0>(), state::<Holds<NoTier>, 0>(), "hook/state.value::Gold"),
        (state::<Holds<u8>, 0>(), state::<Unwritten, 0>(), "hook/state.value"),
        (state::<Holds<Vec<String>>, 0>(), state::<Holds<Vec<IpAddr>>, 0>(), "hook/state.value[]"),
        (message::<Holds<String>>(), message::<Holds<IpAddr>>(), "hook/message.value"),
        (state::<Holds<Vec<u8>>, 0>(), state::<Holds<BTreeSet<u8>>, 0>(), "hook/state.value"),
        (state::<Holds<Vec<u8>>, 10>(), state::<Holds<BTreeSet<u8>>, 110>(), "hook/state.value"),
    ] {
        let last = last.describe().unwrap();
        let this = this.retired("hook/reply");
        let problems = this.check(&last).expect_err(place);
        assert_eq!(Vec::from_iter(problems.list().iter().map(|it| &it.place)), [place], "{problems}");
        assert_eq!(this.retired(place).check(&last), Ok(()));
    }
}

#[test]
fn a_leftover_waiver_fails_the_test() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let release = state::<Post, 110>().one_way("hook/state");
    std::fs::write(&file, state::<Post, 0>().describe().unwrap()).unwrap();
    release.assert_follows(&file);
    std::fs::write(&file, release.describe().unwrap()).unwrap();

    let panic = catch_unwind(AssertUnwindSafe(|| release.assert_follows(&file))).unwrap_err();
    assert!(
        panic
            .downcast::<String>()
            .unwrap()
            .contains(r#"remove `.one_way("hook/state")`"#)
    );
}

#[test]
fn a_saved_description_is_read() {
    let kind = types::<Post, (Announced, Sparse, Method), Numbered, 4>().map(cents().version(1));
    let release = Release::new().kind(kind).sample(&Method::Card { last: 1 });
    release.assert_follows(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/release-1.json"));
}

pub(crate) async fn finds_unreadable_values<S: StateStore>(connect: impl Fn() -> S, versions: impl Fn() -> String) {
    let (node, _, hook) = start::<Hook<Post, Step, Post, 1>>(connect()).await;
    for key in ["k1", "k2"] {
        hook.call_once(key, Some(Step::Deliver(1, None))).await.unwrap();
    }
    let lines = process_hub_durable::Log::<u8>::new("lines");
    let careful = Release::new().kind(types::<Defaulted, Swapped, Defaulted, 14>().map(OWED).log(lines));
    let checked = careful.check_store(&connect(), "shop").await.unwrap();
    assert_eq!((checked.result, checked.rows), (Ok(()), 1_201));
    node.shutdown().await;

    let store = connect();
    let before = versions();
    let careless = Release::new().kind(types::<Numbered, Renamed, Numbered, 1>().map(Map::<u64, u64>::new("owed")));
    let problems = careless.check_store(&store, "shop").await.unwrap().result.unwrap_err();
    let found = problems
        .list()
        .iter()
        .map(|it| format!("{} {}", it.place, it.text.split(' ').next().unwrap()));
    let places =
        "hook/activity/post 2, hook/log/lines 1200, hook/map/owed 1, hook/message 2, hook/reply 2, hook/state 1";
    assert_eq!(found.collect::<Vec<_>>().join(", "), places, "{problems}");
    assert!(
        careless
            .check_store(&store, "shpo")
            .await
            .unwrap_err()
            .to_string()
            .contains("has no hub `shpo`")
    );
    assert_eq!(versions(), before);
}

#[tokio::test]
async fn the_check_of_a_store_finds_unreadable_values_and_writes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let versions = || {
        let database = rusqlite::Connection::open(dir.path().join("store.db")).unwrap();
        database
            .query_row("SELECT group_concat(hex(version)) FROM process_hub_children", [], |row| row.get(0))
            .unwrap()
    };
    finds_unreadable_values(|| file(&dir), versions).await;
}
